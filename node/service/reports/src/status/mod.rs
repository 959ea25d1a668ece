//! The answer to `holdfast status`.

pub mod blocked;
pub mod bounces;
pub mod certificates;
mod copies;
pub(crate) mod health;
pub(crate) mod incidents;
pub(crate) mod nodes;
mod oldest_mail;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::future::BoxFuture;
use holdfast_cluster::membership::{self, Fitness};
use holdfast_cluster::{NodeReport, now};
use holdfast_cluster_proto::MemberStatus;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::readable::count_is;
use holdfast_mail::{NodeId, Timestamp};
use holdfast_operations::mail_search::domains_with_missed_mail;
use holdfast_operations::watch::Surveys;
pub use holdfast_operations::whereabouts::FailedTries;
use holdfast_operations::{Error, Kind};
use holdfast_report_proto as report;

use super::hex;
use crate::faults::cluster::LOG_AHEAD;
use copies::Copies;
use health::{Tolerance, has_unfit_member, health, lacks_room, stall};
use nodes::Consensus;
use oldest_mail::{OldestMail, Queue};

pub use copies::DAMAGED_COUNTED;
pub use health::{Health, Verdict, is_joining, without_region};

/// Domains that are listed: those with the oldest mail.
const DOMAINS_SHOWN: usize = 20;

pub async fn status(cluster: &Cluster, surveys: &Surveys) -> Result<report::StatusReply, Error> {
    Ok(with_health(cluster, surveys).await?.0)
}

/// The status, and the parts of its text `health`.
pub fn with_health<'a>(
    cluster: &'a Cluster,
    surveys: &'a Surveys,
) -> BoxFuture<'a, Result<(report::StatusReply, Health), Error>> {
    Box::pin(async move {
        let reports = cluster.reports_with_tries().await;
        let consensus = Consensus::from_reports(cluster, &reports);
        let Consensus {
            leader,
            quorum,
            stalled,
        } = consensus;
        let nodes = nodes::statuses(cluster, &reports, consensus)?;
        let ledger_now = cluster.ledger_now();
        let view = cluster.view();
        let copies = Copies::count(&view, &reports)?;
        let mut tolerance = Tolerance::judge(&nodes, copies.fewest);
        tolerance.has_unreadable_mail = copies.min() == Some(0);
        let total = query::total(&view)?;
        cluster.note_reports(&reports);
        let service = cluster.service();
        let oldest = cluster.read_long({
            let service = service.clone();
            move |view| OldestMail::read(view, &service, DOMAINS_SHOWN, ledger_now)
        });
        let oldest = oldest.await?;
        let domains = oldest.domains.into_iter();
        let domains = domains.map(|queue| of_domain(&view, &reports, queue, ledger_now));
        let domains = domains.collect::<Result<Vec<_>, _>>()?;
        let missed = cluster.read_long(|view| domains_with_missed_mail(view, DOMAINS_SHOWN));
        let missed = missed.await?.into_iter();
        let finished = query::finished_total(&view)?;
        let mut health = if quorum && stalled {
            stall(&nodes)
        } else {
            health(quorum, &nodes, tolerance)
        };
        health.add_disk_share(&service);
        health.add_missed(finished.missed);
        health.add_concern(copies.attention());
        let mut incidents = incidents::collect(&reports);
        incidents.extend(bounces::refused(&view, ledger_now)?);
        health.add_concern(incidents::attention(&incidents));
        let survey = surveys.recent(cluster).await?;
        let lost = survey.as_ref().map(|it| it.lost).filter(|lost| *lost > 0);
        let lost = lost.map(|lost| {
            let domains = count_is(lost, "domain");
            format!("{domains} no longer protected (holdfast domain list --state unprotected).")
        });
        health.add_concern(lost);
        let rehearsal = query::is_rehearsal(&view)?;
        if rehearsal {
            health = Health::impaired(format!(
                "Rehearsal of a restore: no mail is accepted, and nothing is sent or fetched. {health}"
            ));
        }
        let drill = cluster.drill_under_way()?;
        let drill = drill.map_or_else(String::new, |drill| {
            running_drill(&crate::drill::report(cluster, drill))
        });
        let rotation = query::rotation(&view)?;
        let certificates = certificates::health(rotation.as_ref(), &nodes, holdfast_system::now());
        for sentence in [drill, certificates].iter().filter(|it| !it.is_empty()) {
            health.details.extend([" ", sentence]);
        }
        let mut status = report::StatusReply {
            cluster_id: hex(&cluster.cluster_id()),
            node_id: cluster.me().id.0,
            leader: leader.map_or(0, |node| node.0),
            term: answers(&reports).map(|it| it.term).max().unwrap_or(0),
            log_ahead_ms: nodes::log_ahead_ms(cluster, &nodes),
            quorum,
            nodes_may_fail: tolerance.nodes,
            regions_may_fail: tolerance.regions,
            no_room: lacks_room(&nodes),
            rehearsal,
            stalled,
            incidents,
            copies_min: copies.min(),
            unreadable: copies.unreadable,
            damaged: copies.damaged,
            damaged_messages: copies.damaged_count,
            health: String::new(),
            impaired: matches!(health.verdict, Verdict::Impaired),
            rotation: rotation.as_ref().map(certificates::progress),
            nodes,
            stored_messages: total.messages,
            stored_bytes: total.bytes,
            domains,
            domains_more: oldest.more,
            // A message for two domains counts once.
            waiting_messages: oldest.waiting.min(total.messages),
            bounced: bounced(&reports),
            clients_unknown: clients_unknown(&reports),
            drills: crate::drill::last_of_each(cluster)?,
            placement_safe: tolerance.placement_safe,
            now_ms: now().0,
            level: cluster.level(),
            cannot_punch_holes: !cluster.bodies().store().can_punch_holes(),
            bytes_to_move: cluster.bodies().store().old_bytes(),
            stuck_move: cluster.bodies().stuck_move(),
            protection: survey.map(|survey| report::Protection {
                unprotected: survey.unprotected,
                lost: survey.lost,
                unchecked: survey.unchecked,
                unproven: survey.unproven,
            }),
            finished: Some(finished),
            fates: Some(query::fates(&view)?),
            missed: missed
                .map(|(domain, messages)| report::Missed {
                    domain: domain.to_string(),
                    messages,
                })
                .collect(),
        };
        if (LOG_AHEAD.applies)(&status) {
            health.details += &format!(" The {}.", (LOG_AHEAD.text)(&status));
        }
        status.health = health.to_string();
        Ok((status, health))
    })
}

fn answers(reports: &[NodeReport]) -> impl Iterator<Item = &MemberStatus> {
    reports.iter().flat_map(|report| &report.status)
}

fn of_domain(
    view: &dyn KvRead,
    reports: &[NodeReport],
    queue: Queue,
    now: Timestamp,
) -> Result<report::DomainStatus, KvError> {
    let Queue { oldest, tally, .. } = queue;
    let domain = &queue.domain;
    let counts = query::counts(view, domain)?;
    // No node tries to deliver for a domain that has only mail on hold.
    let (lease, tried) = if oldest.on_hold {
        (None, FailedTries::default())
    } else {
        (
            query::lease(view, domain)?,
            FailedTries::at_domain(reports, domain),
        )
    };
    let mut state = queue.state.brief(&tally, now);
    // The ledger records outages only for customers' primaries. For other servers, use the nodes' failed attempts.
    if queue.state.down().is_none() && tried.failed > 0 {
        let and = if state.is_empty() { "" } else { ", " };
        state = format!("not reached{and}{state}: {}", tried.why);
    }
    let expiring = queue.state.expiring();
    Ok(report::DomainStatus {
        domain: domain.to_string(),
        messages: counts.messages,
        bytes: counts.bytes,
        oldest_ms: oldest.message.at().0,
        lease_node: lease.as_ref().map_or(0, |lease| lease.node.0),
        lease_epoch: lease.map_or(0, |lease| lease.epoch),
        next_try_ms: tried.next_ms,
        last_reply: oldest.last_reply,
        state,
        waiting: tally.queued,
        refused: tally.refused,
        down_since_ms: queue.state.down().map_or(0, |(since, _)| since.0),
        tries: tried.failed,
        expiring: expiring.map_or(0, |it| it.messages),
        expires_ms: expiring.map_or(0, |it| it.first.0),
        expiring_unnotified: expiring.map_or(0, |it| it.unnotified),
    })
}

/// Mail that expired and bounced. The domains with the latest expiry come first.
fn bounced(reports: &[NodeReport]) -> Vec<report::Bounced> {
    let mut by_domain: BTreeMap<&str, report::Bounced> = BTreeMap::new();
    for one in answers(reports).flat_map(|status| &status.bounced) {
        let sum = by_domain.entry(&one.domain).or_default();
        sum.domain.clone_from(&one.domain);
        sum.messages += one.messages;
        sum.last_ms = one.last_ms.max(sum.last_ms);
    }
    let mut list = Vec::from_iter(by_domain.into_values());
    list.sort_by_key(|one| Reverse(one.last_ms));
    list.truncate(DOMAINS_SHOWN);
    list
}

/// The primaries at which XCLIENT or PROXY fails, each with one node's reason.
fn clients_unknown(reports: &[NodeReport]) -> Vec<report::ClientUnknown> {
    let all = answers(reports).flat_map(|status| &status.clients_unknown);
    let by_domain: BTreeMap<&str, &str> = all.map(|one| (&*one.domain, &*one.why)).collect();
    let describe = |(domain, why): (&str, &str)| report::ClientUnknown {
        domain: domain.to_owned(),
        why: why.to_owned(),
    };
    by_domain.into_iter().map(describe).collect()
}

/// Says that a drill is running, because its failures look like real ones.
fn running_drill(drill: &report::Drill) -> String {
    format!(
        "A drill is running, {}: failures may be part of it (holdfast drill stop ends it).",
        crate::drill::failure(drill)
    )
}

/// What would follow if `node` left. An error says why the leader would refuse to remove the node.
pub async fn preview_removal(
    cluster: &Cluster,
    surveys: &Surveys,
    node: NodeId,
) -> Result<String, Error> {
    membership::may_go(cluster, node)
        .await
        .map_err(|why| Error::advised(Kind::Conflict, why))?;
    let mut nodes = status(cluster, surveys).await?.nodes;
    nodes.retain(|other| other.id != node.0);
    for (report, fitness) in Fitness::without(&cluster.reports().await, node) {
        if let Some(other) = nodes.iter_mut().find(|it| it.id == report.member.id.0) {
            other.spare = fitness.is_spare();
        }
    }
    let tolerance = Tolerance::judge(&nodes, None);
    Ok(format!(
        "Without this node, the cluster {}",
        tolerance.says(has_unfit_member(&nodes))
    ))
}

/// Says whether the data of a node that has left may be deleted. That node may have the last copy of some mail while
/// another node is down or behind.
pub async fn advice_after_removal(cluster: &Cluster, node: NodeId) -> String {
    let reports = cluster.reports().await;
    let is_all_readable =
        Copies::count(&cluster.view(), &reports).is_ok_and(|it| it.min() != Some(0));
    if is_all_readable && membership::others_have_all(&reports, node) {
        "left; the other nodes hold all mail, and its data directory may be deleted".to_owned()
    } else {
        "left; keep its data directory until `holdfast status` says that all other nodes answer and have \
                  caught up: it may hold the last copy of some mail"
            .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_mail::Domain;

    use super::*;

    #[test]
    fn a_domains_tries_are_those_of_all_nodes() {
        let raft = |id: u64| holdfast_cluster::RaftMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: String::new(),
            voter: true,
        };
        let report = |id: u64, tries: u32, at_ms: u64, why: &str| {
            let one = holdfast_cluster_proto::Try {
                domain: "example.org".into(),
                at_ms,
                tries,
                why: why.into(),
            };
            let status = MemberStatus {
                tries: vec![one],
                ..Default::default()
            };
            NodeReport {
                member: raft(id),
                status: Ok(status),
                links: None,
                round_trip: Duration::ZERO,
                answered_at: Timestamp(0),
            }
        };
        let soon = now().plus(Duration::from_secs(60)).0;
        let reports = [
            report(1, 3, soon + 5, "timed out"),
            report(2, 9, soon, "connection refused"),
            // The node is delivering.
            report(3, 0, 1, ""),
        ];
        let tried = FailedTries::at_domain(&reports, &Domain::parse("example.org").unwrap());
        assert_eq!((tried.failed, tried.next_ms), (12, soon));
        assert_eq!(tried.why, "connection refused");
        let other = Domain::parse("other.example").unwrap();
        assert_eq!(
            FailedTries::at_domain(&reports, &other),
            FailedTries::default()
        );
    }

    #[test]
    fn a_running_drill_is_named_with_its_nodes() {
        let drill = |nodes: &[&str]| report::Drill {
            kind: "node-loss".into(),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            ..report::Drill::default()
        };
        let text = running_drill(&drill(&["n2", "n3"]));
        assert!(
            text.starts_with("A drill is running, node-loss of n2, n3: "),
            "{text}"
        );
        assert!(running_drill(&drill(&[])).starts_with("A drill is running, node-loss: "));
    }
}
