//! Mail from one sender to one mailbox goes in order, and delays no other mail. The queue state is real.

use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::Timestamp;
use tokio::time::Instant;

use super::rows::{Ledger, row};
use crate::queue::dispatch::{Opening, QueueState};
use crate::queue::mailboxes::Limits;
use crate::queue::order::{HANG_TIME, INTERRUPTED_WAIT_MAX, Progress, TRIES_IF_SUSPECT};
use crate::queue::{After, Job, PASS_INTERVAL, WAITS_MAX};

const ANN: u32 = 1;
const BOB: u32 = 2;
const SHOP: u32 = 0;
const BANK: u32 = 1;
const LONG: Duration = Duration::from_secs(600);

struct Delivery {
    state: QueueState,
    ledger: Ledger,
    now: Instant,
}

impl Delivery {
    fn with_mail(mail: &[(u32, &[u32])]) -> Self {
        let mut ledger = Ledger::default();
        for (sender, to) in mail {
            ledger.accept(*sender, to);
        }
        Self {
            state: QueueState::new(10),
            ledger,
            now: Instant::now(),
        }
    }

    /// The next message, however many rows have to be read for it.
    fn take(&mut self) -> Option<Job> {
        let moment = self.now + Duration::from_millis(10);
        while self.state.opening(&self.ledger, 0, self.now) == Opening::Later(Some(moment)) {}
        self.state.take(&self.ledger, self.now)
    }

    /// Takes the message, which has to be next, for these mailboxes.
    #[track_caller]
    fn begin(&mut self, seq: u64, to: &[u32]) -> Job {
        let job = self.take().expect("a message");
        assert_eq!((job.entry.seq.0, &mailboxes(&job)[..]), (seq, to));
        job
    }

    /// The primary has answered about all recipients. Nothing is recorded yet.
    fn answer(&mut self, job: &Job) {
        let progress = Progress {
            answered: mailboxes(job),
            tries_max: None,
        };
        self.state.finished(job.entry.seq, &progress, self.now);
    }

    fn record(&mut self, job: &Job, delivered: &[u32], after: After) {
        self.ledger.record(job.entry.seq, delivered);
        self.state.settle(job.entry.seq, after, self.now);
    }

    fn deliver(&mut self, job: &Job) {
        self.answer(job);
        self.record(job, &mailboxes(job), After::Done);
    }

    fn interrupt(&mut self, job: &Job) {
        let progress = Progress {
            answered: Vec::new(),
            tries_max: Some(TRIES_IF_SUSPECT),
        };
        self.state.finished(job.entry.seq, &progress, self.now);
        self.record(job, &[], After::UntilBack(LONG));
    }

    /// Delivers all that can go now.
    fn drain(&mut self) -> Vec<u64> {
        let next = || {
            let job = self.take()?;
            self.deliver(&job);
            Some(job.entry.seq.0)
        };
        std::iter::from_fn(next).collect()
    }

    /// A person has the message delivered again to these mailboxes.
    fn redeliver(&mut self, seq: u64, to: &[u32]) {
        let mut entry = row(seq, to);
        entry.kept_until = Some(Timestamp(1));
        self.ledger.rows.insert(Seq(seq), (SHOP, entry));
        self.state.queue.on_requeue();
    }
}

fn mailboxes(job: &Job) -> Vec<u32> {
    job.rcpts.iter().map(|rcpt| rcpt.recipient).collect()
}

#[test]
fn a_message_waits_for_the_answer_to_the_one_before_and_other_mail_does_not() {
    let mail = [
        (SHOP, &[ANN][..]),
        (SHOP, &[ANN]),
        (BANK, &[ANN]),
        (SHOP, &[BOB]),
    ];
    let mut delivery = Delivery::with_mail(&mail);
    let first = delivery.begin(1, &[ANN]);
    delivery.begin(3, &[ANN]);
    delivery.begin(4, &[BOB]);
    assert!(delivery.take().is_none());
    delivery.answer(&first);
    delivery.begin(2, &[ANN]);
}

#[test]
fn each_recipient_of_a_message_gets_it_in_its_own_order() {
    let mail = [
        (SHOP, &[ANN][..]),
        (SHOP, &[ANN, BOB]),
        (SHOP, &[BOB]),
        (SHOP, &[ANN]),
    ];
    let mut delivery = Delivery::with_mail(&mail);
    let slow = delivery.begin(1, &[ANN]);
    assert_eq!(delivery.drain(), [2, 3], "for bob");
    delivery.deliver(&slow);
    assert_eq!(delivery.drain(), [2, 4], "for ann");
    assert!(delivery.state.queue.is_drained());
}

#[test]
fn a_deferred_message_is_overtaken_at_once_and_only_at_the_mailbox_that_deferred_it() {
    let mail = [
        (SHOP, &[ANN][..]),
        (SHOP, &[ANN, BOB]),
        (SHOP, &[BOB]),
        (SHOP, &[ANN]),
    ];
    let mut delivery = Delivery::with_mail(&mail);
    let slow = delivery.begin(1, &[ANN]);
    let deferred = delivery.begin(2, &[BOB]);
    delivery.answer(&deferred);
    delivery.record(&deferred, &[], After::Retry(LONG));
    assert_eq!(delivery.drain(), [3]);
    delivery.deliver(&slow);
    let for_ann = delivery.begin(2, &[ANN]);
    delivery.deliver(&for_ann);
    assert_eq!(delivery.drain(), [4]);
    delivery.now += LONG;
    delivery.begin(2, &[BOB]);
}

#[test]
fn a_message_keeps_its_position_after_broken_connections_unless_it_breaks_them_all() {
    let mut delivery = Delivery::with_mail(&[(SHOP, &[ANN][..]); 2]);
    for _ in 1..TRIES_IF_SUSPECT {
        let job = delivery.begin(1, &[ANN]);
        delivery.interrupt(&job);
        assert!(delivery.take().is_none());
        delivery.now += INTERRUPTED_WAIT_MAX;
    }
    let job = delivery.begin(1, &[ANN]);
    delivery.interrupt(&job);
    assert_eq!(delivery.drain(), [2]);
}

#[test]
fn a_message_that_hangs_is_overtaken_and_has_its_position_again_when_the_connection_breaks() {
    let mut delivery = Delivery::with_mail(&[(SHOP, &[ANN][..]); 3]);
    let hangs = delivery.begin(1, &[ANN]);
    delivery.now += HANG_TIME;
    assert!(delivery.take().is_none());
    delivery.state.queue.on_hang(Seq(1));
    let second = delivery.begin(2, &[ANN]);
    delivery.interrupt(&hangs);
    delivery.deliver(&second);
    delivery.now += INTERRUPTED_WAIT_MAX;
    assert_eq!(delivery.drain(), [1, 3]);
}

#[test]
fn a_run_of_100_000_messages_delays_no_other_and_each_is_read_twice() {
    const RUN: usize = 100_000;
    let mut delivery = Delivery::with_mail(&vec![(SHOP, &[ANN][..]); RUN]);
    let other = delivery.ledger.accept(BANK, &[ANN]);
    let first = delivery.begin(1, &[ANN]);
    assert_eq!(delivery.drain(), [other.0]);
    delivery.deliver(&first);
    assert!(delivery.drain().into_iter().eq(2..=RUN as u64));
    assert!(delivery.ledger.reads.get() <= 2 * (RUN + 1));
    assert!(delivery.state.queue.is_drained());
}

#[test]
fn one_connection_is_shared_by_a_long_run_and_the_mail_behind_it() {
    let mut delivery = Delivery::with_mail(&vec![(SHOP, &[ANN][..]); 5_000]);
    let other = delivery.ledger.accept(SHOP, &[BOB]);
    let position = delivery.drain().iter().position(|seq| *seq == other.0);
    assert!(position.is_some_and(|at| at < 50), "{position:?}");
}

#[test]
fn a_line_whose_wait_is_not_remembered_stays_in_order_and_survives_a_deletion() {
    let mut delivery = Delivery::with_mail(&[]);
    delivery.state.limit(Limits::per_minute(1));
    for sender in 0..=WAITS_MAX as u32 {
        delivery.ledger.accept(sender, &[BOB]);
    }
    let to_ann = [(); 4].map(|()| delivery.ledger.accept(SHOP, &[ANN]).0);
    assert_eq!(delivery.drain(), [1, to_ann[0]]);
    delivery.ledger.rows.remove(&Seq(to_ann[1]));
    let mut came = Vec::new();
    for _ in 0..4 {
        delivery.now += PASS_INTERVAL;
        came.extend(
            delivery
                .drain()
                .into_iter()
                .filter(|seq| to_ann.contains(seq)),
        );
    }
    assert_eq!(came, to_ann[2..]);
}

#[test]
fn a_message_for_two_mailboxes_keeps_the_rate_of_each() {
    let mail = [(BANK, &[ANN, BOB][..]), (7, &[BOB]), (SHOP, &[ANN, BOB])];
    let mut delivery = Delivery::with_mail(&mail);
    delivery.state.limit(Limits::per_minute(1));
    assert_eq!(delivery.drain(), [1]);
    for minute in [&[2, 3][..], &[3]] {
        delivery.now += Duration::from_secs(60);
        assert_eq!(delivery.drain(), minute);
    }
    assert!(delivery.state.queue.is_drained());
}

#[test]
fn redelivered_mail_comes_once_more_and_in_order_also_while_it_is_busy() {
    let mut delivery = Delivery::with_mail(&[(SHOP, &[ANN][..]); 4]);
    for seq in 1..=2 {
        let job = delivery.begin(seq, &[ANN]);
        delivery.deliver(&job);
    }
    let busy = delivery.begin(3, &[ANN]);
    delivery.answer(&busy);
    delivery.ledger.record(Seq(3), &[ANN]);
    for seq in 1..=3 {
        delivery.redeliver(seq, &[ANN]);
    }
    delivery.state.settle(Seq(3), After::Done, delivery.now);
    assert_eq!(delivery.drain(), [1, 2, 3, 4]);
    assert!(delivery.state.queue.is_drained());
}

#[test]
fn a_redelivered_recipient_does_not_wait_for_the_retry_of_another() {
    let mut delivery = Delivery::with_mail(&[(SHOP, &[ANN, BOB])]);
    let job = delivery.begin(1, &[ANN, BOB]);
    delivery.answer(&job);
    delivery.record(&job, &[ANN], After::Retry(LONG));
    assert!(delivery.take().is_none());
    delivery.redeliver(1, &[ANN, BOB]);
    delivery.begin(1, &[ANN, BOB]);
}

#[test]
fn a_message_that_a_closed_session_gives_back_is_next_and_known_as_offered() {
    let mut delivery = Delivery::with_mail(&[(1, &[1]), (1, &[1])]);
    let first = delivery.take().expect("a message");
    assert!(!first.was_offered);
    (delivery.state).finished(first.entry.seq, &Progress::default(), delivery.now);
    delivery.record(&first, &[], After::GoOn);
    let again = delivery.take().expect("a message");
    assert!(again.entry.seq == first.entry.seq && again.was_offered);
}
