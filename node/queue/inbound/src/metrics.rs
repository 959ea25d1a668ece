//! The metrics of port 25 and submission.

use std::fmt;

use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Reason {
    pub(super) reason: &'static str,
}

/// The result of one method of the sender check.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct SenderCheck {
    pub(super) method: &'static str,
    pub(super) result: &'static str,
}

/// What a filter said of a client or a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct FilterCheck {
    /// `rspamd`, or the zone of a blocklist.
    pub(super) filter: String,
    pub(super) result: &'static str,
}

/// What became of a message that was passed through to the primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct Passed {
    pub(super) outcome: &'static str,
}

/// Lists a family's type and help before it has a value, as for all other metrics. The manual is made from that list.
#[derive(Debug)]
struct AlwaysListed<M>(M);

impl<M: EncodeMetric> EncodeMetric for AlwaysListed<M> {
    fn encode(&self, encoder: MetricEncoder) -> fmt::Result {
        self.0.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        self.0.metric_type()
    }
}

pub(super) struct Counters {
    pub(super) connections: Counter,
    pub(super) turned_away: Counter,
    pub(super) accepted: Counter,
    pub(super) accepted_bytes: Counter,
    pub(super) refused: Family<Reason, Counter>,
    pub(super) sender_checks: Family<SenderCheck, Counter>,
    pub(super) filter_checks: Family<FilterCheck, Counter>,
    pub(super) passed: Family<Passed, Counter>,
    pub(super) accept_seconds: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            connections: Counter::default(),
            turned_away: Counter::default(),
            accepted: Counter::default(),
            accepted_bytes: Counter::default(),
            refused: Family::default(),
            sender_checks: Family::default(),
            filter_checks: Family::default(),
            passed: Family::default(),
            // 1 ms to about 32 s.
            accept_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        }
    }
}

impl Counters {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("mail");
        registry.register(
            "connections",
            "SMTP connections accepted",
            self.connections.clone(),
        );
        registry.register(
            "turned_away",
            "SMTP connections answered 421 because of a limit",
            self.turned_away.clone(),
        );
        registry.register("accepted", "Messages answered 250", self.accepted.clone());
        registry.register(
            "accepted_bytes",
            "Bytes of messages answered 250",
            self.accepted_bytes.clone(),
        );
        registry.register(
            "refused",
            "Connections, commands and messages that this node rejected. Labels: reason",
            AlwaysListed(self.refused.clone()),
        );
        registry.register(
            "sender_checks",
            "Messages whose senders were checked by SPF, DKIM and DMARC. Labels: method, result",
            AlwaysListed(self.sender_checks.clone()),
        );
        registry.register(
            "filter_checks",
            "Questions to filters about clients and messages. Labels: filter, result",
            AlwaysListed(self.filter_checks.clone()),
        );
        registry.register(
            "passed",
            "Messages passed through to the primary: accepted, refused, queued, or in_doubt (no answer came). Labels: outcome",
            AlwaysListed(self.passed.clone()),
        );
        registry.register(
            "accept_seconds",
            "Time from the end of a message to its 250, without messages passed through",
            self.accept_seconds.clone(),
        );
    }
}
