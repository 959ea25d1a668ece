//! The metrics about the copies of the bodies.

use std::fmt;

use holdfast_cluster::Measurements;
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_reports::status::DAMAGED_COUNTED;

use super::Page;

impl Page<'_, '_> {
    pub(super) fn copies(&mut self, cluster: &Cluster, measured: &Measurements) -> fmt::Result {
        let report = cluster.bodies().report();
        let damaged = query::damaged(&cluster.view(), None, DAMAGED_COUNTED).map_err(|error| {
            tracing::error!("cannot count the damaged messages: {}", error.0);
            fmt::Error
        })?;
        let fewest = |copies| {
            if damaged.is_empty() {
                f64::from(copies)
            } else {
                0.0
            }
        };
        self.gauge_if_known(
            "body_copies_min",
            "The fewest good copies of any message, on nodes that answer. Only the leader has this metric, and only if there is mail",
            (measured.census.as_ref()).and_then(|it| it.copies_min).map(fewest),
        )?;
        self.gauge(
            "damaged_messages",
            "Messages that are on hold because no node that answers has a good copy, counted up to 1000",
            damaged.len() as f64,
        )?;
        self.gauge(
            "bodies_missing",
            "Stored messages that this node lacks and is fetching, apart from those of damaged messages",
            report.missing as f64,
        )?;
        self.counter(
            "bodies_found_bad",
            "Copies on this node's disk that could not be read or were wrong",
            report.found_bad,
        )?;
        self.gauge_if_known(
            "bodies_scrubbed_timestamp_seconds",
            "When this node last finished reading all its stored messages, in Unix time",
            report.scrubbed_at.map(|at| at.0 as f64 / 1000.0),
        )
    }
}
