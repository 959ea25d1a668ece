//! Makes a joined node a learner, and then a voter once it lacks neither entries nor bodies.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Member, query};
use holdfast_mail::{Advised, NodeId};
use holdfast_system::spawn;
use openraft::ChangeMembers;
use tokio::time::Instant;

use super::health::{applied_index, why_not_ready};
use super::step::{NotDone, Step, at_leader, must_lead};
use super::{CATCH_UP_TIME_MAX, MembershipError, announce, replace, voters};
use crate::handle::Replica;
use crate::raft::types::RaftNode;

/// How long a learner may be silent before its operator gets an error.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How often the leader looks for interrupted joins.
const RESUME_EVERY: Duration = Duration::from_secs(5);

/// Makes a joined node a learner and then a voter. Called on that node, which knows no leader yet, so it asks the
/// `members` from the join.
pub fn promote<'a>(
    replica: &'a Replica,
    members: &'a [wire::Member],
) -> BoxFuture<'a, Result<(), MembershipError>> {
    Box::pin(async move {
        for member in members {
            replica.learn_address(member.id, &member.cluster_address);
        }
        let me = replica.me().id;
        let others = members.iter().map(|it| it.id).filter(|id| *id != me.0);
        let step = Step::Promote(me);
        at_leader(replica, step, others.collect(), CATCH_UP_TIME_MAX).await
    })
}

/// What a new member still has to copy.
#[derive(Clone, Copy, Debug)]
pub struct MailToCopy {
    /// The queue, as a voter knows it.
    pub queued: u64,
    /// The bodies that this node lacks. Finished messages can have a body too.
    pub bodies: u64,
}

/// Asks the `members` from the join, because the state of a new node is old. `None`: no voter answers.
///
/// A node that replays the log gets the bodies before their entries. A node that gets a snapshot knows which it lacks.
pub async fn mail_to_copy(replica: &Replica, members: &[wire::Member]) -> Option<MailToCopy> {
    for member in members.iter().filter(|it| it.id != replica.me().id.0) {
        replica.learn_address(member.id, &member.cluster_address);
        let status = replica.request_status(member.id).await.ok();
        if let Some(tally) = status.filter(|it| it.voter).and_then(|it| it.tally) {
            let unseen = tally.stored.saturating_sub(replica.bodies().received());
            return Some(MailToCopy {
                queued: tally.stored,
                bodies: unseen.max(replica.status().bodies_missing),
            });
        }
    }
    None
}

/// Marks a node as being promoted until it is dropped, so that only one task promotes the node.
struct Promoting<'a>(&'a Replica, NodeId);

impl<'a> Promoting<'a> {
    fn begin(replica: &'a Replica, node: NodeId) -> Option<Self> {
        let mut promoting = replica.0.leading.promoting.lock();
        // `then`, not `then_some`: dropping an unused value would remove the entry of the other task.
        promoting.insert(node.0).then(|| Self(replica, node))
    }
}

impl Drop for Promoting<'_> {
    fn drop(&mut self) {
        self.0.0.leading.promoting.lock().remove(&self.1.0);
    }
}

/// Makes a member a voter. Only the leader can do this.
pub(crate) async fn promote_here(replica: &Replica, node: NodeId) -> Result<(), NotDone> {
    must_lead(replica)?;
    if voters(replica).contains(&node.0) {
        return Ok(());
    }
    let Some(_alone) = Promoting::begin(replica, node) else {
        return Err(NotDone::AskLeader(Some(replica.me().id.0)));
    };
    let find = || replica.members().into_iter().find(|m| m.id == node);
    let member = find().ok_or_else(|| {
        NotDone::refused(format!(
            "node {node} is not a member; it must join with a token first"
        ))
    })?;
    let raft_node = RaftNode::from_member(&member);
    let raft = &replica.0.raft;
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
        must_lead(replica)?;
        // Everything that was logged before the learner's own entry is applied now. That includes a removal under
        // an earlier leader.
        if find().is_none() {
            return Err(NotDone::refused(format!("node {node} left meanwhile")));
        }
        match has_caught_up(replica, node).await {
            Ok(true) => break,
            Ok(false) => silent_since = None,
            Err(why) => {
                tracing::info!(%node, "a learner does not answer: {why}");
                let since = *silent_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= SILENCE_MAX {
                    return Err(NotDone::Refused(silent_learner(replica, &member, &why)));
                }
            }
        }
        if Instant::now() >= deadline {
            return Err(NotDone::refused(format!(
                "node {node} did not catch up in time; it continues, and votes as soon as it has caught up"
            )));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let (change, retain) = replace::admission(replica, node).await;
    raft.change_membership(change, retain)
        .await
        .map_err(|e| unfinished(&e))?;
    tracing::info!(%node, "a node votes now");
    Ok(())
}

/// The error for the operator of a new node that does not answer the leader.
fn silent_learner(replica: &Replica, member: &Member, why: &str) -> Advised {
    let Member {
        name,
        cluster_address,
        ..
    } = member;
    Advised::new(
        format!(
            "{}, which leads, gets no answer from {name} at {cluster_address}: {why}. {name} is a member already and \
             does not vote yet; the leader keeps trying",
            replica.me().name
        ),
        format!(
            "allow TCP to {cluster_address}, or correct cluster.address in the configuration file of {name} and \
             restart it; then look at `holdfast cluster status`"
        ),
    )
}

/// Whether a learner has what a voter needs: it has applied nearly all of the log, and has every body.
async fn has_caught_up(replica: &Replica, node: NodeId) -> Result<bool, String> {
    // Bodies come last, because a node that has just started checks them first.
    if !is_up_to_date(replica, node).await? {
        return Ok(false);
    }
    let missing = replica.ask_for_missing_bodies(node.0).await?.bodies_missing;
    if missing > 0 {
        tracing::debug!(%node, missing, "a learner fetches bodies");
        return Ok(false);
    }
    // New entries may have arrived meanwhile.
    is_up_to_date(replica, node).await
}

async fn is_up_to_date(replica: &Replica, node: NodeId) -> Result<bool, String> {
    let newest = applied_index(&replica.status());
    let why = why_not_ready(&Ok(replica.ask_newcomer(node.0).await?), newest);
    if let Some(why) = &why {
        tracing::debug!(%node, "a learner {why}");
    }
    Ok(why.is_none())
}

/// Finishes interrupted joins. The request to become a voter ends if its node or the leader fails, but the ledger
/// knows which nodes have joined.
pub(crate) async fn resume_promotions(replica: Replica) {
    loop {
        tokio::time::sleep(RESUME_EVERY).await;
        if must_lead(&replica).is_err() {
            continue;
        }
        replace::finish_joint(&replica).await;
        drop_removed_learners(&replica).await;
        announce::update_raft_nodes(&replica).await;
        let voters = voters(&replica);
        let joined = replica.members().into_iter();
        for member in joined.filter(|member| !voters.contains(&member.id.0)) {
            let node = member.id;
            replica.learn_address(node.0, &member.cluster_address);
            // A node that does not answer may never have started. A retiring node is leaving.
            let status = replica.request_status(node.0).await;
            if !status.is_ok_and(|it| !it.retiring) {
                continue;
            }
            let replica = replica.clone();
            spawn(async move {
                if let Err(NotDone::Refused(why)) = promote_here(&replica, node).await {
                    tracing::warn!(%node, "a joined node cannot become a voter: {}", why.text());
                }
            });
        }
    }
}

/// Removes learners that the ledger knows as removed. A leader that had not applied the removal yet may have added
/// the node again. The node is no member, so no command can remove it.
async fn drop_removed_learners(replica: &Replica) {
    let removed = removed_learners(replica);
    if removed.is_empty() {
        return;
    }
    let nodes = format!("{removed:?}");
    let change = ChangeMembers::RemoveNodes(removed);
    // openraft refuses this during another membership change. The next pass tries again.
    match replica.0.raft.change_membership(change, false).await {
        Ok(_) => tracing::info!(nodes, "removed nodes are no longer learners"),
        Err(error) => tracing::debug!(nodes, "removed nodes are still learners: {error}"),
    }
}

fn removed_learners(replica: &Replica) -> BTreeSet<u64> {
    let view = replica.view();
    let is_removed = |id: &u64| {
        query::is_removed(&view, NodeId(*id)).unwrap_or_else(|error| {
            tracing::error!("cannot read which nodes were removed: {}", error.0);
            false
        })
    };
    replica.0.raft.learner_ids().filter(is_removed).collect()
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
        let replica = &alone.replica;
        let token_id = [1; 16];
        let secret_hash = hash(b"secret");
        let invite = Command::Invite {
            token_id,
            secret_hash,
            expires_at: clock::now().plus(Duration::from_secs(60)),
        };
        propose(replica, invite).await.unwrap();
        let member = Member {
            name: "gone".into(),
            cluster_address: "127.0.0.1:1".into(),
            ..replica.me().clone()
        };
        let redeem = Command::Redeem {
            token_id,
            secret_hash,
            member,
        };
        let joined = propose(replica, redeem).await.unwrap();
        let Reply::Member(node) = joined else {
            panic!("it was let in: {joined:?}");
        };
        propose(replica, Command::RemoveMember { node })
            .await
            .unwrap();
        let raft = &replica.0.raft;
        let raft_node = RaftNode {
            cluster_address: "127.0.0.1:1".into(),
            ..RaftNode::default()
        };
        raft.add_learner(node.0, raft_node, false).await.unwrap();
        alone.expect_learners(&[node.0]).await;
        assert_eq!(removed_learners(replica), BTreeSet::from([node.0]));
        drop_removed_learners(replica).await;
        alone.expect_learners(&[]).await;
        alone.close().await;
    }
}
