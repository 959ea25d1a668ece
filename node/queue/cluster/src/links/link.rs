//! Decides from unanswered probes what is wrong with the link from this node to another one.
//!
//! A probe may wait long behind the mail on its connection. So one connection carries nothing but probes: while that
//! one answers, a link whose other answers are late is only busy.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster_proto::Lack;

use crate::rpc::peers::Purpose;

/// The connections whose probes fill a whole packet. The connection for heartbeats must work even if such packets are
/// lost.
pub(super) const PADDED: [Purpose; 4] =
    [Purpose::Log, Purpose::Mail, Purpose::Bulk, Purpose::Probe];

/// An answer is late after this time. TCP has sent a lost packet several times by then.
const LATE: Duration = Duration::from_secs(5);

/// A connection that breaks once, and opens again, is no fault of the link.
const FAILURES_MAX: u32 = 1;

/// The connections that have a probe without an answer.
#[derive(Debug, Default)]
pub(super) struct Link(BTreeMap<Purpose, Unanswered>);

#[derive(Clone, Copy, Debug, Default)]
struct Unanswered {
    waited: Duration,
    failures: u32,
}

impl Link {
    /// Adds to a probe's wait. Only time in which this process ran counts. A paused node must not blame its links.
    pub(super) fn waited(&mut self, purpose: Purpose, time: Duration) {
        self.0.entry(purpose).or_default().waited += time;
    }

    pub(super) fn failed(&mut self, purpose: Purpose) {
        self.0.entry(purpose).or_default().failures += 1;
    }

    pub(super) fn answered(&mut self, purpose: Purpose) {
        self.0.remove(&purpose);
    }

    fn has_waited(&self, purpose: Purpose, time: Duration) -> bool {
        self.0.get(&purpose).is_some_and(|it| it.waited >= time)
    }

    pub(super) fn is_late(&self, purpose: Purpose) -> bool {
        self.has_waited(purpose, LATE)
    }

    /// `is_stalled`: entries do not commit. Only then is it a fault that entries or small bodies wait on a busy link.
    ///
    /// `loses_large_answers`: the other node cannot send large packets to this one. One large answer then stops its
    /// connection for good, so a late connection is not just busy.
    pub(super) fn lack(&self, is_stalled: bool, loses_large_answers: bool) -> Option<Lack> {
        let loses_large = PADDED.iter().all(|purpose| self.is_late(*purpose));
        let keeps_failing = |it: &Unanswered| {
            it.waited >= LATE && (it.failures > FAILURES_MAX || loses_large_answers)
        };
        if !loses_large && !self.0.values().any(keeps_failing) {
            let is_slow = self.is_late(Purpose::Log) || self.is_late(Purpose::Mail);
            return (is_stalled && is_slow).then_some(Lack::Speed);
        }
        Some(if self.has_waited(Purpose::Pulse, LATE / 2) {
            Lack::Answers
        } else if loses_large {
            Lack::LargePackets
        } else {
            Lack::Connections
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each connection: heartbeats, log, small bodies, large bodies, probes.
    fn link(words: &str) -> Link {
        let mut link = Link::default();
        for (purpose, word) in [Purpose::Pulse]
            .into_iter()
            .chain(PADDED)
            .zip(words.split(' '))
        {
            let (waited, failures) = match word {
                "late" => (LATE, 0),
                "broke-once" => (LATE, 1),
                "refused" => (LATE, 5),
                "just-refused" => (LATE / 2, 3),
                _ => continue,
            };
            link.waited(purpose, waited);
            (0..failures).for_each(|_| link.failed(purpose));
        }
        link
    }

    #[test]
    fn a_link_is_named_for_what_it_lacks_and_a_busy_one_lacks_nothing() {
        for (words, lack) in [
            ("good good good good good", None),
            ("good late late late good", None),
            ("good good good broke-once good", None),
            ("just-refused just-refused good good good", None),
            ("good late late late late", Some(Lack::LargePackets)),
            ("good good refused good good", Some(Lack::Connections)),
            ("late late late late late", Some(Lack::Answers)),
            ("refused just-refused good good good", Some(Lack::Answers)),
        ] {
            assert_eq!(link(words).lack(false, false), lack, "{words}");
        }
    }

    #[test]
    fn a_link_is_blamed_for_a_stall_only_if_entries_or_small_bodies_wait_on_it() {
        assert_eq!(
            link("good late good good good").lack(true, false),
            Some(Lack::Speed)
        );
        assert_eq!(link("good good good late good").lack(true, false), None);
    }
}
