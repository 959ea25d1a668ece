//! Transfers leadership.
//!
//! While a transfer runs, no mail is accepted. So the next leader is checked first. If it does not take over within an
//! election time-out, the old leader starts an election itself.

pub(crate) mod placement;
pub(crate) mod succession;

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_mail::{Advised, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use super::health::{Unfit, last_index, newest, why_not_ready};
use super::step::{NotDone, Step, at_leader, must_lead};
use super::{MembershipError, STEP_TIME_MAX, name_of, voter_sets, voters};
use crate::NodeReport;
use crate::handle::Replica;
use crate::links::{Table, broken_links};

/// A node whose flushes take this many seconds should not lead, because each body waits for the leader's disk.
const SLOW_FLUSH_SECONDS: u64 = 5;

/// The advice if the chosen node cannot lead.
const OTHER_SUCCESSOR: &str =
    "name another node, or none: `holdfast cluster transfer-leader` then chooses one that can";

/// Transfers leadership to `to`, or to the voter with the newest log. Any node may call this.
pub fn hand_over(
    replica: &Replica,
    to: Option<NodeId>,
) -> BoxFuture<'_, Result<(), MembershipError>> {
    Box::pin(async move {
        let others = replica.members().iter().map(|m| m.id.0).collect();
        at_leader(replica, Step::HandOver(to), others, STEP_TIME_MAX).await
    })
}

pub(crate) async fn hand_over_here(replica: &Replica, to: Option<NodeId>) -> Result<(), NotDone> {
    must_lead(replica)?;
    transfer(replica, to, STEP_TIME_MAX).await?;
    replica.0.placement.operator_chooses();
    Ok(())
}

/// The next leader: `to`, or the voter with the most good links and the newest log. Never a drained node, and never one
/// that cannot win an election at once. An unreachable successor would interrupt the mail until the next election.
pub fn next_leader(
    replica: &Replica,
    to: Option<NodeId>,
) -> BoxFuture<'_, Result<NodeId, MembershipError>> {
    Box::pin(async move {
        let refuse = |why: Advised| Err(MembershipError::Refused(why));
        let leader = replica.leader();
        if let Some(node) = to {
            let name = name_of(replica, node);
            if !voters(replica).contains(&node.0) {
                return refuse(Advised::new(
                    format!("{name} is not a voter; nothing was changed"),
                    OTHER_SUCCESSOR,
                ));
            }
            if replica.drained_since(node).is_some() {
                return refuse(Advised::new(
                    format!("{name} is drained; nothing was changed"),
                    format!("{OTHER_SUCCESSOR}; or undrain it first: holdfast node undrain {name}"),
                ));
            }
            if leader == to {
                return Ok(node);
            }
        }
        let reports = replica.reports().await;
        let newest = newest(&reports);
        let on_duty = replica.on_duty();
        let table = Table::from_reports(&reports);
        let sets = voter_sets(replica);
        let links = broken_links(&reports);
        let mut best = None;
        let mut objections = Vec::new();
        for NodeReport { member, status, .. } in &reports {
            let is_asked_for = to.is_none_or(|node| node == member.id);
            let is_eligible =
                member.voter && Some(member.id) != leader && on_duty.contains(&member.id);
            if !is_asked_for || !is_eligible {
                continue;
            }
            let can_lead = table.can_lead(member.id.0, &sets);
            let hinders = |other: NodeId| !can_lead || Some(other) == leader;
            let bad = links
                .iter()
                .find(|it| it.other_end(member.id).is_some_and(hinders));
            let bad = bad.map(|link| Unfit::BadLink(link.clone()).to_string());
            let is_slow = table.flush_seconds(member.id.0) >= Some(SLOW_FLUSH_SECONDS);
            let bad = bad.or_else(|| is_slow.then(|| "has a disk that hangs".to_owned()));
            match (bad.or_else(|| why_not_ready(status, newest)), status) {
                (None, Ok(status)) => {
                    let score = (table.reach(member.id.0, &sets), last_index(status));
                    best = best.max(Some((score, member.id)));
                }
                (why, _) => objections.push(format!("{} {}", member.name, why.unwrap_or_default())),
            }
        }
        match (best, to) {
            (Some((_, node)), _) => Ok(node),
            (None, Some(_)) => refuse(Advised::new(
                format!(
                    "{}, and no mail would be accepted until another node is elected; nothing was changed",
                    objections.join(", ")
                ),
                OTHER_SUCCESSOR,
            )),
            (None, None) if objections.is_empty() => refuse(Advised::new(
                "there is no other voter that is not drained; nothing was changed",
                "let another node join (holdfast cluster invite), or undrain one (holdfast node undrain NODE)",
            )),
            (None, None) => refuse(Advised::new(
                format!(
                    "no other voter can lead now: {}; nothing was changed",
                    objections.join(", ")
                ),
                "bring them back, and wait until they have caught up: holdfast cluster status",
            )),
        }
    })
}

/// Transfers leadership to `to`, or to the voter with the newest log, and waits `wait_max` for it. Only the leader
/// can do this.
///
/// # Errors
/// `Refused`: the transfer has not begun. `InDoubt`: it has begun, but no other node leads.
pub(crate) async fn transfer(
    replica: &Replica,
    to: Option<NodeId>,
    wait_max: Duration,
) -> Result<NodeId, MembershipError> {
    let me = replica.me().id;
    if replica.leader() != Some(me) {
        return Err(MembershipError::refused(
            "this node does not lead; nothing was changed",
        ));
    }
    match next_leader(replica, to).await? {
        successor if successor == me => Ok(me),
        successor => step_down(replica, successor, wait_max).await,
    }
}

/// Begins the transfer. From here on, no node accepts mail until one is elected.
async fn step_down(
    replica: &Replica,
    successor: NodeId,
    wait_max: Duration,
) -> Result<NodeId, MembershipError> {
    let raft = &replica.0.raft;
    let vote = || raft.metrics().borrow_watched().vote;
    let before = vote().leader_id;
    let begun = raft.trigger().transfer_leader(successor.0).await;
    begun.map_err(|stopped| MembershipError::refused(stopped.to_string()))?;
    let deadline = Instant::now() + wait_max;
    while Instant::now() < deadline {
        let now = vote();
        if now.committed && now.leader_id != before {
            let leader = NodeId(now.leader_id.node_id);
            if leader != replica.me().id {
                return Ok(leader);
            }
            return Err(MembershipError::InDoubt(Advised::new(
                format!(
                    "{} was asked to lead and did not take over. {} leads again, and mail is accepted",
                    name_of(replica, successor),
                    replica.me().name
                ),
                "see who does not answer: holdfast cluster status",
            )));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(MembershipError::InDoubt(Advised::new(
        format!(
            "{} was asked to lead and does not yet, after {} s. No mail is accepted until a node is elected, which \
             takes a few seconds if a quorum of the voters can reach each other. What was accepted is safe",
            name_of(replica, successor),
            wait_max.as_secs()
        ),
        "see who leads and who does not answer: holdfast cluster status",
    )))
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::Command;

    use super::*;
    use crate::tests::Alone;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_whose_heir_does_not_take_over_leads_again() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        let successor = NodeId(99);
        let Err(MembershipError::InDoubt(early)) =
            step_down(replica, successor, Duration::ZERO).await
        else {
            panic!("no node is elected at once");
        };
        let early = early.text();
        assert!(early.contains("No mail is accepted until"), "{early}");

        let Err(MembershipError::InDoubt(later)) =
            step_down(replica, successor, STEP_TIME_MAX).await
        else {
            panic!("there is no other node that could lead");
        };
        let later = later.text();
        assert!(later.starts_with("node 99 was asked to lead"), "{later}");
        assert!(later.contains("alone leads again"), "{later}");
        let proposed = replica.propose(Command::Sweep, Instant::now() + STEP_TIME_MAX);
        proposed.await.unwrap();
        alone.close().await;
    }
}
