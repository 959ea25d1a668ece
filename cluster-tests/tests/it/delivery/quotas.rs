//! A domain's quota is exact to the message, for every leader and every node that accepts mail.

use holdfast_cluster_tests::harness::{DOMAINS, Letter, Run, Session, apart, wait_for};
use holdfast_cluster_tests::history::Event;

use crate::ALWAYS_TRIED;

const MESSAGES: usize = 60;

#[test]
#[ignore = "needs ops/test"]
fn a_quota_is_exact_while_the_leader_dies() {
    apart(|| {
        let mut run = Run::start();
        run.limit(DOMAINS[0], MESSAGES);
        run.send(6);
        wait_for_refusals(&run, 20);
        let leader = run.leader();
        run.kill(&leader);
        wait_for_refusals(&run, 20);
        run.restart(&leader);
        run.sandbox.wait_until_healthy();
        // Deliveries free a part of the quota, which is used up again.
        run.primaries_come_up();
        run.wait_for_acknowledged(2 * MESSAGES);
        run.primaries_go_down();
        wait_for_refusals(&run, 20);
        run.stop_sending();
        run.primaries_come_up();
        run.drain();
        run.judge(&[ALWAYS_TRIED, &["quota not exact"]].concat());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn envelopes_count_and_a_full_quota_costs_no_other_domain_its_copy() {
    apart(|| {
        let mut run = Run::start();
        run.sandbox
            .must("n1", &["domain", "set", DOMAINS[0], "--quota", "100kB"]);
        let open = || Session::open("n1", run.sandbox.node("n1").smtp).expect("a session");
        let letter = |domains: &[&str], size| -> Letter {
            let mut letter = run.load.letter();
            let address = |(at, domain)| format!("reader{}-{at}@{domain}", letter.number);
            letter.recipients = domains.iter().enumerate().map(address).collect();
            letter.size = size;
            letter
        };
        // Both recipients are accepted while there is room.
        let shared = open().begin(&run.load, &letter(&DOMAINS, 50_000));
        // The content of these would fit 200 times, and an envelope has more than 10 kB.
        let codes =
            (0..20).map(|_| open().give(&run.load, &letter(&[DOMAINS[0]; 500], 200), false));
        let codes: Vec<u16> = codes.map(|given| given.expect("an answer").0).collect();
        let accepted = codes.iter().take_while(|code| **code == 250).count();
        assert!((2..10).contains(&accepted), "{codes:?}");
        assert!(
            codes[accepted..].iter().all(|code| *code == 452),
            "{codes:?}"
        );
        assert_eq!(shared.expect("354").finish(&run.recorder), Some(250));
        run.primaries_come_up();
        run.drain();
        run.judge(ALWAYS_TRIED);
    });
}

/// Waits until this many more messages were refused because a domain was full.
fn wait_for_refusals(run: &Run, count: usize) {
    let refusals = || {
        let history = run.recorder.history();
        let is_refusal = |event: &&Event| matches!(event, Event::OverQuota { .. });
        history.events.iter().filter(is_refusal).count()
    };
    let wanted = refusals() + count;
    wait_for(&format!("{count} more refusals"), || {
        (refusals() >= wanted).then_some(())
    });
}
