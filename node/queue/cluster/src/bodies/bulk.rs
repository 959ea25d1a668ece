//! Fetches many bodies at the speed of the link: a thousand in one stream, and several streams at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use holdfast_cluster_proto as wire;
use holdfast_mail::{BodyRef, MessageId};
use holdfast_system::blocking;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::fetch::SILENCE_MAX;
use super::receiver::{Receiver, Stored};
use super::{Bodies, storage};

pub(super) const STREAM_BODIES_MAX: usize = 1024;

/// The bodies that a caller should ask for at once. With a round trip of 160 ms, that is 25,000 a second.
pub(crate) const BULK_BODIES: usize = 4 * STREAM_BODIES_MAX;

/// The most pieces that are written in one call on a blocking thread.
const STEP_PIECES: usize = 16;

/// Bodies by id, each with its length and digest if a row or an entry has them.
pub(super) type WantedBodies = BTreeMap<MessageId, Option<BodyRef>>;

/// Writes the bodies of one stream to the disk.
struct Intake {
    receiver: Receiver,
    wanted: Arc<WantedBodies>,
    /// The body of the last piece.
    last: Option<MessageId>,
    /// The bodies that the peer has sent to their end.
    sent: BTreeSet<MessageId>,
    flushes: Vec<Stored>,
}

impl Bodies {
    /// Fetches those of the bodies that `source` has. Returns the ones that it has no good copy of.
    pub(super) async fn fetch_many(
        &self,
        source: u64,
        wanted: &WantedBodies,
    ) -> Result<BTreeSet<MessageId>, Status> {
        let ids: Vec<MessageId> = wanted.keys().copied().collect();
        let wanted = Arc::new(wanted.clone());
        let streams = ids.chunks(STREAM_BODIES_MAX);
        let streams = streams.map(|ids| self.pull_many(source, ids, &wanted));
        let sent: BTreeSet<MessageId> =
            try_join_all(streams).await?.into_iter().flatten().collect();
        Ok(ids.into_iter().filter(|id| !sent.contains(id)).collect())
    }

    /// Returns the bodies that the peer has sent.
    async fn pull_many(
        &self,
        source: u64,
        ids: &[MessageId],
        wanted: &Arc<WantedBodies>,
    ) -> Result<BTreeSet<MessageId>, Status> {
        let request = wire::PullManyRequest {
            envelope: self.0.peers.envelope(source),
            bodies: ids.iter().map(id_to_wire).collect(),
        };
        let mut client = self.client(source)?;
        let asked = timeout(SILENCE_MAX, client.pull_many(request)).await;
        let pieces = asked.map_err(silent)??.into_inner();
        self.take_all(pieces, wanted).await
    }

    /// Hashes and looks up the bodies on a blocking thread, so that consensus goes on meanwhile.
    async fn take_all(
        &self,
        pieces: Streaming<wire::BodyPiece>,
        wanted: &Arc<WantedBodies>,
    ) -> Result<BTreeSet<MessageId>, Status> {
        let mut intake = Intake {
            receiver: Receiver::new(self.clone()),
            wanted: Arc::clone(wanted),
            last: None,
            sent: BTreeSet::new(),
            flushes: Vec::new(),
        };
        let mut pieces = pieces.ready_chunks(STEP_PIECES);
        while let Some(step) = timeout(SILENCE_MAX, pieces.next()).await.map_err(silent)? {
            if self.is_disk_full() {
                return Err(Status::resource_exhausted("the disk of this node is full"));
            }
            self.0.store.wait_for_room().await;
            let take = move || {
                let taken = step.into_iter().try_for_each(|piece| intake.take(piece?));
                taken.map(|()| intake)
            };
            intake = blocking(take).await.map_err(storage)??;
        }
        for flush in intake.flushes {
            flush.await.map_err(storage)?.map_err(storage)?;
        }
        Ok(intake.sent)
    }
}

impl Intake {
    fn take(&mut self, piece: wire::BodyPiece) -> Result<(), Status> {
        let id = MessageId::from_bytes(&piece.body).filter(|_| !piece.abandoned);
        let Some((id, expected)) = id.and_then(|id| Some((id, *self.wanted.get(&id)?))) else {
            return Err(Status::internal("it sends a body that was not asked for"));
        };
        // If the previous body has not ended, the peer could not read it. Drop its beginning.
        if let Some(last) = self.last.replace(id).filter(|last| *last != id) {
            self.receiver.drop_body(last);
        }
        if let Some(end) = &piece.end {
            if expected.is_some_and(|it| it.len != end.len || it.digest[..] != end.digest[..]) {
                self.receiver.drop_body(id);
                return Ok(());
            }
            self.sent.insert(id);
        }
        self.flushes.extend(self.receiver.take(piece)?);
        Ok(())
    }
}

pub(super) fn id_to_wire(id: &MessageId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}

fn silent(_: tokio::time::error::Elapsed) -> Status {
    Status::unavailable("it sends no data")
}
