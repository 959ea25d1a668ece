//! Writes a new body to this disk and streams it to the other members, and counts which of them have it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_mail::{BodyRef, MessageId, mutant};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::Bodies;
use super::bulk::id_to_wire;
use super::lane::Lane;
use super::push::Outbound;

/// The data of one piece: a chunk of the store. A body of this size is *large*. It must be durable on a quorum before
/// its `Accept` is proposed, so that no follower delays its log for a long transfer.
pub(super) const PIECE_BYTES: usize = holdfast_storage::CHUNK_BYTES;

/// How long a large body waits for a quorum after its last byte: without any progress, and in total. A client waits ten
/// minutes for its answer (RFC 5321 section 4.5.3.2.6).
const QUORUM_SILENCE_MAX: Duration = Duration::from_secs(60);
const QUORUM_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// How long a large body that a quorum has waits for the leader without any progress. Then the leader must fetch it.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// How long a body waits for this node's disk. Then its sender is told to try again.
const DISK_TIME_MAX: Duration = Duration::from_secs(60);

/// Messages whose acknowledgements are in memory, a few dozen bytes each.
const ACKS_MAX: usize = 20_000;

pub(super) fn lane_of(len: u64) -> wire::BodyLane {
    if len < PIECE_BYTES as u64 {
        wire::BodyLane::Small
    } else {
        wire::BodyLane::Large
    }
}

/// What the members have answered to a new body.
#[derive(Default)]
pub(super) struct Acks {
    holders: BTreeSet<u64>,
    refusers: BTreeSet<u64>,
    /// Only the writer of a large body, or of a self-test, waits for answers.
    writer: Option<Arc<Notify>>,
}

impl Acks {
    fn wake_writer(&self) {
        if let Some(writer) = &self.writer {
            writer.notify_one();
        }
    }
}

/// How many members have a message, for the text of its `250`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    pub holders: u32,
    pub voters: u32,
}

impl Bodies {
    /// Starts a new body. It goes to this node's disk and, at the same time, to every member that can be reached.
    pub fn begin(&self, id: MessageId) -> BodyWriter {
        let mut acks = self.0.acks.lock();
        acks.insert(id, Acks::default());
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
    pub fn durable_copies(&self, message: MessageId) -> Copies {
        let acked = self.0.acks.lock().remove(&message).unwrap_or_default();
        let sets = self.0.voters.borrow();
        let voters: BTreeSet<u64> = sets.iter().flatten().copied().collect();
        let majority = voters.len() / 2 + 1;
        let holders = acked.holders.intersection(&voters).count().max(majority);
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Copies {
            holders: count(holders),
            voters: count(voters.len()),
        }
    }

    /// Records that a member has the body on disk, or has refused it.
    pub(super) fn answered(&self, id: MessageId, by: u64, is_durable: bool) {
        if let Some(acks) = self.0.acks.lock().get_mut(&id) {
            if is_durable {
                acks.holders.insert(by);
                acks.refusers.remove(&by);
            } else {
                acks.refusers.insert(by);
            }
            acks.wake_writer();
        }
    }

    /// The leader has changed, or a transfer has broken off.
    pub(super) fn wake_writers(&self) {
        self.0.acks.lock().values().for_each(Acks::wake_writer);
    }

    /// The result is notified of each answer to the body.
    fn follow_answers(&self, id: MessageId) -> Arc<Notify> {
        let changed = Arc::new(Notify::new());
        if let Some(acks) = self.0.acks.lock().get_mut(&id) {
            acks.writer = Some(changed.clone());
        }
        changed
    }

    /// Waits until a new body is durable where its entry would need it: on a quorum, and on the leader.
    pub(crate) async fn wait_for_copies(&self, id: MessageId) {
        let changed = self.follow_answers(id);
        while !self.is_durable_on_quorum(id) || !self.is_durable_on_leader(id) {
            changed.notified().await;
        }
    }

    pub(crate) fn forget_copies(&self, id: MessageId) {
        self.0.acks.lock().remove(&id);
    }

    fn is_durable_on_leader(&self, id: MessageId) -> bool {
        let leader = *self.0.leader.lock();
        let acks = self.0.acks.lock();
        acks.get(&id)
            .zip(leader)
            .is_some_and(|(acks, leader)| acks.holders.contains(&leader))
    }

    fn is_durable_on_quorum(&self, id: MessageId) -> bool {
        let acks = self.0.acks.lock();
        acks.get(&id).is_some_and(|it| self.is_quorum(&it.holders))
    }

    /// Whether the members that have refused the body leave no quorum.
    fn is_refused(&self, id: MessageId) -> bool {
        let voters: BTreeSet<u64> = self.0.voters.borrow().iter().flatten().copied().collect();
        let acks = self.0.acks.lock();
        let refusers = acks.get(&id).map(|it| &it.refusers);
        refusers.is_some_and(|it| !it.is_empty() && !self.is_quorum(&(&voters - it)))
    }

    /// The lane that is sending a large body to the leader, unless the leader has answered.
    fn lane_to_leader(&self, id: MessageId) -> Option<Arc<Lane>> {
        let leader = (*self.0.leader.lock())?;
        let lane = self.0.outbound.lock().get(&leader)?.large.clone();
        let has_answer = |it: &Acks| it.holders.contains(&leader) || it.refusers.contains(&leader);
        let is_answered = self.0.acks.lock().get(&id).is_none_or(has_answer);
        (!is_answered && lane.is_sending(id) && !mutant("leader-gets-bodies-late")).then_some(lane)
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
    /// Adds data to the body. The writer waits for no peer: each peer gets the body at its own speed.
    pub fn write(&mut self, data: Bytes) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or_else(ended)?;
        self.bodies.0.store.make_room()?;
        let offsets = (self.len - self.len % PIECE_BYTES as u64..).step_by(PIECE_BYTES);
        self.len += data.len() as u64;
        for (chunk, offset) in writer.write(data)?.iter().zip(offsets) {
            self.offer(offset, chunk, None);
        }
        Ok(())
    }

    fn is_large(&self) -> bool {
        lane_of(self.len) == wire::BodyLane::Large
    }

    fn offer(&self, offset: u64, chunk: &Bytes, end: Option<&wire::BodyEnd>) {
        for target in &self.targets {
            target.large.offer(self.id, offset, chunk, end.cloned());
        }
    }

    /// Ends the body. On return it is on this disk, and is durable no later than its entry. A large one is on a quorum.
    pub fn finish(mut self) -> BoxFuture<'static, io::Result<BodyRef>> {
        Box::pin(async move {
            let mut writer = self.writer.take().ok_or_else(ended)?;
            let id = self.id;
            let len = self.len;
            let digest = writer.digest();
            let tail = writer.tail();
            let (done, durable) = oneshot::channel();
            writer.finish_before_entry(len, digest, move |result| {
                let _gone = done.send(result);
            });
            self.send_end(
                tail,
                wire::BodyEnd {
                    len,
                    digest: Bytes::copy_from_slice(&digest),
                },
            );
            let Ok(flushed) = tokio::time::timeout(DISK_TIME_MAX, durable).await else {
                self.bodies.abandon(id);
                let why = "this node's disk does not answer; nothing was proposed";
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            };
            flushed.map_err(|_| io::Error::other("the body store stopped"))??;
            self.bodies.answered(id, self.bodies.0.me, true);
            if self.is_large()
                && let Err(error) = self.wait_for_peers().await
            {
                self.bodies.abandon(id);
                return Err(error);
            }
            Ok(BodyRef { id, len, digest })
        })
    }

    /// `data`: the bytes after the last whole chunk.
    fn send_end(&self, data: Bytes, end: wire::BodyEnd) {
        if self.is_large() {
            return self.offer(self.len - data.len() as u64, &data, Some(&end));
        }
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

    async fn wait_for_peers(&self) -> io::Result<()> {
        let began = Instant::now();
        let changed = self.bodies.follow_answers(self.id);
        self.wait_for_quorum(began, &changed).await?;
        self.wait_for_leader(began, &changed).await;
        Ok(())
    }

    /// Otherwise the message would wait at the leader's gate, and the other messages of its batch with it.
    async fn wait_for_leader(&self, began: Instant, changed: &Notify) {
        while let Some(lane) = self.bodies.lane_to_leader(self.id) {
            let last_progress = lane.progress(self.id).map_or(began, |at| at.max(began));
            let deadline = (last_progress + LEADER_SILENCE_MAX).min(began + QUORUM_TIME_MAX);
            if deadline <= Instant::now() {
                return self.bodies.timed_out("the leader's answer");
            }
            let _in_time = tokio::time::timeout_at(deadline, changed.notified()).await;
        }
    }

    async fn wait_for_quorum(&self, began: Instant, changed: &Notify) -> io::Result<()> {
        loop {
            if self.bodies.is_durable_on_quorum(self.id) {
                return Ok(());
            }
            if self.bodies.is_refused(self.id) {
                let why = "too many nodes have refused the body; nothing was proposed";
                return Err(io::Error::other(why));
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
            let _in_time = tokio::time::timeout_at(deadline, changed.notified()).await;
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
                target.large.release(self.id);
            }
        }
    }
}
