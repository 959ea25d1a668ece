//! Makes a joined node a learner, and then a voter once it lacks neither entries nor bodies.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_ledger::{Member, query};
use holdfast_mail::NodeId;
use holdfast_proto::cluster as wire;
use openraft::ChangeMembers;
use tokio::time::Instant;

use super::health::{applied_index, weakness};
use super::step::{NotDone, Step, at_leader, must_lead};
use super::{CATCH_UP_TIME_MAX, MembershipError, announce, replace, voters};
use crate::handle::Cluster;
use crate::raft::types::RaftNode;

/// How long a learner may be silent before its operator gets an error.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How often the leader looks for interrupted joins.
const RESUME_EVERY: Duration = Duration::from_secs(5);

/// Makes a joined node a learner and then a voter. Called on that node, which knows no leader yet, so it asks the
/// `members` from the join.
pub async fn promote(cluster: &Cluster, members: &[wire::Member]) -> Result<(), MembershipError> {
    for member in members {
        cluster
            .0
            .peers
            .addresses
            .learn(member.id, &member.cluster_address);
    }
    let others = members
        .iter()
        .map(|m| m.id)
        .filter(|id| *id != cluster.me().id.0)
        .collect();
    at_leader(
        cluster,
        Step::Promote(cluster.me().id),
        others,
        CATCH_UP_TIME_MAX,
    )
    .await
}

/// A node that is becoming a voter. Each node has only one such task.
struct Promoting<'a>(&'a Cluster, NodeId);

impl<'a> Promoting<'a> {
    fn begin(cluster: &'a Cluster, node: NodeId) -> Option<Self> {
        let mut promoting = cluster.0.promoting.lock();
        // `then`, not `then_some`: dropping an unused value would remove the entry of the other task.
        promoting.insert(node.0).then(|| Self(cluster, node))
    }
}

impl Drop for Promoting<'_> {
    fn drop(&mut self) {
        self.0.0.promoting.lock().remove(&self.1.0);
    }
}

/// Makes a member a voter. Only the leader can do this.
pub(crate) async fn promote_here(cluster: &Cluster, node: NodeId) -> Result<(), NotDone> {
    must_lead(cluster)?;
    if voters(cluster).contains(&node.0) {
        return Ok(());
    }
    let Some(_alone) = Promoting::begin(cluster, node) else {
        return Err(NotDone::AskLeader(Some(cluster.me().id.0)));
    };
    let find = || cluster.members().into_iter().find(|m| m.id == node);
    let member = find().ok_or_else(|| {
        NotDone::Refused(format!(
            "node {node} is not a member; it must join with a token first"
        ))
    })?;
    let raft_node = RaftNode::of(&member);
    let raft = &cluster.0.raft;
    let unfinished = |e: &dyn std::fmt::Display| {
        tracing::info!(%node, "promotion interrupted: {e}");
        NotDone::AskLeader(None)
    };
    raft.add_learner(node.0, raft_node, false)
        .await
        .map_err(|e| unfinished(&e))?;
    let deadline = Instant::now() + CATCH_UP_TIME_MAX;
    let mut silent_since = None;
    loop {
        must_lead(cluster)?;
        // Everything that was logged before the learner's own entry is applied now. That includes a removal under
        // an earlier leader.
        if find().is_none() {
            return Err(NotDone::Refused(format!("node {node} left meanwhile")));
        }
        match has_caught_up(cluster, node).await {
            Ok(true) => break,
            Ok(false) => silent_since = None,
            Err(why) => {
                tracing::info!(%node, "a learner does not answer: {why}");
                let since = *silent_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= SILENCE_MAX {
                    return Err(NotDone::Refused(silent_learner(cluster, &member, &why)));
                }
            }
        }
        if Instant::now() >= deadline {
            return Err(NotDone::Refused(format!(
                "node {node} did not catch up in time; it continues, and votes as soon as it has caught up"
            )));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let (change, retain) = replace::admission(cluster, node).await;
    raft.change_membership(change, retain)
        .await
        .map_err(|e| unfinished(&e))?;
    tracing::info!(%node, "a node votes now");
    Ok(())
}

/// The error for the operator of a new node that does not answer the leader.
fn silent_learner(cluster: &Cluster, member: &Member, why: &str) -> String {
    let Member {
        name,
        cluster_address,
        ..
    } = member;
    format!(
        "{}, which leads, gets no answer from {name} at {cluster_address}: {why}. {name} is a member already and does \
         not vote yet; the leader goes on trying\nfix: let TCP through to {cluster_address}, or correct \
         cluster.address in the file of {name} and restart it; then look at `holdfast cluster status`",
        cluster.me().name
    )
}

/// Whether a learner has what a voter needs: it has applied nearly all of the log, and has every body.
async fn has_caught_up(cluster: &Cluster, node: NodeId) -> Result<bool, String> {
    // Bodies come last, because a node that has just started checks them first.
    if !is_up_to_date(cluster, node).await? {
        return Ok(false);
    }
    let missing = cluster.ask_what_it_lacks(node.0).await?.bodies_missing;
    if missing > 0 {
        tracing::debug!(%node, missing, "a learner fetches bodies");
        return Ok(false);
    }
    // New entries may have arrived meanwhile.
    is_up_to_date(cluster, node).await
}

async fn is_up_to_date(cluster: &Cluster, node: NodeId) -> Result<bool, String> {
    let newest = applied_index(&cluster.status());
    let why = weakness(&Ok(cluster.ask_newcomer(node.0).await?), newest);
    if let Some(why) = &why {
        tracing::debug!(%node, "a learner {why}");
    }
    Ok(why.is_none())
}

/// Finishes interrupted joins. The request to become a voter ends if its node or the leader fails, but the ledger
/// knows which nodes have joined.
pub(crate) async fn resume_promotions(cluster: Cluster) {
    loop {
        tokio::time::sleep(RESUME_EVERY).await;
        if must_lead(&cluster).is_err() {
            continue;
        }
        replace::finish_joint(&cluster).await;
        take_out_removed(&cluster).await;
        announce::update_raft_nodes(&cluster).await;
        let voters = voters(&cluster);
        let joined = cluster.members().into_iter();
        for member in joined.filter(|member| !voters.contains(&member.id.0)) {
            let node = member.id;
            cluster
                .0
                .peers
                .addresses
                .learn(node.0, &member.cluster_address);
            // A node that does not answer may never have started. A retiring node is leaving.
            if !cluster
                .request_status(node.0)
                .await
                .is_ok_and(|it| !it.retiring)
            {
                continue;
            }
            let cluster = cluster.clone();
            tokio::spawn(async move {
                if let Err(NotDone::Refused(why)) = promote_here(&cluster, node).await {
                    tracing::warn!(%node, "a joined node cannot become a voter: {why}");
                }
            });
        }
    }
}

/// Removes learners that the ledger knows as removed. A leader that had not applied the removal yet may have added
/// the node again. The node is no member, so no command can remove it.
async fn take_out_removed(cluster: &Cluster) {
    let removed = removed_learners(cluster);
    if removed.is_empty() {
        return;
    }
    let nodes = format!("{removed:?}");
    let change = ChangeMembers::RemoveNodes(removed);
    // Refused during another membership change. The next round tries again.
    match cluster.0.raft.change_membership(change, false).await {
        Ok(_) => tracing::info!(nodes, "removed nodes are no longer learners"),
        Err(error) => tracing::debug!(nodes, "removed nodes are still learners: {error}"),
    }
}

fn removed_learners(cluster: &Cluster) -> BTreeSet<u64> {
    let view = cluster.view();
    let is_removed = |id: &u64| {
        query::is_removed(&view, NodeId(*id)).unwrap_or_else(|error| {
            tracing::error!("cannot read which nodes were removed: {}", error.0);
            false
        })
    };
    cluster.0.raft.learner_ids().filter(is_removed).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::{Command, Reply};

    use super::super::invitation::hash;
    use super::super::propose;
    use super::*;
    use crate::raft::clock;
    use crate::tests::Alone;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_removed_node_does_not_stay_a_learner_by_a_leader_that_did_not_know_it_yet() {
        let alone = Alone::start().await;
        let cluster = &alone.cluster;
        let (token_id, secret_hash) = ([1; 16], hash(b"secret"));
        let invite = Command::Invite {
            token_id,
            secret_hash,
            expires_at: clock::now().plus(Duration::from_secs(60)),
        };
        propose(cluster, invite).await.unwrap();
        let member = Member {
            name: "gone".into(),
            cluster_address: "127.0.0.1:1".into(),
            ..cluster.me().clone()
        };
        let redeem = Command::Redeem {
            token_id,
            secret_hash,
            member,
        };
        let joined = propose(cluster, redeem).await.unwrap();
        let Reply::Member(node) = joined else {
            panic!("it was let in: {joined:?}");
        };
        propose(cluster, Command::RemoveMember { node })
            .await
            .unwrap();
        let raft = &cluster.0.raft;
        let raft_node = RaftNode {
            cluster_address: "127.0.0.1:1".into(),
            ..RaftNode::default()
        };
        raft.add_learner(node.0, raft_node, false).await.unwrap();
        assert_eq!(removed_learners(cluster), BTreeSet::from([node.0]));
        take_out_removed(cluster).await;
        assert_eq!(raft.learner_ids().next(), None);
        alone.close().await;
    }
}
