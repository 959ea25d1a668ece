//! The RocksDB database of the bodies. It is reopened when a compaction finds corrupt data.
//!
//! After a compaction has read a wrong checksum, RocksDB refuses all writes until it is opened again
//! (`db/error_handler.cc`). Nothing is lost by that: the compaction's output is discarded, and a refused write has not
//! begun. The bindings cannot clear the error. Without paranoid checks, RocksDB would ignore failed flushes too.
//!
//! So the write-ahead log is synced, and the database is reopened without blob garbage collection, while readers and
//! writers wait. Compactions then read no blob file. If one fails again, a table file is damaged beyond repair.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use rocksdb::{DB, ErrorKind, WriteBatch};

use crate::broken_blobs::{self, UnsealedBlobs};
use crate::disk_errors::NEEDS_RESTART;
use crate::{Options, StoreError, broken, not_opened, wal};

/// The marker file that records a damaged table file for the next start.
const DAMAGED_TABLE: &str = "DAMAGED_TABLE";

/// Which files compactions are allowed to rewrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compaction {
    All,
    /// Only table files, until no row names a blob file that is lost or short.
    BlobsLost,
    /// Only table files, until the damaged bodies are deleted.
    BlobsDamaged,
    /// Nothing.
    TableDamaged,
}

pub(crate) struct BodyDatabase {
    /// `None`: it could not be opened again, and the process ends.
    opened: RwLock<Option<OpenDatabase>>,
    dir: PathBuf,
    db_options: rocksdb::Options,
    options: Options,
}

struct OpenDatabase {
    db: DB,
    /// Increases at each reopening, so that writers that fail together reopen the database only once.
    open_count: u64,
    compaction: Mutex<Compaction>,
    unsealed: Mutex<UnsealedBlobs>,
}

impl OpenDatabase {
    fn new(
        dir: &Path,
        mut db_options: rocksdb::Options,
        mut compaction: Compaction,
        open_count: u64,
    ) -> Result<Self, StoreError> {
        let in_dir = StoreError::in_dir(dir);
        // 0 instead of the mark (`durability_mark.rs`): the bodies before a gap in the WAL are worth keeping.
        wal::prepare(dir, 0)?;
        // Compactions must not create or delete a file before the files are checked.
        db_options.set_disable_auto_compactions(true);
        let db = DB::open(&db_options, dir).map_err(|error| not_opened(dir, error))?;
        let mut unsealed = UnsealedBlobs::find(dir).map_err(in_dir)?;
        unsealed.delete_unused(&db).map_err(in_dir)?;
        if dir.join(DAMAGED_TABLE).try_exists().map_err(in_dir)? {
            compaction = Compaction::TableDamaged;
        } else if compaction == Compaction::All && has_lost_blob_bytes(&db, dir).map_err(in_dir)? {
            compaction = Compaction::BlobsLost;
        }
        set_compaction(&db, compaction).map_err(|error| not_opened(dir, error))?;
        Ok(Self {
            db,
            open_count,
            compaction: Mutex::new(compaction),
            unsealed: Mutex::new(unsealed),
        })
    }
}

/// Even without blob garbage collection, RocksDB deletes blob files that have no live body.
fn set_compaction(db: &DB, compaction: Compaction) -> Result<(), rocksdb::Error> {
    let has_blob_gc = (compaction == Compaction::All).to_string();
    let is_off = (compaction == Compaction::TableDamaged).to_string();
    db.set_options(&[
        ("enable_blob_garbage_collection", has_blob_gc.as_str()),
        ("disable_auto_compactions", is_off.as_str()),
    ])
}

/// Returns whether blob files are missing or short. RocksDB opens such a file only when it reads a body there.
fn has_lost_blob_bytes(db: &DB, dir: &Path) -> io::Result<bool> {
    let expected = db.property_int_value("rocksdb.live-blob-file-size");
    let expected = expected.map_err(broken)?.unwrap_or(0);
    let mut found = 0;
    for file in std::fs::read_dir(dir)? {
        let file = file?;
        if file.path().extension() == Some("blob".as_ref()) {
            found += file.metadata()?.len();
        }
    }
    let has_lost = found < expected;
    if has_lost {
        tracing::error!(
            "{} has {found} bytes in blob files, and should have {expected}: bodies that this node has acknowledged \
             may be missing. It reads all its bodies, and fetches those that it lacks",
            dir.display()
        );
    }
    Ok(has_lost)
}

impl BodyDatabase {
    pub(crate) fn open(
        dir: &Path,
        db_options: rocksdb::Options,
        options: Options,
    ) -> Result<Self, StoreError> {
        let opened = OpenDatabase::new(dir, db_options.clone(), Compaction::All, 0)?;
        Ok(Self {
            opened: RwLock::new(Some(opened)),
            dir: dir.to_owned(),
            db_options,
            options,
        })
    }

    fn opened(&self) -> io::Result<MappedRwLockReadGuard<'_, OpenDatabase>> {
        RwLockReadGuard::try_map(self.opened.read(), Option::as_ref)
            .map_err(|_| io::Error::other(NEEDS_RESTART))
    }

    /// Drop the guard before the next call of any method here: a pending reopen would deadlock with that call.
    pub(crate) fn db(&self) -> io::Result<MappedRwLockReadGuard<'_, DB>> {
        Ok(MappedRwLockReadGuard::map(self.opened()?, |it| &it.db))
    }

    pub(crate) fn is(&self, compaction: Compaction) -> bool {
        self.opened()
            .is_ok_and(|it| *it.compaction.lock() == compaction)
    }

    /// Writes `batch()`. After a corruption error, reopens the database and retries. Other errors end the process.
    pub(crate) fn write(&self, batch: impl Fn() -> WriteBatch) -> io::Result<()> {
        loop {
            let (open_count, written) = {
                let opened = self.opened()?;
                (opened.open_count, opened.db.write(batch()))
            };
            match written {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Corruption => {
                    self.reopen(open_count, error)?
                }
                Err(error) => return Err(self.failed("a write", broken(error))),
            }
        }
    }

    /// Reopens after a background corruption error. A write does that too, but a full node may write nothing.
    pub(crate) fn reopen_if_stopped(&self) -> io::Result<()> {
        let (open_count, written) = {
            let opened = self.opened()?;
            let errors = opened.db.property_int_value("rocksdb.background-errors");
            if errors.map_err(broken)? == Some(0) {
                return Ok(());
            }
            (
                opened.open_count,
                opened.db.write_without_wal(WriteBatch::default()),
            )
        };
        match written {
            Err(error) if error.kind() == ErrorKind::Corruption => self.reopen(open_count, error),
            // RocksDB keeps any other error for the next write.
            other => other.map_err(broken),
        }
    }

    fn reopen(&self, open_count: u64, damage: rocksdb::Error) -> io::Result<()> {
        let mut opened = self.opened.write();
        let Some(old) = opened.take_if(|it| it.open_count == open_count) else {
            return Ok(());
        };
        // The flusher acknowledges earlier writes after a flush of the new database, which does not cover this WAL.
        let flushed = old.db.flush_wal(true);
        flushed.map_err(|error| self.failed("a flush", broken(error)))?;
        let compaction = *old.compaction.lock();
        let new = match compaction {
            Compaction::All => self.reopen_without_blob_gc(old, &damage),
            Compaction::BlobsLost | Compaction::BlobsDamaged => {
                self.mark_damaged_table().and_then(|()| Err(broken(damage)))
            }
            // No compaction has run, so the cause is not known.
            Compaction::TableDamaged => return Err(self.failed("a write", broken(damage))),
        };
        *opened = Some(new.map_err(|error| {
            let error = io::Error::other(format!("{NEEDS_RESTART}: {error}"));
            self.failed("a compaction", error)
        })?);
        Ok(())
    }

    fn reopen_without_blob_gc(
        &self,
        old: OpenDatabase,
        damage: &rocksdb::Error,
    ) -> io::Result<OpenDatabase> {
        tracing::error!(
            "{} has damaged data: {damage}. This node goes on, reads all its bodies, and fetches the bad ones from \
             the other nodes. Check the disk",
            self.dir.display()
        );
        let written = old.db.latest_sequence_number();
        let open_count = old.open_count + 1;
        drop(old);
        let new = OpenDatabase::new(
            &self.dir,
            self.db_options.clone(),
            Compaction::BlobsDamaged,
            open_count,
        );
        let new = new.map_err(|error| match error {
            // The next start says what to do.
            StoreError::Damaged { why, .. } => io::Error::other(why),
            other => io::Error::other(other),
        })?;
        if new.db.latest_sequence_number() < written {
            return Err(io::Error::other("its write-ahead log has lost writes"));
        }
        Ok(new)
    }

    fn mark_damaged_table(&self) -> io::Result<()> {
        File::create(self.dir.join(DAMAGED_TABLE))?.sync_all()?;
        File::open(&self.dir)?.sync_all()
    }

    fn failed(&self, what: &str, error: io::Error) -> io::Error {
        self.options.failed(&self.dir, what, &error);
        error
    }

    /// Call this when no table file names a damaged body any more.
    pub(crate) fn forget_damaged_blobs(&self) -> io::Result<()> {
        {
            let opened = self.opened()?;
            let mut compaction = opened.compaction.lock();
            if *compaction == Compaction::BlobsDamaged {
                // The damage may have been a file that is short.
                *compaction = Compaction::BlobsLost;
            }
        }
        self.forget_broken_files()
    }

    /// Deletes truncated blob files that no row needs. Resumes blob garbage collection once no row needs a lost one.
    pub(crate) fn forget_broken_files(&self) -> io::Result<()> {
        let opened = self.opened()?;
        opened.unsealed.lock().delete_unused(&opened.db)?;
        let mut compaction = opened.compaction.lock();
        if *compaction == Compaction::BlobsLost
            && broken_blobs::are_all_complete(&opened.db, &self.dir)?
        {
            set_compaction(&opened.db, Compaction::All).map_err(broken)?;
            *compaction = Compaction::All;
        }
        Ok(())
    }
}
