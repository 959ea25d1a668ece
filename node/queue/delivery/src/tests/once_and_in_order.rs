//! The two promises of the manual, whatever happens in whatever sequence: a seed mixes new mail, answers, broken
//! connections, late records, flushes, deletions and nodes that take over. The queue state is real.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::answer::Subject;
use holdfast_mail::routing::retry;
use holdfast_smtp::client::{RcptStatus, RecipientResult};
use holdfast_system::simulated::mix;
use tokio::time::Instant;

use super::rows::Ledger;
use crate::attempt::{Attempt, after};
use crate::queue::dispatch::QueueState;
use crate::queue::mailboxes::Limits;
use crate::queue::order::TRIES_IF_SUSPECT;
use crate::queue::{After, Job};

const SEEDS: u64 = 60;
const STEPS: usize = 4_000;
const CONNECTIONS: usize = 10;
/// As in the manual.
const TWICE_MAX: usize = 74;

/// A message and a mailbox.
type Copy = (Seq, u32);

struct Play {
    seed: u64,
    draws: u64,
    now: Instant,
    state: QueueState,
    ledger: Ledger,
    senders: BTreeMap<Seq, u32>,
    sessions: Vec<Job>,
    /// Attempts that are over, with their delivered recipients.
    unrecorded: Vec<(Seq, Vec<u32>, After)>,
    /// By sender and mailbox: the messages that have not arrived, and must not be overtaken.
    expected: BTreeMap<(u32, u32), BTreeSet<Seq>>,
    /// Copies that have arrived, and must not arrive again.
    arrived: BTreeSet<Copy>,
    /// Copies that have not arrived, and are not deleted.
    missing: BTreeSet<Copy>,
    interruptions: BTreeMap<Seq, u32>,
    most_unrecorded: usize,
}

impl Play {
    fn new(seed: u64) -> Self {
        let mut play = Self {
            seed,
            draws: 0,
            now: Instant::now(),
            state: QueueState::new(CONNECTIONS),
            ledger: Ledger::default(),
            senders: BTreeMap::new(),
            sessions: Vec::new(),
            unrecorded: Vec::new(),
            expected: BTreeMap::new(),
            arrived: BTreeSet::new(),
            missing: BTreeSet::new(),
            interruptions: BTreeMap::new(),
            most_unrecorded: 0,
        };
        play.take_over();
        // More than two pages.
        (0..600).for_each(|_| play.accept());
        play
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        mix(mix(self.seed) ^ self.draws) as usize % limit
    }

    fn accept(&mut self) {
        let sender = self.below(1 + self.seed as usize % 5) as u32;
        let to: BTreeSet<u32> = (0..=self.below(3)).map(|_| self.below(6) as u32).collect();
        let seq = self.ledger.accept(sender, &Vec::from_iter(to.clone()));
        self.senders.insert(seq, sender);
        for to in to {
            self.expected.entry((sender, to)).or_default().insert(seq);
            self.missing.insert((seq, to));
        }
        self.state.queue.on_new_mail();
    }

    /// The message may be overtaken at this mailbox.
    fn excuse(&mut self, (seq, to): Copy) {
        let line = self.expected.entry((self.senders[&seq], to)).or_default();
        line.remove(&seq);
    }

    fn arrive(&mut self, (seq, to): Copy) {
        let seed = self.seed;
        assert!(
            self.arrived.insert((seq, to)),
            "seed {seed}: {seq:?} came twice"
        );
        self.missing.remove(&(seq, to));
        self.excuse((seq, to));
        let first = self.expected[&(self.senders[&seq], to)].first();
        assert!(
            first.is_none_or(|first| *first > seq),
            "seed {seed}: {seq:?} overtook {first:?} at mailbox {to}"
        );
    }

    fn begin(&mut self) {
        if self.sessions.len() < CONNECTIONS {
            self.sessions
                .extend(self.state.take(&self.ledger, self.now));
        }
        let unrecorded = self.sessions.len() + self.unrecorded.len();
        self.most_unrecorded = self.most_unrecorded.max(unrecorded);
    }

    /// A session ends its attempt. So many of 100 attempts meet each kind of trouble.
    fn end(&mut self, trouble: usize) {
        if self.sessions.is_empty() {
            return;
        }
        let at = self.below(self.sessions.len());
        let job = self.sessions.swap_remove(at);
        let seq = job.entry.seq;
        let mut attempt = Attempt {
            connection_failed: self.below(100) < trouble,
            is_begun: true,
            ..Attempt::default()
        };
        let mut delivered = Vec::new();
        // The session may end before the primary is asked.
        let is_asked = self.below(100) >= trouble;
        attempt.connection_failed &= is_asked;
        for rcpt in job.rcpts.iter().filter(|_| is_asked) {
            let recipient = rcpt.recipient;
            let draw = self.below(100);
            let (fate, about) = if attempt.connection_failed {
                (RcptStatus::Deferred, None)
            } else if draw < trouble {
                self.excuse((seq, recipient));
                (RcptStatus::Deferred, Some(Subject::Message))
            } else if draw < trouble + trouble / 4 {
                (RcptStatus::Deferred, Some(Subject::MailboxRate))
            } else {
                self.arrive((seq, recipient));
                delivered.push(recipient);
                (RcptStatus::Delivered, None)
            };
            attempt.results.push(RecipientResult {
                recipient,
                fate,
                about,
                reply: String::new(),
                is_for_content: false,
            });
        }
        if attempt.connection_failed {
            self.state.on_disconnect(seq, &job.rcpts, self.now);
        } else {
            self.state.answered(&job.rcpts, &attempt, 0, self.now);
        }
        let progress = attempt.progress(&job, false);
        let interruptions = self.interruptions.entry(seq).or_default();
        *interruptions += u32::from(progress.tries_max.is_some());
        if *interruptions >= TRIES_IF_SUSPECT {
            job.rcpts
                .iter()
                .for_each(|rcpt| self.excuse((seq, rcpt.recipient)));
        }
        self.state.finished(seq, &progress, self.now);
        let after = after(&job, &attempt, retry::delay(job.attempts + 1, 0));
        self.unrecorded.push((seq, delivered, after));
    }

    /// Records some of the outcomes, in any order.
    fn record(&mut self) {
        for _ in 0..self.unrecorded.len().min(32) {
            let at = self.below(self.unrecorded.len());
            let (seq, delivered, after) = self.unrecorded.swap_remove(at);
            self.ledger.record(seq, &delivered);
            self.state.recorded(seq);
            self.state.settle(seq, after, self.now);
        }
    }

    fn hang(&mut self) {
        if let Some(entry) = self.sessions.first().map(|job| job.entry.clone()) {
            entry
                .pending
                .iter()
                .for_each(|to| self.excuse((entry.seq, *to)));
            self.state.queue.on_hang(entry.seq);
        }
    }

    fn delete(&mut self) {
        let seq = Seq(self.below(self.senders.len()) as u64 + 1);
        if let Some((_, entry)) = self.ledger.rows.remove(&seq) {
            for to in entry.pending {
                self.excuse((seq, to));
                self.missing.remove(&(seq, to));
            }
        }
    }

    /// The node dies, and another one begins with the rows alone.
    fn take_over(&mut self) {
        self.sessions.clear();
        for (seq, delivered, _) in self.unrecorded.drain(..) {
            self.arrived
                .retain(|(it, to)| *it != seq || !delivered.contains(to));
        }
        self.state = QueueState::new(CONNECTIONS);
        if self.seed % 3 == 1 {
            self.state.limit(Limits::per_minute(600));
        }
    }

    fn step(&mut self) {
        // With some seeds the primary is healthy, and with some the cluster records slowly.
        let trouble = [0, 1, 4, 12][self.seed as usize % 4];
        let is_slow = self.seed.is_multiple_of(7);
        match self.below(1000) {
            0 => self.take_over(),
            1..4 => self.state.flush(self.now),
            4..7 => self.state.queue.on_requeue(),
            7..10 => self.state.on_primary_back(self.now),
            10..13 => self.hang(),
            13..20 => self.delete(),
            20..50 => self.accept(),
            50..53 => self.record(),
            53..150 if !is_slow => self.record(),
            150..200 if !is_slow => self.now += Duration::from_millis(700),
            200..600 => self.end(trouble),
            _ => self.begin(),
        }
    }

    /// All trouble is over. No flush helps.
    fn finish(&mut self) {
        for _ in 0..100_000 {
            self.begin();
            if self.state.queue.is_drained() {
                return;
            }
            if self.sessions.is_empty() {
                self.now += Duration::from_secs(1);
            }
            self.end(0);
            self.record();
        }
        panic!(
            "seed {}: {:?} stays queued",
            self.seed,
            self.ledger.rows.keys()
        );
    }
}

#[test]
fn no_seed_breaks_the_order_or_the_limit_of_second_copies() {
    let mut most_unrecorded = 0;
    for seed in 0..SEEDS {
        let mut play = Play::new(seed);
        (0..STEPS).for_each(|_| play.step());
        play.finish();
        assert_eq!(play.missing, BTreeSet::new(), "seed {seed}");
        assert!(play.ledger.rows.is_empty(), "seed {seed}");
        most_unrecorded = most_unrecorded.max(play.most_unrecorded);
    }
    assert_eq!(most_unrecorded, TWICE_MAX, "the limit is reached and kept");
}
