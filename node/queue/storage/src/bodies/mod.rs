//! The bodies on this disk: chunks in segment files, and a row for each complete body in the ledger's database.
//!
//! A body is written once. Its row is written after its chunks are synced, so a crash leaves only chunks without a row.
//! The row shares its write-ahead log with the Raft log. So the flush of an entry also covers the rows of its bodies.
//!
//! | file | |
//! |---|---|
//! | `writer.rs`, `reader.rs` | one body, chunk by chunk, with its digest |
//! | `segments.rs` | the files, and the queue of chunks that wait for them |
//! | `rows.rs` | where each body is |
//! | `space.rs` | how space returns, and erasure |
//! | `old/` | the RocksDB database of earlier releases: reading it, moving its bodies, and going back to it |

mod old;
mod reader;
mod rows;
mod segments;
mod space;
mod writer;

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_mail::MessageId;
use parking_lot::Mutex;
use rocksdb::Direction;
use tokio::time::Instant;

use crate::flusher::Flusher;
use crate::{Options, Store, StoreError, refuse_poisoned};
use old::OldStore;
pub use old::{BodyMove, Downgraded, MoveObstacle, MoveProgress, MoveStep};
pub use reader::Reader;
use rows::{BodyRow, BodyRows, StoredRow};
use segments::{Place, Segments};
pub use space::Sweep;
pub use writer::Writer;

/// Bytes of one chunk; the last one of a body is shorter.
pub const CHUNK_BYTES: usize = 256 << 10;

/// How many ids are cached as present, so that [`BodyStore::present`] rarely reads the disk.
const RECENT_MAX: usize = 16_384;

/// The most rows that one write deletes. New bodies wait for such a write.
const DELETED_ROWS_MAX: usize = 256;

/// The expected length and digest of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Bytes.
    pub len: u64,
    /// BLAKE3.
    pub digest: [u8; 32],
}

impl End {
    const BYTES: usize = 40;

    fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.len.to_be_bytes());
        bytes[8..].copy_from_slice(&self.digest);
        bytes
    }

    /// Also returns the bytes that follow.
    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (len, rest) = bytes.split_first_chunk()?;
        let (digest, rest) = rest.split_first_chunk()?;
        let (len, digest) = (u64::from_be_bytes(*len), *digest);
        Some((Self { len, digest }, rest))
    }

    fn chunk_len(self, number: usize) -> usize {
        let left = self.len.saturating_sub(number as u64 * CHUNK_BYTES as u64);
        left.min(CHUNK_BYTES as u64) as usize
    }
}

pub struct BodyStore(Arc<Running>);

/// The store with its thread. Writers share it, and the thread's callbacks share only `inner`.
struct Running {
    // Dropped first, so that the databases never close on its thread.
    flusher: Flusher,
    inner: Arc<Inner>,
}

impl std::ops::Deref for Running {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

struct Inner {
    segments: Segments,
    rows: BodyRows,
    old: OldStore,
    id_cache: Arc<Mutex<IdCache>>,
    /// The newest segment that had a body when the store was opened.
    last_of_earlier_run: u64,
    writers: AtomicU64,
    /// A complete body waits for the flusher. Otherwise that only writes the queued chunks.
    needs_sync: AtomicBool,
    needs_sweep: AtomicBool,
    can_punch_holes: AtomicBool,
    /// Space was freed after the last [`BodyStore::sync_deletions`].
    has_freed: AtomicBool,
}

/// Where a complete body is.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Location {
    Segments(BodyRow),
    OldStore(End),
}

impl Location {
    fn end(&self) -> End {
        match self {
            Self::Segments(row) => row.end,
            Self::OldStore(end) => *end,
        }
    }
}

/// What is known about ids without reading the disk.
#[derive(Default)]
struct IdCache {
    /// Ids whose bodies are complete, and wait for a flush.
    pending: HashSet<MessageId>,
    /// When the last bodies were stored.
    recent: HashMap<MessageId, Instant>,
    order: VecDeque<MessageId>,
}

impl IdCache {
    /// Does nothing if the body was deleted while it waited.
    fn stored(&mut self, id: MessageId) {
        if self.pending.remove(&id) && self.recent.insert(id, Instant::now()).is_none() {
            self.order.push_back(id);
            if self.order.len() > RECENT_MAX
                && let Some(old) = self.order.pop_front()
            {
                self.recent.remove(&old);
            }
        }
    }

    fn forget(&mut self, id: MessageId) {
        self.pending.remove(&id);
        self.recent.remove(&id);
    }
}

impl Inner {
    fn locate(&self, id: MessageId) -> io::Result<Option<Location>> {
        if let Some(row) = self.rows.get(id)? {
            return Ok(row.body().map(Location::Segments));
        }
        if let Some(end) = self.old.end(id)? {
            return Ok(Some(Location::OldStore(end)));
        }
        // The body may have moved after the first read, and the old store may be gone already.
        if self.old.has_existed() {
            let row = self.rows.get(id)?.and_then(StoredRow::body);
            return Ok(row.map(Location::Segments));
        }
        Ok(None)
    }

    /// Replaces the rows of these bodies by `left`. Returns the places of their chunks.
    fn remove(&self, ids: &[MessageId], left: Option<StoredRow>) -> io::Result<Vec<Place>> {
        let mut places = Vec::new();
        for ids in ids.chunks(DELETED_ROWS_MAX) {
            let mut rows = self.rows.lock();
            let mut changes = Vec::new();
            for id in ids {
                self.id_cache.lock().forget(*id);
                match self.rows.get(*id) {
                    Ok(row) if row == left => continue,
                    Ok(Some(StoredRow::Body(row))) => places.extend_from_slice(&row.places),
                    Ok(_) => {}
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                        self.ask_for_sweep()
                    }
                    Err(error) => return Err(error),
                }
                changes.push((*id, left.clone()));
            }
            rows.write(&changes)?;
        }
        Ok(places)
    }
}

impl BodyStore {
    /// Changes nothing that an earlier release has stored, so that release still starts until a body is written.
    pub fn open(dir: &Path, ledger: Arc<Store>, options: Options) -> Result<Self, StoreError> {
        let in_dir = StoreError::in_dir(dir);
        std::fs::create_dir_all(dir).map_err(in_dir)?;
        refuse_poisoned(dir)?;
        let rows = BodyRows::open(ledger).map_err(in_dir)?;
        let last_of_earlier_run = rows.newest_segment();
        let segments = Segments::open(dir, last_of_earlier_run, options.clone()).map_err(in_dir)?;
        let inner = Arc::new(Inner {
            segments,
            rows,
            old: OldStore::open(dir)?,
            id_cache: Arc::default(),
            last_of_earlier_run,
            writers: AtomicU64::new(0),
            needs_sync: AtomicBool::new(false),
            needs_sweep: AtomicBool::new(true),
            can_punch_holes: AtomicBool::new(true),
            has_freed: AtomicBool::new(false),
        });
        let flush = {
            let inner = inner.clone();
            move || {
                if inner.needs_sync.swap(false, Ordering::SeqCst) {
                    inner.segments.sync()
                } else {
                    inner.segments.write_queued()
                }
            }
        };
        let flusher = Flusher::start("bodies-flush", dir.to_owned(), options, flush, |_| Ok(()));
        let flusher = flusher.map_err(in_dir)?;
        Ok(Self(Arc::new(Running { flusher, inner })))
    }

    /// Whether the body is complete on this disk, and is durable once anything is that the ledger writes from now on.
    pub fn present(&self, id: MessageId) -> io::Result<bool> {
        Ok(match self.cached_presence(id) {
            Some(is_present) => is_present,
            None => self.0.locate(id)?.is_some() && self.cached_presence(id) != Some(false),
        })
    }

    fn cached_presence(&self, id: MessageId) -> Option<bool> {
        let id_cache = self.0.id_cache.lock();
        if id_cache.recent.contains_key(&id) {
            return Some(true);
        }
        id_cache.pending.contains(&id).then_some(false)
    }

    /// Whether the body was stored within this time, or is about to be. Only the last bodies are remembered.
    pub fn has_arrived_within(&self, id: MessageId, time: Duration) -> bool {
        let id_cache = self.0.id_cache.lock();
        id_cache
            .recent
            .get(&id)
            .is_some_and(|at| at.elapsed() < time)
            || id_cache.pending.contains(&id)
    }

    /// Whether the body was written before the store was opened. Its files may have been lost meanwhile.
    pub fn is_from_earlier_run(&self, id: MessageId) -> io::Result<bool> {
        if self.has_arrived_within(id, Duration::MAX) {
            return Ok(false);
        }
        Ok(match self.0.locate(id)? {
            Some(Location::Segments(row)) => {
                (row.places.iter()).any(|it| it.segment() < self.0.segments.first)
            }
            Some(Location::OldStore(_)) => true,
            None => false,
        })
    }

    pub fn end(&self, id: MessageId) -> io::Result<Option<End>> {
        Ok(self.0.locate(id)?.map(|it| it.end()))
    }

    /// The chunk that begins at `offset` of a new body, also of one that is being written. Its digest is not checked.
    pub fn chunk(&self, id: MessageId, offset: u64) -> io::Result<Bytes> {
        let number = (offset / CHUNK_BYTES as u64) as usize;
        let mut place = self.0.segments.unfinished_chunk(id, number);
        if place.is_none() {
            let row = self.0.rows.get(id)?.and_then(StoredRow::body);
            place = row.and_then(|it| it.places.get(number).copied());
        }
        let missing = || io::Error::new(io::ErrorKind::NotFound, "a chunk is not on this disk");
        self.0.segments.read(place.ok_or_else(missing)?)
    }

    /// Deletes complete bodies, and frees their space. This waits for the disk.
    pub fn delete(&self, ids: &[MessageId]) -> io::Result<()> {
        self.0.free(self.0.remove(ids, self.deleted_row())?)
    }

    /// Deletes a body without waiting for the disk. The next sweep frees its space.
    pub fn discard(&self, id: MessageId) -> io::Result<()> {
        self.0.remove(&[id], self.deleted_row())?;
        self.0.ask_for_sweep();
        Ok(())
    }

    fn deleted_row(&self) -> Option<StoredRow> {
        self.old_bytes().map(|_| StoredRow::Hidden)
    }

    /// The complete bodies in segments that are older than `before`, the youngest first.
    pub fn ids(&self, before: Option<MessageId>, limit: usize) -> io::Result<Vec<MessageId>> {
        let Some(youngest) = before.map_or(Some(u128::MAX), |id| id.0.checked_sub(1)) else {
            return Ok(Vec::new());
        };
        let rows = self.0.rows.scan(MessageId(youngest), Direction::Reverse);
        let bodies = rows.filter(|row| !matches!(row, Ok((_, StoredRow::Hidden))));
        bodies.take(limit).map(|row| Ok(row?.0)).collect()
    }
}

#[cfg(any(test, feature = "simulation"))]
impl BodyStore {
    /// Passes the queued chunks to the kernel, as if the process had died during a flush.
    pub fn write_out(&self) {
        self.0.segments.write_queued().unwrap();
    }

    /// Behaves from now on as on a file system without holes.
    pub fn refuse_holes(&self) {
        (self.0.can_punch_holes).store(false, Ordering::Relaxed);
    }

    /// Damages the first chunk of a body, like silent corruption of the disk.
    pub fn spoil(&self, id: MessageId) {
        use std::os::unix::fs::FileExt;

        let row = self.0.rows.get(id).unwrap().and_then(StoredRow::body);
        let Some(place) = row.and_then(|it| it.places.first().copied()) else {
            return;
        };
        let byte = self.0.segments.read(place).unwrap()[0] ^ 1;
        let path = self.0.segments.path(place.segment());
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[byte], place.offset()).unwrap();
    }
}
