//! Each message here has a sender of its own. `tests/lines.rs` has the mail of one sender.

use super::mailboxes::{Limits, Pace};
use super::*;
use crate::tests::rows::{self, row};

fn queued(entry: &QueueEntry) -> QueuedMessage {
    rows::queued(entry.seq.0 as u32, entry)
}

/// Reads what the queue asks for from `rows`.
fn next(queue: &mut Queue, rows: &[QueueEntry], now: Instant) -> Result<Job, Option<Instant>> {
    loop {
        match queue.look(now) {
            Look::Ready => return Ok(queue.take(now).unwrap()),
            Look::Page { after, rows: limit } => {
                let page = rows.iter().filter(|row| Some(row.seq) > after);
                let page: Vec<_> = page.take(limit).collect();
                let new = page.iter().filter(|row| queue.is_new(row));
                let new = new.map(|row| queued(row)).collect();
                let seqs = page.iter().map(|row| row.seq).collect();
                queue.add_page(Page { seqs, new }, now);
            }
            Look::Row(seq) => {
                let found = rows.iter().find(|row| row.seq == seq).map(queued);
                queue.add_row(seq, found, now);
            }
            Look::Nothing { until } => return Err(until),
        }
    }
}

fn seqs(queue: &mut Queue, rows: &[QueueEntry], now: Instant) -> Vec<u64> {
    std::iter::from_fn(|| {
        let job = next(queue, rows, now).ok()?;
        over(queue, &job, After::Done, now);
        Some(job.entry.seq.0)
    })
    .collect()
}

fn wait(seconds: u64) -> After {
    After::Retry(Duration::from_secs(seconds))
}

fn over(queue: &mut Queue, job: &Job, after: After, now: Instant) {
    settle(queue, job.entry.seq, after, now);
}

/// The primary has answered about all recipients of the attempt, and that is recorded.
fn settle(queue: &mut Queue, seq: Seq, after: After, now: Instant) {
    let (_, rcpts) = queue.known[&seq].attempt.as_ref().expect("it is under way");
    let progress = Progress {
        answered: rcpts.iter().map(|rcpt| rcpt.recipient).collect(),
        tries_max: None,
    };
    queue.ended(seq, &progress, now);
    queue.settle(seq, after, now);
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn messages_come_once_in_the_order_of_acceptance_however_many_pages_it_takes() {
    let rows: Vec<_> = (1..=600).map(|seq| row(seq, &[0])).collect();
    let mut queue = Queue::default();
    let now = Instant::now();
    for seq in 1..=600 {
        let job = next(&mut queue, &rows, now).unwrap();
        assert_eq!(job.entry.seq, Seq(seq));
        // The view may go on showing the row: it is never taken again.
        settle(&mut queue, Seq(seq), After::Done, now);
    }
    assert_eq!(next(&mut queue, &rows, now).err(), Some(None));
    assert!(queue.is_drained());
    let rows: Vec<_> = (1..=601).map(|seq| row(seq, &[0])).collect();
    queue.on_new_mail();
    assert_eq!(next(&mut queue, &rows, now).unwrap().entry.seq, Seq(601));
    assert!(!queue.is_drained());
}

#[test]
fn a_deferred_message_comes_again_when_it_is_due() {
    let rows = [row(1, &[0, 1, 2]), row(2, &[0])];
    let mut queue = Queue::default();
    let start = Instant::now();
    next(&mut queue, &rows, start).unwrap();
    settle(&mut queue, Seq(1), wait(2), start);
    assert_eq!(next(&mut queue, &rows, start).unwrap().entry.seq, Seq(2));
    settle(&mut queue, Seq(2), After::Done, start);
    let due = start + Duration::from_secs(2);
    assert_eq!(next(&mut queue, &rows, start).err(), Some(Some(due)));
    let job = next(&mut queue, &[row(1, &[1])], due).unwrap();
    assert_eq!((job.entry.pending, job.attempts), (vec![1], 1));
    settle(&mut queue, Seq(1), wait(2), due);
    // It was deleted meanwhile.
    assert!(next(&mut queue, &[], due + Duration::from_secs(2)).is_err());
    assert!(queue.is_drained());
}

#[test]
fn a_flush_makes_everything_due_and_reads_the_queue_from_its_start() {
    let rows = [row(1, &[0]), row(2, &[0])];
    let mut queue = Queue::default();
    let now = Instant::now();
    for seq in 1..=2 {
        next(&mut queue, &rows, now).unwrap();
        settle(&mut queue, Seq(seq), wait(600), now);
    }
    assert!(next(&mut queue, &rows, now).is_err());
    let rows = [row(0, &[0]), row(1, &[0]), row(2, &[0])];
    queue.flush(now);
    let mut seen: Vec<_> = (0..3)
        .map(|_| next(&mut queue, &rows, now).unwrap().entry.seq.0)
        .collect();
    seen.sort_unstable();
    assert_eq!(seen, [0, 1, 2]);
    assert!(next(&mut queue, &rows, now).is_err(), "each comes once");
}

#[test]
fn a_flush_counts_for_a_deferral_that_is_being_recorded_and_not_for_a_later_one() {
    let rows = [row(1, &[0]), row(2, &[0])];
    let mut queue = Queue::default();
    let now = Instant::now();
    next(&mut queue, &rows, now).unwrap();
    next(&mut queue, &rows, now).unwrap();
    let progress = Progress {
        answered: vec![0],
        tries_max: None,
    };
    queue.ended(Seq(1), &progress, now);
    queue.flush(now);
    queue.settle(Seq(1), wait(600), now);
    settle(&mut queue, Seq(2), wait(600), now);
    assert_eq!(next(&mut queue, &rows, now).unwrap().entry.seq, Seq(1));
    settle(&mut queue, Seq(1), wait(600), now);
    let due = now + seconds(600);
    assert_eq!(next(&mut queue, &rows, now).err(), Some(Some(due)));
}

#[test]
fn mail_that_is_back_at_its_old_position_is_found() {
    let mut queue = Queue::default();
    let now = Instant::now();
    next(&mut queue, &[row(1, &[0]), row(2, &[0])], now).unwrap();
    next(&mut queue, &[row(1, &[0]), row(2, &[0])], now).unwrap();
    settle(&mut queue, Seq(1), After::Done, now);
    assert!(next(&mut queue, &[row(2, &[0])], now).is_err());
    queue.on_requeue();
    let rows = [row(1, &[0]), row(2, &[0])];
    assert_eq!(next(&mut queue, &rows, now).unwrap().entry.seq, Seq(1));
    assert!(next(&mut queue, &rows, now).is_err(), "the other is busy");
}

#[test]
fn a_recipient_that_comes_back_during_an_attempt_has_its_turn_after_it() {
    let mut queue = Queue::default();
    let now = Instant::now();
    let job = next(&mut queue, &[row(1, &[0])], now).unwrap();
    // An operator retries the refused mail of another recipient.
    queue.on_requeue();
    assert!(next(&mut queue, &[row(1, &[0, 7])], now).is_err());
    over(&mut queue, &job, After::Done, now);
    let job = next(&mut queue, &[row(1, &[7])], now).unwrap();
    assert_eq!(job.entry.pending, [7]);
    over(&mut queue, &job, After::Done, now);
    assert!(next(&mut queue, &[], now).is_err() && queue.is_drained());
}

#[test]
fn the_primarys_return_brings_forward_what_only_the_connection_failed() {
    let rows = [row(1, &[0]), row(2, &[0])];
    let mut queue = Queue::default();
    let now = Instant::now();
    for seq in 1..=2 {
        next(&mut queue, &rows, now).unwrap();
        let after = match seq {
            2 => After::UntilBack(seconds(600)),
            _ => wait(600),
        };
        settle(&mut queue, Seq(seq), after, now);
    }
    queue.on_primary_back(now);
    assert_eq!(next(&mut queue, &rows, now).unwrap().entry.seq, Seq(2));
    assert!(next(&mut queue, &rows, now).is_err());
}

#[test]
fn a_message_that_breaks_every_connection_waits_longer_each_time() {
    let rows = [row(1, &[0])];
    let mut queue = Queue::default();
    let now = Instant::now();
    for _ in 0..=BROUGHT_FORWARD_MAX {
        next(&mut queue, &rows, now).unwrap();
        settle(&mut queue, Seq(1), After::UntilBack(seconds(600)), now);
        queue.on_primary_back(now);
    }
    assert!(next(&mut queue, &rows, now).is_err());
}

#[test]
fn too_many_waits_are_forgotten_and_come_again_with_the_next_pass() {
    let many = WAITS_MAX as u64 + 10;
    let rows: Vec<_> = (1..=many).map(|seq| row(seq, &[0])).collect();
    let mut queue = Queue::default();
    let now = Instant::now();
    for seq in 1..=many {
        assert_eq!(next(&mut queue, &rows, now).unwrap().entry.seq, Seq(seq));
        settle(&mut queue, Seq(seq), wait(600), now);
    }
    let pass = now + PASS_INTERVAL;
    assert_eq!(next(&mut queue, &rows, now).err(), Some(Some(pass)));
    for seq in WAITS_MAX as u64 + 1..=many {
        assert_eq!(next(&mut queue, &rows, pass).unwrap().entry.seq, Seq(seq));
    }
    assert!(next(&mut queue, &rows, pass).is_err());
}

#[test]
fn a_full_mailbox_does_not_delay_a_message_that_was_never_tried() {
    let mut rows: Vec<_> = (1..=60).map(|seq| row(seq, &[1])).collect();
    let mut queue = Queue::default();
    let mut now = Instant::now();
    // Each message is deferred, again and again, so that some are always due.
    for _ in 0..600 {
        if let Ok(job) = next(&mut queue, &rows, now) {
            over(&mut queue, &job, wait(2), now);
        }
        now += Duration::from_millis(100);
    }
    rows.push(row(61, &[2]));
    queue.on_new_mail();
    let taken = (0..2).map(|_| next(&mut queue, &rows, now).unwrap().entry.seq.0);
    assert!(taken.collect::<Vec<_>>().contains(&61));
}

#[test]
fn retries_have_their_turn_while_new_mail_comes_without_an_end() {
    let rows: Vec<_> = (1..=200).map(|seq| row(seq, &[seq as u32])).collect();
    let mut queue = Queue::default();
    let now = Instant::now();
    let job = next(&mut queue, &rows, now).unwrap();
    over(&mut queue, &job, wait(1), now);
    let later = now + seconds(1);
    let taken: Vec<_> = (0..5)
        .map(|_| next(&mut queue, &rows, later).unwrap().entry.seq.0)
        .collect();
    assert!(taken.contains(&1), "{taken:?}");
}

#[test]
fn a_session_that_hangs_costs_only_mail_for_the_same_mailbox() {
    let rows = [row(1, &[7]), row(2, &[7]), row(3, &[8]), row(4, &[7, 9])];
    let mut queue = Queue::default();
    let start = Instant::now();
    queue.mailboxes.set_slow_max(8);
    let hangs = next(&mut queue, &rows, start).unwrap();
    assert_eq!(queue.slow(start), (0, Some(start + SLOW)));
    let later = start + SLOW;
    assert_eq!(queue.slow(later), (1, None));
    assert_eq!(next(&mut queue, &rows, later).unwrap().entry.seq, Seq(3));
    let partly = next(&mut queue, &rows, later).unwrap();
    let to: Vec<_> = partly.rcpts.iter().map(|rcpt| rcpt.recipient).collect();
    assert_eq!((partly.entry.seq, to), (Seq(4), vec![9]));
    let until = next(&mut queue, &rows, later).unwrap_err().unwrap();
    over(&mut queue, &hangs, After::Done, until);
    assert_eq!(next(&mut queue, &rows, until).unwrap().entry.seq, Seq(2));
}

#[test]
fn once_its_sessions_no_longer_hang_a_mailbox_gets_its_mail() {
    let rows: Vec<_> = (1..=9).map(|seq| row(seq, &[7])).collect();
    let mut queue = Queue::default();
    let start = Instant::now();
    queue.mailboxes.set_slow_max(10);
    let hang: Vec<_> = (1..=8)
        .map(|_| next(&mut queue, &rows, start).unwrap())
        .collect();
    let later = start + SLOW;
    let until = next(&mut queue, &rows, later).unwrap_err().unwrap();
    for job in &hang {
        over(&mut queue, job, After::Done, later);
    }
    assert!(until - later < seconds(60), "{:?}", until - later);
    assert_eq!(next(&mut queue, &rows, until).unwrap().entry.seq, Seq(9));
}

#[test]
fn however_many_sessions_hang_others_wait_for_a_few_seconds() {
    let rows: Vec<_> = (1..=8).map(|seq| row(seq, &[seq as u32])).collect();
    let mut queue = Queue::default();
    let start = Instant::now();
    queue.mailboxes.set_slow_max(8);
    let mut now = start;
    for hung in 0..8 {
        next(&mut queue, &rows, now).unwrap();
        // There is one connection, and another for each message that is slow.
        let (slow, another_at) = queue.slow(now);
        assert_eq!(slow, hung);
        now = another_at.unwrap();
    }
    assert!(now - start < seconds(8), "{:?}", now - start);
}

#[test]
fn a_mailbox_gets_no_more_than_its_provider_takes_and_others_overtake() {
    let mut rows: Vec<_> = (1..=200).map(|seq| row(seq, &[1])).collect();
    rows.extend((201..=210).map(|seq| row(seq, &[seq as u32])));
    let mut queue = Queue::default();
    let start = Instant::now();
    queue.mailboxes.limit(Limits {
        mailbox: Some(Pace {
            interval: seconds(1),
            burst: 9,
        }),
        ..Limits::default()
    });
    let first = seqs(&mut queue, &rows, start);
    assert_eq!(first, (1..=10).chain(201..=210).collect::<Vec<_>>());
    let mut taken = first.len();
    let mut last = 10;
    for second in 1..=60 {
        for seq in seqs(&mut queue, &rows, start + seconds(second)) {
            assert!(seq > last, "in order");
            last = seq;
            taken += 1;
        }
    }
    assert_eq!(taken, 20 + 60);
}

#[test]
fn a_mailbox_that_gets_too_much_is_left_alone_and_then_served_slowly() {
    let rows: Vec<_> = (1..=100).map(|seq| row(seq, &[1])).collect();
    let mut queue = Queue::default();
    let start = Instant::now();
    let job = next(&mut queue, &rows, start).unwrap();
    queue.mailboxes.on_rate_limit(job.rcpts[0], start);
    over(&mut queue, &job, After::GoOn, start);
    assert!(next(&mut queue, &rows, start + seconds(59)).is_err());
    let after_the_backoff = seqs(&mut queue, &rows, start + seconds(60)).len();
    assert!((1..10).contains(&after_the_backoff), "{after_the_backoff}");
    let in_a_minute: usize = (61..=120)
        .map(|at| seqs(&mut queue, &rows, start + seconds(at)).len())
        .sum();
    assert!((45..=55).contains(&in_a_minute), "{in_a_minute}");
}

#[test]
fn all_that_is_to_be_tried_now_goes_at_the_pace_that_was_learnt() {
    let mut rows: Vec<_> = (1..=300).map(|seq| row(seq, &[1])).collect();
    rows.push(row(301, &[2]));
    let mut queue = Queue::default();
    let start = Instant::now();
    let refuse = |queue: &mut Queue, rows: &[QueueEntry], now| {
        let job = next(queue, rows, now).unwrap();
        queue.mailboxes.on_rate_limit(job.rcpts[0], now);
        over(queue, &job, After::Retry(Duration::ZERO), now);
        assert_eq!(next(queue, rows, now).unwrap().entry.seq, Seq(301));
        settle(queue, Seq(301), wait(1), now);
    };
    refuse(&mut queue, &rows, start);
    let soon = start + seconds(5);
    queue.flush(soon);
    // Refused again: left alone for a minute, as before.
    refuse(&mut queue, &rows, soon);
    assert_eq!(seqs(&mut queue, &rows, soon + seconds(59)), [301]);
    rows.pop();
    let mut tried = |at: u64| {
        let now = soon + seconds(at);
        queue.flush(now);
        seqs(&mut queue, &rows, now).len()
    };
    assert_eq!(tried(59), 1, "one shows whether it takes mail");
    // However often all is to be tried, the mailbox gets no more than that.
    let in_a_minute: usize = (60..120).map(&mut tried).sum();
    assert!((45..=57).contains(&in_a_minute), "{in_a_minute}");
}

#[test]
fn what_the_ledger_has_waiting_waits_unless_all_is_to_be_tried() {
    let mut queue = Queue::default();
    let now = Instant::now();
    let waiting = || QueuedMessage {
        not_before: Some(now + seconds(1800)),
        ..queued(&row(1, &[1]))
    };
    assert!(matches!(queue.look(now), Look::Page { after: None, .. }));
    let seqs = vec![Seq(1)];
    let new = vec![waiting()];
    queue.add_page(Page { seqs, new }, now);
    let until = Some(now + seconds(1800));
    assert_eq!(queue.look(now), Look::Nothing { until });
    queue.flush(now);
    assert!(matches!(queue.look(now), Look::Page { after: None, .. }));
    let seqs = vec![Seq(1)];
    let new = Vec::new();
    queue.add_page(Page { seqs, new }, now);
    assert_eq!(queue.look(now), Look::Row(Seq(1)));
    queue.add_row(Seq(1), Some(waiting()), now);
    assert_eq!(queue.look(now), Look::Ready);
}

#[test]
fn a_domain_whose_primary_may_be_down_keeps_few_rows_and_a_busy_one_reads_whole_pages() {
    let rows: Vec<_> = (1..=2000).map(|seq| row(seq, &[0])).collect();
    let mut queue = Queue::default();
    let now = Instant::now();
    next(&mut queue, &rows, now).unwrap();
    assert!(queue.ready() < 16, "{}", queue.ready());
    assert_eq!(seqs(&mut queue, &rows, now).len(), 1999);
    assert_eq!(queue.page_rows(), PAGE_ROWS);
}
