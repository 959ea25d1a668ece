//! Chooses the nodes that fail in a drill, and the coordinator. Refuses a drill that the cluster cannot afford.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::membership::Fitness;
use holdfast_context::Cluster;
use holdfast_context::rank::rank;
use holdfast_ledger::members::UNKNOWN_REGION;
use holdfast_ledger::members::drill::{
    DRILL_DOMAIN, DRILL_RATE_MAX, DRILL_TIME_MAX, Drill, DrillKind, DrillPlan, KINDS,
};
pub use holdfast_ledger::members::drill::{kind, kind_name};
use holdfast_mail::{Domain, NodeId};

use crate::Error;

const WITHOUT_A_SPARE: &str = "grow to three nodes first (holdfast cluster invite), or rehearse an outage of a primary: \
                               holdfast drill run --kind primary-outage";

/// The drill that an operator or a schedule asks for.
#[derive(Clone, Debug)]
pub struct DrillRequest {
    pub kind: DrillKind,
    /// The region that fails; empty: any.
    pub region: String,
    /// The node that fails, by name or id; empty: any.
    pub node: String,
    pub lasts: Duration,
    /// Canaries a second.
    pub rate: u32,
}

#[derive(Clone, Debug)]
struct Candidate {
    id: NodeId,
    name: String,
    region: String,
    voter: bool,
    leads: bool,
    /// Why the member cannot replace another one now.
    fault: Option<String>,
}

/// Makes the plan of a drill. This node coordinates the drill, unless it is one of the failing nodes.
pub fn make<'a>(
    cluster: &'a Cluster,
    request: &'a DrillRequest,
) -> BoxFuture<'a, Result<DrillPlan, Error>> {
    Box::pin(async move {
        let reports = cluster.fresh_reports(None).await;
        if let Some(link) = holdfast_cluster::faulty_links(&reports).first() {
            let why = format!("{link}: with a bad network link, a drill would risk the quorum");
            return Err(Error::conflict(why).operator_fix(link.fix()));
        }
        let leader = cluster.leader();
        if leader.is_none() || !cluster.has_quorum() {
            let why = "the cluster has no quorum now, and this is a real failure";
            let fix = "see which nodes do not answer: holdfast cluster status";
            return Err(Error::conflict(why).operator_fix(fix));
        }
        let nodes: Vec<Candidate> = Fitness::of_all(&reports)
            .map(|(report, fitness)| {
                let is_drained = report.status.as_ref().is_ok_and(|it| it.drained);
                let fault = fitness.fault().map(ToString::to_string);
                Candidate {
                    fault: fault.or_else(|| is_drained.then(|| "is drained".to_owned())),
                    leads: leader == Some(report.member.id),
                    id: report.member.id,
                    name: report.member.name.clone(),
                    region: report.member.region.clone(),
                    voter: report.member.voter,
                }
            })
            .collect();
        choose(&nodes, cluster.me().id, request)
    })
}

/// Whether an operator may name the node that fails.
pub fn takes_node(kind: DrillKind) -> bool {
    matches!(
        kind,
        DrillKind::NodeLoss | DrillKind::DiskFull | DrillKind::NodeBlocked
    )
}

fn takes_region(kind: DrillKind) -> bool {
    matches!(kind, DrillKind::RegionLoss | DrillKind::Partition)
}

/// Whether the nodes that fail are cut off from the others.
pub fn cuts_off(kind: DrillKind) -> bool {
    !matches!(
        kind,
        DrillKind::PrimaryOutage | DrillKind::DiskFull | DrillKind::NodeBlocked
    )
}

/// Checks a request, whatever the state of the nodes is. So a schedule with a mistake is refused when it is set.
pub fn check(request: &DrillRequest, regions: &BTreeSet<&str>) -> Result<(), Error> {
    if request.kind == DrillKind::Unspecified {
        let fix = format!("one of {}", KINDS.map(|(_, name)| name).join(", "));
        return Err(Error::wrong("there is no such kind of drill").operator_fix(fix));
    }
    if request.lasts.is_zero() || request.lasts > DRILL_TIME_MAX {
        let minutes = DRILL_TIME_MAX.as_secs() / 60;
        let why = format!("a drill lasts from a second to {minutes} minutes");
        let fix = format!("--duration 5m, or another time up to {minutes}m");
        return Err(Error::wrong(why).operator_fix(fix));
    }
    if !(1..=DRILL_RATE_MAX).contains(&request.rate) {
        let why = format!("a drill sends 1 to {DRILL_RATE_MAX} test messages per second");
        let fix = format!("--rate 5, or another number up to {DRILL_RATE_MAX}");
        return Err(Error::wrong(why).operator_fix(fix));
    }
    if !request.region.is_empty() && !takes_region(request.kind) {
        let why = "only region-loss and partition have a region";
        return Err(Error::wrong(why).operator_fix("leave out --region, or choose one of them"));
    }
    if !request.node.is_empty() && !takes_node(request.kind) {
        let why = "only node-loss, disk-full and node-blocked have a node";
        return Err(Error::wrong(why).operator_fix("leave out --target, or choose one of them"));
    }
    if !request.region.is_empty() && !regions.contains(request.region.as_str()) {
        let known = Vec::from_iter(regions.iter().copied()).join(", ");
        let why = format!("there is no node in a region {}", request.region);
        return Err(Error::wrong(why).operator_fix(format!("the regions are {known}")));
    }
    Ok(())
}

fn choose(nodes: &[Candidate], me: NodeId, request: &DrillRequest) -> Result<DrillPlan, Error> {
    let regions = nodes.iter().map(|node| node.region.as_str()).collect();
    check(request, &regions)?;
    let mut faults = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.fault.as_ref()?)));
    if let Some((name, fault)) = faults.next() {
        let why = format!(
            "{name} {fault}: with one failure there already, a drill would risk the quorum"
        );
        let fix = format!("try again when {name} is back in service (holdfast cluster status)");
        return Err(Error::conflict(why).operator_fix(fix));
    }
    let unplaced = nodes.iter().find(|node| node.region == UNKNOWN_REGION);
    if let Some(Candidate { name, .. }) = unplaced.filter(|_| takes_region(request.kind)) {
        let why = format!("no region is set for {name}, so it is not known what fails together");
        let fix = "set `region` in each node's configuration file, or rehearse the loss of a node: holdfast drill run";
        return Err(Error::conflict(why).operator_fix(fix));
    }
    let failing = failing(nodes, me, request)?;
    let voters = nodes.iter().filter(|node| node.voter).count();
    let quorum = voters / 2 + 1;
    let left = nodes
        .iter()
        .filter(|node| node.voter && !failing.contains(&node.id));
    let left = left.count();
    if left < quorum && cuts_off(request.kind) {
        let why = format!(
            "of {voters} voters {left} would be left and {quorum} are needed: no mail would be accepted while the \
             drill lasts"
        );
        let fix = if voters < 3 {
            WITHOUT_A_SPARE
        } else {
            "let nodes in other regions join first (holdfast cluster invite), or simulate the loss of less: holdfast \
             drill run --kind node-loss"
        };
        return Err(Error::conflict(why).operator_fix(fix));
    }
    let coordinator = nodes
        .iter()
        .filter(|node| !failing.contains(&node.id))
        .min_by_key(|node| (node.id != me, !node.voter, node.id));
    let Some(coordinator) = coordinator else {
        let why = "no node would be left to accept mail, or to end the drill";
        return Err(Error::conflict(why).operator_fix(WITHOUT_A_SPARE));
    };
    Ok(DrillPlan {
        kind: request.kind.into(),
        nodes: failing.iter().map(|node| node.0).collect(),
        region: match request.kind {
            DrillKind::RegionLoss | DrillKind::Partition => region_of(nodes, &failing),
            _ => String::new(),
        },
        coordinator: coordinator.id.0,
        duration_ms: u64::try_from(request.lasts.as_millis()).unwrap_or(u64::MAX),
        rate: request.rate,
    })
}

fn region_of(nodes: &[Candidate], failing: &BTreeSet<NodeId>) -> String {
    let first = nodes.iter().find(|node| failing.contains(&node.id));
    first.map_or_else(String::new, |node| node.region.clone())
}

fn failing(
    nodes: &[Candidate],
    me: NodeId,
    request: &DrillRequest,
) -> Result<BTreeSet<NodeId>, Error> {
    let one = |node: Option<&Candidate>| node.map(|node| node.id).into_iter().collect();
    Ok(match request.kind {
        DrillKind::Unspecified | DrillKind::PrimaryOutage => BTreeSet::new(),
        DrillKind::LeaderLoss => one(nodes.iter().find(|node| node.leads)),
        DrillKind::NodeLoss | DrillKind::DiskFull if request.node.is_empty() => {
            // Avoid the leader, because its loss is another kind of drill. Then avoid this node, because the operator
            // watches the drill from here.
            let others = nodes.iter().filter(|node| node.voter);
            one(others.min_by_key(|node| (node.leads, node.id == me, node.id)))
        }
        DrillKind::NodeBlocked if request.node.is_empty() => one(first_for_canaries(nodes)),
        DrillKind::NodeLoss | DrillKind::DiskFull | DrillKind::NodeBlocked => {
            let named = nodes
                .iter()
                .find(|node| node.name == request.node || node.id.to_string() == request.node);
            if named.is_none() {
                let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
                let why = format!("there is no node {}", request.node);
                let fix = format!("the nodes are {}", names.join(", "));
                return Err(Error::wrong(why).operator_fix(fix));
            }
            one(named)
        }
        DrillKind::RegionLoss | DrillKind::Partition => {
            let region = if request.region.is_empty() {
                hardest_region(nodes, me)
            } else {
                request.region.clone()
            };
            let there = nodes.iter().filter(|node| node.region == region);
            there.map(|node| node.id).collect()
        }
    })
}

/// The node that would deliver the canaries.
fn first_for_canaries(nodes: &[Candidate]) -> Option<&Candidate> {
    let domain = Domain::parse(DRILL_DOMAIN).ok()?;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
    nodes.iter().min_by_key(|node| rank(&domain, node.id, &ids))
}

/// The largest region that has less than half of the nodes. Among equal ones, this node's is the last choice.
fn hardest_region(nodes: &[Candidate], me: NodeId) -> String {
    let here = nodes.iter().find(|node| node.id == me);
    let here = here.map_or("", |node| node.region.as_str());
    let regions = Vec::from_iter(nodes.iter().map(|node| node.region.as_str()));
    first_dispensable(&regions, |region, size| (Reverse(size), region == here))
}

/// The first region in an order that gets its name and size. One that the quorum needs comes last, because its drill
/// would be refused. `regions` has the region of each node.
fn first_dispensable<K: Ord>(regions: &[&str], order: impl Fn(&str, usize) -> K) -> String {
    let first = regions.iter().copied().min_by_key(|&region| {
        let size = regions.iter().filter(|it| **it == region).count();
        (is_needed(regions, region), order(region, size), region)
    });
    first.unwrap_or_default().to_owned()
}

fn is_needed(regions: &[&str], region: &str) -> bool {
    2 * regions.iter().filter(|it| **it == region).count() >= regions.len()
}

/// The regions that a schedule of this kind never takes, if it names none.
pub fn regions_left_out(cluster: &Cluster, kind: DrillKind) -> Vec<String> {
    let members = cluster.members();
    let regions = Vec::from_iter(members.iter().map(|member| member.region.as_str()));
    let all = BTreeSet::from_iter(regions.iter().filter(|_| takes_region(kind)));
    all.into_iter()
        .filter(|it| is_needed(&regions, it))
        .map(ToString::to_string)
        .collect()
}

/// The region of a scheduled drill. If the schedule has none, the region whose last drill was longest ago.
pub(crate) fn overdue_region(cluster: &Cluster, request: &DrillRequest, past: &[Drill]) -> String {
    if !request.region.is_empty() || !takes_region(request.kind) {
        return request.region.clone();
    }
    let members = cluster.members();
    let last = |region: &str| {
        let there = past.iter().filter(|drill| {
            drill.plan.kind() == request.kind
                && drill.plan.region == region
                && drill.report.is_some()
        });
        there.map(|drill| drill.began_at).max()
    };
    let regions = Vec::from_iter(members.iter().map(|member| member.region.as_str()));
    first_dispensable(&regions, |region, _| last(region))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fix, Kind};

    /// Voters by name and region. The first one leads.
    fn nodes(list: &[(&str, &str)]) -> Vec<Candidate> {
        (1..)
            .zip(list)
            .map(|(id, (name, region))| Candidate {
                id: NodeId(id),
                name: (*name).to_owned(),
                region: (*region).to_owned(),
                voter: true,
                leads: id == 1,
                fault: None,
            })
            .collect()
    }

    fn three() -> Vec<Candidate> {
        nodes(&[("n1", "eu"), ("n2", "us"), ("n3", "ap")])
    }

    fn request(kind: DrillKind) -> DrillRequest {
        DrillRequest {
            kind,
            region: String::new(),
            node: String::new(),
            lasts: Duration::from_secs(60),
            rate: 5,
        }
    }

    fn outcome(chosen: &Result<DrillPlan, Error>) -> String {
        match chosen {
            Ok(plan) => format!("{:?} fail, {} coordinates", plan.nodes, plan.coordinator),
            Err(Error {
                why,
                fix: Some(Fix::Operator(fix)),
                ..
            }) => format!("{why}\nfix: {fix}"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_drill_that_a_refusal_advises_is_not_refused() {
        let mut advised = 0;
        for regions in [
            "eu",
            "eu us",
            "eu eu eu",
            "eu eu us",
            "eu eu us us",
            "unknown",
            "eu us unknown",
        ] {
            let nodes = nodes(&Vec::from_iter(regions.split(' ').map(|it| ("n", it))));
            let plan = |kind| choose(&nodes, NodeId(1), &request(kind));
            for (asked, _) in KINDS {
                let refusal = outcome(&plan(asked));
                if let Some((_, name)) = refusal.split_once("--kind ") {
                    assert!(plan(kind(name).unwrap()).is_ok(), "{regions}: {refusal}");
                    advised += 1;
                }
            }
        }
        assert!(advised > 10, "{advised}");
    }

    #[test]
    fn a_region_is_not_rehearsed_while_a_node_has_none() {
        let nodes = nodes(&[("n1", "eu"), ("n2", "us"), ("n3", UNKNOWN_REGION)]);
        let at = |kind| outcome(&choose(&nodes, NodeId(1), &request(kind)));
        assert!(at(DrillKind::RegionLoss).starts_with("no region is set for n3"));
        assert_eq!(at(DrillKind::LeaderLoss), "[1] fail, 2 coordinates");
    }

    #[test]
    fn the_node_that_is_asked_coordinates_unless_it_fails() {
        let at = |me, kind| outcome(&choose(&three(), NodeId(me), &request(kind)));
        assert_eq!(at(1, DrillKind::LeaderLoss), "[1] fail, 2 coordinates");
        assert_eq!(at(3, DrillKind::LeaderLoss), "[1] fail, 3 coordinates");
        assert_eq!(at(1, DrillKind::NodeLoss), "[2] fail, 1 coordinates");
        assert_eq!(at(2, DrillKind::NodeLoss), "[3] fail, 2 coordinates");
        assert_eq!(at(2, DrillKind::RegionLoss), "[3] fail, 2 coordinates");
        assert_eq!(at(2, DrillKind::PrimaryOutage), "[] fail, 2 coordinates");
        let named = DrillRequest {
            node: "n2".to_owned(),
            ..request(DrillKind::DiskFull)
        };
        assert_eq!(
            outcome(&choose(&three(), NodeId(2), &named)),
            "[2] fail, 1 coordinates"
        );
    }

    #[test]
    fn the_node_that_would_deliver_is_refused_and_that_costs_no_quorum() {
        let two = nodes(&[("n1", "eu"), ("n2", "us")]);
        let plan = choose(&two, NodeId(1), &request(DrillKind::NodeBlocked)).unwrap();
        let domain = Domain::parse(DRILL_DOMAIN).unwrap();
        let ids = [1, 2].map(NodeId);
        let rank_of = |node: u64| rank(&domain, NodeId(node), &ids);
        assert_eq!(plan.nodes.len(), 1);
        assert_eq!(rank_of(plan.nodes[0]), Some(0));
        assert_eq!(rank_of(plan.coordinator), Some(1));
    }

    #[test]
    fn what_would_cost_the_quorum_is_refused() {
        let two_regions = nodes(&[("n1", "eu"), ("n2", "eu"), ("n3", "us")]);
        let eu = DrillRequest {
            region: "eu".to_owned(),
            ..request(DrillKind::RegionLoss)
        };
        let why = choose(&two_regions, NodeId(3), &eu).unwrap_err();
        assert!(why.kind == Kind::Conflict, "{why}");
        assert!(
            why.to_string().contains("1 would be left and 2 are needed"),
            "{why}"
        );
        let alone = nodes(&[("n1", "eu")]);
        for (kind, _) in KINDS
            .iter()
            .filter(|(kind, _)| *kind != DrillKind::PrimaryOutage)
        {
            let chosen = choose(&alone, NodeId(1), &request(*kind));
            assert!(
                matches!(
                    chosen,
                    Err(Error {
                        kind: Kind::Conflict,
                        ..
                    })
                ),
                "{}",
                outcome(&chosen)
            );
            assert!(outcome(&chosen).contains("\nfix: "), "{}", outcome(&chosen));
        }
    }

    #[test]
    fn a_schedule_does_not_wait_for_a_region_that_the_quorum_needs() {
        let has_had_a_drill = |region: &str, _| region == "eu";
        let next = |regions: &[&str]| first_dispensable(regions, has_had_a_drill);
        assert_eq!(next(&["eu", "us", "us"]), "eu");
        assert_eq!(next(&["eu", "us", "us", "ap", "ap"]), "ap");
    }

    #[test]
    fn with_a_real_failure_there_is_no_drill() {
        let mut nodes = three();
        nodes[2].fault = Some("does not answer".to_owned());
        let why = choose(&nodes, NodeId(1), &request(DrillKind::PrimaryOutage)).unwrap_err();
        assert!(why.to_string().starts_with("n3 does not answer"), "{why}");
    }

    #[test]
    fn a_request_is_checked_whatever_fails_now() {
        let regions = BTreeSet::from(["eu", "us"]);
        let in_region = |kind, region: &str| DrillRequest {
            region: region.to_owned(),
            ..request(kind)
        };
        let sense =
            |request: &DrillRequest| check(request, &regions).map_err(|error| outcome(&Err(error)));
        assert_eq!(sense(&in_region(DrillKind::RegionLoss, "eu")), Ok(()));
        // Each in turn.
        assert_eq!(sense(&request(DrillKind::Partition)), Ok(()));
        let why = sense(&in_region(DrillKind::RegionLoss, "mars")).unwrap_err();
        assert!(
            why.contains("region mars\nfix: the regions are eu, us"),
            "{why}"
        );
        let why = sense(&in_region(DrillKind::NodeLoss, "eu")).unwrap_err();
        assert!(why.contains("only region-loss and partition"), "{why}");
    }

    #[test]
    fn a_wrong_request_is_refused_with_a_fix() {
        let region = |kind| DrillRequest {
            region: "mars".to_owned(),
            ..request(kind)
        };
        for request in [
            region(DrillKind::RegionLoss),
            region(DrillKind::LeaderLoss),
            request(DrillKind::Unspecified),
            DrillRequest {
                node: "n9".to_owned(),
                ..request(DrillKind::NodeLoss)
            },
            DrillRequest {
                lasts: DRILL_TIME_MAX * 2,
                ..request(DrillKind::NodeLoss)
            },
            DrillRequest {
                rate: 0,
                ..request(DrillKind::NodeLoss)
            },
        ] {
            let chosen = choose(&three(), NodeId(1), &request);
            assert!(
                matches!(
                    chosen,
                    Err(Error {
                        kind: Kind::Wrong,
                        ..
                    })
                ),
                "{request:?}"
            );
            assert!(outcome(&chosen).contains("\nfix: "), "{}", outcome(&chosen));
        }
    }
}
