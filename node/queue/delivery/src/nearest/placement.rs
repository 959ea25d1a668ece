//! Whether the backlog of one server stays at this node.
//!
//! Pure. Each node has two roles. As the *far* node, it searches for a nearer one, and leaves the server's domains to
//! it for as long as that node confirms its offer. As the *near* node, it makes that offer. It withdraws the offer if
//! the server treats it worse than the far node, and hands the domains back.

use std::time::Duration;

use holdfast_mail::{NodeId, mutant};
use tokio::time::Instant;

/// Below this round trip, the wait for recorded deliveries limits the rate, and no other node would be much faster.
pub(super) const NEAR: Duration = Duration::from_millis(20);

/// A backlog is long if its round trips alone take this time. A move takes two to four seconds.
const LONG_BACKLOG: Duration = Duration::from_secs(10);

/// The round trips for one message, and for the session of one domain, with STARTTLS and QUIT.
const MESSAGE_ROUND_TRIPS: u64 = 2;
const SESSION_ROUND_TRIPS: u64 = 7;

/// The time between two searches for a nearer node.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

/// How long the far node relies on a confirmation. This is less than a lease, so it delays no failover.
const CONFIRMATION_TTL: Duration = Duration::from_secs(3);

/// An offer ends after this time without a delivery from the backlog.
const OFFER_TTL: Duration = Duration::from_secs(20);

/// How long a node makes no offer after the server has treated it badly. It remembers its round trip for as long.
const MEMORY: Duration = Duration::from_secs(3600);

/// A node withdraws after this many setbacks. Each delivery allows one more, up to the limit.
const CREDIT_AT_FIRST: u32 = 5;
const CREDIT_MAX: u32 = 25;

/// What an attempt shows about the server's treatment of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reception {
    /// The server has accepted the message, in this time.
    Delivered(Duration),
    /// This may be greylisting.
    Deferred,
    /// Most of a backlog can be spam, so this counts only until the first delivery.
    Refused,
    /// The server blocks or throttles this node.
    ShutOut,
}

#[derive(Debug, Default)]
pub(crate) struct BacklogPlacement {
    /// The round trips that this node's deliveries at the server still need.
    round_trips_left: u64,
    /// The shortest round trip of this node's sessions.
    round_trip: Option<Duration>,
    searched_at: Option<Instant>,
    /// The node that takes the backlog, and when it has last said so.
    nearer: Option<(NodeId, Instant)>,
    /// When this node last opened a session for another node's search.
    probed_at: Option<Instant>,
    offer: Option<BacklogOffer>,
    credit: Credit,
    withdrawn_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct BacklogOffer {
    far_node: NodeId,
    /// A delivery that takes longer is a setback.
    delivery_time_max: Duration,
    until: Instant,
}

#[derive(Debug)]
struct Credit {
    setbacks_left: u32,
    has_delivered: bool,
}

impl Default for Credit {
    fn default() -> Self {
        Self {
            setbacks_left: CREDIT_AT_FIRST,
            has_delivered: false,
        }
    }
}

pub(super) fn is_much_nearer(round_trip: Duration, than: Duration) -> bool {
    round_trip <= than / 2
}

fn is_within(since: Option<Instant>, time: Duration, now: Instant) -> bool {
    since.is_some_and(|since| now < since + time)
}

fn round_trips(messages: u64) -> u64 {
    match messages {
        0 => 0,
        _ => SESSION_ROUND_TRIPS + messages * MESSAGE_ROUND_TRIPS,
    }
}

impl BacklogPlacement {
    /// The due messages of one domain have changed from `before` to `after`.
    pub(crate) fn count(&mut self, before: u64, after: u64) {
        let others = self.round_trips_left.saturating_sub(round_trips(before));
        self.round_trips_left = others + round_trips(after);
    }

    pub(crate) fn measured(&mut self, round_trip: Duration) {
        self.round_trip = Some(self.round_trip.map_or(round_trip, |it| it.min(round_trip)));
    }

    /// Returns this node's round trip if a search for a nearer node begins now.
    pub(super) fn begin_search(&mut self, connections: usize, now: Instant) -> Option<Duration> {
        let round_trip = self.round_trip.filter(|it| *it >= NEAR)?;
        let in_a_row = self.round_trips_left / connections.max(1) as u64;
        let time_left = round_trip.saturating_mul(in_a_row.try_into().unwrap_or(u32::MAX));
        let is_due = (time_left >= LONG_BACKLOG || mutant("small-backlogs-move"))
            && self.nearer_node(now).is_none()
            && !is_within(self.searched_at, SEARCH_INTERVAL, now);
        is_due.then(|| {
            self.searched_at = Some(now);
            round_trip
        })
    }

    pub(super) fn found(&mut self, node: NodeId, now: Instant) {
        self.nearer = Some((node, now));
        self.offer = None;
    }

    /// A node says that it takes the backlog. Returns whether it is the one that this node has chosen.
    pub(crate) fn confirmed(&mut self, node: NodeId, now: Instant) -> bool {
        let is_chosen = self.nearer_node(now) == Some(node);
        if is_chosen {
            self.nearer = Some((node, now));
        }
        is_chosen
    }

    pub(crate) fn nearer_node(&self, now: Instant) -> Option<NodeId> {
        let (node, confirmed_at) = self.nearer?;
        is_within(Some(confirmed_at), CONFIRMATION_TTL, now).then_some(node)
    }

    /// The node that should take over a delivery that has begun at `began`. Only a later confirmation counts, because
    /// the near node may just have handed the domain back.
    pub(super) fn next_holder(&self, began: Instant, now: Instant) -> Option<NodeId> {
        if let Some(offer) = self.offer(now).filter(|_| self.has_withdrawn(now)) {
            return (!mutant("near-node-keeps-the-backlog")).then_some(offer.far_node);
        }
        let is_confirmed = self.nearer.is_some_and(|(_, at)| at > began);
        self.nearer_node(now).filter(|_| is_confirmed)
    }

    /// Whether a session with the server is worth opening for a node with this round trip. Notes that it is opened.
    pub(super) fn begin_probe(&mut self, far_round_trip: Duration, now: Instant) -> bool {
        let is_promising = !self.has_withdrawn(now)
            && self.nearer_node(now).is_none()
            && (self.round_trip).is_none_or(|own| is_much_nearer(own, far_round_trip));
        if is_promising {
            self.probed_at = Some(now);
        }
        is_promising
    }

    /// Offers to take the backlog from a node that has needed `delivery_time` for one message.
    pub(super) fn make_offer(&mut self, far_node: NodeId, delivery_time: Duration, now: Instant) {
        if self.offer(now).is_none() {
            self.credit = Credit::default();
        }
        self.offer = Some(BacklogOffer {
            far_node,
            delivery_time_max: delivery_time.saturating_mul(2),
            until: now + OFFER_TTL,
        });
    }

    pub(crate) fn takes_backlog(&self, now: Instant) -> bool {
        self.offer(now).is_some() && !self.has_withdrawn(now)
    }

    pub(crate) fn attempted(&mut self, reception: Reception, now: Instant) {
        let is_slow = |took| (self.offer(now)).is_some_and(|it| took > it.delivery_time_max);
        let left = self.credit.setbacks_left;
        self.credit.setbacks_left = match reception {
            Reception::Delivered(took) if is_slow(took) => left.saturating_sub(1),
            Reception::Delivered(_) => CREDIT_MAX.min(left + 1),
            Reception::Refused if self.credit.has_delivered => left,
            Reception::Deferred | Reception::Refused => left.saturating_sub(1),
            Reception::ShutOut => 0,
        };
        if self.credit.setbacks_left == 0 {
            self.withdrawn_at = Some(now);
            self.credit = Credit::default();
        } else if matches!(reception, Reception::Delivered(_)) {
            self.credit.has_delivered = true;
            // Single messages are no backlog, so they do not keep the other nodes away.
            let goes_on = self.takes_backlog(now) && self.round_trips_left > round_trips(1);
            if let Some(offer) = self.offer.as_mut().filter(|_| goes_on) {
                offer.until = now + OFFER_TTL;
            }
        }
    }

    /// Whether this state can be dropped without loss.
    pub(crate) fn is_unused(&self, now: Instant) -> bool {
        self.round_trips_left == 0
            && self.nearer_node(now).is_none()
            && self.offer(now).is_none()
            && !is_within(self.probed_at.max(self.withdrawn_at), MEMORY, now)
    }

    fn offer(&self, now: Instant) -> Option<BacklogOffer> {
        self.offer.filter(|offer| now < offer.until)
    }

    pub(crate) fn has_withdrawn(&self, now: Instant) -> bool {
        is_within(self.withdrawn_at, MEMORY, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR_NODE: NodeId = NodeId(1);
    const NEAR_NODE: NodeId = NodeId(2);

    fn ms(number: u64) -> Duration {
        Duration::from_millis(number)
    }

    #[test]
    fn a_search_begins_for_ten_seconds_of_round_trips_at_a_distant_server() {
        for (round_trip, domains, messages, is_long) in [
            (170, 1, 280, false),
            (170, 1, 300, true),
            (90, 1, 500, false),
            (90, 1, 600, true),
            (90, 20, 20, false),
            (90, 25, 20, true),
            (170, 70, 1, true),
            (19, 1, 1_000_000, false),
        ] {
            let mut placement = BacklogPlacement::default();
            placement.measured(ms(round_trip));
            (0..domains).for_each(|_| placement.count(0, messages));
            let now = Instant::now();
            let searches = [now, now + ms(59_000), now + ms(60_000)]
                .map(|now| placement.begin_search(10, now).is_some());
            let case = format!("{domains} × {messages} at {round_trip} ms");
            assert_eq!(searches, [is_long, false, is_long], "{case}");
        }
    }

    #[test]
    fn the_near_node_hands_the_backlog_back_if_the_server_treats_it_worse() {
        for (attempts, hands_back) in [
            ("ddddd", true),
            ("rrrrr", true),
            ("sssss", true),
            ("++++++++!", true),
            ("dd+dd+ddd", true),
            ("d+d+d+d+d+d+d+", false),
            ("rrrr+rrrrrrrrrrrrrrrrrrrrrrrrrrrrrr", false),
            ("++s++s++s++s++s++s", false),
        ] {
            let now = Instant::now();
            let mut placement = BacklogPlacement::default();
            placement.make_offer(FAR_NODE, ms(340), now);
            for attempt in attempts.chars() {
                let reception = match attempt {
                    '+' => Reception::Delivered(ms(20)),
                    's' => Reception::Delivered(ms(1_000)),
                    'd' => Reception::Deferred,
                    'r' => Reception::Refused,
                    _ => Reception::ShutOut,
                };
                placement.attempted(reception, now);
            }
            let expected = hands_back.then_some(FAR_NODE);
            assert_eq!(placement.next_holder(now, now), expected, "{attempts}");
            assert_eq!(placement.takes_backlog(now), !hands_back, "{attempts}");
            let offers_again = [MEMORY / 2, MEMORY].map(|it| placement.begin_probe(NEAR, now + it));
            assert_eq!(offers_again, [!hands_back, true], "{attempts}");
        }
    }

    #[test]
    fn an_offer_ends_with_the_backlog_although_single_messages_follow() {
        let mut now = Instant::now();
        let mut placement = BacklogPlacement::default();
        placement.make_offer(FAR_NODE, ms(340), now);
        for (before, after, goes_on) in [(0, 100, true), (100, 1, false)] {
            placement.count(before, after);
            for _ in 0..3 {
                now += OFFER_TTL / 2;
                placement.attempted(Reception::Delivered(ms(20)), now);
            }
            assert_eq!(placement.takes_backlog(now), goes_on);
        }
    }

    #[test]
    fn the_far_node_needs_recent_confirmations_and_a_new_one_for_each_delivery() {
        let start = Instant::now();
        let mut placement = BacklogPlacement::default();
        placement.found(NEAR_NODE, start);
        let began = start + ms(100);
        assert_eq!(placement.next_holder(began, began), None);
        let later = began + ms(400);
        assert!(!placement.confirmed(NodeId(3), later));
        assert!(placement.confirmed(NEAR_NODE, later));
        assert_eq!(placement.next_holder(began, later), Some(NEAR_NODE));
        assert_eq!(placement.next_holder(began, later + CONFIRMATION_TTL), None);
        assert!(placement.is_unused(later + CONFIRMATION_TTL));
    }
}
