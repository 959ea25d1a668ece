//! How a domain's server has lately treated each node, and its *common answers*: failures that all nodes got in a
//! round.

use std::time::Duration;

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use super::RESULT_KEPT;
use crate::{KvError, KvRead, PROOF_KEPT, row, tables};
use proto::rounds_row::{CommonAnswer, Node};

/// How long an accepted message shows that a server takes mail from a node.
pub const WELCOME_TIME: Duration = PROOF_KEPT;

/// After so many refusals in a row, a node may have been blocked since its last accepted message.
const REFUSALS_MAX: u32 = 2;

/// The time of a node's last accepted message is this exact, so that most deliveries do not write the row.
const PRECISION: Duration = Duration::from_secs(60);

/// The hourly limit for rounds in which all nodes get the same failure. Some filters vary their reply for each spam.
const FAILED_ROUNDS_MAX: usize = 3;
const HOUR: Duration = Duration::from_secs(3600);

/// Common answers that are remembered. The oldest one goes first.
const COMMON_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerRecord(pub(crate) proto::RoundsRow);

impl ServerRecord {
    pub fn read(kv: &dyn KvRead, domain: &Domain) -> Result<Self, KvError> {
        Ok(Self(
            row::get(kv, &tables::rounds(domain))?.unwrap_or_default(),
        ))
    }

    /// Whether the server has lately accepted a whole message from the node, and has not refused much since.
    #[must_use]
    pub fn is_welcome(&self, node: NodeId, now: Timestamp) -> bool {
        self.has_accepted(node, WELCOME_TIME, now) && self.of(node).refusals < REFUSALS_MAX
    }

    #[must_use]
    pub fn has_accepted(&self, node: NodeId, within: Duration, now: Timestamp) -> bool {
        is_within(self.of(node).accepted_ms, within, now)
    }

    /// Whether the server has lately left the node without an answer, and has accepted nothing from it since.
    #[must_use]
    pub fn has_stalled(&self, node: NodeId, now: Timestamp) -> bool {
        is_within(self.of(node).stalled_ms, HOUR, now)
    }

    /// Whether all nodes got an answer with this [`holdfast_mail::answer::likeness`] in a recent round.
    #[must_use]
    pub fn is_common(&self, likeness: u32, now: Timestamp) -> bool {
        let mut answers = self.0.common.iter();
        answers.any(|answer| answer.likeness == likeness && now.0 < answer.until_ms)
    }

    /// The node that should deliver after the last round, and when that round ended.
    #[must_use]
    pub fn preferred(&self, now: Timestamp) -> Option<(NodeId, Timestamp)> {
        is_within(self.0.preferred_ms, RESULT_KEPT, now)
            .then_some((NodeId(self.0.preferred), Timestamp(self.0.preferred_ms)))
    }

    /// The node whose mail the server has accepted last, if that was lately.
    pub(crate) fn last_accepted(&self, now: Timestamp) -> Option<NodeId> {
        let last = self.0.nodes.iter().max_by_key(|node| node.accepted_ms)?;
        is_within(last.accepted_ms, WELCOME_TIME, now).then_some(NodeId(last.id))
    }

    pub(crate) fn allows_round(&self, now: Timestamp) -> bool {
        let recent = self
            .0
            .common
            .iter()
            .filter(|answer| is_within(answer.since_ms, HOUR, now));
        recent.count() < FAILED_ROUNDS_MAX
    }

    pub(crate) fn accepted(&mut self, node: NodeId, now: Timestamp) {
        let node = self.entry(node, now);
        if !is_within(node.accepted_ms, PRECISION, now) {
            node.accepted_ms = now.0;
        }
        node.refusals = 0;
        node.stalled_ms = 0;
    }

    pub(crate) fn refused(&mut self, node: NodeId, now: Timestamp) {
        if self.is_welcome(node, now) {
            self.entry(node, now).refusals += 1;
        }
    }

    pub(crate) fn stalled(&mut self, node: NodeId, now: Timestamp) {
        self.entry(node, now).stalled_ms = now.0;
    }

    /// Ends the welcome of these nodes, because another node has delivered a message that they could not.
    pub(crate) fn end_welcome_of(&mut self, nodes: &[NodeId]) {
        self.0
            .nodes
            .retain(|node| !nodes.contains(&NodeId(node.id)));
    }

    pub(crate) fn prefer(&mut self, node: NodeId, now: Timestamp) {
        self.0.preferred = node.0;
        self.0.preferred_ms = now.0;
    }

    /// A node that was skipped may be back soon, so a round that is not complete is valid for an hour only.
    pub(crate) fn add_common(&mut self, likeness: u32, is_complete: bool, now: Timestamp) {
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
    pub(crate) fn remove_common(&mut self, likeness: u32) {
        self.0.common.retain(|answer| answer.likeness != likeness);
    }

    /// After an outage, the server may have another allow list.
    pub(crate) fn end_welcomes(&mut self) {
        self.0.nodes.clear();
    }

    fn of(&self, node: NodeId) -> Node {
        let found = self.0.nodes.iter().find(|known| known.id == node.0);
        found.copied().unwrap_or_default()
    }

    /// Also forgets the nodes of which nothing recent is known, such as former members.
    fn entry(&mut self, node: NodeId, now: Timestamp) -> &mut Node {
        let nodes = &mut self.0.nodes;
        nodes.retain(|known| is_within(known.accepted_ms.max(known.stalled_ms), HOUR, now));
        let at = nodes.iter().position(|known| known.id == node.0);
        let at = at.unwrap_or_else(|| {
            nodes.push(Node {
                id: node.0,
                ..Node::default()
            });
            nodes.len() - 1
        });
        &mut nodes[at]
    }
}

/// A time of 0 is none.
fn is_within(at_ms: u64, span: Duration, now: Timestamp) -> bool {
    at_ms != 0 && now.since(Timestamp(at_ms)) < span
}
