//! One worker: it has one session with the primary at a time, and delivers one message after another.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_ledger::{KvError, Outcome, Seq, Verdict, query};
use holdfast_mail::answer::{Demand, Subject};
use holdfast_mail::{Envelope, retry};
use holdfast_smtp::client::{Fate, RecipientResult};
use holdfast_system::select;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::answers;
use crate::delivery::attempt::{Attempt, after};
use crate::delivery::order::{HANG_TIME, Progress, TRIES_IF_SUSPECT};
use crate::delivery::queue::{After, Job};
use crate::delivery::recorder::Report;
use crate::delivery::session::{Session, Terms};
use crate::delivery::state::{DeliveryState, jitter};
use crate::primary::target::Unreachable;
use crate::smtp_io::client::Connection;

/// How long a session without work stays open. New mail for a primary that is up then goes out at once, and the
/// primary's connections are not occupied for long.
const IDLE_KEPT: Duration = Duration::from_secs(2);

/// Such sessions of domains without mail, on one node. More would keep a server's other domains from connecting.
pub(super) const IDLE_SESSIONS_MAX: usize = 16;

/// How a worker ended.
pub(super) enum Ended {
    Unreachable(Unreachable),
    /// The connection broke during a message, or the primary closed it.
    Lost,
    /// There is no work, there are too many workers, or the worker was told to stop.
    Quit,
}

/// What every worker of a domain gets.
#[derive(Clone)]
pub(super) struct Worker {
    pub(super) state: Arc<DeliveryState>,
    pub(super) reports: mpsc::UnboundedSender<Report>,
    /// The number of workers.
    pub(super) workers: Arc<AtomicUsize>,
    pub(super) stop: CancellationToken,
}

enum Next {
    Job(Job),
    LookAgain,
    Leave,
    /// The primary closed the connection.
    Gone,
}

impl Worker {
    /// Delivers messages until there are none, or the connection ends.
    pub(super) async fn run(self, session: Option<Session>) -> Ended {
        let state = &*self.state;
        let opened = match session {
            Some(session) => Ok(Some(session)),
            None => self.connect().await,
        };
        let mut session = match opened {
            Ok(Some(session)) => session,
            Ok(None) => return Ended::Quit,
            Err(why) => return Ended::Unreachable(why),
        };
        self.begin(&session.connection);
        loop {
            let leaves = self.stop.is_cancelled()
                || !session.is_usable(state)
                || state.is_crowded(self.workers.load(Ordering::Relaxed));
            let next = match leaves {
                true => Next::Leave,
                false => self.next(&mut session.connection).await,
            };
            match next {
                Next::LookAgain => {}
                Next::Gone => return Ended::Quit,
                Next::Leave => {
                    session.connection.quit().await;
                    return Ended::Quit;
                }
                Next::Job(job) => match self.deliver(session, job).await {
                    Ok(next) => session = next,
                    Err(ended) => return ended,
                },
            }
        }
    }

    async fn connect(&self) -> Result<Option<Session>, Unreachable> {
        let since = self.state.begin_dialing();
        let opened = self.open(&Terms::default()).await;
        self.state.end_dialing(since);
        if let Ok(Some(session)) = &opened {
            self.state.is_up(session.connection.address());
        }
        opened
    }

    /// `None`: mail goes another way now, or the worker was told to stop. Then another node may wait for the lease, and
    /// a primary may take minutes to greet.
    async fn open(&self, terms: &Terms) -> Result<Option<Session>, Unreachable> {
        select! {
            opened = Session::open(&self.state, Duration::MAX, terms) => opened,
            () = self.stop.cancelled() => Ok(None),
        }
    }

    fn begin(&self, connection: &Connection) {
        self.state.counters.connections.inc();
        self.state.limit(connection.host(), connection.greeting());
    }

    /// The DNS says that no server accepts the domain's mail. Records all of it as refused, with `reply`.
    pub(super) async fn refuse_all(self, reply: String) -> Ended {
        let state = &*self.state;
        while !self.stop.is_cancelled() {
            let recorded = state.work.notified();
            if let Some(job) = state.take() {
                let message = job.entry.message;
                tracing::info!(msg = %message, domain = %state.domain(), reply, "no server accepts it");
                let refuse = |recipient: &u32| Outcome {
                    message,
                    recipient: *recipient,
                    verdict: Verdict::Refused,
                    reply: reply.clone(),
                };
                let progress = Progress {
                    answered: job.entry.pending.clone(),
                    tries_max: None,
                };
                let outcomes = job.entry.pending.iter().map(refuse).collect();
                self.report(job, &progress, outcomes, After::Done);
            } else if state.is_drained() {
                break;
            } else {
                select! {
                    () = recorded => {}
                    () = self.stop.cancelled() => {}
                }
            }
        }
        Ended::Quit
    }

    async fn next(&self, connection: &mut Connection) -> Next {
        let work = self.state.work.notified();
        if let Some(job) = self.state.take() {
            return Next::Job(job);
        }
        let is_all_sent = self.state.is_all_sent();
        let permit = is_all_sent.then(|| self.state.idle_sessions.try_acquire());
        if matches!(permit, Some(Err(_))) {
            return Next::Leave;
        }
        select! {
            () = work => Next::LookAgain,
            () = self.stop.cancelled() => Next::Leave,
            () = sleep(IDLE_KEPT) => Next::Leave,
            why = connection.until_closed() => {
                tracing::debug!(domain = %self.state.domain(), %why, "idle session ended");
                Next::Gone
            }
        }
    }

    /// Attempts one message and reports the result. Returns the session for the next one. `Err`: the worker ends.
    async fn deliver(&self, session: Session, job: Job) -> Result<Session, Ended> {
        let (seq, moves) = (job.entry.seq, Notify::new());
        select! {
            next = self.attempt(session, job, &moves) => next,
            never = self.watch(seq, &moves) => match never {},
        }
    }

    /// Tells the queue if the attempt makes no progress for long. A large message on a slow link makes progress.
    async fn watch(&self, seq: Seq, moves: &Notify) -> Infallible {
        while timeout(HANG_TIME, moves.notified()).await.is_ok() {}
        self.state.hangs(seq);
        pending().await
    }

    async fn attempt(
        &self,
        mut session: Session,
        mut job: Job,
        moves: &Notify,
    ) -> Result<Session, Ended> {
        let state = &*self.state;
        let envelope = match self.reread(&mut job) {
            Ok(envelope) => envelope,
            Err(after) => {
                let progress = Progress {
                    answered: Vec::new(),
                    tries_max: matches!(after, After::Retry(_)).then_some(TRIES_IF_SUSPECT),
                };
                self.report(job, &progress, Vec::new(), after);
                return Ok(session);
            }
        };
        let terms = session.terms(state, job.entry.seq, &envelope);
        if !session.fits(&terms) {
            session = match self.reopen(session, &terms).await {
                Ok(session) => session,
                Err(ended) => {
                    self.report(job, &Progress::default(), Vec::new(), After::GoOn);
                    return Err(ended);
                }
            };
        }
        let connection = &mut session.connection;
        let at_once = answers::recipients_at_once(connection.recipients_max(), &job);
        let recipients = job.turns.iter().map(|turn| turn.recipient).collect();
        let attempt = Attempt::make(
            state, connection, &envelope, recipients, at_once, &self.stop, moves,
        )
        .await;
        self.learn(&session, &job, &attempt);
        let after = after(&job, &attempt, self.delay(&job));
        let end = match (attempt.connection_failed, attempt.is_cut_off) {
            (true, _) => Some(Ended::Lost),
            (false, true) => Some(Ended::Quit),
            (false, false) => None,
        };
        let progress = attempt.progress(&job, state.is_external);
        let outcomes = attempt.outcomes(job.entry.message, state.level());
        self.report(job, &progress, outcomes, after);
        end.map_or(Ok(session), Err)
    }

    /// Reads the message again, because it may have expired or been deleted since its page was read. `Err`: there is
    /// nothing to attempt.
    fn reread(&self, job: &mut Job) -> Result<Arc<Envelope>, After> {
        let state = &*self.state;
        let message = job.entry.message;
        let delay = self.delay(job);
        let unreadable = |error: KvError| {
            tracing::error!(msg = %message, %error, "a queued message cannot be read");
            After::Retry(delay)
        };
        let row = state.row(job.entry.seq).map_err(unreadable)?;
        job.entry = row.ok_or(After::Done)?;
        let pending = &job.entry.pending;
        job.turns.retain(|turn| pending.contains(&turn.recipient));
        if job.turns.is_empty() {
            // These recipients were decided meanwhile. There may be others.
            return Err(After::GoOn);
        }
        let envelope = query::envelope(&state.cluster().view(), message).map_err(unreadable)?;
        envelope.map(Arc::new).ok_or(After::Done)
    }

    /// Replaces the session by one that fits the next message. The old one ends first, because a primary may accept
    /// only so many connections from this node.
    async fn reopen(&self, old: Session, terms: &Terms) -> Result<Session, Ended> {
        old.connection.quit().await;
        let opened = self.open(terms).await;
        if opened.is_err() && terms.avoid_tls {
            // The message must not wait for a way that does not exist.
            self.state.clear_text_refused();
        }
        let new = opened.map_err(Ended::Unreachable)?.ok_or(Ended::Quit)?;
        self.begin(&new.connection);
        Ok(new)
    }

    /// What the attempt says about the primary, its mailboxes and its TLS.
    fn learn(&self, session: &Session, job: &Job, attempt: &Attempt) {
        let (state, connection) = (&*self.state, &session.connection);
        let counters = &state.counters;
        counters.attempts.inc();
        if attempt.unreadable {
            counters.unreadable.inc();
        }
        if attempt.in_doubt {
            counters.in_doubt.inc();
        }
        if attempt.connection_failed {
            counters.lost.inc();
            // The domain's delivery learns of it when this worker ends.
            state.broke(job.entry.seq, &job.turns);
            if connection.is_encrypted() && connection.is_lost() {
                state.tls_broke(job.entry.seq, session.opened);
            }
        } else if attempt.asked {
            state.answered(&job.turns, &attempt.results);
        }
        let has = |which: fn(&RecipientResult) -> bool| attempt.results.iter().any(which);
        if has(|result| result.fate == Fate::Delivered) {
            state.delivered(job.entry.seq, connection.is_encrypted());
        }
        if !connection.is_encrypted()
            && has(|result| result.about == Some(Subject::Us(Demand::Tls)))
        {
            state.clear_text_refused();
        }
        if let Some(reply) = &attempt.too_much {
            state.too_much(reply);
        }
    }

    /// Ends the attempt. The next message of its lines may go at once. This one is settled when its outcomes are recorded.
    fn report(&self, job: Job, progress: &Progress, outcomes: Vec<Outcome>, after: After) {
        let row = job.entry;
        self.state.finished(row.seq, progress);
        if outcomes.is_empty() {
            self.state.settle([(row.seq, after)]);
        } else {
            // The recorder ends only with the domain's delivery.
            let _ = self.reports.send(Report {
                row,
                outcomes,
                after,
            });
        }
    }

    fn delay(&self, job: &Job) -> Duration {
        let attempt = job.attempts.saturating_add(1);
        match self.state.is_external {
            true => retry::external_delay(attempt),
            false => retry::delay(attempt, jitter()),
        }
    }
}
