//! Moves leadership to the node that gives the lowest commit latency.
//!
//! A message waits for the round trip between its node and the leader, and for that between the leader and the last
//! node of its nearest quorum. Each node measures its round trips, and the leader compares the mean wait of all nodes
//! for each possible leader. It hands over only if all voters answer, and the gain is clear for a whole minute.
//!
//! A lost packet costs a message one more round trip, so a link that loses packets counts as longer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::{NodeId, mutant};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::transfer;
use crate::membership::{MembershipError, name_of};
use crate::{NodeReport, Replica, broken_links};

const CHECK_EVERY: Duration = Duration::from_secs(10);

/// How long another node must be the better leader.
const BETTER_FOR_MIN: Duration = Duration::from_secs(60);

/// A transfer must shorten the wait by at least `GAIN_MIN`, and by at least one part in `GAIN_PARTS`.
const GAIN_MIN: Duration = Duration::from_millis(10);
const GAIN_PARTS: u32 = 10;

/// A gain that comes from the loss of packets must be one part in so many. Loss is measured less exactly than distance,
/// and the leader must not wander among sites whose lines are equally bad.
const GAIN_PARTS_BY_LOSS: u32 = 4;

/// A link counts as twice as long if it loses so many packets of a million. A message of 60 kB then loses one.
const DOUBLING_LOSS: u64 = 20_000;

/// How long an operator's choice stands, and how long a node waits before it hands over for a gain again.
const COOLDOWN: Duration = Duration::from_secs(3600);

const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(5);

/// The shortest of this many round trips counts, which covers five minutes. A busy leader must not seem far away.
const SAMPLES: usize = 300;

/// What this node reports so that the leader can choose the best leader.
#[derive(Default)]
pub(crate) struct Placement {
    round_trips: Mutex<BTreeMap<u64, Samples>>,
    /// When an operator last moved leadership away from this node.
    operator_chose: Mutex<Option<Instant>>,
}

/// The latest round trips to one address of a node.
#[derive(Default)]
struct Samples {
    address: String,
    times: VecDeque<Duration>,
}

impl Placement {
    /// Records a round trip to a node. Those to its former address no longer count.
    pub(crate) fn record(&self, node: u64, address: String, round_trip: Duration) {
        let mut all = self.round_trips.lock();
        let samples = all.entry(node).or_default();
        if samples.address != address {
            samples.address = address;
            samples.times.clear();
        }
        samples.times.push_front(round_trip);
        samples.times.truncate(SAMPLES);
    }

    /// The node has not answered.
    pub(crate) fn forget(&self, node: u64) {
        self.round_trips.lock().remove(&node);
    }

    pub(crate) fn round_trip(&self, node: u64) -> Option<Duration> {
        let all = self.round_trips.lock();
        all.get(&node)?.times.iter().min().copied()
    }

    /// `loss` tells how many of a million packets to a node are lost.
    pub(crate) fn round_trips(&self, loss: impl Fn(u64) -> Option<u32>) -> Vec<wire::RoundTrip> {
        let shortest = |(node, samples): (&u64, &Samples)| {
            let micros = samples.times.iter().min()?.as_micros().try_into().ok()?;
            Some(wire::RoundTrip {
                node: *node,
                micros,
                lost_per_million: loss(*node),
            })
        };
        self.round_trips
            .lock()
            .iter()
            .filter_map(shortest)
            .collect()
    }

    pub(crate) fn operator_chooses(&self) {
        *self.operator_chose.lock() = Some(Instant::now());
    }

    pub(crate) fn keeps_leader(&self) -> bool {
        self.operator_chose
            .lock()
            .is_some_and(|at| at.elapsed() < COOLDOWN)
    }
}

/// A better leader, and the mean wait before and after a transfer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BetterLeader {
    node: NodeId,
    wait_now: Duration,
    wait_then: Duration,
    /// If not, the gain comes from the loss of packets.
    is_nearer: bool,
}

pub(crate) async fn run(replica: Replica) {
    let me = replica.me().id;
    let mut better_since: Option<Instant> = None;
    loop {
        sleep(CHECK_EVERY).await;
        let better = if replica.leader() == Some(me) && !mutant("leader-stays-where-it-is") {
            better_leader(&replica.reports().await, me)
        } else {
            None
        };
        let Some(better) = better else {
            better_since = None;
            continue;
        };
        if better_since.get_or_insert_with(Instant::now).elapsed() < BETTER_FOR_MIN {
            continue;
        }
        better_since = None;
        let name = name_of(&replica, better.node);
        match transfer(&replica, Some(better.node), HAND_OVER_TIME_MAX).await {
            Ok(_) => tracing::info!(
                "leadership transferred to {name}, {}: a message then waits about {} ms for other nodes, not {} ms",
                if better.is_nearer {
                    "which is nearer"
                } else {
                    "whose network link loses fewer packets"
                },
                better.wait_then.as_millis(),
                better.wait_now.as_millis()
            ),
            Err(error @ MembershipError::InDoubt(_)) => {
                tracing::warn!("{name} is the better leader: {error}");
            }
            Err(error) => {
                tracing::info!("{name} would be the better leader: {error}");
                continue;
            }
        }
        sleep(COOLDOWN).await;
    }
}

/// `None` also if a voter does not answer, or does not report its round trips. While a link is broken,
/// `succession.rs` decides.
fn better_leader(reports: &[NodeReport], leader: NodeId) -> Option<BetterLeader> {
    if !broken_links(reports).is_empty() {
        return None;
    }
    let voters = reports.iter().filter(|report| report.member.voter);
    let voters: Option<Vec<&wire::MemberStatus>> =
        voters.map(|report| report.status.as_ref().ok()).collect();
    let voters = voters.filter(|voters| !voters.iter().any(|it| it.keeps_leader))?;
    let wait = |node, length: Length| mean_wait(&voters, node, length);
    let wait_now = wait(leader, with_loss)?;
    let candidates = voters.iter().filter(|it| !it.drained && !it.disk_low);
    let candidates = candidates.map(|it| NodeId(it.node_id));
    let (wait_then, node) = (candidates.filter_map(|it| Some((wait(it, with_loss)?, it)))).min()?;
    let is_clear = |now: Duration, then, parts| then + GAIN_MIN.max(now / parts) <= now;
    let is_nearer = is_clear(wait(leader, distance)?, wait(node, distance)?, GAIN_PARTS);
    let parts = if is_nearer {
        GAIN_PARTS
    } else {
        GAIN_PARTS_BY_LOSS
    };
    is_clear(wait_now, wait_then, parts).then_some(BetterLeader {
        node,
        wait_now,
        wait_then,
        is_nearer,
    })
}

/// How long a link counts.
type Length = fn(&wire::RoundTrip) -> Duration;

fn distance(link: &wire::RoundTrip) -> Duration {
    Duration::from_micros(link.micros)
}

fn with_loss(link: &wire::RoundTrip) -> Duration {
    let more = link.micros.saturating_mul(link.lost_per_million().into()) / DOUBLING_LOSS;
    distance(link) + Duration::from_micros(more)
}

/// How long a message waits for other nodes if `leader` leads: the mean of the voters.
fn mean_wait(voters: &[&wire::MemberStatus], leader: NodeId, length: Length) -> Option<Duration> {
    let leader = voters.iter().find(|it| it.node_id == leader.0)?;
    let measured = |from: &wire::MemberStatus, to: &wire::MemberStatus| {
        let round_trip = from.round_trips.iter().find(|it| it.node == to.node_id);
        round_trip.map(length)
    };
    // The mean of both ends, so that each leader gets the same figure for a link.
    let to_leader = |voter: &&wire::MemberStatus| {
        if voter.node_id == leader.node_id {
            Some(Duration::ZERO)
        } else {
            Some((measured(voter, leader)? + measured(leader, voter)?) / 2)
        }
    };
    let mut round_trips: Vec<Duration> = voters.iter().map(to_leader).collect::<Option<_>>()?;
    round_trips.sort_unstable();
    let quorum = *round_trips.get(voters.len() / 2)?;
    let count = u32::try_from(voters.len()).ok()?;
    Some(quorum + round_trips.iter().sum::<Duration>() / count)
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;

    use super::*;
    use crate::RaftMember;

    /// Three voters with these round trips, milliseconds: 1 to 2, 1 to 3, and 2 to 3.
    fn voters(links: [u64; 3]) -> Vec<NodeReport> {
        let voter = |id: u64| {
            let to = |node: u64| wire::RoundTrip {
                node,
                micros: 1000 * links[usize::try_from(id + node - 3).unwrap()],
                lost_per_million: None,
            };
            let status = wire::MemberStatus {
                node_id: id,
                round_trips: (1..=3).filter(|node| *node != id).map(to).collect(),
                ..wire::MemberStatus::default()
            };
            let member = RaftMember {
                id: NodeId(id),
                name: String::new(),
                region: String::new(),
                voter: true,
            };
            NodeReport {
                member,
                status: Ok(status),
                links: None,
                round_trip: Duration::ZERO,
                answered_at: Timestamp(0),
            }
        };
        (1..=3).map(voter).collect()
    }

    fn next(voters: &[NodeReport], leader: u64) -> Option<u64> {
        better_leader(voters, NodeId(leader)).map(|it| it.node.0)
    }

    #[test]
    fn the_node_in_the_middle_leads_unless_the_gain_is_small() {
        for (links, by_leader) in [
            ([82, 162, 240], [None, Some(1), Some(1)]),
            ([82, 162, 180], [None, None, Some(1)]),
            ([200, 200, 200], [None; 3]),
            ([1, 5, 9], [None; 3]),
        ] {
            let found = [1, 2, 3].map(|leader| next(&voters(links), leader));
            assert_eq!(found, by_leader, "{links:?}");
        }
    }

    #[test]
    fn a_site_that_loses_packets_does_not_lead_unless_the_others_are_hardly_better() {
        // Round trips, and the loss of the same links in a thousand packets.
        for (links, loss, by_leader) in [
            ([100; 3], [20, 20, 0], [Some(2), None, None]),
            ([100; 3], [5, 5, 0], [None; 3]),
            ([100; 3], [28, 20, 14], [None; 3]),
            ([82, 162, 240], [50, 50, 0], [Some(2), None, Some(2)]),
            ([82, 162, 240], [0, 50, 50], [None, Some(1), Some(1)]),
            ([1; 3], [50, 50, 0], [None; 3]),
        ] {
            let mut voters = voters(links);
            for status in voters.iter_mut().flat_map(|it| &mut it.status) {
                for link in &mut status.round_trips {
                    let at = usize::try_from(status.node_id + link.node - 3).unwrap();
                    link.lost_per_million = Some(1000 * loss[at]);
                }
            }
            let found = [1, 2, 3].map(|leader| next(&voters, leader));
            assert_eq!(found, by_leader, "{links:?}, {loss:?}");
        }
    }

    #[test]
    fn nothing_moves_against_an_operator_or_while_something_is_unknown() {
        type Change = fn(&mut wire::MemberStatus);
        let cases: [(Change, _); 4] = [
            (|it| it.keeps_leader = true, None),
            (|it| it.round_trips.clear(), None),
            (|it| it.drained = true, Some(2)),
            (|it| it.disk_low = true, Some(2)),
        ];
        for (change, expected) in cases {
            let mut voters = voters([82, 162, 240]);
            change(voters[0].status.as_mut().unwrap());
            assert_eq!(next(&voters, 3), expected);
        }
        let mut voters = voters([82, 162, 240]);
        voters[1].status = Err("no answer".to_owned());
        assert_eq!(next(&voters, 3), None);
    }

    #[test]
    fn a_longer_round_trip_counts_only_when_it_lasts_and_a_silent_node_has_none() {
        let placement = Placement::default();
        let after = |count, ms| {
            (0..count).for_each(|_| placement.record(2, "eu".into(), Duration::from_millis(ms)));
            placement.round_trips(|_| None)[0].micros / 1000
        };
        assert_eq!(
            [after(1, 80), after(SAMPLES - 1, 900), after(1, 900)],
            [80, 80, 900]
        );
        placement.forget(2);
        assert_eq!(placement.round_trips(|_| None), []);
    }

    #[test]
    fn a_node_that_has_moved_is_as_far_away_as_its_new_address() {
        let placement = Placement::default();
        placement.record(2, "eu".into(), Duration::from_millis(1));
        placement.record(2, "ap".into(), Duration::from_millis(160));
        assert_eq!(placement.round_trips(|_| None)[0].micros, 160_000);
    }
}
