//! What the whole machine has done, and how fast its disk is.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};

use crate::child::TICK_MS;
use crate::senders::timed;

/// The counters of all processes and the kernel since the machine's start.
#[derive(Clone, Copy)]
pub(crate) struct Work {
    pub(crate) cpu: Duration,
    pub(crate) context_switches: u64,
}

impl Work {
    pub(crate) fn so_far() -> io::Result<Self> {
        let text = fs::read_to_string("/proc/stat")?;
        let numbers = |name| -> Option<Vec<u64>> {
            let line = text.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().map(|it| it.parse().ok()).collect()
        };
        match (numbers("cpu ").as_deref(), numbers("ctxt ").as_deref()) {
            (Some([user, nice, system, _idle, _iowait, irq, softirq, ..]), Some([switches])) => {
                Ok(Self {
                    cpu: Duration::from_millis((user + nice + system + irq + softirq) * TICK_MS),
                    context_switches: *switches,
                })
            }
            _ => Err(io::Error::other("/proc/stat has an unknown format")),
        }
    }
}

/// The bytes that the machine has written to its disks, after it has written all that waits.
pub(crate) fn bytes_written() -> io::Result<u64> {
    rustix::fs::sync();
    let text = fs::read_to_string("/proc/vmstat")?;
    let kib = text
        .lines()
        .find_map(|line| line.strip_prefix("pgpgout ")?.parse::<u64>().ok());
    Ok(kib.ok_or_else(|| io::Error::other("/proc/vmstat has an unknown format"))? << 10)
}

/// Writes all that waits for the disk. Then waits ten seconds at most until the work of the last load has ended, so
/// that it does not count for the next one.
pub(crate) fn wait_until_quiet() -> io::Result<()> {
    const LOOK: Duration = Duration::from_millis(500);
    rustix::fs::sync();
    for _ in 0..20 {
        let before = Work::so_far()?.cpu;
        std::thread::sleep(LOOK);
        if Work::so_far()?.cpu - before < LOOK / 5 {
            break;
        }
    }
    Ok(())
}

/// Removes the contents of all files below `dir` from the page cache.
pub(crate) fn evict_from_cache(dir: &Path) -> io::Result<()> {
    let evict = |entry: fs::DirEntry| {
        let kind = entry.file_type()?;
        if kind.is_dir() {
            evict_from_cache(&entry.path())?;
        } else if kind.is_file() {
            let file = File::open(entry.path())?;
            // The kernel keeps pages that are not written yet.
            file.sync_data()?;
            fadvise(file, 0, None, Advice::DontNeed)?;
        }
        io::Result::Ok(())
    };
    for entry in fs::read_dir(dir)? {
        match entry.and_then(evict) {
            // The server runs, and may have removed the file meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

/// The median time to append 10 KiB to a file in `dir`, and to flush it.
pub(crate) fn fsync_time(dir: &Path) -> io::Result<Duration> {
    const FLUSHES: usize = 201;
    let mut file: File = tempfile::tempfile_in(dir)?;
    let flush = |_| {
        timed(|| {
            file.write_all(&[b'x'; 10 << 10])
                .and_then(|()| file.sync_data())
        })
    };
    let mut times = (0..FLUSHES).map(flush).collect::<io::Result<Vec<_>>>()?;
    times.sort_unstable();
    Ok(times[FLUSHES / 2])
}
