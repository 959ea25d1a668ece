//! Which node delivers for a domain, and when to request the lease.
//!
//! Pure. Every node ranks the members for a domain in the same way, without messages. The first one requests the lease at
//! once, and each next one a little later. So the log is not filled with requests that fail, and a dead member costs only
//! a moment.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_ledger::query::Lease;
use holdfast_mail::{Domain, NodeId, retry};
use tokio::time::Instant;

/// How long a lease lasts after its grant or renewal, in logged time. It is short, because mail waits that long after the
/// delivering node dies. Three renewals fit in, so a lost proposal does no harm.
pub(super) const LEASE_TTL: Duration = Duration::from_secs(6);

/// How much earlier than in the ledger a lease ends for its holder. Logged time is the leader's clock, and the clock of
/// the next leader may be ahead by this.
pub(super) const LEASE_MARGIN: Duration = Duration::from_secs(1);

/// How often leases are renewed.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// How much later each next rank requests the lease. A proposal takes less, even between continents.
pub(super) const RANK_DELAY: Duration = Duration::from_millis(1500);

/// The time until the next request after a refused or lost one.
pub(super) const ASK_AGAIN: Duration = Duration::from_secs(1);

/// How long a node leaves a domain to the others if they reach its primary and this node does not.
pub(super) const PASS_TIME: Duration = Duration::from_secs(120);

/// How long until a node tries a primary again that is away, if it has no permit to probe it.
const POSTPONE_TIME: Duration = Duration::from_secs(120);

/// How long until a node asks again for a place at a server where too many domains wait.
const CROWDED_TIME: Duration = Duration::from_secs(10);

/// The domains with mail that this node does not deliver for.
#[derive(Debug, Default)]
pub(super) struct Plan {
    domains: HashMap<Domain, Watched>,
    /// How often in a row this node did not reach the server of an external domain.
    rests: HashMap<Domain, u32>,
}

#[derive(Debug)]
struct Watched {
    /// The lease in this node's view, and since when it has not changed.
    lease: Option<Lease>,
    since: Instant,
    /// The earliest time at which the lease seemed to be free. It must not move while clients request delivery again and
    /// again, because otherwise only the first rank would get its turn.
    free_from: Option<Instant>,
    ask_from: Instant,
    /// When to decide again.
    look_at: Instant,
    /// An attempt was asked for, and no node has taken the lease since.
    is_requested: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Acquire,
    /// Decide again at this time, or earlier after a change.
    Wait(Instant),
}

/// What a decision depends on.
pub(super) struct PolicyInputs<'a> {
    /// This node's rank for the domain. Rank 0 requests the lease first.
    pub(super) rank: usize,
    /// The lease in this node's view.
    pub(super) lease: Option<Lease>,
    pub(super) me: NodeId,
    pub(super) domain: &'a Domain,
}

impl Plan {
    pub(super) fn decide(&mut self, inputs: PolicyInputs<'_>, now: Instant) -> Decision {
        let watched = self
            .domains
            .entry(inputs.domain.clone())
            .or_insert_with(|| Watched {
                lease: inputs.lease,
                since: now,
                free_from: None,
                ask_from: now,
                look_at: now,
                is_requested: false,
            });
        if watched.lease != inputs.lease {
            watched.lease = inputs.lease;
            watched.since = now;
            watched.free_from = None;
            watched.is_requested &= inputs.lease.is_none();
        }
        let free_from = match inputs.lease {
            // This node had the lease before a restart. The ledger grants it again at once.
            Some(lease) if lease.node == inputs.me => watched.since,
            // The holder counts its time on a steady clock, and so does this node. Logged time can jump ahead, and the
            // ledger would then grant a lease that its holder still uses.
            Some(_) => watched.since + LEASE_TTL,
            None => watched.since,
        };
        let free_from = watched.free_from.map_or(free_from, |at| at.min(free_from));
        watched.free_from = Some(free_from);
        let delay = RANK_DELAY.saturating_mul(u32::try_from(inputs.rank).unwrap_or(u32::MAX));
        let at = (free_from + delay).max(watched.ask_from);
        watched.look_at = at;
        if at <= now {
            Decision::Acquire
        } else {
            Decision::Wait(at)
        }
    }

    /// The lease was not granted, or the answer was lost.
    pub(super) fn refused(&mut self, domain: &Domain, now: Instant) {
        if let Some(watched) = self.domains.get_mut(domain) {
            watched.ask_from = now + ASK_AGAIN;
            watched.look_at = watched.ask_from;
        }
    }

    /// This node does not reach the primary, and another one does. It leaves the domain to the others for a while.
    pub(super) fn pass(&mut self, domain: Domain, now: Instant) {
        self.leave_until(domain, now, now + PASS_TIME);
    }

    /// The server of an external domain was not reached. This node tries it again much later, and later each time. The
    /// other nodes also try it, because the fault may be in this node's network. Returns the time until the next attempt.
    pub(super) fn rest(&mut self, domain: Domain, now: Instant) -> Duration {
        let times = self.rests.entry(domain.clone()).or_default();
        *times = times.saturating_add(1);
        let delay = retry::external_delay(*times);
        self.leave_until(domain, now, now + delay);
        delay
    }

    /// Too many domains wait for a connection to the domain's server.
    pub(super) fn make_room(&mut self, domain: Domain, now: Instant) {
        self.leave_until(domain, now, now + CROWDED_TIME);
    }

    /// The primary is away, and there is no permit to probe it. Returns the time until the next attempt.
    pub(super) fn postpone(&mut self, domain: Domain, now: Instant) -> Duration {
        self.leave_until(domain, now, now + POSTPONE_TIME);
        POSTPONE_TIME
    }

    /// Whether this node does not request the lease now, whatever the ledger says.
    pub(super) fn leaves(&self, domain: &Domain, now: Instant) -> bool {
        self.domains
            .get(domain)
            .is_some_and(|watched| now < watched.ask_from)
    }

    /// The primary is said to be back, so there is no reason to wait.
    pub(super) fn ask_now(&mut self, domain: &Domain, now: Instant) {
        if let Some(watched) = self.domains.get_mut(domain) {
            watched.ask_from = now;
            watched.look_at = now;
            watched.is_requested = true;
        }
    }

    /// Whether the domain is to be tried, whatever the probes of other domains show.
    pub(super) fn is_requested(&self, domain: &Domain) -> bool {
        self.domains.get(domain).is_some_and(|it| it.is_requested)
    }

    /// The server of an external domain was reached, or there is no more mail for it.
    pub(super) fn reached(&mut self, domain: &Domain) {
        self.rests.remove(domain);
    }

    fn leave_until(&mut self, domain: Domain, now: Instant, until: Instant) {
        let watched = Watched {
            lease: None,
            since: now,
            free_from: None,
            ask_from: until,
            look_at: until,
            is_requested: false,
        };
        self.domains.insert(domain, watched);
    }

    /// There is nothing to decide: this node has the lease, or there is no mail.
    pub(super) fn forget(&mut self, domain: &Domain) {
        self.domains.remove(domain);
    }

    /// Whether only this node's rank keeps it from requesting a lease.
    pub(super) fn waits_for_its_turn(&self, now: Instant) -> bool {
        let is_free = |it: &Watched| it.ask_from <= now && it.free_from.is_some_and(|at| at <= now);
        self.domains.values().any(is_free)
    }

    /// The domains whose next decision is due.
    pub(super) fn due(&self, now: Instant) -> Vec<Domain> {
        self.domains
            .iter()
            .filter(|(_, watched)| watched.look_at <= now)
            .map(|(domain, _)| domain.clone())
            .collect()
    }
}

/// Until when the holder may deliver. The time counts from before the request, because the entry may have been logged at
/// any time since.
pub(super) fn deliver_until(asked: Instant) -> Instant {
    asked + (LEASE_TTL - LEASE_MARGIN)
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;

    use super::*;

    fn domain(name: &str) -> Domain {
        Domain::parse(name).unwrap()
    }

    fn lease(node: u64, epoch: u64, until: u64) -> Option<Lease> {
        Some(Lease {
            node: NodeId(node),
            epoch,
            until: Timestamp(until),
        })
    }

    /// Decides at `clock` milliseconds, for node 1.
    fn decide(
        plan: &mut Plan,
        start: Instant,
        clock: u64,
        rank: usize,
        lease: Option<Lease>,
    ) -> Decision {
        let domain = domain("x.y");
        let inputs = PolicyInputs {
            rank,
            lease,
            me: NodeId(1),
            domain: &domain,
        };
        plan.decide(inputs, start + Duration::from_millis(clock))
    }

    #[test]
    fn the_first_rank_requests_the_lease_at_once_and_the_others_in_turn() {
        let start = Instant::now();
        for (place, after_ms) in [(0, 0), (1, 1500), (2, 3000)] {
            let mut plan = Plan::default();
            for clock in (0..after_ms).step_by(100) {
                let at = start + Duration::from_millis(after_ms);
                let decision = decide(&mut plan, start, clock, place, None);
                assert_eq!(decision, Decision::Wait(at), "{clock}");
            }
            assert_eq!(
                decide(&mut plan, start, after_ms, place, None),
                Decision::Acquire
            );
        }
    }

    #[test]
    fn a_lease_that_is_renewed_is_left_alone() {
        let (mut plan, start) = (Plan::default(), Instant::now());
        for clock in (0..60_000).step_by(500) {
            let renewed = lease(5, 7, clock / 2000 * 2000 + 6000);
            assert!(matches!(
                decide(&mut plan, start, clock, 0, renewed),
                Decision::Wait(_)
            ));
        }
    }

    #[test]
    fn a_lease_is_taken_over_when_it_was_not_renewed_for_its_time_whatever_the_clocks_say() {
        for until in [0, 4000, 1_000_000] {
            let (mut plan, start) = (Plan::default(), Instant::now());
            let held = lease(5, 7, until);
            let free = Decision::Wait(start + LEASE_TTL);
            assert_eq!(decide(&mut plan, start, 0, 0, held), free);
            assert_eq!(decide(&mut plan, start, 5900, 0, held), free);
            assert_eq!(decide(&mut plan, start, 6000, 0, held), Decision::Acquire);
        }
    }

    #[test]
    fn however_often_delivery_is_requested_the_nodes_after_a_dead_one_get_their_turn() {
        let (mut plan, start) = (Plan::default(), Instant::now());
        let held = lease(5, 7, 4000);
        for clock in (0..9000).step_by(500) {
            let now = start + Duration::from_millis(clock);
            plan.ask_now(&domain("x.y"), now);
            let decision = decide(&mut plan, start, clock, 2, held);
            assert!(matches!(decision, Decision::Wait(_)), "{clock}");
        }
        assert_eq!(decide(&mut plan, start, 9000, 2, held), Decision::Acquire);
    }

    #[test]
    fn after_a_restart_a_node_requests_its_own_lease_at_once() {
        let mut plan = Plan::default();
        let ours = lease(1, 7, 1_000_000);
        assert_eq!(
            decide(&mut plan, Instant::now(), 0, 0, ours),
            Decision::Acquire
        );
    }

    #[test]
    fn an_external_server_that_is_down_is_tried_less_and_less_often_until_it_answers() {
        let (mut plan, start) = (Plan::default(), Instant::now());
        let (name, minute) = (domain("x.y"), 60_000);
        let mut clock = 0;
        for wait in [5, 10, 20] {
            plan.forget(&name);
            plan.rest(name.clone(), start + Duration::from_millis(clock));
            let until = clock + wait * minute;
            assert!(matches!(
                decide(&mut plan, start, until - 1, 0, None),
                Decision::Wait(_)
            ));
            assert_eq!(decide(&mut plan, start, until, 0, None), Decision::Acquire);
            clock = until;
        }
        plan.reached(&name);
        plan.rest(name.clone(), start + Duration::from_millis(clock));
        let until = clock + 5 * minute;
        assert_eq!(decide(&mut plan, start, until, 0, None), Decision::Acquire);
    }

    #[test]
    fn a_refused_request_is_not_repeated_at_once() {
        let (mut plan, start) = (Plan::default(), Instant::now());
        assert_eq!(decide(&mut plan, start, 0, 0, None), Decision::Acquire);
        plan.refused(&domain("x.y"), start);
        assert!(matches!(
            decide(&mut plan, start, 10, 0, None),
            Decision::Wait(_)
        ));
        assert_eq!(decide(&mut plan, start, 1000, 0, None), Decision::Acquire);
    }
}
