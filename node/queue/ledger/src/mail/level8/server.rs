//! What level 8 knows about a server: the nodes that are *welcome* there, and its *common answers*, which all nodes got
//! in a round.

use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger::rounds_row::CommonAnswer;

use crate::PROOF_KEPT;
use crate::mail::round::server::{HOUR, is_within};
use crate::mail::round::{RESULT_KEPT, ServerRecord};

/// How long an accepted message shows that a server takes mail from a node.
pub(super) const WELCOME_TIME: Duration = PROOF_KEPT;

/// After so many refusals in a row, a node may have been blocked since its last accepted message.
const REFUSALS_MAX: u32 = 2;

/// The hourly limit for rounds in which all nodes get the same failure. Some filters vary their reply for each spam.
const FAILED_ROUNDS_MAX: usize = 3;

/// Common answers that are remembered. The oldest one goes first.
const COMMON_MAX: usize = 16;

impl ServerRecord {
    /// Whether the server has lately accepted a whole message from the node, and has not refused much since.
    pub(super) fn is_welcome(&self, node: NodeId, now: Timestamp) -> bool {
        self.has_accepted(node, WELCOME_TIME, now) && self.for_node(node).refusals < REFUSALS_MAX
    }

    /// Whether all nodes got an answer with this [`holdfast_mail::answer::likeness`] in a recent round.
    pub(super) fn is_common(&self, likeness: u32, now: Timestamp) -> bool {
        let mut answers = self.0.common.iter();
        answers.any(|answer| answer.likeness == likeness && now.0 < answer.until_ms)
    }

    /// The node whose mail the server has accepted last, if that was lately.
    pub(super) fn last_accepted(&self, now: Timestamp) -> Option<NodeId> {
        let last = self.0.nodes.iter().max_by_key(|node| node.accepted_ms)?;
        is_within(last.accepted_ms, WELCOME_TIME, now).then_some(NodeId(last.id))
    }

    pub(super) fn allows_round(&self, now: Timestamp) -> bool {
        let recent = self
            .0
            .common
            .iter()
            .filter(|answer| is_within(answer.since_ms, HOUR, now));
        recent.count() < FAILED_ROUNDS_MAX
    }

    pub(super) fn refused(&mut self, node: NodeId, now: Timestamp) {
        if self.is_welcome(node, now) {
            self.entry(node, now).refusals += 1;
        }
    }

    /// Ends the welcome of these nodes, because another node has delivered a message that they could not.
    pub(super) fn end_welcome_of(&mut self, nodes: &[NodeId]) {
        self.0
            .nodes
            .retain(|node| !nodes.contains(&NodeId(node.id)));
    }

    /// A node that was skipped may be back soon, so a round that is not complete is valid for an hour only.
    pub(super) fn add_common(&mut self, likeness: u32, is_complete: bool, now: Timestamp) {
        let common = &mut self.0.common;
        common.retain(|answer| now.0 < answer.until_ms);
        common.push(CommonAnswer {
            likeness,
            since_ms: now.0,
            until_ms: now.plus(if is_complete { RESULT_KEPT } else { HOUR }).0,
        });
        common.drain(..common.len().saturating_sub(COMMON_MAX));
    }

    /// Forgets a common answer, because the server has now accepted a message that got this answer before.
    pub(super) fn remove_common(&mut self, likeness: u32) {
        self.0.common.retain(|answer| answer.likeness != likeness);
    }
}
