//! The connectivity matrix of the cluster: which nodes reach each other, and so which can lead.
//!
//! A link leads from the node that calls to the one that answers. Two nodes *talk* if both links work: entries go one
//! way, proposals the other, and bodies both.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster_proto::{self as wire, Lack};

use crate::NodeReport;
use crate::raft::types::VoterSets;

/// The rows of the nodes that are known to run.
#[derive(Debug)]
pub(crate) struct Table(BTreeMap<u64, wire::LinkRow>);

impl Table {
    pub(crate) fn new(rows: impl IntoIterator<Item = wire::LinkRow>) -> Self {
        Self(rows.into_iter().map(|row| (row.node, row)).collect())
    }

    pub(crate) fn from_reports(reports: &[NodeReport]) -> Self {
        Self::new(reports.iter().filter_map(|report| report.links.clone()))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &wire::LinkRow> {
        self.0.values()
    }

    pub(crate) fn has_row(&self, node: u64) -> bool {
        self.0.contains_key(&node)
    }

    pub(crate) fn flush_seconds(&self, node: u64) -> Option<u64> {
        self.0.get(&node).map(|row| row.flush_seconds)
    }

    pub(crate) fn lack(&self, from: u64, to: u64) -> Option<Lack> {
        let link = self.0.get(&from)?.broken.iter().find(|it| it.to == to)?;
        let has_started_since = self.0.get(&to).is_some_and(|it| it.process != link.process);
        (!has_started_since).then(|| link.lack())
    }

    /// Whether a small request gets its answer.
    pub(crate) fn calls(&self, from: u64, to: u64) -> bool {
        self.lack(from, to) != Some(Lack::Answers)
    }

    pub(crate) fn talk(&self, one: u64, other: u64) -> bool {
        self.lack(one, other).is_none() && self.lack(other, one).is_none()
    }

    /// How many running nodes talk with this one, itself included.
    pub(crate) fn reach(&self, node: u64, voters: &VoterSets) -> usize {
        let running = self.running(voters).into_iter();
        running.filter(|other| self.talk(node, *other)).count()
    }

    fn running(&self, voters: &VoterSets) -> BTreeSet<u64> {
        let voters = voters.iter().flatten().copied();
        voters.filter(|node| self.has_row(*node)).collect()
    }

    pub(crate) fn sends_to_quorum(&self, node: u64, voters: &VoterSets) -> bool {
        is_quorum(voters, |other| self.lack(node, other).is_none())
    }

    /// Whether a quorum would accept mail with this node as the leader.
    pub(crate) fn can_lead(&self, node: u64, voters: &VoterSets) -> bool {
        is_quorum(voters, |other| self.talk(node, other))
    }

    /// Whether the node cannot lead, and others are known to be a quorum that can elect a leader without it.
    pub(crate) fn must_step_down(&self, node: u64, voters: &VoterSets) -> bool {
        !self.can_lead(node, voters) && {
            let talk = |one, other| self.talk(one, other);
            let group = best_group(self.running(voters), &talk, &BTreeSet::len);
            is_quorum(voters, |other| group.contains(&other))
        }
    }
}

/// The subset of `nodes` with the highest `score` in which all nodes `talk` with each other. Among equal groups the one
/// with the lower ids is chosen, so that all nodes choose the same.
pub(crate) fn best_group<W: Ord>(
    nodes: BTreeSet<u64>,
    talk: &impl Fn(u64, u64) -> bool,
    score: &impl Fn(&BTreeSet<u64>) -> W,
) -> BTreeSet<u64> {
    let lacks_one = |node: &u64| nodes.iter().any(|other| !talk(*node, *other));
    let Some(node) = nodes.iter().copied().find(lacks_one) else {
        return nodes;
    };
    let best_of = |stays: &dyn Fn(&u64) -> bool| {
        best_group(nodes.iter().copied().filter(stays).collect(), talk, score)
    };
    let with = best_of(&|other| talk(node, *other));
    let without = best_of(&|other| *other != node);
    if score(&with) >= score(&without) {
        with
    } else {
        without
    }
}

pub(crate) fn is_quorum(voters: &VoterSets, counts: impl Fn(u64) -> bool) -> bool {
    let is_majority =
        |set: &BTreeSet<u64>| set.iter().filter(|it| counts(**it)).count() > set.len() / 2;
    voters.iter().all(is_majority)
}
