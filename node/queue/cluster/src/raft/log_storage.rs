//! openraft's log and vote, stored in [`Store`].
//!
//! Appended entries are readable at once, and durable when their callback runs. Votes use the same queue, so a vote
//! is never durable before an entry that was appended earlier. The flusher of [`Store`] keeps the order. Only
//! `save_vote` waits for the disk.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use holdfast_cluster_proto as wire;
use holdfast_storage::Store;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use prost::Message;

use super::codec;
use crate::raft::types::{Entry, LogId, Types, Vote};

/// Encoded bytes of entries in one request to a follower: large enough for a fast link, and small enough that the
/// next heartbeat on a slow link is not late.
pub(crate) const REPLICATE_BYTES_MAX: usize = 1 << 20;

/// Encoded bytes of recent entries that stay decoded in memory. Followers and the state machine read these next, so
/// each entry is decoded only once. Older entries are read from disk. A decoded entry with one message takes eight
/// times as much memory, including the buffer that it arrived in.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// Entries that are read from disk at a time when many are applied one after the other.
const APPLY_CHUNK: u64 = 64;

pub(crate) const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";
const COMMITTED: &[u8] = b"committed";

/// The log. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStorage {
    store: Arc<Store>,
    recent: Arc<Mutex<RecentEntries>>,
}

/// The entries from `first` on, read from the disk a few at a time.
pub(crate) fn entries_from(store: &Store, first: u64) -> impl Iterator<Item = io::Result<Entry>> {
    encoded_entries_from(store, first).map(|bytes| Ok(codec::entry(bytes?)?))
}

pub(crate) fn encoded_entries_from(
    store: &Store,
    first: u64,
) -> impl Iterator<Item = io::Result<Bytes>> {
    let mut next = Some(first);
    let pages = std::iter::from_fn(move || {
        Some(
            match store.log_limited(next.take()?, u64::MAX, REPLICATE_BYTES_MAX) {
                Ok(rows) => {
                    next = rows.last().map(|(index, _)| index + 1);
                    rows.into_iter()
                        .map(|(_, bytes)| Ok(bytes.into()))
                        .collect()
                }
                Err(error) => vec![Err(error)],
            },
        )
    });
    pages.flatten()
}

pub(crate) fn stored_vote(store: &Store) -> io::Result<Option<Vote>> {
    let vote = store.meta(VOTE)?.map(|it| wire::Vote::decode(&it[..]));
    Ok(vote.transpose()?.as_ref().map(codec::vote))
}

pub(crate) fn stored_log_id(store: &Store, key: &[u8]) -> io::Result<Option<LogId>> {
    let id = store.meta(key)?.map(|it| wire::LogId::decode(&it[..]));
    Ok(id.transpose()?.as_ref().map(codec::log_id))
}

/// The decoded end of the log. Its indexes have no gap.
#[derive(Default)]
struct RecentEntries {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl LogStorage {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            recent: Arc::default(),
        }
    }

    /// The entries `start..end`, up to `bytes_max` bytes, but at least one entry if there is one.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Some(entries) = self.recent.lock().read(start, end, bytes_max) {
            return Ok(entries);
        }
        self.store
            .log_limited(start, end, bytes_max)?
            .into_iter()
            .map(|(_, bytes)| Ok(codec::entry(Bytes::from(bytes))?))
            .collect()
    }
}

impl RecentEntries {
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        if start < first {
            return None;
        }
        let mut bytes = 0;
        let skip = usize::try_from(start - first).ok()?;
        let wanted = usize::try_from(end.saturating_sub(start)).ok()?;
        let mut found = Vec::new();
        for (entry, len) in self.entries.iter().skip(skip).take(wanted) {
            bytes += len;
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Some(found)
    }

    fn push(&mut self, entry: Entry, len: usize) {
        let next = self.entries.back().map(|(last, _)| last.log_id.index + 1);
        if next.is_some_and(|next| next != entry.log_id.index) {
            self.entries.clear();
            self.bytes = 0;
        }
        self.bytes += len;
        self.entries.push_back((entry, len));
        while self.bytes > RECENT_BYTES_MAX && self.entries.len() > 1 {
            if let Some((_, len)) = self.entries.pop_front() {
                self.bytes -= len;
            }
        }
    }

    fn truncate_after(&mut self, last: Option<u64>) {
        while let Some((entry, len)) = self.entries.back()
            && Some(entry.log_id.index) > last
        {
            self.bytes -= len;
            self.entries.pop_back();
        }
    }

    fn purge(&mut self, upto: u64) {
        while let Some((entry, len)) = self.entries.front()
            && entry.log_id.index <= upto
        {
            self.bytes -= len;
            self.entries.pop_front();
        }
    }
}

/// Converts any range to `start..end`. `end` is exclusive and may be after the last entry of the log.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<Types> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        stored_vote(&self.store)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, REPLICATE_BYTES_MAX)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let log = self.clone();
        let chunks = futures::stream::try_unfold(start, move |next| {
            let log = log.clone();
            async move {
                if next >= end {
                    return Ok(None);
                }
                let upto = end.min(next.saturating_add(APPLY_CHUNK));
                let entries = log.read(next, upto, REPLICATE_BYTES_MAX)?;
                let indexes = entries.iter().map(|entry| entry.log_id.index);
                // openraft would take a shorter stream for the complete range, and would count the missing entries
                // as applied.
                let last = || {
                    log.store
                        .log_bounds()
                        .map(|bounds| bounds.map(|(_, last)| last))
                };
                if !indexes.eq((next..).take(entries.len()))
                    || entries.is_empty() && last()? >= Some(next)
                {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("entry {next} of the log, or a later one, is missing"),
                    ));
                }
                let Some(last) = entries.last() else {
                    return Ok(None);
                };
                let after = last.log_id.index + 1;
                Ok::<_, io::Error>(Some((
                    futures::stream::iter(entries.into_iter().map(Ok)),
                    after,
                )))
            }
        });
        Box::pin(futures::TryStreamExt::try_flatten(chunks))
    }
}

impl RaftLogStorage<Types> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let purged = stored_log_id(&self.store, PURGED)?;
        let last = match self.store.log_bounds()? {
            Some((_, last)) => self
                .read(last, last + 1, usize::MAX)?
                .pop()
                .map(|e| e.log_id),
            None => None,
        };
        // Entries up to the purge mark may still exist until they are deleted in the background.
        let last = last.max(purged);
        Ok(LogState {
            last_purged_log_id: purged,
            last_log_id: last,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::vote_to_wire(vote).encode_to_vec();
        self.store.put_meta_durable(VOTE, &bytes).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<Types>>) -> io::Result<()> {
        let Some(id) = committed else { return Ok(()) };
        let bytes = codec::log_id_to_wire(&id).encode_to_vec();
        self.store.put_meta(COMMITTED, &bytes)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<Types>>> {
        stored_log_id(&self.store, COMMITTED)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut rows = Vec::new();
        let mut recent = self.recent.lock();
        for entry in entries {
            let bytes = codec::entry_to_bytes(&entry);
            let len = bytes.len();
            rows.push((entry.log_id.index, bytes));
            recent.push(entry, len);
        }
        drop(recent);
        self.store
            .append(rows, move |result| callback.io_completed(result))
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let last = last.map(|id| id.index);
        self.recent.lock().truncate_after(last);
        self.store.truncate_after(last)
    }

    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        self.recent.lock().purge(upto.index);
        self.store
            .put_meta(PURGED, &codec::log_id_to_wire(&upto).encode_to_vec())?;
        self.store.purge(upto.index)
    }
}
