//! Whether this node has applied all commits that it knows of. Only then is a final answer, such as `5xx`, safe.
//!
//! No other node is asked. Each heartbeat and each append names the leader's commit index, also if this node lacks the
//! entries before it. So does the reply to a proposal of this node. [`Replica::read_barrier`] is the stronger test, and
//! costs a round trip.

use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{sleep, timeout};

use crate::Replica;
use crate::raft::types::LogId;

/// How long a node waits until it has applied the known commits. The time is short, because a client waits too.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(2);

const LEADER_POLL: Duration = Duration::from_millis(50);

/// The commits that a node knew of at one moment.
#[derive(Clone, Copy, Debug)]
pub struct CommitMark {
    index: u64,
    /// A new leader learns what was committed before only when an entry of its own term is committed.
    term: u64,
}

impl CommitMark {
    fn is_reached_by(self, applied: Option<LogId>) -> bool {
        applied.is_some_and(|id| id.index >= self.index && id.leader_id.term >= self.term)
    }
}

impl Replica {
    /// The commits that this node knows of now. `None`: this node reaches no quorum, so it may have missed any number
    /// of commits.
    pub fn commit_mark(&self) -> Option<CommitMark> {
        self.has_quorum().then(|| {
            let announced = self.0.leader_contact.announced_commit();
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            let committed = metrics.cluster_committed.map_or(0, |id| id.index);
            CommitMark {
                index: committed.max(announced),
                term: metrics.current_term,
            }
        })
    }

    pub fn has_applied(&self, mark: CommitMark) -> bool {
        mark.is_reached_by(*self.0.applied.borrow())
    }

    /// Waits a short time until this node has applied the commits that it knows of now. Returns whether it has.
    pub async fn catch_up(&self) -> bool {
        self.catch_up_within(CATCH_UP_TIME_MAX).await
    }

    pub fn catch_up_within(&self, limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let caught_up = async {
                let mark = loop {
                    match self.commit_mark() {
                        Some(mark) => break mark,
                        None => sleep(LEADER_POLL).await,
                    }
                };
                self.0.applied.wait_for(|id| mark.is_reached_by(id)).await;
            };
            timeout(limit, caught_up).await.is_ok()
        })
    }

    /// Waits until a new leader has applied what was committed before its term. Returns whether it has.
    pub(crate) async fn wait_for_earlier_terms(&self, limit: Duration) -> bool {
        let term = self.0.raft.metrics().borrow_watched().current_term;
        let mark = CommitMark { index: 0, term };
        let reached = self.0.applied.wait_for(|id| mark.is_reached_by(id));
        timeout(limit, reached).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster_proto as wire;

    use super::*;
    use crate::raft::codec;

    #[test]
    fn one_missing_entry_is_too_many_and_so_is_a_term_without_a_commit() {
        let applied = |term, index| {
            let leader = 1;
            Some(codec::log_id(&wire::LogId {
                term,
                leader,
                index,
            }))
        };
        let mark = CommitMark { index: 9, term: 3 };
        assert!(mark.is_reached_by(applied(3, 9)) && mark.is_reached_by(applied(4, 10)));
        assert!(!mark.is_reached_by(applied(3, 8)));
        assert!(!mark.is_reached_by(applied(2, 9)));
        assert!(!mark.is_reached_by(None));
    }
}
