//! When this node hands a domain's lease over to a node that has not tried yet.
//!
//! Pure. A hand-over is costly: the connections are reopened, all deferred mail is tried at once, and a server that
//! greylists sees another address. So a node that gets nothing through hands the domain over at once. A node that gets
//! other mail through finishes that first, and one with newly deferred mail stays until the server had time to accept
//! it.
//!
//! No message begins during a hand-over, which waits for each message whose content has begun. So a node keeps the
//! lease while the server is slow to answer content, unless the last slow message was not accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_ledger::mail::round::GREYLISTING_TIME;
use holdfast_mail::{NodeId, Timestamp};
use tokio::time::Instant;

use crate::queue::WAITS_MAX;
use crate::queue::order::HANG_TIME;

/// The delay before a hand-over, for replies that are under way on other connections.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// If the content has no reply after this time, the reply may take minutes.
const SLOW_CONTENT: Duration = Duration::from_millis(500);

/// The longest time that other mail may delay a hand-over. It allows one retry after greylisting, and ends before the
/// ledger stops waiting for the other nodes.
const STAY_MAX: Duration = GREYLISTING_TIME.saturating_add(Duration::from_secs(60));

/// After this many failures without a delivery, the rest of the queue is left to the next node.
const FAILURES_MAX: u32 = 3;

/// A rate limit that lets nothing through for this long is a failure of the node.
const THROTTLED_MAX: Duration = Duration::from_secs(10);

/// The first and the longest time until the other nodes are asked again, if none of them could take the delivery.
const ASK_AGAIN_MIN: Duration = Duration::from_secs(2);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttemptOutcome {
    Delivered,
    Deferred(Deferral),
    /// The server is known to take no mail at all from this node.
    ShutOut,
    Otherwise,
}

/// An answer that may be greylisting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deferral {
    pub(super) likeness: u32,
    /// Another node has failed with the message, and this node's turn in the round is not over.
    pub(super) is_own_turn: bool,
    pub(super) greylisted_until: Timestamp,
}

/// A message that waits for other nodes.
#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) nodes: Vec<NodeId>,
    /// For a refused message: when the round stops waiting for these nodes.
    pub(super) until: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub(crate) struct HandOver {
    awaited: BTreeMap<Seq, Awaited>,
    /// Since when `awaited` is not empty, by the cluster's clock.
    awaited_since: Timestamp,
    /// Awaited messages whose attempt is under way, and gets no answer.
    hanging: BTreeSet<Seq>,
    /// Messages whose round waits for this node's attempt.
    own_turns: BTreeSet<Seq>,
    /// Attempts under way whose content has begun, and since when.
    in_content: BTreeMap<Seq, Instant>,
    /// Since the last delivery, a slow content was not accepted.
    has_waited_in_vain: bool,
    deferred: BTreeMap<Seq, Deferral>,
    /// The `likeness` of the last failure's reply. A deferral with the same one is not greylisting.
    failed_with: u32,
    /// The `likeness` of the last deferral that this node got, also after deliveries.
    deferred_with: Option<u32>,
    /// Failures since the last delivery.
    failures: u32,
    is_shut_out: bool,
    throttled_since: Option<Instant>,
    delivered_at: Option<Instant>,
    /// The last delivery, or the first failure after it.
    quiet_since: Option<Instant>,
    asked: Option<HelpRequest>,
}

#[derive(Debug)]
struct HelpRequest {
    nodes: Vec<NodeId>,
    /// `None` until the nodes have answered.
    again_at: Option<Instant>,
    backoff: Duration,
}

impl HandOver {
    pub(super) fn tried(&mut self, seq: Seq, tried: AttemptOutcome, now: Instant) {
        self.forget(seq);
        self.deferred.remove(&seq);
        self.own_turns.remove(&seq);
        self.has_waited_in_vain |= self
            .in_content
            .remove(&seq)
            .is_some_and(|since| since + SLOW_CONTENT <= now);
        match tried {
            AttemptOutcome::Delivered => self.delivered(now),
            AttemptOutcome::Deferred(deferral) => {
                self.is_shut_out = false;
                self.deferred_with = Some(deferral.likeness);
                self.deferred.insert(seq, deferral);
                if self.deferred.len() > WAITS_MAX {
                    self.deferred.pop_first();
                }
            }
            AttemptOutcome::ShutOut if !self.is_shut_out => {
                self.is_shut_out = true;
                self.quiet_since = Some(now);
            }
            AttemptOutcome::ShutOut | AttemptOutcome::Otherwise => {}
        }
    }

    fn delivered(&mut self, now: Instant) {
        self.failures = 0;
        self.has_waited_in_vain = false;
        self.is_shut_out = false;
        self.throttled_since = None;
        self.delivered_at = Some(now);
        self.quiet_since = Some(now);
        for seq in std::mem::take(&mut self.hanging) {
            self.forget(seq);
        }
    }

    pub(crate) fn content_begins(&mut self, seq: Seq, now: Instant) {
        self.in_content.insert(seq, now);
    }

    pub(crate) fn note_own_turn(&mut self, seq: Seq) {
        if self.own_turns.len() < WAITS_MAX {
            self.own_turns.insert(seq);
        }
    }

    /// Whether the lease may move for the sake of speed: no round needs this node, and no content hangs.
    pub(crate) fn allows_move(&self, now: Instant) -> bool {
        self.own_turns.is_empty() && !self.has_content_for(HANG_TIME, now)
    }

    fn has_content_for(&self, time: Duration, now: Instant) -> bool {
        self.in_content.values().any(|since| *since + time <= now)
    }

    /// Notes a rate-limit reply. Returns whether nothing has got through for long.
    pub(super) fn throttled(&mut self, now: Instant) -> bool {
        now >= *self.throttled_since.get_or_insert(now) + THROTTLED_MAX
    }

    /// The ledger has counted an attempt as a failure of this node.
    pub(super) fn failed(&mut self, likeness: u32) {
        self.failures = self.failures.saturating_add(1);
        self.failed_with = likeness;
    }

    pub(super) fn wait_for(&mut self, seq: Seq, awaited: Awaited, now: Instant, clock: Timestamp) {
        if awaited.nodes.is_empty() || self.awaited.len() >= WAITS_MAX {
            return;
        }
        if self.awaited.is_empty() {
            self.awaited_since = clock;
            self.quiet_since = Some(now);
        }
        let has_unasked_node = |asked: &mut HelpRequest| {
            asked.again_at.is_some() && awaited.nodes.iter().any(|node| !asked.nodes.contains(node))
        };
        self.asked.take_if(has_unasked_node);
        self.awaited.insert(seq, awaited);
    }

    /// The server does not answer the commands of an attempt, and one of `nodes` might get an answer.
    pub(super) fn hangs(&mut self, seq: Seq, nodes: Vec<NodeId>, begun: Instant, clock: Timestamp) {
        if self.delivered_at <= Some(begun) && !nodes.is_empty() {
            self.hanging.insert(seq);
            self.wait_for(seq, Awaited { nodes, until: None }, begun, clock);
        }
    }

    /// The message waits for no other node.
    pub(super) fn forget(&mut self, seq: Seq) {
        self.awaited.remove(&seq);
        self.hanging.remove(&seq);
    }

    pub(super) fn was_deferred_with(&self, likeness: u32) -> bool {
        self.deferred_with == Some(likeness)
    }

    pub(super) fn is_hanging(&self, seq: Seq) -> bool {
        self.hanging.contains(&seq)
    }

    /// When to ask the other nodes to take over. `is_idle`: all mail that is due was tried.
    pub(super) fn due(&self, is_idle: bool, now: Instant, clock: Timestamp) -> Option<Instant> {
        let quiet_since = self.quiet_since.filter(|_| !self.awaited.is_empty())?;
        let may_be_greylisting = |deferral: &Deferral| {
            clock < deferral.greylisted_until
                && (deferral.is_own_turn || deferral.likeness != self.failed_with)
        };
        let is_done = is_idle || self.failures >= FAILURES_MAX || !self.hanging.is_empty();
        let is_overdue = clock.since(self.awaited_since) >= STAY_MAX;
        let slow_after = if is_overdue { HANG_TIME } else { SLOW_CONTENT };
        if !self.has_waited_in_vain && self.has_content_for(slow_after, now) {
            return None;
        }
        let at = if is_overdue {
            quiet_since
        } else if self.is_shut_out || is_done && !self.deferred.values().any(may_be_greylisting) {
            quiet_since + QUIET_TIME
        } else {
            return None;
        };
        match &self.asked {
            Some(asked) => Some(at.max(asked.again_at?)),
            None => Some(at),
        }
    }

    /// The nodes that the delivery may move to. Nothing is due until [`Self::found_none`].
    pub(super) fn ask(&mut self) -> Vec<NodeId> {
        let nodes = self.awaited.values().flat_map(|awaited| &awaited.nodes);
        let nodes = Vec::from_iter(BTreeSet::from_iter(nodes.copied()));
        let backoff = self
            .asked
            .as_ref()
            .map_or(ASK_AGAIN_MIN, |asked| asked.backoff * 2);
        self.asked = Some(HelpRequest {
            nodes: nodes.clone(),
            again_at: None,
            backoff: backoff.min(ASK_AGAIN_MAX),
        });
        nodes
    }

    /// No node can take over now. Returns the refused messages that have waited long enough for other nodes.
    pub(super) fn found_none(&mut self, now: Instant, clock: Timestamp) -> Vec<Seq> {
        if let Some(asked) = &mut self.asked {
            asked.again_at = Some(now + asked.backoff);
        }
        let timed_out = self.awaited.iter_mut().filter_map(|(seq, awaited)| {
            awaited.until.take_if(|until| *until <= clock).map(|_| *seq)
        });
        timed_out.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOCK: Timestamp = Timestamp(1_800_000_000_000);

    /// Each word is the attempt at another message, one in each second.
    fn play(story: &str, start: Instant) -> HandOver {
        let mut hand_over = HandOver::default();
        for (second, word) in (0..).zip(story.split(' ')) {
            let seq = Seq(second);
            let now = start + Duration::from_secs(second);
            let nodes = vec![NodeId(2)];
            let deferred = |greylisted_until| {
                AttemptOutcome::Deferred(Deferral {
                    likeness: 451,
                    is_own_turn: word == "greylisted-in-its-turn",
                    greylisted_until,
                })
            };
            let (tried, failure) = match word {
                "hangs" => {
                    hand_over.hangs(seq, nodes, now, CLOCK);
                    continue;
                }
                "is-filtered" => {
                    hand_over.content_begins(seq, now);
                    continue;
                }
                "listed-after-its-content" => {
                    hand_over.content_begins(seq, now - SLOW_CONTENT);
                    (AttemptOutcome::ShutOut, Some(550))
                }
                "accepted" => (AttemptOutcome::Delivered, None),
                "greylisted" | "greylisted-in-its-turn" => {
                    (deferred(CLOCK.plus(GREYLISTING_TIME)), None)
                }
                "deferred-for-long" => (deferred(CLOCK), Some(451)),
                "refused" => (AttemptOutcome::Otherwise, Some(554)),
                "listed" => (AttemptOutcome::ShutOut, Some(550)),
                "listed-like-all" => (AttemptOutcome::ShutOut, None),
                "sender-refused" => (AttemptOutcome::Otherwise, Some(550)),
                _ => panic!("{word}"),
            };
            hand_over.tried(seq, tried, now);
            if let Some(likeness) = failure {
                hand_over.failed(likeness);
                hand_over.wait_for(seq, Awaited { nodes, until: None }, now, CLOCK);
            }
        }
        hand_over
    }

    #[test]
    fn nodes_that_cannot_take_the_delivery_are_asked_less_and_less_often() {
        let start = Instant::now();
        let mut hand_over = play("listed", start);
        let asked = [(); 4].map(|()| {
            let at = hand_over.due(true, start, CLOCK).unwrap();
            assert_eq!(hand_over.ask(), [NodeId(2)]);
            assert_eq!(
                hand_over.due(true, start, CLOCK),
                None,
                "while they are asked"
            );
            hand_over.found_none(at, CLOCK);
            (at - start).as_secs()
        });
        assert_eq!(asked, [1, 3, 7, 15]);
    }

    #[test]
    fn a_delivery_moves_as_soon_as_that_costs_no_other_mail() {
        const AT_LAST: Option<u64> = Some(STAY_MAX.as_secs());
        // The second of the move while the delivery is busy, and while it is idle.
        for (story, busy, idle) in [
            ("accepted greylisted", None, None),
            ("listed-like-all listed-like-all", None, None),
            ("listed listed listed", Some(1), Some(1)),
            ("greylisted accepted listed", Some(3), Some(3)),
            ("listed accepted", AT_LAST, Some(2)),
            ("sender-refused", AT_LAST, Some(1)),
            ("greylisted sender-refused", AT_LAST, AT_LAST),
            ("refused", AT_LAST, Some(1)),
            ("refused refused refused", Some(1), Some(1)),
            ("refused accepted", AT_LAST, Some(2)),
            ("greylisted refused refused refused", AT_LAST, AT_LAST),
            ("greylisted deferred-for-long", AT_LAST, Some(2)),
            ("is-filtered listed", AT_LAST, AT_LAST),
            ("is-filtered listed-after-its-content", Some(2), Some(2)),
            ("greylisted-in-its-turn deferred-for-long", AT_LAST, AT_LAST),
            ("hangs", Some(1), Some(1)),
            ("hangs accepted", None, None),
        ] {
            let start = Instant::now();
            let hand_over = play(story, start);
            let moves_at = [false, true].map(|is_idle| {
                match hand_over.due(is_idle, start + Duration::from_secs(10), CLOCK) {
                    Some(at) => Some((at - start).as_secs()),
                    None => hand_over
                        .due(
                            is_idle,
                            start + Duration::from_secs(10),
                            CLOCK.plus(STAY_MAX),
                        )
                        .and(AT_LAST),
                }
            });
            assert_eq!(moves_at, [busy, idle], "{story}");
        }
    }
}
