//! Which node tries next when a server accepts nothing from one node.
//!
//! The fault may be that of the node alone: its address is on a blocklist, or missing from an allow list. The reply
//! text does not show this, because servers use the same one for an unknown mailbox. So the other nodes try. That is a
//! *round*. [`next`] decides it for primaries, the relay and the outbox.
//!
//! A queued message has its [`Round`], and a domain has a [`ServerRecord`] of what the rounds have shown.
//! `apply.rs` writes both. Replicas must agree, so a change of a number or a rule needs a new feature level.

pub(crate) mod apply;
mod server;

use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger as proto;

pub use proto::Failure;
pub use server::{ServerRecord, WELCOME_TIME};

/// How long a round waits for its next node. After that the node is skipped.
pub const TURN_TIME: Duration = Duration::from_secs(15 * 60);

/// How long a node repeats a deferred message before another node tries. Greylisting wants the same address again.
pub const GREYLISTING_TIME: Duration = Duration::from_secs(10 * 60);

/// How long the result of a round stays valid.
pub const RESULT_KEPT: Duration = Duration::from_secs(24 * 3600);

/// What follows the failure of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Next {
    /// The nodes that have not tried, in the order of `on_duty`. Any fit one takes the work.
    pub untried: Vec<NodeId>,
    /// Whether the mail may end: all nodes have tried, or the wait for the others has timed out.
    pub may_end: bool,
}

/// Decides which nodes still have to try. `waited` is the time since the last node failed.
#[must_use]
pub fn next(on_duty: &[NodeId], failed: &[NodeId], waited: Duration) -> Next {
    let mut untried = on_duty.to_vec();
    untried.retain(|node| !failed.contains(node));
    let may_end = untried.is_empty() || waited >= TURN_TIME;
    Next { untried, may_end }
}

/// Whether a refusal is known to be about the mail, and not about the node that got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Counts,
    /// The mail is kept, and tried again.
    AwaitsRound,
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
    #[must_use]
    pub fn is_open(&self) -> bool {
        !self.failed.is_empty()
    }

    #[must_use]
    pub fn next(&self, on_duty: &[NodeId], now: Timestamp) -> Next {
        next(on_duty, &self.failed, now.since(self.since))
    }

    /// Whether this node tries the message at once, whatever its time of retry is.
    #[must_use]
    pub fn waits_for(&self, node: NodeId) -> bool {
        self.is_open() && !self.failed.contains(&node) && !self.is_in_doubt()
    }

    /// The server may have the message, so its retry time applies to all nodes.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.notes.is_in_doubt
    }

    /// The message's lifetime is over, and it expires after this round.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.notes.is_last
    }

    /// The most severe failure of the round.
    #[must_use]
    pub fn failure(&self) -> Failure {
        self.notes.failure()
    }

    /// The [`holdfast_mail::answer::likeness`] of the last answer.
    #[must_use]
    pub fn likeness(&self) -> u32 {
        self.notes.likeness
    }

    /// Until when a deferral of the message may be the greylisting of this node.
    #[must_use]
    pub fn greylisted_until(&self, node: NodeId, now: Timestamp) -> Timestamp {
        let first_try = (self.notes.tried_by == node.0).then_some(self.notes.tried_since_ms);
        first_try.map_or(now, Timestamp).plus(GREYLISTING_TIME)
    }

    pub(crate) fn begin(&mut self, failure: Failure) {
        self.failed.clear();
        self.notes.set_failure(failure);
        self.notes.is_mixed = false;
        self.notes.answers_differ = false;
        self.notes.has_welcome_node = false;
        self.notes.ended_ms = 0;
    }

    pub(crate) fn of(row: &proto::QueueRow) -> Self {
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
