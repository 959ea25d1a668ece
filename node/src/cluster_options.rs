//! What consensus and storage get from the configuration, and what they call when the process must end.

use std::path::Path;
use std::sync::Arc;

use holdfast_cluster::Options;
use holdfast_config::Config;
use holdfast_context::observe::supervisor;
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_net::node_finder::NodeFinder;
use holdfast_storage::{FlushTimes, Severity};
use parking_lot::Mutex;

/// The exit code of a process that could not go on safely.
const EXIT_UNSAFE: i32 = 70;

pub(super) fn cluster_options(config: &Config, flush_times: FlushTimes) -> Options {
    let listen = config.smtp.listen.first();
    let listen = listen.map(ToString::to_string).unwrap_or_default();
    let data_dir = config.data_dir.clone();
    Options {
        data_dir: config.data_dir.clone(),
        member: Member {
            id: NodeId(0),
            name: config.name.clone(),
            region: config.region.clone(),
            cluster_address: config.cluster.address.clone(),
            smtp_name: config.smtp.name.clone(),
            smtp_address: config.smtp.public_address.clone().unwrap_or(listen),
        },
        finder: NodeFinder::new(&config.dns.servers),
        profile: config.wan_profile,
        snapshot_every: config
            .sandbox_snapshot_every
            .unwrap_or(holdfast_cluster::SNAPSHOT_EVERY),
        disk_free_min: config.limits.disk_free_min_bytes,
        fatal: Arc::new(move |why| end_process(&data_dir, &why)),
        flush_times,
    }
}

/// For work on the data of a stopped node.
pub fn offline_options(config: &Config) -> Options {
    Options {
        fatal: Arc::new(|why| {
            tracing::error!("this command cannot go on safely: {why}");
            std::process::exit(EXIT_UNSAFE);
        }),
        ..cluster_options(config, FlushTimes::default())
    }
}

/// Ends the process at once, and restarts it if the fault may be temporary. No mail is lost: senders still have the
/// messages that were not acknowledged.
fn end_process(data_dir: &Path, why: &str) {
    static EXIT_LOCK: Mutex<()> = Mutex::new(());
    // A second thread that fails must not exit while the first one restarts the process.
    let _exit_lock = EXIT_LOCK.lock();
    let data_dir = data_dir.display();
    if Severity::from_error(why) == Severity::Final {
        tracing::error!(%data_dir, "this node stops at once: {why}");
    } else {
        tracing::error!(%data_dir, "this node stops at once and starts again; no mail is lost: {why}");
        supervisor::restart();
    }
    holdfast_system::log::flush();
    std::process::exit(EXIT_UNSAFE);
}
