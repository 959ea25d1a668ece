//! Tells operators of the cluster's own faults: an unfit node, a failed drill, and what the readiness check has found.
//!
//! The leader looks for these faults, and `schedule.rs` decides which notices are due. An *alarm* is what the ledger
//! remembers of a fault, so that a new leader neither repeats a notice nor begins to count anew.
//!
//! `standstills.rs` reports a time without a quorum, when it is over.

mod schedule;
mod standstills;

use std::time::Duration;

use futures::future::{BoxFuture, join};
use holdfast_context::Cluster;
use holdfast_ledger::members::{alarm, readiness};
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::{NodeId, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::readiness::{Subject, notices};
use holdfast_report_proto::{BrokenLink, NodeStatus};
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::events::drill;
use crate::events::kinds::LINK_BROKEN;
use crate::faults::node::{self, BAD_LINK, DIVERGED, NodeFault, PORT_UNREACHABLE};
use crate::faults::{Gravity, see_runbook};
use crate::status::nodes::{self, Consensus};
use schedule::{Fault, Notify, Review};

const CHECK_EVERY: Duration = Duration::from_secs(10);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// How long nothing is told about a drained node, even if it is stopped.
const MAINTENANCE_TIME: Duration = Duration::from_secs(86_400);

/// The key of a node's alarm begins with this. A node has one alarm, whatever its faults are.
const NODE: &str = "node ";

/// The key of a standstill begins with this, and ends with the time of its beginning.
const STANDSTILL: &str = "standstill ";

pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let watching = async {
            let mut ticker = Ticker::for_task("alarms");
            loop {
                ticker.after(sleep(CHECK_EVERY)).await;
                if let Err(error) = check(&cluster).await {
                    tracing::error!(%error, "the cluster's faults cannot be read, so no operator is told");
                }
            }
        };
        let both = join(watching, standstills::report_all(&cluster));
        stop.run_until_cancelled(both).await;
    })
}

async fn check(cluster: &Cluster) -> Result<(), Error> {
    // The faults of a drill are simulated.
    if !cluster.is_acting_leader() || cluster.drill_under_way()?.is_some() {
        return Ok(());
    }
    let faults = faults(cluster).await?;
    let stored = alarm::stored(&cluster.view())?;
    let is_heard = query::targets(&cluster.view(), None)?
        .iter()
        .any(alarm::is_sent_to);
    let Review {
        open,
        raised,
        reminded,
        cleared,
    } = schedule::review(&stored.open, faults, is_heard, cluster.time());
    if open == stored.open {
        return Ok(());
    }
    let command = Command::SetAlarms {
        version: stored.version,
        open,
        raised,
        reminded,
        cleared,
    };
    if let Err(error) = cluster
        .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
        .await
    {
        tracing::debug!(%error, "the alarms were not stored; the next check tries again");
    }
    Ok(())
}

async fn faults(cluster: &Cluster) -> Result<Vec<Fault>, Error> {
    let reports = cluster.reports().await;
    let nodes = nodes::statuses(
        cluster,
        &reports,
        Consensus::from_reports(cluster, &reports),
    )?;
    let of_nodes = nodes.iter().filter_map(|node| {
        let drained_since = cluster.drained_since(NodeId(node.id));
        node_fault(node, &nodes, drained_since, cluster.time())
    });
    // These say that a copy is wrong, or that a second machine uses a node's identity.
    let mut incidents = crate::status::incidents::collect(&reports);
    incidents.retain(|it| !it.alert.is_empty());
    let incidents = incidents.into_iter().map(|incident| Fault {
        key: format!("{NODE}{} {}", incident.node, incident.kind),
        kind: incident.kind,
        text: incident.text,
        fix: see_runbook(&incident.alert),
        notify: Notify::IfItLasts,
    });
    let drills = drill::failures(cluster)?
        .into_iter()
        .map(|(kind, text)| Fault {
            key: format!("drill {kind}"),
            kind: "drill_ended".into(),
            text,
            fix: see_runbook("HoldfastDrillFailed"),
            notify: Notify::AtOnce {
                since: cluster.time(),
            },
        });
    let mut remarks = readiness::stored(&cluster.view())?.remarks;
    // A failed drill has its own alarm.
    remarks.retain(|it| it.subject != Subject::Drill.word() || it.of.is_empty());
    // A new target must not hear that there is no target, or that it is not confirmed.
    let of_targets = notices(&cluster.view())?;
    remarks.retain(|remark| {
        remark.subject != Subject::Notices.word()
            || of_targets.iter().any(|it| it.found == remark.found)
    });
    let remarks = remarks.into_iter().map(|remark| Fault {
        key: format!("readiness {} {}", remark.subject, remark.of),
        kind: "not_ready".into(),
        text: remark.found,
        fix: remark.fix,
        notify: Notify::AtOnce {
            since: Timestamp(remark.at_ms),
        },
    });
    Ok(of_nodes
        .chain(incidents)
        .chain(drills)
        .chain(remarks)
        .collect())
}

fn node_fault(
    node: &NodeStatus,
    all: &[NodeStatus],
    drained_since: Option<Timestamp>,
    now: Timestamp,
) -> Option<Fault> {
    let fault =
        node::faults(node).find(|it| it.gravity > Gravity::Warning && it.alert.is_some())?;
    let runbook = see_runbook(fault.alert?);
    let (kind, text, fix) = match link_of(node, all).filter(|_| *fault == BAD_LINK) {
        Some(link) => (
            LINK_BROKEN.name,
            link.text.clone(),
            format!("{}; {runbook}", link.fix),
        ),
        None => (kind_of(fault), fault.text(node, all), runbook),
    };
    Some(Fault {
        key: format!("{NODE}{}", node.id),
        kind: kind.into(),
        text,
        fix,
        notify: match drained_since {
            // The node has waited ten minutes before it reported this.
            None if *fault == PORT_UNREACHABLE => Notify::AtOnce { since: now },
            None => Notify::IfItLasts,
            Some(since) if now.since(since) < MAINTENANCE_TIME => Notify::NotYet,
            Some(since) => Notify::AtOnce { since },
        },
    })
}

/// A faulty link from or to the node.
fn link_of<'a>(node: &'a NodeStatus, all: &'a [NodeStatus]) -> Option<&'a BrokenLink> {
    let links = all.iter().flat_map(|it| &it.broken_links);
    let to_it = links.filter(|link| link.to == node.name);
    to_it.chain(&node.broken_links).next()
}

fn kind_of(fault: &NodeFault) -> &'static str {
    fault.events.as_ref().map_or("", |kinds| kinds.begins)
}

/// Whether a node is known to have stopped because its copy differs. Its peers forget that when they restart.
pub(crate) fn has_diverged(view: &dyn KvRead, node: NodeId) -> Result<bool, KvError> {
    let key = format!("{NODE}{}", node.0);
    let mut open = alarm::stored(view)?.open.into_iter();
    Ok(open.any(|it| it.key == key && it.kind == kind_of(&DIVERGED) && it.gone_ms == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault_of_n2(change: fn(&mut [NodeStatus; 2])) -> Option<Fault> {
        let mut nodes = ["n1", "n2"].map(|name| NodeStatus {
            name: name.into(),
            reachable: true,
            current: true,
            ..NodeStatus::default()
        });
        change(&mut nodes);
        node_fault(&nodes[1], &nodes, None, Timestamp(1))
    }

    #[test]
    fn a_closed_port_gets_its_notice_without_a_second_wait_and_a_dead_address_gets_none() {
        let closed = fault_of_n2(|nodes| nodes[1].port_25_unreachable = true).unwrap();
        assert!(matches!(closed.notify, Notify::AtOnce { .. }));
        assert!(fault_of_n2(|nodes| nodes[1].dead_mx_addresses.push("::1".into())).is_none());
    }

    #[test]
    fn the_notice_of_a_bad_link_names_the_link_and_its_fix() {
        let fault = fault_of_n2(|nodes| {
            nodes[1].bad_link = true;
            nodes[0].broken_links.push(BrokenLink {
                to: "n2".into(),
                text: "n1 cannot open new connections to n2".into(),
                fix: "open the port".into(),
                ..BrokenLink::default()
            });
        });
        let Fault {
            kind, text, fix, ..
        } = fault.unwrap();
        assert_eq!(
            (&*kind, &*text),
            ("link_broken", "n1 cannot open new connections to n2")
        );
        assert!(fix.starts_with("open the port"), "{fix}");
    }
}
