//! Looks at the files in a node's data directory. The node may delete files meanwhile.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The unit of `st_blocks`, on every file system.
const BLOCK_BYTES: u64 = 512;

fn body_files(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(data_dir.join("bodies")).expect("a body store");
    files.flatten().map(|file| file.path())
}

/// The segment files that are not empty, the oldest first.
pub fn segment_files(data_dir: &Path) -> Vec<PathBuf> {
    let is_one = |file: &PathBuf| {
        file.extension().is_some_and(|it| it == "segment")
            && fs::metadata(file).is_ok_and(|it| it.len() > 0)
    };
    let mut segments = Vec::from_iter(body_files(data_dir).filter(is_one));
    segments.sort();
    segments
}

/// The disk space of the body store. The lengths of its files say nothing about that, because they have holes.
pub fn allocated_body_bytes(data_dir: &Path) -> u64 {
    let found = body_files(data_dir).filter_map(|file| fs::metadata(file).ok());
    found.map(|it| it.blocks() * BLOCK_BYTES).sum()
}

/// The files below a folder that contain this text.
pub fn files_with(dir: &Path, text: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(files_with(&path, text));
        // The reserve has only zeros, and a file may go meanwhile.
        } else if !path.ends_with("RESERVE")
            && String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).contains(text)
        {
            files.push(path.display().to_string());
        }
    }
    files
}
