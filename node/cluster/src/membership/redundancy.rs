//! How many good copies every message has at least, by the reports of the nodes.
//!
//! A node that does not answer counts for nothing. A node that has not checked its bodies yet, or lacks more than its
//! report names, may lack any. So the result is never too high. Nodes up to level 5 do not check, and count as complete.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::NodeId;
use holdfast_proto::cluster::MemberStatus;

use super::health::{ENTRIES_BEHIND_MAX, last_index, newest};
use super::name_of;
use crate::handle::{Cluster, NodeReport};

/// How often the leader asks for the reports, for its metrics.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The fewest good copies that a message has, apart from damaged ones. `None`: there is no mail.
pub fn copies_min(view: &dyn KvRead, reports: &[NodeReport]) -> Result<Option<u32>, KvError> {
    Ok(has_mail(view)?.then(|| copies_without(reports, None)))
}

fn has_mail(view: &dyn KvRead) -> Result<bool, KvError> {
    Ok(query::total(view)?.messages > 0 || query::finished_total(view)?.content_bytes > 0)
}

fn copies_without(reports: &[NodeReport], without: Option<NodeId>) -> u32 {
    let newest = newest(reports);
    let (mut current, mut voters) = (Vec::new(), Vec::new());
    for NodeReport { member, status, .. } in
        reports.iter().filter(|it| Some(it.member.id) != without)
    {
        let Ok(status) = status else { continue };
        current.extend((last_index(status) + ENTRIES_BEHIND_MAX >= newest).then_some(status));
        voters.extend(member.voter.then_some(status));
    }
    // A node that has the log had every body once. And each message was on a quorum, whichever nodes are behind.
    let all_voters = reports.iter().filter(|report| report.member.voter).count();
    let of_quorum = (all_voters / 2 + 1).saturating_sub(all_voters - voters.len());
    let by_log = current.len() - lacking_together(&current);
    let by_quorum = of_quorum.saturating_sub(lacking_together(&voters));
    u32::try_from(by_log.max(by_quorum)).unwrap_or(u32::MAX)
}

/// How many of the nodes may lack the same body.
fn lacking_together(nodes: &[&MemberStatus]) -> usize {
    let (mut may_lack_any, mut lacking) = (0, BTreeMap::<&[u8], usize>::new());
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
pub fn may_spare(cluster: &Cluster, reports: &[NodeReport], node: NodeId) -> Result<(), String> {
    let (name, view) = (name_of(cluster, node), cluster.view());
    let answers = reports
        .iter()
        .any(|it| it.member.id == node && it.status.is_ok());
    let damaged = query::damaged(&view, None, 1).map_err(|error| error.0)?;
    if let Some((id, _)) = damaged.first().filter(|_| !answers) {
        return Err(format!(
            "{name} does not answer, and may have the only copy of damaged messages such as {id}. Nothing was \
             changed\nfix: bring back {name}, also from a copy of its disk; or bounce the messages that `holdfast \
             status` names (holdfast mail bounce --on-hold ID); then try again"
        ));
    }
    if has_mail(&view).map_err(|error| error.0)? && copies_without(reports, Some(node)) == 0 {
        return Err(format!(
            "{name} may have the last good copy of a message: the other nodes are still checking or fetching their \
             bodies. Nothing was changed\nfix: wait until `holdfast status` calls them ready; then try again"
        ));
    }
    Ok(())
}

/// Keeps the leader's metric up to date.
pub(crate) async fn measure(cluster: Cluster) {
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let mut copies = None;
        if cluster.leader() == Some(cluster.me().id) {
            let reports = cluster.reports().await;
            copies = copies_min(&cluster.view(), &reports).unwrap_or_else(|error| {
                tracing::error!("cannot count the copies of the messages: {}", error.0);
                None
            });
        }
        *cluster.0.copies_min.lock() = copies;
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;
    use holdfast_proto::cluster::LogId;

    use super::*;
    use crate::RaftMember;

    /// A word for each voter: `all`, `silent`, `behind`, `unchecked`, `many`, or the letters of the bodies that it lacks.
    fn reports(nodes: &str) -> Vec<NodeReport> {
        let of = |(id, word): (u64, &str)| {
            let last = Some(LogId {
                index: if word == "behind" { 1 } else { 1_000 },
                ..LogId::default()
            });
            let mut status = MemberStatus {
                last_log: last,
                applied: last,
                bodies_unchecked: word == "unchecked",
                bodies_missing: u64::from(word == "many"),
                ..MemberStatus::default()
            };
            if word.chars().all(|letter| letter.is_ascii_uppercase()) {
                status.missing = word.bytes().map(|letter| vec![letter].into()).collect();
                status.bodies_missing = word.len() as u64;
            }
            let member = RaftMember {
                id: NodeId(id),
                name: String::new(),
                region: String::new(),
                voter: true,
            };
            let status = (word != "silent").then_some(status).ok_or_else(String::new);
            NodeReport {
                member,
                status,
                round_trip: Duration::ZERO,
                answered_at: Timestamp(0),
            }
        };
        (1..).zip(nodes.split(' ')).map(of).collect()
    }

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
            ("all", 1, 0),
        ] {
            let reports = reports(nodes);
            let found = [None, Some(NodeId(1))].map(|it| copies_without(&reports, it));
            assert_eq!(found, [copies, without_the_first], "{nodes}");
        }
    }
}
