//! Which domain gets the next connection to a server, and which one gives one up.
//!
//! Pure. Nodes that want more than there is share the server's ceiling by their numbers of domains, and each may always
//! have one connection. On a node, the domain with the fewest connections goes first. If there are more domains than
//! connections, they take turns.
//!
//! A session that hangs does not count for the ceiling, so that it holds up no other mail. Such sessions have a limit of
//! their own, and a part of it is kept for domains without any connection.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use holdfast_mail::{Domain, NodeId};
use tokio::time::Instant;

use crate::queue::mailboxes::SLOW;

/// How long a domain keeps a connection while another domain has none.
const TURN: Duration = Duration::from_secs(2);

/// How long the word of another node counts.
const FRESH: Duration = Duration::from_secs(5);

/// Sessions that may hang, in ceilings: when a domain wants a further connection, and when it wants its first.
const HANGING_MAX: usize = 2;
const HANGING_MAX_FOR_FIRST: usize = 3;

/// The first and the longest time until one connection more than a server's limit is tried.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Domains that wait for their first connection. Each has a lease, and a node has only so many.
const WAITING_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeatId(u64);

/// What one node has and wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Use {
    /// Without those that hang.
    pub(super) connections: usize,
    /// Its domains, if one of them waits. Otherwise 0.
    pub(super) claims: usize,
}

/// Why a domain gets no connection now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Until it is woken, or until this time.
    Until(Option<Instant>),
    /// Too many domains wait already. It is not among them.
    HandOff,
}

/// `W` wakes a domain.
#[derive(Debug)]
pub(super) struct Share<W> {
    ceiling: usize,
    seats: BTreeMap<SeatId, Taken>,
    last_id: u64,
    waiting: VecDeque<(Domain, W)>,
    others: BTreeMap<NodeId, (Use, Instant)>,
    /// When all other nodes were last asked.
    compared_at: Option<Instant>,
    learned: Option<Learned>,
}

#[derive(Debug)]
struct Taken {
    domain: Domain,
    since: Instant,
    moved_at: Instant,
    is_open: bool,
    is_leaving: bool,
}

/// A limit that the server enforces on this node.
#[derive(Clone, Copy, Debug)]
struct Learned {
    connections: usize,
    /// When one more is tried, and how long the back-off before that is.
    retry_at: Instant,
    backoff: Duration,
}

impl<W> Default for Share<W> {
    fn default() -> Self {
        Self {
            ceiling: 1,
            seats: BTreeMap::new(),
            last_id: 0,
            waiting: VecDeque::new(),
            others: BTreeMap::new(),
            compared_at: None,
            learned: None,
        }
    }
}

impl<W: Clone> Share<W> {
    pub(super) fn set_ceiling(&mut self, ceiling: usize) {
        self.ceiling = ceiling.max(1);
    }

    /// A seat for the domain, if it is its turn. Otherwise it waits.
    pub(super) fn take(&mut self, domain: &Domain, wake: &W, now: Instant) -> Result<SeatId, Wait> {
        if self.waiting.iter().all(|(other, _)| other != domain) {
            if self.waiting.len() >= WAITING_MAX && self.held(domain) == 0 {
                return Err(Wait::HandOff);
            }
            self.waiting.push_back((domain.clone(), wake.clone()));
        }
        if self.turn(now).is_none_or(|(next, _)| next != domain) {
            let hangs_at = self.counted(now).map(|seat| seat.moved_at + SLOW);
            let retry_at = self.learned.map(|it| it.retry_at).filter(|at| *at > now);
            return Err(Wait::Until(hangs_at.chain(retry_at).min()));
        }
        self.withdraw(domain);
        self.last_id += 1;
        let taken = Taken {
            domain: domain.clone(),
            since: now,
            moved_at: now,
            is_open: false,
            is_leaving: false,
        };
        self.seats.insert(SeatId(self.last_id), taken);
        Ok(SeatId(self.last_id))
    }

    pub(super) fn withdraw(&mut self, domain: &Domain) {
        self.waiting.retain(|(other, _)| other != domain);
    }

    pub(super) fn release(&mut self, id: SeatId) {
        self.seats.remove(&id);
    }

    /// Wakes the domain that can take a seat now.
    pub(super) fn next(&self, now: Instant) -> Option<&W> {
        self.turn(now).map(|(_, wake)| wake)
    }

    pub(super) fn moves(&mut self, id: SeatId, now: Instant) {
        if let Some(seat) = self.seats.get_mut(&id) {
            seat.moved_at = now;
        }
    }

    pub(super) fn opened(&mut self, id: SeatId, now: Instant) {
        if let Some(seat) = self.seats.get_mut(&id) {
            (seat.is_open, seat.moved_at) = (true, now);
        }
        let open = self.open();
        if let Some(learned) = self.learned.as_mut().filter(|it| open > it.connections) {
            (learned.connections, learned.backoff) = (open, Duration::ZERO);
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
    pub(super) fn gives_way(&mut self, id: SeatId, is_idle: bool, now: Instant) -> bool {
        self.moves(id, now);
        let Some(seat) = self.seats.get(&id) else {
            return false;
        };
        let counted = self.counted(now).count();
        let leaving = self.counted(now).filter(|it| it.is_leaving).count();
        let (own, limit) = (self.held(&seat.domain), self.limit(now));
        let has_claim = |domain: &&Domain| {
            let held = self.held(domain);
            **domain != seat.domain
                && (is_idle || held + 1 < own || held == 0 && now >= seat.since + TURN)
        };
        let mut claims = self
            .waiting
            .iter()
            .map(|(domain, _)| domain)
            .filter(has_claim);
        let is_full = counted >= limit || self.seats.len() >= self.enforced(now);
        let gives_way = seat.is_leaving
            || counted - leaving > limit
            || is_full && claims.nth(leaving).is_some();
        if let Some(seat) = self.seats.get_mut(&id) {
            seat.is_leaving = gives_way;
        }
        gives_way
    }

    pub(super) fn hear(&mut self, node: NodeId, used: Use, now: Instant) {
        self.others.insert(node, (used, now));
    }

    pub(super) fn compared(&mut self, now: Instant) {
        self.compared_at = Some(now);
    }

    pub(super) fn is_compared(&self, now: Instant) -> bool {
        self.compared_at.is_some_and(|at| now < at + FRESH)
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
        self.seats.len() > 1 || !self.waiting.is_empty()
    }

    /// Nothing is lost if the server is forgotten.
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        let is_known = self.learned.is_some_and(|it| now < it.retry_at + RETRY_MAX);
        self.seats.is_empty() && self.waiting.is_empty() && !is_known && !self.is_compared(now)
    }

    /// The waiting domain that goes first, if there is room for it.
    fn turn(&self, now: Instant) -> Option<&(Domain, W)> {
        let held = |(domain, _): &&(Domain, W)| self.held(domain);
        let without = self.waiting.iter().find(|it| held(it) == 0);
        let next = without.or_else(|| self.waiting.iter().min_by_key(held))?;
        let hanging_max = if without.is_some() {
            HANGING_MAX_FOR_FIRST
        } else {
            HANGING_MAX
        };
        let limit = self.limit(now);
        let all_max = (limit + self.ceiling * hanging_max).min(self.enforced(now));
        (self.counted(now).count() < limit && self.seats.len() < all_max).then_some(next)
    }

    /// This node's part of the ceiling.
    fn limit(&self, now: Instant) -> usize {
        if !self.is_compared(now) {
            return 1;
        }
        let others = self.others.values().filter(|(_, at)| now < *at + FRESH);
        let sum = |(a, b), (used, _): &(Use, _)| (a + used.connections, b + used.claims);
        let (connections, claims) = others.fold((0, 0), sum);
        let free = self.ceiling.saturating_sub(connections);
        let share = match claims {
            0 => self.ceiling,
            _ => self.ceiling * self.domains() / (self.domains() + claims),
        };
        share.min(free).max(1)
    }

    /// The connections that the server may accept.
    fn enforced(&self, now: Instant) -> usize {
        let learned = self.learned;
        learned.map_or(usize::MAX, |it| {
            it.connections + usize::from(now >= it.retry_at)
        })
    }

    /// The seats whose sessions do not hang.
    fn counted(&self, now: Instant) -> impl Iterator<Item = &Taken> {
        self.seats
            .values()
            .filter(move |it| now < it.moved_at + SLOW)
    }

    fn open(&self) -> usize {
        self.seats.values().filter(|it| it.is_open).count()
    }

    fn held(&self, domain: &Domain) -> usize {
        let seats = self.seats.values();
        seats
            .filter(|it| it.domain == *domain && !it.is_leaving)
            .count()
    }

    fn domains(&self) -> usize {
        let seated: HashSet<&Domain> = self.seats.values().map(|it| &it.domain).collect();
        let others = self.waiting.iter().filter(|(it, _)| !seated.contains(it));
        seated.len() + others.count()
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
        fn fill(&mut self, name: &str) -> Vec<SeatId> {
            let domain = Domain::parse(name).unwrap();
            let open = || {
                let id = self.share.take(&domain, &(), self.now).ok()?;
                self.share.opened(id, self.now);
                Some(id)
            };
            std::iter::from_fn(open).collect()
        }

        /// Each of these sessions has finished a message. Those that give way end. Returns their number.
        fn finish(&mut self, seats: &mut Vec<SeatId>) -> usize {
            let leaves = |id: &mut SeatId| self.share.gives_way(*id, false, self.now);
            let left: Vec<SeatId> = seats.extract_if(.., leaves).collect();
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
        server.pass(TURN);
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
            server.pass(SLOW);
        }
        assert_eq!(hanging, 18);
        assert_eq!(server.fill("b.example").len(), 1);
    }

    #[test]
    fn nodes_share_the_ceiling_by_their_domains_and_each_has_one_connection() {
        let mut server = Server::new();
        let mut seats = server.fill("a.example");
        let mut hear = |connections, claims| {
            let used = Use {
                connections,
                claims,
            };
            server.share.hear(NodeId(2), used, server.now);
            server.finish(&mut seats);
            seats.extend(server.fill("a.example"));
            seats.len()
        };
        assert_eq!(hear(1, 2), 2);
        assert_eq!(hear(6, 100), 1);
        assert_eq!(hear(1, 0), 5, "the other node has what it needs");
        server.pass(FRESH);
        server.finish(&mut seats);
        assert_eq!(server.fill("a.example").len(), 1, "the other node is gone");
    }

    #[test]
    fn a_limit_of_the_server_is_learned_and_tried_again_later_and_later() {
        let mut server = Server::new();
        assert_eq!(server.share.refused(server.now), None, "it is down");
        let mut seats = server.fill("a.example");
        seats.drain(2..).for_each(|id| server.share.release(id));
        for backoff in [RETRY_MIN, RETRY_MIN * 2] {
            assert_eq!(server.share.refused(server.now), Some(2));
            server.pass(backoff - Duration::from_secs(1));
            assert_eq!(server.finish(&mut seats), 0);
            assert!(server.fill("a.example").is_empty());
            server.pass(Duration::from_secs(1));
        }
        assert_eq!(server.fill("a.example").len(), 4, "the limit is gone");
    }
}
