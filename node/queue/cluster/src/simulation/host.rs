//! The simulated machines.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_net::listen::Listener;
use holdfast_net::node_finder::NodeFinder;
use holdfast_net::simulated::ip;
use holdfast_system::simulated::{Machine, enter};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use super::{Deliverer, Shared, send};
use crate::{Options, Replica, WanProfile};

const CLUSTER_PORT: u16 = 7400;

/// Starts the process of a host, which runs until the host crashes. It is called within the host's runtime.
pub type Program = Box<dyn Fn(Boot)>;

/// What a host's process gets at its start.
pub struct Boot {
    pub host: usize,
    pub dir: PathBuf,
    pub history: Shared,
    pub profile: WanProfile,
    /// The process puts its replica here, so that the rules are checked on it.
    pub replica: Arc<Mutex<Option<Replica>>>,
    /// The process ends, for the reason that it puts here.
    pub exit: Arc<Mutex<Option<String>>>,
}

/// One host, through all its crashes.
pub(super) struct Host {
    pub(super) dir: PathBuf,
    pub(super) life: u64,
    pub(super) running: Option<(Runtime, Arc<Machine>)>,
    pub(super) replica: Arc<Mutex<Option<Replica>>>,
    pub(super) exit: Arc<Mutex<Option<String>>>,
    pub(super) up_at: u64,
    pub(super) paused_until: u64,
    /// The time that the host's clocks have reached.
    pub(super) stepped: u64,
    /// Bodies that were damaged on this host. It may lack them until it has fetched other copies.
    pub(super) spoiled: u64,
    /// The life, the last applied entry and the number of deliveries at the last check of the rules.
    pub(super) last_seen: Cell<(u64, u64, usize)>,
    /// The host does not start by itself.
    pub(super) stays_off: bool,
}

/// Consensus, senders that call the acceptor, and `deliverer`, without the rest of a node.
pub(super) fn bare_replica(snapshot_every: u64, deliverer: Deliverer) -> Program {
    Box::new(move |boot| {
        let options = Options {
            profile: boot.profile,
            ..options(boot.host, &boot.dir, snapshot_every, &boot.exit)
        };
        let stores = match crate::reopen(&options) {
            Ok(stores) => stores.expect("an identity"),
            Err(error) => {
                let why = || format!("host {} does not start again: {error}", boot.host);
                return boot.history.lock().holds(false, why);
            }
        };
        let listener = listener();
        spawn(async move {
            let started = async {
                crate::await_conversion(&options, &stores, &listener, |_| {}).await?;
                crate::start(options, stores, listener, None).await
            };
            match started.await {
                Ok(replica) => {
                    *boot.replica.lock() = Some(replica.clone());
                    spawn(send(replica.clone(), boot.history.clone()));
                    deliverer(replica, boot.history);
                }
                Err(error) => {
                    boot.exit.lock().get_or_insert(error.to_string());
                }
            }
        });
    })
}

pub(super) fn member(host: usize, id: NodeId) -> Member {
    Member {
        id,
        name: format!("host{host}"),
        region: "here".into(),
        cluster_address: format!("{}:{CLUSTER_PORT}", ip(host)),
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
    // Without I/O, a real socket is a panic.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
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
    Listener::bind(([0, 0, 0, 0], CLUSTER_PORT).into()).unwrap()
}

/// A temporary directory in memory.
pub fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(scratch_root()).unwrap()
}

pub(super) fn scratch_root() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() {
        memory.to_owned()
    } else {
        std::env::temp_dir()
    }
}

/// Moves one host forward by `ms`, after it stood still for `missed` milliseconds.
pub(super) fn step((runtime, machine): &(Runtime, Arc<Machine>), missed: u64, ms: u64) {
    enter(Some(machine.clone()));
    runtime.block_on(async {
        if missed > 0 {
            tokio::time::advance(Duration::from_millis(missed)).await;
        }
        sleep(Duration::from_millis(ms)).await;
    });
    enter(None);
}
