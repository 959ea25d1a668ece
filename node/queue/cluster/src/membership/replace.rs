//! Replaces a dead member by another node. Once the new node has log and bodies, one joint change of the voters
//! swaps them. After that, the cluster refuses the dead node's certificate.
//!
//! If the new node were added first and the dead one removed later, the cluster would need three of four voters in
//! between, and one of them is dead.
//!
//! A member whose disk is nearly full, or that has a bad link, can be replaced too. If it still answers, it leaves as
//! any running node does, once the new node votes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::{KvError, Member, query};
use holdfast_mail::{Advised, NodeId};
use openraft::ChangeMembers;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::promotion::promote_here;
use super::removal::{remove_from_cluster, remove_here};
use super::step::{NotDone, Step, at_leader, must_lead};
use super::{
    CATCH_UP_TIME_MAX, Fitness, MembershipError, Unfit, fails_self_test, may_spare, name_of,
    no_quorum, voter_sets, voters,
};
use crate::raft::types::RaftNode;
use crate::{NodeReport, RaftMember, Replica, broken_links};

/// How long a command waits for a leader before it reports that there is none. This is longer than an election, so
/// an operator can repeat the command right after the leader has died.
const QUORUM_TIME_MAX: Duration = Duration::from_secs(15);

const REPORT_EVERY: Duration = Duration::from_secs(1);

/// How often the leader checks whether another task has made the new node a voter.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// The progress of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// After the replacement this region has a majority of the voters. No region has one now.
    OneRegion(String),
    NoLeader,
    NoAnswer(String),
    CatchesUp {
        have: u64,
        all: u64,
    },
    Fetches {
        missing: u64,
    },
    /// The new node votes, and the dead one does not.
    Swapped,
    /// Every node refuses the dead one.
    Revoked,
}

/// What a replacement would do.
#[derive(Clone, Debug)]
pub struct Plan {
    pub votes_already: bool,
    pub entries_behind: u64,
    pub bodies_missing: u64,
    pub one_region: Option<String>,
}

/// Checks whether the replacement is possible, and changes nothing.
pub fn plan(
    replica: &Replica,
    dead: NodeId,
    new: NodeId,
) -> BoxFuture<'_, Result<Plan, MembershipError>> {
    Box::pin(async move {
        wait_for_quorum(replica).await?;
        check_replacement(replica, dead, new)
            .await
            .map_err(MembershipError::Refused)?;
        let status = replica
            .ask_for_missing_bodies(new.0)
            .await
            .map_err(MembershipError::refused)?;
        let all = replica.status().last_log.unwrap_or_default().index;
        let before = voters(replica);
        Ok(Plan {
            votes_already: before.contains(&new.0),
            entries_behind: all.saturating_sub(status.last_log.unwrap_or_default().index),
            bodies_missing: status.bodies_missing,
            one_region: one_region(&replica.members(), &before, dead, new),
        })
    })
}

/// Replaces the node. Any node may call this. `stages` gets the progress. It is safe to repeat, because finished
/// steps are not done again.
pub fn replace(
    replica: &Replica,
    dead: NodeId,
    new: NodeId,
    stages: mpsc::Sender<Stage>,
) -> BoxFuture<'_, Result<(), MembershipError>> {
    Box::pin(async move {
        // The replacement continues if the operator disconnects.
        let report = |stage| {
            let _full_or_gone = stages.try_send(stage);
        };
        if let Some(region) = plan(replica, dead, new).await?.one_region {
            report(Stage::OneRegion(region));
        }
        let others = replica.members().iter().map(|m| m.id.0).collect();
        let step = Step::Replace { dead, new };
        let mut work = std::pin::pin!(at_leader(replica, step, others, CATCH_UP_TIME_MAX));
        let mut swapped = false;
        loop {
            tokio::select! {
                done = &mut work => {
                    done?;
                    break;
                }
                () = tokio::time::sleep(REPORT_EVERY) => {}
            }
            if swapped {
                continue;
            }
            let stage = stage(replica, dead, new).await;
            swapped = stage == Stage::Swapped;
            report(stage);
        }
        if !swapped {
            report(Stage::Swapped);
        }
        report(Stage::Revoked);
        Ok(())
    })
}

async fn stage(replica: &Replica, dead: NodeId, new: NodeId) -> Stage {
    let voters = voters(replica);
    if voters.contains(&new.0) && !voters.contains(&dead.0) {
        return Stage::Swapped;
    }
    if replica.leader().is_none() {
        return Stage::NoLeader;
    }
    match replica.ask_newcomer(new.0).await {
        Err(why) => Stage::NoAnswer(why),
        Ok(status) if status.bodies_missing > 0 => Stage::Fetches {
            missing: status.bodies_missing,
        },
        Ok(status) => Stage::CatchesUp {
            have: status.last_log.unwrap_or_default().index,
            all: replica.status().last_log.unwrap_or_default().index,
        },
    }
}

async fn wait_for_quorum(replica: &Replica) -> Result<(), MembershipError> {
    let deadline = Instant::now() + QUORUM_TIME_MAX;
    while !replica.has_quorum() {
        if Instant::now() >= deadline {
            return Err(MembershipError::Refused(no_quorum()));
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    Ok(())
}

/// Checks that the replacement is allowed, as far as this node knows.
async fn check_replacement(replica: &Replica, dead: NodeId, new: NodeId) -> Result<(), Advised> {
    if dead == new {
        return Err(Advised::new(
            format!("node {dead} cannot replace itself; nothing was changed"),
            "name the new node after --with",
        ));
    }
    let members = replica.members();
    // A node that only simulates a failure in a drill comes back.
    replica.members_may_leave()?;
    for member in &members {
        replica.learn_address(member.id.0, &member.cluster_address);
    }
    if members.iter().all(|member| member.id != new) {
        return Err(Advised::new(
            format!("node {new} is not a member; nothing was changed"),
            "on a member: holdfast cluster invite; on the new node: holdfast cluster join TOKEN",
        ));
    }
    if let Err(why) = answers(replica, new).await {
        let new = name_of(replica, new);
        return Err(Advised::new(
            format!("{new} does not answer ({why}); nothing was changed"),
            format!("start {new}, or name another node"),
        ));
    }
    if is_gone(replica, dead).map_err(|error| error.0)? {
        return Ok(());
    }
    let reports = replica.fresh_reports(Some(dead)).await;
    let has_bad_link = broken_links(&reports)
        .iter()
        .any(|it| it.other_end(dead).is_some());
    let is_well = |(report, fitness): (&NodeReport, Fitness)| {
        report.member.id == dead
            && fitness.has_room()
            && !report.status.as_ref().is_ok_and(fails_self_test)
    };
    if !has_bad_link && Fitness::of_all(&reports).any(is_well) {
        let dead = name_of(replica, dead);
        return Err(Advised::new(
            format!("{dead} answers and has disk space, so it is not lost; it was not removed"),
            format!(
                "to remove it permanently: holdfast cluster leave {dead}; for work on its machine: holdfast node drain \
                 {dead}"
            ),
        ));
    }
    check_new_quorum(&reports, dead, new)?;
    may_spare(replica, &reports, dead)
}

/// Checks that the voters after the replacement would commit entries.
fn check_new_quorum(reports: &[NodeReport], dead: NodeId, new: NodeId) -> Result<(), Advised> {
    let votes = |member: &RaftMember| member.id == new || member.voter && member.id != dead;
    let after = Vec::from_iter(Fitness::among(reports, votes).filter(|(it, _)| votes(&it.member)));
    let faults = Vec::from_iter(after.iter().filter_map(|(report, fitness)| {
        let fault = fitness.fault_in_a_quorum()?;
        // A learner votes only when it has caught up.
        let catches_up = !report.member.voter && matches!(fault, Unfit::Unproven(_));
        (!catches_up).then_some((&report.member.name, fault))
    }));
    match faults.first() {
        Some((name, fault)) if after.len() - faults.len() <= after.len() / 2 => Err(Advised::new(
            format!("{name} {fault}, so the new voters would have no quorum; nothing was changed"),
            fault.fix(name),
        )),
        _ => Ok(()),
    }
}

async fn answers(replica: &Replica, node: NodeId) -> Result<(), String> {
    if node == replica.me().id {
        return Ok(());
    }
    replica.request_status(node.0).await.map(drop)
}

/// Whether the node is completely removed: from the voters and from the ledger.
fn is_gone(replica: &Replica, node: NodeId) -> Result<bool, KvError> {
    let is_voter = voters(replica).contains(&node.0);
    Ok(!is_voter && query::is_removed(&replica.view(), node)?)
}

pub fn is_done(replica: &Replica, dead: NodeId, new: NodeId) -> Result<bool, KvError> {
    Ok(dead != new && voters(replica).contains(&new.0) && is_gone(replica, dead)?)
}

/// The region that would get a majority of the voters, if no region has one now.
fn one_region(
    members: &[Member],
    voters: &BTreeSet<u64>,
    dead: NodeId,
    new: NodeId,
) -> Option<String> {
    let mut after = voters.clone();
    after.remove(&dead.0);
    after.insert(new.0);
    match (majority(members, voters), majority(members, &after)) {
        (None, Some(region)) => Some(region.to_owned()),
        _ => None,
    }
}

fn majority<'a>(members: &'a [Member], voters: &BTreeSet<u64>) -> Option<&'a str> {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members.iter().filter(|m| voters.contains(&m.id.0)) {
        *sizes.entry(&member.region).or_default() += 1;
    }
    let majority = voters.len() / 2 + 1;
    let has = sizes.into_iter().find(|(_, size)| *size >= majority);
    has.map(|(region, _)| region)
}

/// A planned replacement. The leader has it in memory while it runs.
struct Planned<'a>(&'a Replica, NodeId);

impl<'a> Planned<'a> {
    /// `None`: another task is already running this replacement.
    fn begin(replica: &'a Replica, dead: NodeId, new: NodeId) -> Result<Option<Self>, NotDone> {
        let mut replacing = replica.0.leading.replacing.lock();
        match replacing.get(&new.0) {
            None => {
                replacing.insert(new.0, dead.0);
                Ok(Some(Self(replica, new)))
            }
            Some(known) if *known == dead.0 => Ok(None),
            Some(known) => Err(NotDone::refused(format!(
                "node {new} is already replacing node {known}; nothing was changed"
            ))),
        }
    }
}

impl Drop for Planned<'_> {
    fn drop(&mut self) {
        self.0.0.leading.replacing.lock().remove(&self.1.0);
    }
}

/// The membership change that makes a learner a voter, and whether the node that it replaces stays as a learner.
pub(crate) async fn admission(
    replica: &Replica,
    new: NodeId,
) -> (ChangeMembers<u64, RaftNode>, bool) {
    let add = ChangeMembers::AddVoterIds(BTreeSet::from([new.0]));
    let dead = replica.0.leading.replacing.lock().get(&new.0).copied();
    match dead {
        // The dead node may have come back while the new one fetched bodies for hours. Then both vote.
        Some(dead) if answers(replica, NodeId(dead)).await.is_err() => {
            tracing::info!(
                node = new.0,
                dead,
                "the new node replaces the dead one in one change"
            );
            let remove = ChangeMembers::RemoveVoters(BTreeSet::from([dead]));
            (ChangeMembers::Batch(vec![add, remove]), false)
        }
        _ => (add, true),
    }
}

pub(crate) async fn replace_here(
    replica: &Replica,
    dead: NodeId,
    new: NodeId,
) -> Result<(), NotDone> {
    must_lead(replica)?;
    let me = replica.me().id.0;
    check_replacement(replica, dead, new)
        .await
        .map_err(NotDone::Refused)?;
    while !voters(replica).contains(&new.0) {
        let _planned = Planned::begin(replica, dead, new)?;
        match promote_here(replica, new).await {
            // The new node's own join is already running, and will swap the nodes.
            Err(NotDone::AskLeader(Some(leader))) if leader == me => {}
            done => done?,
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    must_lead(replica)?;
    if is_gone(replica, dead).map_err(|error| NotDone::refused(error.0))? {
        return Ok(());
    }
    check_replacement(replica, dead, new)
        .await
        .map_err(NotDone::Refused)?;
    if answers(replica, dead).await.is_ok() {
        remove_here(replica, dead).await?;
    } else {
        remove_from_cluster(replica, dead).await?;
    }
    tracing::info!(%dead, %new, "a node was replaced");
    Ok(())
}

/// Finishes a joint change of the voters. If a leader dies between the two halves, the next leader does the second
/// half.
pub(crate) async fn finish_joint(replica: &Replica) {
    if voter_sets(replica).len() <= 1 {
        return;
    }
    // openraft refuses this until the first half is committed. The next pass tries again.
    let change = ChangeMembers::AddVoterIds(BTreeSet::new());
    match replica.0.raft.change_membership(change, false).await {
        Ok(_) => tracing::info!("a change of the voters that broke off was finished"),
        Err(error) => tracing::debug!("a change of the voters is still running: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, region: &str) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            region: region.into(),
            cluster_address: String::new(),
            smtp_name: String::new(),
            smtp_address: String::new(),
        }
    }

    #[test]
    fn a_region_that_gets_the_majority_is_named_and_one_that_had_it_is_not() {
        let spread = [
            member(1, "eu"),
            member(2, "us"),
            member(3, "ap"),
            member(4, "us"),
            member(5, "eu"),
        ];
        let three = BTreeSet::from([1, 2, 3]);
        let region = |voters: &BTreeSet<u64>, dead, new| {
            one_region(&spread, voters, NodeId(dead), NodeId(new))
        };
        assert_eq!(region(&three, 1, 4).as_deref(), Some("us"));
        assert_eq!(region(&three, 1, 5), None);
        // The new node votes already, so three of four voters are left.
        assert_eq!(
            region(&BTreeSet::from([1, 2, 3, 4]), 3, 4).as_deref(),
            Some("us")
        );
        // The region `us` had the majority before.
        assert_eq!(region(&BTreeSet::from([1, 2, 4]), 1, 5), None);
    }

    #[test]
    fn a_quorum_of_the_voters_after_a_replacement_must_reach_each_other() {
        let with = |broken| {
            let reports = super::super::health::tests::linked("well well well well", broken);
            check_new_quorum(&reports, NodeId(1), NodeId(4))
        };
        assert_eq!(with("1>2 1>3 2>3"), Ok(()));
        assert!(
            with("2>3 4>2 4>3")
                .unwrap_err()
                .why
                .starts_with("n3 has a bad link (n2 cannot reach n3)")
        );
    }
}
