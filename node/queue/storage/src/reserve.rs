//! Disk space that a node reserves: a file whose blocks are allocated but never written.
//!
//! - The file shows when a quota is nearly used up. Not every file system subtracts quotas from its free blocks. If
//!   the file cannot have its full length, the node is low on space, whatever the file system says.
//! - The node deletes the file before it opens the database. RocksDB needs space to replay its write-ahead logs, and
//!   the cluster needs space to deliver mail and so free more.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, Mode, OFlags};
use rustix::io::retry_on_intr;

const NAME: &str = "RESERVE";

/// The reserve is one part in `PART` of the space that a node keeps free, but at most `BYTES_MAX`. That is enough for
/// everything that the database has in memory.
const PART: u64 = 4;
const BYTES_MAX: u64 = 64 << 20;

/// How often an existing reserve is checked, at least, and how soon a missing one is tried again.
const CHECK_EVERY: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct Reserve {
    path: PathBuf,
    last: Option<Attempt>,
}

struct Attempt {
    at: Instant,
    fits: bool,
    /// Free bytes on the file system at that time.
    free: u64,
}

/// Deletes the reserve file. The node creates it again while it runs, if there is enough space.
pub fn release(data_dir: &Path) {
    match std::fs::remove_file(data_dir.join(NAME)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(
                "cannot delete the reserve file {}: {error}",
                data_dir.join(NAME).display()
            );
        }
        _ => {}
    }
}

/// Whether a file of this size fits into `dir` now. True if the file system cannot tell.
pub(crate) fn has_room(dir: &Path, bytes: u64) -> bool {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let allocated = rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR).and_then(|file| {
        retry_on_intr(|| rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes))
    });
    !allocated.is_err_and(|error| lacks_room(&error.into()))
}

fn lacks_room(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), QuotaExceeded | StorageFull)
}

impl Reserve {
    pub(crate) fn in_dir(data_dir: &Path) -> Self {
        Self {
            path: data_dir.join(NAME),
            last: None,
        }
    }

    /// Whether the disk has space for the reserve, and for the same amount again. `free_min` is what the node keeps
    /// free, `free` is what the file system reports as free. Checks the disk only from time to time, and whenever
    /// the reserve may have become too small.
    pub(crate) fn ensure(&mut self, free_min: u64, free: u64) -> bool {
        let bytes = (free_min / PART).min(BYTES_MAX);
        if bytes == 0 {
            return true;
        }
        if let Some(last) = &self.last {
            let is_due = if last.fits {
                last.at.elapsed() >= CHECK_EVERY || free + bytes / 2 < last.free
            } else {
                last.at.elapsed() >= RETRY_EVERY
            };
            if !is_due {
                return last.fits;
            }
        }
        let fits = self.allocate(bytes);
        let at = Instant::now();
        self.last = Some(Attempt { at, fits, free });
        fits
    }

    /// Returns `false` only if space or quota is lacking. The stores report all other errors.
    fn allocate(&self, bytes: u64) -> bool {
        let allocated = File::options()
            .create(true)
            .write(true)
            .truncate(false)
            .open(&self.path)
            .and_then(|file| {
                let all = || rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes * 2);
                retry_on_intr(all)?;
                file.set_len(bytes)
            });
        let fits = !allocated.is_err_and(|error| lacks_room(&error));
        if !fits && let Some(dir) = self.path.parent() {
            // Some of the space may have been allocated.
            release(dir);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_takes_room_while_the_node_runs_and_releases_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut reserve = Reserve::in_dir(dir.path());
        assert!(reserve.ensure(4 << 20, u64::MAX / 2));
        let file = dir.path().join(NAME);
        assert_eq!(file.metadata().unwrap().len(), 1 << 20);
        release(dir.path());
        assert!(!file.exists());
        release(dir.path());
    }

    #[test]
    fn a_node_that_keeps_nothing_free_has_no_reserve() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Reserve::in_dir(dir.path()).ensure(0, 0));
        assert!(!dir.path().join(NAME).exists());
    }
}
