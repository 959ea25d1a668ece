//! The Raft log, the vote, the state and the rows of the bodies, in one database with one write-ahead log.
//!
//! With one write-ahead log, a crash leaves a prefix of the writes. So recovered state is never ahead of the
//! recovered log, and applying an entry needs no flush of its own.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_mail::mutant;
use holdfast_system::failpoint;
use parking_lot::RwLock;
use rocksdb::{
    BoundColumnFamily, Cache, ColumnFamilyDescriptor, DBWithThreadMode, Direction, IteratorMode,
    MultiThreaded, WriteBatch,
};
use tokio::sync::oneshot;

use crate::cost::Cost;
use crate::durability_mark::{self, Mark};
use crate::flusher::Flusher;
use crate::old_files::{OldFiles, rewrite_all};
use crate::state::{StateBatch, View, row_key};
use crate::tuning::{block_cache, database_options, family_options};
use crate::{Options, StoreError, broken, not_opened, refuse_poisoned, wal};

pub(crate) type Database = DBWithThreadMode<MultiThreaded>;

const LOG: &str = "log";
pub(crate) const META: &str = "meta";
pub(crate) const STATE: &str = "state";
/// Exists from the first body on (`bodies/rows.rs`).
pub(crate) const BODIES: &str = "bodies";

/// The keys of this file's own meta rows. The keys of callers never begin with NUL.
const GENERATION: &[u8] = b"\0generation";
const PURGED: &[u8] = b"\0purged";

/// The length of a dummy key, and how often at most it is flushed to make RocksDB roll over its manifest.
const FILLER_BYTES: usize = 32 << 10;
const FILLERS_MAX: usize = 256;

/// Rows of a snapshot per write. Large rows end a write earlier.
const INSTALL_ROWS: usize = 1024;

/// The size of the block cache that the column families share, bytes.
const CACHE_BYTES: usize = 24 << 20;

/// How long [`Store::next_flush`] waits for a flush that another write asks for.
const SHARED_FLUSH_WAIT: Duration = Duration::from_millis(20);

pub struct Store {
    // Dropped first: its thread uses the database.
    pub(crate) flusher: Flusher,
    pub(crate) db: Arc<Database>,
    cache: Cache,
    dir: PathBuf,
    options: Options,
    /// The sequence number of the last durable write.
    durable: Arc<AtomicU64>,
    /// The state after the last commit. Readers share it, and never wait for a write.
    current: RwLock<View>,
}

fn log_index(key: &[u8]) -> io::Result<u64> {
    let index = key.try_into().map(u64::from_be_bytes);
    index.map_err(|_| io::Error::other("a log key is damaged"))
}

fn no_family(name: &str) -> io::Error {
    io::Error::other(format!("the database has no column family {name}"))
}

fn options_of_family(name: &str, cache: &Cache) -> rocksdb::Options {
    let write_buffer = match name {
        META => 1 << 20,
        BODIES => 4 << 20,
        _ => 8 << 20,
    };
    let mut options = family_options(rocksdb::Options::default(), cache, write_buffer);
    options.set_compression_type(rocksdb::DBCompressionType::Lz4);
    options
}

impl Store {
    pub fn open(dir: &Path, options: Options) -> Result<Self, StoreError> {
        let in_dir = StoreError::in_dir(dir);
        std::fs::create_dir_all(dir).map_err(in_dir)?;
        refuse_poisoned(dir)?;
        let cache = block_cache(CACHE_BYTES);
        // Every RocksDB database has this file.
        let database_exists = dir.join("CURRENT").try_exists().map_err(in_dir)?;
        let mark_path = dir.join(durability_mark::FILE);
        let mark = Mark::open(&mark_path, database_exists).map_err(in_dir)?;
        let mark = mark.ok_or(StoreError::MarkLost { path: mark_path })?;
        let marked = mark.reached();
        mark.check_manifest(dir)?;
        wal::prepare(dir, marked.write)?;
        let mut families = vec![LOG, META, STATE];
        if database_exists {
            let found = Database::list_cf(&database_options(), dir);
            let found = found.map_err(|error| not_opened(dir, error))?;
            families.extend(found.iter().any(|it| it == BODIES).then_some(BODIES));
        }
        let families = (families.into_iter())
            .map(|name| ColumnFamilyDescriptor::new(name, options_of_family(name, &cache)));
        let db = Database::open_cf_descriptors(&database_options(), dir, families)
            .map_err(|error| not_opened(dir, error))?;
        let db = Arc::new(db);
        let found = db.latest_sequence_number();
        if found < marked.write && !mutant("truncate-on-corruption") {
            return Err(StoreError::ShorterThanMark {
                path: dir.to_owned(),
                found,
                mark: marked.write,
            });
        }
        let durable = Arc::new(AtomicU64::new(marked.write));
        let flush = {
            let db = db.clone();
            let durable = durable.clone();
            move || {
                let written = db.latest_sequence_number();
                failpoint::reach("before-sync");
                db.flush_wal(!mutant("wal-not-synced"))?;
                failpoint::reach("synced");
                durable.store(written, Ordering::Relaxed);
                Ok(())
            }
        };
        let mut follow = mark.follow(dir, durable.clone());
        let set_mark = move |moment| {
            if follow(moment)? {
                failpoint::reach("mark-written");
            }
            Ok(())
        };
        let flusher = Flusher::start(
            "ledger-flush",
            dir.to_owned(),
            options.clone(),
            move || flush().map_err(broken),
            set_mark,
        )
        .map_err(in_dir)?;
        let meta = db.cf_handle(META).ok_or_else(|| in_dir(no_family(META)))?;
        let generation = db.get_cf(&meta, GENERATION).map_err(broken);
        drop(meta);
        let generation = generation.map_err(in_dir)?.unwrap_or_default();
        let view = View::first(db.clone(), generation.first().copied().unwrap_or(0));
        Ok(Self {
            flusher,
            db,
            cache,
            dir: dir.to_owned(),
            options,
            durable,
            current: RwLock::new(view),
        })
    }

    pub(crate) fn family(&self, name: &str) -> io::Result<Arc<BoundColumnFamily<'_>>> {
        self.db.cf_handle(name).ok_or_else(|| no_family(name))
    }

    /// Creates the column family unless it exists. Only one thread at a time may call this.
    pub(crate) fn create_bodies_family(&self) -> io::Result<Arc<BoundColumnFamily<'_>>> {
        self.family(BODIES).or_else(|_| {
            let options = options_of_family(BODIES, &self.cache);
            let created = self.db.create_cf(BODIES, &options);
            created.map_err(|error| self.failed("a write", error))?;
            self.family(BODIES)
        })
    }

    pub(crate) fn drop_bodies_family(&self) -> io::Result<()> {
        self.db.drop_cf(BODIES).map_err(broken)
    }

    pub(crate) fn begin_write(&self) -> WriteBatch {
        wal::begin_write(self.durable.load(Ordering::Relaxed))
    }

    /// Makes one write without a sync. A failure ends the process, because the database's content is then uncertain.
    pub(crate) fn write(&self, batch: WriteBatch) -> io::Result<()> {
        self.db.write(batch).map_err(|e| self.failed("a write", e))
    }

    fn failed(&self, what: &str, error: rocksdb::Error) -> io::Error {
        let error = broken(error);
        self.options.failed(&self.dir, what, &error);
        error
    }

    /// Appends entries. They are readable on return. `done` is called once they are durable, in the order of the
    /// calls.
    pub fn append(
        &self,
        entries: Vec<(u64, impl AsRef<[u8]>)>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        let log = self.family(LOG)?;
        let mut batch = self.begin_write();
        for (index, bytes) in &entries {
            Cost::LogEntries.add(1);
            Cost::LogBytes.add(bytes.as_ref().len());
            batch.put_cf(&log, index.to_be_bytes(), bytes);
        }
        self.write(batch)?;
        failpoint::reach("entry-written");
        self.flusher.flushed(done);
        Ok(())
    }

    /// The entries `start..end`, up to about `bytes_max` bytes, but at least one entry if there is one.
    pub fn log_limited(
        &self,
        start: u64,
        end: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<(u64, Vec<u8>)>> {
        let log = self.family(LOG)?;
        let first = start.to_be_bytes();
        let mut found = Vec::new();
        let mut bytes = 0;
        for row in self
            .db
            .iterator_cf(&log, IteratorMode::From(&first, Direction::Forward))
        {
            let (key, value) = row.map_err(broken)?;
            let index = log_index(&key)?;
            bytes += value.len();
            if index >= end || (bytes > bytes_max && !found.is_empty()) {
                break;
            }
            found.push((index, value.into_vec()));
        }
        Ok(found)
    }

    /// The first and last index in the log.
    pub fn log_bounds(&self) -> io::Result<Option<(u64, u64)>> {
        let log = self.family(LOG)?;
        // A search from 0 would visit every deleted entry.
        let from = self.purged()?.map_or(0, |purged| purged + 1);
        let key = from.to_be_bytes();
        let read = |mode| {
            let row = self.db.iterator_cf(&log, mode).next();
            row.map(|row| log_index(&row.map_err(broken)?.0))
                .transpose()
        };
        let first = read(IteratorMode::From(&key, Direction::Forward))?;
        let last = read(IteratorMode::End)?;
        Ok(first.zip(last).filter(|(first, last)| first <= last))
    }

    fn purged(&self) -> io::Result<Option<u64>> {
        self.meta(PURGED)?.as_deref().map(log_index).transpose()
    }

    /// Removes every entry after `last`, or all entries for `None`.
    pub fn truncate_after(&self, last: Option<u64>) -> io::Result<()> {
        let log = self.family(LOG)?;
        let mut batch = self.begin_write();
        let from = last.map_or(0, |last| last + 1);
        batch.delete_range_cf(&log, from.to_be_bytes(), u64::MAX.to_be_bytes());
        self.write(batch)
    }

    /// Removes every entry up to and including `upto`.
    pub fn purge(&self, upto: u64) -> io::Result<()> {
        let (log, meta) = (self.family(LOG)?, self.family(META)?);
        let from = self.purged()?.map_or(0, |purged| purged + 1);
        if upto < from {
            return Ok(());
        }
        let mut batch = self.begin_write();
        batch.delete_range_cf(&log, from.to_be_bytes(), (upto + 1).to_be_bytes());
        batch.put_cf(&meta, PURGED, upto.to_be_bytes());
        self.write(batch)
    }

    pub fn meta(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.db.get_cf(&self.family(META)?, key).map_err(broken)
    }

    /// Writes a meta row, which becomes durable with the next flush.
    pub fn put_meta(&self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let mut batch = self.begin_write();
        batch.put_cf(&self.family(META)?, key, value);
        self.write(batch)
    }

    /// Writes a meta row, which is durable on return. It is never durable before an entry that was appended
    /// earlier.
    pub fn put_meta_durable(
        &self,
        key: &[u8],
        value: &[u8],
    ) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let synced = !mutant("vote-not-synced");
        let written = self.put_meta(key, value).map(|()| {
            failpoint::reach("vote-written");
            synced.then(|| self.flush())
        });
        async move {
            match written? {
                Some(flushed) => flushed.await,
                None => Ok(()),
            }
        }
    }

    /// Resolves once everything written so far is durable.
    pub fn flush(&self) -> impl Future<Output = io::Result<()>> + Send + use<> {
        let (done, flushed) = oneshot::channel();
        self.flusher.flushed(move |result| {
            // The caller no longer waits. The flush happened anyway.
            let _gone = done.send(result);
        });
        async move {
            flushed
                .await
                .map_err(|_| io::Error::other("the store has stopped"))?
        }
    }

    /// Does what [`Self::flush`] does, but first gives another write some time to ask for the flush.
    pub async fn next_flush(&self) -> io::Result<()> {
        let (done, flushed) = oneshot::channel();
        self.flusher.with_next_flush(move |result| {
            let _gone = done.send(result);
        });
        match tokio::time::timeout(SHARED_FLUSH_WAIT, flushed).await {
            Ok(Ok(result)) => result,
            _ => self.flush().await,
        }
    }

    /// Makes everything durable that was written so far, on the caller's thread.
    pub(crate) fn flush_now(&self) -> io::Result<()> {
        let flushed = self.db.flush_wal(true);
        flushed.map_err(|error| self.failed("a flush", error))
    }

    pub fn view(&self) -> View {
        self.current.read().clone()
    }

    fn publish(&self, mut view: View) {
        // The old view is released after the lock.
        let mut current = self.current.write();
        std::mem::swap(&mut *current, &mut view);
    }

    /// A batch of changes to the state. There is one writer: it commits or drops a batch before it begins the next.
    pub fn batch(&self) -> StateBatch {
        StateBatch::new(self.view())
    }

    /// Writes a batch and meta rows in one write, without a sync.
    pub fn commit(&self, rows: StateBatch, meta_rows: &[(&[u8], Vec<u8>)]) -> io::Result<()> {
        let (state, meta) = (self.family(STATE)?, self.family(META)?);
        let mut batch = self.begin_write();
        for (key, value) in rows.changes() {
            match value {
                Some(value) => batch.put_cf(&state, key, value),
                None => batch.delete_cf(&state, key),
            }
        }
        for (key, value) in meta_rows {
            batch.put_cf(&meta, key, value);
        }
        Cost::RowsWritten.add(batch.len());
        self.write(batch)?;
        self.publish(rows.written());
        Ok(())
    }

    /// Replaces the whole state by `rows`. After a crash, either the old or the new state is there. Durable on
    /// return. Must not be called while a batch is being made.
    pub fn replace_state(
        &self,
        rows: impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>>,
        meta_rows: &[(&[u8], Vec<u8>)],
    ) -> io::Result<()> {
        let (state, meta) = (self.family(STATE)?, self.family(META)?);
        let old = self.view().generation();
        let new = if mutant("snapshot-install-not-atomic") {
            old
        } else {
            old ^ 1
        };
        let mut batch = self.begin_write();
        // Remove what an unfinished installation left.
        batch.delete_range_cf(&state, [new], [new + 1]);
        let mut bytes = 0;
        for (count, row) in rows.enumerate() {
            let (key, value) = row?;
            bytes += value.len();
            batch.put_cf(&state, row_key(new, &key), value);
            if count % INSTALL_ROWS == INSTALL_ROWS - 1 || bytes >= holdfast_ledger::BATCH_BYTES {
                bytes = 0;
                self.write(std::mem::replace(&mut batch, self.begin_write()))?;
            }
        }
        batch.put_cf(&meta, GENERATION, [new]);
        for (key, value) in meta_rows {
            batch.put_cf(&meta, key, value);
        }
        batch.delete_range_cf(&state, [old], [old + 1]);
        self.write(batch)?;
        self.publish(View::first(self.db.clone(), new));
        self.flush_now()
    }

    /// The sequence number of the last write.
    pub fn last_write(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Whether a view is open that was made before this write. RocksDB keeps all that such a view can see.
    pub fn has_view_before(&self, write: u64) -> io::Result<bool> {
        let oldest = self
            .db
            .property_int_value("rocksdb.oldest-snapshot-sequence");
        Ok(oldest.map_err(broken)?.is_none_or(|oldest| oldest < write))
    }

    /// Replaces all files, so that none has a row or an entry that is deleted and that no view can see. `free`: the
    /// free bytes of the disk.
    pub fn rewrite(&self, free: u64) -> io::Result<()> {
        OldFiles::list(&self.dir, ".sst")?.must_fit(free)?;
        let logs = OldFiles::list(&self.dir, ".log")?;
        self.flush_filler()?;
        let families = [LOG, META, STATE, BODIES].map(|name| self.db.cf_handle(name));
        for family in families.iter().flatten() {
            self.db.flush_cf(family).map_err(broken)?;
        }
        let tables = OldFiles::list(&self.dir, ".sst")?;
        for family in families.iter().flatten() {
            let all = None::<&[u8]>;
            (self.db).compact_range_cf_opt(family, all, all, &rewrite_all());
        }
        logs.wait_until_gone(&self.dir)?;
        tables.wait_until_gone(&self.dir)?;
        // The manifest has the first and the last key of each table file that there ever was, and a key may be an
        // address. RocksDB begins a new manifest only when it starts, or when the old one is too large.
        let mut manifest = OldFiles::list(&self.dir, "MANIFEST-")?;
        for _ in 0..FILLERS_MAX {
            if manifest.are_gone()? {
                break;
            }
            self.flush_filler()?;
        }
        manifest.wait_until_gone(&self.dir)
    }

    /// Makes RocksDB begin a new write-ahead log, and add a long key to its manifest. No row changes.
    fn flush_filler(&self) -> io::Result<()> {
        let meta = self.family(META)?;
        let mut batch = self.begin_write();
        batch.delete_cf(&meta, vec![0; FILLER_BYTES]);
        self.write(batch)?;
        self.db.flush_cf(&meta).map_err(broken)
    }
}

#[cfg(any(test, feature = "simulation"))]
impl Store {
    /// Passes pending data to the kernel, as if the process had died now.
    pub fn write_out(&self) {
        self.db.flush_wal(false).unwrap();
    }

    /// One of RocksDB's counters.
    #[cfg(test)]
    pub(crate) fn counter(&self, name: &str) -> u64 {
        crate::tests::counter(self.db.property_value("rocksdb.options-statistics"), name)
    }
}
