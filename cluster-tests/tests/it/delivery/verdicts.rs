//! Every node knows what a primary said about its recipients, even after the primary or a node has failed.

use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Behaviour, DOMAINS, Run, Session, apart};
use holdfast_cluster_tests::invariants::acceptance::verdict_cache::{self, Tally};

use crate::ALWAYS_TRIED;

const KNOWN: [&str; 3] = ["ann@example.test", "bob@example.test", "cleo@example.test"];
const GHOSTS: [&str; 2] = ["ghost@example.test", "shade@example.test"];
/// Recipients that no sender uses before the primary stops. The first two exist.
const STRANGERS: [&str; 3] = [
    "new@example.test",
    "other@example.test",
    "missing@example.test",
];
const KEEP_YES_SECONDS: u32 = 22;
const KEEP_NO_SECONDS: u32 = 4;
/// The time from the beginning until the primary stops. The first answers are recorded by then, even with a fault.
const PRIMARY_LEAVES: Duration = Duration::from_secs(14);
/// The time until the primary is back. By then every yes has expired and must be asked for again.
const PRIMARY_RETURNS: Duration = Duration::from_secs(34);
const END: Duration = Duration::from_secs(40);
const PACE: Duration = Duration::from_millis(400);

#[test]
#[ignore = "needs ops/test"]
fn what_a_primary_said_of_its_recipients_outlives_it_and_the_leader() {
    apart(|| {
        let mut run = Run::start();
        run.primary_has_only(DOMAINS[0], &[&KNOWN[..], &STRANGERS[..2]].concat());
        run.primary_behaves(DOMAINS[0], Behaviour::Reliable);
        run.primaries_come_up();
        // In the probation, a sender of mail for an unknown name would have to wait.
        let short = [
            "domain",
            "set",
            DOMAINS[0],
            "--probation",
            "1s",
            "--unlisted",
            "reject",
        ];
        run.sandbox.must(&run.leader(), &short);
        run.verify(DOMAINS[0], KEEP_YES_SECONDS, KEEP_NO_SECONDS);
        let begun = Instant::now();
        let rounds = |run: &Run, recipients: &[&str], until: Duration| {
            for round in 0.. {
                for (at, to) in recipients.iter().enumerate() {
                    name(run, round + at, to);
                }
                if begun.elapsed() > until {
                    break;
                }
                sleep(PACE);
            }
        };
        let named = [&KNOWN[..], &GHOSTS].concat();
        rounds(&run, &named, PRIMARY_LEAVES);

        run.primaries_go_down();
        let leader = run.leader();
        run.kill(&leader);
        let all = [&named[..], &STRANGERS].concat();
        rounds(&run, &all, PRIMARY_RETURNS);

        // The primary is back, and sometimes gives no clear answer.
        run.restart(&leader);
        run.sandbox.wait_until_healthy();
        run.primary_behaves(DOMAINS[0], Behaviour::Flaky);
        run.primaries_come_up();
        rounds(&run, &all, END);
        run.drain();

        let tally = verdict_cache::tally(&run.recorder.history());
        eprintln!("  verdicts: {tally:?}");
        let Tally {
            refused,
            known_while_away,
            known_while_up,
            refreshed_in_vain,
            unknown_while_away,
        } = tally;
        let parts = [
            refused,
            known_while_away,
            known_while_up,
            refreshed_in_vain,
            unknown_while_away,
        ];
        assert!(parts.iter().all(|part| *part > 0), "not all was tried");
        run.judge(&[ALWAYS_TRIED, &["verdict cache"]].concat());
    });
}

/// Sends a letter for only this recipient to one of the running nodes.
fn name(run: &Run, turn: usize, recipient: &str) {
    let alive = run.sandbox.alive();
    let node = run.sandbox.node(&alive[turn % alive.len()]);
    let mut letter = run.load.letter();
    letter.reverse_path = "author@sender.test".to_owned();
    letter.recipients = vec![recipient.to_owned()];
    // If the node does not answer, no recipient was named.
    if let Ok(session) = Session::open(&node.name, node.smtp) {
        drop(session.give(&run.load, &letter, false));
    }
}
