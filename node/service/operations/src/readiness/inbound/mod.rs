//! Whether senders reach each node's port 25. A node cannot see that itself, so it asks the other nodes to try.
//!
//! | file | |
//! |---|---|
//! | `mod.rs` | has this node's port checked every few minutes, and on request |
//! | `trial.rs` | tries another node's port, and decides whether a failure means anything |
//! | `verdict.rs` | judges the trials of all other nodes, and says when a failure has lasted |
//! | `findings.rs` | the lines of `doctor --cluster` |
//!
//! The result goes into the node's status, and a drain asks for it. It changes neither votes nor deliveries, and no sender is turned away.

mod findings;
mod trial;
mod verdict;

use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::inbound_result::Reachability;
use holdfast_cluster_proto::{Envelope, GreetingRequest, InboundRequest, InboundResult};
use holdfast_context::Cluster;
use holdfast_context::observe::activity::Port25Faults;
use holdfast_ledger::Member;
use holdfast_mail::{NodeId, Timestamp};
use holdfast_system::ticker::Ticker;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::setup;
use crate::domains::check::in_service;
pub(super) use findings::check;
use trial::ReadGreeting;
use verdict::PortHistory;

/// With the ten minutes of `verdict.rs`, a closed port is reported within 20 minutes.
const CHECK_EVERY: Duration = Duration::from_secs(300);
const CHECK_AGAIN_AFTER: Duration = Duration::from_secs(120);

/// Also the wait for the first check, in which the links open.
const POLL_EVERY: Duration = Duration::from_secs(10);

/// How long a command waits for the checks. It covers a node and a witness whose firewalls drop the packets.
const COMMAND_WAIT_MAX: Duration = Duration::from_secs(20);

struct CheckInbound;

impl PeerRequest for CheckInbound {
    type Message = InboundRequest;
    type Reply = InboundResult;
    const METHOD: &'static str = "Inbound";
    const TIME_MAX: Duration = ReadGreeting::TIME_MAX.saturating_add(Duration::from_secs(2));

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    trial::answer_others(cluster);
    cluster.answer::<CheckInbound, _>(|cluster, _: NodeId, asked| async move {
        Ok(check_own_port(&cluster, &asked.witness).await)
    });
}

/// Has this node's port checked, until `stop` is cancelled.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let checking = async {
            let mut ticker = Ticker::for_task("port 25");
            let mut last = Timestamp(0);
            loop {
                ticker.after(sleep(POLL_EVERY)).await;
                let is_failing = cluster.cache::<Mutex<PortHistory>>().lock().is_failing();
                let pause = if is_failing {
                    CHECK_AGAIN_AFTER
                } else {
                    CHECK_EVERY
                };
                // An estimate of the ledger's time can be corrected backwards.
                if cluster.time().0.abs_diff(last.0) >= pause.as_millis() as u64 {
                    last = cluster.time();
                    check_own_port(&cluster, "").await;
                }
            }
        };
        stop.run_until_cancelled(checking).await;
    })
}

/// The nodes whose port the others fail to reach now. Their status says so only once the failure has lasted. The search
/// ends at the first node, besides `leaving`, that senders may reach.
pub(crate) fn unreachable_now(cluster: &Cluster, leaving: NodeId) -> BoxFuture<'_, Vec<NodeId>> {
    Box::pin(async move {
        let mut unreachable = Vec::new();
        let search = async {
            let check = async |it: Member| (it.id, check_port(cluster, it.id, "").await);
            let mut checks =
                FuturesUnordered::from_iter(in_service(cluster).await.into_iter().map(check));
            while let Some((node, result)) = checks.next().await {
                if result.reachability() == Reachability::Unreachable {
                    unreachable.push(node);
                } else if node != leaving {
                    break;
                }
            }
        };
        let _is_late = timeout(COMMAND_WAIT_MAX, search).await;
        unreachable
    })
}

async fn check_port(cluster: &Cluster, node: NodeId, witness: &str) -> InboundResult {
    if node == cluster.me().id {
        return check_own_port(cluster, witness).await;
    }
    let asked = InboundRequest {
        envelope: None,
        witness: witness.to_owned(),
    };
    let result = cluster.ask_unless_silent::<CheckInbound>(node, asked).await;
    result.unwrap_or_else(|_| verdict::untested("the node does not answer"))
}

/// Asks the other nodes to try this node's port, and records the result.
async fn check_own_port(cluster: &Cluster, witness: &str) -> InboundResult {
    let mut others = cluster.members();
    others.retain(|it| it.id != cluster.me().id);
    let history = cluster.cache::<Mutex<PortHistory>>();
    if let Some(why) = why_never_checked(cluster, &others) {
        *history.lock() = PortHistory::default();
        publish(cluster, Port25Faults::default());
        return verdict::untested(why);
    }
    let ask = async |other: &Member| {
        let asked = GreetingRequest {
            envelope: None,
            witness: witness.to_owned(),
        };
        let reply = cluster
            .ask_unless_silent::<ReadGreeting>(other.id, asked)
            .await;
        (other.name.clone(), reply.map(|it| it.addresses))
    };
    let result = verdict::judge(&join_all(others.iter().map(ask)).await);
    // A drill closes the port on purpose.
    if !matches!(cluster.drill_under_way(), Ok(None)) {
        return verdict::untested("a drill is running");
    }
    if result.reachability() == Reachability::Reachable {
        cluster.activity().reached_from_outside(cluster.time());
    }
    let faults = history.lock().record(&result, cluster.time());
    publish(cluster, faults);
    let clients = cluster.activity().first_clients();
    InboundResult {
        clients: clients.iter().map(ToString::to_string).collect(),
        ..result
    }
}

fn why_never_checked(cluster: &Cluster, others: &[Member]) -> Option<&'static str> {
    if others.is_empty() {
        Some("the cluster has no other node")
    } else if cluster.is_drained() {
        Some("the node is drained")
    } else {
        setup::is_playground(cluster).then_some("a sandbox has no public port 25")
    }
}

fn publish(cluster: &Cluster, faults: Port25Faults) {
    let activity = cluster.activity();
    match (
        activity.port_25_faults().is_unreachable,
        faults.is_unreachable,
    ) {
        (false, true) => tracing::warn!(
            "no other node reaches port 25 of this node at {}, so senders probably do not either",
            faults.dead_addresses.join(" or ")
        ),
        (true, false) => tracing::info!("port 25 of this node no longer counts as unreachable"),
        _ => {}
    }
    activity.set_port_25_faults(faults);
}
