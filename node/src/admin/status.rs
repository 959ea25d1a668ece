//! The answer to `holdfast status`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::{Stands, membership, now};
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, level};
use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::admin as wire;
use tonic::Status;

use super::copies::Copies;
use super::oldest_mail::OldestMail;
use super::{broken, drills, hex, rotation};
use crate::cluster::Cluster;
use crate::domains::backlog::Backlog;
use crate::mail_search::finished;

/// Domains that are listed: those with the oldest mail.
const DOMAINS_SHOWN: usize = 20;

pub(super) async fn status(cluster: &Cluster) -> Result<wire::StatusReply, Status> {
    let members: BTreeMap<NodeId, _> = cluster
        .members()
        .into_iter()
        .map(|member| (member.id, member))
        .collect();
    let standings = cluster.standings_and_tries().await;
    let leader = cluster.leader();
    let newest = standings
        .iter()
        .filter_map(|(_, standing, ..)| standing.as_ref().ok()?.last_log.as_ref())
        .map(|log| log.index)
        .max()
        .unwrap_or(0);
    let mut term = 0;
    let mut nodes = Vec::new();
    for (place, standing, rtt, answered) in &standings {
        let member = members.get(&place.id);
        let mut node = wire::NodeStatus {
            id: place.id.0,
            name: place.name.clone(),
            region: place.region.clone(),
            role: match (leader == Some(place.id), place.voter) {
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
            drained: cluster.drained_since(place.id).is_some(),
            ..wire::NodeStatus::default()
        };
        match standing {
            Ok(standing) => {
                term = term.max(standing.term);
                node.reachable = true;
                node.last_log = standing.last_log.as_ref().map_or(0, |log| log.index);
                node.applied = standing.applied.as_ref().map_or(0, |log| log.index);
                node.lag = newest.saturating_sub(node.applied);
                node.rtt_micros = u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX);
                node.disk_free_bytes = standing.disk_free_bytes;
                node.disk_total_bytes = standing.disk_total_bytes;
                node.level = standing.level.max(1);
                node.version = standing.version.clone();
                node.bodies_missing = standing.bodies_missing;
                node.bodies_unchecked = standing.bodies_unchecked;
                node.certificate_ends_ms = standing.certificate_ends_ms;
                node.certificate_late = standing.certificate_late;
                let tally = standing.tally.unwrap_or_default();
                node.accepted = tally.accepted;
                node.delivered = tally.delivered;
                node.held = tally.held;
                node.disk_low = standing.disk_low;
                node.closed = standing.closed;
                if place.id != cluster.me().id {
                    node.clock_ahead_ms = clock_ahead(standing.clock_ms, *answered, *rtt);
                }
            }
            Err(why) => node.error = why.clone(),
        }
        nodes.push(node);
    }
    let quorum = cluster.has_quorum();
    // The leader knows it first.
    let is_stalled = |(place, standing, ..): &Stands| {
        Some(place.id) == leader && standing.as_ref().is_ok_and(|it| it.stalled)
    };
    let stalled = cluster.is_stalled() || standings.iter().any(is_stalled);
    let view = cluster.view();
    let copies = Copies::of(&view, &standings).map_err(broken)?;
    let tolerance = Tolerance::of(&nodes, copies.fewest);
    let total = query::total(&view).map_err(broken)?;
    let held = cluster.read_long(|view| OldestMail::of(view, DOMAINS_SHOWN, now()));
    let held = held.await.map_err(broken)?;
    let domains = held.domains.into_iter();
    let domains = domains.map(|of| of_domain(&view, &standings, of));
    let domains = domains.collect::<Result<Vec<_>, _>>().map_err(broken)?;
    let missed = cluster.read_long(|view| finished::missed(view, DOMAINS_SHOWN));
    let missed = missed.await.map_err(broken)?.into_iter();
    let has_fates = cluster.level() >= level::FATES;
    let finished = query::finished_total(&view).map_err(broken)?;
    let health = match quorum && stalled {
        true => stall(&nodes),
        false => health(quorum, &nodes, tolerance),
    };
    let health = with_attention(with_missed(health, finished.missed), copies.attention());
    let health = match copies.min() {
        Some(0) => health.replace(
            "The cluster can lose",
            "For all other mail, the cluster can lose",
        ),
        _ => health,
    };
    let drill = cluster.drill_under_way().map_err(broken)?;
    let drill = drill.map_or_else(String::new, |drill| {
        running_drill(&drills::to_wire(cluster, drill))
    });
    let rotation = query::rotation(&view).map_err(broken)?;
    let certificates = rotation::health(rotation.as_ref(), &nodes, holdfast_system::now());
    Ok(wire::StatusReply {
        cluster_id: hex(&cluster.cluster_id()),
        node_id: cluster.me().id.0,
        leader: leader.map_or(0, |node| node.0),
        term,
        quorum,
        nodes_may_fail: tolerance.nodes,
        regions_may_fail: tolerance.regions,
        no_room: lacks_room(&nodes),
        stalled,
        copies_min: copies.min(),
        unreadable: copies.unreadable,
        damaged: copies.damaged,
        damaged_messages: copies.damaged_count,
        health: [health, drill, certificates]
            .into_iter()
            .filter(|sentence| !sentence.is_empty())
            .collect::<Vec<_>>()
            .join(" "),
        rotation: rotation.as_ref().map(rotation::to_wire),
        nodes,
        held_messages: total.messages,
        held_bytes: total.bytes,
        domains,
        domains_more: held.more,
        // A message for two domains counts once.
        waiting_messages: held.waiting.min(total.messages),
        returned: returned(&standings),
        clients_unknown: clients_unknown(&standings),
        drills: drills::last_of_each(cluster)?,
        placement_safe: tolerance.placement_safe,
        now_ms: now().0,
        level: cluster.level(),
        finished: has_fates.then_some(finished),
        fates: has_fates.then_some(query::fates(&view).map_err(broken)?),
        missed: missed
            .map(|(domain, messages)| wire::Missed {
                domain: domain.to_string(),
                messages,
            })
            .collect(),
    })
}

fn of_domain(
    view: &dyn KvRead,
    standings: &[Stands],
    (oldest, domain, backlog): (QueueEntry, Domain, Backlog),
) -> Result<wire::DomainStatus, KvError> {
    let (now, domain) = (now(), &domain);
    let counts = query::counts(view, domain)?;
    // No node tries to deliver for a domain that has only mail on hold.
    let (lease, tried) = if oldest.on_hold {
        (None, Tried::default())
    } else {
        (query::lease(view, domain)?, Tried::of(standings, domain))
    };
    let mut state = backlog.words(now);
    // The cluster keeps no health of the servers of external domains. The nodes know how their tries went.
    if backlog.down.is_none() && tried.failed > 0 {
        let and = if state.is_empty() { "" } else { ", " };
        state = format!("not reached{and}{state}: {}", tried.why);
    }
    let expiring = backlog.expiring;
    Ok(wire::DomainStatus {
        domain: domain.to_string(),
        messages: counts.messages,
        bytes: counts.bytes,
        oldest_ms: oldest.message.at().0,
        lease_node: lease.as_ref().map_or(0, |lease| lease.node.0),
        lease_epoch: lease.map_or(0, |lease| lease.epoch),
        next_try_ms: tried.next_ms,
        last_reply: oldest.last_reply,
        state,
        waiting: backlog.waiting,
        refused: backlog.refused,
        down_since_ms: backlog.down.map_or(0, |(since, _)| since.0),
        tries: tried.failed,
        expiring: expiring.map_or(0, |it| it.messages),
        expires_ms: expiring.map_or(0, |it| it.first.0),
        expiring_untold: expiring.map_or(0, |it| it.untold),
    })
}

/// The tries of all nodes to reach a domain's primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tried {
    /// Failed tries since the last session.
    pub(super) failed: u32,
    /// The error of the node with the most tries.
    pub(super) why: String,
    /// 0: now, or not known.
    pub(super) next_ms: u64,
}

impl Tried {
    pub(super) fn of(standings: &[Stands], domain: &Domain) -> Self {
        let answered = standings.iter().filter_map(|(_, it, ..)| it.as_ref().ok());
        let all = answered.flat_map(|standing| &standing.tries);
        let tries: Vec<_> = all.filter(|it| it.domain == domain.as_str()).collect();
        let most = tries.iter().max_by_key(|it| it.tries);
        let now = now().0;
        let next = tries.iter().map(|it| it.at_ms).filter(|at| *at > now);
        Self {
            failed: tries.iter().map(|it| it.tries).sum(),
            why: most.map(|it| it.why.clone()).unwrap_or_default(),
            next_ms: next.min().unwrap_or(0),
        }
    }
}

/// Expired mail that was given back. The domains with the latest expiry come first.
fn returned(standings: &[Stands]) -> Vec<wire::Returned> {
    let mut of: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    let answered = standings.iter().filter_map(|(_, it, ..)| it.as_ref().ok());
    for one in answered.flat_map(|standing| &standing.returned) {
        let (messages, last) = of.entry(&one.domain).or_default();
        *messages += one.messages;
        *last = one.last_ms.max(*last);
    }
    let list = of
        .into_iter()
        .map(|(domain, (messages, last_ms))| wire::Returned {
            domain: domain.to_owned(),
            messages,
            last_ms,
        });
    let mut list: Vec<_> = list.collect();
    list.sort_by_key(|one| Reverse(one.last_ms));
    list.truncate(DOMAINS_SHOWN);
    list
}

/// The primaries that do not learn the original clients of their mail, each with one node's reason.
fn clients_unknown(standings: &[Stands]) -> Vec<wire::ClientUnknown> {
    let answered = standings.iter().filter_map(|(_, it, ..)| it.as_ref().ok());
    let all = answered.flat_map(|standing| &standing.clients_unknown);
    let by_domain: BTreeMap<&str, &str> = all.map(|one| (&*one.domain, &*one.why)).collect();
    let to_wire = |(domain, why): (&str, &str)| wire::ClientUnknown {
        domain: domain.to_owned(),
        why: why.to_owned(),
    };
    by_domain.into_iter().map(to_wire).collect()
}

/// How far another node's clock is ahead, milliseconds. The node sent its time `theirs`, and the answer came at `at`.
/// Older versions send zero.
fn clock_ahead(theirs: u64, at: Timestamp, rtt: Duration) -> i64 {
    if theirs == 0 {
        return 0;
    }
    let asked = u64::try_from(rtt.as_millis() / 2).unwrap_or(0);
    let ours = at.0.saturating_sub(asked);
    let apart = i64::try_from(theirs.abs_diff(ours)).unwrap_or(i64::MAX);
    if theirs < ours { -apart } else { apart }
}

/// How many more voters may fail before the quorum is lost.
pub(super) fn spare_voters(nodes: &[wire::NodeStatus]) -> u32 {
    Tolerance::of(nodes, None).nodes
}

/// How many more nodes or regions may fail, so that there is still a quorum, and a copy of every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tolerance {
    nodes: u32,
    regions: u32,
    /// No region has a majority of the voters.
    placement_safe: bool,
    /// The fewest good copies of a message, if they allow less than the quorum does.
    few_copies: Option<u32>,
}

impl Tolerance {
    fn of(nodes: &[wire::NodeStatus], copies: Option<u32>) -> Self {
        let voters: Vec<&wire::NodeStatus> =
            nodes.iter().filter(|node| node.role != "learner").collect();
        let majority = voters.len() / 2 + 1;
        let alive = voters.iter().filter(|node| node.reachable).count();
        let mut alive_by_region: BTreeMap<&str, usize> = BTreeMap::new();
        let mut all_by_region: BTreeMap<&str, usize> = BTreeMap::new();
        for voter in &voters {
            *all_by_region.entry(&voter.region).or_default() += 1;
            *alive_by_region.entry(&voter.region).or_default() += usize::from(voter.reachable);
        }
        // The largest regions fail first.
        let mut sizes: Vec<usize> = alive_by_region.into_values().collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let by_quorum = u32::try_from(alive.saturating_sub(majority)).unwrap_or(0);
        let few_copies = copies.filter(|copies| by_quorum > 0 && *copies <= by_quorum);
        let nodes = few_copies.map_or(by_quorum, |copies| copies.saturating_sub(1));
        let mut left = nodes as usize;
        let mut regions = 0;
        for size in sizes {
            if size == 0 || left < size {
                break;
            }
            left -= size;
            regions += 1;
        }
        Self {
            nodes,
            regions,
            few_copies,
            placement_safe: all_by_region.values().all(|size| *size < majority),
        }
    }

    /// What the cluster can lose.
    fn says(self, lost_some: bool) -> String {
        let nodes = count(self.nodes, "node");
        match (self.nodes, self.regions) {
            (0, _) if self.few_copies.is_some() => {
                "must not lose a node now: a message may have no second good copy".to_owned()
            }
            (0, _) if lost_some => {
                "has no spare node: if one more fails, no mail is accepted; bring a node back, or add one".to_owned()
            }
            (0, _) => "has no spare node: if one fails, no mail is accepted; add a node".to_owned(),
            (_, 0) => format!("can lose {nodes}, but no whole region"),
            (_, regions) => format!("can lose {nodes}, or {}", count(regions, "region")),
        }
    }
}

/// `1 node`, `2 nodes`.
pub(super) fn count(number: u32, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Whether the voters with disk space are no quorum. Then every node answers 452.
fn lacks_room(nodes: &[wire::NodeStatus]) -> bool {
    let voters = || nodes.iter().filter(|node| node.role != "learner");
    let with_room = voters().filter(|node| node.reachable && !node.disk_low);
    voters().any(|node| node.disk_low) && with_room.count() <= voters().count() / 2
}

fn health(quorum: bool, nodes: &[wire::NodeStatus], tolerance: Tolerance) -> String {
    let named = |which: fn(&wire::NodeStatus) -> bool| {
        let nodes = nodes.iter().filter(|node| which(node));
        nodes.map(|node| node.name.as_str()).collect::<Vec<_>>()
    };
    let down = named(|node| !node.reachable);
    if !quorum {
        return format!(
            "No quorum: no mail is accepted (senders keep it and try again), nothing acknowledged is lost. Not answering: {}.",
            if down.is_empty() {
                "none; a leader is being elected".into()
            } else {
                down.join(", ")
            }
        );
    }
    let placement = if tolerance.placement_safe || nodes.len() < 3 {
        ""
    } else {
        " One region has a majority of the voters: a commit may be on disk in that region only."
    };
    let drained = named(|node| node.drained);
    let drained = match drained.is_empty() {
        true => String::new(),
        false => format!(" Drained: {}.", drained.join(", ")),
    };
    let low = named(|node| node.disk_low);
    if lacks_room(nodes) {
        let silent = match down.is_empty() {
            true => String::new(),
            false => format!(" Not answering: {}.", down.join(", ")),
        };
        return format!(
            "No disk space: no mail is accepted (senders keep it and try again), delivery goes on, nothing acknowledged \
             is lost. The disk is nearly full at {}.{silent}{placement}{drained}",
            low.join(", ")
        );
    }
    let closed = named(|node| node.closed && !node.drained);
    let fetching = named(|node| node.bodies_missing > 0);
    let checking = named(|node| node.bodies_unchecked);
    let faults = [
        (&down, "not answering"),
        (&low, "taking no new mail, because the disk is nearly full"),
        (&closed, "taking no mail, because port 25 is not served"),
        (&fetching, "fetching missing bodies"),
        (&checking, "checking the bodies after a start"),
    ];
    let faults = faults.into_iter().filter(|(nodes, _)| !nodes.is_empty());
    let faults: Vec<String> = faults
        .map(|(nodes, what)| format!("{} {what}", nodes.join(", ")))
        .collect();
    let well = match (faults.is_empty(), tolerance.nodes) {
        (false, _) => format!("Degraded: {}.", faults.join("; ")),
        (true, 0) => "Works.".to_owned(),
        (true, _) => "Healthy.".to_owned(),
    };
    let spare = tolerance.says(!down.is_empty());
    format!("{well} The cluster {spare}.{placement}{drained}")
}

/// There is a quorum, and entries do not commit.
fn stall(nodes: &[wire::NodeStatus]) -> String {
    let newest = nodes.iter().map(|node| node.last_log).max();
    let late = nodes
        .iter()
        .filter(|node| !node.reachable || Some(node.last_log) < newest);
    let late: Vec<&str> = late.map(|node| node.name.as_str()).collect();
    let who = match late.is_empty() {
        true => "A disk may be too slow.".to_owned(),
        false => format!("Behind or not answering: {}.", late.join(", ")),
    };
    format!(
        "Stalled: the nodes have a leader, but entries do not commit. No mail is accepted (senders keep it and try \
         again) or delivered. {who}"
    )
}

/// A cluster is not simply healthy while mail has expired and only this says so.
fn with_missed(health: String, missed: u64) -> String {
    let says = format!(
        "{} expired, and no sender was notified (holdfast mail list --missed).",
        count(u32::try_from(missed).unwrap_or(u32::MAX), "message")
    );
    with_attention(health, (missed > 0).then_some(says))
}

fn with_attention(health: String, what: Option<String>) -> String {
    let Some(what) = what else {
        return health;
    };
    let says = format!("Needs attention: {what}");
    match health.split_once(' ') {
        Some(("Healthy." | "Works.", rest)) => format!("{says} {rest}"),
        _ => format!("{health} {says}"),
    }
}

/// Says that a drill is running, because its failures look like real ones.
fn running_drill(drill: &wire::Drill) -> String {
    let nodes = match drill.nodes.is_empty() {
        true => String::new(),
        false => format!(" of {}", drill.nodes.join(", ")),
    };
    format!(
        "A drill is running, {}{nodes}: failures may be part of it (holdfast drill stop ends it).",
        drill.kind
    )
}

/// What would follow if `node` left. An error says why the leader would refuse to remove the node.
pub(super) async fn without(cluster: &Cluster, node: NodeId) -> Result<String, Status> {
    membership::may_go(cluster, node)
        .await
        .map_err(Status::failed_precondition)?;
    let now = status(cluster).await?;
    let nodes: Vec<wire::NodeStatus> = now
        .nodes
        .into_iter()
        .filter(|other| other.id != node.0)
        .collect();
    let tolerance = Tolerance::of(&nodes, None);
    let others_are_down = nodes.iter().any(|node| !node.reachable);
    Ok(format!(
        "dry run: nothing was changed. Without it the cluster {}",
        tolerance.says(others_are_down)
    ))
}

/// Whether the data of a node that has left may be deleted. It may have the last copy of some mail while another node does
/// not answer or is behind.
pub(super) async fn left(cluster: &Cluster, node: NodeId) -> String {
    let now = status(cluster)
        .await
        .ok()
        .filter(|now| now.copies_min != Some(0));
    let nodes = now.map(|now| now.nodes);
    let others = nodes.unwrap_or_default().into_iter();
    let others: Vec<_> = others.filter(|other| other.id != node.0).collect();
    match !others.is_empty() && others.iter().all(holds_all) {
        true => "left; the other nodes hold all mail, and its data directory may be deleted".to_owned(),
        false => "left; keep its data directory until `holdfast status` says that all other nodes answer and have \
                  caught up: it may hold the last copy of some mail"
            .to_owned(),
    }
}

/// Whether a node has all committed entries and bodies, except for the newest.
fn holds_all(node: &wire::NodeStatus) -> bool {
    const ENTRIES_BEHIND_MAX: u64 = 64;
    node.reachable
        && node.lag <= ENTRIES_BEHIND_MAX
        && node.bodies_missing == 0
        && !node.bodies_unchecked
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(region: &str, reachable: bool) -> wire::NodeStatus {
        wire::NodeStatus {
            region: region.into(),
            reachable,
            role: "voter".into(),
            ..wire::NodeStatus::default()
        }
    }

    #[test]
    fn a_cluster_whose_disks_leave_no_quorum_says_that_no_mail_is_taken() {
        let mut nodes = ["eu", "us", "ap"].map(|region| wire::NodeStatus {
            name: region.into(),
            ..node(region, true)
        });
        let text = |nodes: &[wire::NodeStatus]| health(true, nodes, Tolerance::of(nodes, None));
        assert!(text(&nodes).starts_with("Healthy. "), "{}", text(&nodes));
        nodes[0].disk_low = true;
        let one = text(&nodes);
        let full = "Degraded: eu taking no new mail, because the disk is nearly full. ";
        assert!(one.starts_with(full) && !lacks_room(&nodes), "{one}");
        nodes[1].reachable = false;
        let none = text(&nodes);
        assert!(lacks_room(&nodes));
        assert!(
            none.starts_with("No disk space: no mail is accepted"),
            "{none}"
        );
        assert!(
            none.contains("nearly full at eu. Not answering: us."),
            "{none}"
        );
    }

    #[test]
    fn it_is_said_what_the_cluster_can_lose() {
        let text = |nodes: &[wire::NodeStatus]| health(true, nodes, Tolerance::of(nodes, None));
        let three = ["eu", "us", "ap"].map(|region| node(region, true));
        assert_eq!(
            text(&three),
            "Healthy. The cluster can lose 1 node, or 1 region."
        );
        assert_eq!(
            text(&three[..1]),
            "Works. The cluster has no spare node: if one fails, no mail is accepted; add a node."
        );
        let mut closed = three.clone();
        (closed[2].name, closed[2].closed) = ("n3".into(), true);
        assert!(text(&closed).starts_with("Degraded: n3 taking no mail, because port 25"));
        let mut degraded = three;
        (degraded[0].name, degraded[0].reachable) = ("n1".into(), false);
        assert_eq!(
            text(&degraded),
            "Degraded: n1 not answering. The cluster has no spare node: if one more fails, no mail is accepted; bring \
             a node back, or add one."
        );
    }

    #[test]
    fn a_node_can_be_lost_only_if_every_message_has_a_copy_elsewhere() {
        let mut nodes = ["eu", "us", "ap"].map(|region| wire::NodeStatus {
            name: region.into(),
            ..node(region, true)
        });
        nodes[0].bodies_missing = 20;
        let text = |nodes: &[_], copies| health(true, nodes, Tolerance::of(nodes, Some(copies)));
        assert_eq!(
            text(&nodes, 2),
            "Degraded: eu fetching missing bodies. The cluster can lose 1 node, or 1 region."
        );
        nodes[1].bodies_unchecked = true;
        assert_eq!(
            text(&nodes, 1),
            "Degraded: eu fetching missing bodies; us checking the bodies after a start. The cluster must not lose \
             a node now: a message may have no second good copy."
        );
        let five = ["eu", "eu", "us", "us", "ap"].map(|region| node(region, true));
        let may_fail = [5, 3, 2].map(|copies| Tolerance::of(&five, Some(copies)));
        assert_eq!(
            may_fail.map(|it| (it.nodes, it.regions)),
            [(2, 1), (2, 1), (1, 0)]
        );
    }

    #[test]
    fn a_cluster_with_mail_that_expired_unseen_is_not_called_healthy() {
        let mut nodes = ["eu", "us", "ap"].map(|region| node(region, true));
        let text = |nodes: &[_], missed| {
            with_missed(health(true, nodes, Tolerance::of(nodes, None)), missed)
        };
        assert!(text(&nodes, 0).starts_with("Healthy."));
        let says = "Needs attention: 2 messages expired, and no sender was notified (holdfast mail list --missed).";
        let spare = "The cluster can lose 1 node, or 1 region.";
        assert_eq!(text(&nodes, 2), format!("{says} {spare}"));
        nodes[0].reachable = false;
        let degraded = text(&nodes, 2);
        assert!(degraded.starts_with("Degraded") && degraded.ends_with(says));
    }

    #[test]
    fn a_domains_tries_are_those_of_all_nodes() {
        let place = |id: u64| holdfast_cluster::RaftMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: String::new(),
            voter: true,
        };
        let stands = |id: u64, tries: u32, at_ms: u64, why: &str| {
            let one = holdfast_proto::cluster::Try {
                domain: "example.org".into(),
                at_ms,
                tries,
                why: why.into(),
            };
            let standing = holdfast_proto::cluster::Standing {
                tries: vec![one],
                ..Default::default()
            };
            (place(id), Ok(standing), Duration::ZERO, Timestamp(0))
        };
        let soon = now().plus(Duration::from_secs(60)).0;
        let standings = [
            stands(1, 3, soon + 5, "timed out"),
            stands(2, 9, soon, "connection refused"),
            // The node is delivering.
            stands(3, 0, 1, ""),
        ];
        let tried = Tried::of(&standings, &Domain::parse("example.org").unwrap());
        assert_eq!((tried.failed, tried.next_ms), (12, soon));
        assert_eq!(tried.why, "connection refused");
        let other = Domain::parse("other.example").unwrap();
        assert_eq!(Tried::of(&standings, &other), Tried::default());
    }

    #[test]
    fn a_running_drill_is_named_with_its_nodes() {
        let drill = |nodes: &[&str]| wire::Drill {
            kind: "node-loss".into(),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            ..wire::Drill::default()
        };
        let text = running_drill(&drill(&["n2", "n3"]));
        assert!(
            text.starts_with("A drill is running, node-loss of n2, n3: "),
            "{text}"
        );
        assert!(running_drill(&drill(&[])).starts_with("A drill is running, node-loss: "));
    }

    #[test]
    fn three_regions_tolerate_one_and_two_regions_none() {
        let three = [node("eu", true), node("us", true), node("ap", true)];
        assert_eq!(
            Tolerance::of(&three, None),
            Tolerance {
                nodes: 1,
                regions: 1,
                placement_safe: true,
                few_copies: None
            }
        );
        let two = [node("eu", true), node("eu", true), node("us", true)];
        assert_eq!(
            Tolerance::of(&two, None),
            Tolerance {
                nodes: 1,
                regions: 0,
                placement_safe: false,
                few_copies: None
            }
        );
        let degraded = [node("eu", true), node("us", false), node("ap", true)];
        assert_eq!(
            Tolerance::of(&degraded, None),
            Tolerance {
                nodes: 0,
                regions: 0,
                placement_safe: true,
                few_copies: None
            }
        );
        assert_eq!(
            Tolerance::of(&[], None),
            Tolerance {
                nodes: 0,
                regions: 0,
                placement_safe: true,
                few_copies: None
            }
        );
    }
}
