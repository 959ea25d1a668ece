//! The body store of release 0.6.0 and earlier ones: a RocksDB database in the folder of the segments.
//!
//! It has a row for each chunk, most of them in blob files, and an *end row* that completes a body. A node only reads
//! it, so it needs no free space and runs no compaction. A body without a row in the ledger's database is read from
//! here, until `moving.rs` has moved it. `downgrade.rs` writes this format again.

mod blob_files;
mod downgrade;
mod moving;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_mail::MessageId;
use parking_lot::{Mutex, RwLock};
use rocksdb::{DB, DBRawIterator, Direction, ReadOptions};

use super::rows::StoredRow;
use super::{BodyStore, End, Inner};
use crate::durability_mark::{self, Mark};
use crate::tuning::{block_cache, database_options, family_options};
use crate::{StoreError, broken, not_opened, wal};
pub use downgrade::Downgraded;
pub use moving::{BodyMove, MoveObstacle, MoveProgress, MoveStep};

/// The chunk number of the end row.
const END: u32 = u32::MAX;

/// These files are removed first, and in this order. A crash then leaves a whole database, or none.
const MAIN_FILES: [&str; 2] = [durability_mark::FILE, "CURRENT"];

const OTHER_PREFIXES: [&str; 6] = [
    "DAMAGED_TABLE",
    "IDENTITY",
    "LOCK",
    "LOG",
    "MANIFEST-",
    "OPTIONS-",
];
const OTHER_SUFFIXES: [&str; 4] = [".blob", ".dbtmp", ".log", ".sst"];

pub(super) struct OldStore {
    dir: PathBuf,
    /// `None`: there is no database, or it is damaged.
    db: RwLock<Option<DB>>,
    /// Why it does not open.
    damage: Option<String>,
    /// Whether it was open at the start.
    has_existed: bool,
    /// The size of its files. `None`: they are all gone.
    bytes: Mutex<Option<u64>>,
}

fn key(id: MessageId, chunk: u32) -> [u8; 20] {
    let mut key = [0; 20];
    key[..16].copy_from_slice(&id.to_bytes());
    key[16..].copy_from_slice(&chunk.to_be_bytes());
    key
}

fn options() -> rocksdb::Options {
    let mut options = family_options(database_options(), &block_cache(8 << 20), 16 << 20);
    options.set_compression_type(rocksdb::DBCompressionType::None);
    options.set_enable_blob_files(true);
    options.set_min_blob_size(512);
    options.set_blob_file_size(64 << 20);
    options
}

/// The files of the database with their sizes, in the order of their names' numbers.
fn files(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for file in std::fs::read_dir(dir)? {
        let file = file?;
        let name = file.file_name().to_string_lossy().into_owned();
        if MAIN_FILES.contains(&name.as_str())
            || OTHER_PREFIXES.iter().any(|it| name.starts_with(it))
            || OTHER_SUFFIXES.iter().any(|it| name.ends_with(it))
        {
            files.push((file.path(), file.metadata()?.len()));
        }
    }
    files.sort_by_cached_key(|(path, _)| (path.as_os_str().len(), path.clone()));
    Ok(files)
}

/// `None`: a crash has interrupted the creation of the database.
fn open_for_reading(dir: &Path) -> Result<Option<DB>, StoreError> {
    // The first releases wrote no mark.
    let mark = Mark::open(&dir.join(durability_mark::FILE), true);
    if let Some(mark) = mark.map_err(StoreError::in_dir(dir))? {
        mark.check_manifest(dir)?;
    }
    if !dir.join("CURRENT").exists() {
        return Ok(None);
    }
    // 0 instead of the mark: the bodies before a gap in the write-ahead log are worth keeping.
    wal::prepare(dir, 0)?;
    let db = DB::open_for_read_only(&options(), dir, false);
    db.map(Some).map_err(|error| not_opened(dir, error))
}

/// A file that is gone is damage too. RocksDB passes on the text of the system's error, but not its number.
fn unreadable(error: rocksdb::Error) -> io::Error {
    if error.as_ref().contains("No such file or directory") {
        return io::Error::new(io::ErrorKind::InvalidData, error);
    }
    broken(error)
}

impl OldStore {
    pub(super) fn open(dir: &Path) -> Result<Self, StoreError> {
        let files = files(dir).map_err(StoreError::in_dir(dir))?;
        let (db, damage) = match open_for_reading(dir) {
            Ok(db) => (db, None),
            Err(StoreError::Damaged { why, .. }) => (None, Some(why)),
            Err(error) => return Err(error),
        };
        let bytes = files.iter().map(|(_, len)| *len).reduce(|a, b| a + b);
        Ok(Self {
            dir: dir.to_owned(),
            has_existed: db.is_some(),
            db: RwLock::new(db),
            damage,
            bytes: Mutex::new(bytes),
        })
    }

    pub(super) fn has_existed(&self) -> bool {
        self.has_existed
    }

    fn get(&self, id: MessageId, chunk: u32) -> io::Result<Option<Vec<u8>>> {
        let db = self.db.read();
        let value = db.as_ref().map(|db| db.get(key(id, chunk)));
        value.unwrap_or(Ok(None)).map_err(unreadable)
    }

    pub(super) fn end(&self, id: MessageId) -> io::Result<Option<End>> {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "an end row is damaged");
        let decode = |row: Vec<u8>| End::decode(&row).map(|(end, _)| end).ok_or_else(damaged);
        self.get(id, END)?.map(decode).transpose()
    }

    pub(super) fn chunk(&self, id: MessageId, number: usize) -> io::Result<Bytes> {
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "a chunk is missing");
        Ok(self.get(id, number as u32)?.ok_or_else(missing)?.into())
    }

    /// Ids that have any row and are older than `before`, the youngest first. The search runs backwards, because
    /// RocksDB reads each row that it visits, and the last row of a body is its small end row. `InvalidData`: a table
    /// file is damaged. `is_moved`: whether the move may have removed the body's blob files.
    fn ids(
        &self,
        before: Option<MessageId>,
        limit: usize,
        is_moved: impl Fn(MessageId) -> bool,
    ) -> io::Result<Vec<MessageId>> {
        let mut older = before.map_or(Some(u128::MAX), |id| id.0.checked_sub(1));
        let mut found = Vec::new();
        let db = self.db.read();
        let db = db.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let mut rows = db.raw_iterator();
        while let Some(youngest) = older
            && found.len() < limit
        {
            rows.seek_for_prev(key(MessageId(youngest), END));
            let id = match (rows.key(), rows.status()) {
                (Some(row_key), _) => (row_key.get(..16).and_then(MessageId::from_bytes))
                    .ok_or(io::ErrorKind::InvalidData)?,
                (None, Ok(())) => break,
                (None, Err(error)) => {
                    let id = last_with_a_row(db, MessageId(youngest));
                    db.get(key(id, END)).map_err(unreadable)?;
                    // A body without any sign of a blob file shows that a table file is the cause.
                    if !is_moved(id) && matches!(db.get_pinned(key(id, 0)), Ok(None)) {
                        return Err(unreadable(error));
                    }
                    id
                }
            };
            found.push(id);
            older = id.0.checked_sub(1);
        }
        Ok(found)
    }

    fn remove_files(&self) -> io::Result<()> {
        self.db.write().take();
        for name in MAIN_FILES {
            match std::fs::remove_file(self.dir.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => File::open(&self.dir)?.sync_all()?,
            }
        }
        for (path, _) in files(&self.dir)? {
            std::fs::remove_file(path)?;
        }
        File::open(&self.dir)?.sync_all()?;
        *self.bytes.lock() = None;
        Ok(())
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
/// gone or damaged. The bindings give no key without its value, so this halves the range until one id is left.
fn last_with_a_row(db: &DB, youngest: MessageId) -> MessageId {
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
    MessageId(id)
}

impl BodyStore {
    /// The size of the files that an earlier release has left. `None`: there are none.
    pub fn old_bytes(&self) -> Option<u64> {
        *self.0.old.bytes.lock()
    }

    /// Why the store of an earlier release does not open. Its bodies count as missing.
    pub fn old_damage(&self) -> Option<&str> {
        self.0.old.damage.as_deref()
    }

    /// Stops reading a store that is too damaged to be moved. Its bodies count as missing, and its files stay.
    pub fn close_old(&self) {
        self.0.old.db.write().take();
    }

    /// Removes the files of a store that is not read, with any bodies in them.
    pub fn remove_old_files(&self) -> io::Result<()> {
        self.0.old.remove_files()?;
        self.0.ask_for_sweep();
        Ok(())
    }
}

impl Inner {
    /// Deletes the rows that hide bodies of the old store, if that is gone.
    pub(super) fn delete_needless_hidden_rows(&self) -> io::Result<()> {
        if self.old.bytes.lock().is_some() {
            return Ok(());
        }
        for row in self.rows.scan(MessageId(0), Direction::Forward) {
            if let (id, StoredRow::Hidden) = row? {
                let mut rows = self.rows.lock();
                if self.rows.get(id)? == Some(StoredRow::Hidden) {
                    rows.write(&[(id, None)])?;
                }
            }
        }
        Ok(())
    }
}
