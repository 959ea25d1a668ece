//! Delivers for one domain, from the grant of the lease to its end.
//!
//! While the primary is up, workers start as the window allows. While the primary is away, no mail is touched: a probe
//! connects every few seconds, and the first session that succeeds carries the first message. Without a permit for that
//! (`servers/probes.rs`), the delivery ends instead, so that it leaves room for primaries that are up.

pub(crate) mod recorder;
pub(crate) mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_ledger::Observation;
use holdfast_mail::NodeId;
use holdfast_system::select;
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::health;
use holdfast_transport::primary::health::{Compared, Failed};
use holdfast_transport::primary::target::Unreachable;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::session::{Session, Terms};
use crate::connection::{Ended, Worker};
use crate::queue::dispatch::Opening;
use crate::servers::probes::Permit;
use crate::servers::{Place, ServerName, Wait};
use state::{DeliveryState, jitter};

/// The shortest time between the beginnings of two probes, and a random part on top. So a primary that is back is
/// noticed within five seconds, and the probes of nodes and domains do not come together.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_JITTER: Duration = Duration::from_secs(1);

/// How long a probe waits for the greeting and for EHLO. RFC 5321 section 4.5.3.2.1 allows a slow primary five minutes
/// for its greeting.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// How long after a probe without an answer the next one begins. This time doubles with each probe. So a connection that
/// hangs does not hide that the primary is back, and a slow primary does not get too many connections.
const PROBE_BESIDE: Duration = Duration::from_secs(5);

/// The back-off after a connection could not be made while other workers go on.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// How long a primary is away before the other nodes are asked. A restart takes less.
const ASK_AFTER: Duration = Duration::from_secs(10);

/// How long until the other nodes are asked again, with the next probe.
const ASK_AGAIN: Duration = Duration::from_secs(60);

/// While a greeting does not come, or names a rate limit: how long until the other nodes are asked, and asked again.
/// A failed connection leads to that question by itself, and sooner.
const COMPARE_AFTER: Duration = Duration::from_secs(15);
const COMPARE_AGAIN: Duration = Duration::from_secs(10);

/// How long the primary may still answer messages whose end was written when the lease was lost. Perhaps no other
/// node has the lease yet, and a message with a recorded outcome does not arrive twice.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

/// How often the domain's server is looked up again.
const LOCATE_AGAIN: Duration = Duration::from_secs(60);

/// How the delivery for the domain ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finish {
    /// No mail is left, or the delivery was told to stop. The lease can be released.
    Done,
    /// The lease goes to that node, because the server takes no connection or no message from this one.
    /// `flushes`: [`DeliveryState::flushes`] when the last message could begin.
    HandOver { to: NodeId, flushes: u64 },
    /// The lease can be released, because another domain needs the place. No mail is due before `until`, unless
    /// [`DeliveryState::work_mark`] has changed.
    Idle { until: Instant, mark: u64 },
    /// The lease can be released, because an external server was not reached. It is tried again much later.
    Backoff,
    /// The lease can be released, because the primary is away and there is no permit to probe it.
    NoProbeSlot,
    /// The lease can be released, because too many domains wait for a connection to the server.
    Crowded,
    /// This node does not have the lease any more.
    LeaseLost,
}

enum Primary {
    Up,
    Away {
        /// When the next probe begins, even if others are under way.
        probe_at: Instant,
        /// How long after that probe the next one begins, if that probe gets no answer.
        beside: Duration,
        /// Probes under way.
        waiting: usize,
        /// When to ask the other nodes whether they reach the primary. `None` while they are asked.
        ask_at: Option<Instant>,
        /// They were asked in this outage.
        has_asked: bool,
        /// The reason that was logged last.
        logged: String,
        permit: Box<Permit>,
    },
    /// The primary is away for this reason, and there is no permit to probe it.
    NoProbeSlot(String),
    /// Too many domains wait for a connection to it.
    Crowded,
    /// An external server that is away. It is not probed.
    Backoff,
    /// An external server that does not exist. Its mail is being returned to the senders.
    Missing,
}

enum Task {
    WorkerEnded(Ended),
    Probed {
        began: Instant,
        /// `None`: mail went another way before the host answered.
        result: Result<Option<Box<Session>>, Unreachable>,
    },
    /// The other nodes were asked whether they reach the primary. That one does, and this one does not.
    Asked(Option<NodeId>),
    /// The same by the timer, without a record.
    Compared(Compared),
    /// The node that a round goes on with.
    Chosen(Option<NodeId>),
    Located(Option<ServerName>),
}

struct DomainDelivery {
    worker: Worker,
    primary: Primary,
    tasks: JoinSet<Task>,
    next_try: NextTry,
    location: Location,
    sessionless: Option<Sessionless>,
    /// Why the delivery ends although mail is left, and the primary is not the reason.
    leaves: Option<Finish>,
}

/// The delivery wants a session, and has got none.
struct Sessionless {
    /// [`DeliveryState::sessions`] when that began.
    sessions: u64,
    /// `None` while the other nodes are asked.
    compare_at: Option<Instant>,
}

/// Which server the domain has. Its workers need seats there.
#[derive(Default)]
struct Location {
    /// `None`: the DNS does not say, or the customer makes the connection.
    place: Option<Place>,
    /// The first look-up is over. No worker starts before.
    is_known: bool,
    is_looking: bool,
    /// When the last look-up began. `None`: another one is due.
    looked_at: Option<Instant>,
}

/// When the domain is tried again, for operators.
struct NextTry {
    state: Arc<DeliveryState>,
    at: Option<Instant>,
}

impl NextTry {
    fn set(&mut self, at: Option<Instant>) {
        if self.at != at {
            self.at = at;
            let wait = |at: Instant| at.saturating_duration_since(Instant::now());
            let at = at.map(|at| holdfast_cluster::now().plus(wait(at)));
            let state = &self.state;
            state.cluster().activity().next_try(state.domain(), at);
        }
    }
}

impl Drop for NextTry {
    fn drop(&mut self) {
        self.state
            .cluster()
            .activity()
            .next_try(self.state.domain(), None);
    }
}

/// Returns when no mail is left, when `stop` is cancelled and the messages under way are finished, or when the lease is
/// lost. In each case the outcomes of all messages are recorded before, as far as possible.
pub(super) async fn run(state: Arc<DeliveryState>, stop: CancellationToken) -> Finish {
    // The limit of unrecorded messages bounds it.
    let (reports, incoming) = mpsc::unbounded_channel();
    let recorder = tokio::spawn(recorder::run(Arc::clone(&state), incoming));
    let recorder = AbortOnDropHandle::new(recorder);
    let mut delivery = DomainDelivery {
        worker: Worker {
            state: Arc::clone(&state),
            reports,
            workers: Arc::new(AtomicUsize::new(0)),
            stop,
            seat: None,
        },
        location: Location::default(),
        leaves: None,
        sessionless: None,
        primary: Primary::Up,
        tasks: JoinSet::new(),
        next_try: NextTry {
            state: Arc::clone(&state),
            at: None,
        },
    };
    let finish = select! {
        () = state.lease.ended() => Finish::LeaseLost,
        () = delivery.deliver() => delivery.leaves.unwrap_or(match delivery.primary {
            Primary::Backoff => Finish::Backoff,
            Primary::Crowded => Finish::Crowded,
            Primary::NoProbeSlot(_) => Finish::NoProbeSlot,
            Primary::Up | Primary::Away { .. } | Primary::Missing => Finish::Done,
        }),
    };
    if finish == Finish::LeaseLost {
        state.counters.leases_lost.inc();
        tracing::warn!(domain = %state.domain(), "lease lost, delivering stopped");
        // From now on the workers begin no message, and get no more content.
        delivery.worker.stop.cancel();
        let _in_time = timeout(LAST_ANSWERS, delivery.deliver()).await;
    }
    if let Primary::NoProbeSlot(why) = &delivery.primary {
        health::mark_down(state.cluster(), state.domain(), why).await;
    }
    // This aborts the workers, so a message whose end was not written is not delivered. Then the recorder has no more
    // senders, and finishes.
    drop(delivery);
    select! {
        _ = recorder => {}
        () = recording_ended(&state) => {}
    }
    if state.lease.is_lost() {
        Finish::LeaseLost
    } else {
        finish
    }
}

/// Some time after the lease ended, the recorder has stopped trying to write outcomes. It may still wait for a view that
/// does not catch up.
async fn recording_ended(state: &DeliveryState) {
    const GRACE: Duration = Duration::from_secs(30);
    state.lease.ended().await;
    tokio::time::sleep(GRACE).await;
}

impl DomainDelivery {
    async fn deliver(&mut self) {
        let state = Arc::clone(&self.worker.state);
        let stop = self.worker.stop.clone();
        let mut flushes = state.flushes();
        let mut rounds = Ticker::of("delivery");
        loop {
            if state.flushes() != flushes {
                flushes = state.flushes();
                self.location.looked_at = None;
                self.probe_now();
            }
            let stopping =
                stop.is_cancelled() || state.destination.is_elsewhere() || state.is_stopped();
            if stopping && self.workers() == 0 {
                return;
            }
            self.locate();
            let has_lapsed = !state.lease.is_live();
            let mark = state.work_mark();
            let wake = if stopping || has_lapsed {
                self.rest(None)
            } else {
                self.start()
            };
            self.next_try.set(wake);
            let is_waiting = !self.location.is_known
                || self.location.place.as_ref().is_some_and(Place::is_waiting);
            if self.workers() == 0 && !is_waiting || state.is_all_sent() {
                state.started.cancel();
            }
            if self.is_over() {
                return;
            }
            let is_resting =
                self.tasks.is_empty() && !is_waiting && matches!(self.primary, Primary::Up);
            let moves_at = (!stopping && !has_lapsed)
                .then(|| self.hand_over())
                .flatten();
            let ends = state.rests_until(wake.filter(|_| is_resting && moves_at.is_none()));
            if let Some(until) = ends {
                self.leaves = Some(Finish::Idle { until, mark });
                return;
            }
            let compares_at = (!stopping && !has_lapsed).then(|| self.compare()).flatten();
            let wake = wake.into_iter().chain(moves_at).chain(compares_at).min();
            let is_busy = !self.tasks.is_empty()
                || moves_at.is_some_and(|at| at < Instant::now() + PROBE_INTERVAL);
            select! {
                Some(task) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    match task {
                        Ok(Task::WorkerEnded(ended)) => self.worker_ended(ended),
                        Ok(Task::Probed { began, result }) => self.probed(began, result),
                        Ok(Task::Asked(other)) => self.asked(other),
                        Ok(Task::Compared(compared)) => self.compared(&compared),
                        Ok(Task::Chosen(node)) => self.leave_to(node),
                        Ok(Task::Located(server)) => self.located(server),
                        Err(error) => {
                            tracing::error!(domain = %state.domain(), %error, "a worker failed");
                            self.worker_ended(Ended::Lost);
                        }
                    }
                }
                () = state.wake.notified() => {}
                _ = state.lease.live(), if has_lapsed && !state.lease.is_lost() => {}
                () = rounds.asked(is_busy) => self.probe_now(),
                () = stop.cancelled(), if !stopping => {}
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }
        }
    }

    /// Asks whether another node gets a session, if that is due. Otherwise returns when it is. The node's own attempts
    /// cannot set the time, because they may hang for minutes.
    fn compare(&mut self) -> Option<Instant> {
        let state = &self.worker.state;
        self.sessionless
            .take_if(|since| since.sessions != state.sessions());
        let compare_at = &mut self.sessionless.as_mut()?.compare_at;
        if compare_at.take_if(|at| *at <= Instant::now()).is_some() {
            let state = Arc::clone(state);
            self.tasks
                .spawn(async move { Task::Compared(health::compare(&state.destination).await) });
        }
        *compare_at
    }

    fn compare_in(&mut self, wait: Duration) {
        self.sessionless = Some(Sessionless {
            sessions: self.worker.state.sessions(),
            compare_at: Some(Instant::now() + wait),
        });
    }

    fn compared(&mut self, compared: &Compared) {
        let state = Arc::clone(&self.worker.state);
        if self
            .sessionless
            .as_ref()
            .is_none_or(|since| since.sessions != state.sessions())
        {
            return;
        }
        // A server that answers may count the connections.
        let hangs =
            self.workers() > 0 || matches!(self.primary, Primary::Away { waiting: 1.., .. });
        self.compare_in(if hangs { COMPARE_AGAIN } else { ASK_AGAIN });
        match compared {
            Compared::UpFor(node) => {
                self.leave_to(state.cluster().on_duty().contains(node).then_some(*node))
            }
            Compared::Up => self.probe_now(),
            Compared::Down => {}
        }
    }

    /// Looks for the node that a round goes on with, if that is due. Otherwise returns when it is.
    fn hand_over(&mut self) -> Option<Instant> {
        let due = self.worker.state.hand_over_due()?;
        if due > Instant::now() {
            return Some(due);
        }
        let chosen = self.worker.state.choose_node();
        self.tasks.spawn(async move { Task::Chosen(chosen.await) });
        None
    }

    /// Lets the messages under way end, so that the lease can go to that node.
    fn leave_to(&mut self, node: Option<NodeId>) {
        if let Some(node) = node {
            tracing::info!(domain = %self.worker.state.domain(), %node, "another node tries now");
            self.leaves = Some(Finish::HandOver {
                to: node,
                flushes: self.worker.state.flushes(),
            });
            self.worker.stop.cancel();
        }
    }

    /// Looks up the domain's server, if that is due.
    fn locate(&mut self) {
        let location = &mut self.location;
        if location.is_looking
            || location
                .looked_at
                .is_some_and(|at| at.elapsed() < LOCATE_AGAIN)
        {
            return;
        }
        (location.is_looking, location.looked_at) = (true, Some(Instant::now()));
        let state = Arc::clone(&self.worker.state);
        self.tasks
            .spawn(async move { Task::Located(ServerName::of(&state.destination).await) });
    }

    fn located(&mut self, server: Option<ServerName>) {
        let location = &mut self.location;
        (location.is_known, location.is_looking) = (true, false);
        if location.place.as_ref().map(|it| &it.server) != server.as_ref() {
            location.place = server.map(|server| self.worker.state.place_at(server));
        }
    }

    /// The domain needs no further connection before `until`.
    fn rest(&mut self, until: Option<Instant>) -> Option<Instant> {
        if let Some(place) = &mut self.location.place {
            place.withdraw();
        }
        until
    }

    /// Starts as many workers as have work and get a seat. Returns when to look again, if that is known.
    fn start_workers(&mut self) -> Option<Instant> {
        while self.location.is_known {
            if let Opening::Later(at) | Opening::ForIdle(at) =
                self.worker.state.opening(self.workers())
            {
                return self.rest(at);
            }
            match self.start_worker(None) {
                Ok(()) => {}
                Err(Wait::Until(at)) => return at,
                Err(Wait::HandOff) if self.workers() > 0 => break,
                Err(Wait::HandOff) => {
                    self.primary = Primary::Crowded;
                    break;
                }
            }
        }
        None
    }

    /// Starts the workers and probes whose time has come. Returns when to look again, if that is known.
    fn start(&mut self) -> Option<Instant> {
        let now = Instant::now();
        if !matches!(self.primary, Primary::Up) {
            self.rest(None);
        }
        match &mut self.primary {
            Primary::Up => self.start_workers(),
            Primary::NoProbeSlot(_) | Primary::Crowded | Primary::Backoff | Primary::Missing => {
                None
            }
            Primary::Away {
                probe_at,
                beside,
                waiting,
                ask_at,
                ..
            } => {
                let mut hangs = false;
                if *probe_at <= now {
                    hangs = *waiting > 0 && ask_at.take_if(|at| *at <= now).is_some();
                    *waiting += 1;
                    *probe_at = now + *beside;
                    *beside = (*beside * 2).min(PROBE_WAIT_MAX);
                    let state = Arc::clone(&self.worker.state);
                    state.counters.probes.inc();
                    self.tasks.spawn(async move {
                        let result = Session::open(&state, PROBE_WAIT_MAX, &Terms::default()).await;
                        Task::Probed {
                            began: now,
                            result: result.map(|session| session.map(Box::new)),
                        }
                    });
                }
                let wake = *probe_at;
                if hangs {
                    let why = "it accepts connections and does not greet; mail is kept".to_owned();
                    self.ask(Failed { why, host: None }, false);
                }
                Some(wake)
            }
        }
    }

    /// No mail is left, and no worker waits with an open session for more.
    fn is_over(&self) -> bool {
        let state = &self.worker.state;
        if self.workers() > 0 {
            return false;
        }
        match &self.primary {
            Primary::NoProbeSlot(_) | Primary::Crowded | Primary::Backoff | Primary::Missing => {
                true
            }
            Primary::Up => state.is_drained(),
            // While the primary is away no row is read, so the ledger is asked.
            Primary::Away { .. } => state.has_mail().is_ok_and(|any| !any),
        }
    }

    fn start_worker(&mut self, session: Option<Session>) -> Result<(), Wait> {
        let is_reversed = session
            .as_ref()
            .is_some_and(|it| it.connection.host().is_empty());
        let place = self.location.place.as_mut().filter(|_| !is_reversed);
        let seat = match place.map(Place::ask).transpose() {
            Ok(seat) => seat.map(Arc::new),
            Err(wait) => {
                if let Some(session) = session {
                    tokio::spawn(session.connection.quit());
                }
                return Err(wait);
            }
        };
        if session.is_none() && self.workers() == 0 && self.sessionless.is_none() {
            self.compare_in(COMPARE_AFTER);
        }
        self.worker.workers.fetch_add(1, Ordering::Relaxed);
        let worker = Worker {
            seat,
            ..self.worker.clone()
        };
        self.tasks
            .spawn(async move { Task::WorkerEnded(worker.run(session).await) });
        Ok(())
    }

    fn workers(&self) -> usize {
        self.worker.workers.load(Ordering::Relaxed)
    }

    fn worker_ended(&mut self, ended: Ended) {
        // A task that panicked may have been a probe, which is no worker.
        let workers = self.workers().saturating_sub(1);
        self.worker.workers.store(workers, Ordering::Relaxed);
        let state = &self.worker.state;
        // If a connection breaks during a message, the reason may be the mailbox. That one already has a back-off.
        let backoff = matches!(ended, Ended::Unreachable(_)).then_some(FAILURE_BACKOFF);
        let is_too_much = matches!(&ended, Ended::Unreachable(why) if why.is_too_much());
        let (why, final_reply) = match ended {
            Ended::Quit => return,
            // The next connection shows whether the primary is away. An outage has consequences for other mail.
            Ended::Lost if state.may_be_up() => return state.failed(None),
            Ended::Lost => ("the connection broke".to_owned(), None),
            Ended::Unreachable(why) => {
                state.counters.unavailable.inc();
                tracing::info!(domain = %state.domain(), %why, "no connection to the primary");
                (why.to_string(), why.final_reply())
            }
        };
        let is_up = matches!(self.primary, Primary::Up);
        if self.workers() == 0 && is_up && is_too_much && !state.is_external {
            // This is no outage. After an outage the primary's refusals would be on probation again.
            return state.on_rate_limit(&why);
        }
        if self.workers() == 0 {
            state.cluster().activity().failed(state.domain(), &why);
        }
        if self.workers() > 0 {
            state.failed(backoff);
        } else if !is_up {
            // The outage is known already.
        } else if state.is_external {
            state.note("away", String::new(), why);
            self.primary = match final_reply {
                Some(reply) => {
                    self.worker.workers.fetch_add(1, Ordering::Relaxed);
                    let worker = self.worker.clone();
                    self.tasks
                        .spawn(async move { Task::WorkerEnded(worker.refuse_all(reply).await) });
                    Primary::Missing
                }
                None => Primary::Backoff,
            };
        } else if let Some(permit) = state.probe_permit() {
            tracing::info!(domain = %state.domain(), "the primary is down; mail stays queued");
            state.note("away", String::new(), why);
            let ask_in =
                ASK_AFTER.saturating_sub(health::unrecorded_for(state.cluster(), state.domain()));
            self.primary = Primary::Away {
                probe_at: Instant::now() + probe_interval().min(ask_in),
                beside: PROBE_BESIDE,
                waiting: 0,
                ask_at: Some(Instant::now() + ask_in),
                has_asked: false,
                logged: String::new(),
                permit: Box::new(permit),
            };
            self.compare_in(COMPARE_AFTER);
        } else {
            if !health::is_recorded_down(state.cluster(), state.domain()) {
                state.note("away", String::new(), why.clone());
            }
            self.primary = Primary::NoProbeSlot(why);
        }
    }

    fn probed(&mut self, began: Instant, result: Result<Option<Box<Session>>, Unreachable>) {
        if let Primary::Away { waiting, .. } = &mut self.primary {
            *waiting = waiting.saturating_sub(1);
        }
        let is_away = matches!(self.primary, Primary::Away { .. });
        match result {
            Ok(None) => self.probe_now(),
            // Another probe was faster. If there are too many workers, this one quits.
            Ok(Some(session)) if !is_away => {
                let _may_wait = self.start_worker(Some(*session));
            }
            Ok(Some(session)) => {
                self.came_back(session.connection.address().to_string());
                let _may_wait = self.start_worker(Some(*session));
            }
            // The server is up, and the sessions of its other domains have all its connections.
            Err(why) if is_away && self.is_one_too_many(&why) => {
                let place = self.location.place.as_ref();
                self.came_back(place.map(|it| it.server.to_string()).unwrap_or_default());
            }
            Err(why) => {
                let domain = self.worker.state.domain();
                tracing::debug!(%domain, %why, "the primary is still down");
                self.probe_failed(began, why);
            }
        }
    }

    fn is_one_too_many(&self, why: &Unreachable) -> bool {
        let place = self.location.place.as_ref();
        why.turned_away().is_some() && place.and_then(Place::refused).is_some()
    }

    fn came_back(&mut self, address: String) {
        let state = &self.worker.state;
        tracing::info!(domain = %state.domain(), primary = %address, "the primary is back");
        state.note("back", address, String::new());
        self.primary = Primary::Up;
        state.on_primary_back();
        state.record_recovery();
        self.location.looked_at = None;
    }

    fn probe_failed(&mut self, began: Instant, why: Unreachable) {
        let state = Arc::clone(&self.worker.state);
        // After a quick failure, the probes come often enough to set the time.
        if !why.is_costly() && !why.is_about_us() {
            self.compare_in(COMPARE_AFTER);
        }
        let text = why.to_string();
        state.cluster().activity().failed(state.domain(), &text);
        let now = Instant::now();
        let Primary::Away {
            probe_at,
            beside,
            ask_at,
            has_asked,
            logged,
            permit,
            ..
        } = &mut self.primary
        else {
            return;
        };
        // The followers of the old server must not wait for the probes of another one.
        if permit.server != state.server() {
            match state.probe_permit() {
                Some(new) => **permit = new,
                None => return self.primary = Primary::NoProbeSlot(text),
            }
        }
        // A primary that refuses or closes the connection at once can be probed often. One that hangs, or refuses this
        // cluster, is probed less and less.
        if !why.is_costly() && !why.is_about_us() {
            *beside = PROBE_BESIDE;
            *probe_at = (began + probe_interval()).max(now);
        }
        let is_outdated =
            |recorded: String| why.needs_an_operator() && !text.starts_with(&recorded);
        // The record was lost for want of a quorum, or an older result has replaced it.
        if health::recorded_reason(state.cluster(), state.domain()).is_none_or(is_outdated) {
            *ask_at = ask_at.map(|at| at.min(now + ASK_AFTER));
        }
        if why.needs_an_operator() && *logged != text {
            // Waiting does not help. The operator reads the reason in `domain show`.
            tracing::warn!(domain = %state.domain(), %why, "mail cannot be delivered");
            *ask_at = ask_at.map(|_| now);
            *logged = text;
        }
        match *ask_at {
            Some(at) if at <= now => {
                *ask_at = None;
                let is_same_for_all = why.is_same_for_all_nodes();
                self.ask(why.into(), is_same_for_all);
            }
            // They are asked only right after a probe has failed. The first time must not wait for a long back-off.
            Some(at) if !*has_asked => *probe_at = at.min(*probe_at),
            _ => {}
        }
    }

    /// Asks the other nodes whether they reach the primary, unless they would fail too, and records the result in the
    /// cluster.
    fn ask(&mut self, failed: Failed, is_same_for_all: bool) {
        let state = Arc::clone(&self.worker.state);
        let sessions = state.sessions();
        self.tasks.spawn(async move {
            let (seen, other) = if is_same_for_all {
                let domain = state.domain().clone();
                let down = Some(failed.why);
                (Observation { domain, down }, None)
            } else {
                health::judged(&state.destination, failed).await
            };
            // In a task of its own, because the domain's delivery may end as soon as the primary is back.
            let recorded = tokio::spawn(async move {
                if state.sessions() == sessions {
                    health::note(state.cluster(), vec![seen]).await;
                }
                // The primary came back meanwhile, so the record is out of date.
                if state.sessions() != sessions {
                    let domain = state.domain().clone();
                    health::note(state.cluster(), vec![Observation { domain, down: None }]).await;
                }
            });
            if let Err(error) = recorded.await {
                tracing::error!(%error, "the state of a primary was not recorded");
            }
            Task::Asked(other)
        });
    }

    fn asked(&mut self, other: Option<NodeId>) {
        if let Primary::Away {
            ask_at, has_asked, ..
        } = &mut self.primary
        {
            (*ask_at, *has_asked) = (Some(Instant::now() + ASK_AGAIN), true);
            self.leave_to(other);
        }
    }

    fn probe_now(&mut self) {
        if let Primary::Away {
            probe_at, beside, ..
        } = &mut self.primary
        {
            *probe_at = Instant::now();
            *beside = PROBE_BESIDE;
        }
    }
}

fn probe_interval() -> Duration {
    PROBE_INTERVAL + PROBE_JITTER * (jitter() % 1024) / 1024
}
