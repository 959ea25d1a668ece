//! A lower bound for the number of good copies of every message, from the reports of the nodes.
//!
//! A node that is not current counts only as a part of the quorum. A node that has not checked its bodies yet, or lacks
//! more than its report names, may lack any body. So the result is never too high.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster_proto::MemberStatus;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Advised, NodeId};

use super::health::{Fitness, has_nearly_all_entries, newest};
use super::{blocked, name_of};
use crate::upkeep::comparison;
use crate::{NodeReport, Replica};

/// How often the leader asks for the reports, for its metrics.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The fewest good copies that a message has, apart from damaged ones. `None`: there is no mail.
pub fn copies_min(view: &dyn KvRead, reports: &[NodeReport]) -> Result<Option<u32>, KvError> {
    Ok(has_mail(view)?.then(|| copies_without(reports, None)))
}

fn has_mail(view: &dyn KvRead) -> Result<bool, KvError> {
    Ok(query::total(view)?.messages > 0 || query::finished_total(view)?.content_bytes > 0)
}

/// The nodes other than `without` that have had every body, apart from those in transit.
fn caught_up_nodes(reports: &[NodeReport], without: Option<NodeId>) -> Vec<&MemberStatus> {
    let newest = newest(reports);
    Fitness::of_all(reports)
        .filter(|(report, fitness)| fitness.is_current() && Some(report.member.id) != without)
        .filter_map(|(report, _)| report.status.as_ref().ok())
        .filter(|status| has_nearly_all_entries(status, newest))
        .collect()
}

fn copies_without(reports: &[NodeReport], without: Option<NodeId>) -> u32 {
    let current = caught_up_nodes(reports, without);
    let voters: Vec<&MemberStatus> = reports
        .iter()
        .filter(|it| it.member.voter && Some(it.member.id) != without)
        .filter_map(|it| it.status.as_ref().ok())
        .collect();
    // A node that has caught up had every body once. And each message was on a quorum, whichever nodes are behind.
    let all_voters = reports.iter().filter(|report| report.member.voter).count();
    let of_quorum = (all_voters / 2 + 1).saturating_sub(all_voters - voters.len());
    let by_log = current.len() - lacking_together(&current);
    let by_quorum = of_quorum.saturating_sub(lacking_together(&voters));
    u32::try_from(by_log.max(by_quorum)).unwrap_or(u32::MAX)
}

/// How many of the nodes may lack the same body.
fn lacking_together(nodes: &[&MemberStatus]) -> usize {
    let mut may_lack_any = 0;
    let mut lacking = BTreeMap::<&[u8], usize>::new();
    for node in nodes {
        if node.bodies_unchecked || node.bodies_missing > node.missing.len() as u64 {
            may_lack_any += 1;
            continue;
        }
        for id in &node.missing {
            *lacking.entry(id).or_default() += 1;
        }
    }
    may_lack_any + lacking.into_values().max().unwrap_or(0)
}

/// Checks that the other nodes have every message. An error says why not, and what to do first.
pub fn may_spare(replica: &Replica, reports: &[NodeReport], node: NodeId) -> Result<(), Advised> {
    let name = name_of(replica, node);
    let view = replica.view();
    let answers = reports
        .iter()
        .any(|it| it.member.id == node && it.status.is_ok());
    let damaged = query::damaged(&view, None, 1).map_err(|error| error.0)?;
    if let Some((id, _)) = damaged.first().filter(|_| !answers) {
        return Err(Advised::new(
            format!(
                "{name} does not answer, and may have the only copy of damaged messages such as {id}. Nothing was \
                 changed"
            ),
            format!(
                "bring back {name}, also from a copy of its disk; or bounce the messages that `holdfast status` names \
                 (holdfast mail bounce --on-hold ID); then try again"
            ),
        ));
    }
    if has_mail(&view).map_err(|error| error.0)? && copies_without(reports, Some(node)) == 0 {
        return Err(Advised::new(
            format!(
                "{name} may have the last good copy of a message: the other nodes are still checking or fetching \
                 their stored messages. Nothing was changed"
            ),
            "wait until `holdfast status` calls them ready; then try again",
        ));
    }
    Ok(())
}

/// Whether there are other nodes, and each of them has every message.
pub fn others_have_all(reports: &[NodeReport], node: NodeId) -> bool {
    let others = reports.iter().filter(|it| it.member.id != node).count();
    let current = caught_up_nodes(reports, Some(node));
    others > 0 && current.len() == others && lacking_together(&current) == 0
}

/// What the leader has found in the reports of all nodes, some seconds ago.
#[derive(Clone, Debug, Default)]
pub struct Census {
    /// The fewest good copies of a message. `None`: there is no mail.
    pub copies_min: Option<u32>,
    /// The voters that answer, are current, have room and talk with each other.
    pub voters_healthy: usize,
    /// The name of each member, and the number of servers that take no mail from it.
    pub blocked: Vec<(String, usize)>,
    /// The name of each member, and whether its state differs from that of most others.
    pub differing: Vec<(String, bool)>,
}

impl Census {
    fn take(view: &dyn KvRead, reports: &[NodeReport]) -> Result<Self, KvError> {
        let blocked = blocked(view, reports)?;
        let of_member = |NodeReport { member, .. }: &NodeReport| {
            let servers = blocked.iter().filter(|it| it.node == member.id.0);
            (member.name.clone(), servers.count())
        };
        let differences = comparison::differences(reports);
        let differs = |NodeReport { member, .. }: &NodeReport| {
            (
                member.name.clone(),
                differences.iter().any(|it| it.node == member.id.0),
            )
        };
        let healthy =
            Fitness::of_all(reports).filter(|(report, it)| report.member.voter && it.is_spare());
        Ok(Self {
            copies_min: copies_min(view, reports)?,
            voters_healthy: healthy.count(),
            blocked: reports.iter().map(of_member).collect(),
            differing: reports.iter().map(differs).collect(),
        })
    }
}

/// Keeps the leader's metrics up to date.
pub(crate) async fn measure(replica: Replica) {
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let mut census = None;
        if replica.is_leader() {
            let reports = replica.reports().await;
            census = Census::take(&replica.view(), &reports)
                .inspect_err(|error| {
                    tracing::error!("cannot judge the nodes' reports: {}", error.0)
                })
                .ok();
        }
        *replica.0.leading.census.lock() = census;
    }
}

#[cfg(test)]
mod tests {
    use super::super::health::tests::reports;
    use super::*;

    #[test]
    fn copies_are_counted_for_the_message_that_has_the_fewest() {
        for (nodes, copies, without_the_first) in [
            ("all all all", 3, 2),
            ("all all silent", 2, 1),
            ("all A B", 2, 1),
            ("all AB B", 1, 0),
            ("A A A", 0, 0),
            ("all many B", 1, 0),
            ("all unchecked all", 2, 1),
            ("all A silent", 1, 0),
            ("all A behind", 1, 0),
            ("all behind behind", 2, 1),
            ("all all behind behind silent", 2, 1),
            ("all all full", 2, 1),
            ("all all just-full", 2, 1),
            ("all A busy", 1, 0),
            ("low low low", 3, 2),
            ("all", 1, 0),
        ] {
            let reports = reports(nodes);
            let found = [None, Some(NodeId(1))].map(|it| copies_without(&reports, it));
            assert_eq!(found, [copies, without_the_first], "{nodes}");
        }
    }
}
