//! Limits the memory of a process, as on a small machine. It uses a control group, version 1 or 2.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::harness::world::attempt;

const ROOT: &str = "/sys/fs/cgroup";

/// How long the processes of a group may take to leave it.
const EMPTY_TIME_MAX: Duration = Duration::from_secs(10);

/// A control group with a limit. Its process leaves the group when this is dropped.
#[derive(Debug)]
pub struct Memory {
    folder: PathBuf,
    version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

impl Memory {
    /// Limits the memory of a process and its children to this many bytes. The limit includes the cache of their
    /// files. They may not use swap.
    ///
    /// # Errors
    /// The system does not allow it.
    pub(crate) fn limit(pid: u32, bytes: u64) -> Result<Self, String> {
        let version = Version::here();
        let nanos = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_nanos());
        let folder = version.parent()?.join(format!("holdfast-{pid}-{nanos}"));
        fs::create_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let memory = Self { folder, version };
        let (limit, swap) = match version {
            Version::One => (
                "memory.limit_in_bytes",
                ("memory.memsw.limit_in_bytes", bytes),
            ),
            Version::Two => ("memory.max", ("memory.swap.max", 0)),
        };
        memory.write(limit, bytes)?;
        // The file does not exist if the kernel does not count swap.
        drop(memory.write(swap.0, swap.1));
        memory.write("cgroup.procs", pid.into())?;
        Ok(memory)
    }

    /// How often the kernel killed a process because of the limit.
    pub fn kills(&self) -> u64 {
        let events = self.read(match self.version {
            Version::One => "memory.oom_control",
            Version::Two => "memory.events",
        });
        let mut counts = events.lines().filter_map(|line| line.split_once(' '));
        let count = counts.find(|(name, _)| *name == "oom_kill");
        count
            .and_then(|(_, count)| count.parse().ok())
            .unwrap_or_default()
    }

    /// The highest memory use.
    pub fn most(&self) -> u64 {
        let bytes = self.read(match self.version {
            Version::One => "memory.max_usage_in_bytes",
            Version::Two => "memory.peak",
        });
        bytes.trim().parse().unwrap_or_default()
    }

    fn write(&self, file: &str, value: u64) -> Result<(), String> {
        let file = self.folder.join(file);
        fs::write(&file, value.to_string()).map_err(|error| format!("{}: {error}", file.display()))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder.join(file)).unwrap_or_default()
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // A group can be deleted only when it is empty. A process that is ending cannot be moved, and one that is not
        // moved yet can start another.
        let begun = Instant::now();
        loop {
            if let Ok(ours) = self.version.ours() {
                for process in self.read("cgroup.procs").lines() {
                    drop(fs::write(ours.join("cgroup.procs"), process));
                }
            }
            let Err(error) = fs::remove_dir(&self.folder) else {
                return;
            };
            if error.kind() != ErrorKind::ResourceBusy || begun.elapsed() > EMPTY_TIME_MAX {
                eprintln!("{} is not removed: {error}", self.folder.display());
                return;
            }
            sleep(Duration::from_millis(10));
        }
    }
}

impl Version {
    fn here() -> Self {
        if Path::new(ROOT).join("memory/cgroup.procs").exists() {
            Self::One
        } else {
            Self::Two
        }
    }

    /// The group of this process.
    fn ours(self) -> Result<PathBuf, String> {
        let (root, mark) = match self {
            Self::One => (Path::new(ROOT).join("memory"), ":memory:"),
            Self::Two => (PathBuf::from(ROOT), "0::"),
        };
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let group = groups.lines().find_map(|line| line.split_once(mark));
        let (_, path) = group.ok_or("there are no control groups for memory")?;
        Ok(root.join(path.trim_start_matches('/')))
    }

    /// The parent of a new group. In version 1 it is the group of this process, so that its limits apply too. In
    /// version 2 it is the level above, because a group with processes cannot have limited groups below it.
    fn parent(self) -> Result<PathBuf, String> {
        let ours = self.ours()?;
        match self {
            Self::Two if ours != Path::new(ROOT) => {
                let parent = ours.parent().ok_or("a group without a parent")?;
                Ok(parent.to_owned())
            }
            Self::One | Self::Two => Ok(ours),
        }
    }
}

/// Allocates the memory for a disk in a file in advance. Otherwise writes to the disk would count as memory of the
/// node, because the file is in memory. Only version 2 can find the process that writes.
pub(crate) fn take_before(image: &Path, bytes: u64) -> Result<(), String> {
    if Version::here() == Version::One {
        return Ok(());
    }
    let bytes = bytes.to_string();
    let arguments = ["--length".as_ref(), bytes.as_ref(), image.as_os_str()];
    attempt("fallocate", &arguments)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    #[ignore = "needs root; needs a control group for memory"]
    fn a_process_that_uses_more_than_it_may_is_killed_and_counted() {
        let greedy = "read go; x=$(head -c 200000000 /dev/zero | tr '\\0' x); echo ${#x}";
        let mut child = Command::new("sh")
            .args(["-c", greedy])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let memory = Memory::limit(child.id(), 16 << 20).unwrap();
        drop(child.stdin.take());
        child.wait().unwrap();
        assert!(memory.kills() > 0);
        assert!(memory.most() > 8 << 20);
        let folder = memory.folder.clone();
        drop(memory);
        assert!(!folder.exists());
    }
}
