//! Shortens openraft's search for the end of a follower's log, where the follower gives no hints.
//!
//! A new leader first assumes that a follower has all entries. If not, the follower's hint says where its log ends. A
//! node up to feature level 6 gives none. Then openraft sends a few entries from the middle of the log, then from the
//! middle of the rest, and so on: a dozen round trips for a long log, while no node accepts mail.
//!
//! The follower's first success says how far it has applied the log. All nodes have the same committed entries, so the
//! follower has everything up to there. Therefore this node answers the next requests of the search itself. The search
//! ends with the first entry that the follower may lack. openraft wants each reply to come from the follower, so one
//! that has given a hint gets every request.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogSearch {
    /// The follower has accepted nothing yet.
    #[default]
    Begins,
    /// The follower has applied the log up to this entry.
    KnowsUpTo(u64),
    /// All entries go to the follower.
    Over,
}

impl LogSearch {
    /// Records that the follower lacks the entry before those of a request.
    pub(crate) fn conflicted(&mut self, has_hint: bool) {
        if has_hint {
            *self = Self::Over;
        }
    }

    /// Records that the follower has accepted entries, and how far it had applied the log before.
    pub(crate) fn accepted(&mut self, applied: u64) {
        if *self == Self::Begins {
            *self = match applied {
                // The follower may be empty, or its version does not report this.
                0 => Self::Over,
                _ => Self::KnowsUpTo(applied),
            };
        }
    }

    /// Whether the follower is known to have the entries of a request that ends with `last`.
    pub(crate) fn has(&mut self, last: u64) -> bool {
        match *self {
            Self::Begins | Self::Over => false,
            Self::KnowsUpTo(applied) if last <= applied => true,
            Self::KnowsUpTo(_) => {
                *self = Self::Over;
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of requests that the follower gets until the leader knows the end of its log. openraft searches in
    /// this way (in its module progress::entry).
    fn requests(log: u64, applied: u64) -> u64 {
        let mut search = LogSearch::default();
        let mut matching = 0;
        let mut sent = 0;
        while matching < log {
            let begin = matching + (log - matching) / 16 * 8;
            let last = (begin + 8).min(log);
            if !search.has(last) {
                sent += 1;
                search.accepted(applied);
            }
            matching = last;
        }
        sent
    }

    #[test]
    fn the_end_of_a_long_log_is_found_with_few_requests() {
        assert!(requests(30_000, 0) > 10, "a follower that reports nothing");
        assert_eq!(requests(30_000, 29_995), 2);
        assert!(requests(30_000, 29_980) <= 4);
    }

    #[test]
    fn a_follower_that_gives_hints_answers_each_request_itself() {
        for has_hint in [false, true] {
            let mut search = LogSearch::default();
            search.conflicted(has_hint);
            search.accepted(9);
            assert_eq!(search.has(5), !has_hint);
        }
    }

    #[test]
    fn what_a_follower_may_lack_is_sent_and_so_is_everything_after_it() {
        let mut search = LogSearch::default();
        assert!(!search.has(5), "the follower has not answered");
        search.accepted(9);
        assert!(search.has(9));
        assert!(!search.has(10));
        search.accepted(20);
        assert!(!search.has(9));

        let mut empty = LogSearch::default();
        empty.accepted(0);
        assert!(!empty.has(0), "the first entry has the index 0");
    }
}
