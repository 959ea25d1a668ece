//! Probes each connection to each other member continuously.
//!
//! That also keeps the connections open which the nodes need when a leader is lost. The answers tell a removed node
//! that it was removed, and their times decide who leads (`membership/leadership/placement.rs`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster_proto::{self as wire, Lack};
use holdfast_mail::NodeId;
use holdfast_system::{spawn, vital};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::faults::words;
use super::link::{Link, PADDED};
use super::{new_connections, warm_up};
use crate::Replica;
use crate::membership::name_of;
use crate::rpc::peers::Purpose;

/// The time between small probes, and between probes that fail.
const SMALL_EVERY: Duration = Duration::from_secs(1);

/// The time between large probes. It is longer, because traffic between regions costs money.
const LARGE_EVERY: Duration = Duration::from_secs(4);

/// The padding is longer than a TCP segment between nodes, so the probe fills a packet of the largest size.
const PADDING_BYTES: usize = 1500;

/// Waiting is counted in these steps.
const STEP: Duration = Duration::from_millis(500);

/// The time-out of a probe. The pings of HTTP/2 end a dead connection sooner.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// Keeps a task for the link to each other member.
pub(crate) async fn run(replica: Replica) {
    let mut members = replica.0.members.clone();
    let mut tasks = BTreeMap::new();
    loop {
        let mut others: Vec<u64> = members.borrow_and_update().keys().copied().collect();
        others.retain(|node| *node != replica.me().id.0);
        replica.0.links.set_peers(&others);
        tasks.retain(|node, _| others.contains(node));
        for node in others {
            tasks.entry(node).or_insert_with(|| {
                let task = vital(probe_link(replica.clone(), node), replica.0.fatal.clone());
                AbortOnDropHandle::new(spawn(task))
            });
        }
        if members.changed().await.is_err() {
            return;
        }
    }
}

async fn probe_link(replica: Replica, node: u64) {
    let purposes = [Purpose::Pulse].into_iter().chain(PADDED);
    let connections = purposes.map(|purpose| probe_connection(&replica, node, purpose));
    futures::join!(
        join_all(connections),
        log_changes(&replica, node),
        warm_up::run(&replica, node),
        new_connections::run(&replica, node)
    );
}

async fn probe_connection(replica: &Replica, node: u64, purpose: Purpose) {
    let links = &replica.0.links;
    let is_small = purpose == Purpose::Pulse;
    loop {
        let begun = Instant::now();
        let address = replica.0.peers.addresses.for_node(node);
        let Some(answer) = wait_for_answer(replica, node, purpose).await else {
            links.with_link(node, |link| *link = Link::default());
            continue;
        };
        if is_small {
            let placement = &replica.0.placement;
            match address.filter(|_| answer.is_ok()) {
                Some(address) => placement.record(node, address, begun.elapsed()),
                None => placement.forget(node),
            }
        }
        if let Err(why) = answer {
            tracing::debug!(node, ?purpose, "a probe has failed: {why}");
            let pause = SMALL_EVERY.saturating_sub(begun.elapsed());
            links.with_link(node, |link| link.failed(purpose));
            sleep(pause).await;
            links.with_link(node, |link| link.waited(purpose, pause));
        } else {
            links.with_link(node, |link| link.answered(purpose));
            sleep_until(begun + if is_small { SMALL_EVERY } else { LARGE_EVERY }).await;
        }
    }
}

/// `None`: the node's address has changed meanwhile.
async fn wait_for_answer(
    replica: &Replica,
    node: u64,
    purpose: Purpose,
) -> Option<Result<u32, String>> {
    let addresses = &replica.0.peers.addresses;
    let address = addresses.for_node(node);
    let mut answer = pin!(send(replica, node, purpose, ANSWER_TIME_MAX));
    loop {
        if let Ok(answer) = timeout(STEP, &mut answer).await {
            return Some(answer);
        }
        if addresses.for_node(node) != address {
            return None;
        }
        let links = &replica.0.links;
        links.with_link(node, |link| link.waited(purpose, STEP));
    }
}

/// Probes the connections that mail needs to a node, until each has answered or `limit` is over. Returns what the link
/// lacks then. The connection for large bodies is left out, because it may only be busy.
pub(crate) async fn try_link(replica: &Replica, node: u64, limit: Duration) -> Option<Lack> {
    let answers = |purpose| async move {
        let answered = async {
            while send(replica, node, purpose, limit).await.is_err() {
                sleep(STEP).await;
            }
        };
        timeout(limit, answered).await.is_ok()
    };
    let purposes = [Purpose::Pulse, Purpose::Probe, Purpose::Log, Purpose::Mail];
    match join_all(purposes.map(answers)).await[..] {
        [true, true, true, true] => None,
        [false, ..] => Some(Lack::Answers),
        [_, false, false, false] => Some(Lack::LargePackets),
        [_, false, ..] => Some(Lack::Connections),
        _ => Some(Lack::Speed),
    }
}

/// Sends one probe. Returns the random number of the process that answers at the node's address.
pub(crate) async fn send(
    replica: &Replica,
    node: u64,
    purpose: Purpose,
    limit: Duration,
) -> Result<u32, String> {
    send_padded(replica, node, purpose, PADDING_BYTES, limit).await
}

/// Like [`send`], with so many bytes of padding. The connection for heartbeats gets none.
pub(super) async fn send_padded(
    replica: &Replica,
    node: u64,
    purpose: Purpose,
    padding_bytes: usize,
    limit: Duration,
) -> Result<u32, String> {
    let mut probe = empty_probe(replica);
    if purpose == Purpose::Pulse {
        probe.rows = all_rows(replica);
    } else {
        probe.padding = vec![0; padding_bytes].into();
    }
    let request = wire::MemberStatusRequest {
        probe: Some(probe),
        ..wire::MemberStatusRequest::default()
    };
    let asked_at = Instant::now();
    let answer = replica.ask_over(node, purpose, request, limit).await?;
    replica.0.clones.answered(node, answer.process, asked_at);
    replica.0.links.hear(node, answer.link_rows);
    Ok(answer.process)
}

/// Sends one probe over a connection of its own, and closes that.
pub(super) async fn send_over_new_connection(replica: &Replica, node: u64) -> Result<(), String> {
    let client = replica.0.peers.members_over_new_connection(node);
    let mut client = client.ok_or("its address is not known")?;
    let request = wire::MemberStatusRequest {
        envelope: replica.0.peers.envelope(node),
        probe: Some(empty_probe(replica)),
        ..wire::MemberStatusRequest::default()
    };
    let answer = client.standing(request).await;
    answer
        .map(drop)
        .map_err(|status| replica.explain_error(node, status.message()))
}

fn empty_probe(replica: &Replica) -> wire::Probe {
    wire::Probe {
        address: replica.me().cluster_address.clone(),
        ..wire::Probe::default()
    }
}

/// The answer is small, so a probe tests only one direction with a large packet.
pub(crate) fn answer(replica: &Replica, sender: u64, probe: wire::Probe) -> wire::MemberStatus {
    let mut answer = wire::MemberStatus {
        process: replica.0.peers.process,
        ..wire::MemberStatus::default()
    };
    if !probe.rows.is_empty() {
        // Only the connection for heartbeats has rows. The node's other calls may go to another process.
        if replica.0.peers.refusals.found_by(sender) {
            tracing::info!(
                "no node refuses this process as a clone any more, so it takes part again"
            );
        }
        replica.0.links.hear(sender, probe.rows);
        answer.link_rows = all_rows(replica);
    }
    answer
}

fn all_rows(replica: &Replica) -> Vec<wire::LinkRow> {
    let mut rows = replica.0.links.heard();
    rows.push(replica.link_row());
    rows
}

async fn log_changes(replica: &Replica, node: u64) {
    let mut logged = None;
    loop {
        replica.0.check_timer.tick_every(SMALL_EVERY).await;
        let lack = replica.link_table().lack(replica.me().id.0, node);
        if std::mem::replace(&mut logged, lack) == lack {
            continue;
        }
        let name = name_of(replica, NodeId(node));
        match lack {
            Some(lack) => tracing::warn!("this node {} {name}", words(lack)),
            None => tracing::info!("the link to {name} no longer counts as broken"),
        }
    }
}
