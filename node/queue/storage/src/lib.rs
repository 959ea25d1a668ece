//! Stores a node's data. Only this crate uses RocksDB.
//!
//! - The *ledger* is a RocksDB database with the log, meta rows (vote, marks), the state and the places of the bodies,
//!   in one write-ahead log. A crash leaves a prefix of what was written, so applying an entry needs no flush of its own.
//! - The *bodies* of messages are in segment files (`bodies/`).
//!
//! Writes go in unsynced. One thread for each store flushes, and everything that arrived meanwhile shares the next
//! flush. A vote waits in the same queue as entries.
//!
//! A failed write or flush is never retried: the kernel may have dropped the pages and called them clean. The process
//! ends instead. After an error that can lose synced bytes, such as EIO, the store is *poisoned*: a marker file
//! keeps it from opening again. A full disk, a quota, or too few file descriptors put nothing at risk: the node
//! restarts and waits until its stores open. `disk_errors.rs` says for each error which of the two it is.
//!
//! `durability_mark.rs` notices a database that comes back with less than it had. A node that has lost entries does not
//! vote; lost bodies are fetched again. `tuning.rs` has the options of RocksDB, and `row_cache.rs` spares it most
//! reads. `wal.rs` cuts off what a power cut left at the end of a write-ahead log. `reserve.rs` keeps disk space for
//! the next start. `old_files.rs` shows whether deleted rows have left the disk.
//!
//! | question | file |
//! |---|---|
//! | Which reads of the state reach RocksDB? | `row_cache.rs`, `prefetch` in `state.rs` |
//! | Which disk errors are temporary, and which are final? | `disk_errors.rs` |
//! | When does the space of a deleted body return? | `bodies/space.rs` |

mod bodies;
pub mod cost;
mod disk_errors;
mod durability_mark;
mod flusher;
mod free_space;
mod ledger;
mod old_files;
mod reserve;
mod row_cache;
mod state;
#[cfg(test)]
mod tests;
mod tuning;
mod wal;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_system::last_copy::REPLACE;
use parking_lot::Mutex;

pub use bodies::{
    BodyMove, BodyStore, CHUNK_BYTES, Downgraded, End, MoveObstacle, MoveProgress, MoveStep,
    Reader, Sweep, Writer,
};
pub use disk_errors::Severity;
pub use flusher::FlushTimes;
pub use free_space::{Disk, INODES_FREE_MIN, Space, disk_space};
pub use ledger::Store;
pub use reserve::release as release_reserve;
pub use state::{StateBatch, View};

#[derive(Clone)]
pub struct Options {
    /// Called once when a write or flush has failed. It must end the process.
    pub fatal: Arc<dyn Fn(String) + Send + Sync>,
    pub flush_times: FlushTimes,
    pub failures: Failures,
}

/// The directories in which a write or flush has failed, with the reason. Clones share the data.
#[derive(Clone, Debug, Default)]
pub struct Failures(Arc<Mutex<BTreeMap<PathBuf, String>>>);

/// Why a store does not open.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{path} cannot be opened: {why}. Do not repair it. {REPLACE}")]
    Damaged { path: PathBuf, why: String },
    #[error(
        "{path} cannot be opened now: {why}. Nothing was changed and nothing is lost. Check that \
         this node is not running already, that the disk has free space, and that this user may \
         write there"
    )]
    NotOpened { path: PathBuf, why: String },
    #[error(
        "{path} was poisoned by a failed write: {why}. Acknowledged data may be missing, so this \
         node must not use it again. {REPLACE}. Put the new data on another disk"
    )]
    Poisoned { path: PathBuf, why: String },
    #[error(
        "{path} ends at write {found}, but write {mark} was durable before: entries or a vote are missing. This node \
         must not vote. {REPLACE}"
    )]
    ShorterThanMark {
        path: PathBuf,
        found: u64,
        mark: u64,
    },
    #[error(
        "{path} is missing or damaged. It records how much of this node's database is durable. \
         Without it, missing entries cannot be detected, so this node must not vote. {REPLACE}"
    )]
    MarkLost { path: PathBuf },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
}

impl StoreError {
    fn in_dir(dir: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Io {
            path: dir.to_owned(),
            error,
        }
    }
}

impl Options {
    /// Handles a failed write or flush in `dir`: nothing more is acknowledged, and the process ends. The directory is
    /// poisoned only after a final error. Otherwise disks that fill up together would cost every copy.
    ///
    /// After an error, RocksDB refuses further writes to the file without saying why. Such a write may be reported
    /// here before the original error. So the original error decides.
    fn failed(&self, dir: &Path, what: &str, error: &io::Error) {
        let fallback = format!("{what} in {} failed: {error}", dir.display());
        let cause = is_secondary_error(error).then(|| self.failures.cause(dir));
        let why = cause.flatten().unwrap_or(fallback);
        if self.failures.record_if_first(dir, &why) && Severity::from_error(&why) == Severity::Final
        {
            poison(dir, &why);
        }
        (self.fatal)(why);
    }
}

impl Failures {
    /// The original error in `dir`. Waits for it up to `CAUSE_WAIT`.
    fn cause(&self, dir: &Path) -> Option<String> {
        let until = Instant::now() + CAUSE_WAIT;
        loop {
            let cause = self.0.lock().get(dir).cloned();
            if cause.is_some() || Instant::now() >= until {
                return cause;
            }
            std::thread::sleep(CAUSE_POLL);
        }
    }

    /// Records the failure if it is the first in `dir`, or the first final one. Returns whether it was recorded.
    fn record_if_first(&self, dir: &Path, why: &str) -> bool {
        let mut all = self.0.lock();
        let is_final = |why: &str| Severity::from_error(why) == Severity::Final;
        let record_if_first = match all.get(dir) {
            None => true,
            Some(cause) => is_final(why) && !is_final(cause),
        };
        if record_if_first {
            all.insert(dir.to_owned(), why.to_owned());
        }
        record_if_first
    }
}

/// How long a write that failed because of an earlier error waits for that error to be reported. This is normally
/// enough, but a busy machine may delay a thread for longer. Without the original error, the directory is poisoned.
const CAUSE_WAIT: Duration = Duration::from_secs(2);
const CAUSE_POLL: Duration = Duration::from_millis(5);

/// Whether RocksDB refuses a file because of an earlier error, which it does not name
/// (`file/writable_file_writer.h`, `db/log_writer.cc`).
fn is_secondary_error(error: &io::Error) -> bool {
    let error = error.to_string();
    ["Seen error", "has previous error"]
        .iter()
        .any(|text| error.contains(text))
}

/// The file that marks a directory as unusable, with the reason.
const POISONED: &str = "POISONED";

/// Durably marks the directory as unusable.
fn poison(dir: &Path, why: &str) {
    let written = File::create(dir.join(POISONED))
        .and_then(|mut mark| {
            mark.write_all(why.as_bytes())
                .and_then(|()| mark.sync_all())
        })
        .and_then(|()| File::open(dir)?.sync_all());
    if let Err(error) = written {
        // The disk is failing, and the process ends anyway. The mark only gives a better message at the next start.
        tracing::error!("cannot mark {} as unusable: {error}", dir.display());
    }
}

/// Why a database does not open. Only damage is final. A lock of another process, a full disk or a missing
/// permission is temporary, and the data must stay. RocksDB also reports a file as corrupt if it cannot open it
/// because disk space or file descriptors are missing.
fn not_opened(path: &Path, error: rocksdb::Error) -> StoreError {
    let path = path.to_owned();
    let why = error.to_string();
    match (error.kind(), Severity::from_error(&why)) {
        (_, Severity::Waits(_)) => StoreError::NotOpened { path, why },
        (rocksdb::ErrorKind::Corruption, _) => StoreError::Damaged { path, why },
        _ => StoreError::NotOpened { path, why },
    }
}

/// Refuses a directory that was poisoned by a final error. Earlier versions also poisoned directories after
/// temporary errors; their data is complete, so these are used again.
fn refuse_poisoned(dir: &Path) -> Result<(), StoreError> {
    let in_dir = StoreError::in_dir(dir);
    let marker = dir.join(POISONED);
    let why = match std::fs::read_to_string(&marker) {
        Ok(why) => why,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(in_dir(error)),
    };
    if Severity::from_error(&why) == Severity::Final {
        return Err(StoreError::Poisoned {
            path: dir.to_owned(),
            why,
        });
    }
    tracing::warn!(
        "{} was closed by an earlier version because {why}. No acknowledged data is lost, so it is \
         used again",
        dir.display()
    );
    std::fs::remove_file(&marker)
        .and_then(|()| File::open(dir)?.sync_all())
        .map_err(in_dir)
}

/// `InvalidData` for damage on disk. Other errors may be temporary.
fn broken(error: rocksdb::Error) -> io::Error {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => io::Error::new(io::ErrorKind::InvalidData, error),
        _ => io::Error::other(error),
    }
}
