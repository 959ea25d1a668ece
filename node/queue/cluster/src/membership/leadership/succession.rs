//! Moves leadership away from a node with bad links, or with a disk that hangs.
//!
//! Raft keeps a leader for as long as its heartbeats arrive, even if its entries do not, or if no follower can call it.
//! Such a leader cannot hand over, because its successor would need its last entries. So it stops its heartbeats, and
//! the others elect a new leader. Each body must also be durable on the leader, so its disk alone can stop all mail.
//! Where no other node would do better, as when all disks are slow or a body is damaged, the leader stays.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_mail::{NodeId, mutant};
use tokio::time::Instant;

use super::{SLOW_FLUSH_SECONDS, transfer};
use crate::Replica;
use crate::links::{Table, is_quorum};
use crate::membership::{name_of, voter_sets};
use crate::raft::types::VoterSets;

/// How long the link table must call for a new leader while no mail is accepted. Reports in transit have arrived by
/// then.
const URGENT_AFTER: Duration = Duration::from_secs(2);

/// The longer wait if mail is accepted, and another node only reaches more voters. After a partition, the links come
/// back one by one as TCP tries them again.
const HAND_OVER_AFTER: Duration = Duration::from_secs(12);

const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(5);

/// The leader stays silent for at least this many election time-outs. The others wait for two before they begin an
/// election.
const ELECTION_TIMEOUTS: u32 = 4;

/// Whether this leader sends no heartbeats and no entries.
#[derive(Debug, Default)]
pub(crate) struct Silence(AtomicBool);

impl Silence {
    pub(crate) fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Move {
    FallSilent,
    HandOver(NodeId),
    /// A transfer because of the leader's disk.
    Relieve(NodeId),
}

/// What a leader should do. `candidates`: the voters that are not drained, and have disk space.
fn next_move(
    table: &Table,
    leader: u64,
    voters: &VoterSets,
    candidates: &[NodeId],
) -> Option<Move> {
    if table.must_step_down(leader, voters) {
        return Some(Move::FallSilent);
    }
    let is_quick = |node| table.flush_seconds(node) == Some(0);
    let mut candidates = candidates
        .iter()
        .copied()
        .filter(|node| is_quick(node.0) && table.talk(leader, node.0));
    if table.flush_seconds(leader) >= Some(SLOW_FLUSH_SECONDS) {
        let has_quick_quorum =
            |node: &NodeId| is_quorum(voters, |it| is_quick(it) && table.talk(node.0, it));
        return candidates.find(has_quick_quorum).map(Move::Relieve);
    }
    if table.can_lead(leader, voters) && table.rows().any(|row| row.keeps_leader) {
        return None;
    }
    let is_better = |NodeId(node): &NodeId| {
        table.can_lead(*node, voters) && table.reach(*node, voters) > table.reach(leader, voters)
    };
    let better = candidates.filter(is_better);
    better
        .max_by_key(|node| table.reach(node.0, voters))
        .map(Move::HandOver)
}

fn needed_move(replica: &Replica) -> Option<Move> {
    let me = replica.me().id;
    if replica.leader() != Some(me) || mutant("leader-with-bad-links-stays") {
        return None;
    }
    let mut candidates = Vec::from_iter(replica.0.disk_space.with_space());
    candidates.retain(|node| replica.drained_since(*node).is_none());
    next_move(
        &replica.link_table(),
        me.0,
        &voter_sets(replica),
        &candidates,
    )
}

pub(crate) async fn run(replica: Replica) {
    let mut last = None;
    let mut since = Instant::now();
    loop {
        replica.0.check_timer.tick().await;
        let next = needed_move(&replica);
        // The best successor may change while the table fills.
        let kind = next.as_ref().map(std::mem::discriminant);
        if std::mem::replace(&mut last, kind) != kind {
            since = Instant::now();
        }
        match next {
            Some(Move::FallSilent) if since.elapsed() >= URGENT_AFTER => {
                be_silent(&replica, "has no good links with a quorum").await
            }
            Some(Move::HandOver(node)) if since.elapsed() >= HAND_OVER_AFTER => {
                hand_over(&replica, node, "reaches more nodes").await
            }
            Some(Move::Relieve(node)) if since.elapsed() >= URGENT_AFTER => {
                hand_over(&replica, node, "has a quicker disk").await;
                // The transfer itself may need the disk.
                if matches!(needed_move(&replica), Some(Move::Relieve(_))) {
                    be_silent(&replica, "has a disk that hangs").await;
                }
            }
            _ => continue,
        }
        last = None;
    }
}

async fn be_silent(replica: &Replica, why: &str) {
    tracing::warn!("this leader {why}: it falls silent, so that the other nodes elect a leader");
    let until = Instant::now() + replica.0.profile.leader_silence_max() * ELECTION_TIMEOUTS;
    replica.0.silence.0.store(true, Ordering::Relaxed);
    while replica.is_leader()
        && (Instant::now() < until || needed_move(replica) == Some(Move::FallSilent))
    {
        replica.0.check_timer.tick().await;
    }
    replica.0.silence.0.store(false, Ordering::Relaxed);
}

async fn hand_over(replica: &Replica, node: NodeId, why: &str) {
    let name = name_of(replica, node);
    match transfer(replica, Some(node), HAND_OVER_TIME_MAX).await {
        Ok(_) => tracing::info!("leadership transferred to {name}, which {why}"),
        Err(error) => tracing::warn!("{name} {why} than this leader: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeReport;
    use crate::membership::health::tests::linked;

    fn move_of_n1(reports: &[NodeReport], candidates: &[u64]) -> Option<Move> {
        let voters = vec![reports.iter().map(|it| it.member.id.0).collect()];
        let candidates = Vec::from_iter(candidates.iter().copied().map(NodeId));
        next_move(&Table::from_reports(reports), 1, &voters, &candidates)
    }

    #[test]
    fn a_leader_goes_only_if_another_node_would_do_better() {
        let silent = Some(Move::FallSilent);
        let to = |node| Some(Move::HandOver(NodeId(node)));
        for (nodes, broken, expected) in [
            ("well well well", "", None),
            ("well well well", "2>3 3>2", None),
            ("well well well", "2>1", to(3)),
            ("well well well", "2>1 3>1", silent),
            ("well well well", "1>2 3>1", silent),
            ("well well well", "2>1 3>1 2>3", None),
            ("well well silent", "1>3", None),
            ("well silent silent", "1>2 1>3", None),
            (
                "well well well silent silent",
                "1>3 1>4 1>5 2>4 2>5 3>4 3>5",
                to(2),
            ),
        ] {
            assert_eq!(
                move_of_n1(&linked(nodes, broken), &[2, 3]),
                expected,
                "{nodes}: {broken}"
            );
        }
    }

    #[test]
    fn a_drained_node_and_an_operators_choice_count_while_a_majority_accepts_mail() {
        for (broken, expected) in [("2>1", None), ("2>1 3>1", Some(Move::FallSilent))] {
            let mut reports = linked("well well well", broken);
            assert_eq!(move_of_n1(&reports, &[2]), expected);
            reports[1].links.as_mut().unwrap().keeps_leader = true;
            assert_eq!(move_of_n1(&reports, &[2, 3]), expected);
        }
    }
}
