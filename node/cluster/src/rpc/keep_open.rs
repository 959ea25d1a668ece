//! Keeps the connections open that the nodes need when a leader is lost.
//!
//! A connection opens with its first request, and followers send each other none before they need votes. Then the DNS,
//! TCP and TLS would take several round trips, while no node accepts mail.
//!
//! The answers also tell a removed node that it was removed, and their times decide who leads (`membership/placement.rs`).

use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster_proto as wire;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::handle::Replica;
use crate::membership::voters;
use crate::rpc::peers::Purpose;

/// The longest time without a connection, after one has broken. HTTP/2 keeps it alive between the requests.
const EVERY: Duration = Duration::from_secs(5);

/// Sends a small request over each connection from time to time. Bodies have streams that are always open. A learner
/// has no vote, and would count the bodies that it lacks for each answer.
pub(crate) async fn run(replica: Replica) {
    let mut every = interval(EVERY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        let mut requests = Vec::new();
        for node in voters(&replica) {
            if node != replica.me().id.0 {
                requests.push(request(&replica, node, Purpose::Pulse));
                requests.push(request(&replica, node, Purpose::Log));
            }
        }
        join_all(requests).await;
    }
}

async fn request(replica: &Replica, node: u64, purpose: Purpose) {
    let request = wire::MemberStatusRequest::default();
    let begun = Instant::now();
    let answer = replica.ask_over(node, purpose, request).await;
    if purpose == Purpose::Pulse {
        let round_trip = answer.is_ok().then(|| begun.elapsed());
        replica.0.placement.record(node, round_trip);
    }
    if let Err(why) = answer {
        tracing::debug!(
            node,
            ?purpose,
            "a connection to another node is not open: {why}"
        );
    }
}
