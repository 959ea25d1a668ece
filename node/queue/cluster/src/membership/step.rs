//! Membership changes and leadership transfers, which only the leader can do. Any node can request one: it finds the
//! leader and asks again until the step is done or refused, or its outcome stays unknown.

use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::{Advised, NodeId, own_sentences};
use tokio::time::{Instant, timeout_at};

use super::leadership::hand_over_here;
use super::promotion::promote_here;
use super::removal::remove_here;
use super::replace::replace_here;
use super::{MembershipError, voters};
use crate::handle::Replica;

/// How long the leader may still work on a step after the time for it is over. The leader's own time-outs should expire
/// first, because their errors say more.
const LATE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Promote(NodeId),
    Remove(NodeId),
    /// Transfers leadership to that node, or to the most up-to-date voter.
    HandOver(Option<NodeId>),
    Replace {
        dead: NodeId,
        new: NodeId,
    },
}

pub(crate) enum NotDone {
    Refused(Advised),
    AskLeader(Option<u64>),
    /// No request was sent.
    NotAsked(String),
    /// The step may have begun, and can be requested again.
    NoAnswer(String),
    /// The step has begun, and must not be requested again.
    InDoubt(Advised),
}

impl NotDone {
    pub(super) fn refused(why: impl Into<Advised>) -> Self {
        Self::Refused(why.into())
    }
}

impl From<MembershipError> for NotDone {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::InDoubt(why) => Self::InDoubt(why),
            MembershipError::Refused(why) => Self::Refused(why),
            other => Self::refused(other.to_string()),
        }
    }
}

pub(crate) fn must_lead(replica: &Replica) -> Result<(), NotDone> {
    match replica.leader() {
        Some(leader) if leader == replica.me().id => Ok(()),
        leader => Err(NotDone::AskLeader(leader.map(|node| node.0))),
    }
}

/// Does a step on the leader, and looks for the leader until `limit` is over. `others` are the nodes to ask while no
/// leader is known.
pub(crate) async fn at_leader(
    replica: &Replica,
    step: Step,
    others: Vec<u64>,
    limit: Duration,
) -> Result<(), MembershipError> {
    let deadline = Instant::now() + limit;
    let mut round_robin = 0;
    let mut next = replica.leader().map(|node| node.0);
    // A node got the request and did not report the result.
    let mut in_doubt = false;
    loop {
        let target = next.unwrap_or_else(|| {
            round_robin += 1;
            others
                .get(round_robin % others.len().max(1))
                .copied()
                .unwrap_or(replica.me().id.0)
        });
        let attempt = async {
            if target != replica.me().id.0 {
                return ask(replica, step, target).await;
            }
            match step {
                Step::Promote(node) => promote_here(replica, node).await,
                Step::Remove(node) => remove_here(replica, node).await,
                Step::HandOver(to) => hand_over_here(replica, to).await,
                Step::Replace { dead, new } => replace_here(replica, dead, new).await,
            }
        };
        // Without a quorum, openraft waits for ever.
        let outcome = timeout_at(deadline + LATE_MAX, attempt).await;
        let outcome = outcome.unwrap_or_else(|_| {
            let why = "no quorum of the voters has confirmed the change in time";
            Err(NotDone::NoAnswer(why.to_owned()))
        });
        let why = match outcome {
            Ok(()) => return Ok(()),
            Err(NotDone::Refused(_)) if in_doubt && is_removed(replica, step) => return Ok(()),
            Err(NotDone::Refused(why)) => return Err(MembershipError::Refused(why)),
            Err(NotDone::InDoubt(why)) => return Err(MembershipError::InDoubt(why)),
            Err(NotDone::AskLeader(leader)) => {
                next = leader;
                "no node leads".to_owned()
            }
            Err(NotDone::NotAsked(why)) => {
                next = None;
                why
            }
            Err(NotDone::NoAnswer(why)) => {
                next = None;
                in_doubt = true;
                why
            }
        };
        if Instant::now() >= deadline && in_doubt {
            return Err(MembershipError::InDoubt(Advised::new(
                format!("{why}; it may still be done, and nothing is lost"),
                "look at `holdfast cluster status` before trying again",
            )));
        }
        if Instant::now() >= deadline {
            return Err(MembershipError::refused(format!(
                "{why}; nothing was changed, try again when the cluster has a leader"
            )));
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// Whether the step was a removal that is already done.
fn is_removed(replica: &Replica, step: Step) -> bool {
    let known = |node| replica.members().iter().any(|member| member.id == node);
    matches!(step, Step::Remove(node) if !known(node) && !voters(replica).contains(&node.0))
}

async fn ask(replica: &Replica, step: Step, target: u64) -> Result<(), NotDone> {
    let no_address = || NotDone::NotAsked(format!("the address of node {target} is not known"));
    let mut client = replica.0.peers.members(target).ok_or_else(no_address)?;
    let envelope = replica.0.peers.envelope(target);
    let reply = match step {
        Step::Promote(NodeId(node_id)) => {
            let request = wire::PromoteRequest { envelope, node_id };
            client.promote(request).await
        }
        Step::Remove(NodeId(node_id)) => {
            client.leave(wire::LeaveRequest { envelope, node_id }).await
        }
        Step::HandOver(to) => {
            let node_id = to.map_or(0, |node| node.0);
            let request = wire::LeaveRequest { envelope, node_id };
            client.hand_over(request).await
        }
        Step::Replace { dead, new } => {
            let request = wire::ReplaceRequest {
                envelope,
                dead: dead.0,
                new: new.0,
            };
            client.replace(request).await
        }
    };
    match reply.map(tonic::Response::into_inner) {
        Ok(reply) => outcome(reply),
        Err(status) if status.code() == tonic::Code::PermissionDenied => {
            Err(NotDone::Refused(own_sentences::advised(status.message())))
        }
        Err(status) => Err(NotDone::NoAnswer(format!(
            "node {target}: {}",
            status.message()
        ))),
    }
}

fn outcome(reply: wire::MembershipReply) -> Result<(), NotDone> {
    let leader = (reply.leader != 0).then_some(reply.leader);
    match (reply.not_leader, reply.in_doubt) {
        (true, true) => Err(NotDone::NoAnswer(reply.refused)),
        (true, false) => Err(NotDone::AskLeader(leader)),
        (false, _) if reply.refused.is_empty() => Ok(()),
        (false, true) => Err(NotDone::InDoubt(own_sentences::advised(&reply.refused))),
        (false, false) => Err(NotDone::Refused(own_sentences::advised(&reply.refused))),
    }
}

/// The answer to another node that requested a step.
pub(crate) fn reply(outcome: Result<(), NotDone>) -> wire::MembershipReply {
    let mut reply = wire::MembershipReply::default();
    match outcome {
        Ok(()) => {}
        Err(NotDone::Refused(why)) => reply.refused = why.text(),
        Err(NotDone::AskLeader(leader)) => {
            reply.not_leader = true;
            reply.leader = leader.unwrap_or(0);
        }
        Err(NotDone::InDoubt(why)) => {
            reply.refused = why.text();
            reply.in_doubt = true;
        }
        Err(NotDone::NotAsked(_)) => reply.not_leader = true,
        Err(NotDone::NoAnswer(why)) => {
            reply.refused = why;
            reply.not_leader = true;
            reply.in_doubt = true;
        }
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise an operator would read that nothing was changed.
    #[test]
    fn a_step_that_the_leader_could_not_finish_is_in_doubt_on_the_node_that_requested_it() {
        let requested = |here| outcome(reply(Err(here)));
        let why = || "the leader changed".to_owned();
        let unfinished = requested(NotDone::NoAnswer(why()));
        assert!(matches!(unfinished, Err(NotDone::NoAnswer(reported)) if reported == why()));
        let why = || Advised::new(why(), "try again");
        let begun = requested(NotDone::InDoubt(why()));
        assert!(matches!(begun, Err(NotDone::InDoubt(reported)) if reported == why()));
        let refused = requested(NotDone::Refused(why()));
        assert!(matches!(refused, Err(NotDone::Refused(reported)) if reported == why()));
        let elsewhere = requested(NotDone::AskLeader(Some(3)));
        assert!(matches!(elsewhere, Err(NotDone::AskLeader(Some(3)))));
        assert!(outcome(reply(Ok(()))).is_ok());
    }
}
