//! When a domain's delivery moves to another node, because the server does not take a message from this one
//! (`node/ledger/src/blocks.rs`).
//!
//! Pure. A move has a price: the connections begin anew, all deferred mail is tried at once, and a server that greylists
//! sees another address. So a node that is shut out gives the domain away at once. A node that gets other mail through
//! finishes that first, and one with deferred mail stays until the server had time to accept it.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_mail::NodeId;
use holdfast_mail::retry::RETRY_DELAY_MAX;
use tokio::time::Instant;

/// The time for the answers that are under way on other connections.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// A delivery that is older moves in any case.
const STAY_MAX: Duration = RETRY_DELAY_MAX;

/// The first and the longest time until the other nodes are asked again, if none of them could take the delivery.
const ASK_AGAIN_MIN: Duration = Duration::from_secs(2);
const ASK_AGAIN_MAX: Duration = Duration::from_secs(300);

/// A server does not take a message from this node, and may take it from another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Block {
    /// The server's answer. `None`: the connection broke before the content.
    pub(super) refusal: Option<String>,
    /// Other senders' mail would meet the same.
    pub(super) concerns_all_mail: bool,
}

#[derive(Debug)]
pub(super) struct HandOver {
    begun: Instant,
    /// The nodes that have not tried one of the blocked messages.
    wanted: BTreeSet<NodeId>,
    /// The first of these blocks, or the last answer of another kind after it.
    quiet_since: Instant,
    /// No answer of another kind has followed a block that concerns all mail.
    is_shut_out: bool,
    has_deferrals: bool,
    /// When the other nodes may be asked again, and how long the wait before that is.
    ask_again: Option<(Instant, Duration)>,
}

impl HandOver {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            begun: now,
            wanted: BTreeSet::new(),
            quiet_since: now,
            is_shut_out: false,
            has_deferrals: false,
            ask_again: None,
        }
    }

    /// `untried`: the other nodes that have not tried the message.
    pub(super) fn blocked(&mut self, block: &Block, untried: Vec<NodeId>, now: Instant) {
        if self.wanted.is_empty() {
            self.quiet_since = now;
        }
        self.wanted.extend(untried);
        self.is_shut_out |= block.concerns_all_mail;
    }

    /// The server has given an answer that is not about this node.
    pub(super) fn answered(&mut self, is_deferral: bool, now: Instant) {
        (self.quiet_since, self.is_shut_out) = (now, false);
        self.has_deferrals |= is_deferral;
    }

    /// When the delivery moves. `is_idle`: all mail that is due was tried.
    pub(super) fn due(&self, is_idle: bool) -> Option<Instant> {
        let at_last = self.begun + STAY_MAX;
        let at = if self.is_shut_out || is_idle && !self.has_deferrals {
            at_last.min(self.quiet_since + QUIET_TIME)
        } else {
            at_last
        };
        let at = self.ask_again.map_or(at, |(from, _)| at.max(from));
        (!self.wanted.is_empty()).then_some(at)
    }

    /// The nodes that the delivery may move to.
    pub(super) fn take(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.wanted).into_iter().collect()
    }

    /// None of these nodes can take the delivery now. One may be restarting, or behind for a moment.
    pub(super) fn put_back(&mut self, nodes: Vec<NodeId>, now: Instant) {
        let wait = self.ask_again.map_or(ASK_AGAIN_MIN, |(_, wait)| wait * 2);
        let wait = wait.min(ASK_AGAIN_MAX);
        self.ask_again = Some((now + wait, wait));
        self.wanted.extend(nodes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one word each second, and returns the second of the move while the delivery is busy and while it is idle.
    fn moves_at(story: &str) -> [Option<u64>; 2] {
        let start = Instant::now();
        let mut hand_over = HandOver::new(start);
        for (second, word) in (0..).zip(story.split(' ')) {
            let now = start + Duration::from_secs(second);
            let block = Block {
                refusal: None,
                concerns_all_mail: word != "sender-refused",
            };
            match word {
                "accepted" | "greylisted" => hand_over.answered(word == "greylisted", now),
                "listed-like-all" => hand_over.blocked(&block, Vec::new(), now),
                _ => hand_over.blocked(&block, vec![NodeId(2)], now),
            }
        }
        [false, true].map(|is_idle| Some((hand_over.due(is_idle)? - start).as_secs()))
    }

    #[test]
    fn nodes_that_cannot_take_the_delivery_are_asked_less_and_less_often() {
        let start = Instant::now();
        let mut hand_over = HandOver::new(start);
        let block = Block {
            refusal: None,
            concerns_all_mail: true,
        };
        hand_over.blocked(&block, vec![NodeId(2)], start);
        let asked = [(); 4].map(|()| {
            let (at, nodes) = (hand_over.due(true).unwrap(), hand_over.take());
            assert_eq!(hand_over.due(true), None, "while they are asked");
            hand_over.put_back(nodes, at);
            (at - start).as_secs()
        });
        assert_eq!(asked, [1, 3, 7, 15]);
    }

    #[test]
    fn a_delivery_moves_as_soon_as_that_costs_no_other_mail() {
        for (story, busy, idle) in [
            ("accepted greylisted", None, None),
            ("listed-like-all listed-like-all", None, None),
            ("listed listed listed", Some(1), Some(1)),
            ("greylisted accepted listed", Some(3), Some(3)),
            ("listed accepted", Some(600), Some(2)),
            ("sender-refused", Some(600), Some(1)),
            ("greylisted sender-refused", Some(600), Some(600)),
        ] {
            assert_eq!(moves_at(story), [busy, idle], "{story}");
        }
    }
}
