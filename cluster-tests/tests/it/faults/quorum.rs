//! Without a quorum, no mail is acknowledged.

use std::thread::{ScopedJoinHandle, scope};
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Run, Sandbox, Session, Unfinished, apart, node_binary, wait_for,
};
use holdfast_cluster_tests::story::Mailbox;

use crate::ALWAYS_TRIED;

/// The time for a follower to notice that it has no leader.
const ELECTION_TIME: Duration = Duration::from_secs(5);
/// Messages that are half sent when the quorum is lost.
const HALF_SENT: usize = 4;

/// The message may be in the leader's log, and without a quorum it cannot be cancelled. So the leader may have to
/// leave the sender without an answer.
#[test]
#[ignore = "needs ops/test"]
fn without_a_quorum_a_leader_acknowledges_nothing_and_nothing_refused_is_delivered_later() {
    apart(|| {
        let mut run = Run::start();
        let leader = follower_with_short_limits(&mut run);
        run.sandbox
            .set_up(&leader, &["cluster", "transfer-leader", &leader]);
        let codes = lose_all_but(&mut run, &leader, Finish::AtOnce);
        assert!(
            !codes.iter().any(|code| matches!(code, Some(0..400))),
            "acknowledged without a quorum: {codes:?}"
        );
        regain(&mut run, &leader);
        finish(run, ALWAYS_TRIED);
    });
}

/// A follower that knows that there is no leader proposes nothing, so it can answer.
#[test]
#[ignore = "needs ops/test"]
fn without_a_quorum_a_follower_defers_mail_and_it_is_never_delivered_later() {
    apart(|| {
        let mut run = Run::start();
        let follower = follower_with_short_limits(&mut run);
        let codes = lose_all_but(&mut run, &follower, Finish::Later);
        assert!(
            codes.iter().all(|code| matches!(code, Some(400..500))),
            "a node that proposed nothing tells its senders to come again: {codes:?}"
        );
        regain(&mut run, &follower);
        finish(
            run,
            &[ALWAYS_TRIED, &["delivered although refused"]].concat(),
        );
    });
}

/// The others may have drained the node while it was off.
#[test]
#[ignore = "needs ops/test"]
fn a_node_that_starts_without_a_quorum_does_not_report_an_undrain() {
    apart(|| {
        let mut sandbox = Sandbox::start(3, "example.test", Mailbox::new().address());
        for name in sandbox.names() {
            sandbox.kill(&name);
        }
        sandbox.restart("n1");
        wait_for("the node's status", || sandbox.status_of("n1"));
        let undrain = ["node", "undrain", "n1"];
        let asked = sandbox.ask("n1", &undrain);
        assert!(!asked.status.success(), "{asked:?}");
        sandbox.restart("n2");
        wait_for("a leader", || sandbox.leader());
        sandbox.set_up("n1", &undrain);
    });
}

/// Restarts a follower so that its messages wait seconds for a quorum, instead of more than a minute.
fn follower_with_short_limits(run: &mut Run) -> String {
    let [_, follower, _] = run.leader_and_followers();
    run.kill(&follower);
    run.restart_as(
        &follower,
        &node_binary(),
        &[("HOLDFAST_SHORT_LIMITS", "1".to_owned())],
    );
    run.sandbox.wait_until_healthy();
    follower
}

fn finish(mut run: Run, tried: &[&str]) {
    run.primaries_come_up();
    run.send(2);
    run.wait_for_acknowledged(20);
    run.stop_sending();
    run.drain();
    run.judge(tried);
}

/// When the half-sent messages end.
#[derive(PartialEq)]
enum Finish {
    AtOnce,
    /// After the remaining node knows that the quorum is lost.
    Later,
}

/// Kills all nodes except `survivor` while messages are half sent to it. Returns the replies to their ends. New
/// mail must be deferred.
fn lose_all_but(run: &mut Run, survivor: &str, finish: Finish) -> Vec<Option<u16>> {
    let address = run.sandbox.node(survivor).smtp;
    let open = || Session::open(survivor, address);
    let halves: Vec<Unfinished> = (0..HALF_SENT)
        .filter_map(|_| open().ok()?.begin(&run.load, &run.load.letter()))
        .collect();
    assert_eq!(
        halves.len(),
        HALF_SENT,
        "with a quorum, DATA is answered with 354"
    );
    for node in run.sandbox.names() {
        if node != survivor {
            run.kill(&node);
        }
    }
    if finish == Finish::Later {
        wait_for("the news that the quorum is gone", || {
            (run.sandbox.status_of(survivor)?["quorum"] == false).then_some(())
        });
        std::thread::sleep(ELECTION_TIME);
    }
    // All messages at once, because each may wait as long as a node waits for its quorum.
    let recorder = &run.recorder;
    let codes = scope(|scope| {
        let waiting: Vec<ScopedJoinHandle<'_, Option<u16>>> = halves
            .into_iter()
            .map(|half| scope.spawn(|| half.finish(recorder)))
            .collect();
        waiting
            .into_iter()
            .map(|sender| sender.join().expect("a sender"))
            .collect()
    });
    let fresh = open()
        .ok()
        .and_then(|session| session.give(&run.load, &run.load.letter(), false));
    let code = fresh.map(|(code, _)| code);
    assert!(
        matches!(code, Some(400..500)),
        "new mail at {survivor} got {code:?}"
    );
    codes
}

/// Starts one node at a time. Together with the first one, the survivor is a quorum in which no other node can
/// lead. So everything in its log is committed.
fn regain(run: &mut Run, survivor: &str) {
    for node in run.sandbox.dead() {
        run.restart(&node);
        wait_for("a quorum", || {
            (run.sandbox.status_of(survivor)?["quorum"] == true).then_some(())
        });
    }
    run.sandbox.wait_until_healthy();
}
