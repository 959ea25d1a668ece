//! The cluster's failure tolerance, and the sentences of `holdfast status` about its health.
//!
//! A node without a region counts as if it could fail together with any other.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_context::service::Service;
use holdfast_ledger::members::UNKNOWN_REGION;
use holdfast_mail::readable::{bytes, count};
use holdfast_report_proto as report;

use crate::faults::node;

pub struct Health {
    pub verdict: Verdict,
    /// Whole sentences.
    pub details: String,
}

#[derive(Clone, Copy)]
pub enum Verdict {
    Healthy,
    /// Nothing is wrong, but the cluster tolerates no node failure.
    NoSpare,
    /// The details begin with what is wrong.
    Impaired,
}

impl Health {
    pub(super) fn impaired(details: String) -> Self {
        let verdict = Verdict::Impaired;
        Self { verdict, details }
    }

    /// Mail that expired without a bounce needs an operator, because its sender does not know of the loss.
    pub(super) fn add_missed(&mut self, missed: u64) {
        let says = format!(
            "{} expired, and no sender was notified (holdfast mail list --missed).",
            count(missed, "message")
        );
        self.add_concern((missed > 0).then_some(says));
    }

    /// Says that large domains get no new mail. If no domain gets any, the health says that already.
    pub(super) fn add_disk_share(&mut self, service: &Service) {
        let share = service.disk_share.filter(|_| service.obstacle.is_none());
        self.add_concern(share.map(|share| {
            format!(
                "the disks are nearly full, so new mail is deferred for each domain that stores more than {} \
                 (holdfast domain list --state not_accepting).",
                bytes(share)
            )
        }));
    }

    pub(super) fn add_concern(&mut self, what: Option<String>) {
        let Some(what) = what else { return };
        *self = Self::impaired(match self.verdict {
            Verdict::Impaired => format!("{} Needs attention: {what}", self.details),
            _ => format!("Needs attention: {what} {}", self.details),
        });
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.verdict {
            Verdict::Healthy => write!(f, "Healthy. {}", self.details),
            Verdict::NoSpare => write!(f, "Works. {}", self.details),
            Verdict::Impaired => f.write_str(&self.details),
        }
    }
}

/// Whether a new node is still copying the cluster's data. What it lacks meanwhile is no fault.
pub fn is_joining(node: &report::NodeStatus) -> bool {
    node.role == "learner" && node.reachable && !node.disk_low
}

/// Whether a member is unfit, so that it does not count for the failure tolerance. Joining nodes are left out.
pub(crate) fn has_unfit_member(nodes: &[report::NodeStatus]) -> bool {
    nodes.iter().any(|node| !node.spare && !is_joining(node))
}

/// How many more nodes or regions may fail, so that there is still a quorum, and a copy of every message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tolerance {
    pub(crate) nodes: u32,
    pub(crate) regions: u32,
    /// No region has a majority of the voters.
    pub(crate) placement_safe: bool,
    /// The fewest good copies of a message, if these limit the tolerance more than the quorum does.
    few_copies: Option<u32>,
    /// Some messages have no good copy already.
    pub(crate) has_unreadable_mail: bool,
    has_bad_links: bool,
    lacks_regions: bool,
}

impl Tolerance {
    pub(crate) fn judge(nodes: &[report::NodeStatus], copies: Option<u32>) -> Self {
        let voters: Vec<&report::NodeStatus> =
            nodes.iter().filter(|node| node.role != "learner").collect();
        let majority = voters.len() / 2 + 1;
        let alive = voters.iter().filter(|node| node.spare).count();
        let mut alive_by_region: BTreeMap<&str, usize> = BTreeMap::new();
        let mut all_by_region: BTreeMap<&str, usize> = BTreeMap::new();
        for voter in &voters {
            *all_by_region.entry(&voter.region).or_default() += 1;
            *alive_by_region.entry(&voter.region).or_default() += usize::from(voter.spare);
        }
        let by_quorum = u32::try_from(alive.saturating_sub(majority)).unwrap_or(0);
        let few_copies = copies.filter(|copies| by_quorum > 0 && *copies <= by_quorum);
        let nodes = few_copies.map_or(by_quorum, |copies| copies.saturating_sub(1));
        let mut left = nodes as usize;
        let mut regions = 0;
        for size in worst_case(alive_by_region) {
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
            has_unreadable_mail: false,
            has_bad_links: voters.iter().any(|node| !node.broken_links.is_empty()),
            placement_safe: worst_case(all_by_region)
                .iter()
                .all(|size| *size < majority),
            lacks_regions: voters.iter().any(|node| node.region == UNKNOWN_REGION),
        }
    }

    /// Completes the sentence "The cluster …". `has_unfit`: a member is unfit already.
    pub(crate) fn says(self, has_unfit: bool) -> String {
        let nodes = count(self.nodes.into(), "node");
        match (self.nodes, self.regions) {
            (0, _) if self.few_copies.is_some() => {
                "must not lose a node now: a message may have no second good copy".to_owned()
            }
            (0, _) if self.has_bad_links => {
                "cannot tolerate a node failure: if one fails, mail may stop; repair the network links".to_owned()
            }
            (0, _) if has_unfit => {
                "cannot tolerate a node failure: if one more fails, no mail is accepted; bring a node back, or add \
                 one".to_owned()
            }
            (0, _) => "cannot tolerate a node failure: if one fails, no mail is accepted; fault tolerance needs three \
                nodes".to_owned(),
            (_, 0) if self.lacks_regions => format!("can lose {nodes}"),
            (_, 0) => format!("can lose {nodes}, but no whole region"),
            (_, regions) => format!("can lose {nodes}, or {}", count(regions.into(), "region")),
        }
    }
}

/// The sizes of the regions, in the worst order of failure: the largest first. The nodes without a region may all be in
/// the largest one.
fn worst_case(mut by_region: BTreeMap<&str, usize>) -> Vec<usize> {
    let unknown = by_region.remove(UNKNOWN_REGION).unwrap_or(0);
    let mut sizes = Vec::from_iter(by_region.into_values().chain([0]));
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    sizes[0] += unknown;
    sizes
}

/// The names of the nodes whose files name no region, if there are any.
pub fn without_region(nodes: &[report::NodeStatus]) -> Option<String> {
    let unknown = nodes.iter().filter(|node| node.region == UNKNOWN_REGION);
    let names = Vec::from_iter(unknown.map(|node| node.name.as_str()));
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether too few voters have disk space for a quorum. Then every node answers 452.
pub(crate) fn lacks_room(nodes: &[report::NodeStatus]) -> bool {
    let voters = || nodes.iter().filter(|node| node.role != "learner");
    let with_room = voters().filter(|node| node.reachable && !node.disk_low);
    voters().any(|node| node.disk_low) && with_room.count() <= voters().count() / 2
}

pub(crate) fn health(quorum: bool, nodes: &[report::NodeStatus], tolerance: Tolerance) -> Health {
    let named = |which: &dyn Fn(&report::NodeStatus) -> bool| {
        let nodes = nodes.iter().filter(|node| !is_joining(node) && which(node));
        nodes.map(|node| node.name.as_str()).collect::<Vec<_>>()
    };
    let down = named(&|node| !node.reachable);
    let links = broken_links(nodes);
    if !quorum {
        return without_quorum(nodes, &down, links);
    }
    let placement = match without_region(nodes) {
        _ if tolerance.placement_safe || nodes.len() < 3 => String::new(),
        Some(names) => {
            format!(" No region is set for {names}, so one failure may take down several nodes.")
        }
        None => {
            " One region has a majority of the voters: a commit may be on disk in that region only."
                .to_owned()
        }
    };
    let listed = |label: &str, names: &[&str]| match names {
        [] => String::new(),
        _ => format!(" {label}: {}.", names.join(", ")),
    };
    let drained = listed("Drained", &named(&|node| node.drained));
    let joining = nodes.iter().filter(|node| is_joining(node));
    let joining: String = joining
        .map(|node| [" ", &node.name, " is joining."].concat())
        .collect();
    let low = named(&|node| node.disk_low);
    if lacks_room(nodes) {
        let silent = listed("Not answering", &down);
        return Health::impaired(format!(
            "No disk space: no mail is accepted (senders keep it and try again), delivery goes on, nothing acknowledged \
             is lost. The disk is nearly full at {}.{silent}{placement}{drained}",
            low.join(", ")
        ));
    }
    let faults = node::ALL.iter().filter_map(|fault| {
        let names = named(&|node| fault.applies_to(node));
        let what = fault.in_summary.filter(|_| !names.is_empty())?;
        Some(format!("{} {what}", names.join(", ")))
    });
    let faults = Vec::from_iter(links.into_iter().chain(faults));
    let spare = tolerance.says(has_unfit_member(nodes));
    let cluster = if tolerance.has_unreadable_mail && tolerance.nodes > 0 {
        "For all other mail, the cluster"
    } else {
        "The cluster"
    };
    let entrance = last_entrance(nodes, tolerance);
    let details = format!("{cluster} {spare}.{entrance}{placement}{drained}{joining}");
    let verdict = match (faults.is_empty(), tolerance.nodes) {
        (false, _) => {
            return Health::impaired(format!("Degraded: {}. {details}", faults.join("; ")));
        }
        (true, 0) => Verdict::NoSpare,
        (true, _) => Verdict::Healthy,
    };
    Health { verdict, details }
}

/// Speaks only for the node that answers. `down` are the names of the nodes that it does not reach.
fn without_quorum(nodes: &[report::NodeStatus], down: &[&str], links: Vec<String>) -> Health {
    let cause = if !links.is_empty() {
        let silent = down.iter().map(|name| format!("{name} does not answer"));
        Vec::from_iter(links.into_iter().chain(silent)).join("; ")
    } else if down.is_empty() {
        "All nodes answer: this one has just started, or a leader is being elected. Try again in a few seconds"
            .to_owned()
    } else {
        format!("Not answering: {}", down.join(", "))
    };
    let voters = || nodes.iter().filter(|node| node.role != "learner");
    let others = if voters().filter(|node| !node.reachable).count() > voters().count() / 2 {
        " If those nodes run and reach each other, they still accept mail: ask one of them."
    } else {
        ""
    };
    Health::impaired(format!(
        "No quorum: this node accepts no mail (senders try another node, or try again later), nothing acknowledged is \
         lost. {cause}.{others}"
    ))
}

/// A sentence about the only node that senders can use. The quorum may still have a spare.
fn last_entrance(nodes: &[report::NodeStatus], tolerance: Tolerance) -> String {
    match Vec::from_iter(nodes.iter().filter(|it| node::takes_mail(it)))[..] {
        [only] if tolerance.nodes > 0 => {
            format!(" But only {} accepts mail from senders.", only.name)
        }
        _ => String::new(),
    }
}

fn broken_links(nodes: &[report::NodeStatus]) -> Vec<String> {
    let links = nodes.iter().flat_map(|node| &node.broken_links);
    links.map(|link| link.text.clone()).collect()
}

/// There is a quorum, and entries do not commit.
pub(crate) fn stall(nodes: &[report::NodeStatus]) -> Health {
    let newest = nodes.iter().map(|node| node.last_log).max();
    let late = nodes
        .iter()
        .filter(|node| !node.current || Some(node.last_log) < newest);
    let late: Vec<&str> = late.map(|node| node.name.as_str()).collect();
    let links = broken_links(nodes);
    let who = if !links.is_empty() {
        format!("{}.", links.join("; "))
    } else if late.is_empty() {
        "A disk may be too slow.".to_owned()
    } else {
        format!("Behind or not answering: {}.", late.join(", "))
    };
    Health::impaired(format!(
        "Stalled: the nodes have a leader, but entries do not commit. No mail is accepted (senders keep it and try \
         again) or delivered. {who}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(nodes: &[report::NodeStatus]) -> String {
        health(true, nodes, Tolerance::judge(nodes, None)).to_string()
    }

    fn node(region: &str, reachable: bool) -> report::NodeStatus {
        report::NodeStatus {
            name: region.into(),
            region: region.into(),
            reachable,
            current: reachable,
            spare: reachable,
            role: "voter".into(),
            ..report::NodeStatus::default()
        }
    }

    #[test]
    fn a_cluster_whose_disks_leave_no_quorum_says_that_no_mail_is_taken() {
        let mut nodes = ["eu", "us", "ap"].map(|region| node(region, true));
        assert!(text(&nodes).starts_with("Healthy. "), "{}", text(&nodes));
        (nodes[0].disk_low, nodes[0].spare) = (true, false);
        let one = text(&nodes);
        let full = "Degraded: eu accepting no new mail, because the disk is nearly full. ";
        assert!(one.starts_with(full) && !lacks_room(&nodes), "{one}");
        assert!(
            one.contains("cannot tolerate a node failure: if one more fails"),
            "{one}"
        );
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
        let three = ["eu", "us", "ap"].map(|region| node(region, true));
        assert_eq!(
            text(&three),
            "Healthy. The cluster can lose 1 node, or 1 region."
        );
        assert_eq!(
            text(&three[..1]),
            "Works. The cluster cannot tolerate a node failure: if one fails, no mail is accepted; fault tolerance \
             needs three nodes."
        );
        let mut closed = three.clone();
        (closed[2].name, closed[2].closed) = ("n3".into(), true);
        assert!(text(&closed).starts_with("Degraded: n3 accepting no mail, because port 25"));
        let mut slow = three.clone();
        (slow[2].name, slow[2].current, slow[2].spare) = ("n3".into(), false, false);
        assert!(text(&slow).starts_with(
            "Degraded: n3 behind the log. The cluster cannot tolerate a node failure"
        ));
        let new = report::NodeStatus {
            name: "n4".into(),
            role: "learner".into(),
            bodies_missing: 7,
            ..slow[2].clone()
        };
        assert_eq!(
            text(&[&three[..], &[new]].concat()),
            "Healthy. The cluster can lose 1 node, or 1 region. n4 is joining."
        );
        let mut degraded = three;
        degraded[0] = node("eu", false);
        degraded[0].name = "n1".into();
        assert_eq!(
            text(&degraded),
            "Degraded: n1 not answering. The cluster cannot tolerate a node failure: if one more fails, no mail is \
             accepted; bring a node back, or add one."
        );
    }

    #[test]
    fn a_node_can_be_lost_only_if_every_message_has_a_copy_elsewhere() {
        let mut nodes = ["eu", "us", "ap"].map(|region| node(region, true));
        nodes[0].bodies_missing = 20;
        let text = |nodes: &[_], copies| {
            health(true, nodes, Tolerance::judge(nodes, Some(copies))).to_string()
        };
        assert_eq!(
            text(&nodes, 2),
            "Degraded: eu fetching missing messages. The cluster can lose 1 node, or 1 region."
        );
        nodes[1].bodies_unchecked = true;
        assert_eq!(
            text(&nodes, 1),
            "Degraded: us checking stored messages after a start; eu fetching missing messages. The cluster must not \
             lose a node now: a message may have no second good copy."
        );
        let five = ["eu", "eu", "us", "us", "ap"].map(|region| node(region, true));
        let may_fail = [5, 3, 2].map(|copies| Tolerance::judge(&five, Some(copies)));
        assert_eq!(
            may_fail.map(|it| (it.nodes, it.regions)),
            [(2, 1), (2, 1), (1, 0)]
        );
    }

    #[test]
    fn a_cluster_with_mail_that_expired_unseen_is_not_called_healthy() {
        let mut nodes = ["eu", "us", "ap"].map(|region| node(region, true));
        let text = |nodes: &[_], missed| {
            let mut health = health(true, nodes, Tolerance::judge(nodes, None));
            health.add_missed(missed);
            health.to_string()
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
    fn a_node_without_a_region_may_be_in_that_of_any_other() {
        let may_fail = |regions: &[&str]| {
            let nodes = Vec::from_iter(regions.iter().map(|region| node(region, true)));
            let tolerance = Tolerance::judge(&nodes, None);
            (tolerance.nodes, tolerance.regions, tolerance.placement_safe)
        };
        assert_eq!(may_fail(&[UNKNOWN_REGION; 3]), (1, 0, false));
        assert_eq!(may_fail(&["eu", "us", UNKNOWN_REGION]), (1, 0, false));
        assert_eq!(
            may_fail(&["a", "b", "c", "d", UNKNOWN_REGION]),
            (2, 1, true)
        );
        let nodes = ["eu", "us", UNKNOWN_REGION].map(|region| node(region, true));
        assert_eq!(
            health(true, &nodes, Tolerance::judge(&nodes, None)).to_string(),
            "Healthy. The cluster can lose 1 node. No region is set for unknown, so one failure may take down several \
             nodes."
        );
    }

    #[test]
    fn three_regions_tolerate_one_and_two_regions_none() {
        let tolerates = |nodes, regions, placement_safe| Tolerance {
            nodes,
            regions,
            placement_safe,
            few_copies: None,
            has_unreadable_mail: false,
            has_bad_links: false,
            lacks_regions: false,
        };
        let three = [node("eu", true), node("us", true), node("ap", true)];
        assert_eq!(Tolerance::judge(&three, None), tolerates(1, 1, true));
        let two = [node("eu", true), node("eu", true), node("us", true)];
        assert_eq!(Tolerance::judge(&two, None), tolerates(1, 0, false));
        let degraded = [node("eu", true), node("us", false), node("ap", true)];
        assert_eq!(Tolerance::judge(&degraded, None), tolerates(0, 0, true));
        assert_eq!(Tolerance::judge(&[], None), tolerates(0, 0, true));
    }

    #[test]
    fn a_node_without_a_quorum_speaks_only_for_itself() {
        let mut nodes = [node("eu", true), node("us", false), node("ap", false)];
        nodes[0].no_quorum = true;
        assert_eq!(
            health(false, &nodes, Tolerance::judge(&nodes, None)).to_string(),
            "No quorum: this node accepts no mail (senders try another node, or try again later), nothing \
             acknowledged is lost. Not answering: us, ap. If those nodes run and reach each other, they still accept \
             mail: ask one of them."
        );
        assert!(!node::takes_mail(&nodes[0]));
        let two = health(false, &nodes[..2], Tolerance::judge(&nodes[..2], None));
        assert!(two.details.ends_with("Not answering: us."), "{two}");
    }

    #[test]
    fn the_last_node_that_senders_reach_is_named() {
        let mut nodes = ["eu", "us", "ap"].map(|region| node(region, true));
        nodes[1].port_25_unreachable = true;
        assert!(text(&nodes).ends_with("can lose 1 node, or 1 region."));
        nodes[2].port_25_unreachable = true;
        assert!(text(&nodes).ends_with(" But only eu accepts mail from senders."));
    }

    #[test]
    fn a_cluster_that_defers_the_mail_of_large_domains_needs_attention() {
        let nodes = [node("eu", true)];
        let text = |disk_share| {
            let mut health = health(true, &nodes, Tolerance::judge(&nodes, None));
            health.add_disk_share(&Service {
                disk_share,
                ..Service::default()
            });
            health.to_string()
        };
        assert!(text(None).starts_with("Works."));
        let tight = text(Some(5_000_000));
        assert!(
            tight.starts_with("Needs attention: the disks are nearly full"),
            "{tight}"
        );
    }
}
