//! Keeps two streams for new bodies open to every other member. Each has its own connection, so that a small body
//! never waits behind a large one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use holdfast_cluster_proto as wire;
use holdfast_mail::{MessageId, mutant};
use holdfast_system::{blocking, spawn};
use tokio::sync::watch;
use tonic::Status;
use wire::BodyLane;

use super::Bodies;
use super::deletion::abandoned;
use super::lane::{Lane, Next, StreamId, withdrawn};
use crate::raft::types::RaftNode;
use crate::rpc::peers::Purpose;

/// The send queues to one member. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Outbound {
    pub(super) small: Arc<Lane>,
    pub(super) large: Arc<Lane>,
}

impl Outbound {
    /// Tells the peer that a body is not needed. If the piece cannot be queued, the peer's search for abandoned bodies
    /// finds the body later.
    pub(super) fn abandon(&self, id: MessageId) {
        if !self.large.cancel(id, abandoned(id)) {
            self.small.push(abandoned(id));
        }
    }
}

impl Bodies {
    pub(crate) async fn push_to_members(
        self,
        mut members: watch::Receiver<BTreeMap<u64, RaftNode>>,
    ) {
        let mut streams: BTreeMap<u64, tokio::task::JoinHandle<()>> = BTreeMap::new();
        loop {
            let now: BTreeMap<u64, RaftNode> = members.borrow_and_update().clone();
            streams.retain(|node, stream| {
                let stays = now.contains_key(node);
                if !stays {
                    stream.abort();
                    self.0.outbound.lock().remove(node);
                }
                stays
            });
            for (node, raft_node) in now {
                self.0
                    .peers
                    .addresses
                    .learn_from_raft(node, &raft_node.cluster_address);
                if node != self.0.me && !streams.contains_key(&node) {
                    let outbound = Outbound::default();
                    self.0.outbound.lock().insert(node, outbound.clone());
                    streams.insert(node, spawn(self.clone().push_to(node, outbound)));
                }
            }
            if members.changed().await.is_err() {
                return;
            }
        }
    }

    async fn push_to(self, node: u64, outbound: Outbound) {
        futures::join!(
            self.keep_pushing(node, BodyLane::Small, &outbound.small),
            self.keep_pushing(node, BodyLane::Large, &outbound.large),
        );
    }

    async fn keep_pushing(&self, node: u64, kind: BodyLane, lane: &Arc<Lane>) {
        let mut delay = Duration::from_millis(100);
        loop {
            match self.push_stream(node, kind, lane).await {
                Ok(()) => delay = Duration::from_millis(100),
                Err(status) => {
                    tracing::debug!(node, ?kind, "no stream for bodies: {}", status.message());
                }
            }
            lane.close();
            self.wake_writers();
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(Duration::from_secs(3));
        }
    }

    async fn push_stream(&self, node: u64, kind: BodyLane, lane: &Arc<Lane>) -> Result<(), Status> {
        let purpose = if kind == BodyLane::Large || mutant("small-bodies-wait-behind-large-ones") {
            Purpose::Bulk
        } else {
            Purpose::Mail
        };
        let Some(mut client) = self.0.peers.bodies(node, purpose) else {
            return Err(Status::unavailable("its address is not known"));
        };
        let hello = wire::BodyPiece {
            envelope: self.0.peers.envelope(node),
            lane: kind.into(),
            ..wire::BodyPiece::default()
        };
        let pieces = stream::iter([hello]).chain(self.pieces_of(lane.clone(), lane.open()));
        let mut replies = client.push(pieces).await?.into_inner();
        while let Some(stored) = replies.next().await {
            let stored = stored?;
            if let Some(id) = MessageId::from_bytes(&stored.body) {
                self.answered(id, node, stored.durable);
            } else if stored.marker > 0 {
                lane.mark(stored.marker);
            }
        }
        Ok(())
    }

    /// The connection asks for the next piece when it has room, so the lane chooses as late as possible.
    fn pieces_of(
        &self,
        lane: Arc<Lane>,
        id: StreamId,
    ) -> impl Stream<Item = wire::BodyPiece> + use<> {
        stream::unfold((self.clone(), lane), move |(bodies, lane)| async move {
            let Next { mut piece, chunk } = lane.next(id).await?;
            if let Some((body, offset)) = chunk {
                let store = bodies.0.store.clone();
                match blocking(move || store.chunk(body, offset)).await.flatten() {
                    Ok(data) => piece.data = data,
                    Err(error) => {
                        tracing::warn!(%body, "a new body is not sent to a peer: {error}");
                        // After the last piece, the lane may no longer know the body.
                        piece = withdrawn(body);
                        lane.cancel(body, piece.clone());
                        bodies.wake_writers();
                    }
                }
            }
            Some((piece, (bodies, lane)))
        })
    }
}
