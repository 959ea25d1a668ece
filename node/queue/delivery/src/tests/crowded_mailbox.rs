//! 5,000 messages wait for one mailbox, and its primary accepts 60 of them a minute. All arrive, and mail for other
//! mailboxes overtakes them, whatever words the primary uses for its limit. Nor does spam delay the mail behind it,
//! whatever words the primary has for that.
//!
//! The test uses the real queue state, and simulates rows, sessions and the primary, so hours pass in a moment. No
//! message may be returned to its sender.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::answer::{Stage, Subject};
use holdfast_mail::routing::retry;
use holdfast_smtp::client::{RcptStatus, RecipientResult};
use tokio::time::Instant;

use super::rows::Ledger;
use crate::attempt::{Attempt, after};
use crate::queue::Job;
use crate::queue::dispatch::{Opening, QueueState};

const MESSAGES: usize = 5_000;
/// If the primary does not name its limit, fewer messages show the same.
const TERSELY: usize = 1_000;
const CROWDED: u32 = 0;
const TAKEN_A_MINUTE: usize = 60;
const MINUTE: Duration = Duration::from_secs(60);

/// The time between two messages for other mailboxes, and how long each may wait.
const OTHERS_EVERY: Duration = Duration::from_secs(7);
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(20);

/// Twice as long as the primary needs, and the longest wait for a retry.
fn time_max(messages: usize) -> Duration {
    MINUTE * 2 * (messages / TAKEN_A_MINUTE) as u32 + retry::RETRY_DELAY_MAX
}

const CONNECT: Duration = Duration::from_millis(30);
const ANSWER: Duration = Duration::from_millis(80);

/// As in `domain_delivery/mod.rs`: the time until a probe after the only connection broke.
const PROBE_AFTER: Duration = Duration::from_secs(3);

struct Play {
    /// The primary's answer to a message above its limit.
    on_rate_limit: (u16, &'static str),
    /// The primary gives that answer only to these messages, at this stage.
    spam: Option<(Stage, BTreeSet<Seq>)>,
    now: Instant,
    queue_state: QueueState,
    ledger: Ledger,
    /// When each message was accepted.
    accepted: BTreeMap<Seq, Instant>,
    /// Sessions by the time of their next event: the session is open, or there is an answer about a message.
    sessions: BTreeMap<(Instant, u64), Option<Job>>,
    opened: u64,
    /// The primary counts as down until then.
    away_until: Option<Instant>,
    /// When the mailbox took its last messages.
    taken: VecDeque<Instant>,
    /// The longest wait of a message for another mailbox.
    longest_wait: Duration,
}

impl Play {
    fn new(on_rate_limit: (u16, &'static str)) -> Self {
        Self {
            on_rate_limit,
            spam: None,
            now: Instant::now(),
            queue_state: QueueState::new(8),
            ledger: Ledger::default(),
            accepted: BTreeMap::new(),
            sessions: BTreeMap::new(),
            opened: 0,
            away_until: None,
            taken: VecDeque::new(),
            longest_wait: Duration::ZERO,
        }
    }

    fn accept(&mut self, sender: u32, mailbox: u32) {
        let seq = self.ledger.accept(sender, &[mailbox]);
        self.accepted.insert(seq, self.now);
        self.queue_state.queue.on_new_mail();
    }

    /// Runs until no mail is queued. Returns how long that took.
    fn run(&mut self, time_max: Duration) -> Duration {
        let begun = self.now;
        let mut next_mail = begun;
        while !self.ledger.rows.is_empty() && self.now - begun < time_max {
            if next_mail <= self.now {
                self.accept(0, 1 + self.accepted.len() as u32 % 50);
                next_mail += OTHERS_EVERY;
            }
            if self.away_until.is_some_and(|until| until <= self.now) {
                self.away_until = None;
                self.queue_state.on_primary_back(self.now);
            }
            let wake = match self.away_until {
                Some(until) => Some(until),
                None => self.open_sessions(),
            };
            let answer = self.sessions.first_key_value().map(|((at, _), _)| *at);
            let next = [wake, answer, Some(next_mail)].into_iter().flatten().min();
            self.now = next.expect("there is always more mail").max(self.now);
            while let Some(entry) = self.sessions.first_entry()
                && entry.key().0 <= self.now
            {
                let ((_, session), job) = entry.remove_entry();
                if job.is_none_or(|job| self.answer(job)) {
                    self.go_on(session);
                }
            }
        }
        self.now - begun
    }

    fn open_sessions(&mut self) -> Option<Instant> {
        loop {
            let connections = self.sessions.len();
            match self
                .queue_state
                .opening(&self.ledger, connections, self.now)
            {
                Opening::Now => {
                    self.opened += 1;
                    let open = (self.now + CONNECT, self.opened);
                    self.sessions.insert(open, None);
                }
                Opening::Later(at) | Opening::ForIdle(at) => return at,
            }
        }
    }

    /// Starts the next message of a session, if there is one.
    fn go_on(&mut self, session: u64) {
        if self
            .queue_state
            .is_crowded(self.sessions.len() + 1, self.now)
        {
            return;
        }
        if let Some(job) = self.queue_state.take(&self.ledger, self.now) {
            let answered = (self.now + ANSWER, session);
            self.sessions.insert(answered, Some(job));
        }
    }

    /// The primary answers about a message. Says whether the session goes on.
    fn answer(&mut self, job: Job) -> bool {
        let now = self.now;
        let seq = job.entry.seq;
        let mailbox = job.rcpts[0].recipient;
        while self.taken.front().is_some_and(|at| now - *at >= MINUTE) {
            self.taken.pop_front();
        }
        let (stage, takes) = match &self.spam {
            Some((stage, spam)) => (*stage, !spam.contains(&seq)),
            None => (
                Stage::Recipient,
                mailbox != CROWDED || self.taken.len() < TAKEN_A_MINUTE,
            ),
        };
        let (code, text) = self.on_rate_limit;
        let about = (!takes).then(|| Subject::classify(stage, code, text));
        let hangs_up = !takes && code == 421;
        let attempt = Attempt {
            results: vec![RecipientResult {
                recipient: mailbox,
                fate: if takes {
                    RcptStatus::Delivered
                } else {
                    RcptStatus::Deferred
                },
                about,
                reply: String::new(),
                is_for_content: false,
            }],
            connection_failed: hangs_up && about.is_some_and(Subject::is_outage),
            is_begun: stage == Stage::Content,
            ..Attempt::default()
        };
        if takes {
            let waited = now - self.accepted[&seq];
            match mailbox {
                CROWDED if self.spam.is_none() => self.taken.push_back(now),
                _ => self.longest_wait = self.longest_wait.max(waited),
            }
            self.ledger.rows.remove(&seq).expect("it comes once");
        } else {
            self.ledger.record(seq, &[]);
        }
        if attempt.connection_failed {
            self.queue_state.on_disconnect(seq, &job.rcpts, now);
            match self.sessions.len() {
                0 => self.away_until = Some(now + PROBE_AFTER),
                _ => self.queue_state.failed(None, now),
            }
        } else {
            self.queue_state.answered(&job.rcpts, &attempt, 0, now);
        }
        let delay = retry::delay(job.attempts + 1, 0);
        self.queue_state
            .finished(seq, &attempt.progress(&job, false), now);
        self.queue_state
            .settle(seq, after(&job, &attempt, delay), now);
        !hangs_up
    }
}

#[test]
fn a_mailbox_that_takes_60_messages_a_minute_gets_5000_and_delays_no_other() {
    let says_why = "4.2.1 The user is receiving mail at a rate that prevents additional messages";
    let cases = [
        (MESSAGES, (451, says_why)),
        (MESSAGES, (421, says_why)),
        (TERSELY, (451, "4.7.1 Try again later")),
        (TERSELY, (451, "4.3.0 Temporary failure")),
        (TERSELY, (421, "4.7.0 Try again later, closing connection")),
    ];
    let with_senders = |case| [(case, 1), (case, u32::MAX)];
    for ((messages, on_rate_limit), senders) in cases.into_iter().flat_map(with_senders) {
        let mut play = Play::new(on_rate_limit);
        for message in 0..messages as u32 {
            play.accept(message % senders, CROWDED);
        }
        let took = play.run(time_max(messages));
        let waited = play.longest_wait;
        let entry = play.ledger.rows.len();
        assert!(
            entry == 0,
            "{on_rate_limit:?}, {senders} senders: {entry} are still queued after {took:?}"
        );
        assert!(
            waited <= OTHERS_WAIT_MAX,
            "{on_rate_limit:?}, {senders} senders: one waited {waited:?}"
        );
    }
}

#[test]
fn spam_that_is_taken_for_a_fault_of_the_server_delays_no_other_mail() {
    const SPAM: u32 = 100;
    for (stage, answer) in [
        (Stage::Content, (550, "Blacklisted")),
        (Stage::Content, (451, "4.3.0 Local error in a filter")),
        (Stage::Content, (451, "4.7.1 Try again later")),
        (Stage::Content, (550, "Throttled")),
        (Stage::Content, (550, "5.7.26 Unauthenticated")),
        (Stage::Recipient, (550, "Blacklisted")),
        (Stage::Recipient, (550, "5.7.23 SPF validation failed")),
        (Stage::Recipient, (451, "4.3.0 Temporary lookup failure")),
    ] {
        let mut play = Play::new(answer);
        // Before the content, only the sender can make the difference.
        let is_one_sender = stage == Stage::Content;
        for message in 0..SPAM {
            play.accept(if is_one_sender { 0 } else { 1 + message }, CROWDED);
        }
        play.spam = Some((stage, play.accepted.keys().copied().collect()));
        play.accept(0, CROWDED);
        play.run(30 * MINUTE);
        assert_eq!(play.ledger.rows.len(), SPAM as usize, "{answer:?}");
        let waited = play.longest_wait;
        assert!(waited <= OTHERS_WAIT_MAX, "{answer:?}: {waited:?}");
    }
}

#[test]
fn a_rate_limit_for_one_sender_delays_no_other() {
    const BULK: u32 = 100;
    let mut play = Play::new((450, "4.7.1 Rate limit exceeded"));
    for mailbox in 0..BULK {
        play.accept(1, 100 + mailbox);
    }
    play.spam = Some((Stage::Recipient, play.accepted.keys().copied().collect()));
    play.run(30 * MINUTE);
    assert_eq!(play.ledger.rows.len(), BULK as usize);
    let waited = play.longest_wait;
    assert!(waited <= OTHERS_WAIT_MAX, "{waited:?}");
}

#[test]
fn real_mail_behind_200_deferred_spams_arrives_within_seconds() {
    for answer in [
        (450, "4.1.8 Sender address rejected: Domain not found"),
        (450, "nicht jetzt"),
        (451, "4.7.1 Greylisted"),
        (550, "5.7.23 SPF validation failed"),
    ] {
        for mailboxes in [1, 10] {
            let mut play = Play::new(answer);
            for sender in 1..=200 {
                play.accept(sender, sender % mailboxes);
            }
            play.spam = Some((Stage::Recipient, play.accepted.keys().copied().collect()));
            play.accept(0, CROWDED);
            play.run(10 * MINUTE);
            assert_eq!(play.ledger.rows.len(), 200, "{answer:?}");
            let waited = play.longest_wait;
            assert!(
                waited <= Duration::from_secs(6),
                "{answer:?}, {mailboxes} mailboxes: {waited:?}"
            );
        }
    }
}
