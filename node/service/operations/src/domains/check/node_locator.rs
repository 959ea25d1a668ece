//! Finds the nodes behind an MX host. Another name than a node's own can lead to nodes too, by its addresses.

use std::time::Duration;

use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_mail::checkup::leads_to;
use holdfast_net::dns::{Addresses, ascii};
use tokio::time::timeout;

use crate::readiness::mx_hosts::as_senders_see;

const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct NodeLocator<'a> {
    cluster: &'a Cluster,
    /// The nodes' own names, as MX records have them, with their addresses.
    nodes: Vec<(String, Addresses)>,
}

pub(crate) struct NodesBehind {
    /// Their own names, as MX records have them.
    pub(crate) names: Vec<String>,
    /// The DNS has answered all questions, so there are no others.
    pub(crate) is_complete: bool,
}

impl<'a> NodeLocator<'a> {
    pub(crate) async fn new(cluster: &'a Cluster) -> Self {
        let members = cluster.members();
        let names = Vec::from_iter(
            members
                .iter()
                .map(|it| ascii(&it.smtp_name).to_ascii_lowercase()),
        );
        let addresses = join_all(names.iter().map(|name| look_up(cluster, name))).await;
        let nodes = names.into_iter().zip(addresses).collect();
        Self { cluster, nodes }
    }

    pub(crate) async fn behind(&self, host: &str) -> NodesBehind {
        let of_node = self.nodes.iter().find(|(name, _)| name == host);
        let looked_up;
        let found = match of_node {
            Some((_, addresses)) => addresses,
            None => {
                looked_up = look_up(self.cluster, host).await;
                &looked_up
            }
        };
        let behind = self
            .nodes
            .iter()
            .filter(|(name, addresses)| leads_to((host, &found.known), (name, &addresses.known)));
        let mut all = self.nodes.iter().map(|it| &it.1).chain([found]);
        NodesBehind {
            names: behind.map(|(name, _)| name.clone()).collect(),
            is_complete: of_node.is_some() || all.all(|it| it.missing.is_none()),
        }
    }
}

async fn look_up(cluster: &Cluster, name: &str) -> Addresses {
    let found = timeout(LOOK_UP_TIME_MAX, cluster.resolver().look_up(name)).await;
    let found = found.unwrap_or_else(|_| Addresses::unknown(&"no answer in time"));
    as_senders_see(cluster, name, found).await
}
