//! The part of a status that comes from the nodes' reports.

use std::time::Duration;

use holdfast_cluster::membership::{self, Fitness, Unfit, fails_self_test};
use holdfast_cluster::{BrokenLink, NodeReport, broken_links, faulty_links, now};
use holdfast_context::Cluster;
use holdfast_ledger::KvError;
use holdfast_mail::{NodeId, Timestamp};
use holdfast_report_proto as report;

use super::answers;
use crate::alarms;

pub(crate) fn statuses(
    cluster: &Cluster,
    reports: &[NodeReport],
    consensus: Consensus,
) -> Result<Vec<report::NodeStatus>, KvError> {
    let members = cluster.members();
    let links = faulty_links(reports);
    let Consensus {
        leader,
        quorum,
        stalled,
    } = consensus;
    let logs = answers(reports).filter_map(|status| status.last_log.as_ref());
    let newest = logs.map(|log| log.index).max().unwrap_or(0);
    let mut nodes = Vec::new();
    let blocked = membership::blocked(&cluster.view(), reports)?;
    for (report, fitness) in Fitness::of_all(reports) {
        let raft = &report.member;
        let rtt = report.round_trip;
        let blocked = blocked.iter().filter(|it| it.node == raft.id.0);
        let member = members.iter().find(|member| member.id == raft.id);
        let from_here = links.iter().filter(|link| link.from.id == raft.id);
        let mut node = report::NodeStatus {
            id: raft.id.0,
            name: raft.name.clone(),
            region: raft.region.clone(),
            role: match (leader == Some(raft.id), raft.voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "learner",
            }
            .into(),
            smtp_name: member.map(|m| m.smtp_name.clone()).unwrap_or_default(),
            smtp_address: member.map(|m| m.smtp_address.clone()).unwrap_or_default(),
            cluster_address: member
                .map(|m| m.cluster_address.clone())
                .unwrap_or_default(),
            drained: cluster.drained_since(raft.id).is_some(),
            no_quorum: !quorum && raft.id == cluster.me().id,
            current: fitness.is_current(),
            spare: fitness.is_spare(),
            bad_link: matches!(fitness.fault(), Some(Unfit::BadLink(_))),
            blocked: blocked.map(blocked_at).collect(),
            broken_links: from_here.map(broken_link).collect(),
            ..report::NodeStatus::default()
        };
        match &report.status {
            Ok(status) => {
                node.reachable = true;
                node.last_log = status.last_log.as_ref().map_or(0, |log| log.index);
                node.applied = status.applied.as_ref().map_or(0, |log| log.index);
                node.lag = newest.saturating_sub(node.applied);
                node.behind_ms = status.behind_ms;
                node.rtt_micros = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
                node.disk_free_bytes = status.disk_free_bytes;
                node.disk_total_bytes = status.disk_total_bytes;
                node.level = status.level;
                node.version = status.version.clone();
                node.wan_profile = status.wan_profile.clone();
                node.bodies_missing = status.bodies_missing;
                node.bodies_unchecked = status.bodies_unchecked;
                node.certificate_ends_ms = status.certificate_ends_ms;
                node.certificate_late = status.certificate_late;
                let tally = status.tally.unwrap_or_default();
                node.accepted = tally.accepted;
                node.delivered = tally.delivered;
                node.stored = tally.stored;
                node.packet_loss = packet_loss(status, reports);
                node.disk_low = status.disk_low;
                node.closed = status.closed;
                node.port_25_unreachable = status.port_25_unreachable;
                node.dead_mx_addresses.clone_from(&status.dead_mx_addresses);
                node.cut_off = status.cut_off;
                node.self_test_awaits
                    .extend(status.self_test.iter().map(|it| it.awaited.as_str()));
                // While nothing commits, that is the fault, and not each node's test.
                node.self_test_failed = fails_self_test(status) && quorum && !stalled;
                if raft.id != cluster.me().id {
                    node.clock_ahead_ms = clock_ahead(status.clock_ms, report.answered_at, rtt);
                }
            }
            Err(why) => {
                node.error = why.clone();
                node.diverged = answers(reports).any(|it| it.diverged_peers.contains(&node.id))
                    || alarms::has_diverged(&cluster.view(), raft.id)?;
            }
        }
        nodes.push(node);
    }
    Ok(nodes)
}

/// Whether the cluster commits entries, and under which leader.
#[derive(Clone, Copy)]
pub(crate) struct Consensus {
    pub(super) leader: Option<NodeId>,
    pub(super) quorum: bool,
    pub(super) stalled: bool,
}

impl Consensus {
    pub(crate) fn from_reports(cluster: &Cluster, reports: &[NodeReport]) -> Self {
        let commits = |report: &NodeReport| report.links.as_ref().map(|row| row.commits);
        // This node is cut off while other nodes commit, so their reports count instead of its own view.
        if cluster.is_cut_off() {
            let mut committing = reports.iter().filter(|it| commits(it) == Some(true));
            let leader = committing.find_map(|it| Some(NodeId(it.status.as_ref().ok()?.leader)));
            return Self {
                leader,
                quorum: true,
                stalled: false,
            };
        }
        let leader = cluster.leader();
        let quorum = cluster.has_quorum();
        // The leader notices a stall first. With broken links it does so even before an entry waits.
        let of_leader = reports.iter().find(|it| Some(it.member.id) == leader);
        let is_stalled = |report: &NodeReport| {
            report.status.as_ref().is_ok_and(|it| it.stalled)
                || quorum && !broken_links(reports).is_empty() && commits(report) == Some(false)
        };
        Self {
            // Raft remembers the last leader until there is another one.
            leader: leader.filter(|_| quorum),
            quorum,
            stalled: cluster.is_stalled() || of_leader.is_some_and(is_stalled),
        }
    }
}

fn broken_link(link: &BrokenLink) -> report::BrokenLink {
    report::BrokenLink {
        to: link.to.name.clone(),
        lack: link.lack().into(),
        text: link.to_string(),
        fix: link.fix(),
    }
}

fn packet_loss(
    status: &holdfast_cluster_proto::MemberStatus,
    reports: &[NodeReport],
) -> Vec<report::PacketLoss> {
    let to = |other: &NodeReport| {
        let mut links = status.round_trips.iter();
        Some(report::PacketLoss {
            per_million: links
                .find(|it| it.node == other.member.id.0)?
                .lost_per_million?,
            to: other.member.name.clone(),
        })
    };
    reports.iter().filter_map(to).collect()
}

fn blocked_at(block: &holdfast_cluster_proto::Blocked) -> report::BlockedAt {
    report::BlockedAt {
        destination: block.destination.clone(),
        why: block.why.clone(),
        since_ms: block.since_ms,
        is_refused: block.is_refused,
    }
}

/// How far another node's clock is ahead, milliseconds. The node sent its time `theirs`, and the answer came at `at`.
fn clock_ahead(theirs: u64, at: Timestamp, rtt: Duration) -> i64 {
    let half_rtt_ms = u64::try_from(rtt.as_millis() / 2).unwrap_or(0);
    let ours = at.0.saturating_sub(half_rtt_ms);
    let apart = i64::try_from(theirs.abs_diff(ours)).unwrap_or(i64::MAX);
    if theirs < ours { -apart } else { apart }
}

/// How far logged time is ahead of the median of the clocks. It is never far behind them: the leader moves it on.
pub(super) fn log_ahead_ms(cluster: &Cluster, nodes: &[report::NodeStatus]) -> u64 {
    let answering = nodes.iter().filter(|node| node.reachable);
    let mut clocks = Vec::from_iter(answering.map(|node| node.clock_ahead_ms));
    clocks.sort_unstable();
    let median = clocks.get(clocks.len() / 2).copied().unwrap_or(0);
    cluster
        .time()
        .0
        .saturating_sub(now().0.saturating_add_signed(median))
}
