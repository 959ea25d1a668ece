//! A lane is the send queue of one stream of new bodies to a peer. No writer waits for a lane.
//!
//! A small body is one piece, and waits here in memory. If the queue is full, the body is skipped, and the peer fetches
//! it when its entry arrives. A large body waits on the disk, and its chunks stay in memory while there is room.
//!
//! Complete bodies go before those that still grow, because only their senders wait. The pieces are in turn from the
//! body that was complete first, and from the one with the fewest bytes left. So bodies of one size go in their order,
//! and neither a huge body nor many shorter ones can take more than half of the stream from the other kind.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_mail::{MessageId, mutant};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::bulk::id_to_wire;
use super::writer::PIECE_BYTES;

/// The limit of the queue: about what a gigabit link with a round trip of 100 ms has in transit.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// The memory that a piece needs beside its data.
const PIECE_OVERHEAD_BYTES: usize = 256;

/// Large bodies are still sent although a quorum has them, until so many of their bytes wait. A peer that is further
/// behind fetches the others, perhaps over a better link.
const LATE_BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Lane {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The stream that takes the pieces. `None`: there is no connection.
    stream: Option<StreamId>,
    streams: u64,
    queued: VecDeque<wire::BodyPiece>,
    queued_bytes: usize,
    transfers: BTreeMap<MessageId, Transfer>,
    /// How many large bodies have become complete.
    completed: u64,
    is_turn_of_shortest: bool,
    /// When the stream last took a piece of a large body.
    last_progress: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StreamId(u64);

/// The progress of sending one large body.
#[derive(Default)]
struct Transfer {
    /// The bytes on the disk, and those of them that this stream has taken.
    stored: u64,
    sent: u64,
    /// Unsent chunks that need not be read from the disk, by their offset.
    cached: BTreeMap<u64, Bytes>,
    end: Option<wire::BodyEnd>,
    /// The body's place among the complete ones.
    place: u64,
    /// This stream has taken a first piece, so the peer expects the rest.
    is_announced: bool,
    /// When the stream took the last piece.
    ended: Option<Instant>,
    /// The body's writer no longer waits for the peer.
    is_late: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Next {
    pub(super) piece: wire::BodyPiece,
    /// The body, and the offset of the chunk that is the piece's data. `None`: the piece has its data.
    pub(super) chunk: Option<(MessageId, u64)>,
}

fn size(piece: &wire::BodyPiece) -> usize {
    PIECE_OVERHEAD_BYTES + piece.data.len()
}

pub(super) fn withdrawn(id: MessageId) -> wire::BodyPiece {
    wire::BodyPiece {
        body: id_to_wire(&id),
        withdrawn: true,
        ..wire::BodyPiece::default()
    }
}

impl Lane {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    pub(super) fn open(&self) -> StreamId {
        self.change(|state| {
            state.streams += 1;
            *state.stream.insert(StreamId(state.streams))
        })
    }

    /// The stream has broken. The next stream resends each large body whose writer still waits.
    pub(super) fn close(&self) {
        self.change(|state| {
            state.stream = None;
            state.queued_bytes = 0;
            state.queued.clear();
            let is_awaited = |it: &Transfer| !it.is_late && !mutant("large-body-is-sent-once");
            state.transfers.retain(|_, transfer| is_awaited(transfer));
            for transfer in state.transfers.values_mut() {
                transfer.sent = 0;
                transfer.is_announced = false;
                transfer.ended = None;
            }
        });
    }

    /// Sends the piece, if there is a connection and room for it.
    pub(super) fn push(&self, piece: wire::BodyPiece) {
        self.change(|state| {
            if state.stream.is_some() && state.queued_bytes + size(&piece) <= QUEUED_BYTES_MAX {
                state.enqueue(piece);
            }
        });
    }

    /// Sends a marker. A late body that has not begun is announced before it, with an empty first piece.
    pub(super) fn mark(&self, marker: u64) {
        self.change(|state| {
            let mut pieces = Vec::new();
            for (id, transfer) in &mut state.transfers {
                if transfer.is_late && !transfer.is_announced {
                    transfer.is_announced = true;
                    pieces.push(wire::BodyPiece {
                        body: id_to_wire(id),
                        first: true,
                        ..wire::BodyPiece::default()
                    });
                }
            }
            pieces.push(wire::BodyPiece {
                marker,
                ..wire::BodyPiece::default()
            });
            pieces.into_iter().for_each(|piece| state.enqueue(piece));
        });
    }

    /// Records that a large body is on the disk up to the end of this chunk. Only the last chunk may be short or empty.
    pub(super) fn offer(
        &self,
        id: MessageId,
        offset: u64,
        chunk: &Bytes,
        end: Option<wire::BodyEnd>,
    ) {
        self.change(|state| {
            let cached: usize = state.transfers.values().map(|it| it.cached.len()).sum();
            let transfer = state.transfers.entry(id).or_default();
            transfer.stored = offset + chunk.len() as u64;
            if state.stream.is_some() && cached * PIECE_BYTES < QUEUED_BYTES_MAX {
                transfer.cached.insert(offset, chunk.clone());
            }
            if end.is_some() {
                state.completed += 1;
                transfer.place = state.completed;
                transfer.end = end;
            }
        });
    }

    /// The writer no longer waits for this peer. The body is still sent, unless the peer is far behind.
    pub(super) fn release(&self, id: MessageId) {
        self.change(|state| {
            let late = state.transfers.values().filter(|it| it.is_late);
            let late_bytes: u64 = late.map(|it| it.left().max(PIECE_BYTES as u64)).sum();
            let has_room = state.stream.is_some() && late_bytes < LATE_BYTES_MAX;
            match state.transfers.get_mut(&id) {
                Some(transfer) if transfer.ended.is_some() => {
                    state.transfers.remove(&id);
                }
                Some(transfer) if has_room => transfer.is_late = true,
                _ => {
                    state.cancel(id, withdrawn(id));
                }
            }
        });
    }

    /// Sends no more of the body. If the peer knows of the body, it gets `notice`, and this returns true.
    pub(super) fn cancel(&self, id: MessageId, notice: wire::BodyPiece) -> bool {
        self.change(|state| state.cancel(id, notice))
    }

    pub(super) fn is_sending(&self, id: MessageId) -> bool {
        let state = self.state.lock();
        state.stream.is_some() && state.transfers.contains_key(&id)
    }

    /// When the body last made progress: its end was sent, or the stream took a piece of any large body.
    pub(super) fn progress(&self, id: MessageId) -> Option<Instant> {
        let state = self.state.lock();
        state.transfers.get(&id)?.ended.or(state.last_progress)
    }

    /// Waits for the next piece. `None`: this stream is over.
    pub(super) async fn next(&self, stream: StreamId) -> Option<Next> {
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.state.lock();
                if state.stream != Some(stream) {
                    return None;
                }
                if let Some(next) = state.next() {
                    return Some(next);
                }
            }
            changed.await;
        }
    }
}

impl State {
    fn enqueue(&mut self, piece: wire::BodyPiece) {
        self.queued_bytes += size(&piece);
        self.queued.push_back(piece);
    }

    fn cancel(&mut self, id: MessageId, notice: wire::BodyPiece) -> bool {
        let is_announced = self.transfers.remove(&id).is_some_and(|it| it.is_announced);
        if is_announced && !mutant("withdrawal-is-silent") {
            self.enqueue(notice);
        }
        is_announced
    }

    /// The large body whose turn it is.
    fn choose(&self) -> Option<MessageId> {
        let mut ready = self.transfers.iter().filter(|(_, it)| it.has_more());
        let complete = ready.clone().filter(|(_, it)| it.end.is_some());
        let chosen = if mutant("growing-bodies-go-first") {
            ready.clone().min_by_key(|(_, it)| it.stored)
        } else if self.is_turn_of_shortest {
            // Counted in pieces, so that a few bytes less do not change the order.
            complete.min_by_key(|(_, it)| (it.left().div_ceil(PIECE_BYTES as u64), it.place))
        } else {
            complete.min_by_key(|(_, it)| it.place)
        };
        chosen.or_else(|| ready.next()).map(|(id, _)| *id)
    }

    fn next(&mut self) -> Option<Next> {
        if let Some(piece) = self.queued.pop_front() {
            self.queued_bytes -= size(&piece);
            return Some(Next { piece, chunk: None });
        }
        let id = self.choose()?;
        self.is_turn_of_shortest = !self.is_turn_of_shortest;
        let transfer = self.transfers.get_mut(&id)?;
        transfer.is_announced = true;
        let now = Instant::now();
        let offset = transfer.sent;
        transfer.sent = transfer.stored.min(offset + PIECE_BYTES as u64);
        let is_last = transfer.sent == transfer.stored && transfer.end.is_some();
        let cached = transfer.cached.remove(&offset);
        let is_on_disk = cached.is_none() && offset < transfer.sent;
        let next = Next {
            piece: wire::BodyPiece {
                body: id_to_wire(&id),
                data: cached.unwrap_or_default(),
                first: offset == 0,
                end: transfer.end.clone().filter(|_| is_last),
                ..wire::BodyPiece::default()
            },
            chunk: is_on_disk.then_some((id, offset)),
        };
        transfer.ended = is_last.then_some(now);
        if is_last && transfer.is_late {
            self.transfers.remove(&id);
        }
        self.last_progress = Some(now);
        Some(next)
    }
}

impl Transfer {
    fn left(&self) -> u64 {
        self.stored - self.sent
    }

    fn has_more(&self) -> bool {
        self.ended.is_none() && (self.sent < self.stored || self.end.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Lane {
        let lane = Lane::default();
        lane.open();
        lane
    }

    /// Offers the chunks with these numbers. Each is filled with its number.
    fn grow(lane: &Lane, id: u128, chunks: std::ops::Range<u8>) {
        for number in chunks {
            let offset = u64::from(number) * PIECE_BYTES as u64;
            lane.offer(
                MessageId(id),
                offset,
                &vec![number; PIECE_BYTES].into(),
                None,
            );
        }
    }

    fn end(lane: &Lane, id: u128, chunks: u8) {
        let len = u64::from(chunks) * PIECE_BYTES as u64;
        lane.offer(
            MessageId(id),
            len,
            &Bytes::new(),
            Some(wire::BodyEnd::default()),
        );
    }

    fn whole(lane: &Lane, id: u128, chunks: u8) {
        grow(lane, id, 0..chunks);
        end(lane, id, chunks);
    }

    /// The next pieces: the body, the number of the chunk, and `end` for the last one.
    fn take(lane: &Lane, count: usize) -> Vec<String> {
        let describe = |Next { piece, chunk }| {
            let Some(MessageId(id)) = MessageId::from_bytes(&piece.body) else {
                return format!("marker {}", piece.marker);
            };
            let what = match (chunk, piece.data.first()) {
                (Some((_, at)), _) => format!(" disk {}", at / PIECE_BYTES as u64),
                (None, Some(number)) => format!(" {number}"),
                _ if piece.first => " announced".to_owned(),
                _ if piece.withdrawn => " withdrawn".to_owned(),
                _ => String::new(),
            };
            let end = piece.end.map_or("", |_| " end");
            format!("{id}:{what}{end}")
        };
        let pieces = std::iter::from_fn(|| lane.state.lock().next());
        pieces.take(count).map(describe).collect()
    }

    #[test]
    fn complete_bodies_go_in_their_order_and_before_those_that_grow() {
        let lane = open();
        grow(&lane, 1, 0..1);
        whole(&lane, 3, 2);
        whole(&lane, 2, 2);
        assert_eq!(
            take(&lane, 9),
            ["3: 0", "3: 1 end", "2: 0", "2: 1 end", "1: 0"]
        );
        end(&lane, 1, 1);
        assert_eq!(take(&lane, 9), ["1: end"]);
    }

    #[test]
    fn a_huge_body_and_shorter_ones_share_the_stream() {
        let lane = open();
        whole(&lane, 1, 50);
        whole(&lane, 2, 2);
        whole(&lane, 3, 2);
        assert_eq!(
            take(&lane, 6),
            ["1: 0", "2: 0", "1: 1", "2: 1 end", "1: 2", "3: 0"]
        );
    }

    #[test]
    fn a_marker_follows_the_news_of_each_proposed_body() {
        let lane = open();
        whole(&lane, 1, 2);
        assert_eq!(take(&lane, 1), ["1: 0"]);
        whole(&lane, 2, 64);
        whole(&lane, 3, 2);
        for id in [2, 1, 3] {
            lane.release(MessageId(id));
        }
        lane.mark(7);
        assert_eq!(
            take(&lane, 4),
            ["1: withdrawn", "2: announced", "marker 7", "2: 0"]
        );
    }

    #[test]
    fn after_a_broken_stream_the_bodies_that_writers_wait_for_begin_again() {
        let lane = open();
        whole(&lane, 1, 2);
        whole(&lane, 2, 9);
        assert_eq!(take(&lane, 3), ["1: 0", "1: 1 end", "2: 0"]);
        lane.release(MessageId(2));
        lane.close();
        lane.open();
        assert_eq!(take(&lane, 9), ["1: disk 0", "1: disk 1 end"]);
    }

    #[test]
    fn a_peer_that_is_slow_for_ever_takes_a_bounded_memory() {
        let lane = open();
        for id in 0..1000 {
            whole(&lane, id, 9);
            take(&lane, 1);
            lane.release(MessageId(id));
        }
        let data = Bytes::from(vec![0; 100_000]);
        for _ in 0..1000 {
            lane.push(wire::BodyPiece {
                data: data.clone(),
                ..wire::BodyPiece::default()
            });
        }
        let state = lane.state.lock();
        let cached: usize = state.transfers.values().map(|it| it.cached.len()).sum();
        assert!(state.transfers.len() <= 9);
        assert!(cached * PIECE_BYTES <= QUEUED_BYTES_MAX);
        assert!(state.queued.len() * data.len() <= QUEUED_BYTES_MAX);
    }
}
