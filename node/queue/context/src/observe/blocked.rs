//! The servers that refuse a node, or that a node does not reach while another one does, for `events`, `doctor` and an
//! alert. Mail goes by the other nodes meanwhile, so nothing else would show it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::{NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a block is reported without being seen again. The node tries again only when there is mail.
const BLOCK_TTL: Duration = Duration::from_secs(6 * 3600);

/// How many blocks are remembered. A node on a blocklist meets thousands, and the latest ones are enough to show it.
const BLOCKS_MAX: usize = 64;

/// Characters of a reason.
const WHY_MAX: usize = 300;

/// The blocks by node and server: this node's own, and those of nodes that it has asked to send.
#[derive(Default)]
pub struct Blocked(Mutex<HashMap<(NodeId, String), Block>>);

struct Block {
    since: Timestamp,
    last: Instant,
    why: String,
    is_refused: bool,
}

impl Blocked {
    /// Records a block. `is_refused`: the server has refused the node. Otherwise the node cannot reach the server.
    pub fn note(&self, node: NodeId, destination: &str, why: &str, is_refused: bool) {
        let mut all = self.0.lock();
        let key = (node, destination.to_owned());
        let known = all.remove(&key).filter(|it| it.last.elapsed() < BLOCK_TTL);
        if known.is_none() {
            tracing::warn!(%node, destination, why, "a server takes no mail from this node");
        }
        if all.len() >= BLOCKS_MAX
            && let Some(oldest) = all.values().map(|it| it.last).min()
        {
            all.retain(|_, it| it.last > oldest);
        }
        let block = Block {
            since: known.map_or_else(holdfast_cluster::now, |it| it.since),
            last: Instant::now(),
            why: why.chars().take(WHY_MAX).collect(),
            is_refused,
        };
        all.insert(key, block);
    }

    /// The server has taken mail from the node.
    pub fn clear(&self, node: NodeId, destination: &str) {
        self.forget(node, destination, |_| true);
    }

    /// The server has opened a session with the node. It may still refuse its mail.
    pub fn reached(&self, node: NodeId, destination: &str) {
        self.forget(node, destination, |block| !block.is_refused);
    }

    fn forget(&self, node: NodeId, destination: &str, is_over: impl Fn(&Block) -> bool) {
        let mut all = self.0.lock();
        all.retain(|(of, at), block| !(*of == node && at == destination && is_over(block)));
    }

    /// The newest first.
    pub fn list(&self) -> Vec<wire::Blocked> {
        let all = self.0.lock();
        let recent = all.iter().filter(|(_, it)| it.last.elapsed() < BLOCK_TTL);
        let mut list: Vec<_> = recent
            .map(|((node, destination), block)| wire::Blocked {
                node: node.0,
                destination: destination.clone(),
                why: block.why.clone(),
                since_ms: block.since.0,
                is_refused: block.is_refused,
            })
            .collect();
        list.sort_by_key(|it| (Reverse(it.since_ms), it.node, it.destination.clone()));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    fn destinations(blocked: &Blocked) -> Vec<String> {
        let list = blocked.list().into_iter();
        list.map(|it| it.destination).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_block_is_reported_until_it_is_over_or_old() {
        let blocked = Blocked::default();
        blocked.note(NODE, "listing.test", "554 5.7.1 listed", true);
        blocked.note(NODE, "silent.test", "timed out", false);
        for destination in ["listing.test", "silent.test"] {
            blocked.reached(NODE, destination);
            blocked.clear(NodeId(2), destination);
        }
        assert_eq!(destinations(&blocked), ["listing.test"]);
        blocked.clear(NODE, "listing.test");
        assert!(blocked.list().is_empty());

        for number in 0..3 * BLOCKS_MAX {
            tokio::time::advance(Duration::from_secs(1)).await;
            blocked.note(NODE, &format!("d{number}.test"), "timed out", false);
        }
        assert_eq!(blocked.list().len(), BLOCKS_MAX);
        tokio::time::advance(BLOCK_TTL).await;
        assert!(blocked.list().is_empty());
    }
}
