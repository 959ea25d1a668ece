//! The answer to `holdfast doctor --cluster`: the checks of `operations/src/readiness/`, and what the status shows.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_operations::Error;
use holdfast_operations::domains::names::parse_primary;
use holdfast_operations::readiness::Subject::{Links, Spare};
use holdfast_operations::readiness::{self, Finding, Verdict};
use holdfast_operations::watch::Surveys;
use holdfast_report_proto::{self as report, readiness_finding};

use crate::faults::{Gravity, cluster, node, see_runbook};
use crate::status::health::{Tolerance, has_unfit_member, without_region};
use crate::status::status;

/// `server` is where the outgoing port 25 is tried, as the operator has typed it.
pub fn check<'a>(
    cluster: &'a Cluster,
    surveys: &'a Surveys,
    server: Option<&'a str>,
) -> BoxFuture<'a, Result<report::Readiness, Error>> {
    Box::pin(async move {
        let server = server.map(parse_primary).transpose()?;
        // The nodes keep what their new connections have shown, and the status then has it.
        let (others, _) = tokio::join!(
            readiness::check(cluster, server.as_ref()),
            cluster.fresh_reports(None)
        );
        let (others, status) = (others?, status(cluster, surveys).await?);
        let links = status
            .nodes
            .iter()
            .flat_map(|node| links(node, &status.nodes));
        let findings = links
            .chain(unfit(&status.nodes))
            .chain([spare(&status)])
            .chain(others);
        Ok(report::Readiness {
            findings: findings.map(reported).collect(),
        })
    })
}

/// Each node probes its links all the time, so nothing more has to be tried.
fn links(node: &report::NodeStatus, all: &[report::NodeStatus]) -> Vec<Finding> {
    let name = &node.name;
    let broken = node.broken_links.iter();
    let mut findings = Vec::from_iter(broken.map(|it| Links.fault(name, &it.text, &it.fix)));
    if !node.reachable {
        let fault = if node.diverged {
            &node::DIVERGED
        } else {
            &node::SILENT
        };
        let found = fault.text(node, all);
        findings.push(Links.fault(name, found, format!("on {name}: holdfast doctor")));
    } else if findings.is_empty() {
        let others = all.iter().filter(|it| it.name != *name && it.reachable);
        let others = Vec::from_iter(others.map(|it| it.name.as_str())).join(", ");
        findings.extend(
            (!others.is_empty()).then(|| Links.good(name, format!("{name} reaches {others}"))),
        );
    }
    findings
}

/// The faults of the nodes that answer. A cluster of five can have one, and still a spare.
fn unfit(all: &[report::NodeStatus]) -> impl Iterator<Item = Finding> {
    all.iter()
        .filter(|node| node.reachable && !node.bad_link)
        .filter_map(|node| {
            // The subject `inbound` has that fault.
            let fault = node::faults(node)
                .filter(|it| **it != node::PORT_UNREACHABLE)
                .find(|it| it.gravity >= Gravity::Degraded && it.alert.is_some())?;
            Some(Spare.fault(&node.name, fault.text(node, all), see_runbook(fault.alert?)))
        })
}

fn spare(status: &report::StatusReply) -> Finding {
    const SEE_WHY: &str = "see why: holdfast status";
    if cluster::outage(status).is_some() {
        return Spare.fault("", "the cluster accepts no mail now", SEE_WHY);
    }
    let by_quorum = Tolerance::judge(&status.nodes, None);
    if status.nodes_may_fail < by_quorum.nodes {
        return Spare.fault("", "some mail has too few good copies", SEE_WHY);
    }
    let has_unfit = has_unfit_member(&status.nodes);
    let found = format!("the cluster {}", by_quorum.says(has_unfit));
    if by_quorum.regions > 0 {
        return Spare.good("", found);
    }
    if has_unfit {
        return Spare.fault("", found, SEE_WHY);
    }
    if by_quorum.nodes == 0 {
        let fix = "run three nodes, in three regions: holdfast cluster invite";
        return Spare.fault("", found, fix);
    }
    match without_region(&status.nodes) {
        Some(names) => Spare.advice(
            "",
            format!("{found}, but no region is set for {names}"),
            "set `region` in the configuration file of each, and restart one node at a time",
        ),
        None => Spare.advice("", found, spread_fix(&status.nodes)),
    }
}

/// How to place the nodes so that a majority outlives any region.
fn spread_fix(nodes: &[report::NodeStatus]) -> String {
    let mut sizes = BTreeMap::<&str, usize>::new();
    for node in nodes {
        *sizes.entry(&node.region).or_default() += 1;
    }
    match sizes.iter().max_by_key(|(_, size)| **size) {
        Some((region, size)) if sizes.len() >= 3 => format!(
            "{region} has {size} of {} nodes, and more than half must survive: add a node in another region, or remove one in \
             {region}",
            nodes.len()
        ),
        _ => "put nodes into three regions: holdfast cluster invite".to_owned(),
    }
}

fn reported(finding: Finding) -> report::ReadinessFinding {
    let verdict = match finding.verdict {
        Verdict::Good => readiness_finding::Verdict::Good,
        Verdict::Advice { .. } => readiness_finding::Verdict::Advice,
        Verdict::Fault { .. } => readiness_finding::Verdict::Fault,
        Verdict::NotTried { .. } => readiness_finding::Verdict::NotTried,
    };
    report::ReadinessFinding {
        subject: finding.subject.word().into(),
        verdict: verdict.into(),
        fix: finding.verdict.fix().unwrap_or_default().into(),
        of: finding.of,
        found: match finding.examples.join(", ") {
            examples if examples.is_empty() => finding.found,
            examples => format!("{} ({examples})", finding.found),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts about the links of three nodes, and about the spare, after a change of the third node.
    fn verdicts(change: fn(&mut report::NodeStatus)) -> String {
        let mut nodes = ["a", "b", "c"].map(|name| report::NodeStatus {
            name: name.into(),
            region: name.into(),
            reachable: true,
            spare: true,
            ..report::NodeStatus::default()
        });
        change(&mut nodes[2]);
        let status = report::StatusReply {
            quorum: true,
            nodes_may_fail: 1,
            nodes: nodes.to_vec(),
            ..report::StatusReply::default()
        };
        let all = nodes
            .iter()
            .flat_map(|it| links(it, &nodes))
            .chain([spare(&status)]);
        Vec::from_iter(all.map(|it| it.verdict.word())).join(" ")
    }

    #[test]
    fn a_ready_cluster_has_probed_links_and_can_lose_a_node() {
        assert_eq!(verdicts(|_| {}), "good good good good");
        assert_eq!(
            verdicts(|it| it.region = "a".into()),
            "good good good advice"
        );
        let silent = verdicts(|it| (it.reachable, it.spare) = (false, false));
        assert_eq!(silent, "good good fault fault");
        let broken = verdicts(|it| {
            (it.broken_links, it.spare) = (vec![report::BrokenLink::default()], false)
        });
        assert_eq!(broken, "good good fault fault");
    }

    #[test]
    fn a_cluster_in_three_regions_is_not_told_to_get_three_regions() {
        let fix = |regions: &str| {
            let node = |region: char| report::NodeStatus {
                region: region.into(),
                ..report::NodeStatus::default()
            };
            spread_fix(&Vec::from_iter(regions.chars().map(node)))
        };
        assert!(fix("aab").starts_with("put nodes into three regions"));
        assert!(fix("abbc").starts_with("b has 2 of 4 nodes"));
    }
}
