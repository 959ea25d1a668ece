//! A delivery connection: a task that has one SMTP session at a time, and delivers one message after another.

pub(crate) mod session;
pub(crate) mod tls_fallback;

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster_proto::NearerRequest;
use holdfast_ledger::{AttemptResult, AttemptStatus, KvError, Seq, query};
use holdfast_mail::Envelope;
use holdfast_mail::answer::{Demand, Subject};
use holdfast_mail::routing::retry;
use holdfast_system::{select, spawn};
use holdfast_transport::primary::dial::SESSIONS_MAX;
use holdfast_transport::primary::failed_hosts::FailedHosts;
use holdfast_transport::primary::target::Unreachable;
use holdfast_transport::smtp_io::client::Connection;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::attempt::{Attempt, Offer, after};
use crate::domain_delivery::recorder::Report;
use crate::domain_delivery::state::{DeliveryState, jitter};
use crate::queue::mailboxes::SLOW;
use crate::queue::order::{HANG_TIME, Progress, TRIES_IF_SUSPECT};
use crate::queue::{After, Job};
use crate::servers::ConnectionSlot;
use session::{Session, SessionNeeds};

/// How long an idle session stays open for new mail.
const IDLE_KEPT: Duration = Duration::from_secs(2);

/// The timeout for each step of opening a session with the next host. The first host's outcomes wait meanwhile.
const NEXT_HOST_WAIT_MAX: Duration = Duration::from_secs(30);

/// A server refuses an excess connection faster than it greets the others, so wait before counting the open ones.
const GREETING_TIME: Duration = Duration::from_millis(250);

pub(super) enum Ended {
    Unreachable(Unreachable),
    /// The connection broke during a message, or the primary closed it.
    Lost,
    /// There is no work, there are too many connections, or the delivery stops.
    Quit,
}

#[derive(Clone)]
pub(super) struct DeliveryConnection {
    pub(super) state: Arc<DeliveryState>,
    pub(super) reports: mpsc::UnboundedSender<Report>,
    pub(super) connections: Arc<AtomicUsize>,
    pub(super) stop: CancellationToken,
    /// `None`: the server is not known, or this is an ATRN connection.
    pub(super) slot: Option<Arc<ConnectionSlot>>,
}

enum Next {
    Job(Box<Job>),
    LookAgain,
    Leave,
    /// The primary closed the connection.
    Gone,
}

impl DeliveryConnection {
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
            Err(why) if self.is_at_connection_limit(&why).await => return Ended::Quit,
            Err(why) => return Ended::Unreachable(why),
        };
        self.begin(&session.connection);
        let mut idle_since = Instant::now();
        loop {
            let leaves = self.stop.is_cancelled()
                || !session.is_usable(state)
                || state.is_crowded(self.connections.load(Ordering::Relaxed))
                || self
                    .slot
                    .as_ref()
                    .is_some_and(|slot| slot.should_close(false));
            let next = if leaves {
                Next::Leave
            } else {
                self.next(&mut session.connection, idle_since).await
            };
            match next {
                Next::LookAgain => {}
                Next::Gone => return Ended::Quit,
                Next::Leave => {
                    session.connection.quit().await;
                    return Ended::Quit;
                }
                Next::Job(job) => match self.deliver(session, *job).await {
                    Ok(next) => (session, idle_since) = (next, Instant::now()),
                    Err(ended) => return ended,
                },
            }
        }
    }

    async fn connect(&self) -> Result<Option<Session>, Unreachable> {
        let since = Instant::now();
        self.state.queue_state().begin_dialing(since);
        let opened = self.open(&SessionNeeds::default(), Duration::MAX).await;
        self.state.queue_state().end_dialing(since);
        if let Ok(Some(session)) = &opened {
            self.state.mark_up(session.connection.address());
        }
        opened
    }

    /// Whether the server has refused this connection while others work. Then it has a limit, and is not down.
    async fn is_at_connection_limit(&self, why: &Unreachable) -> bool {
        let (Some(slot), Some(why)) = (&self.slot, why.turned_away()) else {
            return false;
        };
        let mut limit = slot.refused();
        if limit.is_none() && why.is_answer() {
            sleep(GREETING_TIME).await;
            limit = slot.refused();
        }
        if let Some(connections) = limit {
            tracing::info!(domain = %self.state.domain(), connections, %why, "the primary takes no more connections");
        }
        limit.is_some()
    }

    /// `None`: the route has changed, or the delivery stops. A stop does not wait for a greeting, which may take
    /// minutes.
    async fn open(
        &self,
        needs: &SessionNeeds,
        wait_max: Duration,
    ) -> Result<Option<Session>, Unreachable> {
        select! {
            opened = Session::open(&self.state, wait_max, needs) => opened,
            () = self.stop.cancelled() => Ok(None),
        }
    }

    fn begin(&self, connection: &Connection) {
        self.state.counters.connections.inc();
        if let Some(slot) = &self.slot {
            slot.opened();
            slot.placement(|it, _| it.measured(connection.round_trip()));
        }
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
                let refuse = |recipient: &u32| AttemptResult {
                    message,
                    recipient: *recipient,
                    verdict: AttemptStatus::RefusedForAll,
                    reply: reply.clone(),
                    is_by_filter: false,
                    is_client_named: false,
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

    /// Waits for the next message. A wake-up does not restart the idle time, because each scheduler scan causes one.
    async fn next(&self, connection: &mut Connection, idle_since: Instant) -> Next {
        let work = self.state.work.notified();
        if let Some(job) = self.state.take() {
            return Next::Job(Box::new(job));
        }
        let wanted = async {
            match &self.slot {
                Some(slot) => slot.wanted().await,
                None => pending().await,
            }
        };
        select! {
            () = work => Next::LookAgain,
            () = wanted => Next::Leave,
            () = self.stop.cancelled() => Next::Leave,
            () = sleep_until(idle_since + IDLE_KEPT) => Next::Leave,
            why = connection.until_closed() => {
                tracing::debug!(domain = %self.state.domain(), %why, "idle session ended");
                Next::Gone
            }
        }
    }

    /// Attempts one message and reports the result. Returns the session for the next one. `Err`: the connection ends.
    async fn deliver(&self, session: Session, job: Job) -> Result<Session, Ended> {
        let seq = job.entry.seq;
        let progressed = Notify::new();
        let mut search = None;
        let next = select! {
            next = self.attempt(session, job, &progressed, &mut search) => next,
            never = self.watch(seq, &progressed) => match never {},
        };
        let Some((request, slot)) = search.zip(self.slot.as_ref()) else {
            return next;
        };
        next?.connection.quit().await;
        select! {
            () = self.state.search_nearer(slot, request) => {}
            () = self.stop.cancelled() => {}
        }
        Err(Ended::Quit)
    }

    /// Tells the queue if the attempt makes no progress for long. A large message on a slow link makes progress.
    async fn watch(&self, seq: Seq, progressed: &Notify) -> Infallible {
        let begun = Instant::now();
        let mut has_content = false;
        loop {
            if let Some(slot) = &self.slot {
                slot.progressed();
            }
            if timeout(HANG_TIME, progressed.notified()).await.is_err() {
                break;
            }
            if !has_content {
                self.state
                    .hand_over
                    .lock()
                    .content_begins(seq, Instant::now());
            }
            has_content = true;
        }
        // A message whose content has begun cannot be left to another node: the server may have it.
        if !has_content && let Ok(Some(row)) = self.state.row(seq) {
            self.state.on_silence(&row, begun);
        }
        self.state.on_hang(seq);
        pending().await
    }

    /// Sets `search` if the connection should end, and ask for a nearer node.
    async fn attempt(
        &self,
        mut session: Session,
        mut job: Job,
        progressed: &Notify,
        search: &mut Option<NearerRequest>,
    ) -> Result<Session, Ended> {
        let state = &*self.state;
        let taken = Instant::now();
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
        let transfers = state.cluster().activity().transfers();
        let _listed = transfers.begin(envelope.id, state.domain());
        let mut needs = session.needs(state, job.entry.seq, &envelope);
        if !session.fits(&needs) {
            session = match self.reopen(session, &needs).await {
                Ok(session) => session,
                Err(ended) => {
                    self.report(job, &Progress::default(), Vec::new(), After::GoOn);
                    return Err(ended);
                }
            };
        }
        let recipients = job.rcpts.iter().map(|rcpt| rcpt.recipient).collect();
        let offer = Offer {
            state,
            job: &job,
            envelope: &envelope,
            taken,
            stop: &self.stop,
            progressed,
        };
        let begun = Instant::now();
        let mut attempt = Attempt::make(&offer, &mut session, recipients).await;
        if let Some(slot) = &self.slot {
            *search = state.note_reception(slot, (&job, &envelope), &attempt, begun.elapsed());
            if attempt.has_delivered() && begun.elapsed() < SLOW {
                slot.delivered_quickly();
            }
        }
        self.learn_about_tls(&session, job.entry.seq, &attempt);
        session.failures = if attempt.has_delivered() {
            0
        } else {
            session.failures.saturating_add(1)
        };
        if attempt.in_doubt && session.connection.has_others {
            // The host may have this message, so no other host gets it. Later messages try another host first.
            let hosts = state.cluster().cache::<FailedHosts>();
            hosts.remember(state.domain(), session.connection.address());
        }
        let session = if session.connection.has_others && !attempt.for_next_host(&job).is_empty() {
            needs.tried.push(session.connection.address());
            needs.avoid_tls = false;
            spawn(session.connection.quit());
            self.fail_over(needs, &offer, &mut attempt).await;
            None
        } else {
            (!attempt.is_aborted).then_some(session)
        };
        self.learn(&job, &attempt);
        let after = after(
            &job,
            &attempt,
            self.delay(&job, attempt.may_be_greylisted()),
        );
        let next = if attempt.connection_failed {
            Err(Ended::Lost)
        } else {
            session.ok_or(Ended::Quit)
        };
        let progress = attempt.progress(&job, state.is_external);
        let deferral = state.attempted(&job, &mut attempt);
        let outcomes = attempt.outcomes(job.entry.message, state.level(), deferral);
        self.report(job, &progress, outcomes, after);
        next
    }

    /// Tells the TLS fallback how the attempt at the preferred host went.
    fn learn_about_tls(&self, session: &Session, seq: Seq, attempt: &Attempt) {
        let state = &*self.state;
        let connection = &session.connection;
        let is_encrypted = connection.is_encrypted();
        if attempt.connection_failed && is_encrypted && connection.is_lost() {
            let mut fallback = state.tls_fallback.lock();
            fallback.on_disconnect(seq, session.opened, Instant::now());
        }
        if attempt.has_delivered() {
            state.delivered(seq, is_encrypted);
        }
        let mut answers = attempt.results.iter();
        if !is_encrypted && answers.any(|it| it.about == Some(Subject::Us(Demand::Tls))) {
            state.tls_fallback.lock().clear_text_refused();
        }
    }

    /// Offers the deferred recipients to the next hosts in turn. If one accepts, the hosts that failed before it are
    /// remembered, and later mail tries them last.
    async fn fail_over(&self, mut needs: SessionNeeds, offer: &Offer<'_>, attempt: &mut Attempt) {
        let state = offer.state;
        let job = offer.job;
        let mut blamed: Vec<_> = needs
            .tried
            .iter()
            .copied()
            .filter(|_| attempt.blames_host())
            .collect();
        while needs.tried.len() < SESSIONS_MAX && state.lease.is_live() {
            let Ok(Some(mut next)) = self.open(&needs, NEXT_HOST_WAIT_MAX).await else {
                return;
            };
            state.counters.connections.inc();
            let address = next.connection.address();
            let answer = Attempt::make(offer, &mut next, attempt.for_next_host(job)).await;
            if answer.has_delivered() {
                for address in blamed.drain(..) {
                    state
                        .cluster()
                        .cache::<FailedHosts>()
                        .remember(state.domain(), address);
                }
            } else if answer.blames_host() {
                blamed.push(address);
            }
            attempt.merge(answer);
            needs.tried.push(address);
            let goes_on = next.connection.has_others && !attempt.for_next_host(job).is_empty();
            if next.connection.is_ready() {
                // The outcome must not wait for the answer.
                spawn(next.connection.quit());
            }
            if !goes_on {
                return;
            }
        }
    }

    /// Reads the message again, because it may have expired or been deleted since its page was read. `Err`: there is
    /// nothing to attempt.
    fn reread(&self, job: &mut Job) -> Result<Arc<Envelope>, After> {
        let state = &*self.state;
        let message = job.entry.message;
        let delay = self.delay(job, false);
        let unreadable = |error: KvError| {
            tracing::error!(msg = %message, %error, "a queued message cannot be read");
            After::Retry(delay)
        };
        let view = state.cluster().view();
        let row = query::queued_at(&view, state.domain(), job.entry.seq).map_err(unreadable)?;
        job.entry = row.ok_or(After::Done)?;
        let pending = &job.entry.pending;
        job.rcpts.retain(|rcpt| pending.contains(&rcpt.recipient));
        if job.rcpts.is_empty() {
            // These recipients were decided meanwhile. There may be others.
            return Err(After::GoOn);
        }
        let envelope = query::envelope(&view, message).map_err(unreadable)?;
        envelope.map(Arc::new).ok_or(After::Done)
    }

    /// Replaces the session by one that fits the next message. The old one ends first, because a primary may accept
    /// only so many connections from this node.
    async fn reopen(&self, old: Session, needs: &SessionNeeds) -> Result<Session, Ended> {
        old.connection.quit().await;
        let opened = self.open(needs, Duration::MAX).await;
        let needs_tls = match &opened {
            Ok(new) => new.as_ref().is_some_and(|it| it.connection.is_encrypted()),
            Err(_) => true,
        };
        if needs.avoid_tls && needs_tls {
            // Clear text is not possible, so the message goes under TLS again.
            self.state.tls_fallback.lock().clear_text_refused();
        }
        let new = opened.map_err(Ended::Unreachable)?.ok_or(Ended::Quit)?;
        self.begin(&new.connection);
        Ok(new)
    }

    /// Updates the counters, the window and the back-offs.
    fn learn(&self, job: &Job, attempt: &Attempt) {
        let state = &*self.state;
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
            // The domain's delivery learns of the break when this connection ends.
            state
                .queue_state()
                .on_disconnect(job.entry.seq, &job.rcpts, Instant::now());
        } else if attempt.asked {
            state.answered(&job.rcpts, attempt);
        }
        if let Some(reply) = &attempt.on_rate_limit {
            state.on_rate_limit(reply);
        }
    }

    /// Ends the attempt, so the next message of its lines may go. This message stays busy until it is recorded.
    fn report(&self, job: Job, progress: &Progress, outcomes: Vec<AttemptResult>, after: After) {
        let row = job.entry;
        let now = Instant::now();
        self.state.queue_state().finished(row.seq, progress, now);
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

    fn delay(&self, job: &Job, may_be_greylisted: bool) -> Duration {
        let attempt = job.attempts.saturating_add(1);
        if self.state.is_external {
            retry::external_delay(attempt)
        } else {
            // Retry as soon as greylisting should be over. That try decides whether another node takes over.
            let now = self.state.cluster().time();
            let left = job
                .entry
                .round
                .greylisted_until(self.state.me(), now)
                .since(now);
            let delay = if may_be_greylisted {
                retry::greylisting_delay(attempt, jitter())
            } else {
                retry::delay(attempt, jitter())
            };
            if left.is_zero() {
                delay
            } else {
                delay.min(left + retry::RETRY_DELAY_MIN)
            }
        }
    }
}
