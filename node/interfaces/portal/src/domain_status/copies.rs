//! Polls all nodes, to show how many copies a queued message has and when its delivery is tried next.
//!
//! An entry enters a node's Raft log only after its bodies. So a node's last log index tells which messages it has, and
//! one request to each node is enough for all messages.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdfast_context::Cluster;
use holdfast_ledger::members::UNKNOWN_REGION;
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_operations::mail_search::Rights;
use holdfast_operations::whereabouts::{self, FailedTries, Recipient, RunningTransfers};

use crate::page::count;

const ASK_EVERY: Duration = Duration::from_secs(2);

/// The latest answers of the nodes.
#[derive(Clone, Default)]
pub(crate) struct Copies(Arc<ArcSwap<Answers>>);

#[derive(Debug, Default)]
struct Answers {
    voters: usize,
    nodes: Vec<NodeLog>,
    /// The failed connections and the next attempt for each domain.
    tries: HashMap<String, FailedTries>,
    transfers: RunningTransfers,
}

#[derive(Clone, Debug)]
struct NodeLog {
    region: String,
    /// The index of its last entry.
    last: u64,
}

impl Copies {
    /// Keeps the answers up to date until the task is aborted.
    pub(crate) async fn poll(self, cluster: Cluster) {
        loop {
            let reports = cluster.reports_with_tries().await;
            let voters = reports.iter().filter(|report| report.member.voter).count();
            let tries = FailedTries::by_domain(&reports, |_| true);
            let transfers = RunningTransfers::from_reports(&reports);
            let nodes = reports.into_iter().filter_map(|report| {
                let last = report.status.ok()?.last_log?.index;
                let region = report.member.region;
                Some(NodeLog { region, last })
            });
            let nodes = nodes.collect();
            self.0.store(Arc::new(Answers {
                voters,
                nodes,
                tries,
                transfers,
            }));
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    /// `3 servers in 3 regions`: the nodes that have answered and have the message. Never less than a majority, because
    /// the message is committed.
    pub(crate) fn in_words(&self, seq: Seq) -> String {
        copies(&self.0.load(), seq)
    }

    /// Where each recipient of a sent message is, as far as the reader may see it.
    pub(crate) fn whereabouts(
        &self,
        view: &dyn KvRead,
        rights: &Rights,
        id: MessageId,
        now: Timestamp,
    ) -> Result<Vec<Recipient>, KvError> {
        let message = whereabouts::locate(view, rights, id, now)?;
        Ok(self.with_attempts(id, message.map_or_else(Vec::new, |it| it.recipients)))
    }

    /// Only the nodes know that the message is being transferred, or that an external server cannot be reached.
    pub(crate) fn with_attempts(
        &self,
        id: MessageId,
        mut recipients: Vec<Recipient>,
    ) -> Vec<Recipient> {
        let answers = self.0.load();
        answers.transfers.mark(id, &mut recipients);
        for to in &mut recipients {
            let domain = to.domain.as_ref();
            if let Some(tried) = domain.and_then(|it| answers.tries.get(it.as_str())) {
                to.add_attempts(tried);
            }
        }
        recipients
    }

    /// When the domain's primary is tried again, according to the node that delivers the domain's mail.
    pub(crate) fn next_try(&self, domain: &Domain, now: Timestamp) -> Option<Timestamp> {
        let at = Timestamp(self.0.load().tries.get(domain.as_str())?.next_ms);
        (at > now).then_some(at)
    }
}

fn copies(answers: &Answers, seq: Seq) -> String {
    let has_it = |node: &&NodeLog| node.last >= seq.index();
    let holders: Vec<_> = answers.nodes.iter().filter(has_it).collect();
    let regions = holders.iter().map(|node| &node.region);
    let regions: BTreeSet<_> = regions.filter(|it| *it != UNKNOWN_REGION).collect();
    let majority = answers.voters / 2 + 1;
    match (holders.len(), regions.len()) {
        (nodes, _) if nodes < majority => count(majority as u64, "server"),
        (nodes, 0 | 1) => count(nodes as u64, "server"),
        (nodes, regions) => format!(
            "{} in {}",
            count(nodes as u64, "server"),
            count(regions as u64, "region")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_the_entry_has_the_message() {
        let node = |region: &str, last| NodeLog {
            region: region.to_owned(),
            last,
        };
        let mut answers = Answers {
            voters: 3,
            nodes: vec![node("eu", 10), node("eu", 10), node("us", 9)],
            ..Answers::default()
        };
        assert_eq!(copies(&answers, Seq::new(9, 3)), "3 servers in 2 regions");
        assert_eq!(copies(&answers, Seq::new(10, 0)), "2 servers");
        answers.nodes.truncate(1);
        assert_eq!(
            copies(&answers, Seq::new(1, 0)),
            "2 servers",
            "a majority has every accepted message"
        );
    }
}
