//! Removes a member. It may leave only if the remaining members form a healthy quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, Refusal, Reply};
use holdfast_mail::{Advised, NodeId};
use openraft::ChangeMembers;
use tokio::time::Instant;

use super::health::{Fitness, Unfit};
use super::leadership::transfer;
use super::step::{NotDone, Step, at_leader, must_lead};
use super::{MembershipError, STEP_TIME_MAX, may_spare, name_of, no_quorum, voters};
use crate::NodeReport;
use crate::handle::Replica;

/// Removes a member. Its leadership and leases move first.
pub fn leave(replica: &Replica, node: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
    Box::pin(async move {
        let others = replica.members().iter().map(|m| m.id.0).collect();
        at_leader(replica, Step::Remove(node), others, STEP_TIME_MAX * 4).await
    })
}

/// Removes a member. Only the leader can do this.
pub(crate) async fn remove_here(replica: &Replica, node: NodeId) -> Result<(), NotDone> {
    must_lead(replica)?;
    replica.members_may_leave().map_err(NotDone::Refused)?;
    let learner = replica.0.raft.learner_ids().any(|id| id == node.0);
    let known = replica.members().iter().any(|m| m.id == node);
    if !voters(replica).contains(&node.0) && !learner && !known {
        return Err(NotDone::Refused(Advised::new(
            format!(
                "{} is not a member; nothing was changed",
                name_of(replica, node)
            ),
            "see who is: holdfast cluster status",
        )));
    }
    may_go(replica, node).await.map_err(NotDone::Refused)?;
    if node == replica.me().id {
        // The next leader removes this node. The caller asks the next leader.
        transfer(replica, None, STEP_TIME_MAX).await?;
        return Err(NotDone::AskLeader(replica.leader().map(|leader| leader.0)));
    }
    retire(replica, node).await;
    remove_from_cluster(replica, node).await
}

/// Checks whether the cluster can continue without a node. An error says why not, and what to do first. A removal that
/// costs the quorum cannot be undone, because the remaining voters would have to commit that.
pub fn may_go(replica: &Replica, node: NodeId) -> BoxFuture<'_, Result<(), Advised>> {
    Box::pin(async move {
        let reports = replica.fresh_reports(Some(node)).await;
        if !replica.has_quorum() {
            return Err(no_quorum());
        }
        check_quorum(&reports, node, &name_of(replica, node))?;
        may_spare(replica, &reports, node)
    })
}

/// Whether the remaining voters that can stand in for the node are a quorum.
fn check_quorum(reports: &[NodeReport], node: NodeId, without: &str) -> Result<(), Advised> {
    let voters = Fitness::without(reports, node).filter(|(report, _)| report.member.voter);
    let (gone, left): (Vec<_>, Vec<_>) = voters.partition(|(report, _)| report.member.id == node);
    if left.is_empty() {
        return Err(Advised::new(
            "it is the only node: without it, no mail can be stored; nothing was changed",
            "let another node join first: holdfast cluster invite. If this cluster was created by mistake and has no \
             mail: stop the node, empty its data_dir, and start it again",
        ));
    }
    let troubles: Vec<(&str, &Unfit)> = left
        .iter()
        .filter_map(|(report, fitness)| {
            let fault = match gone.first() {
                Some((_, gone)) => fitness.fault_in_place_of(gone),
                // A learner leaves, so the voters stay the same. They only have to commit the change.
                None => fitness.fault().filter(|_| !fitness.answers()),
            };
            Some((report.member.name.as_str(), fault?))
        })
        .collect();
    let (all, quorum) = (left.len(), left.len() / 2 + 1);
    let good = all - troubles.len();
    if good >= quorum {
        return Ok(());
    }
    let (what, fix): (Vec<String>, Vec<String>) = troubles
        .iter()
        .map(|(name, fault)| (format!("{name} {fault}"), fault.fix(name)))
        .unzip();
    Err(Advised::new(
        format!(
            "{}: without {without} only {good} of {all} voters would be healthy, and {quorum} are needed to accept \
             mail. Nothing was changed",
            what.join(", ")
        ),
        format!("{}; then try again", fix.join(", ")),
    ))
}

/// Removes a node from Raft's membership and from the ledger. After that, every node refuses it.
pub(crate) async fn remove_from_cluster(replica: &Replica, node: NodeId) -> Result<(), NotDone> {
    let raft = &replica.0.raft;
    let learner = raft.learner_ids().any(|id| id == node.0);
    let unfinished = |e: &dyn std::fmt::Display| {
        tracing::info!(%node, "removal interrupted: {e}");
        NotDone::NoAnswer("the leader could not finish the change of the voters".to_owned())
    };
    if voters(replica).contains(&node.0) {
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([node.0]));
        raft.change_membership(change, false)
            .await
            .map_err(|e| unfinished(&e))?;
    } else if learner {
        let change = ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
        raft.change_membership(change, false)
            .await
            .map_err(|e| unfinished(&e))?;
    }
    let removed = replica.propose(
        Command::RemoveMember { node },
        Instant::now() + STEP_TIME_MAX,
    );
    let why = match removed.await {
        // The ledger may never have known a learner.
        Ok(Reply::Refused(refusal)) if refusal != Refusal::UnknownNode => Some(refusal.to_string()),
        Ok(_) => None,
        Err(error) => Some(error.to_string()),
    };
    if let Some(why) = why {
        let name = name_of(replica, node);
        return Err(NotDone::InDoubt(Advised::new(
            format!("{name} does not vote any more, and may still be a member: {why}"),
            format!("remove it again: holdfast cluster leave {name}"),
        )));
    }
    tracing::info!(%node, "a node left");
    Ok(())
}

/// Asks a node to release its leases, and waits a little. If it does not answer, its leases expire.
async fn retire(replica: &Replica, node: NodeId) {
    let Some(mut client) = replica.0.peers.members(node.0) else {
        return;
    };
    let request = wire::MemberStatusRequest {
        envelope: replica.0.peers.envelope(node.0),
        ..wire::MemberStatusRequest::default()
    };
    let limit = Duration::from_secs(15);
    match tokio::time::timeout(limit, client.retire(request)).await {
        Ok(Ok(_)) => {}
        Ok(Err(status)) => {
            tracing::info!(%node, "a leaving node does not release its leases: {}", status.message())
        }
        Err(_) => {
            tracing::info!(%node, "a leaving node takes too long to release its leases; they will expire")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::health::tests::{linked, reports};
    use super::*;
    use crate::raft::types::RaftNode;
    use crate::tests::Alone;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_learner_that_the_ledger_does_not_know_is_removed_too() {
        let alone = Alone::start().await;
        let raft = &alone.replica.0.raft;
        let unknown = RaftNode {
            cluster_address: "127.0.0.1:1".into(),
            ..RaftNode::default()
        };
        raft.add_learner(99, unknown, false).await.unwrap();
        alone.expect_learners(&[99]).await;
        assert!(
            remove_from_cluster(&alone.replica, NodeId(99))
                .await
                .is_ok()
        );
        alone.expect_learners(&[]).await;
        alone.close().await;
    }

    #[test]
    fn no_node_leaves_if_that_stops_the_cluster_and_the_error_says_what_to_do_first() {
        let leaves = |nodes| check_quorum(&reports(nodes), NodeId(1), "n1");
        for (nodes, what, fix) in [
            ("well well silent", "n3 does not answer", "bring back n3"),
            ("silent well silent", "n3 does not answer", "bring back n3"),
            (
                "well well behind",
                "n3 is behind",
                "wait until n3 has caught up",
            ),
            (
                "low well full",
                "n3 is behind",
                "wait until n3 has caught up",
            ),
            ("well well low", "n3 has a disk", "free disk space on n3"),
            ("behind well full", "n3 has a disk", "free disk space on n3"),
            (
                "well well leaving",
                "n3 is leaving",
                "wait until n3 has left",
            ),
        ] {
            let why = leaves(nodes).unwrap_err().text();
            assert!(why.starts_with(what), "{why}");
            assert!(
                why.contains("without n1 only 1 of 2 voters would be healthy, and 2 are needed"),
                "{why}"
            );
            assert!(why.contains(&format!("\nfix: {fix}")), "{why}");
        }
        let why = leaves("well").unwrap_err().text();
        assert!(why.contains("\nfix: let another node join"), "{why}");
        for nodes in [
            "well well busy",
            "well well well silent",
            "full well well",
            "full low full",
            "low low low",
            "silent low behind",
        ] {
            assert_eq!(leaves(nodes), Ok(()), "{nodes}");
        }
    }

    #[test]
    fn a_node_with_bad_links_may_leave_and_the_one_between_two_others_may_not() {
        let leaves = |broken| check_quorum(&linked("well well well", broken), NodeId(1), "n1");
        assert_eq!(leaves("1>2 3>1"), Ok(()));
        let why = leaves("2>3").unwrap_err().text();
        assert!(why.contains("(n2 cannot reach n3)"), "{why}");
        assert!(
            why.contains("\nfix: allow TCP from n2 to the cluster port of n3"),
            "{why}"
        );
    }
}
