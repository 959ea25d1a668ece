//! Whether senders should connect to this node, for `/readyz`.

use holdfast_admin::NodeState;
use holdfast_cluster::SelfTestOutcome;
use holdfast_context::Cluster;
use holdfast_context::observe::Check;
use holdfast_ledger::query;

pub(super) fn checks(node_state: &NodeState, is_stopping: bool) -> Vec<Check> {
    let mut checks = vec![
        Check::that("running", !is_stopping, "the node is stopping"),
        Check {
            name: "open",
            outcome: match node_state {
                NodeState::Opening => Err("the node has not opened its data yet".into()),
                NodeState::Waiting(what) => Err((*what).into()),
                NodeState::Converting(why) => Err(why.clone().into()),
                _ => Ok(()),
            },
        },
        Check::that(
            "member",
            !matches!(node_state, NodeState::NoCluster),
            "the node belongs to no cluster; it waits for init or join",
        ),
        Check::that(
            "data",
            !matches!(node_state, NodeState::Missing(_)),
            "the node was a member, and its data is missing; is its disk mounted?",
        ),
    ];
    if let NodeState::Member(cluster) = node_state {
        checks.extend(member_checks(cluster));
    }
    checks
}

fn member_checks(cluster: &Cluster) -> [Check; 10] {
    let fitness = cluster.fitness();
    [
        Check::that(
            "staying",
            !cluster.is_retiring(),
            "the node is being removed from the cluster",
        ),
        Check::that(
            "drill",
            !cluster.fault_injector().is_dead(),
            "in a drill, this node behaves as if it were down",
        ),
        Check::that(
            "rehearsal",
            query::is_rehearsal(&cluster.view()) != Ok(true),
            "this cluster is a rehearsal of a restore, and accepts no mail",
        ),
        Check::that(
            "drained",
            !cluster.is_drained(),
            "the node is drained for maintenance; `holdfast node undrain` ends that",
        ),
        Check::that(
            "quorum",
            cluster.has_quorum(),
            "there is no leader with a quorum; mail is deferred (4xx)",
        ),
        Check::that(
            "commits",
            cluster.commits() || !cluster.has_quorum(),
            "there is a leader, but entries do not commit, or this node's network link or disk is bad; mail is not \
             accepted",
        ),
        Check::that(
            "self-test",
            cluster.self_test() == SelfTestOutcome::Passed || !cluster.has_quorum(),
            "the node has not stored and committed a test message recently; `holdfast status` says what it waits for",
        ),
        Check::that(
            "current",
            fitness.is_current(),
            "the node is still catching up with the log",
        ),
        Check::that(
            "smtp",
            !cluster.activity().is_closed(),
            "port 25 is not served",
        ),
        Check::that(
            "disk",
            fitness.has_room(),
            "less is free than limits.disk_free_min_bytes, or a disk quota is nearly used up; no new mail is accepted",
        ),
    ]
}
