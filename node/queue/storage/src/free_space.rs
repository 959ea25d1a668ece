//! How much free space the disk has.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::reserve::Reserve;

/// Bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free for this process, without the part that is reserved for root.
    pub free: u64,
    pub total: u64,
}

/// The space on the file system that contains `path`. It may not include a quota.
pub fn disk_space(path: &Path) -> io::Result<Space> {
    let found = rustix::fs::statvfs(path)?;
    Ok(Space {
        free: found.f_bavail.saturating_mul(found.f_frsize),
        total: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// The disk of a node's data directory. Takes into account how much space the node wants to keep free.
pub struct Disk {
    dir: PathBuf,
    reserve: Mutex<Reserve>,
}

impl Disk {
    pub fn under(data_dir: &Path) -> Self {
        Self {
            dir: data_dir.to_owned(),
            reserve: Mutex::new(Reserve::in_dir(data_dir)),
        }
    }

    /// The free space for a node that wants to keep `free_min` bytes free. At most half of `free_min` if a quota
    /// leaves no space beyond the reserve. Then the node accepts no new mail, and current messages can finish. May
    /// block on the disk.
    pub fn look(&self, free_min: u64) -> io::Result<Space> {
        let space = disk_space(&self.dir)?;
        if space.free < free_min {
            return Ok(space);
        }
        let mut reserve = self.reserve.lock();
        let free = if reserve.ensure(free_min, space.free) {
            space.free
        } else {
            free_min / 2
        };
        Ok(Space { free, ..space })
    }
}
