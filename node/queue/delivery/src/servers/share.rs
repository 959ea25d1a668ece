//! Which domain gets the next connection to a server, and which domain has to close one.
//!
//! Pure. The *ceiling* is a server's connection limit. Nodes that compete for it share it by their numbers of domains,
//! and each may always have one connection. On a node, the domain with the fewest connections goes first. If there are
//! more domains than connections, they take turns.
//!
//! A session that hangs while others deliver quickly does not count for the ceiling, so that it delays no other mail.
//! Such sessions have a limit of their own, and a part of it is kept for domains without any connection. If all
//! sessions are slow, more of them would only overload the server. If all have been silent for long, one more session
//! is allowed, to test whether the server still works.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use holdfast_mail::{Domain, NodeId};
use tokio::time::Instant;

use crate::queue::mailboxes::SLOW;

/// How long a domain keeps a connection while another domain has none.
const TIME_SLICE: Duration = Duration::from_secs(2);

/// How long another node's report is valid.
const USAGE_TTL: Duration = Duration::from_secs(5);

/// The limit of hanging sessions, in multiples of the ceiling. It is higher for a domain's first connection.
const HANGING_MAX: usize = 2;
const HANGING_MAX_FOR_FIRST: usize = 3;

/// The first and the longest time until one connection more than a server's limit is tried.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Domains that wait for their first connection. Each has a lease, and a node has only so many.
const WAITING_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotId(u64);

/// What one node has and wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Use {
    /// The node's connections that count for the ceiling.
    pub(super) connections: usize,
    /// The number of the node's domains at the server, if one of them waits for a slot. Otherwise 0.
    pub(super) claims: usize,
}

/// Why a domain gets no connection now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The domain waits until it is woken, or until this time.
    Until(Option<Instant>),
    /// Too many domains wait already, so this domain should release its lease.
    TooManyWaiting,
}

/// This node's connection slots at one server. `W` is the handle that wakes a waiting domain.
#[derive(Debug, Default)]
pub(super) struct Share<W> {
    ceiling: usize,
    slots: BTreeMap<SlotId, ConnectionUse>,
    last_id: u64,
    waiting: VecDeque<(Domain, W)>,
    others: BTreeMap<NodeId, (Use, Instant)>,
    /// When all other nodes were last asked.
    compared_at: Option<Instant>,
    learned: Option<Learned>,
}

#[derive(Debug)]
struct ConnectionUse {
    domain: Domain,
    since: Instant,
    progressed_at: Instant,
    /// Why this session does not count towards the connection limit, if the server is slow to reply to it.
    excuse: Option<HangExcuse>,
    is_open: bool,
    is_leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HangExcuse {
    /// Another session has delivered a message quickly meanwhile.
    Overtaken,
    /// All sessions have been silent. Only one at a time has this excuse.
    Trial,
}

/// A limit that the server enforces on this node.
#[derive(Clone, Copy, Debug)]
struct Learned {
    connections: usize,
    /// When one more is tried, and how long the back-off before that is.
    retry_at: Instant,
    backoff: Duration,
}

impl<W: Clone> Share<W> {
    pub(super) fn set_ceiling(&mut self, ceiling: usize) {
        self.ceiling = ceiling.max(1);
    }

    /// A slot for the domain, if it is its turn. Otherwise it waits.
    pub(super) fn take(&mut self, domain: &Domain, wake: &W, now: Instant) -> Result<SlotId, Wait> {
        if self.waiting.iter().all(|(other, _)| other != domain) {
            if self.waiting.len() >= WAITING_MAX && self.slots_of(domain) == 0 {
                return Err(Wait::TooManyWaiting);
            }
            self.waiting.push_back((domain.clone(), wake.clone()));
        }
        self.allow_trial(now);
        if self
            .next_waiting(now)
            .is_none_or(|(next, _)| next != domain)
        {
            let hangs_at = self.counted(now).map(|slot| slot.progressed_at + SLOW);
            let retry_at = self.learned.map(|it| it.retry_at).filter(|at| *at > now);
            let times = hangs_at.filter(|at| *at > now).chain(retry_at);
            return Err(Wait::Until(Some(times.fold(now + SLOW, Instant::min))));
        }
        self.withdraw(domain);
        self.last_id += 1;
        let taken = ConnectionUse {
            domain: domain.clone(),
            since: now,
            progressed_at: now,
            excuse: None,
            is_open: false,
            is_leaving: false,
        };
        self.slots.insert(SlotId(self.last_id), taken);
        Ok(SlotId(self.last_id))
    }

    pub(super) fn withdraw(&mut self, domain: &Domain) {
        self.waiting.retain(|(other, _)| other != domain);
    }

    pub(super) fn release(&mut self, id: SlotId) {
        self.slots.remove(&id);
    }

    /// The handle of the domain that can take a slot now.
    pub(super) fn next(&self, now: Instant) -> Option<&W> {
        self.next_waiting(now).map(|(_, wake)| wake)
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &W> {
        self.waiting.iter().map(|(_, wake)| wake)
    }

    pub(super) fn progressed(&mut self, id: SlotId, now: Instant) {
        if let Some(slot) = self.slots.get_mut(&id) {
            (slot.progressed_at, slot.excuse) = (now, None);
        }
    }

    /// The server has accepted a message without a delay. So it is not the reason why other sessions wait.
    pub(super) fn delivered_quickly(&mut self) {
        for slot in self.slots.values_mut() {
            slot.excuse = Some(HangExcuse::Overtaken);
        }
    }

    /// Exempts one session from the connection limit if all have been silent. The required silence grows with the
    /// number of sessions, because a busy server then takes longer to answer each.
    fn allow_trial(&mut self, now: Instant) {
        let sessions = u32::try_from(self.counted(now).count()).unwrap_or(u32::MAX);
        let is_silent = |it: &ConnectionUse| now >= it.progressed_at + SLOW * sessions;
        let has_trial = (self.slots.values()).any(|it| it.excuse == Some(HangExcuse::Trial));
        if !has_trial
            && self.counted(now).all(is_silent)
            && let Some(slot) = self.slots.values_mut().find(|it| it.excuse.is_none())
        {
            slot.excuse = Some(HangExcuse::Trial);
        }
    }

    pub(super) fn opened(&mut self, id: SlotId, now: Instant) {
        self.progressed(id, now);
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.is_open = true;
        }
        let open = self.open();
        if let Some(learned) = self.learned.as_mut().filter(|it| open > it.connections) {
            learned.connections = open;
            learned.backoff = Duration::ZERO;
        }
    }

    /// The server has refused a connection. If others are open, their number is its limit, and is returned.
    pub(super) fn refused(&mut self, now: Instant) -> Option<usize> {
        let connections = Some(self.open()).filter(|open| *open > 0)?;
        let (retry_at, backoff) = match self.learned {
            // Refusals that come together count as one.
            Some(known) if known.retry_at > now => (known.retry_at, known.backoff),
            known => {
                let last = known.map_or(Duration::ZERO, |it| it.backoff);
                let backoff = (last * 2).clamp(RETRY_MIN, RETRY_MAX);
                (now + backoff, backoff)
            }
        };
        self.learned = Some(Learned {
            connections,
            retry_at,
            backoff,
        });
        Some(connections)
    }

    /// Whether a session is to end between two messages, because this node or its domain has more than its share.
    pub(super) fn should_close(&mut self, id: SlotId, is_idle: bool, now: Instant) -> bool {
        self.progressed(id, now);
        let Some(slot) = self.slots.get(&id) else {
            return false;
        };
        let counted = self.counted(now).count();
        let leaving = self.counted(now).filter(|it| it.is_leaving).count();
        let own = self.slots_of(&slot.domain);
        let limit = self.limit(now);
        let has_claim = |domain: &&Domain| {
            let theirs = self.slots_of(domain);
            **domain != slot.domain
                && (is_idle || theirs + 1 < own || theirs == 0 && now >= slot.since + TIME_SLICE)
        };
        let mut claims = self
            .waiting
            .iter()
            .map(|(domain, _)| domain)
            .filter(has_claim);
        let is_full = counted >= limit || self.slots.len() >= self.learned_limit(now);
        let should_close = slot.is_leaving
            || counted - leaving > limit
            || is_full && claims.nth(leaving).is_some();
        if let Some(slot) = self.slots.get_mut(&id) {
            slot.is_leaving = should_close;
        }
        should_close
    }

    pub(super) fn hear(&mut self, node: NodeId, usage: Use, now: Instant) {
        self.others.insert(node, (usage, now));
    }

    pub(super) fn compared(&mut self, now: Instant) {
        self.compared_at = Some(now);
    }

    pub(super) fn is_compared(&self, now: Instant) -> bool {
        self.compared_at.is_some_and(|at| now < at + USAGE_TTL)
    }

    pub(super) fn own_use(&self, now: Instant) -> Use {
        Use {
            connections: self.counted(now).count(),
            claims: if self.waiting.is_empty() {
                0
            } else {
                self.domains()
            },
        }
    }

    pub(super) fn needs_several(&self) -> bool {
        self.slots.len() > 1 || !self.waiting.is_empty()
    }

    /// Whether this state can be dropped without loss.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        let is_known = self.learned.is_some_and(|it| now < it.retry_at + RETRY_MAX);
        self.slots.is_empty() && self.waiting.is_empty() && !is_known && !self.is_compared(now)
    }

    /// The waiting domain that goes first, if there is room for it.
    fn next_waiting(&self, now: Instant) -> Option<&(Domain, W)> {
        let slots_of = |(domain, _): &&(Domain, W)| self.slots_of(domain);
        let without = self.waiting.iter().find(|it| slots_of(it) == 0);
        let next = without.or_else(|| self.waiting.iter().min_by_key(slots_of))?;
        let hanging_max = if without.is_some() {
            HANGING_MAX_FOR_FIRST
        } else {
            HANGING_MAX
        };
        let limit = self.limit(now);
        let all_max = (limit + self.ceiling * hanging_max).min(self.learned_limit(now));
        (self.counted(now).count() < limit && self.slots.len() < all_max).then_some(next)
    }

    /// This node's part of the ceiling.
    fn limit(&self, now: Instant) -> usize {
        if !self.is_compared(now) {
            return 1;
        }
        let others = self.others.values().filter(|(_, at)| now < *at + USAGE_TTL);
        let sum = |(a, b), (usage, _): &(Use, _)| (a + usage.connections, b + usage.claims);
        let (connections, claims) = others.fold((0, 0), sum);
        let free = self.ceiling.saturating_sub(connections);
        let share = match claims {
            0 => self.ceiling,
            _ => self.ceiling * self.domains() / (self.domains() + claims),
        };
        share.min(free).max(1)
    }

    /// The server's learned connection limit, plus one when it is time to try for more.
    fn learned_limit(&self, now: Instant) -> usize {
        self.learned.map_or(usize::MAX, |limit| {
            limit.connections + usize::from(now >= limit.retry_at)
        })
    }

    /// The slots that count for the ceiling.
    fn counted(&self, now: Instant) -> impl Iterator<Item = &ConnectionUse> {
        self.slots
            .values()
            .filter(move |it| it.excuse.is_none() || now < it.progressed_at + SLOW)
    }

    fn open(&self) -> usize {
        self.slots.values().filter(|it| it.is_open).count()
    }

    fn slots_of(&self, domain: &Domain) -> usize {
        let slots = self.slots.values();
        slots
            .filter(|it| it.domain == *domain && !it.is_leaving)
            .count()
    }

    fn domains(&self) -> usize {
        let connected: HashSet<&Domain> = self.slots.values().map(|it| &it.domain).collect();
        let others = self
            .waiting
            .iter()
            .filter(|(it, _)| !connected.contains(it));
        connected.len() + others.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that takes six connections, a moment after the other nodes were asked.
    struct Server {
        share: Share<()>,
        now: Instant,
    }

    impl Server {
        fn new() -> Self {
            let mut server = Self {
                share: Share::default(),
                now: Instant::now(),
            };
            server.share.set_ceiling(6);
            server.pass(Duration::ZERO);
            server
        }

        fn pass(&mut self, time: Duration) {
            self.now += time;
            self.share.compared(self.now);
        }

        /// The domain opens connections until it has to wait.
        fn fill(&mut self, name: &str) -> Vec<SlotId> {
            let domain = Domain::parse(name).unwrap();
            let open = || {
                let id = self.share.take(&domain, &(), self.now).ok()?;
                self.share.opened(id, self.now);
                Some(id)
            };
            std::iter::from_fn(open).collect()
        }

        /// Each of these sessions has finished a message. Those that should close do so. Returns their number.
        fn finish(&mut self, slots: &mut Vec<SlotId>) -> usize {
            let leaves = |id: &mut SlotId| self.share.should_close(*id, false, self.now);
            let left: Vec<SlotId> = slots.extract_if(.., leaves).collect();
            left.iter().for_each(|id| self.share.release(*id));
            left.len()
        }
    }

    #[test]
    fn a_second_domain_gets_half_of_the_connections() {
        let mut server = Server::new();
        let mut first = server.fill("a.example");
        assert_eq!(first.len(), 6);
        let mut second = Vec::new();
        for _ in 0..6 {
            second.extend(server.fill("b.example"));
            server.finish(&mut first);
            first.extend(server.fill("a.example"));
        }
        assert_eq!((first.len(), second.len()), (3, 3));
    }

    #[test]
    fn more_domains_than_connections_take_turns() {
        let mut server = Server::new();
        server.share.set_ceiling(1);
        let mut first = server.fill("a.example");
        assert!(server.fill("b.example").is_empty());
        assert_eq!(server.finish(&mut first), 0);
        server.pass(TIME_SLICE);
        server.share.withdraw(&Domain::parse("a.example").unwrap());
        assert_eq!(server.finish(&mut first), 1);
        assert!(server.fill("a.example").is_empty());
        assert_eq!(server.fill("b.example").len(), 1);
    }

    #[test]
    fn a_domain_whose_sessions_hang_leaves_room_for_others() {
        let mut server = Server::new();
        let mut hanging = 0;
        for _ in 0..10 {
            hanging += server.fill("a.example").len();
            server.share.delivered_quickly();
            server.pass(SLOW);
        }
        assert_eq!(hanging, 18);
        assert_eq!(server.fill("b.example").len(), 1);
    }

    #[test]
    fn a_server_that_is_slow_in_all_sessions_gets_no_more_of_them() {
        let mut server = Server::new();
        let mut slots = server.fill("a.example");
        for round in 0..100 {
            server.pass(SLOW * 2);
            assert!(server.fill(&format!("d{round}.example")).is_empty());
            server.share.progressed(slots[0], server.now);
            slots.rotate_left(1);
        }
    }

    #[test]
    fn after_a_long_silence_one_more_session_finds_out_whether_the_server_works() {
        for ceiling in [1, 6] {
            let mut server = Server::new();
            server.share.set_ceiling(ceiling);
            server.fill("a.example");
            server.pass(SLOW * u32::try_from(ceiling).unwrap());
            assert_eq!(server.fill("b.example").len(), 1);
            server.pass(SLOW * 100);
            assert!(server.fill("b.example").is_empty());
            server.share.delivered_quickly();
            let opened = ["b.example", "a.example"].map(|name| server.fill(name).len());
            assert_eq!(opened.iter().sum::<usize>(), ceiling);
        }
    }

    #[test]
    fn nodes_share_the_ceiling_by_their_domains_and_each_has_one_connection() {
        let mut server = Server::new();
        let mut slots = server.fill("a.example");
        let mut hear = |connections, claims| {
            let usage = Use {
                connections,
                claims,
            };
            server.share.hear(NodeId(2), usage, server.now);
            server.finish(&mut slots);
            slots.extend(server.fill("a.example"));
            slots.len()
        };
        assert_eq!(hear(1, 2), 2);
        assert_eq!(hear(6, 100), 1);
        assert_eq!(hear(1, 0), 5, "the other node has what it needs");
        server.pass(USAGE_TTL);
        server.finish(&mut slots);
        assert_eq!(server.fill("a.example").len(), 1, "the other node is gone");
    }

    #[test]
    fn a_limit_of_the_server_is_learned_and_tried_again_later_and_later() {
        let mut server = Server::new();
        assert_eq!(server.share.refused(server.now), None, "it is down");
        let mut slots = server.fill("a.example");
        slots.drain(2..).for_each(|id| server.share.release(id));
        for backoff in [RETRY_MIN, RETRY_MIN * 2] {
            assert_eq!(server.share.refused(server.now), Some(2));
            server.pass(backoff - Duration::from_secs(1));
            assert_eq!(server.finish(&mut slots), 0);
            assert!(server.fill("a.example").is_empty());
            server.pass(Duration::from_secs(1));
        }
        assert_eq!(server.fill("a.example").len(), 4, "the limit is gone");
    }
}
