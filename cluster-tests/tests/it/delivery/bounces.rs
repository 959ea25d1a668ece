//! Mail that cannot be delivered in time returns to its sender, once and not too late.

use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::books::Sender;
use holdfast_cluster_tests::harness::{
    Behaviour, DISK_BYTES, DOMAINS, Run, Session, in_its_own_world, node_binary, wait_for,
    wait_for_many, wait_for_timer,
};
use holdfast_cluster_tests::history::Event;
use holdfast_cluster_tests::office::{HOUR, Office, PASSING};

use crate::ALWAYS_TRIED;

const HOLD_MINUTES: u32 = 1;
/// How long before the end of the first message's time the leader is killed. It comes back after that time.
const BEFORE: Duration = Duration::from_secs(8);
/// The node with the domain's lease may have been delivering, and a primary has this time for its last answer
/// (RFC 5321 section 4.5.3.2.6). No sender is told before that.
const LAST_ANSWER: Duration = Duration::from_secs(10 * 60);

#[test]
#[ignore = "only ops/soak runs it: it takes 12 minutes; needs root"]
fn senders_are_told_when_the_time_is_over_and_not_before() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, DISK_BYTES);
        run.hold_for_minutes(DOMAINS[0], HOLD_MINUTES);
        // After a lost answer, a message for this domain would stay queued for half an hour.
        run.primary_behaves(DOMAINS[1], Behaviour::Reliable);
        run.primary_comes_up(DOMAINS[1]);
        run.send(3);
        run.wait_for_acknowledged(60);
        run.stop_sending();
        sleep(Duration::from_secs(60 * u64::from(HOLD_MINUTES)) - BEFORE);
        let leader = run.leader();
        run.kill(&leader);
        sleep(BEFORE * 2);
        run.restart(&leader);
        run.sandbox.wait_until_healthy();
        wait_for_timer("an empty queue", LAST_ANSWER, || {
            (run.sandbox.status()?["held_messages"] == 0).then_some(())
        });
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["early or missing bounce"]].concat());
    });
}

/// More than a domain's bound for two hours, because an hour may end while the mail expires.
const UNPROVEN: usize = 220;

fn told(run: &Run) -> usize {
    let events = run.recorder.history().events;
    events
        .iter()
        .filter(|it| matches!(it, Event::Bounced { .. }))
        .count()
}

/// The mail of many unauthenticated senders expires at once.
fn expire_beyond_the_bound() -> (Run, Office) {
    let run = Run::in_public(&node_binary(), 3);
    let mut office = Office::open(&run);
    for _ in 0..UNPROVEN {
        let mut letter = run.load.letter();
        letter.reverse_path = format!("author{}@{}", letter.number, Sender::Unknown.domain());
        letter.recipients = vec![format!("reader+{}@{PASSING}", letter.number)];
        letter.size = 1000;
        wait_for("250", || {
            let session = Session::open("n1", run.sandbox.node("n1").smtp).ok()?;
            (session.give(&run.load, &letter, false)?.0 == 250).then_some(())
        });
    }
    office.outlast();
    (run, office)
}

#[test]
#[ignore = "needs root"]
fn bounces_that_wait_for_their_turn_are_not_sent_after_a_redelivery() {
    in_its_own_world(|| {
        let (mut run, mut office) = expire_beyond_the_bound();
        office.pass(HOUR / 4);
        wait_for_many(UNPROVEN, "bounces", || told(&run) + office.desk.notices());
        wait_for("bounces that wait", || {
            office.desk.bounces_wait(PASSING).then_some(())
        });
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        office.restore(&run);
        run.drain();
        assert!(told(&run) < UNPROVEN);
        assert!(!office.desk.bounces_wait(PASSING));
        run.judge(ALWAYS_TRIED);
    });
}

#[test]
#[ignore = "needs root"]
fn bounces_that_wait_for_their_turn_all_arrive_without_a_redelivery() {
    in_its_own_world(|| {
        let (run, mut office) = expire_beyond_the_bound();
        office.balance();
        assert!(told(&run) >= UNPROVEN);
        run.judge(&["books do not balance", "early or missing bounce"]);
    });
}
