//! Detects that entries do not commit. Heartbeats do not show that: a follower answers them even while its gate holds
//! entries back, or while its disk does not flush them.
//!
//! The leader watches whether the voters that answer store its entries, and tells the followers. It needs no entry of
//! its own for that, so a cluster without mail is judged too.
//!
//! A leader that has lost its quorum reports a stall as well. The followers that it still reaches cannot tell otherwise.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_mail::mutant;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::handle::Replica;
use crate::raft::types::LogId;

/// How long an entry may wait for a quorum.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(5);

/// Whether the log is stalled, as the leader has last said.
#[derive(Debug, Default)]
pub(crate) struct Stall(AtomicBool);

impl Stall {
    pub(crate) fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub(crate) fn set(&self, is_on: bool) -> bool {
        self.0.swap(is_on, Ordering::Relaxed)
    }
}

impl Replica {
    /// Whether entries do not commit although there is a quorum.
    pub fn is_stalled(&self) -> bool {
        self.0.stall.is_on() && self.has_quorum() && !mutant("heartbeats-mean-health")
    }
}

/// Watches for a stall while this node is the leader.
pub(crate) async fn watch(replica: Replica) {
    // An entry that was not committed yet, and since when it is in the log at least.
    let mut awaited: Option<(u64, Instant)> = None;
    let mut had_quorum = false;
    loop {
        replica.0.check_timer.tick().await;
        let Some((stored, last)) = progress(&replica) else {
            awaited = None;
            continue;
        };
        let has_quorum = replica.has_quorum();
        let is_quorum_new = !std::mem::replace(&mut had_quorum, has_quorum) && has_quorum;
        let is_forgotten = !has_quorum && mutant("lost-quorum-is-not-passed-on");
        if awaited.is_none_or(|(index, _)| stored >= index) || is_quorum_new || is_forgotten {
            awaited = (stored < last).then(|| (last, Instant::now()));
        }
        let is_stalled = awaited.is_some_and(|(_, since)| since.elapsed() >= COMMIT_TIME_MAX);
        match (replica.0.stall.set(is_stalled), is_stalled) {
            (false, true) if has_quorum => tracing::error!(
                entry = stored + 1,
                "entries do not commit, although a quorum answers: no mail is accepted or delivered"
            ),
            (true, false) if has_quorum => tracing::info!("entries commit again"),
            _ => {}
        }
    }
}

/// The last entry that this leader has applied and that a quorum of answering voters has, and the last one in its log.
/// `None` if this node is not the leader.
fn progress(replica: &Replica) -> Option<(u64, u64)> {
    let silence_max = replica.0.profile.leader_silence_max();
    let metrics = replica.0.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref()?;
    let heard = metrics.heartbeat.as_ref()?;
    let index = |id: &Option<LogId>| id.map_or(0, |id| id.index);
    let stored_by = |voter: &u64| {
        let heard = heard.get(voter).and_then(Option::as_ref);
        let answers = *voter == metrics.id || heard.is_some_and(|at| at.elapsed() < silence_max);
        matched.get(voter).filter(|_| answers).map_or(0, index)
    };
    let mut stored = index(&metrics.last_applied);
    for voters in metrics.membership_config.membership().get_joint_config() {
        let mut indexes: Vec<u64> = voters.iter().map(stored_by).collect();
        indexes.sort_unstable_by(|a, b| b.cmp(a));
        stored = stored.min(indexes.get(voters.len() / 2).copied().unwrap_or(0));
    }
    Some((stored, metrics.last_log_index.unwrap_or(0)))
}
