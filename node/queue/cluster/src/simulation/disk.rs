//! The files of a host, and what a power failure leaves of them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_system::simulated::Machine;

use crate::Replica;

/// Copies the data of a host as a power failure leaves it, with a random part of the writes that wait for a flush.
pub(super) fn copy_torn(replica: &Replica, machine: &Machine, from: &Path, to: &Path) {
    let (flushed_log, flushed_segments) = (wal(from), segments(from));
    replica.0.store.write_out();
    replica.bodies().store().write_out();
    copy(from, to);
    if let (Some((_, flushed)), Some((path, len))) = (flushed_log, wal(to)) {
        cut(&path, flushed, len, machine);
    }
    for (path, len) in segments(to) {
        let original = from.join(path.strip_prefix(to).unwrap());
        let flushed = flushed_segments.get(&original).copied().unwrap_or(0);
        let file = cut(&path, flushed, len, machine);
        // The file may have its new length without its last blocks, which then read as zeros.
        if machine.roll().is_multiple_of(2) {
            file.set_len(len).unwrap();
        }
    }
}

/// Ends a file of `len` bytes at a random place after the flushed ones.
fn cut(path: &Path, flushed: u64, len: u64, machine: &Machine) -> File {
    let file = File::options().write(true).open(path).unwrap();
    if len > flushed {
        let end = flushed + machine.roll() % (len - flushed + 1);
        file.set_len(end).unwrap();
    }
    file
}

/// RocksDB's own threads may delete a file meanwhile. Then the copy begins again, because the other files have changed.
pub(crate) fn copy(from: &Path, to: &Path) {
    while let Err(error) = try_copy(from, to) {
        assert!(
            error.kind() == io::ErrorKind::NotFound && from.is_dir(),
            "{error}"
        );
        std::fs::remove_dir_all(to).unwrap();
    }
}

fn try_copy(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            try_copy(&entry.path(), &to)?;
        } else {
            std::fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// The ledger's current write-ahead log, and its length.
fn wal(dir: &Path) -> Option<(PathBuf, u64)> {
    let files = std::fs::read_dir(dir.join("ledger")).ok()?;
    let logs = files.flatten().map(|file| file.path());
    let last = logs
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .max()?;
    let len = std::fs::metadata(&last).ok()?.len();
    Some((last, len))
}

/// The segment files of a data directory, with their lengths.
pub(crate) fn segments(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let files = std::fs::read_dir(dir.join("bodies")).unwrap().flatten();
    files
        .filter_map(|file| Some((file.path(), file.metadata().ok()?.len())))
        .filter(|(path, _)| path.extension().is_some_and(|it| it == "segment"))
        .collect()
}

/// The disk space of the files in a folder, bytes.
#[cfg(test)]
pub(crate) fn allocated(folder: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;

    // The node may delete a file meanwhile.
    let files = std::fs::read_dir(folder).unwrap().flatten();
    let blocks = files.filter_map(|file| Some(file.metadata().ok()?.blocks()));
    512 * blocks.sum::<u64>()
}

/// Whether the ledger of a data directory has the column family that makes release 0.6.0 refuse it.
#[cfg(test)]
pub(crate) fn has_bodies_family(dir: &Path) -> bool {
    let ledger = dir.join("ledger");
    let files = std::fs::read_dir(&ledger).unwrap().flatten();
    let names = files.map(|file| file.file_name().into_string().unwrap());
    let options = names.filter(|name| name.starts_with("OPTIONS-") && !name.ends_with(".dbtmp"));
    let options = std::fs::read_to_string(ledger.join(options.max().unwrap())).unwrap();
    options.contains("[CFOptions \"bodies\"]")
}
