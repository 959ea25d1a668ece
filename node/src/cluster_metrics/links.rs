//! The metrics about the links between the nodes, and about nodes that have a different state or are clones.

use std::fmt;

use holdfast_cluster::{Measurements, SelfTestOutcome};
use holdfast_context::Cluster;

use super::Page;

impl Page<'_, '_> {
    pub(super) fn links(&mut self, cluster: &Cluster, measured: &Measurements) -> fmt::Result {
        let as_number = |(name, is_so): (String, bool)| (name, f64::from(is_so));
        self.gauge(
            "raft_commits",
            "1 while this node can get mail committed. Otherwise mail is deferred (4xx)",
            f64::from(cluster.commits() && cluster.self_test() != SelfTestOutcome::Failed),
        )?;
        self.labelled(
            "link_broken",
            "1 while a peer runs, and the network link from this node to it carries no mail, or allows no new \
             connection",
            "peer",
            cluster.own_links().into_iter().map(as_number),
        )?;
        self.gauge(
            "port_25_unreachable",
            "1 while the other nodes have not reached this node's port 25 for ten minutes",
            f64::from(cluster.activity().port_25_faults().is_unreachable),
        )?;
        let differing = measured.census.iter().flat_map(|it| it.differing.clone());
        self.labelled(
            "state_differs",
            "1 if a member's state differed from that of most others in the last comparison. Only the leader has this \
             metric",
            "member",
            differing.map(as_number),
        )?;
        self.gauge(
            "stray_nodes",
            "Clones of members, and nodes of the cluster before a recovery, that this node has recently heard of",
            cluster.stray_nodes() as f64,
        )
    }
}
