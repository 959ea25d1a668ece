//! Counts the mail of all nodes by the minute. The counts are in this node's memory: they begin when it starts.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_mail::{NodeId, Timestamp};
use holdfast_system::ticker::Ticker;
use parking_lot::Mutex;

use super::chart::{Chart, Flow};

const ASK_EVERY: Duration = Duration::from_secs(5);
const MINUTE_MS: u64 = 60_000;
const MINUTES_KEPT: u64 = 24 * 60;

/// The time that a chart shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    /// The value of `period` in the URL.
    pub(super) word: &'static str,
    pub(super) name: &'static str,
    pub(super) bars: u64,
    pub(super) minutes_per_bar: u64,
}

pub(super) const PERIODS: [Period; 3] = [
    Period {
        word: "1h",
        name: "1 hour",
        bars: 60,
        minutes_per_bar: 1,
    },
    Period {
        word: "6h",
        name: "6 hours",
        bars: 72,
        minutes_per_bar: 5,
    },
    Period {
        word: "24h",
        name: "24 hours",
        bars: 72,
        minutes_per_bar: 20,
    },
];

#[derive(Default)]
pub(super) struct Traffic(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    /// What each node has counted since its own start, at its last answer.
    totals: BTreeMap<NodeId, Flow>,
    /// By the minutes since 1970. A minute in which this node did not ask is missing.
    minutes: BTreeMap<u64, Flow>,
}

impl Traffic {
    /// Polls the message counters of all nodes. Never returns.
    pub(super) async fn poll(&self, cluster: &Cluster) {
        let mut ticker = Ticker::of("traffic");
        loop {
            let reports = cluster.reports().await.into_iter();
            let totals = reports.filter_map(|report| {
                let tally = report.status.ok()?.tally?;
                let flow = Flow {
                    accepted: tally.accepted,
                    delivered: tally.delivered,
                };
                Some((report.member.id, flow))
            });
            self.0.lock().record(now(), totals);
            ticker.after(tokio::time::sleep(ASK_EVERY)).await;
        }
    }

    pub(super) fn chart(&self, period: Period, now: Timestamp) -> Chart {
        let step = period.minutes_per_bar;
        let first = (now.0 / MINUTE_MS / step + 1).saturating_sub(period.bars) * step;
        let begin = |slot: usize| first + slot as u64 * step;
        let counts = self.0.lock();
        let of = |slot: usize| {
            let minutes = counts.minutes.range(begin(slot)..begin(slot + 1));
            minutes.map(|(_, flow)| *flow).reduce(Flow::plus)
        };
        let slots: Vec<Option<Flow>> = (0..period.bars as usize).map(of).collect();
        let flows: Vec<Flow> = slots.iter().map(|it| it.unwrap_or_default()).collect();
        let time = |slot| format!("{:02}:{:02}", begin(slot) / 60 % 24, begin(slot) % 60);
        Chart::of(&flows, time).shaded("Not counted", |slot| slots.get(slot) == Some(&None))
    }

    /// The first minute that was counted, and is still kept.
    pub(super) fn since(&self) -> Option<Timestamp> {
        let first = self.0.lock().minutes.keys().next().copied();
        first.map(|minute| Timestamp(minute * MINUTE_MS))
    }
}

impl Counts {
    fn record(&mut self, at: Timestamp, totals: impl IntoIterator<Item = (NodeId, Flow)>) {
        let minute = at.0 / MINUTE_MS;
        let sum = self.minutes.entry(minute).or_default();
        for (node, total) in totals {
            // A node's first total is only the baseline, because it does not say when the mail arrived.
            let before = self.totals.insert(node, total).unwrap_or(total);
            let has_restarted =
                total.accepted < before.accepted || total.delivered < before.delivered;
            let before = if has_restarted {
                Flow::default()
            } else {
                before
            };
            sum.accepted += total.accepted - before.accepted;
            sum.delivered += total.delivered - before.delivered;
        }
        self.minutes.retain(|kept, _| kept + MINUTES_KEPT > minute);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(accepted: u64, delivered: u64) -> Flow {
        Flow {
            accepted,
            delivered,
        }
    }

    #[test]
    fn only_new_mail_counts_also_when_a_node_is_silent_or_restarts() {
        let (mut counts, one, two) = (Counts::default(), NodeId(1), NodeId(2));
        let at = |minute: u64| Timestamp(minute * MINUTE_MS);
        counts.record(at(1), [(one, flow(100, 90)), (two, flow(50, 50))]);
        counts.record(at(2), [(one, flow(103, 91))]);
        counts.record(at(2), [(one, flow(104, 91))]);
        counts.record(at(4), [(one, flow(104, 92)), (two, flow(2, 0))]);
        let expected = [(1, flow(0, 0)), (2, flow(4, 1)), (4, flow(2, 1))];
        assert_eq!(counts.minutes, BTreeMap::from(expected));
        counts.record(at(MINUTES_KEPT + 3), []);
        assert_eq!(counts.minutes.keys().next(), Some(&4));
    }
}
