//! Hands the messages of one domain to its connections, and decides how many connections there may be.
//!
//! Pure: rows, times and random numbers are arguments. The queue decides which message goes next, and the window how
//! many connections the primary gets. Both learn from the primary's answers here.

use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_ledger::query::QueueEntry;
use holdfast_mail::answer::Subject;
use holdfast_smtp::client::RcptStatus;
use tokio::time::Instant;

use super::concurrency::Window;
use super::mailboxes::{Key, Limits, RecipientKeys, SLOW};
use super::order::Progress;
use super::unrecorded::Unrecorded;
use crate::attempt::Attempt;
use crate::queue::{After, Job, Look, Page, Queue, QueuedMessage};

/// The most steps and rows of one search for the next message. After that, other tasks run first.
const LOOKS_MAX: usize = 64;
const READS_MAX: usize = 1024;
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The back-off after the state could not be read. The replica stops the node if this goes on.
const STATE_WAIT: Duration = Duration::from_secs(1);

/// If this many different messages break sessions in a row, the reason is the primary, and not a message.
const BROKEN_MAX: usize = 3;

/// If this many senders in a row hit a rate limit, the limit applies to the cluster, and not to one sender.
const THROTTLED_MAX: usize = 3;

/// The rows of the queue in the ledger.
pub(crate) trait Rows {
    /// `None`: the row is gone.
    fn read_row(&self, seq: Seq, now: Instant) -> Result<Option<QueuedMessage>, Unreadable>;

    fn read_page(
        &self,
        after: Option<Seq>,
        limit: usize,
        is_new: &dyn Fn(&QueueEntry) -> bool,
        now: Instant,
    ) -> Result<Page, Unreadable>;
}

/// The state cannot be read. The log has the reason.
#[derive(Debug)]
pub(crate) struct Unreadable;

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) queue: Queue,
    window: Window,
    unrecorded: Unrecorded,
    /// Connections with a message under way.
    active: usize,
    /// The start times of the connections that are still opening.
    dialing: Vec<Instant>,
    /// No message is begun before this: the primary names a rate limit, or refused a connection.
    not_before: Option<Instant>,
    /// Messages whose sessions broke since the primary last answered about one.
    broken: Vec<Seq>,
    /// The senders that got a rate-limit reply since the primary last decided about a recipient.
    throttled: Vec<Key>,
}

/// When one more connection should be opened.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Opening {
    Now,
    /// Not before this time. `None`: not until something changes.
    Later(Option<Instant>),
    /// Like `Later`, but there is work for idle connections now.
    ForIdle(Option<Instant>),
}

impl QueueState {
    pub(crate) fn new(connections_max: usize) -> Self {
        let mut queue = Queue::default();
        queue.mailboxes.set_slow_max(connections_max);
        Self {
            queue,
            window: Window::new(connections_max),
            unrecorded: Unrecorded::default(),
            active: 0,
            dialing: Vec::new(),
            not_before: None,
            broken: Vec::new(),
            throttled: Vec::new(),
        }
    }

    pub(crate) fn take(&mut self, rows: &impl Rows, now: Instant) -> Option<Job> {
        if self.not_before.is_some_and(|at| at > now) {
            return None;
        }
        self.look(rows, now).ok()?;
        let job = self.queue.take(now)?;
        self.unrecorded.begin(job.entry.seq);
        self.active += 1;
        Some(job)
    }

    pub(crate) fn opening(
        &mut self,
        rows: &impl Rows,
        connections: usize,
        now: Instant,
    ) -> Opening {
        if let Some(at) = self.not_before.filter(|at| *at > now) {
            return Opening::Later(Some(at));
        }
        if let Err(until) = self.look(rows, now) {
            return Opening::Later(until);
        }
        let hung = self.dialing.iter().filter(|since| is_slow(**since, now));
        let idle = connections.saturating_sub(self.active + hung.count());
        let is_work_left = self.queue.ready() > idle;
        let (room, room_at) = self.room(now);
        if connections < room && is_work_left {
            return Opening::Now;
        }
        let at = room_at.filter(|_| is_work_left);
        match idle {
            0 => Opening::Later(at),
            _ => Opening::ForIdle(at),
        }
    }

    /// Whether more connections are open than the primary should get.
    pub(crate) fn is_crowded(&self, connections: usize, now: Instant) -> bool {
        connections > self.room(now).0
    }

    pub(crate) fn connections_max(&self) -> usize {
        self.window.max()
    }

    pub(crate) fn begin_dialing(&mut self, now: Instant) {
        self.dialing.push(now);
    }

    pub(crate) fn end_dialing(&mut self, since: Instant) {
        if let Some(at) = self.dialing.iter().position(|at| *at == since) {
            self.dialing.swap_remove(at);
        }
    }

    pub(crate) fn limit(&mut self, limits: Limits) {
        self.queue.mailboxes.limit(limits);
        self.window.limit(limits.connections);
    }

    /// Ends an attempt. The message stays busy until [`Self::settle`].
    pub(crate) fn finished(&mut self, seq: Seq, progress: &Progress, now: Instant) {
        self.queue.ended(seq, progress, now);
        self.unrecorded.end(seq, now);
        self.active = self.active.saturating_sub(1);
    }

    /// Adjusts back-offs and the window to the replies of an attempt. Returns whether the window has grown. A reply may
    /// only seem to be about the whole server, so it delays untried mail only of the same sender and mailbox.
    pub(crate) fn answered(
        &mut self,
        rcpts: &[RecipientKeys],
        attempt: &Attempt,
        jitter: u32,
        now: Instant,
    ) -> bool {
        self.broken.clear();
        let results = &attempt.results;
        for result in results {
            let Some(rcpt) = rcpts.iter().find(|t| t.recipient == result.recipient) else {
                continue;
            };
            let mailboxes = &mut self.queue.mailboxes;
            match result.about {
                _ if result.fate == RcptStatus::Delivered => mailboxes.accepted(*rcpt),
                _ if result.fate != RcptStatus::Deferred => {}
                Some(Subject::MailboxRate) => mailboxes.on_rate_limit(*rcpt, now),
                Some(Subject::Mailbox) => mailboxes.deferred(*rcpt, now),
                // The content may be the reason, so neither mailbox nor sender backs off.
                _ if attempt.is_begun => {}
                Some(Subject::Message) => mailboxes.deferred(*rcpt, now),
                Some(Subject::Server | Subject::Us(_)) => mailboxes.back_off_pair(*rcpt, now),
                Some(Subject::Rate) => mailboxes.throttle_sender(*rcpt, now),
                _ => {}
            }
        }
        let has = |about: fn(Subject) -> bool| results.iter().any(|r| r.about.is_some_and(about));
        if results
            .iter()
            .any(|result| result.fate != RcptStatus::Deferred)
        {
            self.queue.back_off_retries(None);
            self.throttled.clear();
            return self.window.answered();
        } else if has(|about| about == Subject::Rate) && self.throttles_all(rcpts) {
            self.on_rate_limit(jitter, now);
        } else if has(Subject::concerns_all_mail)
            && let Some(backoff) = self.window.deferred(jitter)
        {
            self.queue.back_off_retries(Some(now + backoff));
        } else if has(|about| about.may_end_mail() || matches!(about, Subject::Us(_)))
            && !has(Subject::concerns_all_mail)
        {
            // The primary works, and the mail behind this message must not depend on one connection.
            return self.window.grow();
        }
        false
    }

    /// Counts a rate-limit reply. Returns whether it is known to apply to all senders.
    fn throttles_all(&mut self, rcpts: &[RecipientKeys]) -> bool {
        let sender = rcpts.first().map(|rcpt| rcpt.sender);
        let new = sender.filter(|it| !self.throttled.contains(it));
        if self.throttled.len() < THROTTLED_MAX {
            self.throttled.extend(new);
        }
        self.throttled.len() == THROTTLED_MAX
    }

    /// The connection broke in the middle of the message, which is for these mailboxes.
    pub(crate) fn on_disconnect(&mut self, seq: Seq, rcpts: &[RecipientKeys], now: Instant) {
        if self.broken.len() < BROKEN_MAX && !self.broken.contains(&seq) {
            self.broken.push(seq);
        }
        for rcpt in rcpts {
            self.queue.mailboxes.back_off(*rcpt, now);
        }
    }

    /// Whether the primary may be up although a connection broke. The next connection decides.
    pub(crate) fn may_be_up(&self) -> bool {
        self.broken.len() < BROKEN_MAX
    }

    /// Notes that one connection has failed to open, or broke, while others work.
    pub(crate) fn failed(&mut self, backoff: Option<Duration>, now: Instant) {
        self.window.failed();
        if let Some(backoff) = backoff {
            // The primary may have asked for a longer back-off.
            self.not_before = self.not_before.max(Some(now + backoff));
        }
    }

    pub(crate) fn on_rate_limit(&mut self, jitter: u32, now: Instant) {
        let backoff = self.window.on_rate_limit(jitter);
        self.not_before = backoff.map(|backoff| now + backoff).or(self.not_before);
    }

    /// The outcome of an attempt is committed.
    pub(crate) fn recorded(&mut self, seq: Seq) {
        self.unrecorded.remove(seq);
    }

    /// Schedules what follows an attempt. The view must already show its outcome.
    pub(crate) fn settle(&mut self, seq: Seq, after: After, now: Instant) {
        self.unrecorded.remove(seq);
        self.queue.settle(seq, after, now);
    }

    pub(crate) fn flush(&mut self, now: Instant) {
        self.queue.flush(now);
        self.window.flush();
        self.not_before = None;
    }

    /// Resets the window, because the domain might have a new primary.
    pub(crate) fn on_domain_change(&mut self) {
        self.window.reset();
    }

    pub(crate) fn on_primary_back(&mut self, now: Instant) {
        self.broken.clear();
        self.queue.on_primary_back(now);
        self.window.reset();
        self.not_before = None;
    }

    pub(crate) fn retry_now(&mut self, messages: &[Seq], now: Instant) {
        for seq in messages {
            self.queue.retry_now(*seq, now);
        }
    }

    /// Reads rows until a message can be taken. The error says when to look again.
    fn look(&mut self, rows: &impl Rows, now: Instant) -> Result<(), Option<Instant>> {
        if !self.unrecorded.has_room(self.window.max(), now) {
            return Err(None);
        }
        let queue = &mut self.queue;
        let mut reads = 0;
        for _ in 0..LOOKS_MAX {
            let read = match queue.look(now) {
                Look::Ready => return Ok(()),
                Look::Nothing { until } => return Err(until),
                Look::Row(seq) => rows
                    .read_row(seq, now)
                    .map(|row| queue.add_row(seq, row, now)),
                Look::Page { .. } if reads >= READS_MAX => break,
                Look::Page { after, rows: limit } => rows
                    .read_page(after, limit, &|entry| queue.is_new(entry), now)
                    .inspect(|page| reads += page.new.len())
                    .map(|page| queue.add_page(page, now)),
            };
            if let Err(Unreadable) = read {
                return Err(Some(now + STATE_WAIT));
            }
        }
        Err(Some(now + LOOK_AGAIN))
    }

    /// How many connections may be open, and when that number grows. Each slow attempt and each slow opening adds one
    /// to the window, so that other mail does not wait.
    fn room(&self, now: Instant) -> (usize, Option<Instant>) {
        let (slow, next) = self.queue.slow(now);
        let hung = self.dialing.iter().filter(|since| is_slow(**since, now));
        // Slow mailboxes may occupy all connections, and mailboxes that turn out to be slow as many again.
        let slow = (slow + hung.count()).min(self.window.max() * 2);
        let waiting = self.dialing.iter().filter(|since| !is_slow(**since, now));
        let next_hung = waiting.min().map(|since| *since + SLOW);
        let next = [next, next_hung].into_iter().flatten().min();
        (self.window.cap(self.window.size() + slow), next)
    }
}

fn is_slow(since: Instant, now: Instant) -> bool {
    now.saturating_duration_since(since) >= SLOW
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoRows;

    impl Rows for NoRows {
        fn read_row(&self, _: Seq, _: Instant) -> Result<Option<QueuedMessage>, Unreadable> {
            Ok(None)
        }

        fn read_page(
            &self,
            _: Option<Seq>,
            _: usize,
            _: &dyn Fn(&QueueEntry) -> bool,
            _: Instant,
        ) -> Result<Page, Unreadable> {
            Ok(Page {
                seqs: Vec::new(),
                new: Vec::new(),
            })
        }
    }

    #[test]
    fn a_provider_never_gets_more_connections_than_it_publishes_however_slow_it_is() {
        let mut queue_state = QueueState::new(10);
        queue_state.limit(Limits::for_server(
            "aspmx.l.google.com",
            "mx.google.com ESMTP",
        ));
        let now = Instant::now();
        for _ in 0..8 {
            queue_state.begin_dialing(now);
        }
        let later = now + SLOW;
        assert!(queue_state.is_crowded(6, later) && !queue_state.is_crowded(5, later));
    }

    #[test]
    fn a_message_that_breaks_every_session_makes_no_outage_and_several_do() {
        let mut queue_state = QueueState::new(8);
        let now = Instant::now();
        for _ in 0..10 {
            queue_state.on_disconnect(Seq(1), &[], now);
            assert!(queue_state.may_be_up());
        }
        queue_state.answered(&[], &Attempt::default(), 0, now);
        for seq in 1..=3 {
            assert!(queue_state.may_be_up());
            queue_state.on_disconnect(Seq(seq), &[], now);
        }
        assert!(!queue_state.may_be_up());
    }

    #[test]
    fn a_primary_that_ends_sessions_because_of_the_rate_gets_longer_backoffs_each_time() {
        let mut queue_state = QueueState::new(8);
        let mut now = Instant::now();
        let mut last = Duration::ZERO;
        for _ in 0..3 {
            queue_state.on_rate_limit(0, now);
            // One of the other connections fails, which asks for a short back-off.
            queue_state.failed(Some(Duration::from_millis(1)), now);
            let Opening::Later(Some(until)) = queue_state.opening(&NoRows, 0, now) else {
                panic!("there is no backoff");
            };
            assert!(until - now > last, "{last:?}");
            last = until - now;
            now = until;
        }
        assert_eq!(queue_state.opening(&NoRows, 0, now), Opening::Later(None));
    }
}
