//! Takes a node out of service if the cluster can do without it, and puts it back.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::membership::{self, Fitness, Unfit};
use holdfast_cluster::{Duties, NodeReport};
use holdfast_context::Cluster;
use holdfast_ledger::Command;
use holdfast_mail::readable::count;
use holdfast_mail::{Advised, NodeId, mutant};
use tokio::time::{Instant, sleep};

use crate::audit::{commit, deadline};
use crate::readiness::inbound;
use crate::{Error, Kind, Person};

pub const POLL_EVERY: Duration = Duration::from_millis(250);

/// How long this node may take to apply what the cluster has committed.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);

const STOP_WITHOUT_A_SPARE: &str = "stop the node without a drain: systemctl stop 'holdfast*.socket' holdfast.service. \
     Its mail stays on its disk, and senders try again later. Or grow to three nodes first (holdfast cluster invite)";

/// Says what [`set`] would do, or fails as it would.
pub fn dry_run(
    cluster: &Cluster,
    node: NodeId,
    drained: bool,
) -> BoxFuture<'_, Result<String, Error>> {
    Box::pin(async move {
        let name = name_of(cluster, node);
        let is_drained = cluster.drained_since(node).is_some();
        Ok(match (drained, is_drained) {
            (true, _) => {
                may_begin(cluster, node)?;
                let (reports, unreachable) = tokio::join!(
                    cluster.fresh_reports(Some(node)),
                    inbound::unreachable_now(cluster, node)
                );
                would_drain(cluster, node, &reports, &unreachable)?
            }
            (false, false) => format!("{name} is not drained"),
            (false, true) => format!("{name} would accept mail again, and its share of the work"),
        })
    })
}

/// Drains or undrains the node. A drained node then hands over its work, which [`progress`] follows.
pub fn set<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    node: NodeId,
    drained: bool,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        // A node that has just started may not know the last drain.
        let is_newest = mutant("undrain-trusts-old-state") || cluster.read_barrier().await;
        dry_run(cluster, node, drained).await?;
        let is_done = || cluster.drained_since(node).is_some() == drained;
        if is_newest && is_done() {
            return Ok(());
        }
        if cluster.is_cut_off() {
            let why = "this node has a bad network link to the leader, and can change nothing";
            let fix = "repeat this at a node that `holdfast status` does not call cut off";
            return Err(Error::conflict(why).operator_fix(fix));
        }
        // The ledger's own sentence has only the node's id.
        let verb = if drained { "drained" } else { "undrained" };
        let says = format!("{verb} node {}", name_of(cluster, node));
        let command = person.says(says, Command::SetDrained { node, drained });
        commit(cluster, command, deadline()).await?;
        // The entry is committed. This node applies it a moment later.
        let until = Instant::now() + APPLY_TIME_MAX;
        while !is_done() && Instant::now() < until {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    })
}

fn name_of(cluster: &Cluster, node: NodeId) -> String {
    let member = cluster.members().into_iter().find(|it| it.id == node);
    member.map_or_else(|| node.to_string(), |it| it.name)
}

fn conflict(why: Advised) -> Error {
    Error::advised(Kind::Conflict, why)
}

/// As [`dry_run`], by the nodes' last self-tests. This is for a page, which must not wait for new ones.
pub async fn preview(cluster: &Cluster, node: NodeId) -> Result<String, Error> {
    may_begin(cluster, node)?;
    would_drain(cluster, node, &cluster.reports().await, &[])
}

/// Checks again that the cluster can do without a node that has handed over its work, which can take minutes.
pub async fn confirm(cluster: &Cluster, node: NodeId) -> Result<(), Error> {
    dry_run(cluster, node, true)
        .await
        .map(drop)
        .map_err(|error| {
            let name = name_of(cluster, node);
            let why = format!(
                "{name} is drained, but do not stop it now. {}",
                error.brief()
            );
            Error { why, ..error }
        })
}

/// Checks for a running drill. This comes first: the check of the quorum would advise to bring back a node that only
/// simulates its failure.
fn may_begin(cluster: &Cluster, node: NodeId) -> Result<(), Error> {
    match cluster.drained_since(node) {
        Some(_) => Ok(()),
        None => cluster.members_may_leave().map_err(conflict),
    }
}

/// What draining the node would do. An error says why the cluster cannot do without it.
fn would_drain(
    cluster: &Cluster,
    node: NodeId,
    reports: &[NodeReport],
    unreachable: &[NodeId],
) -> Result<String, Error> {
    let name = name_of(cluster, node);
    let judged: Vec<_> = Fitness::without(reports, node).collect();
    let own = judged.iter().find(|(report, _)| report.member.id == node);
    let own = own.map(|(_, fitness)| fitness);
    let members: Vec<MemberState> = judged
        .iter()
        .map(|(report, fitness)| MemberState {
            id: report.member.id,
            name: report.member.name.clone(),
            voter: report.member.voter,
            fault: own
                .map_or(fitness.fault(), |own| fitness.fault_in_place_of(own))
                .cloned(),
            drained: cluster.drained_since(report.member.id).is_some(),
        })
        .collect();
    let left = may_stop(&members, node).map_err(|refusal| Error {
        why: format!("{}. Nothing was changed", refusal.why),
        brief: Some(refusal.why.clone()),
        ..conflict(refusal)
    })?;
    // Check that the other nodes have all mail. For a node that does not answer, stopping it takes no copy away.
    if own.is_some_and(Fitness::answers) {
        membership::may_spare(cluster, reports, node).map_err(conflict)?;
    }
    // This check comes last, because its advice is safe only if the others have passed.
    let accepting = cluster.note_reports(reports).into_iter().map(|it| it.id);
    let accepting = Vec::from_iter(accepting.filter(|it| !unreachable.contains(it)));
    may_close_port(&members, &accepting, node, &name)?;
    Ok(if cluster.drained_since(node).is_some() {
        format!("{name} is drained already")
    } else {
        format!(
            "{name} can be drained and stopped: {left} of {} voters go on without it",
            voters(&members).count()
        )
    })
}

/// Refuses to drain the last node that accepts mail from senders. The nodes check each other's port 25, and a firewall
/// between them makes that a false alarm. So the advice has a way on.
fn may_close_port(
    members: &[MemberState],
    accepting: &[NodeId],
    node: NodeId,
    name: &str,
) -> Result<(), Error> {
    if accepting != [node] {
        return Ok(());
    }
    let others = members.iter().filter(|it| it.id != node);
    let why = format!(
        "no other node accepts mail from senders ({}), so without {name} the cluster would accept none",
        Vec::from_iter(others.map(|it| it.name.as_str())).join(", ")
    );
    let fix = format!(
        "see in `holdfast doctor --cluster` why the other nodes accept no mail, and fix that first. If senders do \
         reach them, and only the nodes cannot connect to each other's port 25, {name} is safe to stop without a \
         drain: systemctl stop 'holdfast*.socket' holdfast.service"
    );
    Err(Error::conflict(why).unchanged().operator_fix(fix))
}

/// The text of the next step, and whether the drained node has finished all its work.
pub async fn progress(cluster: &Cluster, node: NodeId) -> Result<(String, bool), Error> {
    let name = name_of(cluster, node);
    let duties = cluster.duties(node).await?;
    if cluster.drained_since(node).is_none() {
        return Err(Error::conflict(format!(
            "{name} was undrained in the meantime"
        )));
    }
    if !duties.is_free() {
        return Ok((waiting(&duties), false));
    }
    let silent = match duties.served {
        Some(_) => "",
        None => " (it does not answer)",
    };
    Ok((format!("{name} has no work any more{silent}"), true))
}

fn waiting(duties: &Duties) -> String {
    let mut left = Vec::new();
    if duties.unaware {
        left.push("to learn of it".to_owned());
    }
    if duties.leads {
        left.push("to hand over leadership".to_owned());
    }
    match duties.served {
        None => left.push("until its leases have expired, because it does not answer".to_owned()),
        Some(0) => {}
        Some(1) => left.push("for 1 connection to end".to_owned()),
        Some(count) => left.push(format!("for {count} connections to end")),
    }
    match duties.leases {
        0 => {}
        1 => left.push("to finish delivering for 1 domain".to_owned()),
        count => left.push(format!("to finish delivering for {count} domains")),
    }
    if duties.sends_bounces {
        left.push("to hand over the sending of DSNs".to_owned());
    }
    format!("waiting {}", left.join(", "))
}

/// A member, as far as it matters to the quorum.
#[derive(Clone, Debug)]
struct MemberState {
    id: NodeId,
    name: String,
    voter: bool,
    /// Why this member cannot take over from the node that stops.
    fault: Option<Unfit>,
    drained: bool,
}

fn voters(members: &[MemberState]) -> impl Iterator<Item = &MemberState> {
    members.iter().filter(|member| member.voter)
}

/// How many voters are left when `node` is stopped, along with the nodes that are drained already. An error says why
/// the cluster would stop, and what to do first.
fn may_stop(members: &[MemberState], node: NodeId) -> Result<usize, Advised> {
    let all = voters(members).count();
    let quorum = all / 2 + 1;
    let others = || voters(members).filter(|other| other.id != node);
    let left = others().filter(|other| other.fault.is_none() && !other.drained);
    let left = left.count();
    let is_voter = voters(members).any(|voter| voter.id == node);
    if left >= quorum || !is_voter {
        return Ok(left);
    }
    let (mut why, mut first) = (Vec::new(), Vec::new());
    for other in others() {
        let name = &other.name;
        if let Some(fault) = &other.fault {
            why.push(format!("{name} {fault}"));
            first.push(fault.fix(name));
        } else if other.drained {
            why.push(format!("{name} is drained"));
            first.push(format!("undrain {name} (holdfast node undrain {name})"));
        }
    }
    let mut fix = format!("{} first, and then try again", first.join(", or "));
    if all < 3 {
        why.insert(0, format!("the cluster has {}", count(all as u64, "voter")));
        fix = STOP_WITHOUT_A_SPARE.to_owned();
    }
    let why = format!(
        "{}: with this node stopped too, {left} of {all} voters would be left, and {quorum} are needed to accept \
         mail",
        why.join(", and ")
    );
    Err(Advised::new(why, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, answers: bool, drained: bool) -> MemberState {
        MemberState {
            id: NodeId(id),
            name: format!("n{id}"),
            voter: true,
            fault: (!answers).then(|| Unfit::Silent("no answer".into())),
            drained,
        }
    }

    #[test]
    fn a_node_is_drained_only_where_the_others_are_a_quorum_without_it() {
        let well = [1, 2, 3].map(|id| member(id, true, false));
        assert_eq!(may_stop(&well, NodeId(2)), Ok(2));

        let down = [1, 2, 3].map(|id| member(id, id != 3, false));
        let why = may_stop(&down, NodeId(2)).unwrap_err().text();
        assert!(why.contains("n3 does not answer"), "{why}");
        assert!(
            why.contains("1 of 3 voters would be left, and 2 are needed"),
            "{why}"
        );
        assert!(why.contains("\nfix: bring back n3 first"), "{why}");
        // The node that is down may itself be drained.
        assert_eq!(may_stop(&down, NodeId(3)), Ok(2));

        let drained = [1, 2, 3].map(|id| member(id, true, id == 1));
        let why = may_stop(&drained, NodeId(2)).unwrap_err().text();
        assert!(why.contains("n1 is drained"), "{why}");
        assert!(why.contains("holdfast node undrain"), "{why}");
        // The command may be typed again.
        assert_eq!(may_stop(&drained, NodeId(1)), Ok(2));

        let mut full = well;
        full[2].fault = Some(Unfit::Full);
        let why = may_stop(&full, NodeId(2)).unwrap_err().text();
        assert!(why.contains("\nfix: free disk space on n3 first"), "{why}");

        let two = [member(1, true, false), member(2, true, false)];
        let why = may_stop(&two, NodeId(1)).unwrap_err().text();
        assert!(
            why.contains("\nfix: stop the node without a drain"),
            "{why}"
        );
    }

    #[test]
    fn a_learner_counts_in_no_quorum() {
        let mut members = [1, 2, 3, 4].map(|id| member(id, true, false));
        members[3].voter = false;
        assert_eq!(may_stop(&members, NodeId(4)), Ok(3));
        members[2].fault = Some(Unfit::Behind);
        assert!(
            may_stop(&members, NodeId(1)).is_err(),
            "the learner does not vote"
        );
    }

    #[test]
    fn what_is_waited_for_is_said_in_words() {
        let duties = Duties {
            leads: true,
            leases: 2,
            served: Some(1),
            ..Duties::default()
        };
        assert!(!duties.is_free());
        assert_eq!(
            waiting(&duties),
            "waiting to hand over leadership, for 1 connection to end, to finish delivering for 2 domains"
        );
        let gone = Duties {
            served: None,
            leases: 1,
            ..Duties::default()
        };
        assert_eq!(
            waiting(&gone),
            "waiting until its leases have expired, because it does not answer, to finish delivering for 1 domain"
        );
        assert!(Duties { leases: 0, ..gone }.is_free());
    }

    #[test]
    fn the_last_node_that_accepts_mail_is_not_drained_but_the_advice_has_a_way_on() {
        let members = [1, 2, 3].map(|id| member(id, true, false));
        let drain_n1 = |accepting: &[NodeId]| may_close_port(&members, accepting, NodeId(1), "n1");
        assert!(drain_n1(&[NodeId(1), NodeId(3)]).is_ok());
        // A node that accepts no mail itself takes nothing away from senders.
        assert!(drain_n1(&[]).is_ok());
        let text = drain_n1(&[NodeId(1)]).unwrap_err().for_operators().text();
        assert!(text.contains("from senders (n2, n3)"), "{text}");
        assert!(
            text.contains("n1 is safe to stop without a drain"),
            "{text}"
        );
    }
}
