//! Writes a new body to this disk and streams it to the other members, and counts which of them have it.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_mail::{BodyRef, MessageId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Bodies;
use super::bulk::id_to_wire;
use super::push::Outbound;

/// The data of one piece: a chunk of the store. A body of this size is *large*. It must be durable on a quorum before
/// its `Accept` is proposed, so that no follower delays its log for a long transfer.
pub(super) const PIECE_BYTES: usize = holdfast_storage::CHUNK_BYTES;

/// How long a large body waits for a quorum after its last byte: without any progress, and in total. A client waits ten
/// minutes for its answer (RFC 5321 section 4.5.3.2.6).
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(60);
const QUORUM_TIME_MAX: Duration = Duration::from_secs(5 * 60);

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
        let mut acks = self.0.acks.lock();
        acks.insert(id, BTreeSet::new());
        while acks.len() > ACKS_MAX {
            acks.pop_first();
        }
        drop(acks);
        let targets = self.0.outbound.lock().values().cloned().collect();
        BodyWriter {
            bodies: self.clone(),
            id,
            writer: Some(self.0.store.begin(id)),
            targets,
            len: 0,
        }
    }

    /// How many members have `message` on disk. Called once, when the `250` is written. It is at least a quorum,
    /// because the entry is committed.
    #[must_use]
    pub fn durable_copies(&self, message: MessageId) -> Copies {
        let acked = self.0.acks.lock().remove(&message).unwrap_or_default();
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
        let mut acks = self.0.acks.lock();
        if let Some(nodes) = acks.get_mut(&id) {
            nodes.insert(by);
            drop(acks);
            self.0.acked.notify_waiters();
        }
    }

    fn is_durable_on_quorum(&self, id: MessageId) -> bool {
        let acks = self.0.acks.lock();
        acks.get(&id).is_some_and(|nodes| self.is_quorum(nodes))
    }
}

/// A body that is being written, on this node and to the peers. Dropping the writer abandons the body.
pub struct BodyWriter {
    bodies: Bodies,
    id: MessageId,
    writer: Option<holdfast_storage::Writer>,
    targets: Vec<Outbound>,
    len: u64,
}

impl BodyWriter {
    /// Adds data to the body. The writer waits for no peer: each peer gets the body from this disk at its own speed.
    pub fn write(&mut self, data: Bytes) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or_else(ended)?;
        writer.write(&data)?;
        let whole_chunks = |len: u64| len - len % PIECE_BYTES as u64;
        let before = whole_chunks(self.len);
        self.len += data.len() as u64;
        if whole_chunks(self.len) > before {
            self.offer(whole_chunks(self.len), None);
        }
        Ok(())
    }

    fn is_large(&self) -> bool {
        self.len >= PIECE_BYTES as u64
    }

    fn offer(&self, stored: u64, end: Option<&wire::BodyEnd>) {
        for target in &self.targets {
            target.large.offer(self.id, stored, end.cloned());
        }
    }

    /// Ends the body. It is durable on this node on return, and a large one also on a quorum.
    pub async fn finish(mut self) -> io::Result<BodyRef> {
        let mut writer = self.writer.take().ok_or_else(ended)?;
        let id = self.id;
        let len = self.len;
        let digest = writer.digest();
        let small = (!self.is_large()).then(|| Bytes::copy_from_slice(writer.tail()));
        let (done, durable) = oneshot::channel();
        writer.finish(len, digest, move |result| {
            let _gone = done.send(result);
        });
        self.send_end(
            small,
            wire::BodyEnd {
                len,
                digest: Bytes::copy_from_slice(&digest),
            },
        );
        durable
            .await
            .map_err(|_| io::Error::other("the body store stopped"))??;
        self.bodies.acknowledged(id, self.bodies.0.me);
        if self.is_large()
            && let Err(error) = self.wait_for_quorum().await
        {
            self.bodies.abandon(id);
            return Err(error);
        }
        Ok(BodyRef { id, len, digest })
    }

    /// `small`: all the content, unless the body is large.
    fn send_end(&self, small: Option<Bytes>, end: wire::BodyEnd) {
        let Some(data) = small else {
            return self.offer(self.len, Some(&end));
        };
        let piece = wire::BodyPiece {
            body: id_to_wire(&self.id),
            data,
            first: true,
            end: Some(end),
            ..wire::BodyPiece::default()
        };
        for target in &self.targets {
            target.small.push(piece.clone());
        }
    }

    async fn wait_for_quorum(&self) -> io::Result<()> {
        let began = Instant::now();
        loop {
            let acked = self.bodies.0.acked.notified();
            if self.bodies.is_durable_on_quorum(self.id) {
                return Ok(());
            }
            let progress = (self.targets.iter()).filter_map(|it| it.large.progress(self.id));
            let last_progress = progress.fold(began, Instant::max);
            let deadline = (last_progress + QUORUM_SILENCE_MAX).min(began + QUORUM_TIME_MAX);
            if deadline <= Instant::now() {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "no quorum of nodes has the body on disk; nothing was proposed",
                ));
            }
            let _in_time = tokio::time::timeout_at(deadline, acked).await;
        }
    }
}

fn ended() -> io::Error {
    io::Error::other("the body was ended")
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        // A small body is on no disk before its end.
        if !self.is_large() {
            return;
        }
        if self.writer.take().is_some() {
            // Its pieces would stay on the disks for a day.
            self.bodies.abandon(self.id);
        } else {
            for target in &self.targets {
                target.large.withdraw(self.id);
            }
        }
    }
}
