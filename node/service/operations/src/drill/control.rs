//! How an operator plans, begins and stops a drill.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_context::fault_injector::DRILL_LEASE;
use holdfast_ledger::Command;
use holdfast_ledger::drill::{Drill, DrillPlan, drills};
use holdfast_mail::MessageId;
use tokio::time::{Instant, sleep};

use super::plan::{self, DrillRequest, kind_name};
use crate::{Error, Fix, Kind, Person, is_no_rehearsal};

/// How long this node may take to apply what the cluster has committed.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Chooses the nodes that fail, and checks that the cluster can spare them. Changes nothing.
pub async fn prepare(cluster: &Cluster, request: &DrillRequest) -> Result<DrillPlan, Error> {
    is_no_rehearsal(cluster)?;
    plan::make(cluster, request).await.map_err(|mut error| {
        if error.kind == Kind::Conflict {
            error.why = format!("no drill was begun, nothing was changed: {}", error.why);
        }
        error
    })
}

/// Commits the drill, waits for this node to apply it, and returns its id.
pub async fn begin(
    cluster: &Cluster,
    person: &Person,
    plan: DrillPlan,
) -> Result<MessageId, Error> {
    let id = cluster.new_id();
    let command = Command::BeginDrill { id, plan };
    person.propose(cluster, command).await?;
    let until = Instant::now() + APPLY_TIME_MAX;
    while !drills(&cluster.view())?.iter().any(|it| it.id == id) && Instant::now() < until {
        sleep(POLL_EVERY).await;
    }
    Ok(id)
}

pub fn running(cluster: &Cluster) -> Result<MessageId, Error> {
    let drill = cluster.drill_under_way()?.map(|drill| drill.id);
    drill.ok_or_else(|| Error::not_found("No drill is running.").with(Fix::NotNeeded))
}

/// Whether the failure is over at this node. The drill still runs until its report is written.
pub fn is_failure_over(cluster: &Cluster, id: MessageId) -> bool {
    cluster.fault_injector().is_done_with(id)
}

/// Ends the failure of this drill at every node that answers. Another drill is not affected.
pub fn stop<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    id: MessageId,
) -> BoxFuture<'a, Result<Drill, Error>> {
    Box::pin(async move {
        let drill = cluster.drill_under_way()?.filter(|drill| drill.id == id);
        let drill =
            drill.ok_or_else(|| Error::conflict("this drill has ended already").unchanged())?;
        let members = cluster.members();
        let stops = members
            .iter()
            .map(|member| cluster.inject_at(member.id, drill.id, Duration::ZERO));
        let done = futures::future::join_all(stops).await;
        let failed: Vec<String> = members
            .iter()
            .zip(done)
            .filter_map(|(member, done)| Some(format!("{}: {}", member.name, done.err()?)))
            .collect();
        let stopped = format!("drill {} stopped", kind_name(drill.plan.kind()));
        person.notes(cluster, stopped).await;
        if !failed.is_empty() {
            return Err(Error::unavailable(format!(
                "not every node was reached ({}). These nodes end the drill by themselves, {} s after they last heard from \
                     the node that runs it",
                failed.join("; "),
                DRILL_LEASE.as_secs()
            )));
        }
        Ok(drill)
    })
}
