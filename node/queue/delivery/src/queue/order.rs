//! Keeps the mail from one sender to one mailbox in order.
//!
//! Pure. Such mail forms a [`Line`], in the order of acceptance, and only the first message of a line may be sent. A
//! message stands in one line for each recipient, and the lines move independently.
//!
//! A message leaves a line at the primary's reply, before that is recorded: a node that takes over sends the unrecorded
//! messages again, but they have arrived in order already. A message also leaves if the primary defers it, hangs on it
//! for [`HANG_TIME`], or interrupts it too often ([`Progress`]). Then others may overtake it.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::mutant;

/// A message whose session makes no progress for this long leaves its lines. A content filter takes less.
pub(crate) const HANG_TIME: Duration = Duration::from_secs(20);

/// Interrupted attempts after which a message leaves its lines, if the message may be the cause.
pub(crate) const TRIES_IF_SUSPECT: u32 = 4;

/// The same limit if the primary has seen only sender and mailbox, which all messages of the line share.
pub(crate) const TRIES_MAX: u32 = 16;

/// The longest retry delay of an interrupted message that blocks a line.
pub(crate) const INTERRUPTED_WAIT_MAX: Duration = Duration::from_secs(10);

/// Positions in all lines of a domain, about 60 bytes each. Later mail is read when there is room.
const POSITIONS_MAX: usize = 1 << 20;

/// The hash of a sender and a mailbox. A collision only slows the two pairs down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Line(pub(crate) u64);

/// What an attempt means for the lines of its message.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// These recipients leave their lines: the primary has accepted, refused or deferred the message, or may have it.
    pub(crate) answered: Vec<u32>,
    /// The attempt was interrupted, by a broken connection or a rate limit. The other recipients keep their positions,
    /// until the message has had this many interrupted attempts.
    pub(crate) tries_max: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Lines {
    by_line: BTreeSet<(Line, Seq)>,
    by_message: BTreeSet<(Seq, Line)>,
    /// Messages that have become the first of a line.
    called: VecDeque<Seq>,
}

impl Lines {
    /// Inserts the message by its order of acceptance, which may be ahead of others.
    pub(crate) fn join(&mut self, seq: Seq, line: Line) {
        self.by_line.insert((line, seq));
        self.by_message.insert((seq, line));
    }

    pub(crate) fn leave(&mut self, seq: Seq, line: Line) {
        self.by_message.remove(&(seq, line));
        if self.by_line.remove(&(line, seq)) {
            let first = self.first(line);
            self.called.extend(first.filter(|first| *first > seq));
        }
    }

    pub(crate) fn leave_all_but(&mut self, seq: Seq, kept: impl IntoIterator<Item = Line>) {
        let kept: HashSet<Line> = kept.into_iter().collect();
        let left = self.lines(seq).filter(|line| !kept.contains(line));
        for line in left.collect::<Vec<_>>() {
            self.leave(seq, line);
        }
    }

    pub(crate) fn leave_all(&mut self, seq: Seq) {
        self.leave_all_but(seq, []);
    }

    /// A message that has become the first of a line since the last call.
    pub(crate) fn next_called(&mut self) -> Option<Seq> {
        self.called.pop_front()
    }

    pub(crate) fn has(&self, seq: Seq, line: Line) -> bool {
        self.by_line.contains(&(line, seq))
    }

    /// Whether an older message stands in the line.
    pub(crate) fn is_behind(&self, seq: Seq, line: Line) -> bool {
        self.first(line).is_some_and(|first| first < seq) && !mutant("order-is-not-kept")
    }

    /// Whether the message is the first of any line.
    pub(crate) fn is_first(&self, seq: Seq) -> bool {
        self.lines(seq).any(|line| !self.is_behind(seq, line))
    }

    pub(crate) fn lines(&self, seq: Seq) -> impl Iterator<Item = Line> {
        let positions = self
            .by_message
            .range((seq, Line(0))..=(seq, Line(u64::MAX)));
        positions.map(|(_, line)| *line)
    }

    /// The messages after this one, each once for every line.
    pub(crate) fn messages(&self, after: Option<Seq>) -> impl Iterator<Item = Seq> {
        let from = after.map_or(Bound::Unbounded, |seq| {
            Bound::Excluded((seq, Line(u64::MAX)))
        });
        let positions = self.by_message.range((from, Bound::Unbounded));
        positions.map(|(seq, _)| *seq)
    }

    /// Whether the rows that follow `after` may be read. Messages that are in a line already need no more memory.
    pub(crate) fn has_room(&self, after: Option<Seq>) -> bool {
        self.by_line.len() < POSITIONS_MAX || self.messages(after).next().is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_line.is_empty()
    }

    fn first(&self, line: Line) -> Option<Seq> {
        let (found, seq) = self.by_line.range((line, Seq(0))..).next()?;
        (*found == line).then_some(*seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: Line = Line(1);
    const BOB: Line = Line(2);

    #[test]
    fn only_the_departure_of_the_first_message_calls_the_next() {
        let mut order = Lines::default();
        for seq in [3, 1, 2] {
            order.join(Seq(seq), ANN);
        }
        order.join(Seq(3), BOB);
        assert!(order.is_behind(Seq(3), ANN) && order.is_first(Seq(3)));
        order.leave_all(Seq(2));
        assert_eq!(order.next_called(), None);
        order.leave(Seq(1), ANN);
        assert_eq!(order.next_called(), Some(Seq(3)));
        order.leave_all_but(Seq(3), [BOB]);
        assert_eq!(order.lines(Seq(3)).collect::<Vec<_>>(), [BOB]);
    }

    #[test]
    fn full_lines_admit_no_later_mail_until_a_message_leaves() {
        let mut order = Lines::default();
        let last = POSITIONS_MAX as u64;
        for seq in 1..=last {
            order.join(Seq(seq), ANN);
        }
        assert!(!order.has_room(Some(Seq(last))));
        assert!(order.has_room(None), "a pass reads the same messages again");
        order.leave_all(Seq(1));
        assert!(order.has_room(Some(Seq(last))));
    }
}
