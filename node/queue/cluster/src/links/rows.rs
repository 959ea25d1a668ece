//! This node's links, and the rows of the other nodes. A *row* is one node's list of its broken outgoing links.
//!
//! Nodes gossip each other's rows. So a node learns of one that it cannot reach, and can tell a bad link from a dead
//! node: a row is forgotten when no newer one follows.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::mutant;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::link::Link;
use crate::rpc::peers::Purpose;

/// The row of a dead node must be gone before the links to it count as broken.
const ROW_TTL: Duration = Duration::from_millis(3500);

#[derive(Default)]
pub(crate) struct Rows {
    peers: Mutex<BTreeMap<u64, Peer>>,
    serial: AtomicU64,
}

#[derive(Default)]
struct Peer {
    link: Link,
    /// Why no new connection can be opened, although the open ones work.
    connect_failure: Option<String>,
    /// The newest row, and when it first came.
    row: Option<(wire::LinkRow, Instant)>,
}

impl Peer {
    fn fresh_row(&self) -> Option<&wire::LinkRow> {
        let (row, came) = self.row.as_ref()?;
        (came.elapsed() < ROW_TTL).then_some(row)
    }

    fn loses_large_packets_to(&self, node: u64) -> bool {
        let mut links = self.fresh_row().into_iter().flat_map(|row| &row.broken);
        links.any(|link| link.to == node && link.lack() == wire::Lack::LargePackets)
            && !mutant("lost-answer-is-a-busy-link")
    }

    /// `is_first_hand`: the node has sent its row itself. A third node may still pass on a row from before that node's
    /// restart.
    fn hear(&mut self, row: wire::LinkRow, is_first_hand: bool) {
        match &self.row {
            Some((known, _)) if known.process == row.process => {
                if row.serial <= known.serial {
                    return;
                }
            }
            _ if !is_first_hand && self.fresh_row().is_some() => return,
            // The node has restarted. Probes from the time when it was down say nothing about the link.
            _ => (self.link, self.connect_failure) = (Link::default(), None),
        }
        self.row = Some((row, Instant::now()));
    }
}

impl Rows {
    pub(super) fn set_peers(&self, nodes: &[u64]) {
        let mut peers = self.peers.lock();
        peers.retain(|node, _| nodes.contains(node));
        for node in nodes {
            peers.entry(*node).or_default();
        }
    }

    pub(super) fn with_link<T>(&self, to: u64, work: impl FnOnce(&mut Link) -> T) -> Option<T> {
        self.peers.lock().get_mut(&to).map(|it| work(&mut it.link))
    }

    pub(super) fn are_proposals_late(&self, leader: u64) -> bool {
        self.with_link(leader, |link| link.is_late(Purpose::Log)) == Some(true)
    }

    pub(crate) fn broken(&self, me: u64, is_stalled: bool) -> Vec<wire::BrokenLink> {
        let broken = |(to, peer): (&u64, &Peer)| {
            Some(wire::BrokenLink {
                to: *to,
                lack: (peer.link.lack(is_stalled, peer.loses_large_packets_to(me)))?.into(),
                process: peer.row.as_ref().map_or(0, |(row, _)| row.process),
            })
        };
        self.peers.lock().iter().filter_map(broken).collect()
    }

    pub(super) fn set_connect_failure(&self, to: u64, failure: Option<String>) {
        if let Some(peer) = self.peers.lock().get_mut(&to) {
            peer.connect_failure = failure;
        }
    }

    pub(super) fn has_connect_failure(&self, to: u64) -> bool {
        let peers = self.peers.lock();
        peers
            .get(&to)
            .is_some_and(|it| it.connect_failure.is_some())
    }

    pub(crate) fn connect_failures(&self) -> Vec<wire::ConnectFailure> {
        let failure = |(to, peer): (&u64, &Peer)| {
            let why = peer.connect_failure.clone()?;
            Some(wire::ConnectFailure { to: *to, why })
        };
        self.peers.lock().iter().filter_map(failure).collect()
    }

    pub(super) fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn hear(&self, sender: u64, rows: Vec<wire::LinkRow>) {
        let mut peers = self.peers.lock();
        for row in rows {
            if let Some(peer) = peers.get_mut(&row.node) {
                let is_first_hand = row.node == sender;
                peer.hear(row, is_first_hand);
            }
        }
    }

    /// The nodes whose last row, however old, says that they stop because their history differs.
    pub(crate) fn diverged(&self) -> Vec<u64> {
        let peers = self.peers.lock();
        let rows = peers.values().filter_map(|peer| peer.row.as_ref());
        rows.filter(|(row, _)| row.has_diverged)
            .map(|(row, _)| row.node)
            .collect()
    }

    /// The rows of the other nodes that are known to run.
    pub(crate) fn heard(&self) -> Vec<wire::LinkRow> {
        let peers = self.peers.lock();
        peers
            .values()
            .filter_map(Peer::fresh_row)
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::super::link::PADDED;
    use super::*;

    fn of_n2(process: u32, serial: u64) -> Vec<wire::LinkRow> {
        vec![wire::LinkRow {
            node: 2,
            process,
            serial,
            ..wire::LinkRow::default()
        }]
    }

    #[tokio::test(start_paused = true)]
    async fn a_row_that_is_passed_around_does_not_keep_a_dead_node_alive() {
        let rows = Rows::default();
        rows.set_peers(&[2, 3]);
        rows.hear(2, of_n2(7, 40));
        sleep(ROW_TTL).await;
        rows.hear(3, of_n2(7, 40));
        assert_eq!(rows.heard(), []);
        rows.hear(3, of_n2(7, 41));
        assert_eq!(rows.heard(), of_n2(7, 41));
    }

    #[tokio::test(start_paused = true)]
    async fn the_link_to_a_node_that_starts_again_is_tried_anew() {
        let rows = Rows::default();
        rows.set_peers(&[2, 3]);
        rows.hear(2, of_n2(7, 40));
        for purpose in PADDED {
            rows.with_link(2, |link| link.waited(purpose, Duration::from_secs(60)));
        }
        rows.hear(2, of_n2(7, 41));
        assert_eq!(rows.broken(1, false).len(), 1);
        rows.hear(2, of_n2(8, 0));
        rows.hear(3, of_n2(7, 42));
        assert_eq!((rows.broken(1, false), rows.heard()), (vec![], of_n2(8, 0)));
    }
}
