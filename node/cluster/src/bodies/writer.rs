//! Writes a new body to this disk and streams it to the other members, and counts which of them have it.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_mail::{BodyRef, MessageId, NodeId};
use holdfast_proto::cluster as wire;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::push::Outbound;
use super::{Bodies, lock};

/// Bytes of a body that are collected before they go to the disk and to the peers: one store chunk.
pub(super) const PIECE_BYTES: usize = 256 << 10;

/// Bodies above this size, in bytes, must be durable on a quorum before their `Accept` is proposed, so that no
/// follower delays its log for a long transfer.
const EAGER_BYTES_MAX: u64 = 1 << 20;

/// How long a large body may take to become durable on a quorum after its last byte.
const QUORUM_TIME_MAX: Duration = Duration::from_secs(60);

/// Messages whose acknowledgements are in memory, a few dozen bytes each.
const ACKS_MAX: usize = 20_000;

/// How many members have a message, for the text of its `250`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    pub holders: u32,
    pub voters: u32,
}

impl Bodies {
    /// Starts a new body. It goes to this node's disk and, at the same time, to every member that can be reached.
    #[must_use]
    pub fn begin(&self, id: MessageId) -> BodyWriter {
        self.begin_on(id, |_| true)
    }

    /// Starts a new body that goes only to some of the other members.
    pub(crate) fn begin_on(&self, id: MessageId, is_holder: impl Fn(NodeId) -> bool) -> BodyWriter {
        let mut acks = lock(&self.0.acks);
        acks.insert(id, BTreeSet::new());
        while acks.len() > ACKS_MAX {
            acks.pop_first();
        }
        drop(acks);
        let targets = lock(&self.0.outbound)
            .iter()
            .filter(|(node, _)| is_holder(NodeId(**node)))
            .map(|(node, outbound)| (*node, outbound.clone()))
            .collect();
        BodyWriter {
            bodies: self.clone(),
            id,
            writer: Some(self.0.store.begin(id)),
            targets,
            pending: BytesMut::new(),
            len: 0,
            first: true,
        }
    }

    /// How many members have `message` on disk. Called once, when the `250` is written. It is at least a quorum,
    /// because the entry is committed.
    #[must_use]
    pub fn durable_copies(&self, message: MessageId) -> Copies {
        let acked = lock(&self.0.acks).remove(&message).unwrap_or_default();
        let sets = self.0.voters.borrow();
        let voters: BTreeSet<u64> = sets.iter().flatten().copied().collect();
        let majority = voters.len() / 2 + 1;
        let holders = acked.intersection(&voters).count().max(majority);
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Copies {
            holders: count(holders),
            voters: count(voters.len()),
        }
    }

    /// Records that a peer has the body on disk.
    pub(super) fn acknowledged(&self, id: MessageId, by: u64) {
        let mut acks = lock(&self.0.acks);
        if let Some(nodes) = acks.get_mut(&id) {
            nodes.insert(by);
            drop(acks);
            self.0.acked.notify_waiters();
        }
    }

    fn on_quorum(&self, id: MessageId) -> bool {
        let acks = lock(&self.0.acks);
        acks.get(&id).is_some_and(|nodes| self.is_quorum(nodes))
    }
}

/// A body that is being written, on this node and to the peers. Dropping the writer abandons the body.
pub struct BodyWriter {
    bodies: Bodies,
    id: MessageId,
    writer: Option<holdfast_storage::Writer>,
    targets: Vec<(u64, Outbound)>,
    pending: BytesMut,
    len: u64,
    first: bool,
}

impl BodyWriter {
    /// Adds data to the body. Waits while the peers' queues are full, so that a fast sender is slowed down to the
    /// speed of the network.
    pub async fn write(&mut self, chunk: Bytes) -> io::Result<()> {
        self.len += chunk.len() as u64;
        self.pending.extend_from_slice(&chunk);
        while self.pending.len() >= PIECE_BYTES {
            let piece = self.pending.split_to(PIECE_BYTES).freeze();
            self.send(piece, None).await?;
        }
        Ok(())
    }

    /// Ends the body. It is durable on this node on return. If it is longer than [`EAGER_BYTES_MAX`], it is also
    /// durable on a quorum.
    pub async fn finish(mut self) -> io::Result<BodyRef> {
        let rest = self.pending.split().freeze();
        let end = self.send(rest, Some(())).await?;
        let digest = end.ok_or_else(|| io::Error::other("the body was already ended"))?;
        let writer = self
            .writer
            .take()
            .ok_or_else(|| io::Error::other("the body was ended"))?;
        let (done, durable) = oneshot::channel();
        writer.finish(self.len, digest, move |result| {
            let _gone = done.send(result);
        });
        durable
            .await
            .map_err(|_| io::Error::other("the body store stopped"))??;
        self.bodies.acknowledged(self.id, self.bodies.0.me);
        let body = BodyRef {
            id: self.id,
            len: self.len,
            digest,
        };
        if self.len > EAGER_BYTES_MAX
            && let Err(error) = self.wait_for_quorum().await
        {
            self.bodies.abandon(self.id);
            return Err(error);
        }
        Ok(body)
    }

    async fn wait_for_quorum(&self) -> io::Result<()> {
        let deadline = Instant::now() + QUORUM_TIME_MAX;
        loop {
            let acked = self.bodies.0.acked.notified();
            if self.bodies.on_quorum(self.id) {
                return Ok(());
            }
            tokio::time::timeout_at(deadline, acked)
                .await
                .map_err(|_| {
                    io::Error::new(
                        io::ErrorKind::TimedOut,
                        "no quorum of nodes has the body on disk; nothing was proposed",
                    )
                })?;
        }
    }

    /// Writes one piece and sends it to the peers. With `end`, it is the last piece, and the digest of the complete
    /// body is returned.
    async fn send(&mut self, data: Bytes, end: Option<()>) -> io::Result<Option<[u8; 32]>> {
        let writer = self
            .writer
            .as_mut()
            .ok_or_else(|| io::Error::other("the body was ended"))?;
        if !data.is_empty() {
            writer.write(&data)?;
        }
        let digest = end.map(|()| writer.digest());
        let piece = wire::BodyPiece {
            body: Bytes::copy_from_slice(&self.id.to_bytes()),
            data,
            first: std::mem::take(&mut self.first),
            end: digest.map(|digest| wire::BodyEnd {
                len: self.len,
                digest: Bytes::copy_from_slice(&digest),
            }),
            ..wire::BodyPiece::default()
        };
        let mut kept = Vec::with_capacity(self.targets.len());
        for (node, outbound) in self.targets.drain(..) {
            if outbound.send(piece.clone()).await {
                kept.push((node, outbound));
            } else {
                tracing::debug!(
                    node,
                    body = %self.id,
                    "a node does not receive a body now; it will fetch the body later"
                );
            }
        }
        self.targets = kept;
        Ok(digest)
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        if self.writer.take().is_some() {
            for (_, outbound) in &self.targets {
                outbound.abandon(self.id);
            }
            // The pieces that are on the disk already would stay for a day.
            if self.len >= PIECE_BYTES as u64 {
                self.bodies.release(self.id);
            }
        }
    }
}
