//! Receives bodies from a peer, as a stream or as a fetch.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::MessageId;
use holdfast_system::failpoint;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;

use super::arrivals::Progress;
use super::writer::PIECE_BYTES;
use super::{Bodies, storage};

/// Unfinished bodies from one peer that have a part of a chunk in memory, 64 MiB together. If there are more, the one
/// that has not grown for the longest time is dropped. It is fetched if its entry arrives.
///
/// A lane sends whole chunks, which go to the disk at once. Such a body takes 2 kB, and only the peer's
/// `limits.connections_max` limits their number. A lower limit here would fail senders that the peer has admitted.
const BUFFERING_MAX: usize = 256;

/// An unfinished body without new data for this long is dropped. This is longer than a sender of mail may be silent.
const OPEN_SILENCE_MAX: Duration = Duration::from_secs(15 * 60);

pub(super) struct Receiver {
    bodies: Bodies,
    token: u64,
    lane: wire::BodyLane,
    open: BTreeMap<MessageId, Open>,
    /// The progress of a lane. It brings all its open bodies in turn, so each piece counts for all of them.
    shared_progress: Option<Progress>,
}

/// A body that is not complete yet.
struct Open {
    writer: holdfast_storage::Writer,
    len: u64,
    touched: Instant,
}

impl Open {
    fn is_buffering(&self) -> bool {
        !self.len.is_multiple_of(PIECE_BYTES as u64)
    }
}

pub(super) type Stored = oneshot::Receiver<io::Result<()>>;

fn at_once(result: io::Result<()>) -> Stored {
    let (done, stored) = oneshot::channel();
    let _open = done.send(result);
    stored
}

impl Receiver {
    pub(super) fn new(bodies: Bodies) -> Self {
        static TOKENS: AtomicU64 = AtomicU64::new(1);
        let token = TOKENS.fetch_add(1, Ordering::Relaxed);
        Self {
            bodies,
            token,
            open: BTreeMap::new(),
            shared_progress: None,
            lane: wire::BodyLane::Unspecified,
        }
    }

    pub(super) fn of_lane(bodies: Bodies, lane: wire::BodyLane) -> Self {
        let mut receiver = Self::new(bodies);
        receiver.lane = lane;
        receiver.shared_progress = Some(Progress::now());
        receiver
    }

    /// Does what [`Self::take`] does, for a body whose message may never be accepted, which is true of most messages in
    /// a flood. While the disk is nearly full, the body is skipped. If the message is accepted, the body is fetched
    /// with its entry. A skipped body gets an answer too, because its writer may wait for this node.
    pub(super) fn take_streamed(
        &mut self,
        piece: wire::BodyPiece,
    ) -> Result<Option<Stored>, Status> {
        if let Some(progress) = &self.shared_progress {
            progress.touch();
        }
        // The first piece of a stream has no body, and neither has a marker.
        if piece.body.is_empty() {
            return Ok(None);
        }
        let skipped = || at_once(Err(io::Error::other("the body was skipped")));
        if piece.first && self.bodies.0.disk_space.is_low() {
            // The following pieces belong to no open body, so they are skipped too.
            if let Some(id) = MessageId::from_bytes(&piece.body) {
                self.drop_body(id);
            }
            return Ok(Some(skipped()));
        }
        // A large body comes again if its acknowledgement was lost with the last stream.
        if let Some(id) = MessageId::from_bytes(&piece.body)
            && piece.end.is_some()
            && !piece.first
            && !self.open.contains_key(&id)
            && self.bodies.present(id).map_err(storage)?
        {
            return Ok(Some(at_once(Ok(()))));
        }
        let is_last = piece.end.is_some();
        Ok(self.take(piece)?.or_else(|| is_last.then(skipped)))
    }

    /// Takes one piece. After the last piece of a body it returns `Some`, which resolves when the body is stored.
    pub(super) fn take(&mut self, piece: wire::BodyPiece) -> Result<Option<Stored>, Status> {
        let id = MessageId::from_bytes(&piece.body)
            .ok_or_else(|| Status::invalid_argument("a body's id has 16 bytes"))?;
        if piece.abandoned {
            // The body is complete, or pieces of it are on the disk.
            let has_pieces = |open: &Open| open.len >= PIECE_BYTES as u64;
            if self.open.get(&id).is_none_or(has_pieces) {
                self.bodies.release(id);
            }
        }
        if piece.abandoned || piece.withdrawn {
            self.drop_body(id);
            return Ok(None);
        }
        self.write(id, piece).inspect_err(|_| self.drop_body(id))
    }

    fn write(&mut self, id: MessageId, piece: wire::BodyPiece) -> Result<Option<Stored>, Status> {
        if piece.first {
            if self.may_be_here(id) && self.bodies.present(id).map_err(storage)? {
                // The body was sent again. The copy on this disk is complete, so it stays.
                self.drop_body(id);
                return Ok(piece.end.map(|_| at_once(Ok(()))));
            }
            self.begin(id);
        }
        // Another stream may write this body now, or it began before a restart.
        let open = self.open.remove(&id);
        let Some(mut open) = open.filter(|_| self.bodies.0.arrivals.touch(id, self.token)) else {
            return Ok(None);
        };
        open.touched = Instant::now();
        open.len += piece.data.len() as u64;
        open.writer.write(piece.data).map_err(storage)?;
        if let Some(end) = piece.end {
            return self.finish(id, open, &end).map(Some);
        }
        if open.is_buffering() {
            self.make_buffer_room();
        }
        self.open.insert(id, open);
        Ok(None)
    }

    /// A small body is pushed only once, when it is new. So it is here only if a fetch has just brought it, and the store
    /// knows that without reading the disk.
    fn may_be_here(&self, id: MessageId) -> bool {
        self.lane != wire::BodyLane::Small
            || self.bodies.0.store.has_arrived_within(id, Duration::MAX)
    }

    /// Opens the body, unless another stream is bringing it.
    fn begin(&mut self, id: MessageId) {
        self.open.remove(&id);
        let progress = self.shared_progress.clone().unwrap_or_else(Progress::now);
        if self.bodies.0.arrivals.begin(id, self.token, progress) {
            let touched = Instant::now();
            self.drop_silent(touched);
            let writer = self.bodies.0.store.begin(id);
            self.open.insert(
                id,
                Open {
                    writer,
                    len: 0,
                    touched,
                },
            );
        }
    }

    fn finish(&self, id: MessageId, mut open: Open, end: &wire::BodyEnd) -> Result<Stored, Status> {
        let digest = open.writer.digest();
        if open.len != end.len || digest[..] != end.digest[..] {
            return Err(Status::data_loss(format!(
                "the body of {id} was damaged in transit"
            )));
        }
        let (done, stored) = oneshot::channel();
        let arrived = self.bodies.on_arrival(id);
        let arrivals = self.bodies.0.arrivals.clone();
        let token = self.token;
        let done = move |result: io::Result<()>| {
            if result.is_ok() {
                failpoint::reach("peer-body-stored");
                arrived();
            } else {
                arrivals.abort(id, token);
            }
            let _gone = done.send(result);
        };
        // Only a small new body is sure to be followed by its entry, and has no writer that waits for the answer.
        if self.lane == wire::BodyLane::Small && !self.bodies.lacks(id) {
            open.writer.finish_before_entry(open.len, digest, done);
        } else {
            open.writer.finish(open.len, digest, done);
        }
        Ok(stored)
    }

    /// Drops unfinished bodies that no longer grow.
    fn drop_silent(&mut self, now: Instant) {
        let is_silent = |_: &MessageId, open: &mut Open| now >= open.touched + OPEN_SILENCE_MAX;
        for (id, _) in self.open.extract_if(.., is_silent) {
            self.bodies.0.arrivals.abort(id, self.token);
        }
    }

    fn make_buffer_room(&mut self) {
        let buffering = self.open.iter().filter(|(_, open)| open.is_buffering());
        if buffering.clone().count() >= BUFFERING_MAX
            && let Some((&oldest, _)) = buffering.min_by_key(|(_, open)| open.touched)
        {
            self.drop_body(oldest);
        }
    }

    /// The received bytes of an unfinished body.
    pub(super) fn has(&self, id: MessageId) -> u64 {
        self.open.get(&id).map_or(0, |open| open.len)
    }

    pub(super) fn drop_body(&mut self, id: MessageId) {
        self.open.remove(&id);
        self.bodies.0.arrivals.abort(id, self.token);
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        for id in self.open.keys() {
            self.bodies.0.arrivals.abort(*id, self.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use bytes::Bytes;

    use super::super::deletion::abandoned;
    use super::*;
    use crate::tests::Alone;

    fn whole(id: MessageId, content: &'static [u8]) -> wire::BodyPiece {
        wire::BodyPiece {
            body: Bytes::copy_from_slice(&id.to_bytes()),
            first: true,
            data: Bytes::from_static(content),
            end: Some(wire::BodyEnd {
                len: content.len() as u64,
                digest: Bytes::copy_from_slice(blake3::hash(content).as_bytes()),
            }),
            ..wire::BodyPiece::default()
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_body_that_waits_for_its_flush_keeps_no_store_open() {
        let alone = Alone::start().await;
        let node = &alone.replica.bodies().0;
        let bodies = Bodies::new(
            node.me,
            node.store.clone(),
            node.state.clone(),
            node.peers.clone(),
            node.voters.clone(),
            node.disk_space.clone(),
        );
        let id = |number: u64| MessageId::new(crate::now(), number.into());
        let (flush_ends, held) = mpsc::channel::<()>();
        let mut earlier = bodies.store().begin(id(1));
        let digest = earlier.digest();
        earlier.finish(0, digest, move |_| held.recv().unwrap_or_default());

        let taken = Receiver::new(bodies.clone()).take(whole(id(2), b"a body"));
        assert_eq!(Arc::strong_count(&bodies.0), 1);
        drop((bodies, flush_ends));
        assert!(matches!(taken.unwrap().unwrap().await, Ok(Ok(()))));
        alone.close().await;
    }

    impl Bodies {
        /// Receives a complete body, as a stream or as a fetch. Returns whether it was stored.
        pub(crate) async fn bring(
            &self,
            id: MessageId,
            content: &'static [u8],
            fetched: bool,
        ) -> bool {
            let piece = whole(id, content);
            let mut receiver = Receiver::new(self.clone());
            let taken = if fetched {
                receiver.take(piece)
            } else {
                receiver.take_streamed(piece)
            };
            match taken {
                Ok(Some(stored)) => matches!(stored.await, Ok(Ok(()))),
                _ => false,
            }
        }

        /// A peer abandons a body. Returns whether this node deletes it soon.
        pub(crate) fn hear_abandoned(&self, id: MessageId) -> bool {
            let taken = Receiver::new(self.clone()).take(abandoned(id));
            matches!(taken, Ok(None)) && self.is_released(id)
        }

        /// Whether this node deletes a body soon.
        pub(crate) fn is_released(&self, id: MessageId) -> bool {
            let released = self.0.released.lock();
            released.iter().any(|(_, released)| *released == id)
        }

        /// A peer begins `count` bodies, each with a few bytes. Returns how many of them are open and arriving, now
        /// and a day later, after another one has begun.
        pub(crate) fn begin_many(&self, count: u64) -> [(usize, usize); 2] {
            let mut receiver = Receiver::new(self.clone());
            let begin = |receiver: &mut Receiver, number: u64| {
                let id = MessageId::new(crate::now(), number.into());
                let piece = wire::BodyPiece {
                    body: Bytes::copy_from_slice(&id.to_bytes()),
                    first: true,
                    data: Bytes::from_static(b"and then silence"),
                    ..wire::BodyPiece::default()
                };
                assert!(matches!(receiver.take(piece), Ok(None)));
                (receiver.open.len(), self.0.arrivals.ids().len())
            };
            let mut at_once = (0, 0);
            for number in 0..count {
                at_once = begin(&mut receiver, number);
            }
            receiver.drop_silent(Instant::now() + OPEN_SILENCE_MAX);
            [at_once, begin(&mut receiver, count)]
        }
    }
}
