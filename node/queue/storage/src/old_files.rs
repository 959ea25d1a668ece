//! Lists a database's files, and waits until they are deleted. A deleted row stays in a file until then.
//!
//! A compaction reports no errors through the bindings, and an open reader keeps its files. So only the directory shows
//! that deleted data has left the disk.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

/// How long a reader may keep a file that is no longer needed.
const GONE_TIME_MAX: Duration = Duration::from_secs(5);
const GONE_POLL: Duration = Duration::from_millis(50);

/// Files with their sizes.
#[derive(Clone, Debug, Default)]
pub(crate) struct OldFiles(Vec<(PathBuf, u64)>);

impl OldFiles {
    /// The files in `dir` whose names have this part.
    pub(crate) fn list(dir: &Path, part: &str) -> io::Result<Self> {
        let mut files = Vec::new();
        for file in std::fs::read_dir(dir)? {
            let file = file?;
            if file.file_name().to_string_lossy().contains(part) {
                // RocksDB may have deleted it meanwhile.
                files.push((file.path(), file.metadata().map_or(0, |it| it.len())));
            }
        }
        Ok(Self(files))
    }

    pub(crate) fn are_gone(&mut self) -> io::Result<bool> {
        let mut left = Vec::new();
        for file in &self.0 {
            left.extend(file.0.try_exists()?.then(|| file.clone()));
        }
        self.0 = left;
        Ok(self.0.is_empty())
    }

    /// Waits a moment for the deletion of all files, and makes it durable.
    pub(crate) fn wait_until_gone(mut self, dir: &Path) -> io::Result<()> {
        for _ in 0..GONE_TIME_MAX.as_millis() / GONE_POLL.as_millis() {
            if self.are_gone()? {
                return std::fs::File::open(dir)?.sync_all();
            }
            std::thread::sleep(GONE_POLL);
        }
        let left = self.0.first().map_or(dir, |(path, _)| path).display();
        Err(io::Error::other(format!(
            "{left} is still in use, or cannot be rewritten; {}/LOG may say why",
            dir.display()
        )))
    }

    /// Refuses to rewrite the files unless twice their size is `free`, because a failed write ends the process.
    pub(crate) fn must_fit(&self, free: u64) -> io::Result<()> {
        let needed = 2 * self.0.iter().map(|(_, len)| len).sum::<u64>();
        if needed > free {
            let [needed, free] = [needed, free].map(holdfast_mail::readable::bytes);
            let text = format!("it needs {needed} of free disk space, and has {free}");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
    }
}

/// For a compaction that rewrites every table file.
pub(crate) fn rewrite_all() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    options
}
