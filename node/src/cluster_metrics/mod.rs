//! The metrics that alerts depend on. They are read from the cluster at each scrape.
//!
//! Label cardinality is bounded, because there may be any number of domains. So only the first domains with a
//! problem have a label. `holdfast events` has the others.

mod copies;
mod domains;
mod fates;
mod links;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use holdfast_cluster::Measurements;
use holdfast_context::Cluster;
use holdfast_ledger::members::drill::{Drill, DrillVerdict, drills};
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_net::authority;
use holdfast_net::tls::WebServer;
use holdfast_operations::domains::state::backlog;
use holdfast_operations::drill::plan;
use holdfast_operations::watch::Surveys;
use holdfast_storage::View;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use fates::Fates;

/// Domains that get a label in one metric. More would not help an operator.
const LABELLED_MAX: usize = 20;

pub(crate) struct ClusterMetrics {
    pub(crate) cluster: Cluster,
    /// SMTP uses the same certificate.
    pub(crate) web: Arc<ArcSwap<WebServer>>,
    pub(crate) surveys: Arc<Surveys>,
}

impl fmt::Debug for ClusterMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterMetrics")
    }
}

impl Collector for ClusterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let measured = self.cluster.measure();
        let mut page = Page(&mut encoder);
        page.labelled(
            "build_info",
            "1, with this node's version",
            "version",
            [(env!("CARGO_PKG_VERSION").to_owned(), 1.0)],
        )?;
        page.consensus(&self.cluster, &measured)?;
        page.copies(&self.cluster, &measured)?;
        page.links(&self.cluster, &measured)?;
        page.gauge(
            "disk_free_bytes",
            "Free bytes of the data directory's disk",
            measured.disk_free_bytes as f64,
        )?;
        page.gauge(
            "disk_total_bytes",
            "Size of the data directory's disk",
            measured.disk_total_bytes as f64,
        )?;
        page.gauge(
            "disk_low",
            "1 while new mail is rejected because less disk space is free than limits.disk_free_min_bytes",
            f64::from(self.cluster.disk_low()),
        )?;
        page.labelled(
            "clock_ahead_seconds",
            "How far a node's clock is ahead of the leader's. Only the leader has this metric",
            "node",
            measured
                .clocks_ahead
                .iter()
                .map(|(node, ahead)| (node.to_string(), *ahead as f64 / 1000.0)),
        )?;
        let uses = [
            ("smtp", self.web.load().expires()),
            ("cluster", authority::expires(&measured.certificate).ok()),
            (
                "cluster_ca",
                // During a rotation there are two. The one that expires first counts.
                measured
                    .authorities
                    .iter()
                    .filter_map(|authority| authority::expires(authority).ok())
                    .min(),
            ),
        ];
        page.labelled(
            "certificate_expiry_timestamp_seconds",
            "When a certificate expires, in Unix time",
            "use",
            uses.into_iter()
                .filter_map(|(name, at)| Some((name.to_owned(), at? as f64))),
        )?;
        let view = self.cluster.view();
        let read = drills(&view).and_then(|drills| {
            let fates = Fates::read(&view, self.cluster.ledger_now())?;
            Ok((
                drills,
                Queue::read(&view, self.cluster.ledger_now())?,
                fates,
                query::queued_notices(&view)?,
            ))
        });
        match read {
            Ok((drills, queue, fates, notices)) => {
                page.domains(self.surveys.last().as_deref(), &queue.longest)?;
                let at_risk = self.surveys.last().and_then(|it| it.oldest_at_risk);
                page.gauge(
                    "held_at_risk_oldest_seconds",
                    "Age of the oldest queued message, except those that a working primary defers and that raise no alarm",
                    at_risk.map_or(0.0, |at| self.cluster.ledger_now().since(at).as_secs_f64()),
                )?;
                page.gauge(
                    "notices_queued",
                    "Notices of events that their mailbox or webhook has not accepted yet",
                    notices as f64,
                )?;
                page.fates(&fates)?;
                page.maintenance(&self.cluster, &drills)?;
                page.bounced(&self.cluster)?;
                page.queue(&queue)
            }
            Err(error) => {
                tracing::error!(
                    "cannot count queued mail and drills for the metrics: {}",
                    error.0
                );
                Err(fmt::Error)
            }
        }
    }
}

/// The last completed drill of each kind, by the kind's name, and whether it has passed. A drill that was stopped, or
/// whose coordinator was lost, does not count.
fn last_of_each(drills: &[Drill]) -> BTreeMap<&'static str, (&Drill, bool)> {
    let ended = drills.iter().filter_map(|drill| {
        let passed = match drill.report.as_ref()?.verdict() {
            DrillVerdict::Passed => true,
            DrillVerdict::Failed => false,
            DrillVerdict::Stopped | DrillVerdict::Unknown | DrillVerdict::Unspecified => {
                return None;
            }
        };
        Some((plan::kind_name(drill.plan.kind()), (drill, passed)))
    });
    // The newest come last.
    ended.collect()
}

struct Page<'a, 'b>(&'a mut DescriptorEncoder<'b>);

impl Page<'_, '_> {
    fn gauge(&mut self, name: &str, help: &str, value: f64) -> fmt::Result {
        self.gauge_if_known(name, help, Some(value))
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        let encoder = self
            .0
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(encoder)
    }

    fn labelled(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (String, f64)>,
    ) -> fmt::Result {
        let help = format!("{help}. Labels: {label}");
        let mut encoder = self
            .0
            .encode_descriptor(name, &help, None, MetricType::Gauge)?;
        for (at, value) in values {
            let labels = [(label, at.as_str())];
            ConstGauge::new(value).encode(encoder.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn consensus(&mut self, cluster: &Cluster, measured: &Measurements) -> fmt::Result {
        self.gauge(
            "raft_has_quorum",
            "1 while this node hears from a leader with a quorum. Otherwise mail is deferred (4xx)",
            f64::from(cluster.has_quorum()),
        )?;
        self.gauge(
            "raft_stalled",
            "1 while there is a quorum, but entries do not commit. Then no mail is accepted or delivered",
            f64::from(cluster.is_stalled()),
        )?;
        self.gauge(
            "raft_is_leader",
            "1 on the leader",
            f64::from(measured.leader == Some(cluster.me().id)),
        )?;
        self.gauge(
            "raft_term",
            "The term of the leader: a number that rises with each election",
            measured.term as f64,
        )?;
        self.counter(
            "raft_leader_changes",
            "How often the leader has changed since this node started",
            measured.leader_changes,
        )?;
        self.counter(
            "raft_snapshots_installed",
            "How often this node was too far behind for the log and got a snapshot",
            measured.snapshots_installed,
        )?;
        self.gauge(
            "raft_last_log_index",
            "The last entry in this node's log",
            measured.last_log as f64,
        )?;
        self.gauge(
            "raft_apply_lag_entries",
            "Committed entries that this node has not applied yet",
            measured.apply_lag as f64,
        )?;
        self.gauge(
            "raft_behind_seconds",
            "How long this node has known that it is behind the log. 0 if it is not",
            cluster.behind_for().unwrap_or_default().as_secs_f64(),
        )?;
        let census = measured.census.as_ref();
        self.gauge_if_known(
            "raft_voters_healthy",
            "Voters that answer, are current, have disk space and reach each other. Only the leader has this metric",
            census.map(|it| it.voters_healthy as f64),
        )?;
        let blocked = census.into_iter().flat_map(|it| &it.blocked);
        self.labelled(
            "node_blocked_servers",
            "Servers that refuse a node, or that it does not reach while another node does. Only the leader has this metric",
            "node",
            blocked.map(|(node, servers)| (node.clone(), *servers as f64)),
        )?;
        self.gauge("raft_voters", "Nodes that vote", measured.voters as f64)?;
        self.gauge_if_known(
            "raft_voters_answering",
            "Voters that answer the leader, itself included. Only the leader has this metric",
            measured.voters_answering.map(|voters| voters as f64),
        )
    }

    fn gauge_if_known(&mut self, name: &str, help: &str, value: Option<f64>) -> fmt::Result {
        let encoder = self
            .0
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        value.map_or(Ok(()), |value| ConstGauge::new(value).encode(encoder))
    }

    fn maintenance(&mut self, cluster: &Cluster, drills: &[Drill]) -> fmt::Result {
        self.gauge(
            "drained",
            "1 while this node is drained for maintenance: it accepts and delivers no mail",
            f64::from(cluster.is_drained()),
        )?;
        self.gauge(
            "drill_pretends",
            "1 while this node simulates a failure in a drill",
            f64::from(cluster.fault_injector().pretends()),
        )?;
        let last = last_of_each(drills);
        let of_each = |value: &dyn Fn(&Drill, bool) -> f64| -> Vec<(String, f64)> {
            let values = last.iter();
            values
                .map(|(kind, (drill, passed))| ((*kind).to_owned(), value(drill, *passed)))
                .collect()
        };
        self.labelled(
            "drill_last_timestamp_seconds",
            "When the last completed drill of a kind began, in Unix time",
            "kind",
            of_each(&|drill, _| drill.began_at.0 as f64 / 1000.0),
        )?;
        self.labelled(
            "drill_last_passed",
            "1 if the last completed drill of a kind has passed, 0 if it failed",
            "kind",
            of_each(&|_, passed| f64::from(passed)),
        )
    }

    fn bounced(&mut self, cluster: &Cluster) -> fmt::Result {
        let mut encoder = self.0.encode_descriptor(
            "mail_given_back",
            "Messages that this node bounced: expired, refused by the primary, or bounced by hand. Labels: why",
            None,
            MetricType::Counter,
        )?;
        for (why, messages) in cluster.activity().bounced() {
            let labels = [("why", why)];
            ConstCounter::new(messages).encode(encoder.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn queue(&mut self, queue: &Queue) -> fmt::Result {
        self.labelled(
            "held_expiring_messages",
            "Messages of a domain that expire soon: within a day, or half of its queue lifetime",
            "domain",
            queue.expiring.iter().cloned(),
        )?;
        self.gauge(
            "held_messages",
            "Messages in the queue, also those that are refused, on hold, or deleted and not yet discarded",
            queue.total.messages as f64,
        )?;
        self.gauge(
            "held_bytes",
            "Size of the messages in the cluster, counting one copy of each",
            queue.total.bytes as f64,
        )?;
        self.gauge(
            "held_domains",
            "Domains with queued mail",
            queue.domains as f64,
        )?;
        self.gauge(
            "held_oldest_seconds",
            "Age of the oldest queued message. 0 if no mail is queued",
            queue.oldest_seconds,
        )
    }
}

#[derive(Debug, Default)]
struct Queue {
    total: query::Counts,
    domains: usize,
    oldest_seconds: f64,
    /// Some domains whose mail expires soon, and how many messages that is.
    expiring: Vec<(String, f64)>,
    longest: domains::Longest,
}

impl Queue {
    /// Reads each domain with queued mail once, because each has a queue of its own.
    fn read(view: &View, now: holdfast_mail::Timestamp) -> Result<Self, holdfast_ledger::KvError> {
        let mut queue = Self {
            total: query::total(view)?,
            ..Self::default()
        };
        let mut oldest = now;
        for domain in query::all(view, query::queued_domains, Domain::clone) {
            let domain = &domain?;
            queue.domains += 1;
            for queued in query::queued(view, domain, None, 1)? {
                oldest = oldest.min(queued.message.at());
                let age = now.since(queued.message.at());
                queue
                    .longest
                    .add(domain, query::pending(view, domain)?, age);
            }
            if queue.expiring.len() < LABELLED_MAX
                && let Some(soon) = backlog::expiring(view, domain, now)?
            {
                let messages = soon.messages as f64;
                queue.expiring.push((domain.to_string(), messages));
            }
        }
        queue.oldest_seconds = now.0.saturating_sub(oldest.0) as f64 / 1000.0;
        Ok(queue)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::members::drill::{DrillKind, DrillPlan, DrillReport};
    use holdfast_mail::{MessageId, Timestamp};

    use super::*;

    #[test]
    fn only_a_completed_drill_says_whether_its_kind_passes() {
        let drill = |at: u64, kind: DrillKind, verdict: Option<DrillVerdict>| Drill {
            id: MessageId::new(Timestamp(at), 1),
            plan: DrillPlan {
                kind: kind.into(),
                ..DrillPlan::default()
            },
            began_at: Timestamp(at),
            events: Vec::new(),
            report: verdict.map(|verdict| DrillReport {
                verdict: verdict.into(),
                ..DrillReport::default()
            }),
        };
        let leader = DrillKind::LeaderLoss;
        let region = DrillKind::RegionLoss;
        let drills = [
            drill(1, leader, Some(DrillVerdict::Failed)),
            drill(2, leader, Some(DrillVerdict::Passed)),
            drill(3, region, Some(DrillVerdict::Passed)),
            drill(4, region, Some(DrillVerdict::Failed)),
            drill(5, leader, Some(DrillVerdict::Stopped)),
            drill(6, region, Some(DrillVerdict::Unknown)),
            drill(7, DrillKind::DiskFull, None),
        ];
        let last = last_of_each(&drills);
        let results: Vec<(&str, u64, bool)> = last
            .iter()
            .map(|(kind, (drill, passed))| (*kind, drill.began_at.0, *passed))
            .collect();
        assert_eq!(
            results,
            [("leader-loss", 2, true), ("region-loss", 4, false)]
        );
    }
}
