//! Tests whether this node could still open a connection to each other member. A link is good only if a new connection
//! opens, at any of the member's addresses.
//!
//! Open connections can work for months after a change of a firewall, the DNS or a clock has made new ones impossible.
//! The cluster would then fall apart at the next restart or network outage. The result only goes into reports: as long
//! as the open connections work, it stops no mail and causes no election.

use std::time::Duration;

use holdfast_mail::{NodeId, mutant};
use tokio::time::{Instant, sleep, timeout};

use super::probe;
use crate::Replica;
use crate::membership::name_of;
use crate::rpc::peers::Purpose;
use crate::status::reports::ANSWER_TIME_MAX;

const TEST_EVERY: Duration = Duration::from_secs(60);

/// After a failure, so that a repair shows soon.
const RETEST_EVERY: Duration = Duration::from_secs(5);

/// An attempt that fails at once is repeated for this time.
const RETRY_TIME: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The time for all attempts. With two probes, it must fit into the time of `status/fresh_reports.rs`.
const OPEN_TIME_MAX: Duration = Duration::from_secs(7);

pub(super) async fn run(replica: &Replica, node: u64) {
    let mut due = Instant::now() + TEST_EVERY;
    loop {
        replica.0.check_timer.tick_every(RETEST_EVERY).await;
        if Instant::now() >= due || replica.0.links.has_connect_failure(node) {
            due = Instant::now() + TEST_EVERY;
            test(replica, node).await;
        }
    }
}

/// Tests the link now, and records the result.
pub(crate) async fn test(replica: &Replica, node: u64) {
    let failure = connect_failure(replica, node).await;
    if let Some(why) = &failure
        && !replica.0.links.has_connect_failure(node)
    {
        let name = name_of(replica, NodeId(node));
        tracing::warn!("this node cannot open new connections to {name}: {why}");
    }
    replica.0.links.set_connect_failure(node, failure);
}

/// A failure counts only if the same process answers on an open connection before and after it. Otherwise the node has
/// restarted, or the link is broken, and `link.rs` reports that.
async fn connect_failure(replica: &Replica, node: u64) -> Option<String> {
    if mutant("old-connections-prove-a-link") {
        return None;
    }
    let over_open_connection = || probe::send(replica, node, Purpose::Probe, ANSWER_TIME_MAX);
    let process = over_open_connection().await.ok()?;
    let why = open_connection(replica, node).await.err()?;
    (over_open_connection().await.ok()? == process).then_some(why)
}

async fn open_connection(replica: &Replica, node: u64) -> Result<(), String> {
    let begun = Instant::now();
    let mut failure = format!("no answer within {} s", OPEN_TIME_MAX.as_secs());
    loop {
        let left = OPEN_TIME_MAX.saturating_sub(begun.elapsed());
        match timeout(left, probe::send_over_new_connection(replica, node)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => failure = why,
            Err(_) => {}
        }
        if begun.elapsed() >= RETRY_TIME {
            return Err(failure);
        }
        sleep(RETRY_DELAY).await;
    }
}
