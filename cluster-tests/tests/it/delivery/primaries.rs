//! Primaries that stop and start, stall, send invalid replies and close connections in the middle.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Behaviour, DOMAINS, Run, apart, wait_for, within};
use holdfast_cluster_tests::history::Framing;
use holdfast_cluster_tests::random::Random;

use crate::{ALWAYS_TRIED, test_time};

/// The time for the mail to a well-behaved primary, whatever the other primary does.
const NEIGHBOUR_TIME_MAX: Duration = Duration::from_secs(30);

const FRAMINGS: [Framing; 2] = [Framing::Dot, Framing::Chunks];
/// Primaries go on being bad so long for one to hang up in the middle of each.
const CUT_TIME_MAX: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs ops/test"]
fn a_primary_that_flaps_stalls_lies_and_hangs_up_gets_everything_once_it_behaves() {
    apart(|| {
        let mut run = Run::start();
        let mut random = Random::new(run.seed);
        run.watch();
        run.send(3);
        // After the first break in a chunk, a node uses DATA. So a whole chunk must come before.
        run.primaries_behave(Behaviour::Reliable);
        wait_for("a session with CHUNKING", || {
            run.primaries_come_up();
            sleep(Duration::from_secs(2));
            run.primaries_go_down();
            (run.recorder.history().contents(Framing::Chunks, false) > 0).then_some(())
        });
        run.wait_for_acknowledged(30);
        run.primaries_behave(Behaviour::Bad);
        let begun = Instant::now();
        let were_cut = |run: &Run| {
            let history = run.recorder.history();
            FRAMINGS
                .iter()
                .all(|framing| history.contents(*framing, true) > 0)
        };
        while begun.elapsed() < test_time(10) || (!were_cut(&run) && begun.elapsed() < CUT_TIME_MAX)
        {
            run.primaries_come_up();
            sleep(Duration::from_millis(random.between(200, 4000)));
            run.primaries_go_down();
            sleep(Duration::from_millis(random.between(100, 1000)));
        }
        run.stop_sending();
        run.primaries_behave(Behaviour::Flaky);
        run.primaries_come_up();
        run.drain();
        let history = run.recorder.history();
        for framing in FRAMINGS {
            let [whole, cut] = [false, true].map(|cut| history.contents(framing, cut));
            eprintln!(
                "  {framing:?}: {whole} contents came in full, {cut} were cut off by the primary"
            );
            assert!(whole > 0 && cut > 0, "{framing:?} was not tried");
        }
        // There is no fault that would explain an additional copy.
        run.judge(&[ALWAYS_TRIED, &["duplicates without cause"]].concat());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn after_a_storm_with_a_flapping_primary_only_mail_in_doubt_waits() {
    apart(|| {
        let mut run = Run::start();
        let mut random = Random::new(run.seed);
        run.primaries_behave(Behaviour::Reliable);
        run.send(3);
        let begun = Instant::now();
        while begun.elapsed() < test_time(8) {
            run.primaries_come_up();
            sleep(Duration::from_millis(random.between(200, 2000)));
            run.primaries_go_down();
            sleep(Duration::from_millis(random.between(100, 500)));
        }
        run.stop_sending();
        run.primaries_come_up();
        let queued = |run: &Run| run.sandbox.ask("n1", &["mail", "list"]).stdout;
        // Only a message whose content was cut off may wait, because the primary may have it.
        wait_for("all mail whose result is not in doubt", || {
            let queued = String::from_utf8(queued(&run)).expect("text");
            let is_in_doubt = |line: &str| line.contains("was lost") && !line.contains("to MAIL");
            queued.lines().all(is_in_doubt).then_some(())
        });
        // The retry of such mail has a real timer of half an hour, which `pass` does not move.
        wait_for("an empty queue", || {
            run.sandbox.ask("n1", &["mail", "deliver", "--all"]);
            queued(&run).is_empty().then_some(())
        });
        assert_eq!(run.missing(), 0);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_primary_that_never_answers_holds_up_no_other() {
    apart(|| {
        let mut run = Run::start();
        run.send(3);
        run.wait_for_acknowledged(60);
        run.stop_sending();
        run.primary_behaves(DOMAINS[0], Behaviour::Silent);
        // If a primary closes the connection after the content, the message is tried again only after half an hour.
        run.primary_behaves(DOMAINS[1], Behaviour::Reliable);
        run.primaries_come_up();
        within(NEIGHBOUR_TIME_MAX, || run.wait_until_delivered(DOMAINS[1]));
        // The primary behaves again. Its clients notice that when either side closes the connection.
        run.primaries_go_down();
        run.primary_behaves(DOMAINS[0], Behaviour::Flaky);
        run.primaries_come_up();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_primary_that_cannot_be_reached_is_pinged_for_a_hint_where_the_policy_says_so() {
    apart(|| {
        // This changes only the test's own namespaces.
        let allowed = "/proc/sys/net/ipv4/ping_group_range";
        fs::write(allowed, "0 2147483647").expect("pings are allowed");
        let run = Run::start();
        let policy = ["--ping", "yes", "--probe", "10s"];
        let set = [&["domain", "set", DOMAINS[0]], &policy[..]].concat();
        run.sandbox.must("n1", &set);
        for (domain, hinted) in [(DOMAINS[0], true), (DOMAINS[1], false)] {
            let what = format!("word of {domain}'s primary, with a hint: {hinted}");
            wait_for(&what, || {
                let shown = run.sandbox.must("n2", &["domain", "show", domain]);
                let shown = shown.to_string();
                // A look that was under way when the policy was set gives no hint; the next one does.
                let is_as_set = shown.contains("answers ping") == hinted;
                (shown.contains("has been down") && is_as_set).then_some(())
            });
        }
    });
}
