//! Moves a node's data directory to another kind of file system.

use std::fs::{self, File};
use std::path::Path;

use crate::harness::world::must;

/// Much more than a test stores. The file is sparse, so it only uses what is written.
const IMAGE_BYTES: u64 = 2 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
    Tmpfs,
    /// It lies over ext4, as in a container without a volume.
    Overlay,
}

impl FileSystem {
    /// Moves the contents of `folder` to a new file system in the file `image`, and mounts that at `folder`. No
    /// process may have open files in the folder.
    pub fn take_over(self, folder: &Path, image: &Path) {
        let new = image.with_extension("new");
        self.create(image, &new);
        must("cp", &[Path::new("-a"), &folder.join("."), &new]);
        must("mount", &[Path::new("--move"), &new, folder]);
    }

    /// Removes the file system at `folder`. No process may have open files in it.
    pub fn unmount(folder: &Path) {
        must("umount", &[folder]);
    }

    fn create(self, image: &Path, at: &Path) {
        fs::create_dir_all(at).expect("a folder");
        match self {
            Self::Ext4 => create_in_image("mkfs.ext4", image, at),
            Self::Xfs => create_in_image("mkfs.xfs", image, at),
            Self::Btrfs => create_in_image("mkfs.btrfs", image, at),
            Self::Tmpfs => mount("tmpfs", &format!("size={IMAGE_BYTES}"), at),
            Self::Overlay => create_overlay(image, at),
        }
    }
}

fn create_in_image(mkfs: &str, image: &Path, at: &Path) {
    File::create(image)
        .and_then(|file| file.set_len(IMAGE_BYTES))
        .expect("a disk's file");
    must(mkfs, &[Path::new("-q"), image]);
    must("mount", &[Path::new("--options=loop"), image, at]);
}

fn create_overlay(image: &Path, at: &Path) {
    let below = image.with_extension("below");
    FileSystem::Ext4.create(image, &below);
    let options = ["lowerdir", "upperdir", "workdir"].map(|option| {
        let folder = below.join(option);
        fs::create_dir(&folder).expect("a folder");
        format!("{option}={}", folder.display())
    });
    mount("overlay", &options.join(","), at);
    // The overlay keeps a mount of its own.
    must("umount", &[Path::new("--lazy"), &below]);
}

fn mount(kind: &str, options: &str, at: &Path) {
    let at = at.to_string_lossy();
    must("mount", &["-t", kind, "-o", options, "none", &at]);
}

/// The used space of the file system that contains `folder`, bytes. It includes blocks that no file counts any more,
/// but that the file system cannot use again yet.
pub fn used_bytes(folder: &Path) -> u64 {
    // btrfs frees blocks only with its next transaction.
    must("sync", &[Path::new("--file-system"), folder]);
    df("used", folder)
}

/// One column of `df`, bytes.
pub(super) fn df(column: &str, folder: &Path) -> u64 {
    let said = std::process::Command::new("df")
        .args([&format!("--output={column}"), "--block-size=1"])
        .arg(folder)
        .output()
        .expect("df runs");
    String::from_utf8_lossy(&said.stdout)
        .lines()
        .nth(1)
        .and_then(|bytes| bytes.trim().parse().ok())
        .expect("df prints a number")
}
