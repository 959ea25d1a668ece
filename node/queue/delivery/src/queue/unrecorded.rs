//! The messages that may arrive twice if this node dies now, and the limit of their number.
//!
//! Pure. A message is *unrecorded* from the beginning of its attempt until the outcome is committed. The node that
//! takes over sends it again. So no message is begun at the limit, and a domain gets at most about
//! [`COMMIT_MESSAGES_MAX`] messages in the time of one commit.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::Seq;
use tokio::time::Instant;

/// The most messages that one commit records.
pub(crate) const COMMIT_MESSAGES_MAX: usize = 64;

/// How long an outcome may wait to be recorded. After that no further message is begun: the leader is gone or this node
/// is cut off. A record takes less than this even between continents.
const RECORD_TIME: Duration = Duration::from_secs(1);

/// The most unrecorded messages of a domain whose primary gets so many connections.
/// `ops/manual/explanations/delivering-node.md` promises it.
pub(crate) const fn messages_max(connections: usize) -> usize {
    connections.saturating_add(COMMIT_MESSAGES_MAX)
}

#[derive(Debug, Default)]
pub(crate) struct Unrecorded {
    /// When each attempt ended. `None`: it is under way.
    ends: BTreeMap<Seq, Option<Instant>>,
}

impl Unrecorded {
    pub(crate) fn has_room(&self, connections: usize, now: Instant) -> bool {
        let is_late = |end: &Instant| now.saturating_duration_since(*end) >= RECORD_TIME;
        self.ends.len() < messages_max(connections) && !self.ends.values().flatten().any(is_late)
    }

    pub(crate) fn begin(&mut self, seq: Seq) {
        self.ends.insert(seq, None);
    }

    pub(crate) fn end(&mut self, seq: Seq, now: Instant) {
        self.ends.insert(seq, Some(now));
    }

    /// The outcome is committed, or there is none.
    pub(crate) fn remove(&mut self, seq: Seq) {
        self.ends.remove(&seq);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_the_default_settings_74_messages_may_arrive_twice_as_the_manual_says() {
        let connections = holdfast_config::Courier::default().connections_max as usize;
        let mut unrecorded = Unrecorded::default();
        let now = Instant::now();
        for seq in 1..=74 {
            assert!(unrecorded.has_room(connections, now));
            unrecorded.begin(Seq(seq));
        }
        unrecorded.end(Seq(7), now);
        assert!(!unrecorded.has_room(connections, now));
        unrecorded.remove(Seq(7));
        assert!(unrecorded.has_room(connections, now));
    }

    #[test]
    fn while_an_outcome_waits_too_long_to_be_recorded_no_message_is_begun() {
        let mut unrecorded = Unrecorded::default();
        let start = Instant::now();
        let soon = start + RECORD_TIME / 2;
        let late = start + RECORD_TIME;
        for (seq, end) in [(1, start), (2, start), (3, soon)] {
            unrecorded.end(Seq(seq), end);
        }
        assert!(unrecorded.has_room(1, soon) && !unrecorded.has_room(1, late));
        unrecorded.remove(Seq(1));
        assert!(!unrecorded.has_room(1, late), "one is still late");
        unrecorded.remove(Seq(2));
        assert!(unrecorded.has_room(1, late));
    }
}
