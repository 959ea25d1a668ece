//! The nodes: their table by regions (here), the drawing of their links (`map.rs`), and the page of one (`page.rs`).

mod links;
mod map;
pub(super) mod page;
mod state;
mod watch;

use std::collections::BTreeMap;

use holdfast_cluster::now;
use holdfast_mail::NodeId;
use holdfast_mail::readable::{bytes, count, grouped};
use holdfast_reports::NodeStatus;
use holdfast_reports::faults::node::{BEHIND, DIVERGED, DRAINED, SILENT, faults};

use super::Console;
use super::page::{capital, encoded};
pub(super) use map::Map;
use state::Words;
use watch::Since;
pub(super) use watch::Watch;

pub(super) struct Region {
    pub(super) name: String,
    /// How many of its nodes answer.
    pub(super) answering: String,
    pub(super) nodes: Vec<Node>,
}

pub(super) struct Node {
    pub(super) status: NodeStatus,
    pub(super) link: String,
    pub(super) role: String,
    pub(super) words: Words,
    /// Since when the node is silent, behind or drained. Empty in any other state.
    pub(super) since: String,
    /// This field and those below are known only if the node answers.
    pub(super) lag: String,
    pub(super) copies: String,
    pub(super) disk_percent: u64,
    pub(super) disk: String,
}

pub(super) fn link(name: &str) -> String {
    format!("/nodes/{}", encoded(name))
}

pub(super) fn regions(console: &Console, nodes: &[NodeStatus]) -> Vec<Region> {
    let mut by_region: BTreeMap<&str, Vec<&NodeStatus>> = BTreeMap::new();
    for node in nodes {
        by_region.entry(&node.region).or_default().push(node);
    }
    let region = |(name, nodes): (&str, Vec<&NodeStatus>)| Region {
        name: name.to_owned(),
        answering: format!(
            "{} of {} up",
            nodes.iter().filter(|node| node.reachable).count(),
            count(nodes.len() as u64, "node")
        ),
        nodes: nodes
            .into_iter()
            .map(|node| Node::of(console, node))
            .collect(),
    };
    by_region.into_iter().map(region).collect()
}

impl Node {
    fn of(console: &Console, node: &NodeStatus) -> Self {
        let since = match faults(node).next() {
            Some(fault) if [&DIVERGED, &SILENT, &BEHIND].contains(&fault) => {
                Some(console.watch.since(node, now()))
            }
            Some(fault) if *fault == DRAINED => drained_since(console, node),
            _ => None,
        };
        let used = node.disk_total_bytes.saturating_sub(node.disk_free_bytes);
        Self {
            status: node.clone(),
            link: link(&node.name),
            role: capital(&node.role),
            words: node.into(),
            since: since.map(|it| it.to_string()).unwrap_or_default(),
            lag: count(node.lag, "entry"),
            copies: match node.bodies_missing {
                0 if node.bodies_unchecked => "Checking".to_owned(),
                0 => "Complete".to_owned(),
                missing => format!("{} missing", grouped(missing)),
            },
            disk_percent: used.saturating_mul(100) / node.disk_total_bytes.max(1),
            disk: format!(
                "{} free of {}",
                bytes(node.disk_free_bytes),
                bytes(node.disk_total_bytes)
            ),
        }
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
