//! `holdfast cluster transfer-leader`.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::membership;
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use holdfast_operations::Error;
use holdfast_reports::name_of;
use holdfast_system::spawn;
use tokio::time::{Instant, sleep};

use super::find_node;
use super::progress::{Reporter, Steps};
use crate::Call;

const POLL_EVERY: Duration = Duration::from_millis(50);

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
    let person = call.person.clone();
    let dry_run = request.dry_run;
    spawn(async move {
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
    let successor = membership::next_leader(cluster, to).await?;
    let from = cluster.leader();
    let successor_name = name_of(&cluster.members(), successor);
    let from_name = from.map(|leader| name_of(&cluster.members(), leader));
    let step = match from_name {
        None => format!("there is no leader; {successor_name} is asked to take over"),
        Some(_) if dry_run && from == Some(successor) => format!("{successor_name} leads already"),
        Some(leader) if dry_run => {
            format!("{leader} leads, and would hand over to {successor_name}")
        }
        Some(leader) => format!("{leader} hands over to {successor_name}"),
    };
    reporter.report(step, dry_run).await;
    if dry_run {
        return Ok(());
    }
    membership::hand_over(cluster, Some(successor)).await?;
    // This node may be the last to learn which node leads.
    let until = Instant::now() + LEARN_TIME_MAX;
    loop {
        let leader = cluster.leader();
        if let Some(leader) = leader.filter(|leader| from != Some(*leader) || *leader == successor)
        {
            let leads = format!("{} leads", name_of(&cluster.members(), leader));
            reporter.report(leads, true).await;
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(Error::in_doubt(
                "leadership was handed over, but this node does not know yet which node leads; look at `holdfast status`",
            ));
        }
        sleep(POLL_EVERY).await;
    }
}
