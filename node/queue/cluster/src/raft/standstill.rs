//! Finds *standstills*: times in which the cluster committed nothing, because it had no quorum or no node was running.
//!
//! Each node's self-test commits an entry every 30 seconds, also in an idle cluster. So a long gap between the times of
//! two entries is a standstill, unless the clocks have jumped. Only the leader that writes the entry after the gap can
//! tell which, because only it is sure to have been there. It takes the gap for a jump if it saw the cluster work until
//! just before.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_mail::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Replica;

/// The pause between two self-tests, followed by an election or a restart, is shorter.
const STANDSTILL_MIN: Duration = Duration::from_secs(120);

/// An older entry is replayed or fetched late, so it does not show that the cluster works now.
const ENTRY_AGE_MAX: Duration = Duration::from_secs(30);

/// The cluster has committed no entry between these logged times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standstill {
    pub from: Timestamp,
    pub until: Timestamp,
}

#[derive(Default)]
pub(crate) struct StandstillFinder {
    seen: Mutex<SeenEntries>,
    has_found: Notify,
}

#[derive(Default)]
struct SeenEntries {
    /// The logged time of this node's state. `None`: the state is empty.
    logged: Option<Timestamp>,
    /// The latest time that this process has given to an entry, as the leader.
    stamped: Option<Timestamp>,
    /// When this process last applied a new entry. `None`: it has applied none, or has lost the quorum since.
    worked_at: Option<Instant>,
    found: VecDeque<Standstill>,
}

impl StandstillFinder {
    /// Records the logged time of a stored state or a snapshot. The entries before it are not known.
    pub(crate) fn note_state(&self, logged: Timestamp) {
        self.seen.lock().logged = Some(logged).filter(|at| at.0 > 0);
    }

    /// Records the time of an entry that this node is about to write as the leader.
    pub(crate) fn note_stamp(&self, at: Timestamp) {
        let mut seen = self.seen.lock();
        seen.stamped = seen.stamped.max(Some(at));
    }

    /// Records that this node has had no quorum for longer than an election takes.
    pub(crate) fn note_lost_quorum(&self) {
        self.seen.lock().worked_at = None;
    }

    /// Records the logged time after an entry was applied. `now` is the time on which the clocks agree.
    pub(crate) fn note_entry(&self, at: Timestamp, now: Timestamp) {
        let mut seen = self.seen.lock();
        let before = seen.logged.replace(at);
        if now.since(at) > ENTRY_AGE_MAX {
            return;
        }
        let worked_at = seen.worked_at.replace(Instant::now());
        let has_just_worked = worked_at.is_some_and(|at| at.elapsed() < STANDSTILL_MIN);
        if let Some(from) = before.filter(|from| at.since(*from) >= STANDSTILL_MIN)
            && seen.stamped >= Some(at)
            && !has_just_worked
        {
            seen.found.push_back(Standstill { from, until: at });
            self.has_found.notify_one();
        }
    }
}

impl Replica {
    /// Waits for a standstill that this node has ended as the leader. Each is returned once.
    pub async fn next_standstill(&self) -> Standstill {
        let finder = &self.0.peers.clock.standstills;
        loop {
            let found = finder.seen.lock().found.pop_front();
            match found {
                Some(standstill) => return standstill,
                None => finder.has_found.notified().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays what one process sees, after a start with the state of second 1. Returns the standstills, in seconds.
    ///
    /// `wait` and `jump` move the clock, with and without real time. The node writes an entry (`lead`), applies a new
    /// one of another leader (`follow`), or applies an old one (`replay`).
    async fn found_in(story: &str) -> Vec<(u64, u64)> {
        let finder = StandstillFinder::default();
        let mut now = Timestamp(1_000);
        finder.note_state(now);
        for step in story.split(", ") {
            let (verb, seconds) = step.split_once(' ').unwrap_or((step, "0"));
            let time = Duration::from_secs(seconds.parse().unwrap());
            match verb {
                "wait" => {
                    tokio::time::advance(time).await;
                    now = now.plus(time);
                }
                "jump" => now = now.plus(time),
                "lead" => {
                    finder.note_stamp(now);
                    finder.note_entry(now, now);
                }
                "follow" => finder.note_entry(now, now),
                "replay" => finder.note_entry(Timestamp(0).plus(time), now),
                "snapshot" => finder.note_state(Timestamp(0).plus(time)),
                "no-quorum" => finder.note_lost_quorum(),
                other => panic!("{other}"),
            }
        }
        let found = finder.seen.into_inner().found.into_iter();
        Vec::from_iter(found.map(|it| (it.from.0 / 1000, it.until.0 / 1000)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_gap_in_the_log_is_a_standstill_unless_the_clocks_have_jumped() {
        for (story, expected) in [
            ("lead, wait 720, lead, wait 30, lead", &[(1, 721)][..]),
            ("follow, wait 720, lead", &[(1, 721)]),
            // The old leader's last entry commits only when the quorum is back.
            ("lead, wait 720, replay 3, lead", &[(3, 721)]),
            // All nodes were down.
            ("jump 3600, replay 20, wait 40, lead", &[(20, 3641)]),
            ("lead, no-quorum, jump 86400, lead", &[(1, 86401)]),
            ("lead, wait 30, no-quorum, wait 60, lead", &[]),
            ("lead, wait 30, jump 86400, lead, jump 600, lead", &[]),
            ("follow, jump 86400, wait 3, lead", &[]),
            // Only this node was away, and the clocks jumped meanwhile.
            ("jump 600, follow, lead", &[]),
            ("lead, no-quorum, wait 600, snapshot 590, lead", &[]),
            ("jump 900, replay 600, replay 880, lead", &[]),
            // A new cluster has no past.
            ("snapshot 0, jump 900, lead", &[]),
        ] {
            assert_eq!(found_in(story).await, expected, "{story}");
        }
    }
}
