//! Tests of the delivery as a whole. The tests of one rule are in the file of that rule.

mod broken_tls;
mod connections;
mod crowded_mailbox;
mod half_well;
mod lines;
mod lost_lease;
mod mass_outage;
mod misbehaving_primaries;
mod once_and_in_order;
mod one_mailbox;
mod one_node;
mod reasons;
pub(super) mod rows;

use std::future::pending;

use holdfast_transport::primary::other_nodes;
use tokio::time::timeout;

use super::*;

/// Starts what a member runs for its deliveries.
fn start_delivery(
    replica: holdfast_cluster::Replica,
    relay_via: Option<Arc<Relay>>,
    stop: CancellationToken,
) -> Cluster {
    let cluster = holdfast_fixtures::node::around(replica);
    // All servers are addresses, so no DNS server is needed.
    let resolver = Arc::new(cluster.resolver().clone());
    other_nodes::answer_others(&cluster, &resolver, relay_via.clone());
    let options = Options {
        relay_via,
        ..Options::default()
    };
    tokio::spawn(run(options, cluster.clone(), resolver, stop));
    cluster
}

/// The variable is a number of seeds (`100`) or a range (`9..10`). Without it, the `usual` number of seeds runs.
fn seeds(variable: &str, usual: u64) -> std::ops::Range<u64> {
    let number = |text: &str| text.parse().expect("seeds are like 100 or 9..10");
    match std::env::var(variable) {
        Ok(seeds) => match seeds.split_once("..") {
            Some((from, to)) => number(from)..number(to),
            None => 0..number(&seeds),
        },
        Err(_) => 0..usual,
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_the_outbox_ends_the_deliveries_and_its_end_does_not() {
    const SECOND: Duration = Duration::from_secs(1);
    let failed: AbortOnDropHandle<()> =
        AbortOnDropHandle::new(tokio::spawn(async { panic!("a test") }));
    let ended = timeout(SECOND, with_outbox(pending(), failed));
    assert!(ended.await.is_ok());
    let stopped = AbortOnDropHandle::new(tokio::spawn(async {}));
    let ended = timeout(SECOND, with_outbox(pending(), stopped));
    assert!(ended.await.is_err(), "messages are still in delivery");
}
