//! How a domain's server has lately treated each node.

use std::time::Duration;

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use super::RESULT_KEPT;
use crate::migration::mail::welcome_nodes;
use crate::{KvError, KvRead, row, tables};
use proto::rounds_row::Node;

/// The time of a node's last accepted message is this exact, so that most deliveries do not write the row.
const PRECISION: Duration = Duration::from_secs(60);

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerRecord(pub(crate) proto::RoundsRow);

impl ServerRecord {
    pub fn read(kv: &dyn KvRead, domain: &Domain) -> Result<Self, KvError> {
        Ok(Self(
            row::get(kv, &tables::rounds(domain))?.unwrap_or_default(),
        ))
    }

    pub fn has_accepted(&self, node: NodeId, within: Duration, now: Timestamp) -> bool {
        is_within(self.for_node(node).accepted_ms, within, now)
    }

    /// Whether the server has lately left the node without an answer, and has accepted nothing from it since.
    pub fn has_stalled(&self, node: NodeId, now: Timestamp) -> bool {
        is_within(self.for_node(node).stalled_ms, HOUR, now)
    }

    /// Whether another node has lately delivered what this one could not, and the server has accepted nothing from this
    /// one since.
    pub fn shuts_out(&self, node: NodeId, now: Timestamp) -> bool {
        is_within(self.for_node(node).shut_out_ms, RESULT_KEPT, now)
    }

    /// The node that should deliver after the last round, and when that round ended.
    pub fn preferred(&self, now: Timestamp) -> Option<(NodeId, Timestamp)> {
        is_within(self.0.preferred_ms, RESULT_KEPT, now)
            .then_some((NodeId(self.0.preferred), Timestamp(self.0.preferred_ms)))
    }

    pub(crate) fn accepted(&mut self, node: NodeId, now: Timestamp) {
        let node = self.entry(node, now);
        if !is_within(node.accepted_ms, PRECISION, now) {
            node.accepted_ms = now.0;
        }
        welcome_nodes::node_is_accepted(node);
        node.stalled_ms = 0;
        node.shut_out_ms = 0;
    }

    pub(crate) fn stalled(&mut self, node: NodeId, now: Timestamp) {
        self.entry(node, now).stalled_ms = now.0;
    }

    pub(crate) fn shut_out(&mut self, node: NodeId, now: Timestamp) {
        self.entry(node, now).shut_out_ms = now.0;
    }

    pub(crate) fn prefer(&mut self, node: NodeId, now: Timestamp) {
        self.0.preferred = node.0;
        self.0.preferred_ms = now.0;
    }

    /// After an outage, the server may have another allow list.
    pub(crate) fn forget_nodes(&mut self) {
        self.0.nodes.clear();
    }

    fn for_node(&self, node: NodeId) -> Node {
        let found = self.0.nodes.iter().find(|known| known.id == node.0);
        found.copied().unwrap_or_default()
    }

    /// Also forgets the nodes of which nothing recent is known, such as former members.
    fn entry(&mut self, node: NodeId, now: Timestamp) -> &mut Node {
        let nodes = &mut self.0.nodes;
        nodes.retain(|known| {
            is_within(known.accepted_ms.max(known.stalled_ms), HOUR, now)
                || is_within(known.shut_out_ms, RESULT_KEPT, now)
        });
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
