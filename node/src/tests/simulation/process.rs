//! What runs on a host: a node, the primary, or only what the run starts there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use holdfast_admin::{Admin, NodeState};
use holdfast_cluster::Replica;
use holdfast_cluster::simulation::{Boot, Program};
use holdfast_config::Config;
use holdfast_net::simulated::ip;
use holdfast_system::spawn;
use tokio_util::sync::CancellationToken;

use super::plan::ClusterPlan;
use super::senders::{SharedMail, now};
use super::{books, primary};
use crate::ServeError;
use crate::consensus_threads::ConsensusThreads;
use crate::node::Node;

/// The hosts of the senders and of the customers' server. All others are nodes.
pub(super) const SENDERS: usize = 0;
pub(super) const PRIMARY: usize = 1;

pub(super) const METRICS_PORT: u16 = 9400;

/// The reasons with which a process ends without a fault.
pub(super) const STOPPED: &str = "the node was told to stop";
pub(super) const REMOVED: &str = "the node was removed";
pub(super) const NOT_REMOVED: &str = "the removal of the node was interrupted";

/// What is installed on a node's host.
#[derive(Clone)]
pub(super) struct NodeInstall {
    pub(super) name: String,
    /// The newest feature level that the program knows.
    pub(super) level: u32,
    /// Of the last process that has started.
    pub(super) process: Option<NodeProcess>,
}

#[derive(Clone)]
pub(super) struct NodeProcess {
    pub(super) admin: Admin,
    /// As SIGTERM.
    pub(super) stop: CancellationToken,
}

/// By host.
pub(super) type Installs = Rc<RefCell<BTreeMap<usize, NodeInstall>>>;

pub(super) fn mx_name(node: &str) -> String {
    format!("{node}.holdfast.example")
}

pub(super) fn program(plan: ClusterPlan, installs: Installs, mail: SharedMail) -> Program {
    Box::new(move |boot| match boot.host {
        SENDERS => {}
        PRIMARY => drop(spawn(primary::run(boot.history, mail.clone()))),
        host => {
            mail.lock().last_repair_at = now();
            let mut installs = installs.borrow_mut();
            let install = installs.get_mut(&host).expect("a node's host");
            install.process = Some(start_node(&plan, install, boot));
        }
    })
}

fn config(plan: &ClusterPlan, name: &str, boot: &Boot) -> Config {
    let mx_name = mx_name(name);
    let address = if plan.uses_names {
        mx_name.clone()
    } else {
        ip(boot.host).to_string()
    };
    let text = format!(
        r#"
        data_dir = {dir:?}
        name = "{name}"
        region = "region-of-{name}"
        smtp = {{ listen = ["0.0.0.0:25"], name = "{mx_name}" }}
        cluster = {{ listen = "0.0.0.0:7400", address = "{address}:7400" }}
        metrics.listen = "0.0.0.0:{METRICS_PORT}"
        "#,
        dir = boot.dir
    );
    let mut config = Config::parse(&text, &boot.dir.join("holdfast.toml")).unwrap();
    // Both would write real files, which each crash copies.
    config.limits.disk_free_min_bytes = 0;
    config.history.keep = Duration::ZERO;
    config.sandbox_snapshot_every = plan.has_short_log.then_some(50);
    config
}

fn start_node(plan: &ClusterPlan, install: &NodeInstall, boot: Boot) -> NodeProcess {
    holdfast_cluster::level::pretend(install.level);
    let config = config(plan, &install.name, &boot);
    let exit = move |why: String| {
        boot.exit.lock().get_or_insert(why);
    };
    let consensus = ConsensusThreads::of_this_runtime();
    let node = Node::new(&boot.dir, config, Arc::new(exit.clone()), consensus).unwrap();
    let process = NodeProcess {
        admin: node.admin.clone(),
        stop: node.stop.clone(),
    };
    let (state, has_books) = (node.node_state.clone(), plan.has_books);
    spawn(async move {
        let cluster = loop {
            if let NodeState::Member(cluster) = &**state.load() {
                break cluster.clone();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        *boot.replica.lock() = Some(Replica::clone(&cluster));
        if has_books {
            books::start(&cluster, &boot.history);
        }
    });
    spawn(async move {
        let no_reloads = futures::stream::pending().boxed();
        exit(match node.run_until_stopped(no_reloads).await {
            Ok(()) => STOPPED.to_owned(),
            Err(ServeError::Removed(_)) => REMOVED.to_owned(),
            Err(ServeError::NotRemoved(_)) => NOT_REMOVED.to_owned(),
            Err(error) => error.to_string(),
        });
    });
    process
}
