//! How far this node's state is behind the cluster's, in time, and since when it has followed one leader closely.
//!
//! A count of entries says little: a quiet cluster writes few, and one of them may be a pause or a deletion. So the
//! node measures how long it takes to apply the commits that it knows of.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Replica;
use crate::raft::types::LogId;

/// A node is behind if a commit that it knows of is not applied after this time.
pub const LAG_MAX: Duration = Duration::from_secs(3);

/// A node that has just started may lack this many entries before it has measured a time.
const ENTRIES_BEHIND_MAX: u64 = 64;

/// An election leaves a node without a quorum for a shorter time.
const QUORUM_LOST_AFTER: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Lag(Mutex<Measured>);

#[derive(Clone, Copy, Default)]
struct Measured {
    /// Since when the node is behind. That ends only when it applies the known commits within [`LAG_MAX`] again.
    behind_since: Option<Instant>,
    /// The term, and since when the node has followed its leader without a break.
    steady: Option<(u64, Instant)>,
}

impl Replica {
    /// For how long this node has known that it is behind. `None`: it is not, or it reaches no quorum and cannot know.
    pub fn behind_for(&self) -> Option<Duration> {
        let since = self.0.lag.0.lock().behind_since?;
        self.has_quorum().then(|| since.elapsed())
    }

    /// Whether this node applies what it knows to be committed. A node that does not must take on no work, because it
    /// would decide from old state.
    pub fn is_current(&self) -> bool {
        let is_near = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<LogId>| id.map_or(0, |id| id.index);
            index(&metrics.cluster_committed) <= index(&metrics.last_applied) + ENTRIES_BEHIND_MAX
        };
        is_near && self.behind_for().is_none()
    }

    /// Since when entries have committed under the present leader, and this node has applied them, without a break.
    /// Only in that period does a missing entry of another node, such as a lease renewal, show that the node has
    /// failed. `None`: there is a break now.
    pub fn steady_since(&self) -> Option<Instant> {
        let (term, since) = self.0.lag.0.lock().steady?;
        (self.term_with_live_leader() == Some(term)).then_some(since)
    }

    /// The term, if its leader was heard lately and commits entries. The time-out is half that of [`Self::has_quorum`].
    fn term_with_live_leader(&self) -> Option<u64> {
        let term = self.term_heard_within(self.0.profile.leader_silence_max());
        term.filter(|_| !self.is_stalled())
    }
}

pub(crate) async fn measure(replica: Replica) {
    // The commits that are waited for, and since when.
    let mut awaited = None;
    let mut quorum_at = Instant::now();
    loop {
        replica.0.check_timer.tick().await;
        let now = Instant::now();
        if replica.has_quorum() {
            quorum_at = now;
        } else if now - quorum_at >= QUORUM_LOST_AFTER {
            replica.0.peers.clock.standstills.note_lost_quorum();
        }
        let mut measured = *replica.0.lag.0.lock();
        let was_behind = measured.behind_since.is_some();
        let term = replica.term_with_live_leader();
        // Without a leader nothing arrives, and that time is not this node's lag.
        awaited = awaited.filter(|_| term.is_some() || replica.is_stalled());
        awaited = awaited.or_else(|| Some((replica.commit_mark()?, now)));
        let mut has_applied = false;
        if let Some((mark, since)) = awaited {
            has_applied = replica.has_applied(mark);
            if now - since >= LAG_MAX {
                measured.behind_since.get_or_insert(since);
            } else if has_applied {
                measured.behind_since = None;
            }
            awaited = awaited.filter(|_| !has_applied);
        }
        let term = term.filter(|_| measured.behind_since.is_none());
        measured.steady = match measured.steady {
            Some(steady) if term == Some(steady.0) => Some(steady),
            _ => term.filter(|_| has_applied).map(|term| (term, now)),
        };
        *replica.0.lag.0.lock() = measured;
        match (was_behind, measured.behind_since.is_some()) {
            (false, true) => tracing::warn!(
                "this node is behind the log: it delivers nothing, and its portal and API do not answer"
            ),
            (true, false) => tracing::info!("this node has caught up with the log"),
            _ => {}
        }
    }
}
