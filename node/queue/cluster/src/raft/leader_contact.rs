//! When this node last heard from a leader.
//!
//! An entry may have to wait for its bodies before it enters the log. If its leader is lost meanwhile, the entry must
//! not enter the log any more. openraft would take it for a sign of life, and this node would refuse its vote to a new
//! leader until the leader lease expires again.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

#[derive(Default)]
pub(crate) struct LeaderContact(Mutex<Contact>);

#[derive(Default)]
struct Contact {
    /// When each node last sent entries or a heartbeat. A leader that was replaced may still send some.
    arrived: BTreeMap<u64, Instant>,
    /// When openraft last accepted entries or a heartbeat.
    accepted: Option<Instant>,
    /// Until then, what arrives is from a leader that has stepped down.
    ended_until: Option<Instant>,
    /// The highest index that a leader has called committed.
    announced_commit: u64,
}

impl LeaderContact {
    /// Records that entries or a heartbeat have arrived from `leader`.
    pub(crate) fn arrived(&self, leader: u64) {
        self.0.lock().arrived.insert(leader, Instant::now());
    }

    /// Records a leader's commit index. openraft learns of it later, if the request has to wait for bodies.
    pub(crate) fn announce_commit(&self, index: u64) {
        let mut contact = self.0.lock();
        contact.announced_commit = contact.announced_commit.max(index);
    }

    pub(crate) fn announced_commit(&self) -> u64 {
        self.0.lock().announced_commit
    }

    /// Records that openraft has accepted entries or a heartbeat.
    pub(crate) fn accepted(&self) {
        let mut contact = self.0.lock();
        let now = Some(Instant::now());
        if contact.ended_until <= now {
            contact.accepted = now;
        }
    }

    /// Records that the leader steps down, and that its successor cannot reach this node. Its last heartbeats come over
    /// other connections, and may arrive up to `delay_max` later.
    pub(crate) fn end(&self, delay_max: Duration) {
        let mut contact = self.0.lock();
        contact.accepted = None;
        contact.ended_until = Some(Instant::now() + delay_max);
    }

    /// Whether openraft has accepted entries or a heartbeat within this time.
    pub(crate) fn is_younger_than(&self, age: Duration) -> bool {
        let accepted = self.0.lock().accepted;
        accepted.is_some_and(|at| at.elapsed() < age)
    }

    pub(crate) fn is_silent(&self, leader: u64, silence_max: Duration) -> bool {
        self.heard(leader, silence_max).is_none()
    }

    /// Resolves when `leader` has sent nothing for this time.
    pub(crate) async fn lost(&self, leader: u64, silence_max: Duration) {
        while let Some(at) = self.heard(leader, silence_max) {
            sleep_until(at + silence_max).await;
        }
    }

    /// When `leader` last sent something, if that was within this time.
    fn heard(&self, leader: u64, within: Duration) -> Option<Instant> {
        let arrived = self.0.lock().arrived.get(&leader).copied();
        arrived.filter(|at| at.elapsed() < within)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// If data gets through in one direction only, a leader does not learn that it was replaced.
    #[tokio::test(start_paused = true)]
    async fn a_leader_is_silent_when_it_sends_nothing_whatever_its_predecessor_sends() {
        let contact = LeaderContact::default();
        assert!(contact.is_silent(2, SECOND));
        contact.arrived(2);
        sleep(SECOND / 2).await;
        contact.arrived(1);
        assert!(!contact.is_silent(2, SECOND));
        sleep(SECOND / 2).await;
        assert!(contact.is_silent(2, SECOND) && !contact.is_silent(1, SECOND));
        contact.arrived(2);
        assert!(!contact.is_silent(2, SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_lost_when_its_heartbeats_end() {
        let contact = Arc::new(LeaderContact::default());
        contact.arrived(1);
        let heartbeats = tokio::spawn({
            let contact = contact.clone();
            async move {
                for _ in 0..9 {
                    sleep(SECOND / 2).await;
                    contact.arrived(1);
                }
            }
        });
        let begun = Instant::now();
        contact.lost(1, SECOND).await;
        assert_eq!(begun.elapsed().as_secs(), 5);
        heartbeats.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_heartbeats_of_a_leader_that_has_stepped_down_show_no_quorum() {
        let contact = LeaderContact::default();
        contact.accepted();
        contact.end(SECOND);
        sleep(SECOND / 2).await;
        contact.accepted();
        assert!(!contact.is_younger_than(SECOND));
        sleep(SECOND / 2).await;
        contact.accepted();
        assert!(contact.is_younger_than(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_openraft_accepts_shows_a_quorum() {
        let contact = LeaderContact::default();
        contact.arrived(1);
        assert!(!contact.is_younger_than(SECOND));
        contact.accepted();
        assert!(contact.is_younger_than(SECOND));
        sleep(SECOND).await;
        assert!(!contact.is_younger_than(SECOND));
    }
}
