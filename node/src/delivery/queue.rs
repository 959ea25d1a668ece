//! Which message of a domain goes next.
//!
//! Pure: rows of the view and times go in, the next message comes out. The complete queue is in the ledger. Here are one
//! page of it, the messages under way, and the times of retries. So memory does not grow with the queue.
//!
//! A message is *busy* from when it is taken until its outcome is recorded. It *waits* if the primary deferred it, or if
//! the turn of its mailboxes has not come (`mailboxes.rs`). If too many messages wait, the times of the others are not
//! remembered, and these messages come again with the next *pass* over the whole queue.
//!
//! Messages that were never tried go before retries, but after [`FRESH_IN_A_ROW`] of them a retry gets its turn.
//! Messages that waited for their turn alternate with new ones.
//!
//! A message is settled here only after the view shows its recorded outcome. So a row that is read from the view is
//! always one to act on.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_ledger::query::QueueEntry;
use tokio::time::Instant;

use crate::delivery::mailboxes::{Admitted, MailboxTurn, Mailboxes, SLOW};

/// Rows read from the view at a time.
pub(super) const PAGE_ROWS: usize = 256;

/// Messages whose outcome is not recorded yet. If this node dies, these may arrive twice.
pub(super) const BUSY_MAX: usize = 512;

/// How long an outcome may wait to be recorded. After that no further message is begun: the leader is gone or this node
/// is cut off, and each message that it still delivers may arrive twice. A record takes less than this even between
/// continents.
pub(super) const RECORD_TIME: Duration = Duration::from_secs(1);

/// Waiting messages whose times are remembered: about 2 MiB for a domain.
pub(super) const WAITS_MAX: usize = 16_384;

/// If there are more, how long until the next pass.
pub(super) const PASS_INTERVAL: Duration = Duration::from_secs(60);

/// First attempts before a retry that is due gets its turn.
const FRESH_IN_A_ROW: u32 = 3;

/// After a broken connection, a message is tried as soon as the primary is back, but only so often. A message that breaks
/// each connection must not be the first one each time.
const BROUGHT_FORWARD_MAX: u32 = 3;

/// The shortest time after which a message under way counts as slow, however many are slow already.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Messages that were read and not taken yet, in the order of acceptance.
    page: VecDeque<QueuedMessage>,
    /// Messages that were read because their time has come.
    due: VecDeque<QueuedMessage>,
    /// The next message to be taken, with the recipients that can get it now.
    next: Option<Job>,
    /// The last row of the pages read so far.
    cursor: Option<Seq>,
    /// There were no rows after the cursor when it was last checked.
    at_end: bool,
    /// From a flush until the end of the pass: no message waits.
    is_flush: bool,
    /// The messages that are in `due` or `next`, busy, or waiting.
    known: HashMap<Seq, RetryState>,
    busy: usize,
    /// Busy messages whose attempt is under way, and its beginning.
    under_way: BTreeSet<(Instant, Seq)>,
    /// Busy messages whose attempt is over, and its end.
    unrecorded: BTreeSet<(Instant, Seq)>,
    /// Waiting messages that no server has answered about yet. They go before retries.
    firsts: BTreeSet<(Instant, Seq)>,
    retries: BTreeSet<(Instant, Seq)>,
    /// First attempts since the last retry.
    fresh_in_a_row: u32,
    /// The last message had waited for its turn, so a new one is next.
    is_pages_turn: bool,
    /// When to begin the next pass, if there are messages whose times are not remembered.
    next_pass: Option<Instant>,
    pub(super) mailboxes: Mailboxes,
}

/// A row of the view, and its recipients.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) entry: QueueEntry,
    pub(super) turns: Vec<MailboxTurn>,
    /// The ledger's time of the next attempt. It does not apply after a flush.
    pub(super) not_before: Option<Instant>,
}

#[derive(Debug, Default)]
struct RetryState {
    /// When its time comes. `None`: it is busy, or was read.
    at: Option<Instant>,
    busy: bool,
    /// While an attempt is under way: its beginning and its recipients.
    attempt: Option<(Instant, Vec<MailboxTurn>)>,
    /// When the attempt ended, while the message is busy.
    ended: Option<Instant>,
    /// Attempts by this node under this lease.
    attempts: u32,
    /// It waits only because the connection broke.
    until_back: bool,
    /// It waits for its place in the rates of its mailboxes.
    has_place: bool,
    /// Other recipients may have come back into its row since that was read.
    is_outdated: bool,
}

impl RetryState {
    /// No server has answered about the message yet.
    fn is_first(&self) -> bool {
        self.until_back || self.has_place || self.attempts == 0
    }
}

/// What to do to get the next message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Look {
    /// Call `take`.
    Ready,
    /// Read [`PAGE_ROWS`] rows after this one, then call `add_page`.
    Page { after: Option<Seq> },
    /// Read this row, then call `add_row`.
    Row(Seq),
    /// No message can be taken until then, or until an outcome is recorded or mail is added.
    Nothing { until: Option<Instant> },
}

/// A message to be delivered.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) entry: QueueEntry,
    /// The recipients that it goes to now. The turn of the others comes at `later`.
    pub(super) turns: Vec<MailboxTurn>,
    pub(super) later: Option<Instant>,
    /// Earlier attempts, by any node.
    pub(super) attempts: u32,
}

/// What comes after an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum After {
    /// The message has no recipients left in this domain.
    Done,
    /// The primary deferred it.
    Retry(Duration),
    /// Only the connection failed, so it is tried earlier if the primary is back.
    UntilBack(Duration),
    /// The message has recipients that the primary was not asked about yet.
    GoOn(Duration),
}

impl Queue {
    pub(super) fn look(&mut self, now: Instant) -> Look {
        let is_late = |(ended, _): &(Instant, Seq)| now - *ended >= RECORD_TIME;
        if self.busy >= BUSY_MAX || self.unrecorded.first().is_some_and(is_late) {
            return Look::Nothing { until: None };
        }
        if self.prepare(now) {
            return Look::Ready;
        }
        if self.at_end && self.next_pass.is_some_and(|at| at <= now) {
            self.begin_pass();
        }
        let is_due = |waits: &BTreeSet<(Instant, Seq)>| {
            let first = waits.first().filter(|(at, _)| *at <= now);
            first.map(|(_, seq)| *seq)
        };
        let has_fresh = !self.page.is_empty() || !self.at_end;
        let retries_turn = !has_fresh || self.fresh_in_a_row >= FRESH_IN_A_ROW;
        let firsts_turn = !has_fresh || !self.is_pages_turn;
        let first = is_due(&self.firsts).filter(|_| firsts_turn);
        if let Some(seq) = first.or_else(|| is_due(&self.retries).filter(|_| retries_turn)) {
            return Look::Row(seq);
        }
        if !self.at_end {
            return Look::Page { after: self.cursor };
        }
        let first = |waits: &BTreeSet<(Instant, Seq)>| waits.first().map(|(at, _)| *at);
        let until = [first(&self.firsts), first(&self.retries), self.next_pass];
        Look::Nothing {
            until: until.into_iter().flatten().min(),
        }
    }

    /// Whether there is a message that a recipient can get now. The messages before it begin to wait.
    fn prepare(&mut self, now: Instant) -> bool {
        while self.next.is_none() {
            // A due message comes first only after its row was read.
            let Some(queued) = self.due.pop_front().or_else(|| self.next_of_page(now)) else {
                return false;
            };
            let seq = queued.entry.seq;
            let known = self.known.get(&seq);
            let has_place = known.is_some_and(|known| known.has_place);
            let attempts = known.map_or(0, |known| known.attempts);
            let may_wait = self.waits() < WAITS_MAX;
            let admitted = self
                .mailboxes
                .admit(&queued.turns, has_place, may_wait, now);
            let Admitted {
                now: turns,
                later,
                has_place,
            } = admitted;
            if let Some(at) = later.filter(|_| turns.is_empty()) {
                self.wait(seq, at, now, |known| known.has_place = has_place);
                continue;
            }
            self.known.entry(seq).or_default();
            self.next = Some(Job {
                attempts: queued.entry.attempts.max(attempts),
                entry: queued.entry,
                turns,
                later,
            });
        }
        true
    }

    /// `None` also if the row of a due message has to be read first.
    fn next_of_page(&mut self, now: Instant) -> Option<QueuedMessage> {
        let is_due = |waits: &BTreeSet<(Instant, Seq)>| waits.first().is_some_and(|w| w.0 <= now);
        let retries_turn = self.fresh_in_a_row >= FRESH_IN_A_ROW && is_due(&self.retries);
        if is_due(&self.firsts) && !self.is_pages_turn || retries_turn {
            return None;
        }
        self.is_pages_turn = false;
        self.page.pop_front()
    }

    /// Whether the queue does not know the message. It knows busy and waiting ones.
    pub(super) fn is_new(&self, seq: Seq) -> bool {
        !self.known.contains_key(&seq)
    }

    /// Takes the rows that [`Look::Page`] asked for: their number, the last one, and the new ones.
    pub(super) fn add_page(
        &mut self,
        (count, last): (usize, Option<Seq>),
        new: Vec<QueuedMessage>,
        now: Instant,
    ) {
        self.at_end = count < PAGE_ROWS;
        self.cursor = last.or(self.cursor);
        for queued in new {
            match queued.not_before.filter(|_| !self.is_flush) {
                Some(at) => self.wait(queued.entry.seq, at, now, |known| {
                    known.attempts = queued.entry.attempts;
                }),
                None => self.page.push_back(queued),
            }
        }
        self.is_flush &= !self.at_end;
    }

    /// Takes the row that [`Look::Row`] asked for. `None`: it is gone.
    pub(super) fn add_row(&mut self, seq: Seq, row: Option<QueuedMessage>) {
        let Some(known) = self.known.get_mut(&seq) else {
            return;
        };
        if let Some(at) = known.at.take() {
            self.is_pages_turn |= self.firsts.remove(&(at, seq));
            if self.retries.remove(&(at, seq)) {
                self.fresh_in_a_row = 0;
            }
        }
        known.is_outdated = false;
        match row {
            Some(queued) => self.due.push_back(queued),
            None => {
                self.known.remove(&seq);
            }
        }
    }

    pub(super) fn take(&mut self, now: Instant) -> Option<Job> {
        let job = self.next.take()?;
        let seq = job.entry.seq;
        if job.attempts == 0 {
            self.fresh_in_a_row = self.fresh_in_a_row.saturating_add(1);
        }
        let known = self.known.entry(seq).or_default();
        known.busy = true;
        known.attempt = Some((now, job.turns.clone()));
        known.has_place = false;
        self.busy += 1;
        self.under_way.insert((now, seq));
        self.mailboxes.begin(&job.turns, now);
        Some(job)
    }

    /// The attempt at a busy message is over. Its outcome is being recorded.
    pub(super) fn ended(&mut self, seq: Seq, now: Instant) {
        if let Some(known) = self.known.get_mut(&seq).filter(|known| known.busy) {
            if let Some((began, turns)) = known.attempt.take() {
                self.under_way.remove(&(began, seq));
                self.mailboxes.end(&turns, began, now);
            }
            let ended = *known.ended.get_or_insert(now);
            self.unrecorded.insert((ended, seq));
        }
    }

    /// The attempt at a busy message is over, and its outcome is recorded if there was one.
    pub(super) fn settle(&mut self, seq: Seq, after: After, now: Instant) {
        self.ended(seq, now);
        let Some(known) = self.known.get_mut(&seq).filter(|known| known.busy) else {
            return;
        };
        known.busy = false;
        if let Some(ended) = known.ended.take() {
            self.unrecorded.remove(&(ended, seq));
        }
        self.busy -= 1;
        let is_outdated = std::mem::take(&mut known.is_outdated);
        match after {
            After::Done if is_outdated => self.wait(seq, now, now, |_| ()),
            After::Done => {
                self.known.remove(&seq);
            }
            After::Retry(delay) => self.wait(seq, now + delay, now, |known| known.attempts += 1),
            After::UntilBack(delay) => self.wait(seq, now + delay, now, |known| {
                known.attempts += 1;
                known.until_back = true;
            }),
            After::GoOn(delay) => self.wait(seq, now + delay, now, |known| known.has_place = true),
        }
    }

    /// The message comes again at that time, or with the next pass if there is no memory for the time.
    fn wait(&mut self, seq: Seq, at: Instant, now: Instant, how: impl FnOnce(&mut RetryState)) {
        if self.waits() >= WAITS_MAX {
            self.known.remove(&seq);
            self.next_pass.get_or_insert(now + PASS_INTERVAL);
            return;
        }
        let known = self.known.entry(seq).or_default();
        known.until_back = false;
        how(known);
        known.at = Some(at);
        if known.is_first() {
            self.firsts.insert((at, seq));
        } else {
            self.retries.insert((at, seq));
        }
    }

    fn waits(&self) -> usize {
        self.firsts.len() + self.retries.len()
    }

    /// There may be new rows.
    pub(super) fn more(&mut self) {
        self.at_end = false;
    }

    /// All mail is to be tried now, whatever it waits for, at the rates of its mailboxes.
    pub(super) fn flush(&mut self, now: Instant) {
        self.mailboxes.flush(now);
        for known in self.known.values_mut() {
            known.has_place = false;
        }
        self.bring_forward(now, |_| true);
        self.begin_pass();
        self.is_flush = true;
    }

    /// There may be new rows before the cursor, and more recipients in a row that was read already.
    pub(super) fn again(&mut self) {
        for known in self.known.values_mut() {
            known.is_outdated = known.at.is_none();
        }
        self.begin_pass();
    }

    /// The primary is back. Messages that wait only because it was away are tried now.
    pub(super) fn primary_is_back(&mut self, now: Instant) {
        self.bring_forward(now, |known| {
            known.until_back && known.attempts <= BROUGHT_FORWARD_MAX
        });
    }

    /// The number of messages that were read and not taken.
    pub(super) fn ready(&self) -> usize {
        usize::from(self.next.is_some()) + self.due.len() + self.page.len()
    }

    /// The number of slow messages: they have been under way for so long that others should not wait for them. And when
    /// the next one becomes slow. With each slow message the next one has less time, so that others wait for a few seconds
    /// at most.
    pub(super) fn slow(&self, now: Instant) -> (usize, Option<Instant>) {
        let mut patience = SLOW;
        for (slow, (began, _)) in self.under_way.iter().enumerate() {
            let slow_at = *began + patience;
            if slow_at > now {
                return (slow, Some(slow_at));
            }
            patience = (patience / 2).max(PATIENCE_MIN);
        }
        (self.under_way.len(), None)
    }

    /// There is no message left: none read, none under way, none waiting.
    pub(super) fn is_drained(&self) -> bool {
        self.at_end && self.page.is_empty() && self.known.is_empty() && self.next_pass.is_none()
    }

    fn begin_pass(&mut self) {
        self.page.clear();
        self.cursor = None;
        self.at_end = false;
        self.next_pass = None;
    }

    fn bring_forward(&mut self, now: Instant, which: impl Fn(&RetryState) -> bool) {
        for waits in [&mut self.firsts, &mut self.retries] {
            for (at, seq) in std::mem::take(waits) {
                let Some(known) = self.known.get_mut(&seq) else {
                    continue;
                };
                let at = if which(known) { at.min(now) } else { at };
                known.at = Some(at);
                waits.insert((at, seq));
            }
        }
    }
}

#[cfg(test)]
mod tests;
