//! Delivers for one domain, from the grant of the lease to its end.
//!
//! While the primary is up, this task opens as many connections as have work and get a slot. While the primary is down,
//! it only probes (`outage.rs`). The connections share `state.rs`, and `recorder.rs` commits their outcomes.

mod outage;
pub(crate) mod recorder;
pub(crate) mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_mail::{NodeId, Unreached};
use holdfast_system::ticker::Ticker;
use holdfast_system::{select, spawn};
use holdfast_transport::primary::health::{self, PeerComparison};
use holdfast_transport::primary::target::Unreachable;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::session::Session;
use crate::connection::{DeliveryConnection, Ended};
use crate::nearest::placement::Reception;
use crate::queue::dispatch::Opening;
use crate::servers::{ServerName, SlotRequester, Wait};
use outage::{COMPARE_AFTER, Outage, PROBE_INTERVAL};
use state::DeliveryState;

/// How long to wait for the replies to fully sent messages after the lease is lost. If no other node has the lease yet,
/// their outcomes can still be recorded, and they do not arrive twice.
const LAST_REPLIES_WAIT: Duration = Duration::from_secs(3);

/// How often the domain's server is looked up again.
const LOCATE_AGAIN: Duration = Duration::from_secs(60);

/// How often the domain's part of its server's backlog is counted.
const COUNT_AGAIN: Duration = Duration::from_secs(1);

/// Why the delivery for a domain ended. The scheduler then releases the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finish {
    /// No mail is left, or the delivery was told to stop.
    Done,
    /// The lease goes to the node `to`, which is nearer, or which the server may treat better. A *flush* is a request
    /// to try all mail now. `flushes` counts them up to that decision; a later one must be repeated for the next node.
    HandOver { to: NodeId, flushes: u64 },
    /// Another domain needs the delivery slot. No mail is due before `until`, while `work_mark` stays at `mark`.
    /// That mark changes when mail may have become due.
    Idle { until: Instant, mark: u64 },
    /// An external server was not reached. It is tried again much later.
    Backoff,
    /// The primary is down, and no probe slot is free.
    NoProbeSlot,
    /// Too many domains wait for a connection to the server.
    Crowded,
    /// The lease has ended already, and is not released.
    LeaseLost,
}

enum Primary {
    Up,
    Down(Outage),
    /// The primary is down for this reason, and no probe slot is free.
    NoProbeSlot(Unreached, String),
    /// Too many domains wait for a connection to the server.
    Crowded,
    /// An external server is down. External servers are not probed.
    Backoff,
    /// An external server that does not exist. Its mail is being returned to the senders.
    Missing,
}

enum Task {
    ConnectionEnded(Ended),
    PrimaryProbed {
        began: Instant,
        /// `None`: the route changed before the host answered.
        result: Result<Option<Box<Session>>, Unreachable>,
    },
    /// The other nodes have tried the primary after a failed probe. `Some`: that node reaches it.
    OthersProbed(Option<NodeId>),
    /// The other nodes have tried the primary, because this node has had no session for a while.
    ReachCompared(PeerComparison),
    /// The node that tries next in a round.
    NextNodeChosen(Option<NodeId>),
    ServerLocated(Option<ServerName>),
}

struct DomainDelivery {
    state: Arc<DeliveryState>,
    began: Instant,
    /// Each connection starts as a clone of this one.
    template: DeliveryConnection,
    primary: Primary,
    tasks: JoinSet<Task>,
    next_try: NextTry,
    location: Location,
    sessionless: Option<Sessionless>,
    /// Why the delivery ends although mail is left, and the primary is not the reason.
    early_finish: Option<Finish>,
}

/// The delivery wants a session, and has got none.
struct Sessionless {
    /// [`DeliveryState::sessions`] at the start of the wait.
    sessions: u64,
    /// `None` while the other nodes are asked.
    compare_at: Option<Instant>,
}

/// The domain's server, at which each connection needs a slot.
#[derive(Default)]
struct Location {
    /// `None`: the DNS names no server, or the customer opens the connection.
    requester: Option<SlotRequester>,
    /// The first look-up is over. No connection starts before.
    is_known: bool,
    is_looking: bool,
    /// When the last look-up began. `None`: another one is due.
    looked_at: Option<Instant>,
    counted_at: Option<Instant>,
}

/// Shows operators when the domain is tried next, until this is dropped.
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

/// Delivers until one of the reasons in [`Finish`]. The outcomes of all messages are recorded before, as far as possible.
pub(super) async fn run(state: Arc<DeliveryState>, stop: CancellationToken) -> Finish {
    // The limit of unrecorded messages bounds this channel.
    let (reports, incoming) = mpsc::unbounded_channel();
    let recorder = spawn(recorder::run(Arc::clone(&state), incoming));
    let recorder = AbortOnDropHandle::new(recorder);
    let mut delivery = DomainDelivery {
        state: Arc::clone(&state),
        began: Instant::now(),
        template: DeliveryConnection {
            state: Arc::clone(&state),
            reports,
            connections: Arc::new(AtomicUsize::new(0)),
            stop,
            slot: None,
        },
        location: Location::default(),
        early_finish: None,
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
        () = delivery.deliver() => delivery.early_finish.unwrap_or(match delivery.primary {
            Primary::Backoff => Finish::Backoff,
            Primary::Crowded => Finish::Crowded,
            Primary::NoProbeSlot(..) => Finish::NoProbeSlot,
            Primary::Up | Primary::Down(_) | Primary::Missing => Finish::Done,
        }),
    };
    if finish == Finish::LeaseLost {
        state.counters.leases_lost.inc();
        tracing::warn!(domain = %state.domain(), "lease lost, delivering stopped");
        // From now on the connections begin no message, and get no more content.
        delivery.template.stop.cancel();
        let _in_time = timeout(LAST_REPLIES_WAIT, delivery.deliver()).await;
    }
    if let Primary::NoProbeSlot(how, why) = &delivery.primary {
        health::mark_down(state.cluster(), state.domain(), *how, why).await;
    }
    // This aborts the connections and their unfinished messages, and closes the recorder's channel.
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

/// Bounds the wait for the recorder after the lease is lost, in case the local state never catches up.
async fn recording_ended(state: &DeliveryState) {
    const GRACE: Duration = Duration::from_secs(30);
    state.lease.ended().await;
    tokio::time::sleep(GRACE).await;
}

impl DomainDelivery {
    async fn deliver(&mut self) {
        let state = Arc::clone(&self.state);
        let stop = self.template.stop.clone();
        let mut flushes = state.flushes();
        let mut ticker = Ticker::for_task("delivery");
        loop {
            state.note_probing(matches!(self.primary, Primary::Down(_)));
            if state.flushes() != flushes {
                flushes = state.flushes();
                self.location.looked_at = None;
                self.probe_now();
            }
            let stopping =
                stop.is_cancelled() || state.destination.is_atrn_elsewhere() || state.is_stopped();
            if stopping && self.connections() == 0 {
                return;
            }
            self.locate();
            let has_lapsed = !state.lease.is_live();
            let mark = state.work_mark();
            let wake = if stopping || has_lapsed {
                self.withdraw_request(None)
            } else {
                self.start()
            };
            self.next_try.set(wake);
            if !stopping && !has_lapsed && state.may_move {
                self.place_backlog();
            }
            let is_waiting = !self.location.is_known
                || self
                    .location
                    .requester
                    .as_ref()
                    .is_some_and(SlotRequester::is_waiting);
            if self.connections() == 0 && !is_waiting || state.is_all_sent() {
                // Lets the next domain start (`scheduler/starts.rs`).
                state.started.cancel();
            }
            if self.is_finished() {
                return;
            }
            let is_idle =
                self.tasks.is_empty() && !is_waiting && matches!(self.primary, Primary::Up);
            let hands_over_at = (!stopping && !has_lapsed)
                .then(|| self.hand_over())
                .flatten();
            let ends = state.note_idle(wake.filter(|_| is_idle && hands_over_at.is_none()));
            if let Some(until) = ends {
                self.early_finish = Some(Finish::Idle { until, mark });
                return;
            }
            let compares_at = (!stopping && !has_lapsed).then(|| self.compare()).flatten();
            let wake = wake
                .into_iter()
                .chain(hands_over_at)
                .chain(compares_at)
                .min();
            let is_busy = !self.tasks.is_empty()
                || hands_over_at.is_some_and(|at| at < Instant::now() + PROBE_INTERVAL);
            select! {
                Some(task) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    match task {
                        Ok(Task::ConnectionEnded(ended)) => self.connection_ended(ended),
                        Ok(Task::PrimaryProbed { began, result }) => self.probed(began, result),
                        Ok(Task::OthersProbed(other)) => self.others_probed(other),
                        Ok(Task::ReachCompared(compared)) => self.reach_compared(&compared),
                        Ok(Task::NextNodeChosen(node)) => self.hand_over_to(node),
                        Ok(Task::ServerLocated(server)) => self.located(server),
                        Err(error) => {
                            tracing::error!(domain = %state.domain(), %error, "a delivery connection or a probe failed");
                            self.connection_ended(Ended::Lost);
                        }
                    }
                }
                () = state.wake.notified() => {}
                _ = state.lease.live(), if has_lapsed && !state.lease.is_lost() => {}
                // Only in a sandbox, when a test asks for a pass.
                () = ticker.asked(is_busy) => self.probe_now(),
                () = stop.cancelled(), if !stopping => {}
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }
        }
    }

    /// Starts the search for the next node of a round, if that is due. Otherwise returns when it is due.
    fn hand_over(&mut self) -> Option<Instant> {
        let due = self.state.hand_over_due()?;
        if due > Instant::now() {
            return Some(due);
        }
        let chosen = self.state.choose_node();
        self.tasks
            .spawn(async move { Task::NextNodeChosen(chosen.await) });
        None
    }

    /// Counts the domain's part of its server's backlog, and hands the domain over if that backlog has moved.
    fn place_backlog(&mut self) {
        let state = &self.state;
        let location = &mut self.location;
        let Some(requester) = &mut location.requester else {
            return;
        };
        if !matches!(self.primary, Primary::Up) {
            location.counted_at = None;
            return requester.set_backlog(0);
        }
        if (location.counted_at).is_none_or(|at| at.elapsed() >= COUNT_AGAIN) {
            location.counted_at = Some(Instant::now());
            requester.set_backlog(state.due_messages());
        }
        let node = state.better_holder(requester, self.began);
        if let Some(settings) = node.and_then(|_| state.server()) {
            requester.note_move(settings);
        }
        if node.is_some() && requester.placement(|it, now| it.has_withdrawn(now)) {
            let domain = state.domain();
            tracing::info!(%domain, "the server treats this node worse, so it hands the backlog back");
        }
        self.hand_over_to(node);
    }

    /// The server throttles this node, or only other nodes reach it. So no backlog moves here.
    fn note_shut_out(&self) {
        if let Some(requester) = self
            .location
            .requester
            .as_ref()
            .filter(|_| self.state.may_move)
        {
            requester.placement(|it, now| it.attempted(Reception::ShutOut, now));
        }
    }

    /// Lets the messages under way end, so that the lease can go to that node.
    fn hand_over_to(&mut self, node: Option<NodeId>) {
        if let Some(node) = node {
            tracing::info!(domain = %self.state.domain(), %node, "another node tries now");
            self.early_finish = Some(Finish::HandOver {
                to: node,
                flushes: self.state.flushes(),
            });
            self.template.stop.cancel();
        }
    }

    fn locate(&mut self) {
        let location = &mut self.location;
        if location.is_looking
            || location
                .looked_at
                .is_some_and(|at| at.elapsed() < LOCATE_AGAIN)
        {
            return;
        }
        location.is_looking = true;
        location.looked_at = Some(Instant::now());
        let state = Arc::clone(&self.state);
        self.tasks.spawn(async move {
            Task::ServerLocated(ServerName::from_destination(&state.destination).await)
        });
    }

    fn located(&mut self, server: Option<ServerName>) {
        let location = &mut self.location;
        location.is_known = true;
        location.is_looking = false;
        if location.requester.as_ref().map(|it| &it.server) != server.as_ref() {
            location.requester = server.map(|server| self.state.slot_requester(server));
        }
    }

    /// Stops waiting for a connection slot. Returns `until`.
    fn withdraw_request(&mut self, until: Option<Instant>) -> Option<Instant> {
        if let Some(requester) = &mut self.location.requester {
            requester.withdraw();
        }
        until
    }

    /// Starts as many connections as have work and get a slot. Returns when to look again, if that is known.
    fn start_connections(&mut self) -> Option<Instant> {
        while self.location.is_known {
            if let Opening::Later(at) | Opening::ForIdle(at) =
                self.state.opening(self.connections())
            {
                return self.withdraw_request(at);
            }
            match self.start_connection(None) {
                Ok(()) => {}
                Err(Wait::Until(at)) => return at,
                Err(Wait::TooManyWaiting) if self.connections() > 0 => break,
                Err(Wait::TooManyWaiting) => {
                    self.primary = Primary::Crowded;
                    break;
                }
            }
        }
        None
    }

    /// No mail is left, and no connection waits with an open session for more.
    fn is_finished(&self) -> bool {
        let state = &self.state;
        if self.connections() > 0 {
            return false;
        }
        match &self.primary {
            Primary::NoProbeSlot(..) | Primary::Crowded | Primary::Backoff | Primary::Missing => {
                true
            }
            Primary::Up => state.is_drained(),
            // The queue in memory is not updated while the primary is down.
            Primary::Down(_) => state.has_mail().is_ok_and(|any| !any),
        }
    }

    fn start_connection(&mut self, session: Option<Session>) -> Result<(), Wait> {
        // An ATRN connection has no host, and needs no slot.
        let is_reversed = session
            .as_ref()
            .is_some_and(|it| it.connection.host().is_empty());
        let requester = self.location.requester.as_mut().filter(|_| !is_reversed);
        let slot = match requester.map(SlotRequester::ask).transpose() {
            Ok(slot) => slot.map(Arc::new),
            Err(wait) => {
                if let Some(session) = session {
                    spawn(session.connection.quit());
                }
                return Err(wait);
            }
        };
        if session.is_none() && self.connections() == 0 && self.sessionless.is_none() {
            self.compare_in(COMPARE_AFTER);
        }
        self.template.connections.fetch_add(1, Ordering::Relaxed);
        let connection = DeliveryConnection {
            slot,
            ..self.template.clone()
        };
        self.tasks
            .spawn(async move { Task::ConnectionEnded(connection.run(session).await) });
        Ok(())
    }

    fn connections(&self) -> usize {
        self.template.connections.load(Ordering::Relaxed)
    }
}
