//! A node's own disk: a file system in a file whose power can be cut, and another one with a quota.
//!
//! The power cut is `FS_IOC_SHUTDOWN` without a flush of the journal. After it, synced data is there and other data
//! is lost, as in the kernel's real page cache. Slow disks leave more than that: a file's new length and some of
//! its last pages. The other pages read as zeros.
//!
//! A write with `O_DIRECT` is at the disk at once, and only the file's new length waits for the journal. So the sync
//! of any other file makes it durable. A test that looks for a missing sync needs `Quirk::CachesDirectWrites`.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::file_system::{FileSystem, df};
use crate::harness::world::{attempt, must};
use crate::random::Random;

/// The number of the ioctl and its flag `EXT4_GOING_FLAGS_NOLOGFLUSH` (linux/fs/ext4/ext4.h). Safe Rust has no
/// ioctl, so perl calls it, which every Debian has.
const SHUT_DOWN: &str = "sysopen(F, $ARGV[0], 0) or die \"open: $!\"; $flag = pack('L', 2); \
ioctl(F, 0x8004587d, $flag) or die \"ioctl: $!\"";

/// Seconds between automatic commits of the journal. Longer than any test, because data that is committed by chance
/// would survive the power cut.
const COMMIT_SECONDS: u32 = 300;
/// The time for a killed process to close its files.
const UNMOUNT_TIME_MAX: Duration = Duration::from_secs(10);
/// The speed of a worn disk. Each sync needs two or three writes.
const SLOW_WRITES_PER_SECOND: u32 = 15;
const THROTTLE: &str = "/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device";
/// The unit that a file system writes completely or not at all.
const PAGE_BYTES: u64 = 4096;
/// The folder of files that fill a disk.
const BALLAST: &str = "ballast";
const BALLAST_PIECES_MAX: u32 = 100;
/// A disk counts as full if this much space or less is left beyond the requested rest, because the file system
/// needs some space itself.
const BALLAST_ROUGHLY: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub struct Disk {
    image: PathBuf,
    at: PathBuf,
}

impl Disk {
    /// Creates an empty disk of `bytes` in the file `image`, and mounts it at `at`.
    pub fn new(image: PathBuf, at: PathBuf, bytes: u64) -> Self {
        File::create(&image)
            .and_then(|file| file.set_len(bytes))
            .expect("a disk's file");
        fs::create_dir_all(&at).expect("a disk's folder");
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        must(
            "mkfs.ext4",
            &[
                "-q".as_ref(),
                "-F".as_ref(),
                "-m".as_ref(),
                "0".as_ref(),
                "-E".as_ref(),
                eager.as_ref(),
                image.as_os_str(),
            ],
        );
        let disk = Self { image, at };
        disk.mount();
        // A throttle belongs to the device, so it may be left from a test that was killed.
        disk.speed_up();
        disk
    }

    /// The file that contains the disk.
    pub(crate) fn image(&self) -> &Path {
        &self.image
    }

    pub fn path(&self) -> &Path {
        &self.at
    }

    /// Cuts the power. From now on no more data reaches the disk, and every write and sync fails.
    pub fn cut_power(&self) {
        must(
            "perl",
            &["-e".as_ref(), SHUT_DOWN.as_ref(), self.at.as_os_str()],
        );
    }

    /// Restores the power. The synced data is there. No process may have open files on the disk.
    ///
    /// # Panics
    /// A process has open files on the disk.
    pub fn restore_power(&self) {
        let begun = Instant::now();
        while let Err(why) = attempt("umount", &[&self.at]) {
            assert!(begun.elapsed() < UNMOUNT_TIME_MAX, "{why}");
            sleep(Duration::from_millis(20));
        }
        self.mount();
    }

    /// All files as programs see them, synced or not. Without power they cannot be read.
    pub(crate) fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let mut found = Vec::new();
        read_files(&self.at, &mut found);
        found
    }

    /// Restores the power of a disk that had stored the new lengths of these files, but only a part of the new
    /// data. The rest reads as zeros. Returns how many files end in zeros.
    ///
    /// # Panics
    /// A process has open files on the disk.
    pub(crate) fn restore_power_without_last_pages(
        &self,
        written: Vec<(PathBuf, Vec<u8>)>,
        random: &mut Random,
    ) -> usize {
        self.restore_power();
        let mut torn = 0;
        for (path, content) in written {
            let Ok(file) = File::options().write(true).open(&path) else {
                continue;
            };
            let synced = file.metadata().expect("a file's length").len();
            let length = content.len() as u64;
            // Files are synced in the order of their creation. So no data of a file is written before the file is.
            if synced == 0 || synced >= length {
                continue;
            }
            let (first, last) = (synced.div_ceil(PAGE_BYTES), length.div_ceil(PAGE_BYTES));
            let kept = if random.one_in(2) {
                synced
            } else {
                random.between(first, last) * PAGE_BYTES
            };
            if kept > synced && kept < length {
                let from = synced as usize;
                let to = kept as usize;
                file.write_all_at(&content[from..to], synced)
                    .expect("the pages that were written");
            }
            file.set_len(length).expect("the new length");
            torn += 1;
        }
        torn
    }

    /// Fills the disk except for `left` bytes, even while a node writes to it.
    pub fn fill(&self, left: u64) {
        let ballast = self.at.join(BALLAST);
        fs::create_dir_all(&ballast).expect("a folder for ballast");
        for piece in 0..BALLAST_PIECES_MAX {
            let surplus = self.free().saturating_sub(left);
            if surplus < BALLAST_ROUGHLY {
                return;
            }
            // This fails if a node writes at the same time, after a part of the space was taken.
            drop(attempt(
                "fallocate",
                &[
                    "--length".as_ref(),
                    surplus.to_string().as_ref(),
                    ballast.join(piece.to_string()).as_os_str(),
                ],
            ));
        }
        panic!("{} cannot be filled", self.at.display());
    }

    /// Frees the space again, also beyond a power cut.
    pub fn make_room(&self) {
        // The disk may not have been filled.
        if fs::remove_dir_all(self.at.join(BALLAST)).is_ok() {
            let synced = File::open(&self.at).and_then(|folder| folder.sync_all());
            synced.expect("the ballast stays deleted");
        }
    }

    /// The free space, bytes.
    pub fn free(&self) -> u64 {
        df("avail", &self.at)
    }

    /// Limits the disk to a few operations a second.
    ///
    /// # Errors
    /// The kernel has no throttle.
    pub fn slow_down(&self) -> Result<(), String> {
        self.throttle(SLOW_WRITES_PER_SECOND)
    }

    pub fn speed_up(&self) {
        // Without a throttle there is nothing to remove.
        drop(self.throttle(0));
    }

    fn throttle(&self, writes_per_second: u32) -> Result<(), String> {
        let device = self.device()?;
        fs::write(THROTTLE, format!("{device} {writes_per_second}"))
            .map_err(|error| format!("no throttle at {THROTTLE}: {error}"))
    }

    /// The numbers of the loop device, as the kernel writes them.
    fn device(&self) -> Result<String, String> {
        let said = std::process::Command::new("findmnt")
            .args(["--noheadings", "--output", "MAJ:MIN"])
            .arg(&self.at)
            .output()
            .map_err(|error| format!("findmnt: {error}"))?;
        Ok(String::from_utf8_lossy(&said.stdout).trim().to_owned())
    }

    fn mount(&self) {
        let options = format!("loop,commit={COMMIT_SECONDS}");
        must(
            "mount",
            &[
                "-o".as_ref(),
                options.as_ref(),
                self.image.as_os_str(),
                self.at.as_os_str(),
            ],
        );
    }
}

/// Reads all readable files below a folder.
fn read_files(folder: &Path, found: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => read_files(&path, found),
            Ok(kind) if kind.is_file() => {
                if let Ok(content) = fs::read(&path) {
                    found.push((path, content));
                }
            }
            _ => {}
        }
    }
}

/// A folder with a quota that also applies to root. The file system does not subtract the quota from its free
/// blocks.
#[derive(Debug)]
pub struct Quota {
    at: PathBuf,
}

impl Quota {
    /// Moves the contents of `folder` to a new file system in the file `image`, with a quota of `bytes`. No process
    /// may have open files in the folder.
    pub fn over(folder: &Path, image: &Path, bytes: u64) -> Self {
        FileSystem::Btrfs.take_over(folder, image);
        // Later the node may have left too little even for an empty file.
        File::create(folder.join(BALLAST)).expect("a file for ballast");
        let quota = Self {
            at: folder.to_owned(),
        };
        must(
            "btrfs",
            &["quota".as_ref(), "enable".as_ref(), folder.as_os_str()],
        );
        quota.set(bytes);
        quota
    }

    /// Uses up the rest of the quota, if there is any.
    ///
    /// # Panics
    /// The space was freed already.
    pub fn use_up(&self) {
        let ballast = File::options().append(true).open(self.at.join(BALLAST));
        let mut ballast = ballast.expect("the file for ballast");
        let piece = vec![1; BALLAST_ROUGHLY as usize];
        while ballast.write_all(&piece).is_ok() {}
    }

    /// Frees the space again.
    ///
    /// # Panics
    /// The space was freed already.
    pub fn make_room(&self) {
        fs::remove_file(self.at.join(BALLAST)).expect("the ballast goes");
    }

    pub fn set(&self, bytes: u64) {
        let bytes = bytes.to_string();
        must(
            "btrfs",
            &[
                "qgroup".as_ref(),
                "limit".as_ref(),
                bytes.as_ref(),
                self.at.as_os_str(),
            ],
        );
    }
}
