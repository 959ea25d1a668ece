//! Checks quorum, message store, peers, links and incidents, from the status that the node reports.

use std::path::Path;
use std::time::Duration;

use holdfast_admin_proto::{Incident, NodeStatus, StatusReply};
use holdfast_reports::faults::node::{self, CLOCK_WRONG, DEAD_ADDRESS, DIVERGED, PORT_UNREACHABLE};
use holdfast_reports::faults::{Gravity, cluster, see_runbook};
use holdfast_reports::status::{blocked, bounces};

use super::Check;
use crate::failure::Failure;
use crate::output;
use crate::status::is_healthy;

/// The result if the user may not open the admin socket.
pub(super) fn unknown(socket: &Path) -> Check {
    Check::warn(
        "node",
        format!("this user cannot ask the node at {}", socket.display()),
        "run this as root, or as a member of the group holdfast",
    )
}

pub(super) fn all(answer: Option<Result<StatusReply, Failure>>) -> Vec<Check> {
    match answer {
        None => vec![Check::warn(
            "node",
            "the node does not run, so nothing is known about the others",
            "start the node: systemctl start holdfast",
        )],
        Some(Err(error)) => vec![Check::fault(
            "node",
            error.to_string().replace('\n', ";"),
            "see the node's log: journalctl -u holdfast -n 50",
        )],
        Some(Ok(status)) if status.cluster_id.is_empty() => vec![Check::warn(
            "node",
            format!("the node runs; {}", status.health),
            "if the node was a member before, mount its disk, and restart the node. If the machine was rebuilt, run on \
             a member: holdfast cluster leave NAME, and holdfast cluster invite; then here: holdfast cluster join TOKEN. \
             Only for the very first node of a cluster: holdfast cluster init",
        )],
        Some(Ok(status)) => {
            let mut checks = vec![judge_cluster(&status)];
            checks.extend(message_store(&status));
            let others = status.nodes.iter().filter(|node| node.id != status.node_id);
            checks.extend(others.clone().map(judge_peer));
            if let Some(me) = status.nodes.iter().find(|node| node.id == status.node_id) {
                checks.extend(others.flat_map(|other| compare_settings(me, other)));
            }
            let links = status.nodes.iter().flat_map(|node| &node.broken_links);
            checks.extend(links.map(|it| Check::fault("link", it.text.clone(), it.fix.clone())));
            checks.extend(status.nodes.iter().filter_map(port_25));
            checks.extend(status.incidents.iter().filter_map(incident));
            checks.extend(blocked_nodes(&status.nodes));
            checks
        }
    }
}

fn judge_cluster(status: &StatusReply) -> Check {
    let found = format!("the node runs; {}", status.health);
    if !status.quorum {
        Check::fault("node", found, see_runbook(cluster::NO_QUORUM.alert))
    } else if let Some(outage) = cluster::outage(status) {
        Check::warn("node", found, see_runbook(outage.alert))
    } else if status.impaired || !is_healthy(status) {
        Check::warn("node", found, "list the problems: holdfast events")
    } else {
        Check::ok("node", found)
    }
}

fn message_store(status: &StatusReply) -> impl Iterator<Item = Check> {
    let no_holes = status.cannot_punch_holes.then(|| {
        Check::warn(
            "store",
            "the file system of data_dir cannot punch holes: disk space returns only when all mail in a file of 64 MiB \
             has left. An erasure still works",
            "move data_dir to ext4, XFS or btrfs, or plan for more disk space",
        )
    });
    let moving = status.bytes_to_move.map(|bytes| {
        let left = output::bytes(bytes);
        let Some(why) = &status.stuck_move else {
            let found = format!(
                "the mail of an earlier release is being moved into segment files; {left} left"
            );
            return Check::ok("store", found);
        };
        Check::warn(
            "store",
            format!(
                "{left} of an earlier release's mail cannot be moved into segment files: {why}. Erasures wait for that"
            ),
            "free some disk space, or check the disk; `holdfast mail list --on-hold` has any damaged messages",
        )
    });
    no_holes.into_iter().chain(moving)
}

/// What the other nodes have found at a node's port 25, if that is not good.
fn port_25(node: &NodeStatus) -> Option<Check> {
    let fault = node::faults(node).find(|it| [&PORT_UNREACHABLE, &DEAD_ADDRESS].contains(it))?;
    let (found, fix) = (fault.text(node, &[]), see_runbook(fault.alert?));
    Some(match fault.gravity {
        Gravity::Warning => Check::warn("port", found, fix),
        _ => Check::fault("port", found, fix),
    })
}

fn incident(incident: &Incident) -> Option<Check> {
    let Incident { text, alert, .. } = incident;
    let fix = see_runbook(alert);
    if incident.kind == bounces::KIND {
        return Some(Check::warn("bounces", text.clone(), fix));
    }
    (!alert.is_empty()).then(|| Check::fault("peer", text.clone(), fix))
}

/// Names the nodes that get no mail through to some server. That is only a warning, because other nodes deliver.
fn blocked_nodes(nodes: &[NodeStatus]) -> impl Iterator<Item = Check> {
    let found = nodes
        .iter()
        .filter_map(|node| blocked::finding(node, nodes));
    found.map(|it| Check::warn("delivery", it.what, it.fix))
}

/// Checks that two nodes have different SMTP names and the same WAN profile. An unreachable node may have the same
/// name, because this node may be its replacement.
fn compare_settings(me: &NodeStatus, other: &NodeStatus) -> Vec<Check> {
    let name = &other.name;
    let mut faults = Vec::new();
    if other.reachable && other.smtp_name.eq_ignore_ascii_case(&me.smtp_name) {
        faults.push(Check::fault(
            "peer",
            format!("{name} has the smtp.name {} too", me.smtp_name),
            "give each node an smtp.name of its own, and restart the node that you change",
        ));
    }
    let (mine, theirs) = (&me.wan_profile, &other.wan_profile);
    if mine != theirs && !mine.is_empty() && !theirs.is_empty() {
        faults.push(Check::fault(
            "peer",
            format!("{name} has the wan_profile {theirs}, and this node {mine}"),
            "set the same wan_profile on all nodes, and restart those that you change, one at a time",
        ));
    }
    faults
}

fn judge_peer(node: &NodeStatus) -> Check {
    let NodeStatus {
        name,
        cluster_address,
        ..
    } = node;
    if let Some(alert) = DIVERGED.alert.filter(|_| DIVERGED.applies_to(node)) {
        return Check::fault("peer", DIVERGED.text(node, &[]), see_runbook(alert));
    }
    if !node.reachable {
        return Check::fault(
            "peer",
            format!("{name} at {cluster_address}: {}", node.error),
            format!(
                "start the node; if it runs, allow TCP to {cluster_address} in both directions"
            ),
        );
    }
    let rtt_ms = node.rtt_micros as f64 / 1000.0;
    let off = Duration::from_millis(node.clock_ahead_ms.unsigned_abs());
    let clock = match node.clock_ahead_ms {
        -999..=999 => "right".to_owned(),
        1_000.. => format!("{} ahead", output::span(off)),
        _ => format!("{} behind", output::span(off)),
    };
    let found = format!("{name} answers after {rtt_ms:.1} ms; its clock is {clock}");
    if CLOCK_WRONG.applies_to(node) {
        return Check::fault(
            "peer",
            found,
            format!("synchronize the clocks of this machine and of {name} by NTP"),
        );
    }
    let mut faults =
        node::faults(node).filter(|it| it.gravity >= Gravity::Degraded && **it != PORT_UNREACHABLE);
    match faults.find_map(|it| Some((it, it.alert?))) {
        Some((fault, alert)) => Check::warn("peer", fault.text(node, &[]), see_runbook(alert)),
        None => Check::ok("peer", found),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn a_degraded_cluster_is_not_ok() {
        let verdict = |quorum, impaired, current| {
            let node = NodeStatus {
                current,
                reachable: true,
                ..NodeStatus::default()
            };
            let status = StatusReply {
                cluster_id: "c".into(),
                quorum,
                impaired,
                nodes: vec![node],
                ..StatusReply::default()
            };
            judge_cluster(&status).verdict
        };
        assert_eq!(verdict(true, false, true), Verdict::Ok);
        assert_eq!(verdict(true, true, true), Verdict::Warn);
        assert_eq!(verdict(true, false, false), Verdict::Warn);
        assert_eq!(verdict(false, true, true), Verdict::Fault);
    }

    #[test]
    fn a_file_system_without_holes_gets_a_warning_and_the_move_of_old_mail_does_not() {
        let checks = |cannot_punch_holes, bytes_to_move| {
            Vec::from_iter(message_store(&StatusReply {
                cannot_punch_holes,
                bytes_to_move,
                ..StatusReply::default()
            }))
        };
        assert!(checks(false, None).is_empty());
        let both = checks(true, Some(0));
        assert!(both[0].found.contains("cannot punch holes"));
        assert_eq!(both[0].verdict, Verdict::Warn);
        assert_eq!(both[1].verdict, Verdict::Ok);
    }

    #[test]
    fn a_move_that_is_stuck_gets_a_warning_with_its_cause() {
        let status = StatusReply {
            bytes_to_move: Some(5_000),
            stuck_move: Some("too little disk space is free".into()),
            ..StatusReply::default()
        };
        let checks = Vec::from_iter(message_store(&status));
        assert_eq!(checks[0].verdict, Verdict::Warn);
        assert!(checks[0].found.contains("too little disk space"));
    }

    #[test]
    fn nodes_need_names_of_their_own_and_one_wan_profile() {
        let node = |smtp_name: &str, wan_profile: &str| NodeStatus {
            reachable: true,
            smtp_name: smtp_name.into(),
            wan_profile: wan_profile.into(),
            ..NodeStatus::default()
        };
        let faults = |other| compare_settings(&node("mx1.example", "lan"), &other);
        assert!(faults(node("mx2.example", "lan")).is_empty());
        assert!(faults(node("mx2.example", "")).is_empty(), "not known");
        let both = faults(node("MX1.example", "global"));
        assert!(both[0].found.contains("smtp.name mx1.example"));
        assert!(both[1].found.contains("global, and this node lan"));
    }

    #[test]
    fn a_node_that_cannot_reach_a_server_is_named_wherever_doctor_runs() {
        let mut nodes = ["n1", "n2"].map(|name| NodeStatus {
            name: name.into(),
            current: true,
            ..NodeStatus::default()
        });
        nodes[1].blocked.push(holdfast_admin_proto::BlockedAt {
            destination: "example.org".into(),
            why: "timed out".into(),
            ..Default::default()
        });
        let checks: Vec<Check> = blocked_nodes(&nodes).collect();
        assert_eq!(checks.len(), 1);
        assert!(
            checks[0]
                .found
                .starts_with("n2 cannot reach example.org (timed out)")
        );
    }

    #[test]
    fn another_node_must_answer_and_have_the_same_time() {
        let peer = |reachable, clock_ahead_ms| NodeStatus {
            reachable,
            clock_ahead_ms,
            current: reachable,
            rtt_micros: 200_000,
            ..NodeStatus::default()
        };
        assert_eq!(judge_peer(&peer(true, -900)).verdict, Verdict::Ok);
        assert_eq!(judge_peer(&peer(true, 1_300)).verdict, Verdict::Fault);
        let behind = judge_peer(&peer(true, -600_000)).found;
        assert!(behind.ends_with("its clock is 10m behind"), "{behind}");
        assert_eq!(judge_peer(&peer(false, 0)).verdict, Verdict::Fault);
    }
}
