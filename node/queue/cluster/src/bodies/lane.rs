//! A lane is the send queue of one stream of new bodies to a peer. No writer waits for a lane.
//!
//! A small body is one piece, and waits here in memory. If the queue is full, the body is skipped, and the peer fetches
//! it when its entry arrives. A large body waits on the disk, and the lane knows only how much of it is sent. The
//! smallest large body goes first.

use std::collections::{BTreeMap, VecDeque};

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

/// How many large bodies are still sent although a quorum has them. A peer that is further behind fetches the others.
const LATE_TRANSFERS_MAX: usize = 4;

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
    end: Option<wire::BodyEnd>,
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
                transfer.ended = None;
            }
        });
    }

    /// Sends the piece, if there is a connection and room for it.
    pub(super) fn push(&self, piece: wire::BodyPiece) {
        self.change(|state| {
            if state.stream.is_some() && state.queued_bytes + size(&piece) <= QUEUED_BYTES_MAX {
                state.queued_bytes += size(&piece);
                state.queued.push_back(piece);
            }
        });
    }

    /// Records that `stored` bytes of a large body are on the disk: whole chunks or, with `end`, the whole body.
    pub(super) fn offer(&self, id: MessageId, stored: u64, end: Option<wire::BodyEnd>) {
        self.change(|state| {
            let transfer = state.transfers.entry(id).or_default();
            transfer.stored = stored;
            transfer.end = end;
        });
    }

    /// The writer no longer waits for this peer.
    pub(super) fn withdraw(&self, id: MessageId) {
        let transfers = &mut self.state.lock().transfers;
        let has_room = transfers.values().filter(|it| it.is_late).count() < LATE_TRANSFERS_MAX;
        match transfers.get_mut(&id) {
            Some(it) if has_room && it.sent > 0 && it.ended.is_none() => it.is_late = true,
            _ => drop(transfers.remove(&id)),
        }
    }

    /// Sends no more of the body. Returns whether the stream has taken a part of it.
    pub(super) fn cancel(&self, id: MessageId) -> bool {
        let transfer = self.state.lock().transfers.remove(&id);
        transfer.is_some_and(|transfer| transfer.sent > 0)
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
    fn next(&mut self) -> Option<Next> {
        if let Some(piece) = self.queued.pop_front() {
            self.queued_bytes -= size(&piece);
            return Some(Next { piece, chunk: None });
        }
        let ready = self.transfers.iter_mut().filter(|(_, it)| it.has_more());
        let (&id, transfer) = ready.min_by_key(|(_, it)| it.stored)?;
        let now = Instant::now();
        let offset = transfer.sent;
        transfer.sent = transfer.stored.min(offset + PIECE_BYTES as u64);
        let is_last = transfer.sent == transfer.stored && transfer.end.is_some();
        let next = Next {
            piece: wire::BodyPiece {
                body: id_to_wire(&id),
                first: offset == 0,
                end: transfer.end.clone().filter(|_| is_last),
                ..wire::BodyPiece::default()
            },
            chunk: (offset < transfer.sent).then_some((id, offset)),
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
    fn has_more(&self) -> bool {
        self.ended.is_none() && (self.sent < self.stored || self.end.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = PIECE_BYTES as u64;

    fn end() -> Option<wire::BodyEnd> {
        Some(wire::BodyEnd::default())
    }

    /// The next pieces: the body, the number of the chunk, and `end` for the last one.
    fn take(lane: &Lane, count: usize) -> Vec<String> {
        let describe = |Next { piece, chunk }| {
            let id = MessageId::from_bytes(&piece.body).unwrap().0;
            let chunk = chunk.map_or(String::new(), |(_, at)| format!(" {}", at / PIECE));
            let end = piece.end.map_or("", |_| " end");
            format!("{id}:{chunk}{end}")
        };
        let pieces = std::iter::from_fn(|| lane.state.lock().next());
        pieces.take(count).map(describe).collect()
    }

    #[test]
    fn a_smaller_body_overtakes_and_one_that_does_not_grow_holds_up_no_other() {
        let lane = Lane::default();
        lane.open();
        lane.offer(MessageId(1), 3 * PIECE + 1, end());
        assert_eq!(take(&lane, 1), ["1: 0"]);
        lane.offer(MessageId(2), PIECE, None);
        assert_eq!(take(&lane, 2), ["2: 0", "1: 1"]);
        lane.offer(MessageId(2), PIECE, end());
        assert_eq!(take(&lane, 9), ["2: end", "1: 2", "1: 3 end"]);
    }

    #[test]
    fn after_a_broken_stream_the_bodies_that_writers_wait_for_begin_again() {
        let lane = Lane::default();
        lane.open();
        lane.offer(MessageId(1), PIECE + 1, end());
        lane.offer(MessageId(2), 9 * PIECE, end());
        assert_eq!(take(&lane, 3), ["1: 0", "1: 1 end", "2: 0"]);
        lane.withdraw(MessageId(2));
        lane.close();
        lane.open();
        assert_eq!(take(&lane, 9), ["1: 0", "1: 1 end"]);
    }

    #[test]
    fn a_peer_that_is_slow_for_ever_takes_a_bounded_memory() {
        let lane = Lane::default();
        lane.open();
        for id in (0..1000).map(MessageId) {
            lane.offer(id, PIECE, None);
            take(&lane, 1);
            lane.offer(id, 9 * PIECE, end());
            lane.withdraw(id);
        }
        let data = bytes::Bytes::from(vec![0; 100_000]);
        for _ in 0..1000 {
            lane.push(wire::BodyPiece {
                data: data.clone(),
                ..wire::BodyPiece::default()
            });
        }
        let state = lane.state.lock();
        assert_eq!(state.transfers.len(), LATE_TRANSFERS_MAX);
        assert!(state.queued.len() * data.len() <= QUEUED_BYTES_MAX);
    }
}
