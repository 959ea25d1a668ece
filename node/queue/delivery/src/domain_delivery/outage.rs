//! Notices that a domain's primary is down, probes it, and asks whether the other nodes reach it.
//!
//! No message is tried during an outage. The first probe that succeeds carries the first message. Without a probe slot
//! (`servers/probes.rs`) the delivery ends instead, which leaves room for domains whose primaries are up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_ledger::Observation;
use holdfast_mail::{DownReason, NodeId, Unreached, own_sentences};
use holdfast_system::spawn;
use holdfast_transport::primary::health::{self, Failed, PeerComparison};
use holdfast_transport::primary::target::Unreachable;
use tokio::time::Instant;

use super::state::jitter;
use super::{DomainDelivery, Primary, Sessionless, Task};
use crate::connection::Ended;
use crate::connection::session::{Session, SessionNeeds};
use crate::servers::SlotRequester;
use crate::servers::probes::ProbeSlot;

/// The time between two probes, plus jitter. A primary that is back is noticed within five seconds.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_JITTER: Duration = Duration::from_secs(1);

/// How long a probe waits for the greeting and for EHLO (RFC 5321 section 4.5.3.2.1).
const PROBE_WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// When a further probe starts while the last one hangs. The delay doubles each time. So a hanging connection does not
/// hide that the primary is back, and a slow primary gets few connections.
const PARALLEL_PROBE_DELAY: Duration = Duration::from_secs(5);

/// The back-off after one connection has failed to open while others work.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// How long a primary is down before the other nodes are asked to try it. A restart takes less.
const ASK_OTHERS_AFTER: Duration = Duration::from_secs(10);

/// How long until the other nodes are asked again, with the next probe.
const ASK_OTHERS_INTERVAL: Duration = Duration::from_secs(60);

/// When the other nodes are asked to try, and asked again, while the greeting hangs or names a rate limit.
pub(super) const COMPARE_AFTER: Duration = Duration::from_secs(15);
const COMPARE_AGAIN: Duration = Duration::from_secs(10);

pub(super) struct Outage {
    /// When the next probe begins, even if others are under way.
    probe_at: Instant,
    /// How long after that probe the next one begins, if that probe gets no answer.
    parallel_delay: Duration,
    /// Probes under way.
    waiting: usize,
    /// When to ask the other nodes whether they reach the primary. `None` while they are asked.
    ask_at: Option<Instant>,
    has_asked_others: bool,
    /// The reason that was logged last.
    logged: String,
    probe_slot: Box<ProbeSlot>,
}

impl DomainDelivery {
    /// Starts the connections and probes whose time has come. Returns when to look again, if that is known.
    pub(super) fn start(&mut self) -> Option<Instant> {
        let now = Instant::now();
        if !matches!(self.primary, Primary::Up) {
            self.withdraw_request(None);
        }
        match &mut self.primary {
            Primary::Up => self.start_connections(),
            Primary::NoProbeSlot(..) | Primary::Crowded | Primary::Backoff | Primary::Missing => {
                None
            }
            Primary::Down(outage) => {
                let mut hangs = false;
                if outage.probe_at <= now {
                    hangs = outage.waiting > 0 && outage.ask_at.take_if(|at| *at <= now).is_some();
                    outage.waiting += 1;
                    outage.probe_at = now + outage.parallel_delay;
                    outage.parallel_delay = (outage.parallel_delay * 2).min(PROBE_WAIT_MAX);
                    let state = Arc::clone(&self.state);
                    state.counters.probes.inc();
                    self.tasks.spawn(async move {
                        let result =
                            Session::open(&state, PROBE_WAIT_MAX, &SessionNeeds::default()).await;
                        Task::PrimaryProbed {
                            began: now,
                            result: result.map(|session| session.map(Box::new)),
                        }
                    });
                }
                let wake = outage.probe_at;
                if hangs {
                    let why = DownReason::kept("it accepts connections and does not greet");
                    self.ask(
                        Failed {
                            how: Unreached::Silent,
                            why,
                            host: None,
                        },
                        false,
                    );
                }
                Some(wake)
            }
        }
    }

    pub(super) fn connection_ended(&mut self, ended: Ended) {
        // A task that panicked may have been a probe, which is not counted.
        let connections = self.connections().saturating_sub(1);
        self.template
            .connections
            .store(connections, Ordering::Relaxed);
        let state = &self.state;
        // If a connection breaks during a message, the reason may be the mailbox. The mailbox has a back-off.
        let backoff = matches!(ended, Ended::Unreachable(_)).then_some(FAILURE_BACKOFF);
        let is_rate_limit = matches!(&ended, Ended::Unreachable(why) if why.is_rate_limit());
        if is_rate_limit {
            self.note_shut_out();
        }
        let (how, why, final_reply) = match ended {
            Ended::Quit => return,
            // One broken connection is no outage. The next connection shows whether the primary is down.
            Ended::Lost if state.may_be_up() => {
                return state.queue_state().failed(None, Instant::now());
            }
            Ended::Lost => (Unreached::CutOff, "the connection broke".to_owned(), None),
            Ended::Unreachable(why) => {
                state.counters.unavailable.inc();
                tracing::info!(domain = %state.domain(), %why, "no connection to the primary");
                (why.how(), why.to_string(), why.final_reply())
            }
        };
        let is_up = matches!(self.primary, Primary::Up);
        if self.connections() == 0 && is_up && is_rate_limit && !state.is_external {
            // A rate limit is no outage. An outage would put the primary's refusals on probation again.
            return state.on_rate_limit(&why);
        }
        if self.connections() == 0 {
            state.note_failure(&why);
        }
        if self.connections() > 0 {
            state.queue_state().failed(backoff, Instant::now());
        } else if !is_up {
            // The outage is known already.
        } else if state.is_external {
            state.note("away", String::new(), why);
            self.primary = match final_reply {
                Some(reply) => {
                    self.template.connections.fetch_add(1, Ordering::Relaxed);
                    let connection = self.template.clone();
                    self.tasks.spawn(async move {
                        Task::ConnectionEnded(connection.refuse_all(reply).await)
                    });
                    Primary::Missing
                }
                None => Primary::Backoff,
            };
        } else if let Some(probe_slot) = state.probe_slot() {
            tracing::info!(domain = %state.domain(), "the primary is down; mail stays queued");
            state.note("away", String::new(), why);
            let ask_in = ASK_OTHERS_AFTER
                .saturating_sub(health::unrecorded_for(state.cluster(), state.domain()));
            self.primary = Primary::Down(Outage {
                probe_at: Instant::now() + probe_interval().min(ask_in),
                parallel_delay: PARALLEL_PROBE_DELAY,
                waiting: 0,
                ask_at: Some(Instant::now() + ask_in),
                has_asked_others: false,
                logged: String::new(),
                probe_slot: Box::new(probe_slot),
            });
            self.compare_in(COMPARE_AFTER);
        } else {
            if !health::is_recorded_down(state.cluster(), state.domain()) {
                state.note("away", String::new(), why.clone());
            }
            self.primary = Primary::NoProbeSlot(how, why);
        }
    }

    pub(super) fn probed(
        &mut self,
        began: Instant,
        result: Result<Option<Box<Session>>, Unreachable>,
    ) {
        if let Primary::Down(outage) = &mut self.primary {
            outage.waiting = outage.waiting.saturating_sub(1);
        }
        let is_down = matches!(self.primary, Primary::Down(_));
        match result {
            Ok(None) => self.probe_now(),
            // Another probe was faster. If there are too many connections, this one quits.
            Ok(Some(session)) if !is_down => {
                let _may_wait = self.start_connection(Some(*session));
            }
            Ok(Some(session)) => {
                self.came_back(session.connection.address().to_string());
                let _may_wait = self.start_connection(Some(*session));
            }
            // The server is up, and the sessions of its other domains have all its connections.
            Err(why) if is_down && self.is_at_connection_limit(&why) => {
                let server = self.location.requester.as_ref().map(|it| &it.server);
                self.came_back(server.map(ToString::to_string).unwrap_or_default());
            }
            Err(why) => {
                let domain = self.state.domain();
                tracing::debug!(%domain, %why, "the primary is still down");
                self.probe_failed(began, why);
            }
        }
    }

    fn is_at_connection_limit(&self, why: &Unreachable) -> bool {
        let requester = self.location.requester.as_ref();
        why.turned_away().is_some() && requester.and_then(SlotRequester::refused).is_some()
    }

    fn came_back(&mut self, address: String) {
        let state = &self.state;
        tracing::info!(domain = %state.domain(), primary = %address, "the primary is back");
        state.note("back", address, String::new());
        self.primary = Primary::Up;
        state.queue_state().on_primary_back(Instant::now());
        state.record_recovery();
        self.location.looked_at = None;
    }

    fn probe_failed(&mut self, began: Instant, why: Unreachable) {
        let state = Arc::clone(&self.state);
        // Quick failures lead to `ask`, so restart the timer for hanging attempts.
        if !why.is_session_lost() && !why.refuses_cluster() {
            self.compare_in(COMPARE_AFTER);
        }
        let text = why.to_string();
        state.note_failure(&text);
        let now = Instant::now();
        let Primary::Down(outage) = &mut self.primary else {
            return;
        };
        // The domain has a new server. The domains that rely on its probes of the old one must be woken.
        if outage.probe_slot.server != state.server() {
            match state.probe_slot() {
                Some(new) => *outage.probe_slot = new,
                None => return self.primary = Primary::NoProbeSlot(why.how(), text),
            }
        }
        // A primary that fails at once is probed often. One that hangs, or refuses this cluster, gets a back-off.
        if !why.is_session_lost() && !why.refuses_cluster() {
            outage.parallel_delay = PARALLEL_PROBE_DELAY;
            outage.probe_at = (began + probe_interval()).max(now);
        }
        let is_outdated = |recorded: String| {
            why.needs_an_operator() && !own_sentences::is_record_of(&recorded, &text)
        };
        // The ledger lacks this reason: there was no quorum, or an older result has replaced it.
        if health::recorded_reason(state.cluster(), state.domain()).is_none_or(is_outdated) {
            outage.ask_at = outage.ask_at.map(|at| at.min(now + ASK_OTHERS_AFTER));
        }
        if why.needs_an_operator() && outage.logged != text {
            // Waiting does not help. The operator reads the reason in `domain show`.
            tracing::warn!(domain = %state.domain(), %why, "mail cannot be delivered");
            outage.ask_at = outage.ask_at.map(|_| now);
            outage.logged = text;
        }
        match outage.ask_at {
            Some(at) if at <= now => {
                outage.ask_at = None;
                let is_same_for_all = why.is_same_for_all_nodes();
                self.ask(why.into(), is_same_for_all);
            }
            // The other nodes are asked only after a failed probe, so bring the next probe forward.
            Some(at) if !outage.has_asked_others => outage.probe_at = at.min(outage.probe_at),
            _ => {}
        }
    }

    /// Asks the other nodes to try the primary, unless they would fail too. Records the result in the ledger.
    fn ask(&mut self, failed: Failed, is_same_for_all: bool) {
        let state = Arc::clone(&self.state);
        let sessions = state.sessions();
        self.tasks.spawn(async move {
            let (seen, other) = if is_same_for_all {
                let domain = state.domain().clone();
                (
                    Observation::failed(domain, failed.how, failed.why.to_string()),
                    None,
                )
            } else {
                health::judged(&state.destination, failed).await
            };
            // This needs its own task, because the domain's delivery may end as soon as the primary is back.
            let recorded = spawn(async move {
                if state.sessions() == sessions {
                    health::note(state.cluster(), vec![seen]).await;
                }
                // The primary came back meanwhile, so the record is out of date.
                if state.sessions() != sessions {
                    let domain = state.domain().clone();
                    health::note(state.cluster(), vec![Observation::current(domain, None)]).await;
                }
            });
            if let Err(error) = recorded.await {
                tracing::error!(%error, "the state of a primary was not recorded");
            }
            Task::OthersProbed(other)
        });
    }

    pub(super) fn others_probed(&mut self, other: Option<NodeId>) {
        if let Primary::Down(outage) = &mut self.primary {
            outage.ask_at = Some(Instant::now() + ASK_OTHERS_INTERVAL);
            outage.has_asked_others = true;
            if other.is_some() {
                self.note_shut_out();
            }
            self.hand_over_to(other);
        }
    }

    pub(super) fn probe_now(&mut self) {
        if let Primary::Down(outage) = &mut self.primary {
            outage.probe_at = Instant::now();
            outage.parallel_delay = PARALLEL_PROBE_DELAY;
        }
    }

    /// Asks whether another node gets a session, if that is due. Otherwise returns the due time. The node's own
    /// attempts cannot set the time, because they may hang for minutes.
    pub(super) fn compare(&mut self) -> Option<Instant> {
        let state = &self.state;
        self.sessionless
            .take_if(|since| since.sessions != state.sessions());
        let compare_at = &mut self.sessionless.as_mut()?.compare_at;
        if compare_at.take_if(|at| *at <= Instant::now()).is_some() {
            let state = Arc::clone(state);
            self.tasks.spawn(async move {
                Task::ReachCompared(health::compare(&state.destination).await)
            });
        }
        *compare_at
    }

    pub(super) fn compare_in(&mut self, wait: Duration) {
        self.sessionless = Some(Sessionless {
            sessions: self.state.sessions(),
            compare_at: Some(Instant::now() + wait),
        });
    }

    pub(super) fn reach_compared(&mut self, compared: &PeerComparison) {
        let state = Arc::clone(&self.state);
        if self
            .sessionless
            .as_ref()
            .is_none_or(|since| since.sessions != state.sessions())
        {
            return;
        }
        // A server that answers may count connections against us, so it is tried less often than one that hangs.
        let hangs = self.connections() > 0
            || matches!(self.primary, Primary::Down(Outage { waiting: 1.., .. }));
        self.compare_in(if hangs {
            COMPARE_AGAIN
        } else {
            ASK_OTHERS_INTERVAL
        });
        match compared {
            PeerComparison::UpFor(node) => {
                self.note_shut_out();
                self.hand_over_to(state.cluster().on_duty().contains(node).then_some(*node))
            }
            PeerComparison::Up => self.probe_now(),
            PeerComparison::Down => {}
        }
    }
}

fn probe_interval() -> Duration {
    PROBE_INTERVAL + PROBE_JITTER * (jitter() % 1024) / 1024
}
