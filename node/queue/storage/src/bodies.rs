//! The bodies on this disk: chunks in blob files, and an end row that completes a body.
//!
//! The row of a chunk follows from its offset. So writing a body again, or by two writers, puts the same bytes into
//! the same rows. A body is present once its end row is durable.
//!
//! RocksDB writes each body twice. A plain file for each large body gains too little (`ops/bench/README.md`).

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_mail::{MessageId, mutant};
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{Cache, DB, DBRawIterator, ReadOptions, WriteBatch};
use tokio::time::Instant;

use crate::body_database::{BodyDatabase, Compaction};
use crate::durability_mark::{self, Mark, Reached};
use crate::flusher::Flusher;
use crate::old_files::{OldFiles, rewrite_all};
use crate::tuning::{block_cache, database_options, family_options};
use crate::{Options, StoreError, broken, refuse_poisoned, wal};

/// Bytes of one chunk; the last one of a body is shorter.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The chunk number of the end row.
const END: u32 = u32::MAX;

/// The size of the cache for keys, end rows and very small bodies.
const CACHE_BYTES: usize = 8 << 20;

/// The size of a file with bodies.
const BLOB_FILE_BYTES: u64 = 64 << 20;

/// While RocksDB collects garbage, each compaction rewrites what is left of this part of the blob files, the oldest ones.
const BLOB_AGE_CUTOFF: &str = "0.75";

/// RocksDB collects garbage while one in so many bytes of the blob files is deleted.
const GARBAGE_ONE_IN: u64 = 3;

/// The blob files that one call rewrites, bytes. A node that stops waits for the call.
const REWRITE_BYTES_MAX: u64 = 512 << 20;

/// Ids remembered as present, so that the gate rarely reads the disk.
const RECENT_MAX: usize = 16_384;

/// The expected length and digest of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// Bytes.
    pub len: u64,
    /// BLAKE3.
    pub digest: [u8; 32],
}

/// The bodies on this disk.
pub struct BodyStore(Arc<Inner>);

struct Inner {
    // Dropped first: its thread uses the database.
    flusher: Flusher,
    database: Arc<BodyDatabase>,
    cache: Cache,
    dir: PathBuf,
    known: Arc<Mutex<IdCache>>,
    /// The sequence number of the last durable write. 0 until the first flush.
    durable: Arc<AtomicU64>,
    /// A body was deleted after the last [`BodyStore::reclaim`].
    deleted: AtomicBool,
    collects_garbage: Mutex<bool>,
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
    fn known(&self) -> MutexGuard<'_, IdCache> {
        self.known.lock()
    }

    fn write(&self, fill: impl Fn(&mut WriteBatch)) -> io::Result<()> {
        self.database.write(|| {
            let mut batch = wal::begin_write(self.durable.load(Ordering::Relaxed));
            fill(&mut batch);
            batch
        })
    }

    fn get(&self, id: MessageId, chunk: u32) -> io::Result<Option<Vec<u8>>> {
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
        let len = row
            .get(..8)
            .and_then(|b| b.try_into().ok())
            .ok_or_else(damaged)?;
        let digest = row
            .get(8..)
            .and_then(|b| b.try_into().ok())
            .ok_or_else(damaged)?;
        Ok(Some(End {
            len: u64::from_be_bytes(len),
            digest,
        }))
    }
}

impl Inner {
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

/// The body at whose last row a search backwards from `youngest` has failed. That row is a chunk in a blob file that is
/// lost or damaged. The bindings give no key without its value, so this halves the range until one id is left.
/// `None`: a table file is the cause.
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
        let in_dir = |error: io::Error| StoreError::Io {
            path: dir.to_owned(),
            error,
        };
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
        // Earlier releases made no mark. Without one nothing is known, and the node checks all bodies anyway.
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
                let (database, durable) = (database.clone(), durable.clone());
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
        let known = Arc::default();
        Ok(Self(Arc::new(Inner {
            flusher,
            database,
            cache,
            dir: dir.to_owned(),
            known,
            durable,
            deleted: AtomicBool::new(true),
            collects_garbage: Mutex::new(false),
            has_lost_data: has_lost_writes || has_broken_files,
        })))
    }

    /// Whether the store opened with less than was durable. An end row then does not show that its chunks are there.
    #[must_use]
    pub fn has_lost_data(&self) -> bool {
        self.0.has_lost_data
    }

    /// Whether RocksDB has failed to move a body. It moves none until [`Self::resume_garbage_collection`].
    #[must_use]
    pub fn has_damaged_blobs(&self) -> bool {
        self.0.database.is(Compaction::BlobsDamaged)
    }

    /// Whether RocksDB cannot compact this store any more. It works, but deleted bodies keep their disk space.
    #[must_use]
    pub fn has_damaged_table(&self) -> bool {
        self.0.database.is(Compaction::TableDamaged)
    }

    fn refuse_damaged_table(&self) -> io::Result<()> {
        if self.has_damaged_table() {
            let dir = self.0.dir.display();
            return Err(io::Error::other(format!(
                "a table file in {dir} is damaged"
            )));
        }
        Ok(())
    }

    /// Has the next reads go to the files, so that a check finds damage there.
    pub fn empty_cache(&self) {
        let mut cache = self.0.cache.clone();
        cache.set_capacity(0);
        cache.set_capacity(CACHE_BYTES);
    }

    /// Starts a new body.
    #[must_use]
    pub fn begin(&self, id: MessageId) -> Writer {
        Writer {
            store: self.0.clone(),
            id,
            chunk: Vec::new(),
            hashed: 0,
            written: 0,
            len: 0,
            hasher: blake3::Hasher::new(),
        }
    }

    /// Whether the body is on this disk, complete and durable.
    pub fn present(&self, id: MessageId) -> io::Result<bool> {
        {
            let known = self.0.known();
            if known.recent.contains_key(&id) {
                return Ok(true);
            }
            if known.pending.contains(&id) {
                return Ok(false);
            }
        }
        Ok(self.0.end(id)?.is_some())
    }

    /// Whether the body became durable within this time, or is about to. Only the last bodies are remembered.
    #[must_use]
    pub fn has_arrived_within(&self, id: MessageId, time: Duration) -> bool {
        let known = self.0.known();
        known.recent.get(&id).is_some_and(|at| at.elapsed() < time) || known.pending.contains(&id)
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

    /// Opens a body that is present.
    pub fn reader(&self, id: MessageId) -> io::Result<Reader> {
        let end = self.0.end(id)?.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("the body of {id} is not on this disk"),
            )
        })?;
        Ok(Reader {
            store: self.0.clone(),
            id,
            end,
            next: 0,
            read: 0,
            hasher: blake3::Hasher::new(),
        })
    }

    /// Reads all rows of a body, complete or not, as RocksDB does when it moves them. `NotFound`: a file is gone.
    pub fn read_rows(&self, id: MessageId) -> io::Result<()> {
        let db = self.0.database.db()?;
        let mut rows = rows_of(&db, id, id);
        rows.seek_to_first();
        while rows.valid() {
            rows.next();
        }
        rows.status().map_err(|error| {
            // RocksDB has only the words of the system's error.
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
            let mut known = self.0.known();
            known.recent.remove(id);
            drop(known);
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

    /// Gives the disk space of deleted bodies back. RocksDB does this when it compacts, and it compacts when new
    /// mail arrives. But a node with a nearly full disk accepts no mail, so it would never get space back.
    ///
    /// This deletes files without remaining bodies. It rewrites no other files, because there may be no space for
    /// that either. Afterwards RocksDB knows how much is left in each file. If a third of all is deleted, it rewrites
    /// files that are half empty, one after the other.
    ///
    /// This needs some space itself. It does nothing if it may need more than `free` bytes, because a failed write ends
    /// the process.
    pub fn reclaim(&self, free: u64) -> io::Result<()> {
        self.refuse_damaged_table()?;
        let in_memory = self.0.size("rocksdb.size-all-mem-tables")?;
        let keys = self.0.size("rocksdb.total-sst-files-size")?;
        if in_memory + keys + BLOB_FILE_BYTES > free
            || !self.0.deleted.swap(false, Ordering::Relaxed)
        {
            return Ok(());
        }
        self.0.database.db()?.flush().map_err(|error| {
            // The deleted bodies still take space, so try again next time.
            self.0.deleted.store(true, Ordering::Relaxed);
            broken(error)
        })?;
        let mut collects = self.0.collects_garbage.lock();
        self.collect_garbage(&mut collects, false)?;
        self.0
            .database
            .db()?
            .compact_range(None::<&[u8]>, None::<&[u8]>);
        self.collect_garbage(&mut collects, self.has_much_garbage()?)
    }

    /// Replaces the write-ahead log and the table files. Returns the blob files: deleted bodies are now only in these.
    /// `free`: the free bytes of the disk.
    pub fn rewrite_keys(&self, free: u64) -> io::Result<OldFiles> {
        self.refuse_damaged_table()?;
        let dir = &self.0.dir;
        OldFiles::list(dir, ".sst")?.must_fit(free)?;
        let logs = OldFiles::list(dir, ".log")?;
        logs.must_fit(free)?;
        // RocksDB begins a new log only if there is something to flush. No body has this id.
        self.0.write(|batch| batch.delete(key(MessageId(0), END)))?;
        self.0.database.db()?.flush().map_err(broken)?;
        let tables = OldFiles::list(dir, ".sst")?;
        self.rewrite_tables(0.0)?;
        logs.wait_until_gone(dir)?;
        tables.wait_until_gone(dir)?;
        OldFiles::list(dir, ".blob")
    }

    /// Moves the remaining bodies out of the oldest of these blob files, as many as the `free` bytes allow.
    pub fn rewrite_oldest(&self, old: &OldFiles, free: u64) -> io::Result<()> {
        let dir = &self.0.dir;
        let oldest = old.oldest(REWRITE_BYTES_MAX.min(free / 2));
        oldest.must_fit(free)?;
        // RocksDB rounds the number of files down.
        let all = OldFiles::list(dir, ".blob")?.count().max(1);
        self.rewrite_tables(((oldest.count() as f64 + 0.5) / all as f64).min(1.0))?;
        // Files may come and go meanwhile, so RocksDB may have taken fewer. The next call takes the others.
        old.oldest(0).wait_until_gone(dir)
    }

    /// Rewrites all table files, and this share of the blob files, the oldest ones.
    fn rewrite_tables(&self, share: f64) -> io::Result<()> {
        let database = &self.0.database;
        let set_share = |share: f64| {
            let options = [("blob_garbage_collection_age_cutoff", &share.to_string()[..])];
            database.db()?.set_options(&options).map_err(broken)
        };
        let mut collects = self.0.collects_garbage.lock();
        set_share(share)?;
        database
            .db()?
            .compact_range_opt(None::<&[u8]>, None::<&[u8]>, &rewrite_all());
        *collects = false;
        database.reopen_if_stopped()?;
        set_share(0.0)?;
        database.forget_broken_files()
    }

    /// Call this after all bodies are deleted for which [`Self::read_rows`] finds damage.
    pub fn resume_garbage_collection(&self, free: u64) -> io::Result<()> {
        // A compaction moves a deleted body too, if the deletion is in a table file that it does not read.
        self.rewrite_keys(free)?;
        self.0.database.forget_damaged_blobs()
    }

    /// Lets RocksDB move the remaining bodies out of old files, but only while much of these files is deleted. It would
    /// otherwise rewrite a growing queue again and again. A file without any body goes in any case. Call it every few
    /// seconds.
    pub fn plan_garbage_collection(&self) -> io::Result<()> {
        // `reclaim` may take long, and ends with the same decision.
        let Some(mut collects) = self.0.collects_garbage.try_lock() else {
            return Ok(());
        };
        self.0.database.reopen_if_stopped()?;
        self.0.database.forget_broken_files()?;
        self.collect_garbage(&mut collects, self.has_much_garbage()?)
    }

    fn has_much_garbage(&self) -> io::Result<bool> {
        let garbage = self.0.size("rocksdb.live-blob-file-garbage-size")?;
        let all = self.0.size("rocksdb.live-blob-file-size")?;
        Ok(garbage * GARBAGE_ONE_IN > all)
    }

    fn collect_garbage(&self, collects: &mut bool, should: bool) -> io::Result<()> {
        if *collects != should {
            let age = if should { BLOB_AGE_CUTOFF } else { "0" };
            let options = [("blob_garbage_collection_age_cutoff", age)];
            self.0
                .database
                .db()?
                .set_options(&options)
                .map_err(broken)?;
            *collects = should;
        }
        Ok(())
    }

    /// Has the file system give the space of deleted files back now. Btrfs counts it against a quota until it writes
    /// its next transaction, which may take half a minute.
    pub fn sync_deletions(&self) -> io::Result<()> {
        let dir = std::fs::File::open(&self.0.dir)?;
        Ok(rustix::fs::syncfs(dir)?)
    }

    /// Ids that have any row and are older than `before`, the youngest first. The search runs backwards, because
    /// RocksDB reads each row that it visits, and the last row of a body is its small end row. A body whose chunks cannot
    /// be read is listed too.
    pub fn ids(&self, before: Option<MessageId>, limit: usize) -> io::Result<Vec<MessageId>> {
        let mut older = before.map_or(Some(u128::MAX), |id| id.0.checked_sub(1));
        let mut found = Vec::new();
        let db = self.0.database.db()?;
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
                .database
                .db()
                .unwrap()
                .property_value("rocksdb.options-statistics"),
            name,
        )
    }

    /// Passes pending data to the kernel, as if the process had died now.
    pub fn write_out(&self) {
        self.0.database.db().unwrap().flush_wal(false).unwrap();
    }

    /// Moves everything out of memory and the write-ahead log.
    pub fn settle(&self) {
        self.0.database.db().unwrap().flush().unwrap();
    }

    /// Has RocksDB move all bodies, as its garbage collection does.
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

    /// Damages the first chunk of a body, like a disk that lies.
    pub fn spoil(&self, id: MessageId) {
        let Some(mut chunk) = self.0.get(id, 0).unwrap() else {
            return;
        };
        chunk[0] ^= 1;
        self.0
            .database
            .db()
            .unwrap()
            .put(key(id, 0), chunk)
            .unwrap();
    }
}

/// A body that is being written. A writer that is dropped before `finish` leaves chunks that nothing refers to.
pub struct Writer {
    store: Arc<Inner>,
    id: MessageId,
    /// The beginning of the next chunk, and how much of it the hasher has.
    chunk: Vec<u8>,
    hashed: usize,
    written: u32,
    len: u64,
    /// It is fastest with whole chunks, so it gets the bytes as late as possible.
    hasher: blake3::Hasher,
}

impl Writer {
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        self.len += bytes.len() as u64;
        while self.chunk.len() + bytes.len() >= CHUNK_BYTES {
            let (now, rest) = bytes.split_at(CHUNK_BYTES - self.chunk.len());
            // A peer sends whole chunks, which need no copy.
            let chunk = if self.chunk.is_empty() {
                now
            } else {
                self.chunk.extend_from_slice(now);
                &self.chunk
            };
            self.hasher
                .update(&chunk[std::mem::take(&mut self.hashed)..]);
            let row = key(self.id, self.written);
            self.store.write(|batch| batch.put(row, chunk))?;
            self.written += 1;
            self.chunk.clear();
            bytes = rest;
        }
        self.chunk.extend_from_slice(bytes);
        Ok(())
    }

    /// The bytes after the last whole chunk: all of a body that is shorter than one.
    #[must_use]
    pub fn tail(&self) -> &[u8] {
        &self.chunk
    }

    /// The BLAKE3 digest of the bytes written so far.
    #[must_use]
    pub fn digest(&mut self) -> [u8; 32] {
        self.hasher.update(&self.chunk[self.hashed..]);
        self.hashed = self.chunk.len();
        *self.hasher.finalize().as_bytes()
    }

    /// Ends the body, and calls `done` once it is durable. If the written bytes do not have the length and digest
    /// that the caller expects, the body stays incomplete.
    ///
    /// `done` must not hold a store. If it drops the last handle, the database closes on the flusher's thread.
    /// The process may exit before the database is closed, and RocksDB then aborts it.
    pub fn finish(
        mut self,
        len: u64,
        digest: [u8; 32],
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        if (len, digest) != (self.len, self.digest()) {
            done(Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "the body of {} does not have the expected length and digest",
                    self.id
                ),
            )));
            return;
        }
        let mut end = [0; 40];
        end[..8].copy_from_slice(&len.to_be_bytes());
        end[8..].copy_from_slice(&digest);
        let last_rows = |batch: &mut WriteBatch| {
            if !self.chunk.is_empty() {
                batch.put(key(self.id, self.written), &self.chunk);
            }
            batch.put(key(self.id, END), end);
        };
        let id = self.id;
        self.store.known().pending.insert(id);
        if let Err(error) = self.store.write(last_rows) {
            done(Err(error));
            return;
        }
        let known = Arc::clone(&self.store.known);
        self.store.flusher.flushed(move |result| {
            if result.is_ok() {
                known.lock().durable(id);
            }
            done(result);
        });
    }
}

/// A body that is being read. The last chunk is returned only if the complete body has the right digest.
pub struct Reader {
    store: Arc<Inner>,
    id: MessageId,
    end: End,
    next: u32,
    read: u64,
    hasher: blake3::Hasher,
}

impl Reader {
    #[must_use]
    pub fn end(&self) -> End {
        self.end
    }

    /// The next chunk. `None` after the last one. `InvalidData` if the copy on this disk is damaged.
    #[expect(clippy::should_implement_trait)] // Each call can fail, and callers do not collect chunks.
    pub fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.read == self.end.len {
            return Ok(None);
        }
        let damaged = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the body of {} on this disk is damaged", self.id),
            )
        };
        let chunk = self.store.get(self.id, self.next)?.ok_or_else(damaged)?;
        self.next += 1;
        self.read += chunk.len() as u64;
        self.hasher.update(&chunk);
        if chunk.is_empty() || self.read > self.end.len {
            return Err(damaged());
        }
        let whole = self.read == self.end.len && !mutant("body-digest-not-checked");
        if whole && *self.hasher.finalize().as_bytes() != self.end.digest {
            return Err(damaged());
        }
        Ok(Some(Bytes::from(chunk)))
    }
}
