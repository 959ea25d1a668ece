//! How much free space the disk has.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::reserve::Reserve;

/// With fewer free inodes, a disk counts as nearly full. A node needs a few new files for each compaction.
pub const INODES_FREE_MIN: u64 = 256;

/// Bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Free for this process, without the part that is reserved for root.
    pub free: u64,
    pub total: u64,
    /// `None`: the file system has no fixed number of them, as btrfs.
    pub inodes_free: Option<u64>,
}

impl Space {
    /// Counts a lack of inodes as a lack of bytes: [`INODES_FREE_MIN`] of them are worth `free_min`.
    fn limited_by_inodes(self, free_min: u64) -> Self {
        let few = self.inodes_free.filter(|it| *it < INODES_FREE_MIN);
        let free = few.map_or(self.free, |inodes| {
            self.free.min(free_min / INODES_FREE_MIN * inodes)
        });
        Self { free, ..self }
    }
}

/// The space on the file system that contains `path`. It may not include a quota.
pub fn disk_space(path: &Path) -> io::Result<Space> {
    // A run must not depend on what else is on the real disk.
    #[cfg(any(test, feature = "simulation"))]
    if holdfast_system::simulated::is_here() {
        return Ok(Space {
            free: 90 << 30,
            total: 100 << 30,
            inodes_free: None,
        });
    }
    let found = rustix::fs::statvfs(path)?;
    Ok(Space {
        free: found.f_bavail.saturating_mul(found.f_frsize),
        total: found.f_blocks.saturating_mul(found.f_frsize),
        inodes_free: (found.f_files > 0).then_some(found.f_favail),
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
        let space = disk_space(&self.dir)?.limited_by_inodes(free_min);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_without_inodes_is_full_whatever_its_free_bytes() {
        let free_min = 1 << 30;
        let free = |inodes_free| {
            let (free, total) = (50 << 30, 100 << 30);
            Space {
                free,
                total,
                inodes_free,
            }
            .limited_by_inodes(free_min)
            .free
        };
        assert_eq!([None, Some(INODES_FREE_MIN)].map(free), [50 << 30; 2]);
        assert!((free_min / 2..free_min).contains(&free(Some(INODES_FREE_MIN - 1))));
        assert_eq!(free(Some(0)), 0);
    }
}
