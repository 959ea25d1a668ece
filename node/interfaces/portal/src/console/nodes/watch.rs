//! Remembers since when each node is in its condition, and the round trips between nodes.
//!
//! The cluster stores neither. So a node knows only what it has seen since its own start, and says so.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::membership::Fitness;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_mail::{Sentence, Timestamp};
use holdfast_reports::NodeStatus;
use holdfast_system::ticker::Ticker;
use parking_lot::Mutex;

use crate::console::page::age;

const ASK_EVERY: Duration = Duration::from_secs(5);

/// After a longer pause between two looks, the time of a change is not known.
const GAP_MAX: Duration = Duration::from_secs(60);

/// Microseconds, by the ids of the node that has measured them and of the other one.
pub(super) type RoundTrips = BTreeMap<(u64, u64), u64>;

#[derive(Default)]
pub(in crate::console) struct Watch(Mutex<Observations>);

#[derive(Default)]
struct Observations {
    at: Option<Timestamp>,
    nodes: BTreeMap<u64, (Condition, Since)>,
    /// When each node last gave no answer.
    silences: BTreeMap<u64, Timestamp>,
    round_trips: RoundTrips,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Current,
    Behind,
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Since {
    Exactly(Timestamp),
    /// This node did not see the beginning.
    AtLeast(Timestamp),
}

impl Watch {
    /// Asks all nodes regularly. Never returns.
    pub(in crate::console) async fn poll(&self, cluster: &Cluster) {
        let mut ticker = Ticker::for_task("nodes");
        loop {
            let reports = cluster.reports().await;
            let mut conditions = Vec::new();
            let mut round_trips = RoundTrips::new();
            for (report, fitness) in Fitness::of_all(&reports) {
                let id = report.member.id.0;
                conditions.push((
                    id,
                    Condition::new(report.status.is_ok(), fitness.is_current()),
                ));
                for trip in report.status.iter().flat_map(|status| &status.round_trips) {
                    round_trips.insert((id, trip.node), trip.micros);
                }
            }
            self.0.lock().record(now(), &conditions, round_trips);
            ticker.after(tokio::time::sleep(ASK_EVERY)).await;
        }
    }

    /// Since when the node has been silent, behind or current. `node` may be newer than the last look.
    pub(super) fn since(&self, node: &NodeStatus, now: Timestamp) -> Since {
        let condition = Condition::new(node.reachable, node.current);
        let seen = self.0.lock().since(node.id, condition, now);
        let told = Timestamp(now.0.saturating_sub(node.behind_ms));
        match seen {
            // A node that is behind knows for how long, unless it has restarted.
            Since::AtLeast(at) => Since::AtLeast(at.min(told)),
            Since::Exactly(at) => Since::Exactly(at.min(told)),
        }
    }

    pub(super) fn last_silence(&self, node: u64) -> Option<Timestamp> {
        self.0.lock().silences.get(&node).copied()
    }

    pub(super) fn round_trips(&self) -> RoundTrips {
        self.0.lock().round_trips.clone()
    }
}

impl Condition {
    fn new(answers: bool, is_current: bool) -> Self {
        match (answers, is_current) {
            (false, _) => Self::Silent,
            (true, false) => Self::Behind,
            (true, true) => Self::Current,
        }
    }
}

impl Observations {
    fn record(&mut self, now: Timestamp, conditions: &[(u64, Condition)], round_trips: RoundTrips) {
        let nodes = conditions.iter();
        let nodes = nodes.map(|&(id, condition)| (id, (condition, self.since(id, condition, now))));
        self.nodes = nodes.collect();
        let silent = conditions.iter().filter(|it| it.1 == Condition::Silent);
        self.silences.extend(silent.map(|it| (it.0, now)));
        self.silences.retain(|id, _| self.nodes.contains_key(id));
        self.at = Some(now);
        self.round_trips = round_trips;
    }

    fn since(&self, node: u64, condition: Condition, now: Timestamp) -> Since {
        let is_recent = self.at.is_some_and(|at| now.since(at) <= GAP_MAX);
        match self.nodes.get(&node).filter(|_| is_recent) {
            Some((known, since)) if *known == condition => *since,
            Some(_) => Since::Exactly(now),
            None => Since::AtLeast(now),
        }
    }
}

impl From<Since> for Sentence {
    fn from(since: Since) -> Self {
        match since {
            Since::Exactly(at) => Self::from("Since ") + at + format!(" ({})", age(at.0)),
            Since::AtLeast(at) => Self::from("Since ") + at + " or earlier",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_beginning_is_exact_only_if_this_node_has_seen_it() {
        let mut seen = Observations::default();
        let at = |second: u64| Timestamp(second * 1_000);
        for (second, condition, since) in [
            (10, Condition::Silent, Since::AtLeast(at(10))),
            (15, Condition::Silent, Since::AtLeast(at(10))),
            (20, Condition::Current, Since::Exactly(at(20))),
            (25, Condition::Silent, Since::Exactly(at(25))),
            (30, Condition::Silent, Since::Exactly(at(25))),
            (500, Condition::Silent, Since::AtLeast(at(500))),
            (900, Condition::Behind, Since::AtLeast(at(900))),
        ] {
            seen.record(at(second), &[(1, condition)], RoundTrips::new());
            assert_eq!(seen.since(1, condition, at(second + 1)), since);
        }
        assert_eq!(seen.silences[&1], at(500));
        let behind = NodeStatus {
            id: 1,
            reachable: true,
            behind_ms: 301_000,
            ..NodeStatus::default()
        };
        let since = Watch(Mutex::new(seen)).since(&behind, at(901));
        assert_eq!(since, Since::AtLeast(at(600)));
    }
}
