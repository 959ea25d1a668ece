//! `holdfast cluster transfer-leader`.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::membership;
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use tokio::time::{Instant, sleep};

use super::progress::{Reporter, Steps};
use super::{find_node, name_of};
use crate::Call;

/// How often to look which node leads.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// How long this node may take to learn which node leads.
const LEARN_TIME_MAX: Duration = Duration::from_secs(30);

/// Hands leadership to the node that is named, or to the best one.
pub(crate) fn transfer(call: &Call, request: &wire::TransferRequest) -> Result<Steps, Error> {
    let cluster = call.cluster()?;
    let to = match request.node.as_str() {
        "" => None,
        text => Some(find_node(&cluster, text)?),
    };
    let (reporter, steps) = Reporter::new(to.unwrap_or(NodeId(0)));
    let (person, dry_run) = (call.person.clone(), request.dry_run);
    tokio::spawn(async move {
        let outcome = hand_over(&cluster, &reporter, to, dry_run).await;
        if outcome.is_ok() && !dry_run {
            let done = "leadership handed over".to_owned();
            person.notes(&cluster, done).await;
        }
        reporter.end(outcome).await;
    });
    Ok(steps)
}

async fn hand_over(
    cluster: &Cluster,
    reporter: &Reporter,
    to: Option<NodeId>,
    dry_run: bool,
) -> Result<(), Error> {
    let heir = membership::heir(cluster, to).await?;
    let (from, heir_name) = (cluster.leader(), name_of(cluster, heir));
    let from_name = from.map(|leader| name_of(cluster, leader));
    let step = match from_name {
        None => format!("no node leads; {heir_name} is asked to"),
        Some(_) if dry_run && from == Some(heir) => format!("{heir_name} leads already"),
        Some(leader) if dry_run => format!("{leader} leads, and would hand over to {heir_name}"),
        Some(leader) => format!("{leader} hands over to {heir_name}"),
    };
    reporter.report(step, dry_run).await;
    if dry_run {
        return Ok(());
    }
    membership::hand_over(cluster, Some(heir)).await?;
    // This node may be the last to learn which node leads.
    let until = Instant::now() + LEARN_TIME_MAX;
    loop {
        let leader = cluster.leader();
        if let Some(leader) = leader.filter(|leader| from != Some(*leader) || *leader == heir) {
            let leads = format!("{} leads", name_of(cluster, leader));
            reporter.report(leads, true).await;
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(Error::in_doubt(
                "leadership was handed over, but this node does not know yet which node leads; look at `holdfast status`",
            ));
        }
        sleep(LOOK_EVERY).await;
    }
}
