//! The bodies on this disk: chunks in blob files, and an end row that completes a body.
//!
//! The row of a chunk follows from its offset. So writing a body again, or by two writers, puts the same bytes into
//! the same rows. A body is present once its end row is durable.
//!
//! RocksDB writes each body twice: to its write-ahead log and to a blob file. A plain file for each large body would
//! gain too little (`ops/bench/README.md`).

mod garbage;
mod streaming;

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_mail::{MessageId, mutant};
use parking_lot::{MappedRwLockReadGuard, Mutex};
use rocksdb::{Cache, DB, DBRawIterator, ReadOptions, WriteBatch};
use tokio::time::Instant;

use crate::body_database::{BodyDatabase, Compaction};
use crate::cost::Cost;
use crate::durability_mark::{self, Mark, Reached};
use crate::flusher::Flusher;
use crate::tuning::{block_cache, database_options, family_options};
use crate::{Options, StoreError, broken, refuse_poisoned, wal};
pub use streaming::{Reader, Writer};

/// Bytes of one chunk; the last one of a body is shorter.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The chunk number of the end row.
const END: u32 = u32::MAX;

/// The size of the block cache for keys, end rows and very small bodies.
const CACHE_BYTES: usize = 8 << 20;

const BLOB_FILE_BYTES: u64 = 64 << 20;

/// How many ids are cached as present, so that [`BodyStore::present`] rarely reads the disk.
const RECENT_MAX: usize = 16_384;

/// The expected length and digest of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Bytes.
    pub len: u64,
    /// BLAKE3.
    pub digest: [u8; 32],
}

pub struct BodyStore(Arc<Inner>);

struct Inner {
    // Dropped first: its thread uses the database.
    flusher: Flusher,
    database: Arc<BodyDatabase>,
    cache: Cache,
    dir: PathBuf,
    id_cache: Arc<Mutex<IdCache>>,
    /// The sequence number of the last durable write. 0 until the first flush.
    durable: Arc<AtomicU64>,
    /// A body was deleted after the last [`BodyStore::reclaim`].
    deleted: AtomicBool,
    is_blob_gc_on: Mutex<bool>,
    has_lost_data: bool,
}

/// What is known about ids without reading the disk.
#[derive(Default)]
struct IdCache {
    /// Ids whose end row is written, but not durable yet.
    pending: HashSet<MessageId>,
    /// When the last bodies became durable.
    recent: HashMap<MessageId, Instant>,
    order: VecDeque<MessageId>,
}

impl IdCache {
    fn durable(&mut self, id: MessageId) {
        self.pending.remove(&id);
        if self.recent.insert(id, Instant::now()).is_none() {
            self.order.push_back(id);
            if self.order.len() > RECENT_MAX
                && let Some(old) = self.order.pop_front()
            {
                self.recent.remove(&old);
            }
        }
    }
}

fn key(id: MessageId, chunk: u32) -> [u8; 20] {
    let mut key = [0; 20];
    key[..16].copy_from_slice(&id.to_bytes());
    key[16..].copy_from_slice(&chunk.to_be_bytes());
    key
}

fn chunks(len: u64) -> u32 {
    u32::try_from(len.div_ceil(CHUNK_BYTES as u64)).unwrap_or(END - 1)
}

impl Inner {
    fn db(&self) -> io::Result<MappedRwLockReadGuard<'_, DB>> {
        self.database.db()
    }

    fn write(&self, fill: impl Fn(&mut WriteBatch)) -> io::Result<()> {
        self.database.write(|| {
            let mut batch = wal::begin_write(self.durable.load(Ordering::Relaxed));
            fill(&mut batch);
            Cost::BodyWrites.add(1);
            Cost::BodyBytes.add(batch.size_in_bytes());
            batch
        })
    }

    fn get(&self, id: MessageId, chunk: u32) -> io::Result<Option<Vec<u8>>> {
        Cost::BodyReads.add_key(&id.to_bytes());
        self.database.db()?.get(key(id, chunk)).map_err(broken)
    }

    /// One of RocksDB's properties, bytes.
    fn size(&self, name: &str) -> io::Result<u64> {
        let size = self.database.db()?.property_int_value(name);
        Ok(size.map_err(broken)?.unwrap_or(0))
    }

    fn end(&self, id: MessageId) -> io::Result<Option<End>> {
        let Some(row) = self.get(id, END)? else {
            return Ok(None);
        };
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "an end row is damaged");
        let (len, digest) = row.split_first_chunk().ok_or_else(damaged)?;
        Ok(Some(End {
            len: u64::from_be_bytes(*len),
            digest: digest.try_into().map_err(|_| damaged())?,
        }))
    }

    /// The number of chunks of a body without an end row. `None` if the last chunk cannot be read.
    fn unfinished_chunks(&self, id: MessageId) -> Option<u32> {
        let db = self.database.db().ok()?;
        let mut rows = db.raw_iterator();
        rows.seek_for_prev(key(id, END - 1));
        rows.status().ok()?;
        let last = rows.key().filter(|row| row.starts_with(&id.to_bytes()));
        let Some(last) = last else {
            return Some(0);
        };
        let number = last.get(16..)?.try_into().ok()?;
        Some(u32::from_be_bytes(number) + 1)
    }
}

/// The rows of these bodies, and of those between them.
fn rows_of(db: &DB, oldest: MessageId, youngest: MessageId) -> DBRawIterator<'_> {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(key(oldest, 0));
    options.set_iterate_upper_bound([&key(youngest, END)[..], &[0]].concat());
    db.raw_iterator_opt(options)
}

/// Finds the body at which a backward search from `youngest` has failed. Its last row is a chunk in a blob file that is
/// lost or damaged. The bindings give no key without its value, so this halves the range until one id is left. `None`:
/// a table file is the cause.
fn unreadable_body(db: &DB, youngest: MessageId) -> io::Result<Option<MessageId>> {
    let mut id = 0;
    for bit in (0..u128::BITS).rev() {
        let oldest = id | 1 << bit;
        if oldest <= youngest.0 {
            let mut rows = rows_of(db, MessageId(oldest), youngest);
            rows.seek_for_prev(key(youngest, END));
            if rows.valid() || rows.status().is_err() {
                id = oldest;
            }
        }
    }
    let id = MessageId(id);
    db.get(key(id, END)).map_err(broken)?;
    let has_chunk = !matches!(db.get_pinned(key(id, 0)), Ok(None));
    Ok(has_chunk.then_some(id))
}

impl BodyStore {
    pub fn open(dir: &Path, options: Options) -> Result<Self, StoreError> {
        let in_dir = StoreError::in_dir(dir);
        std::fs::create_dir_all(dir).map_err(in_dir)?;
        refuse_poisoned(dir)?;
        let cache = block_cache(CACHE_BYTES);
        let mut db_options = family_options(database_options(), &cache, 16 << 20);
        // Mail is already compressed or encoded, and the CPU is the first resource to run out.
        db_options.set_compression_type(rocksdb::DBCompressionType::None);
        db_options.set_enable_blob_files(true);
        db_options.set_min_blob_size(512);
        db_options.set_blob_file_size(BLOB_FILE_BYTES);
        db_options.set_enable_blob_gc(true);
        db_options.set_blob_gc_age_cutoff(0.0);
        db_options.set_blob_gc_force_threshold(0.5);
        // Earlier releases wrote no durability mark, so a missing one is no error. The node checks all bodies anyway.
        let mark = Mark::open(&dir.join(durability_mark::FILE), false).map_err(in_dir)?;
        let mut mark = mark.ok_or_else(|| in_dir(io::ErrorKind::NotFound.into()))?;
        mark.check_manifest(dir)?;
        let database = Arc::new(BodyDatabase::open(dir, db_options, options.clone())?);
        let has_broken_files = !database.is(Compaction::All);
        let marked = mark.reached();
        let write = database.db().map_err(in_dir)?.latest_sequence_number();
        let has_lost_writes = write < marked.write;
        if has_lost_writes {
            tracing::error!(
                "{} ends at write {write}, but write {} was durable before: bodies that this node has acknowledged \
                 may be missing. It reads all its bodies, and fetches those that it lacks",
                dir.display(),
                marked.write
            );
            mark.set(Reached { write, ..marked }).map_err(in_dir)?;
        }
        let durable = Arc::<AtomicU64>::default();
        let mut follow = mark.follow(dir, durable.clone());
        let flusher = Flusher::start(
            "bodies-flush",
            dir.to_owned(),
            options,
            {
                let database = database.clone();
                let durable = durable.clone();
                move || {
                    let db = database.db()?;
                    let written = db.latest_sequence_number();
                    db.flush_wal(!mutant("wal-not-synced")).map_err(broken)?;
                    durable.store(written, Ordering::Relaxed);
                    Ok(())
                }
            },
            move |moment| follow(moment).map(drop),
        )
        .map_err(in_dir)?;
        let id_cache = Arc::default();
        Ok(Self(Arc::new(Inner {
            flusher,
            database,
            cache,
            dir: dir.to_owned(),
            id_cache,
            durable,
            deleted: AtomicBool::new(true),
            is_blob_gc_on: Mutex::new(false),
            has_lost_data: has_lost_writes || has_broken_files,
        })))
    }

    /// Whether the store opened with less than was durable. An end row then does not show that its chunks are there.
    pub fn has_lost_data(&self) -> bool {
        self.0.has_lost_data
    }

    /// Whether blob garbage collection has met corrupt data. It is off until [`Self::resume_garbage_collection`].
    pub fn has_damaged_blobs(&self) -> bool {
        self.0.database.is(Compaction::BlobsDamaged)
    }

    /// Whether RocksDB cannot compact this store any more. It works, but deleted bodies keep their disk space.
    pub fn has_damaged_table(&self) -> bool {
        self.0.database.is(Compaction::TableDamaged)
    }

    /// Makes the next reads go to the files, so that a check finds damage there.
    pub fn empty_cache(&self) {
        let mut cache = self.0.cache.clone();
        cache.set_capacity(0);
        cache.set_capacity(CACHE_BYTES);
    }

    /// Whether the body is on this disk, complete and durable.
    pub fn present(&self, id: MessageId) -> io::Result<bool> {
        {
            let id_cache = self.0.id_cache.lock();
            if id_cache.recent.contains_key(&id) {
                return Ok(true);
            }
            if id_cache.pending.contains(&id) {
                return Ok(false);
            }
        }
        Ok(self.0.end(id)?.is_some())
    }

    /// Whether the body became durable within this time, or is about to. Only the last bodies are remembered.
    pub fn has_arrived_within(&self, id: MessageId, time: Duration) -> bool {
        let id_cache = self.0.id_cache.lock();
        id_cache
            .recent
            .get(&id)
            .is_some_and(|at| at.elapsed() < time)
            || id_cache.pending.contains(&id)
    }

    pub fn end(&self, id: MessageId) -> io::Result<Option<End>> {
        self.0.end(id)
    }

    /// The chunk that begins at `offset`, also of a body that is being written. Its digest is not checked.
    pub fn chunk(&self, id: MessageId, offset: u64) -> io::Result<Bytes> {
        let chunk = self.0.get(id, chunks(offset))?;
        let missing = || io::Error::new(io::ErrorKind::NotFound, "a chunk is not on this disk");
        chunk.map(Bytes::from).ok_or_else(missing)
    }

    /// Reads all rows of a body, complete or not, as blob garbage collection does. `NotFound`: a file is gone.
    pub fn read_rows(&self, id: MessageId) -> io::Result<()> {
        let db = self.0.db()?;
        let mut rows = rows_of(&db, id, id);
        rows.seek_to_first();
        while rows.valid() {
            rows.next();
        }
        rows.status().map_err(|error| {
            // RocksDB passes on the text of the system's error, but not its number.
            if error.as_ref().contains("No such file or directory") {
                io::Error::new(io::ErrorKind::NotFound, error)
            } else {
                broken(error)
            }
        })
    }

    pub fn delete(&self, ids: &[MessageId]) -> io::Result<()> {
        let mut counts = Vec::with_capacity(ids.len());
        for id in ids {
            self.0.id_cache.lock().recent.remove(id);
            let count = match self.0.end(*id) {
                Ok(Some(end)) => Some(chunks(end.len)),
                Ok(None) => self.0.unfinished_chunks(*id),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
                Err(error) => return Err(error),
            };
            counts.push(count);
        }
        self.0.write(|batch| {
            for (id, count) in ids.iter().zip(&counts) {
                match *count {
                    Some(count) => (0..count).for_each(|chunk| batch.delete(key(*id, chunk))),
                    // Only for damaged bodies, because each deleted range slows down all reads.
                    None => batch.delete_range(key(*id, 0), key(*id, END)),
                }
                batch.delete(key(*id, END));
            }
        })?;
        self.0.deleted.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Ids that have any row and are older than `before`, the youngest first. The search runs backwards, because
    /// RocksDB reads each row that it visits, and the last row of a body is its small end row. A body whose chunks
    /// cannot be read is listed too.
    pub fn ids(&self, before: Option<MessageId>, limit: usize) -> io::Result<Vec<MessageId>> {
        let mut older = before.map_or(Some(u128::MAX), |id| id.0.checked_sub(1));
        let mut found = Vec::new();
        let db = self.0.db()?;
        let mut rows = db.raw_iterator();
        while let Some(youngest) = older
            && found.len() < limit
        {
            rows.seek_for_prev(key(MessageId(youngest), END));
            let id = match (rows.key(), rows.status()) {
                (Some(row_key), _) => (row_key.get(..16).and_then(MessageId::from_bytes))
                    .ok_or_else(|| io::Error::other("a body's key is damaged"))?,
                (None, Ok(())) => break,
                (None, Err(error)) => {
                    unreadable_body(&db, MessageId(youngest))?.ok_or_else(|| broken(error))?
                }
            };
            found.push(id);
            older = id.0.checked_sub(1);
        }
        Ok(found)
    }
}

#[cfg(any(test, feature = "simulation"))]
impl BodyStore {
    /// One of RocksDB's counters.
    #[cfg(test)]
    pub(crate) fn counter(&self, name: &str) -> u64 {
        crate::tests::counter(
            self.0
                .db()
                .unwrap()
                .property_value("rocksdb.options-statistics"),
            name,
        )
    }

    /// Passes pending data to the kernel, as if the process had died now.
    pub fn write_out(&self) {
        self.0.db().unwrap().flush_wal(false).unwrap();
    }

    /// Flushes the memtables to table and blob files.
    pub fn settle(&self) {
        self.0.db().unwrap().flush().unwrap();
    }

    /// Runs blob garbage collection on all blob files.
    pub fn move_all(&self) -> io::Result<()> {
        self.rewrite_tables(1.0)
    }

    /// Changes one bit at this place in each blob file.
    pub fn spoil_blob_files(&self, at: usize) {
        for file in std::fs::read_dir(&self.0.dir).unwrap() {
            let path = file.unwrap().path();
            if path.extension() == Some("blob".as_ref()) {
                let mut bytes = std::fs::read(&path).unwrap();
                bytes[at] ^= 1;
                std::fs::write(path, bytes).unwrap();
            }
        }
    }

    /// Damages the first chunk of a body, like silent corruption of the disk.
    pub fn spoil(&self, id: MessageId) {
        let Some(mut chunk) = self.0.get(id, 0).unwrap() else {
            return;
        };
        chunk[0] ^= 1;
        self.0.db().unwrap().put(key(id, 0), chunk).unwrap();
    }
}
