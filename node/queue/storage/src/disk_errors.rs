//! Decides what a node does after an error of the disk or the operating system.
//!
//! The question is whether bytes that were durable before may be lost. An error before a byte is written risks none of
//! them. The same is true for missing space that only a sync reports, as with NFS and disks that allocate late: blocks
//! with synced bytes keep them, and bytes without a block were not acknowledged. After each of these errors the process
//! ends, so that no sync is tried twice on the same file. When RocksDB opens again, it replays its write-ahead logs
//! into new files, and bodies go to a new segment. So the stores are safe to use again.
//!
//! Errors arrive as text, because RocksDB and openraft pass on no error number. The text comes from the operating
//! system, and is compared with the operating system's own text.

use std::io;

use holdfast_mail::mutant;
use rustix::io::Errno;

/// What a node does about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// No durable data is at risk. The node restarts, and waits until an operator has done what the text says.
    Waits(&'static str),
    /// No durable data is at risk. The node restarts, and reports the problem if its databases do not open.
    Restarts,
    /// Durable data may be lost, so the database is not used again.
    Final,
}

use Severity::{Final, Restarts, Waits};

/// The first errno found in the text decides. Other errors are final, except [`COMPACTION_READ_ERROR`].
const BY_ERRNO: [(Errno, Severity); 13] = [
    // The disk failed during a write. The block may also contain synced bytes, and the kernel may report it as
    // written.
    (Errno::IO, Final),
    // The disk had no free block, so nothing was written.
    (
        Errno::NOSPC,
        Waits("the disk is full; free some space or inodes"),
    ),
    (
        Errno::DQUOT,
        Waits("the disk quota is used up; free some space, or raise the quota"),
    ),
    // No file was opened, so nothing was written.
    (
        Errno::MFILE,
        Waits("this process has too many open files and connections; raise its limit (ulimit -n)"),
    ),
    (
        Errno::NFILE,
        Waits("the system has too many open files; raise its limit (sysctl fs.file-max)"),
    ),
    (
        Errno::NOMEM,
        Waits("the system is out of memory; free some"),
    ),
    // The file was missing or not writable. The next start shows whether the database lacks a file or the disk
    // needs a repair.
    (Errno::NOENT, Restarts),
    (Errno::ACCESS, Restarts),
    (Errno::PERM, Restarts),
    (Errno::ROFS, Restarts),
    (Errno::FBIG, Restarts),
    // The call had no effect.
    (Errno::AGAIN, Restarts),
    (Errno::INTR, Restarts),
];

/// Damage that a compaction of an earlier release's bodies has read. No write had failed, but the store was poisoned.
const COMPACTION_READ_ERROR: &str = "Corruption: Blob CRC mismatch";

impl Severity {
    pub fn from_error(error: &str) -> Self {
        if mutant("every-error-is-final") {
            return Final;
        }
        let named = BY_ERRNO
            .iter()
            .find(|(errno, _)| error.contains(&text(*errno)));
        match named {
            Some((_, severity)) => *severity,
            None if error.contains(COMPACTION_READ_ERROR) => Restarts,
            None => Final,
        }
    }

    pub fn is_waiting(self) -> bool {
        matches!(self, Waits(_))
    }
}

/// The operating system's text, as in RocksDB's errors. Rust would add the number.
fn text(errno: Errno) -> String {
    let text = io::Error::from(errno).to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_known_by_their_text_from_any_source() {
        let quota = Waits("the disk quota is used up; free some space, or raise the quota");
        for (error, severity) in [
            (
                "IO error: While appending to file: /d/bodies/000009.log: Disk quota exceeded",
                quota,
            ),
            ("Disk quota exceeded (os error 122)", quota),
            (
                "IO error: No space left on device: While fsync: /d/ledger/000004.log: No space left on device",
                Waits("the disk is full; free some space or inodes"),
            ),
            (
                "IO error: While fsync: /d/ledger/000004.log: Input/output error",
                Final,
            ),
            (
                "IO error: No such file or directory: While open a file for random read: /d/000007.blob",
                Restarts,
            ),
            ("Corruption: block checksum mismatch", Final),
            ("Corruption: Blob CRC mismatch; Input/output error", Final),
            // A temporary and a final error in one text.
            ("No space left on device; Input/output error", Final),
        ] {
            assert_eq!(Severity::from_error(error), severity, "{error}");
        }
    }

    #[test]
    fn what_rocksdb_says_of_an_error_is_found_in_the_table() {
        let error = rocksdb::DB::open_default("/proc/none/database").unwrap_err();
        assert_eq!(Severity::from_error(error.as_ref()), Restarts, "{error}");
    }
}
