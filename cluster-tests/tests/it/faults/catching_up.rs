//! A node that lacks commits refuses nothing for good.

use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{DOMAINS, Quality, Run, Session, apart, wait_for};
use holdfast_cluster_tests::story::offer;

/// The large message needs half a minute on this line.
const SLOW: Quality = Quality {
    delay: Duration::ZERO,
    jitter: Duration::ZERO,
    loss_one_in: 0,
    bytes_per_second: 300_000,
};
const LARGE_BYTES: usize = 10_000_000;

/// Time for some heartbeats, which tell a node of a commit.
const HEARTBEATS: Duration = Duration::from_secs(3);

#[test]
#[ignore = "needs ops/test"]
fn a_node_that_waits_for_a_large_body_does_not_refuse_a_new_recipient() {
    apart(|| {
        let run = Run::over_relays(3, "global");
        let leader = run.leader();
        let behind = if leader == "n3" { 2 } else { 3 };
        let set_lines = |quality| {
            for from in (1..=3).filter(|from| *from != behind) {
                run.set_line(&(from, behind), quality);
            }
        };
        let address = run.sandbox.node(&format!("n{behind}")).smtp;
        let ask = |to: &str| offer(address, "ann@sender.test", to, 100);
        let add = ["domain", "add", "new.test", "--primary", "127.0.0.1:1"];
        let listed = ["--recipients", "listed", "--unlisted", "reject"];
        run.sandbox.must(&leader, &[&add[..], &listed].concat());
        let list = |name| {
            let add = ["domain", "recipients", "new.test", "--add", name];
            run.sandbox.must(&leader, &add);
        };
        let sender_list = |verb| run.sandbox.must(&leader, &["sender", verb, "flood.test"]);
        let ask_as_blocked = || offer(address, "eve@flood.test", "ann@new.test", 100);
        sender_list("block");
        list("ann");
        wait_for("the list", || {
            (ask("joe@new.test").code == 550).then_some(())
        });
        assert_eq!(ask_as_blocked().code, 550);

        set_lines(SLOW);
        let mut letter = run.load.letter();
        letter.recipients = vec![format!("reader@{}", DOMAINS[0])];
        letter.size = LARGE_BYTES;
        let session = Session::open(&leader, run.sandbox.node(&leader).smtp).expect("a session");
        let given = session.give(&run.load, &letter, false);
        assert_eq!(given.expect("an answer").0, 250);
        sender_list("remove");
        list("joe");
        sleep(HEARTBEATS);
        let answer = ask("joe@new.test");
        assert!(answer.text.contains("catching up"), "{}", answer.text);
        assert_eq!(answer.code, 451);
        assert_eq!(ask_as_blocked().code, 451);
        assert_eq!(ask(&format!("joe@{}", DOMAINS[0])).code, 250);

        set_lines(Quality::default());
        wait_for("the new recipient", || {
            let answer = ask("joe@new.test");
            assert!(answer.code < 500, "{}", answer.text);
            (answer.code == 250).then_some(())
        });
        assert_eq!(ask("eve@new.test").code, 550);
    });
}
