//! `holdfast node drain` and `undrain`: take a node out of service for maintenance, and put it back.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use holdfast_operations::maintenance::drain::{self, POLL_EVERY};
use holdfast_reports::name_of;
use holdfast_system::spawn;
use tokio::time::{Instant, sleep};

use super::find_node;
use super::progress::{Reporter, Steps};
use crate::Call;

/// How long an undrained node may take to say that it is in service.
const UNDRAIN_TIME_MAX: Duration = Duration::from_secs(30);

/// Drains or undrains a node, and reports what the command waits for.
pub(crate) fn set_drained(
    call: &Call,
    request: &wire::NodeRequest,
    drained: bool,
) -> Result<Steps, Error> {
    let cluster = call.cluster()?;
    let node = find_node(&cluster, &request.node)?;
    let (reporter, steps) = Reporter::new(node);
    let call = call.clone();
    let dry_run = request.dry_run;
    spawn(async move {
        let outcome = change(&call, &cluster, &reporter, drained, dry_run).await;
        reporter.end(outcome).await;
    });
    Ok(steps)
}

async fn change(
    call: &Call,
    cluster: &Cluster,
    reporter: &Reporter,
    drained: bool,
    dry_run: bool,
) -> Result<(), Error> {
    let node = reporter.node;
    let name = name_of(&cluster.members(), node);
    if dry_run {
        let would = drain::dry_run(cluster, node, drained).await?;
        reporter.report(would, true).await;
        return Ok(());
    }
    drain::set(cluster, &call.person, node, drained).await?;
    let until = Instant::now() + UNDRAIN_TIME_MAX;
    loop {
        let (step, done) = if drained {
            drain::progress(cluster, node).await?
        } else {
            poll_undrain(cluster, node, &name, until).await
        };
        if drained && done {
            drain::confirm(cluster, node).await?;
        }
        let is_listening = reporter.report(step, done).await;
        // The change is committed, so it takes effect even if the operator has disconnected.
        if done || !is_listening {
            return Ok(());
        }
        sleep(POLL_EVERY).await;
    }
}

/// The text of the next step, and whether to stop waiting: the node is in service, or `until` has passed.
async fn poll_undrain(
    cluster: &Cluster,
    node: NodeId,
    name: &str,
    until: Instant,
) -> (String, bool) {
    let all = cluster.reports().await;
    let found = all.into_iter().find(|report| report.member.id == node);
    let status = match found {
        Some(report) => report.status,
        None => Err("it is not in the cluster yet".to_owned()),
    };
    match status {
        Ok(status) if !status.drained => (format!("{name} is in service"), true),
        _ if Instant::now() >= until => (
            format!("{name} does not answer; it goes into service when it is back"),
            true,
        ),
        Ok(_) => ("waiting for it to catch up".to_owned(), false),
        Err(why) => (format!("waiting for it to answer: {why}"), false),
    }
}
