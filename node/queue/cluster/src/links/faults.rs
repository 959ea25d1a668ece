//! The faulty links in the nodes' reports, and what operators read about them.
//!
//! A *broken* link carries no mail, and the choice of the leader depends on it. A link on which only the open
//! connections work is faulty too, but it matters only when a node is to stop.

use std::fmt;

use holdfast_cluster_proto::Lack;
use holdfast_mail::NodeId;

use super::Table;
use crate::{NodeReport, RaftMember};

/// A faulty link between two running nodes. It is displayed as a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    pub from: RaftMember,
    pub to: RaftMember,
    fault: LinkFault,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum LinkFault {
    Lacks(Lack),
    NoNewConnections { why: String },
}

impl BrokenLink {
    /// The node at the other end, if `node` is at one.
    pub(crate) fn other_end(&self, node: NodeId) -> Option<NodeId> {
        let ends = [(self.from.id, self.to.id), (self.to.id, self.from.id)];
        ends.into_iter()
            .find_map(|(one, other)| (one == node).then_some(other))
    }

    /// What is wrong with the link, as a stable keyword.
    pub fn lack(&self) -> &'static str {
        match self.fault {
            LinkFault::Lacks(Lack::Answers) => "answers",
            LinkFault::Lacks(Lack::LargePackets) => "large_packets",
            LinkFault::Lacks(Lack::Connections) => "connections",
            LinkFault::Lacks(Lack::Speed) => "speed",
            LinkFault::NoNewConnections { .. } => "new_connections",
        }
    }

    /// What an operator does about the link.
    pub fn fix(&self) -> String {
        let (from, to) = (&self.from.name, &self.to.name);
        match &self.fault {
            LinkFault::Lacks(Lack::Answers) => {
                format!("allow TCP from {from} to the cluster port of {to}")
            }
            LinkFault::Lacks(Lack::LargePackets) => {
                format!("let packets of 1,280 bytes pass from {from} to {to}")
            }
            LinkFault::Lacks(Lack::Connections) => {
                format!("allow ten connections at a time from {from} to {to}")
            }
            LinkFault::Lacks(Lack::Speed) => {
                format!("check bandwidth and packet loss from {from} to {to}")
            }
            LinkFault::NoNewConnections { why } if why.is_empty() => {
                format!("let {from} connect to {to} again")
            }
            LinkFault::NoNewConnections { why } => {
                format!("let {from} connect to {to} again ({why})")
            }
        }
    }
}

impl fmt::Display for BrokenLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match self.fault {
            LinkFault::Lacks(lack) => words(lack),
            LinkFault::NoNewConnections { .. } => "cannot open new connections to",
        };
        write!(f, "{} {words} {}", self.from.name, self.to.name)
    }
}

/// The words between the names of the two nodes.
pub(super) fn words(lack: Lack) -> &'static str {
    match lack {
        Lack::Answers => "cannot reach",
        Lack::LargePackets => "cannot send large packets to",
        Lack::Connections => "cannot open all its connections to",
        Lack::Speed => "is too slow in sending to",
    }
}

/// The links that carry no mail, without those to nodes that are down.
pub fn broken_links(reports: &[NodeReport]) -> Vec<BrokenLink> {
    let mut links = faulty_links(reports);
    links.retain(|link| matches!(link.fault, LinkFault::Lacks(_)));
    links
}

/// The [`broken_links`], and those on which no new connection can be opened.
pub fn faulty_links(reports: &[NodeReport]) -> Vec<BrokenLink> {
    let table = Table::from_reports(reports);
    let running = reports
        .iter()
        .filter(|it| it.status.is_ok() || it.links.is_some());
    let pairs = (running.clone()).flat_map(|from| running.clone().map(move |to| (from, to)));
    let faulty = |(from, to): (&NodeReport, &NodeReport)| {
        let (one, other) = (from.member.id.0, to.member.id.0);
        // A handshake needs both directions, so its failure adds nothing to a broken link.
        let fault = if table.talk(one, other) {
            let mut failures = from.status.as_ref().ok()?.connect_failures.iter();
            let why = failures.find(|it| it.to == other)?.why.clone();
            LinkFault::NoNewConnections { why }
        } else {
            LinkFault::Lacks(table.lack(one, other)?)
        };
        let (from, to) = (from.member.clone(), to.member.clone());
        Some(BrokenLink { from, to, fault })
    };
    pairs.filter_map(faulty).collect()
}
