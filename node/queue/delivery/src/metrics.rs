//! What delivery counts, for `/metrics`.

use holdfast_ledger::{ReportFate, ReportOutcome};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Cheap to clone: every clone counts into the same cells.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    pub(super) attempts: Counter,
    pub(super) delivered: Counter,
    pub(super) deferred: Counter,
    pub(super) refused: Counter,
    pub(super) in_doubt: Counter,
    pub(super) unreadable: Counter,
    pub(super) connections: Counter,
    pub(super) unavailable: Counter,
    pub(super) lost: Counter,
    pub(super) probes: Counter,
    pub(super) leases: Gauge,
    pub(super) leases_lost: Counter,
    pub(super) unrecorded: Counter,
    pub(super) reports_written: Counter,
    pub(super) reports_delivered: Counter,
    pub(super) reports_deferred: Counter,
    pub(super) reports_dropped: Counter,
    pub(super) forged_dropped: Counter,
    notices_delivered: Counter,
    notices_deferred: Counter,
    notices_dropped: Counter,
}

impl Counters {
    pub(super) fn count_notices(&self, outcomes: &[ReportOutcome]) {
        for outcome in outcomes {
            match outcome.fate {
                ReportFate::Delivered => self.notices_delivered.inc(),
                ReportFate::Deferred => self.notices_deferred.inc(),
                ReportFate::Dropped => self.notices_dropped.inc(),
            };
        }
    }

    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("courier");
        let counters = [
            ("attempts", "Messages offered to a primary", &self.attempts),
            (
                "delivered",
                "Recipients that a primary accepted a message for",
                &self.delivered,
            ),
            (
                "deferred",
                "Recipients that a primary deferred",
                &self.deferred,
            ),
            (
                "refused",
                "Recipients that a primary refused; their mail is kept or bounced",
                &self.refused,
            ),
            (
                "in_doubt",
                "Messages whose connection broke before the primary answered their end; they may arrive twice",
                &self.in_doubt,
            ),
            (
                "unreadable",
                "Messages whose body could not be read here",
                &self.unreadable,
            ),
            (
                "connections",
                "Connections to primaries that were ready for mail",
                &self.connections,
            ),
            (
                "unavailable",
                "Connections to primaries that failed to open",
                &self.unavailable,
            ),
            (
                "lost_connections",
                "Connections that broke in the middle of a message",
                &self.lost,
            ),
            ("probes", "Probes of primaries that were down", &self.probes),
            (
                "leases_lost",
                "Delivery leases that ended before they were released",
                &self.leases_lost,
            ),
            (
                "unrecorded",
                "Messages whose outcome could not be recorded; they may arrive twice",
                &self.unrecorded,
            ),
            (
                "reports_written",
                "Notifications to senders, such as bounces, that this node wrote",
                &self.reports_written,
            ),
            (
                "reports_delivered",
                "Notifications that a sender's server accepted",
                &self.reports_delivered,
            ),
            (
                "reports_deferred",
                "Attempts at notifications that are tried again",
                &self.reports_deferred,
            ),
            (
                "reports_dropped",
                "Notifications that no server accepted; they have no sender to return them to",
                &self.reports_dropped,
            ),
            (
                "forged_dropped",
                "Messages dropped without a notification, because the sender looks forged, or is not authenticated and sent spam",
                &self.forged_dropped,
            ),
            (
                "notices_delivered",
                "Notices of events that a mailbox or a webhook accepted",
                &self.notices_delivered,
            ),
            (
                "notices_deferred",
                "Attempts at notices that are tried again",
                &self.notices_deferred,
            ),
            (
                "notices_dropped",
                "Notices that their mailbox or webhook refused, or did not accept in three days",
                &self.notices_dropped,
            ),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "leases",
            "Domains that this node delivers for",
            self.leases.clone(),
        );
    }
}
