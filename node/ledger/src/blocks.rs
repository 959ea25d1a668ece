//! The nodes that a server does not take a message from: it answers about the node, or cuts the session before the
//! content.
//!
//! The fault may be that of one node: its address is on a blocklist, or a firewall knows only the others. So each fit node
//! tries the message once. That is a *round*. After it, the last node goes on alone.

use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger as proto;

/// After this time another round begins, because the server may accept one of the other nodes by then.
const ROUND_KEPT: Duration = Duration::from_secs(4 * 3600);

/// How long a message stays for the next node of its round, even if its lifetime ends.
pub(crate) const TURN_TIME: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blocks {
    /// The nodes that have failed in this round.
    pub nodes: Vec<NodeId>,
    since: Timestamp,
}

impl Blocks {
    /// What is known after `node` has failed now.
    #[must_use]
    pub fn with(&self, node: NodeId, now: Timestamp) -> Self {
        let is_known = self.nodes.contains(&node);
        if self.nodes.is_empty() || is_known && now.since(self.since) >= ROUND_KEPT {
            return Self {
                nodes: vec![node],
                since: now,
            };
        }
        let mut blocks = self.clone();
        blocks.nodes.extend((!is_known).then_some(node));
        blocks
    }

    /// Whether the message waits for a first try by this node.
    #[must_use]
    pub fn wait_for(&self, node: NodeId) -> bool {
        !self.nodes.is_empty() && !self.nodes.contains(&node)
    }

    pub(crate) fn of(row: &proto::QueueRow) -> Self {
        Self {
            nodes: row.blocked_nodes.iter().copied().map(NodeId).collect(),
            since: Timestamp(row.blocked_since_ms),
        }
    }

    pub(crate) fn store(&self, row: &mut proto::QueueRow) {
        row.blocked_nodes = self.nodes.iter().map(|node| node.0).collect();
        row.blocked_since_ms = self.since.0;
    }
}
