//! The simulated machines.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_net::listen::Listener;
use holdfast_net::node_finder::NodeFinder;
use holdfast_net::simulated::address;
use holdfast_system::simulated::{Machine, enter};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use crate::{Options, Replica, WanProfile};

/// One host, through all its crashes.
pub(super) struct Host {
    pub(super) dir: PathBuf,
    pub(super) life: u64,
    pub(super) running: Option<(Runtime, Arc<Machine>)>,
    pub(super) replica: Arc<Mutex<Option<Replica>>>,
    pub(super) fatal: Arc<Mutex<Option<String>>>,
    pub(super) up_at: u64,
    pub(super) paused_until: u64,
    /// The time that the host's clocks have reached.
    pub(super) stepped: u64,
    /// Bodies that were damaged on this host. It may lack them until it has fetched other copies.
    pub(super) spoiled: u64,
    /// The host's disk has failed, so the host never comes back.
    pub(super) lost: bool,
}

pub(super) fn member(host: usize, id: NodeId) -> Member {
    Member {
        id,
        name: format!("host{host}"),
        region: "here".into(),
        cluster_address: address(host),
        smtp_name: format!("host{host}.example"),
        smtp_address: "127.0.0.1:25".into(),
    }
}

pub(super) fn options(
    host: usize,
    dir: &Path,
    snapshot_every: u64,
    fatal: &Arc<Mutex<Option<String>>>,
) -> Options {
    let fatal = fatal.clone();
    Options {
        data_dir: dir.to_owned(),
        member: member(host, NodeId(0)),
        finder: NodeFinder::default(),
        profile: WanProfile::Lan,
        snapshot_every,
        disk_free_min: 0,
        fatal: Arc::new(move |why| {
            fatal.lock().get_or_insert(why);
        }),
        flush_times: holdfast_storage::FlushTimes::default(),
    }
}

pub(super) fn machine(host: usize, wall: u64, seed: u64) -> (Runtime, Arc<Machine>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    let started = {
        let _inside = runtime.enter();
        Instant::now()
    };
    (runtime, Arc::new(Machine::new(host, started, wall, seed)))
}

pub(super) fn listener() -> Listener {
    Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap()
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

/// A temporary directory in memory.
pub(super) fn scratch() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        tempfile::tempdir_in(memory).unwrap()
    } else {
        tempfile::tempdir().unwrap()
    }
}

/// Moves one host forward by a millisecond, after it stood still for `missed` milliseconds.
pub(super) fn step((runtime, machine): &(Runtime, Arc<Machine>), missed: u64) {
    enter(Some(machine.clone()));
    runtime.block_on(async {
        if missed > 0 {
            tokio::time::advance(Duration::from_millis(missed)).await;
        }
        sleep(Duration::from_millis(1)).await;
    });
    enter(None);
}

/// The ledger's current write-ahead log, and its length.
pub(super) fn wal(dir: &Path) -> Option<(PathBuf, u64)> {
    let files = std::fs::read_dir(dir.join("ledger")).ok()?;
    let logs = files.flatten().map(|file| file.path());
    let last = logs
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .max()?;
    let len = std::fs::metadata(&last).ok()?.len();
    Some((last, len))
}
