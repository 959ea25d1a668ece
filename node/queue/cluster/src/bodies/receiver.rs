//! Receives bodies from a peer, as a stream or as a fetch.

use std::collections::HashMap;
use std::future::ready;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_cluster_proto as wire;
use holdfast_mail::MessageId;
use holdfast_system::failpoint;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Status;

use super::writer::PIECE_BYTES;
use super::{ARRIVAL_STALL, Arrival, Bodies, storage};

/// Unfinished bodies from one peer. Each has 256 KiB in memory, 64 MiB together. If there are more, the one that
/// has not grown for the longest time is dropped. It is fetched if its entry arrives.
const OPEN_MAX: usize = 256;

/// An unfinished body without new data for this long is dropped. A peer that stops sending a body because this node is
/// too slow does not say so. This is longer than a sender of mail may be silent.
const OPEN_SILENCE_MAX: Duration = Duration::from_secs(15 * 60);

/// Complete bodies of one stream that may wait for their flush. Then the stream waits.
const UNFLUSHED_MAX: usize = 1024;

pub(super) struct Receiver {
    bodies: Bodies,
    token: u64,
    open: HashMap<MessageId, Open>,
}

/// A body that is not complete yet.
struct Open {
    writer: holdfast_storage::Writer,
    len: u64,
    touched: Instant,
}

pub(super) type Stored = oneshot::Receiver<io::Result<()>>;

fn already_stored() -> Stored {
    let (done, stored) = oneshot::channel();
    let _open = done.send(Ok(()));
    stored
}

impl Bodies {
    /// Stores the pieces of a peer's stream, and yields one answer for each complete body.
    pub(crate) fn receive<S: Stream<Item = wire::BodyPiece>>(
        &self,
        pieces: S,
    ) -> impl Stream<Item = wire::BodyStored> + use<S> {
        let mut receiver = Receiver::new(self.clone());
        // The first piece of a stream has no body: it only identifies the peer.
        let pieces = pieces.filter(|piece| ready(!piece.body.is_empty()));
        let answers = pieces.filter_map(move |piece| {
            let body = Bytes::copy_from_slice(&piece.body);
            let taken = receiver.take_streamed(piece).inspect_err(|status| {
                tracing::warn!("a body from a peer was refused: {}", status.message());
            });
            ready(taken.transpose().map(|taken| async move {
                let durable = match taken {
                    Ok(stored) => matches!(stored.await, Ok(Ok(()))),
                    Err(_) => false,
                };
                wire::BodyStored { body, durable }
            }))
        });
        answers.buffer_unordered(UNFLUSHED_MAX)
    }
}

impl Receiver {
    pub(super) fn new(bodies: Bodies) -> Self {
        static TOKENS: AtomicU64 = AtomicU64::new(1);
        let token = TOKENS.fetch_add(1, Ordering::Relaxed);
        Self {
            bodies,
            token,
            open: HashMap::new(),
        }
    }

    /// Does what [`Self::take`] does, for a body whose message may never be accepted, which is true of most messages in
    /// a flood. While the disk is nearly full, the body is skipped. If the message is accepted, the body is fetched
    /// with its entry.
    fn take_streamed(&mut self, piece: wire::BodyPiece) -> Result<Option<Stored>, Status> {
        if let (true, Some(id)) = (piece.first, MessageId::from_bytes(&piece.body)) {
            let newest = &self.bodies.0.newest;
            newest.fetch_max(id.at().0, Ordering::Relaxed);
        }
        // The following pieces belong to no open body, so they are skipped too.
        if piece.first && self.bodies.0.disk_space.is_low() {
            return Ok(None);
        }
        // A large body comes again if its acknowledgement was lost with the last stream.
        if let Some(id) = MessageId::from_bytes(&piece.body)
            && piece.end.is_some()
            && !piece.first
            && !self.open.contains_key(&id)
            && self.bodies.present(id).map_err(storage)?
        {
            return Ok(Some(already_stored()));
        }
        self.take(piece)
    }

    /// Takes one piece. After the last piece of a body it returns `Some`, which resolves when the body is durable.
    pub(super) fn take(&mut self, piece: wire::BodyPiece) -> Result<Option<Stored>, Status> {
        let id = MessageId::from_bytes(&piece.body)
            .ok_or_else(|| Status::invalid_argument("a body's id has 16 bytes"))?;
        if piece.abandoned {
            // The body is complete, or pieces of it are on the disk.
            let has_pieces = |open: &Open| open.len >= PIECE_BYTES as u64;
            if self.open.get(&id).is_none_or(has_pieces) {
                self.bodies.release(id);
            }
            self.drop_body(id);
            return Ok(None);
        }
        let inner = self.bodies.0.clone();
        if piece.first {
            if self.bodies.present(id).map_err(storage)? {
                // The body was sent again. The copy on this disk is complete, so it stays.
                self.drop_body(id);
                return Ok(piece.end.map(|_| already_stored()));
            }
            let mut arrivals = inner.arrivals.lock();
            let busy = arrivals.get(&id).is_some_and(|other| {
                other.writer != self.token && other.touched.elapsed() < ARRIVAL_STALL
            });
            if busy {
                return Ok(None);
            }
            arrivals.insert(
                id,
                Arrival {
                    writer: self.token,
                    touched: Instant::now(),
                },
            );
            drop(arrivals);
            self.make_room(Instant::now());
            let open = Open {
                writer: inner.store.begin(id),
                len: 0,
                touched: Instant::now(),
            };
            self.open.insert(id, open);
        } else {
            let mut arrivals = inner.arrivals.lock();
            match arrivals.get_mut(&id) {
                Some(arrival) if arrival.writer == self.token => arrival.touched = Instant::now(),
                // Another stream writes this body now, or it began before a restart.
                _ => {
                    drop(arrivals);
                    self.open.remove(&id);
                    return Ok(None);
                }
            }
        }
        let Some(open) = self.open.get_mut(&id) else {
            return Ok(None);
        };
        open.touched = Instant::now();
        if !piece.data.is_empty() {
            open.writer.write(&piece.data).map_err(storage)?;
            open.len += piece.data.len() as u64;
        }
        let Some(end) = piece.end else {
            return Ok(None);
        };
        let Some(Open {
            mut writer, len, ..
        }) = self.open.remove(&id)
        else {
            return Ok(None);
        };
        let digest = writer.digest();
        if len != end.len || digest[..] != end.digest[..] {
            inner.arrivals.lock().remove(&id);
            return Err(Status::data_loss(format!(
                "the body of {id} was damaged in transit"
            )));
        }
        let (done, stored) = oneshot::channel();
        let arrived = self.bodies.on_arrival(id);
        writer.finish(len, digest, move |result| {
            if result.is_ok() {
                failpoint::reach("peer-body-stored");
                arrived();
            }
            let _gone = done.send(result);
        });
        Ok(Some(stored))
    }

    /// Drops unfinished bodies that no longer grow, to make room for a new one.
    fn make_room(&mut self, now: Instant) {
        while let Some((id, touched)) = self
            .open
            .iter()
            .map(|(id, open)| (*id, open.touched))
            .min_by_key(|(id, touched)| (*touched, *id))
            && (self.open.len() >= OPEN_MAX || now.duration_since(touched) >= OPEN_SILENCE_MAX)
        {
            self.drop_body(id);
        }
    }

    /// The received bytes of an unfinished body.
    pub(super) fn has(&self, id: MessageId) -> u64 {
        self.open.get(&id).map_or(0, |open| open.len)
    }

    pub(super) fn drop_body(&mut self, id: MessageId) {
        self.open.remove(&id);
        self.end_arrival(id);
    }

    /// Another stream may write the body by now, because it had stopped growing. That stream's arrival stays.
    fn end_arrival(&self, id: MessageId) {
        let mut arrivals = self.bodies.0.arrivals.lock();
        if arrivals.get(&id).is_some_and(|it| it.writer == self.token) {
            arrivals.remove(&id);
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.open.keys().for_each(|id| self.end_arrival(*id));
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

        /// A peer begins `count` bodies. Returns how many of them are open and arriving, now and a day later, after
        /// another one has begun.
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
                (receiver.open.len(), self.0.arrivals.lock().len())
            };
            let mut at_once = (0, 0);
            for number in 0..count {
                at_once = begin(&mut receiver, number);
            }
            receiver.make_room(Instant::now() + OPEN_SILENCE_MAX);
            [at_once, begin(&mut receiver, count)]
        }
    }
}
