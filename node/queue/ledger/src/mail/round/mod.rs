//! Which node tries next when a server accepts nothing from one node.
//!
//! The fault may be that of the node alone: its address is on a blocklist, or missing from an allow list. The reply
//! text does not show this, because servers use the same one for spam. So the other nodes try. That is a *round*.
//! [`next`] decides it for primaries, the relay and the outbox.
//!
//! A message gets a round at its first failure, then once a day, and before it ends. Only its own answers count, never
//! those of other mail. `Round::record_failure` has that rule, and `step.rs` applies it to one attempt.
//!
//! A queued message has its [`Round`], and a domain has a [`ServerRecord`] of what the rounds have shown.
//! `apply.rs` writes both. Replicas must agree, so a change of a number or a rule needs a new feature level.

pub(crate) mod apply;
mod server;
mod step;

use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::migration::mail::welcome_nodes;

pub use proto::Failure as RoundFailure;
pub use server::ServerRecord;

/// How long a round waits for its next node. After that the node is skipped.
pub const TURN_TIME: Duration = Duration::from_secs(15 * 60);

/// How long a node repeats a deferred message before another node tries. Greylisting wants the same address again.
pub const GREYLISTING_TIME: Duration = Duration::from_secs(10 * 60);

/// How long the result of a round stays valid.
pub const RESULT_KEPT: Duration = Duration::from_secs(24 * 3600);

/// A round that still waits for a node restarts after this time. The server may accept one of the others by then.
const OPEN_MAX: Duration = Duration::from_secs(4 * 3600);

/// What follows the failure of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextTry {
    /// The nodes that have not tried, in the order of `on_duty`. Any fit one takes the work.
    pub untried: Vec<NodeId>,
    /// Whether the mail may end: all nodes have tried, or the wait for the others has timed out.
    pub may_end: bool,
}

/// Decides which nodes still have to try. `waited` is the time since the last node failed.
pub fn next(on_duty: &[NodeId], failed: &[NodeId], waited: Duration) -> NextTry {
    let mut untried = on_duty.to_vec();
    untried.retain(|node| !failed.contains(node));
    let may_end = untried.is_empty() || waited >= TURN_TIME;
    NextTry { untried, may_end }
}

/// Where a round is after the failure of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundPhase {
    /// The message has had its round, so this node tries alone.
    NotNeeded,
    WaitsForNode,
    /// The nodes have failed in the same way, so the cause is the mail or the server.
    Agreed,
    /// Some nodes have got no final answer.
    Undecided,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The nodes that have failed. Empty: no round is open.
    pub failed: Vec<NodeId>,
    /// Since when the round waits for its next node.
    pub(crate) since: Timestamp,
    pub(crate) notes: proto::RoundNotes,
}

impl Round {
    pub fn is_open(&self) -> bool {
        !self.failed.is_empty()
    }

    pub fn next(&self, on_duty: &[NodeId], now: Timestamp) -> NextTry {
        next(on_duty, &self.failed, now.since(self.since))
    }

    /// Whether this node tries the message at once, whatever its time of retry is.
    pub fn waits_for(&self, node: NodeId) -> bool {
        self.is_open() && !self.failed.contains(&node) && !self.may_have_arrived()
    }

    /// The server may have the message, so its retry time applies to all nodes.
    pub fn may_have_arrived(&self) -> bool {
        self.notes.is_in_doubt
    }

    /// The message's lifetime is over, and it expires after this round.
    pub fn is_last(&self) -> bool {
        self.notes.is_last
    }

    /// The most severe failure of the round.
    pub fn failure(&self) -> RoundFailure {
        self.notes.failure()
    }

    /// Until when a deferral of the message may be the greylisting of this node.
    pub fn greylisted_until(&self, node: NodeId, now: Timestamp) -> Timestamp {
        let first_try = (self.notes.tried_by == node.0).then_some(self.notes.tried_since_ms);
        first_try.map_or(now, Timestamp).plus(GREYLISTING_TIME)
    }

    /// `needed_since`: a round that has ended earlier than this does not count.
    pub(crate) fn record_failure(
        &mut self,
        node: NodeId,
        failure: RoundFailure,
        needed_since: Timestamp,
        on_duty: &[NodeId],
        now: Timestamp,
    ) -> RoundPhase {
        // A more severe failure restarts the round: nodes that were only deferred or cut off might get through.
        let is_more_severe = failure > self.failure();
        let had_round =
            self.notes.ended_ms > needed_since.0 && !is_more_severe && !self.may_have_arrived();
        if !self.is_open() && (had_round || self.is_last()) {
            return RoundPhase::NotNeeded;
        }
        let is_outdated =
            self.failed.contains(&node) && now.since(self.since) >= OPEN_MAX && !self.is_last();
        if !self.is_open() || is_more_severe || is_outdated {
            self.begin(failure);
        }
        let is_blocked_instead =
            (self.failure(), failure) == (RoundFailure::Refused, RoundFailure::Blocked);
        self.notes.is_mixed |= failure != self.failure() && !is_blocked_instead;
        if !self.failed.contains(&node) {
            self.failed.push(node);
            self.since = now;
            self.notes.blocked += u32::from(is_blocked_instead);
        }
        let next = self.next(on_duty, now);
        let is_complete = next.untried.is_empty();
        // Mail that stays queued in any case goes on waiting for a node that is offline.
        let has_timed_out =
            next.may_end && (self.failure() == RoundFailure::Refused || self.is_last());
        if !is_complete && !has_timed_out {
            return RoundPhase::WaitsForNode;
        }
        // One listed node must not keep all spam for days.
        let agrees = !self.notes.is_mixed && (self.notes.blocked as usize) * 2 < self.failed.len();
        if is_complete && agrees {
            self.notes.ended_ms = now.0;
        }
        self.failed.clear();
        if agrees {
            RoundPhase::Agreed
        } else {
            RoundPhase::Undecided
        }
    }

    pub(crate) fn begin(&mut self, failure: RoundFailure) {
        self.failed.clear();
        self.notes.set_failure(failure);
        self.notes.is_mixed = false;
        welcome_nodes::round_begins(&mut self.notes);
        self.notes.blocked = 0;
        self.notes.ended_ms = 0;
    }

    pub(crate) fn from_row(row: &proto::QueueRow) -> Self {
        Self {
            failed: row.blocked_nodes.iter().copied().map(NodeId).collect(),
            since: Timestamp(row.blocked_since_ms),
            notes: row.round.unwrap_or_default(),
        }
    }

    pub(crate) fn store(&self, row: &mut proto::QueueRow) {
        row.blocked_nodes = self.failed.iter().map(|node| node.0).collect();
        row.blocked_since_ms = self.since.0;
        row.round = (self.notes != proto::RoundNotes::default()).then_some(self.notes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is `MINUTE NODE FAILURE`, and `!` after it says that the mail would end. Returns the last phase.
    fn play(steps: &str) -> RoundPhase {
        let on_duty = [1, 2, 3].map(NodeId);
        let mut round = Round::default();
        let phases = steps.split(", ").map(|step| {
            let words = Vec::from_iter(step.split(' '));
            let now = Timestamp(1_800_000_000_000 + 60_000 * words[0].parse::<u64>().unwrap());
            let failure = match words[2] {
                "refused" => RoundFailure::Refused,
                "blocked" => RoundFailure::Blocked,
                _ => RoundFailure::Temporary,
            };
            let needed_since = if words.len() > 3 { now } else { Timestamp(0) };
            round.record_failure(
                NodeId(words[1].parse().unwrap()),
                failure,
                needed_since,
                &on_duty,
                now,
            )
        });
        *Vec::from_iter(phases).last().unwrap()
    }

    #[test]
    fn a_message_needs_the_same_failure_from_all_nodes_that_can_try() {
        use RoundPhase::{Agreed, NotNeeded, Undecided, WaitsForNode};
        for (steps, phase) in [
            ("0 1 refused", WaitsForNode),
            ("0 1 refused, 0 1 refused, 0 2 refused", WaitsForNode),
            ("0 1 refused, 0 2 refused, 0 3 refused", Agreed),
            (
                "0 1 refused, 0 2 refused, 0 3 refused, 10 1 refused",
                NotNeeded,
            ),
            (
                "0 1 refused, 0 2 refused, 0 3 refused, 70 1 refused !",
                WaitsForNode,
            ),
            // A node is down.
            ("0 1 refused, 0 2 refused, 14 2 refused", WaitsForNode),
            ("0 1 refused, 0 2 refused, 15 2 refused", Agreed),
            (
                "0 1 refused, 0 2 refused, 15 2 refused, 25 2 refused",
                WaitsForNode,
            ),
            ("0 1 stalled, 0 2 stalled, 99 2 stalled", WaitsForNode),
            // The nodes fare differently.
            ("0 1 refused, 0 2 stalled, 0 3 refused", Undecided),
            ("0 1 refused, 0 2 blocked, 0 3 refused", Agreed),
            ("0 1 refused, 0 2 blocked, 0 3 blocked", Undecided),
            ("0 1 refused, 0 2 blocked, 15 1 refused", Undecided),
            ("0 1 stalled, 0 2 stalled, 0 3 refused", WaitsForNode),
            (
                "0 1 blocked, 0 2 blocked, 0 3 blocked, 1 3 blocked",
                NotNeeded,
            ),
            (
                "0 1 blocked, 0 2 blocked, 0 3 blocked, 1 3 refused",
                WaitsForNode,
            ),
        ] {
            assert_eq!(play(steps), phase, "{steps}");
        }
    }
}
