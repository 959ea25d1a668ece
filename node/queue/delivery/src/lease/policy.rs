//! Which node delivers for a domain, and when to request the lease.
//!
//! Pure. All nodes compute the same ranking of the members for a domain. Rank 0 requests the lease at once, and each
//! further rank a little later. So few requests fail, and a dead member costs only a moment.
//!
//! Another node's lease is free when this node has seen no renewal for `LEASE_TTL`, by its monotonic clock. The
//! ledger's time is not enough: it can jump ahead while the holder still delivers.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use holdfast_context::LEASE_TTL;
use holdfast_ledger::query::Lease;
use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, NodeId, Timestamp, mutant};
use tokio::time::Instant;

/// A lease lapses this much earlier for its holder than for others, to allow for clock drift and bytes in flight.
pub(crate) const LEASE_MARGIN: Duration = Duration::from_secs(1);

pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// How much later each next rank requests the lease. A proposal takes less, even between continents.
pub(crate) const RANK_DELAY: Duration = Duration::from_millis(1500);

/// The time until the next request after a refused or lost one.
pub(crate) const ASK_AGAIN: Duration = Duration::from_secs(1);

/// No node can renew during an election. So for this time after commits resume, no node takes another's lease.
const RENEWAL_TIME: Duration = Duration::from_secs(2);

/// How long a node comes last for a domain whose server has blocked it.
const LAST_RANK_TIME: Duration = Duration::from_secs(3600);

/// The retry delay for a primary that is down, if no probe slot is free.
const POSTPONE_TIME: Duration = Duration::from_secs(120);

/// The retry delay for a domain at a server where too many domains wait for a connection slot.
const CROWDED_TIME: Duration = Duration::from_secs(10);

/// When to request the lease, for each domain with mail that this node does not deliver for.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    domains: BTreeMap<Domain, Watched>,
    /// How often in a row this node did not reach the server of an external domain.
    failures: BTreeMap<Domain, u32>,
    /// When this node handed each domain over to another node.
    handed_over: HashMap<Domain, Instant>,
}

/// A lease in this node's view, and since when it has not changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObservedLease {
    lease: Option<Lease>,
    since: Instant,
}

impl ObservedLease {
    pub(crate) fn new(lease: Option<Lease>, now: Instant) -> Self {
        Self { lease, since: now }
    }

    /// Returns whether the lease has changed.
    pub(crate) fn see(&mut self, lease: Option<Lease>, now: Instant) -> bool {
        let has_changed = self.lease != lease;
        if has_changed {
            *self = Self::new(lease, now);
        }
        has_changed
    }

    /// From when this node may request the lease. `None`: not while no entries commit.
    pub(crate) fn free_from(&self, me: NodeId, steady_since: Option<Instant>) -> Option<Instant> {
        match self.lease {
            Some(_) if mutant("election-ends-leases") => Some(self.since + LEASE_TTL),
            Some(lease) if lease.node != me => {
                Some((self.since + LEASE_TTL).max(steady_since? + RENEWAL_TIME))
            }
            _ => Some(self.since),
        }
    }

    /// Leaves the last holder out of the ranking: a node that let its lease expire is probably down.
    pub(crate) fn skip_last_holder(lease: Option<Lease>, me: NodeId, members: &mut Vec<NodeId>) {
        members.retain(|node| *node == me || lease.is_none_or(|it| it.node != *node));
    }
}

#[derive(Debug)]
struct Watched {
    seen: ObservedLease,
    /// The epoch of this node's last lease. A newer lease in this node's name was handed over by another node.
    own_epoch: u64,
    /// No other node has an unexpired lease.
    is_free: bool,
    ask_from: Instant,
    /// When to decide again.
    look_at: Instant,
    /// A flush was requested, and no node has taken the lease since.
    is_flush_requested: bool,
    /// The domain waits only because none of its mail was due.
    is_idle: bool,
}

impl Watched {
    fn new(now: Instant, ask_from: Instant) -> Self {
        Self {
            seen: ObservedLease::new(None, now),
            own_epoch: 0,
            is_free: false,
            ask_from,
            look_at: ask_from,
            is_flush_requested: false,
            is_idle: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Acquire,
    /// Decide again at this time, or earlier after a change.
    Wait(Instant),
}

pub(crate) struct PolicyInputs<'a> {
    /// This node's rank for the domain. Rank 0 requests the lease first.
    pub(crate) rank: usize,
    pub(crate) ranks: usize,
    pub(crate) lease: Option<Lease>,
    pub(crate) me: NodeId,
    /// The cluster's time.
    pub(crate) clock: Timestamp,
    /// Since when entries have committed without a break.
    pub(crate) steady_since: Option<Instant>,
    pub(crate) domain: &'a Domain,
}

impl Plan {
    pub(crate) fn decide(&mut self, inputs: PolicyInputs<'_>, now: Instant) -> Decision {
        let PolicyInputs { lease, me, .. } = inputs;
        let watched = self.domains.entry(inputs.domain.clone());
        let watched = watched.or_insert_with(|| Watched::new(now, now));
        // Another node has handed the lease over, or this node had it before a restart.
        let is_given = lease.is_some_and(|it| it.node == me && it.epoch > watched.own_epoch);
        if watched.seen.see(lease, now) {
            watched.is_flush_requested &= lease.is_none();
            if is_given {
                watched.ask_from = now;
            }
        }
        let handed_over = self.handed_over.get(inputs.domain);
        let rank = match handed_over.filter(|at| now < **at + LAST_RANK_TIME) {
            _ if is_given => 0,
            Some(_) => inputs.rank + inputs.ranks,
            None => inputs.rank,
        };
        let delay = RANK_DELAY.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX));
        let free_from = watched.seen.free_from(me, inputs.steady_since);
        let at = free_from.map_or(now + ASK_AGAIN, |at| at + delay);
        let at = at.max(watched.ask_from);
        watched.is_free = lease.is_none_or(|it| it.node == me || it.until <= inputs.clock);
        watched.look_at = at;
        if at <= now {
            Decision::Acquire
        } else {
            Decision::Wait(at)
        }
    }

    /// Notes the end of this node's lease, which the view can still show, so that it is not mistaken for a hand-over.
    pub(crate) fn ended(&mut self, domain: Domain, epoch: u64, now: Instant) {
        let watched = self.domains.entry(domain);
        watched.or_insert_with(|| Watched::new(now, now)).own_epoch = epoch;
    }

    /// Delays the next request by [`ASK_AGAIN`], as after a refused or unanswered one.
    pub(crate) fn refused(&mut self, domain: &Domain, now: Instant) {
        if let Some(watched) = self.domains.get_mut(domain) {
            watched.ask_from = now + ASK_AGAIN;
            watched.look_at = watched.ask_from;
        }
    }

    /// Ranks this node last for the domain, because its server blocks this node, or is far away.
    pub(crate) fn handed_over(&mut self, domain: Domain, now: Instant) {
        if self.handed_over.len() == self.handed_over.capacity() {
            self.handed_over.retain(|_, at| now < *at + LAST_RANK_TIME);
        }
        self.handed_over.insert(domain, now);
    }

    /// A round chose this node for the domain, `ago` before now. That cancels an earlier hand-over.
    pub(crate) fn preferred(&mut self, domain: &Domain, ago: Duration, now: Instant) {
        if self
            .handed_over
            .get(domain)
            .is_some_and(|at| *at + ago <= now)
        {
            self.handed_over.remove(domain);
        }
    }

    /// Postpones a domain that has freed its delivery slot, and has no mail due before `until`.
    pub(crate) fn idle(&mut self, domain: Domain, now: Instant, until: Instant) {
        let watched = Watched {
            is_idle: true,
            ..Watched::new(now, until)
        };
        self.domains.insert(domain, watched);
    }

    /// Ends the wait of an idle domain, because mail may be due now. `None`: of all idle domains.
    pub(crate) fn wake(&mut self, domain: Option<&Domain>, now: Instant) {
        let wake = |watched: &mut Watched| {
            if std::mem::take(&mut watched.is_idle) {
                watched.ask_from = now;
                watched.look_at = now;
            }
        };
        match domain {
            Some(domain) => self.domains.get_mut(domain).into_iter().for_each(wake),
            None => self.domains.values_mut().for_each(wake),
        }
    }

    /// Whether this node's last attempt at the server of an external domain has failed.
    pub(crate) fn has_backed_off(&self, domain: &Domain) -> bool {
        self.failures.contains_key(domain)
    }

    /// The server of an external domain was not reached. This node tries it again much later, and later each time. The
    /// other nodes also try it, because the fault may be in this node's network. Returns the time until the next
    /// attempt.
    pub(crate) fn back_off(&mut self, domain: Domain, now: Instant) -> Duration {
        let times = self.failures.entry(domain.clone()).or_default();
        *times = times.saturating_add(1);
        let delay = retry::external_delay(*times);
        self.postpone_until(domain, now, now + delay);
        delay
    }

    pub(crate) fn postpone_crowded(&mut self, domain: Domain, now: Instant) {
        self.postpone_until(domain, now, now + CROWDED_TIME);
    }

    /// Postpones a domain whose primary is down, and that has no probe slot. Returns the delay.
    pub(crate) fn postpone(&mut self, domain: Domain, now: Instant) -> Duration {
        self.postpone_until(domain, now, now + POSTPONE_TIME);
        POSTPONE_TIME
    }

    pub(crate) fn is_postponed(&self, domain: &Domain, now: Instant) -> bool {
        self.domains
            .get(domain)
            .is_some_and(|watched| now < watched.ask_from)
    }

    /// Whether the last decision was to wait for another node's lease, and still holds.
    pub(crate) fn waits_for_holder(&self, domain: &Domain, lease: Lease, now: Instant) -> bool {
        self.domains.get(domain).is_some_and(|watched| {
            !watched.is_free && watched.seen.lease == Some(lease) && now < watched.look_at
        })
    }

    /// A flush ends the domain's wait.
    pub(crate) fn ask_now(&mut self, domain: &Domain, now: Instant) {
        if let Some(watched) = self.domains.get_mut(domain) {
            watched.ask_from = now;
            watched.look_at = now;
            watched.is_flush_requested = true;
        }
    }

    /// Whether the domain is to be tried, whatever the probes of other domains show.
    pub(crate) fn is_flush_requested(&self, domain: &Domain) -> bool {
        self.domains
            .get(domain)
            .is_some_and(|it| it.is_flush_requested)
    }

    /// Resets the back-off of an external domain: its server was reached, or its queue is empty.
    pub(crate) fn reached(&mut self, domain: &Domain) {
        self.failures.remove(domain);
    }

    fn postpone_until(&mut self, domain: Domain, now: Instant, until: Instant) {
        self.domains.insert(domain, Watched::new(now, until));
    }

    /// There is nothing to decide: this node has the lease, or there is no mail.
    pub(crate) fn forget(&mut self, domain: &Domain) {
        self.domains.remove(domain);
    }

    /// Whether only this node's rank keeps it from requesting a lease.
    pub(crate) fn waits_for_its_turn(&self, now: Instant) -> bool {
        let is_free = |it: &Watched| it.ask_from <= now && it.is_free;
        self.domains.values().any(is_free)
    }

    pub(crate) fn due(&self, now: Instant) -> Vec<Domain> {
        self.domains
            .iter()
            .filter(|(_, watched)| watched.look_at <= now)
            .map(|(domain, _)| domain.clone())
            .collect()
    }
}

/// Until when the holder may deliver. The time counts from before the request, because the entry may have been logged
/// at any time since.
pub(crate) fn deliver_until(asked: Instant) -> Instant {
    asked + (LEASE_TTL - LEASE_MARGIN)
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::domain;

    use super::Decision::{Acquire, Wait};
    use super::*;

    fn lease(node: u64, epoch: u64, until: u64) -> Option<Lease> {
        Some(Lease {
            node: NodeId(node),
            epoch,
            until: Timestamp(until),
        })
    }

    /// Decides at `clock` milliseconds, for node 1, if the log has been steady since `steady` milliseconds.
    fn decide_after(
        plan: &mut Plan,
        start: Instant,
        clock: u64,
        rank: usize,
        lease: Option<Lease>,
        steady: Option<u64>,
    ) -> Decision {
        let inputs = PolicyInputs {
            rank,
            ranks: 3,
            lease,
            me: NodeId(1),
            clock: Timestamp(clock),
            steady_since: steady.map(|ms| start + Duration::from_millis(ms)),
            domain: &domain("x.y"),
        };
        plan.decide(inputs, start + Duration::from_millis(clock))
    }

    fn decide(
        plan: &mut Plan,
        start: Instant,
        clock: u64,
        rank: usize,
        lease: Option<Lease>,
    ) -> Decision {
        decide_after(plan, start, clock, rank, lease, Some(0))
    }

    #[test]
    fn the_first_rank_requests_the_lease_at_once_and_the_others_in_turn() {
        let start = Instant::now();
        for (rank, after_ms) in [(0, 0), (1, 1500), (2, 3000)] {
            let mut plan = Plan::default();
            for clock in (0..after_ms).step_by(100) {
                let at = start + Duration::from_millis(after_ms);
                let decision = decide(&mut plan, start, clock, rank, None);
                assert_eq!(decision, Wait(at), "{clock}");
            }
            assert_eq!(decide(&mut plan, start, after_ms, rank, None), Acquire);
        }
    }

    #[test]
    fn a_lease_that_is_renewed_is_left_alone() {
        let mut plan = Plan::default();
        let start = Instant::now();
        for clock in (0..60_000).step_by(500) {
            let renewed = lease(5, 7, clock / 2000 * 2000 + 6000);
            assert!(matches!(
                decide(&mut plan, start, clock, 0, renewed),
                Wait(_)
            ));
        }
    }

    #[test]
    fn a_lease_is_taken_over_when_it_was_not_renewed_for_its_time_whatever_the_clocks_say() {
        for until in [0, 4000, 1_000_000] {
            let mut plan = Plan::default();
            let start = Instant::now();
            let theirs = lease(5, 7, until);
            let free = Wait(start + LEASE_TTL);
            assert_eq!(decide(&mut plan, start, 0, 0, theirs), free);
            assert_eq!(decide(&mut plan, start, 5900, 0, theirs), free);
            assert_eq!(decide(&mut plan, start, 6000, 0, theirs), Acquire);
        }
    }

    #[test]
    fn however_often_delivery_is_requested_the_nodes_after_a_dead_one_get_their_turn() {
        let mut plan = Plan::default();
        let start = Instant::now();
        let theirs = lease(5, 7, 4000);
        for clock in (0..9000).step_by(500) {
            let now = start + Duration::from_millis(clock);
            plan.ask_now(&domain("x.y"), now);
            let decision = decide(&mut plan, start, clock, 2, theirs);
            assert!(matches!(decision, Wait(_)), "{clock}");
        }
        assert_eq!(decide(&mut plan, start, 9000, 2, theirs), Acquire);
    }

    #[test]
    fn after_a_restart_a_node_requests_its_own_lease_at_once() {
        let mut plan = Plan::default();
        let ours = lease(1, 7, 1_000_000);
        assert_eq!(decide(&mut plan, Instant::now(), 0, 0, ours), Acquire);
    }

    #[test]
    fn an_external_server_that_is_down_is_tried_less_and_less_often_until_it_answers() {
        let mut plan = Plan::default();
        let start = Instant::now();
        let name = domain("x.y");
        let minute = 60_000;
        let mut clock = 0;
        for wait in [5, 10, 20] {
            plan.forget(&name);
            plan.back_off(name.clone(), start + Duration::from_millis(clock));
            let until = clock + wait * minute;
            assert!(matches!(
                decide(&mut plan, start, until - 1, 0, None),
                Wait(_)
            ));
            assert_eq!(decide(&mut plan, start, until, 0, None), Acquire);
            clock = until;
        }
        plan.reached(&name);
        plan.back_off(name.clone(), start + Duration::from_millis(clock));
        let until = clock + 5 * minute;
        assert_eq!(decide(&mut plan, start, until, 0, None), Acquire);
    }

    #[test]
    fn after_an_election_a_holder_has_time_to_renew() {
        let mut plan = Plan::default();
        let start = Instant::now();
        let theirs = lease(5, 7, 6000);
        for (clock, steady, acquires) in [
            (0, Some(0), false),
            (7000, None, false),
            (9000, Some(9000), false),
            (10_900, Some(9000), false),
            (11_000, Some(9000), true),
        ] {
            let decision = decide_after(&mut plan, start, clock, 0, theirs, steady);
            assert_eq!(decision == Acquire, acquires, "{clock}");
        }
    }

    #[test]
    fn a_node_that_has_handed_a_domain_over_comes_last_unless_it_is_given_the_lease() {
        let mut plan = Plan::default();
        let start = Instant::now();
        plan.handed_over(domain("x.y"), start);
        plan.ended(domain("x.y"), 7, start);
        let last = Wait(start + 3 * RANK_DELAY);
        assert_eq!(decide(&mut plan, start, 0, 0, lease(1, 7, 6000)), last);
        assert_eq!(decide(&mut plan, start, 0, 0, None), last);
        let given = lease(1, 9, 7000);
        assert_eq!(decide(&mut plan, start, 1000, 2, given), Acquire);
    }

    #[test]
    fn a_domain_that_has_freed_its_slot_returns_for_new_mail() {
        let mut plan = Plan::default();
        let start = Instant::now();
        let name = domain("x.y");
        let due = start + Duration::from_secs(600);
        plan.idle(name.clone(), start, due);
        assert_eq!(decide(&mut plan, start, 10, 0, None), Wait(due));
        plan.wake(Some(&name), start);
        assert_eq!(decide(&mut plan, start, 20, 0, None), Acquire);
        // A server that is down is not tried for each new message.
        plan.back_off(name.clone(), start);
        plan.wake(None, start);
        assert!(plan.is_postponed(&name, start));
    }

    #[test]
    fn a_decision_to_wait_for_the_holder_ends_with_a_renewal_or_the_expiry() {
        let mut plan = Plan::default();
        let start = Instant::now();
        let name = domain("x.y");
        let [held, renewed] = [10_000, 12_000].map(|until| lease(2, 1, until).unwrap());
        assert!(!plan.waits_for_holder(&name, held, start));
        let Wait(until) = decide(&mut plan, start, 0, 0, Some(held)) else {
            panic!("the lease is not free");
        };
        assert!(plan.waits_for_holder(&name, held, start));
        assert!(!plan.waits_for_holder(&name, renewed, start));
        assert!(!plan.waits_for_holder(&name, held, until));
    }

    #[test]
    fn a_refused_request_is_not_repeated_at_once() {
        let mut plan = Plan::default();
        let start = Instant::now();
        assert_eq!(decide(&mut plan, start, 0, 0, None), Acquire);
        plan.refused(&domain("x.y"), start);
        assert!(matches!(decide(&mut plan, start, 10, 0, None), Wait(_)));
        assert_eq!(decide(&mut plan, start, 1000, 0, None), Acquire);
    }
}
