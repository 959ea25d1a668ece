//! Finds blob files that are missing or have no footer. A process that dies during a flush leaves one without a footer,
//! and so does a disk that loses a file's end. A footer with a wrong checksum counts as none.
//!
//! RocksDB never deletes a file without a footer, because it takes it for one that is being written
//! (`ShouldKeepFooterlessBlobFile`). So the file would keep its disk space, and its mail would outlast an erasure.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rocksdb::DB;
use rustix::fs::{FlockOperation, fcntl_lock};

use crate::{broken, wal};

/// A footer has this length, begins with these bytes, and ends with its checksum (`db/blob/blob_log_format.h`).
const FOOTER_BYTES: u64 = 32;
const FOOTER_BEGINS: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// The shortest file that has a header and a footer.
const FILE_BYTES_MIN: u64 = 30 + FOOTER_BYTES;

/// The blob files without a footer, with their numbers.
pub(crate) struct UnsealedBlobs(Vec<(u64, PathBuf)>);

impl UnsealedBlobs {
    /// The caller must hold the database's lock, and RocksDB must not flush or compact: a file that is being written
    /// has no footer either.
    pub(crate) fn find(dir: &Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for file in std::fs::read_dir(dir)? {
            let path = file?.path();
            if let Some(number) = blob_number(&path)
                && !has_footer(&path)?
            {
                files.push((number, path));
            }
        }
        Ok(Self(files))
    }

    /// Deletes the files that the database does not name any more.
    pub(crate) fn delete_unused(&mut self, db: &DB) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let used = used_blobs(db)?;
        while let Some(at) = self.0.iter().position(|(it, _)| !used.contains(it)) {
            match std::fs::remove_file(&self.0[at].1) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => drop(self.0.swap_remove(at)),
            }
        }
        Ok(())
    }
}

/// Deletes the half-written blob files of a body store that this process has not opened, and writes nothing. A
/// compaction that has used up the disk leaves such a file, and no database opens before there is space again.
pub fn delete_unfinished(dir: &Path) -> io::Result<()> {
    // Take RocksDB's own lock, because a read-only open does not. Another process may be writing these files.
    let lock = File::options().write(true).open(dir.join("LOCK"))?;
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive)?;
    let mut unsealed = UnsealedBlobs::find(dir)?;
    if unsealed.0.is_empty() {
        return Ok(());
    }
    let db = DB::open_for_read_only(&rocksdb::Options::default(), dir, false).map_err(broken)?;
    unsealed.delete_unused(&db)
}

/// Whether every blob file that the database names is there, up to its footer.
pub(crate) fn are_all_complete(db: &DB, dir: &Path) -> io::Result<bool> {
    for number in used_blobs(db)? {
        match has_footer(&dir.join(format!("{number:06}.blob"))) {
            Ok(true) => {}
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn blob_number(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.strip_suffix(".blob")?.parse().ok()
}

fn has_footer(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let mut footer = [0_u8; FOOTER_BYTES as usize];
    if len >= FILE_BYTES_MIN {
        file.read_exact_at(&mut footer, len - FOOTER_BYTES)?;
    }
    let (covered, checksum) = footer.split_at(footer.len() - 4);
    Ok(covered.starts_with(&FOOTER_BEGINS) && checksum == wal::checksum(covered).to_le_bytes())
}

/// The numbers of the live blob files. The bindings list them only in the text of this property.
fn used_blobs(db: &DB) -> io::Result<HashSet<u64>> {
    let files = db.property_value("rocksdb.sstables").map_err(broken)?;
    let files = files.ok_or_else(|| io::Error::other("RocksDB does not list its files"))?;
    let number = |line: &str| {
        let rest = line.strip_prefix("blob_file_number: ")?;
        rest.split(' ').next()?.parse().ok()
    };
    Ok(files.lines().filter_map(number).collect())
}
