//! The nodes: their table by regions (here), the drawing of their links (`map.rs`), and the page of one (`page.rs`).

mod links;
mod map;
pub(super) mod page;
mod state;
mod watch;

use holdfast_cluster::now;
use holdfast_mail::readable::grouped;
use holdfast_mail::{NodeId, Sentence};
use holdfast_reports::NodeStatus;
use holdfast_reports::faults::node::{BEHIND, DIVERGED, DRAINED, SILENT, faults};

use super::Console;
use super::page::encoded;
pub(super) use map::Map;
use state::Words;
use watch::Since;
pub(super) use watch::Watch;

pub(super) struct Node {
    pub(super) status: NodeStatus,
    pub(super) words: Words,
    /// Since when the node is silent, behind or drained.
    pub(super) since: Option<Sentence>,
}

pub(super) fn link(name: &str) -> String {
    format!("/nodes/{}", encoded(name))
}

pub(super) fn by_region(console: &Console, nodes: &[NodeStatus]) -> Vec<Node> {
    let mut nodes = Vec::from_iter(nodes.iter().map(|node| Node::from_status(console, node)));
    nodes.sort_by(|left, right| left.status.region.cmp(&right.status.region));
    nodes
}

impl Node {
    fn from_status(console: &Console, node: &NodeStatus) -> Self {
        let since = match faults(node).next() {
            Some(fault) if [&DIVERGED, &SILENT, &BEHIND].contains(&fault) => {
                Some(console.watch.since(node, now()))
            }
            Some(fault) if *fault == DRAINED => drained_since(console, node),
            _ => None,
        };
        Self {
            status: node.clone(),
            words: node.into(),
            since: since.map(Sentence::from),
        }
    }

    pub(super) fn link(&self) -> String {
        link(&self.status.name)
    }

    pub(super) fn copies(&self) -> String {
        match self.status.bodies_missing {
            0 if self.status.bodies_unchecked => "Checking".to_owned(),
            0 => "Complete".to_owned(),
            missing => format!("{} missing", grouped(missing)),
        }
    }

    pub(super) fn disk_percent(&self) -> u64 {
        let total = self.status.disk_total_bytes;
        let used = total.saturating_sub(self.status.disk_free_bytes);
        used.saturating_mul(100) / total.max(1)
    }
}

fn drained_since(console: &Console, node: &NodeStatus) -> Option<Since> {
    let at = console.cluster.drained_since(NodeId(node.id));
    at.map(Since::Exactly)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The voters n1, n2 and so on.
    pub(super) fn healthy(nodes: u64) -> Vec<NodeStatus> {
        let node = |id| NodeStatus {
            id,
            name: format!("n{id}"),
            role: "voter".to_owned(),
            reachable: true,
            current: true,
            ..NodeStatus::default()
        };
        (1..=nodes).map(node).collect()
    }

    #[test]
    fn a_node_shows_the_cause_of_its_closed_port() {
        let mut node = healthy(1).remove(0);
        assert_eq!(Words::from(&node).badge, "Up");
        (node.closed, node.cut_off) = (true, true);
        assert_eq!(Words::from(&node).badge, "Cut off");
        node.drained = true;
        assert_eq!(Words::from(&node).badge, "Drained");
    }
}
