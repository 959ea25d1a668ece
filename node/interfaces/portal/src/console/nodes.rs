//! The table of regions and nodes.

use std::collections::BTreeMap;

use holdfast_mail::readable::{bytes, count, grouped};
use holdfast_reports::status::is_joining;
use holdfast_reports::{NodeStatus, plain};

use super::page::capital;

pub(super) struct Region {
    pub(super) name: String,
    /// How many of its nodes answer.
    pub(super) answering: String,
    pub(super) nodes: Vec<Node>,
}

pub(super) struct Node {
    pub(super) status: NodeStatus,
    pub(super) role: String,
    pub(super) colour: &'static str,
    pub(super) state: &'static str,
    /// Why the node does not answer. If this is set, the fields below are unknown.
    pub(super) error: Option<String>,
    pub(super) lag: String,
    pub(super) copies: String,
    pub(super) disk_percent: u64,
    pub(super) disk: String,
    pub(super) round_trip: String,
}

pub(super) fn regions(nodes: &[NodeStatus]) -> Vec<Region> {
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
        nodes: nodes.into_iter().map(Node::of).collect(),
    };
    by_region.into_iter().map(region).collect()
}

impl Node {
    fn of(node: &NodeStatus) -> Self {
        let faults = [
            (!node.reachable, "red", "No answer"),
            (node.disk_low, "red", "Disk full"),
            (is_joining(node), "yellow", "Joining"),
            (node.drained, "yellow", "Drained"),
            (node.closed, "red", "Port 25 closed"),
            (node.cut_off, "red", "Cut off"),
            (node.bad_link, "yellow", "Bad link"),
            (!node.current, "yellow", "Behind"),
            (node.bodies_missing > 0, "yellow", "Fetching"),
            (!node.blocked.is_empty(), "yellow", "Blocked"),
        ];
        let fault = faults.into_iter().find(|(is, ..)| *is);
        let (_, colour, state) = fault.unwrap_or((false, "green", "Up"));
        let used = node.disk_total_bytes.saturating_sub(node.disk_free_bytes);
        Self {
            status: node.clone(),
            role: capital(&node.role),
            colour,
            state,
            error: (!node.reachable).then(|| plain(&node.error)),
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
            round_trip: format!("{:.1} ms", node.rtt_micros as f64 / 1000.0),
        }
    }
}
