//! Records the length of the queue by the minute. The record is in this node's memory: it begins when the node starts.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::query::{self, Counts};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::readable::grouped;
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::ticker::Ticker;
use parking_lot::Mutex;

use crate::web::chart::{Chart, PARTS};
use crate::web::time;

const COUNT_EVERY: Duration = Duration::from_secs(5);
const MINUTE_MS: u64 = 60_000;
const MINUTES_KEPT: u64 = 24 * 60;

/// The time that a chart shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    /// The value of `period` in the URL.
    pub(super) word: &'static str,
    pub(super) name: &'static str,
    pub(super) slots: u64,
    pub(super) minutes_per_slot: u64,
}

pub(super) const PERIODS: [Period; 3] = [
    Period {
        word: "1h",
        name: "1 hour",
        slots: 60,
        minutes_per_slot: 1,
    },
    Period {
        word: "6h",
        name: "6 hours",
        slots: 72,
        minutes_per_slot: 5,
    },
    Period {
        word: "24h",
        name: "24 hours",
        slots: 72,
        minutes_per_slot: 20,
    },
];

/// The longest queue of each minute since 1970. A minute in which this node did not count is missing.
#[derive(Default)]
pub(super) struct Traffic(Mutex<BTreeMap<u64, u64>>);

/// All open mail, without deleted mail and the canaries of drills.
pub(super) fn queue(view: &dyn KvRead) -> Result<Counts, KvError> {
    let drills = Domain::parse(DRILL_DOMAIN).map_err(|error| KvError(error.to_string()))?;
    let (all, canaries) = (
        query::total_not_deleted(view)?,
        query::counts(view, &drills)?,
    );
    Ok(Counts {
        messages: all.messages.saturating_sub(canaries.messages),
        bytes: all.bytes.saturating_sub(canaries.bytes),
    })
}

impl Traffic {
    /// Counts the queue regularly. Never returns.
    pub(super) async fn poll(&self, cluster: &Cluster) {
        let mut ticker = Ticker::for_task("traffic");
        loop {
            // A node that is behind or has no quorum may see the queue of an earlier time.
            if cluster.is_current() && cluster.has_quorum() {
                match cluster.read_long(queue).await {
                    Ok(queue) => self.record(now(), queue.messages),
                    Err(error) => tracing::warn!("cannot count the queue for the console: {error}"),
                }
            }
            ticker.after(tokio::time::sleep(COUNT_EVERY)).await;
        }
    }

    fn record(&self, at: Timestamp, messages: u64) {
        let minute = at.0 / MINUTE_MS;
        let mut minutes = self.0.lock();
        let longest = minutes.entry(minute).or_default();
        *longest = messages.max(*longest);
        minutes.retain(|kept, _| kept + MINUTES_KEPT > minute);
    }

    /// The chart begins where the counting does. `None`: too little of its time was counted.
    pub(super) fn chart(&self, period: Period, now: Timestamp, queued: u64) -> Option<Chart> {
        let all = self.slots(period, now, queued);
        let first = all
            .iter()
            .position(Option::is_some)?
            .next_multiple_of(PARTS);
        let slots = all.get(first..)?;
        if 2 * slots.iter().flatten().count() <= slots.len() {
            return None;
        }
        let minute = |slot: usize| period.minute((first + slot) as u64, now);
        let label = |slot| time::tick(Timestamp(minute(slot) * MINUTE_MS));
        let chart = Chart::of_queue_slots(format!("{} queued now", grouped(queued)), slots, label);
        Some(chart.shaded("Not counted", |slot| slots.get(slot) == Some(&None)))
    }

    /// The longest queue in each slot. The last slot includes `queued`, which is newer than the record.
    fn slots(&self, period: Period, now: Timestamp, queued: u64) -> Vec<Option<u64>> {
        let minutes = self.0.lock();
        let longest = |slot: u64| {
            let counted = minutes.range(period.minute(slot, now)..period.minute(slot + 1, now));
            let newest = (slot + 1 == period.slots).then_some(queued);
            counted.map(|(_, messages)| *messages).chain(newest).max()
        };
        (0..period.slots).map(longest).collect()
    }
}

impl Period {
    /// The minute in which a slot begins. `now` is in the last slot.
    fn minute(self, slot: u64, now: Timestamp) -> u64 {
        let step = self.minutes_per_slot;
        ((now.0 / MINUTE_MS / step + 1).saturating_sub(self.slots) + slot) * step
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_has_its_longest_queue_and_a_gap_is_not_an_empty_queue() {
        let traffic = Traffic::default();
        let at = |minute: u64| Timestamp(minute * MINUTE_MS);
        for (minute, messages) in [(1_000, 9), (1_000, 2), (1_004, 5), (1_010, 0)] {
            traffic.record(at(minute), messages);
        }
        let slots = traffic.slots(PERIODS[1], at(1_015), 3);
        assert_eq!(slots[67..], [None, Some(9), None, Some(0), Some(3)]);
        traffic.record(at(1_004 + MINUTES_KEPT), 0);
        assert_eq!(traffic.0.lock().keys().next(), Some(&1_010));
    }

    #[test]
    fn the_time_before_the_start_is_not_drawn() {
        let traffic = Traffic::default();
        let at = |minute: u64| Timestamp(minute * MINUTE_MS);
        traffic.record(at(1_000), 1);
        assert!(traffic.chart(PERIODS[0], at(1_000), 1).is_none());
        for minute in 1_001..1_010 {
            traffic.record(at(minute), 1);
        }
        let chart = traffic.chart(PERIODS[0], at(1_009), 1).unwrap();
        assert!(!chart.to_string().contains("Not counted"));
    }
}
