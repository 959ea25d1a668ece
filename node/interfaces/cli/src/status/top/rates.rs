//! Messages accepted and delivered per second, from the nodes' counters.

use std::collections::{BTreeMap, VecDeque};

use holdfast_admin_proto::StatusReply;

/// The time over which a rate is measured, in milliseconds.
const SPAN_MS: u64 = 10_000;

/// There is one sample each second. This bound matters only if the clock jumps or stands still.
const SAMPLES_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rate {
    pub(super) accepted: f64,
    pub(super) delivered: f64,
}

#[derive(Default)]
pub(super) struct Rates {
    samples: VecDeque<Sample>,
}

struct Sample {
    at_ms: u64,
    /// Accepted and delivered, by node.
    counts: BTreeMap<u64, (u64, u64)>,
}

impl Rates {
    pub(super) fn add(&mut self, status: &StatusReply) {
        let answering = status.nodes.iter().filter(|node| node.reachable);
        let sample = Sample {
            at_ms: status.now_ms,
            counts: answering
                .map(|node| (node.id, (node.accepted, node.delivered)))
                .collect(),
        };
        let is_old =
            |first: &Sample| first.at_ms + SPAN_MS < sample.at_ms || first.at_ms > sample.at_ms;
        // A comparison needs at least one earlier sample.
        while self.samples.len() > 1 && self.samples.front().is_some_and(is_old) {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    /// A node's rate. It is `None` while the node does not answer, and shortly after a restart has reset its counters.
    pub(super) fn for_node(&self, node: u64) -> Option<Rate> {
        let (first, last) = (self.samples.front()?, self.samples.back()?);
        let seconds = last.at_ms.checked_sub(first.at_ms)? as f64 / 1000.0;
        let (was, is) = (first.counts.get(&node)?, last.counts.get(&node)?);
        let rate = |was: u64, is: u64| Some(is.checked_sub(was)? as f64 / seconds);
        (seconds > 0.0).then_some(())?;
        Some(Rate {
            accepted: rate(was.0, is.0)?,
            delivered: rate(was.1, is.1)?,
        })
    }

    /// The sum over all nodes whose rate is known.
    pub(super) fn total(&self) -> Option<Rate> {
        let last = self.samples.back()?;
        let rates = last.counts.keys().filter_map(|node| self.for_node(*node));
        rates.reduce(|a, b| Rate {
            accepted: a.accepted + b.accepted,
            delivered: a.delivered + b.delivered,
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_admin_proto::NodeStatus;

    use super::*;

    fn sample(now_ms: u64, nodes: &[(u64, u64, u64)]) -> StatusReply {
        let node = |(id, accepted, delivered): &(u64, u64, u64)| NodeStatus {
            id: *id,
            reachable: true,
            accepted: *accepted,
            delivered: *delivered,
            ..NodeStatus::default()
        };
        StatusReply {
            now_ms,
            nodes: nodes.iter().map(node).collect(),
            ..StatusReply::default()
        }
    }

    fn rate(accepted: f64, delivered: f64) -> Rate {
        Rate {
            accepted,
            delivered,
        }
    }

    #[test]
    fn a_rate_is_of_the_last_seconds_and_unknown_where_a_node_started_again() {
        let mut rates = Rates::default();
        assert_eq!(rates.total(), None);
        rates.add(&sample(1000, &[(1, 100, 0), (2, 7, 7)]));
        assert_eq!(rates.for_node(1), None, "one sample is not enough");
        rates.add(&sample(3000, &[(1, 110, 4), (2, 7, 9)]));
        assert_eq!(rates.for_node(1), Some(rate(5.0, 2.0)));
        assert_eq!(rates.total(), Some(rate(5.0, 3.0)));
        rates.add(&sample(5000, &[(1, 0, 0), (2, 9, 9)]));
        assert_eq!(rates.for_node(1), None);
        assert_eq!(rates.total(), Some(rate(0.5, 0.5)));
        // Only the last seconds count.
        for second in 0..20 {
            rates.add(&sample(6000 + second * 1000, &[(1, second, 0)]));
        }
        assert_eq!(rates.for_node(1), Some(rate(1.0, 0.0)));
        assert_eq!(rates.for_node(2), None);
        // A clock that jumps back gives no negative rate.
        rates.add(&sample(1, &[(1, 30, 0)]));
        assert_eq!(rates.for_node(1), None);
    }
}
