//! Which message of a domain goes next.
//!
//! Pure: rows and times go in, the next message comes out. The whole queue is in the ledger. Memory has one page of it,
//! the messages under way, the retry times, and the *lines* that keep one sender's mail in order (`order.rs`).
//!
//! A message is *busy* from when it is taken until the local state shows its outcome, so it is never taken twice. It
//! *waits* after a deferral, or for a mailbox's rate (`mailboxes.rs`). Beyond [`WAITS_MAX`], waiting messages are found
//! again by the next *pass* over the whole queue. A message that is behind others in all its lines keeps only its
//! positions in memory. It is *called*, and its row is read again, when it becomes the first of a line.
//!
//! Messages that were never tried go before retries, but after [`FRESH_IN_A_ROW`] of them a retry gets its turn.
//! A primary that defers everything gets a back-off, but only of the retries: its answers may be about those messages.
//! Messages that were called, or that waited for their turn, alternate with new ones.

pub(crate) mod concurrency;
pub(crate) mod dispatch;
pub(crate) mod mailboxes;
pub(crate) mod order;
pub(crate) mod unrecorded;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_ledger::query::QueueEntry;
use holdfast_mail::Timestamp;
use tokio::time::Instant;

use mailboxes::{Mailboxes, RecipientKeys, SLOW};
use order::{INTERRUPTED_WAIT_MAX, Lines, Progress};

/// Pages double in size, so that thousands of domains whose primary is down cost few reads and little memory.
const FIRST_PAGE_ROWS: usize = 16;
const PAGE_ROWS: usize = 256;

/// Waiting messages whose times are remembered: about 4 MiB for a domain.
pub(super) const WAITS_MAX: usize = 16_384;

/// The time until the next pass, if more than [`WAITS_MAX`] messages wait.
pub(super) const PASS_INTERVAL: Duration = Duration::from_secs(60);

/// First attempts before a retry that is due gets its turn.
const FRESH_IN_A_ROW: u32 = 3;

/// After a broken connection, a message is tried as soon as the primary is back, but only so often. A message that
/// breaks each connection must not be the first one each time.
const BROUGHT_FORWARD_MAX: u32 = 3;

/// The shortest time after which a message under way counts as slow, however many are slow already.
const SLOW_MIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Messages that were read, are the first of a line and are not known yet, in the order of acceptance.
    page: VecDeque<QueuedMessage>,
    /// The next message to be taken, with the recipients that can get it now.
    next: Option<Job>,
    /// The last row of the pages read so far.
    cursor: Option<Seq>,
    last_page_rows: usize,
    /// There were no rows after the cursor when it was last checked.
    at_end: bool,
    /// From a flush until the end of the pass: no message waits.
    is_flush: bool,
    /// The messages that are next, busy, or waiting.
    known: BTreeMap<Seq, MessageState>,
    /// Busy messages whose attempt is under way, and its beginning.
    under_way: BTreeSet<(Instant, Seq)>,
    /// Messages that wait for their turn or for a connection. They go before retries.
    firsts: BTreeSet<(Instant, Seq)>,
    retries: BTreeSet<(Instant, Seq)>,
    no_retries_until: Option<Instant>,
    /// First attempts since the last retry.
    fresh_in_a_row: u32,
    /// The last message came from `firsts`, so the next one comes from `page`.
    is_pages_turn: bool,
    /// When to begin the next pass, if there are messages whose times are not remembered.
    next_pass: Option<Instant>,
    order: Lines,
    pub(super) mailboxes: Mailboxes,
}

/// A row of the view, and its recipients.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) entry: QueueEntry,
    pub(super) rcpts: Vec<RecipientKeys>,
    /// The ledger's time of the next attempt. It does not apply after a flush.
    pub(super) not_before: Option<Instant>,
}

/// The answer to [`Look::Page`].
pub(super) struct Page {
    pub(super) seqs: Vec<Seq>,
    /// The rows for which [`Queue::is_new`] is true.
    pub(super) new: Vec<QueuedMessage>,
}

#[derive(Debug, Default)]
struct MessageState {
    /// When the message's row is read again. `None`: the message is next, or busy.
    at: Option<Instant>,
    /// When the recipients that have left their lines are tried again. The others do not wait for it.
    retry_at: Option<Instant>,
    /// While an attempt is under way: its beginning and its recipients.
    attempt: Option<(Instant, Vec<RecipientKeys>)>,
    /// While the message is next or busy: when the recipients outside this attempt are due.
    later: Option<Instant>,
    /// Attempts by this node under this lease.
    attempts: u32,
    /// See [`Job::was_offered`].
    was_offered: bool,
    /// How many of these attempts were interrupted, and whether the last one was.
    interruptions: u32,
    is_interrupted: bool,
    /// The message waits only because a connection broke.
    until_back: bool,
    /// A flush has come after the end of its last attempt.
    is_flushed: bool,
    /// Its row may have recipients that are in no line and in no attempt.
    is_outdated: bool,
    /// A copy from the row. A change shows that a person has released or redelivered the message.
    kept_until: Option<Timestamp>,
}

/// What to do to get the next message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Look {
    /// Call `take`.
    Ready,
    /// Read this many rows that follow `after`, then call `add_page`.
    Page { after: Option<Seq>, rows: usize },
    /// Read this row, then call `add_row`.
    Row(Seq),
    /// No message can be taken until then, or until an attempt ends or mail is added.
    Nothing { until: Option<Instant> },
}

#[derive(Debug)]
pub(super) struct Job {
    pub(super) entry: QueueEntry,
    /// The recipients of this attempt.
    pub(super) rcpts: Vec<RecipientKeys>,
    /// Earlier attempts, by any node.
    pub(super) attempts: u32,
    /// An attempt under this lease has ended, even one that does not count.
    pub(super) was_offered: bool,
}

/// What comes after an attempt, for its recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum After {
    /// No recipient of the attempt is queued any more.
    Done,
    /// The primary deferred the message.
    Retry(Duration),
    /// Only the connection failed, so the message is tried earlier if the primary is back.
    UntilBack(Duration),
    /// The primary was not asked about some recipients yet.
    GoOn,
}

impl Queue {
    pub(super) fn look(&mut self, now: Instant) -> Look {
        loop {
            while let Some(seq) = self.order.next_called() {
                self.call(seq, now);
            }
            if self.next.is_some() {
                return Look::Ready;
            }
            if !self.has_fresh() && self.next_pass.is_some_and(|at| at <= now) {
                self.begin_pass();
            }
            if let Some(seq) = self.due(now) {
                return Look::Row(seq);
            }
            let Some(queued) = self.page.pop_front() else {
                break;
            };
            self.is_pages_turn = false;
            self.consider(queued, now);
        }
        if self.has_fresh() {
            return Look::Page {
                after: self.cursor,
                rows: self.page_rows(),
            };
        }
        let first = |waits: &BTreeSet<(Instant, Seq)>| waits.first().map(|(at, _)| *at);
        let retry =
            first(&self.retries).map(|at| self.no_retries_until.map_or(at, |end| at.max(end)));
        Look::Nothing {
            until: earliest([first(&self.firsts), retry, self.next_pass]),
        }
    }

    fn page_rows(&self) -> usize {
        (2 * self.last_page_rows).clamp(FIRST_PAGE_ROWS, PAGE_ROWS)
    }

    /// Whether this pass has more messages.
    fn has_fresh(&self) -> bool {
        !self.page.is_empty() || !self.at_end && self.order.has_room(self.cursor)
    }

    /// A waiting message whose time has come, unless a new one is next.
    fn due(&self, now: Instant) -> Option<Seq> {
        let due = |waits: &BTreeSet<(Instant, Seq)>| {
            let first = waits.first().filter(|(at, _)| *at <= now);
            first.map(|(_, seq)| *seq)
        };
        let retry = due(&self.retries).filter(|_| self.no_retries_until <= Some(now));
        let first = due(&self.firsts);
        if retry.is_some() && self.fresh_in_a_row >= FRESH_IN_A_ROW {
            retry
        } else if self.has_fresh() {
            first.filter(|_| !self.is_pages_turn)
        } else {
            first.or(retry)
        }
    }

    /// Makes a message due that is now the first of a line. One that is in the page, next or busy needs no call.
    fn call(&mut self, seq: Seq, now: Instant) {
        let in_page = self.page.binary_search_by_key(&seq, |it| it.entry.seq);
        let is_waiting = self.known.get(&seq).is_none_or(|known| known.at.is_some());
        if is_waiting && in_page.is_err() {
            self.wait(seq, now, now);
        }
    }

    /// Makes the message the next one if a recipient can get it now. Otherwise it waits.
    fn consider(&mut self, queued: QueuedMessage, now: Instant) {
        let QueuedMessage { entry, rcpts, .. } = queued;
        let seq = entry.seq;
        let retry_at = self.known.get(&seq).and_then(|known| known.retry_at);
        self.line_up(seq, &rcpts, retry_at.is_some());
        let mut free = Vec::new();
        let mut later = None;
        for rcpt in rcpts {
            if retry_at > Some(now) && !self.order.has(seq, rcpt.line()) {
                later = retry_at;
            } else if self.order.is_behind(seq, rcpt.line()) {
                self.order.join(seq, rcpt.line());
            } else if let Some(at) = retry_at
                .and(self.mailboxes.no_retries_until(rcpt, now))
                .filter(|_| !self.order.has(seq, rcpt.line()))
            {
                later = earliest([later, Some(at)]);
            } else {
                free.push(rcpt);
            }
        }
        let may_wait = self.waits() < WAITS_MAX;
        let admitted = self.mailboxes.admit(seq, &free, may_wait, now);
        let known = self.known.entry(seq).or_default();
        known.kept_until = entry.kept_until;
        known.is_outdated = false;
        known.later = earliest([later, admitted.later]);
        if !admitted.now.is_empty() {
            self.next = Some(Job {
                attempts: entry.attempts.max(known.attempts),
                was_offered: known.was_offered,
                entry,
                rcpts: admitted.now,
            });
        } else if let Some(at) = known.later {
            self.wait(seq, at, now);
        } else {
            self.forget(seq);
        }
    }

    /// Puts the message into the lines of these recipients, and no others. A retry joins no new line, so that many
    /// deferred messages do not delay one that was never tried.
    fn line_up(&mut self, seq: Seq, rcpts: &[RecipientKeys], is_retry: bool) {
        let lines = rcpts.iter().map(|rcpt| rcpt.line());
        self.order.leave_all_but(seq, lines.clone());
        if !is_retry {
            lines.for_each(|line| self.order.join(seq, line));
        }
    }

    /// Whether a pass has to read the message's recipients. Other messages have a timer, or will be called.
    pub(super) fn is_new(&self, entry: &QueueEntry) -> bool {
        let seq = entry.seq;
        match self.known.get(&seq) {
            Some(known) => known.at.is_some() && known.kept_until != entry.kept_until,
            None => {
                self.order.lines(seq).count() != entry.pending.len() || self.order.is_first(seq)
            }
        }
    }

    /// Takes the rows that [`Look::Page`] asked for.
    pub(super) fn add_page(&mut self, Page { seqs, new }: Page, now: Instant) {
        self.last_page_rows = self.page_rows();
        self.at_end = seqs.len() < self.last_page_rows;
        let last = seqs.last().copied();
        let covered = self.order.messages(self.cursor);
        let covered = covered.take_while(|seq| self.at_end || Some(*seq) <= last);
        let is_gone = |seq: &Seq| seqs.binary_search(seq).is_err() && !self.known.contains_key(seq);
        for seq in covered.filter(is_gone).collect::<BTreeSet<_>>() {
            self.order.leave_all(seq);
        }
        self.cursor = last.or(self.cursor);
        for queued in new {
            self.add(queued, now);
        }
        self.is_flush &= !self.at_end;
        self.is_pages_turn &= !self.page.is_empty();
    }

    fn add(&mut self, queued: QueuedMessage, now: Instant) {
        let seq = queued.entry.seq;
        self.forget(seq);
        let is_backing_off = |until: &Instant| *until > now && queued.entry.attempts > 0;
        let not_before = queued
            .not_before
            .max(self.no_retries_until.filter(is_backing_off));
        if let Some(at) = not_before.filter(|_| !self.is_flush) {
            self.order.leave_all(seq);
            let known = self.known.entry(seq).or_default();
            known.retry_at = Some(at);
            known.attempts = queued.entry.attempts;
            known.kept_until = queued.entry.kept_until;
            return self.wait(seq, at, now);
        }
        self.line_up(seq, &queued.rcpts, false);
        if self.order.is_first(seq) {
            self.page.push_back(queued);
        }
    }

    /// Takes the row that [`Look::Row`] asked for. `None`: it is gone.
    pub(super) fn add_row(&mut self, seq: Seq, row: Option<QueuedMessage>, now: Instant) {
        if self.end_wait(seq) {
            self.fresh_in_a_row = 0;
        } else {
            self.is_pages_turn = true;
        }
        match row {
            Some(queued) => self.consider(queued, now),
            None => {
                self.order.leave_all(seq);
                self.forget(seq);
            }
        }
    }

    pub(super) fn take(&mut self, now: Instant) -> Option<Job> {
        let job = self.next.take()?;
        let seq = job.entry.seq;
        let known = self.known.entry(seq).or_default();
        if known.retry_at.is_none() {
            self.fresh_in_a_row = self.fresh_in_a_row.saturating_add(1);
        }
        known.attempt = Some((now, job.rcpts.clone()));
        self.under_way.insert((now, seq));
        self.mailboxes.begin(&job.rcpts, now);
        Some(job)
    }

    /// Lets other mail overtake a message whose attempt makes no progress.
    pub(super) fn on_hang(&mut self, seq: Seq) {
        if let Some(known) = self.known.get_mut(&seq) {
            known.is_outdated = true;
            self.order.leave_all(seq);
        }
    }

    /// Updates lines and mailboxes after an attempt. The message stays busy, because its outcome is not recorded yet.
    pub(super) fn ended(&mut self, seq: Seq, progress: &Progress, now: Instant) {
        let Some(known) = self.known.get_mut(&seq) else {
            return;
        };
        let Some((began, rcpts)) = known.attempt.take() else {
            return;
        };
        known.is_flushed = false;
        known.was_offered = true;
        self.under_way.remove(&(began, seq));
        self.mailboxes.end(&rcpts, began, now);
        known.is_interrupted = progress.tries_max.is_some();
        known.interruptions += u32::from(known.is_interrupted);
        for rcpt in rcpts {
            let is_answered = progress.answered.contains(&rcpt.recipient);
            match progress.tries_max {
                // The primary was not asked.
                None if !is_answered => continue,
                Some(max) if !is_answered && known.interruptions < max => {
                    self.order.join(seq, rcpt.line());
                }
                _ => self.order.leave(seq, rcpt.line()),
            }
            self.mailboxes.use_reservation(seq, rcpt);
        }
    }

    /// Schedules a busy message's next attempt, or forgets the message. The view must already show any outcome.
    pub(super) fn settle(&mut self, seq: Seq, after: After, now: Instant) {
        let Some(known) = self.known.get_mut(&seq) else {
            return;
        };
        known.until_back = matches!(after, After::UntilBack(_));
        let mut own = None;
        let mut backoff = Duration::ZERO;
        match after {
            After::Done => {}
            After::GoOn => own = Some(now),
            After::Retry(delay) | After::UntilBack(delay) => {
                known.attempts += 1;
                known.retry_at = if std::mem::take(&mut known.is_flushed) {
                    Some(now)
                } else {
                    known.retry_at.max(Some(now + delay))
                };
                own = known.retry_at;
                if known.is_interrupted {
                    backoff = delay.min(INTERRUPTED_WAIT_MAX);
                }
            }
        }
        let is_called = known.is_outdated || self.order.is_first(seq);
        match earliest([own, known.later, is_called.then_some(now + backoff)]) {
            Some(at) => self.wait(seq, at, now),
            None => self.forget(seq),
        }
    }

    /// Sets the message's timer. Beyond [`WAITS_MAX`] timers, the next pass finds the message instead.
    fn wait(&mut self, seq: Seq, at: Instant, now: Instant) {
        self.end_wait(seq);
        if at > now && self.waits() >= WAITS_MAX {
            self.forget(seq);
            self.next_pass.get_or_insert(now + PASS_INTERVAL);
            return;
        }
        let known = self.known.entry(seq).or_default();
        known.at = Some(at);
        // A retry that waits for its mailbox too is still a retry.
        let is_retry = known.retry_at.is_some_and(|retry_at| retry_at <= at);
        if is_retry && !known.until_back && !self.order.is_first(seq) {
            self.retries.insert((at, seq));
        } else {
            self.firsts.insert((at, seq));
        }
    }

    /// Returns whether the message has waited for a retry.
    fn end_wait(&mut self, seq: Seq) -> bool {
        let at = self.known.get_mut(&seq).and_then(|known| known.at.take());
        at.is_some_and(|at| !self.firsts.remove(&(at, seq)) && self.retries.remove(&(at, seq)))
    }

    /// Drops the message's timer, state and reservations. Its positions in the lines stay.
    fn forget(&mut self, seq: Seq) {
        self.end_wait(seq);
        self.known.remove(&seq);
        self.mailboxes.forget(seq);
    }

    /// The messages that are known to wait for a retry.
    pub(super) fn retries(&self) -> usize {
        self.retries.len()
    }

    fn waits(&self) -> usize {
        self.firsts.len() + self.retries.len()
    }

    /// `None` ends a back-off.
    pub(super) fn back_off_retries(&mut self, until: Option<Instant>) {
        self.no_retries_until = until;
    }

    pub(super) fn on_new_mail(&mut self) {
        self.at_end = false;
    }

    /// Makes all mail due now. The order of the lines and the rates of the mailboxes still apply.
    pub(super) fn flush(&mut self, now: Instant) {
        for known in self.known.values_mut() {
            known.is_flushed = true;
        }
        self.mailboxes.flush(now);
        self.bring_forward(now, |_| true);
        self.begin_pass();
        self.is_flush = true;
    }

    /// Makes one message due now, or as soon as it is no longer busy.
    pub(super) fn retry_now(&mut self, seq: Seq, now: Instant) {
        let Some(known) = self.known.get_mut(&seq) else {
            return;
        };
        known.is_flushed = true;
        if known.at.is_some() {
            known.retry_at = Some(now);
            self.wait(seq, now, now);
        } else if known.retry_at > Some(now) {
            // Recipients outside the current attempt wait for that time.
            known.retry_at = Some(now);
            known.later = Some(now);
        }
    }

    /// Starts a new pass: a requeue can add rows before the cursor, and recipients to a row that was read already.
    pub(super) fn on_requeue(&mut self) {
        for known in self.known.values_mut() {
            known.is_outdated = known.at.is_none();
        }
        self.is_pages_turn = true;
        self.begin_pass();
    }

    /// Makes the messages due that wait only because of a broken connection.
    pub(super) fn on_primary_back(&mut self, now: Instant) {
        self.bring_forward(now, |known| {
            known.until_back && known.attempts <= BROUGHT_FORWARD_MAX
        });
    }

    /// The number of messages that were read and that no other message blocks.
    pub(super) fn ready(&self) -> usize {
        usize::from(self.next.is_some()) + self.page.len()
    }

    /// Returns how many attempts are slow, and when the next one will be. Each slow attempt halves the threshold for
    /// the next, so that other mail waits for a few seconds at most.
    pub(super) fn slow(&self, now: Instant) -> (usize, Option<Instant>) {
        let mut wait_max = SLOW;
        for (slow, (began, _)) in self.under_way.iter().enumerate() {
            let slow_at = *began + wait_max;
            if slow_at > now {
                return (slow, Some(slow_at));
            }
            wait_max = (wait_max / 2).max(SLOW_MIN);
        }
        (self.under_way.len(), None)
    }

    /// No message is left to send. The outcomes of the last ones may not be recorded yet.
    pub(super) fn is_all_sent(&self) -> bool {
        let is_read = self.at_end && self.next_pass.is_none();
        is_read && self.order.is_empty() && self.ready() + self.waits() == 0
    }

    /// All mail that is left waits for its time.
    pub(super) fn is_idle(&self) -> bool {
        !self.has_fresh() && self.known.len() == self.waits()
    }

    /// There is no message left: none read, none under way, none waiting.
    pub(super) fn is_drained(&self) -> bool {
        self.is_all_sent() && self.known.is_empty()
    }

    fn begin_pass(&mut self) {
        self.page.clear();
        self.cursor = None;
        self.at_end = false;
        self.next_pass = None;
    }

    fn bring_forward(&mut self, now: Instant, which: impl Fn(&MessageState) -> bool) {
        self.no_retries_until = None;
        for waits in [&mut self.firsts, &mut self.retries] {
            for (mut at, seq) in std::mem::take(waits) {
                let Some(known) = self.known.get_mut(&seq) else {
                    continue;
                };
                if which(known) {
                    at = at.min(now);
                    known.retry_at = known.retry_at.map(|at| at.min(now));
                }
                known.at = Some(at);
                waits.insert((at, seq));
            }
        }
    }
}

fn earliest<const N: usize>(times: [Option<Instant>; N]) -> Option<Instant> {
    times.into_iter().flatten().min()
}

#[cfg(test)]
mod tests;
