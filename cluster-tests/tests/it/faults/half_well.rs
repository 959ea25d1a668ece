//! No single node decides for the rest: neither one that servers refuse, nor a leader that dies. `storm.rs` has such
//! nodes among other faults.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{
    Ailment, Behaviour, Block, DISK_BYTES, DOMAINS, Point, Primary, Run, Sandbox, Session, apart,
    have_address, in_its_own_world, wait_for,
};
use holdfast_cluster_tests::history::{Event, Recorder};
use holdfast_cluster_tests::story::{Mailbox, Secure, Zone, pass};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const REFUSED: Ailment = Ailment::Blocked(Block::Recipient);

/// The nodes that servers have refused, once for each answer.
fn refused(recorder: &Recorder) -> Vec<String> {
    let events = recorder.history().events.into_iter();
    let nodes = events.filter_map(|event| match event {
        Event::TurnedAway { node, .. } => Some(node),
        _ => None,
    });
    nodes.collect()
}

/// Waits until servers have got this many messages. Returns the node that sent each.
fn arrivals(recorder: &Recorder, count: usize) -> Vec<String> {
    wait_for(&format!("{count} messages"), || {
        let events = recorder.history().events.into_iter();
        let nodes = Vec::from_iter(events.filter_map(|event| match event {
            Event::Arrived { by, .. } => Some(by),
            _ => None,
        }));
        (nodes.len() >= count).then_some(nodes)
    })
}

fn sorted(mut nodes: Vec<String>) -> Vec<String> {
    nodes.sort();
    nodes
}

fn send_one(run: &Run, domain: &str) {
    let mut letter = run.load.letter();
    letter.reverse_path = "bob@sender.test".to_owned();
    letter.recipients = vec![format!("joe@{domain}")];
    let session = Session::open("n1", run.sandbox.node("n1").smtp).expect("a session");
    let given = session.give(&run.load, &letter, false);
    assert_eq!(given.expect("an answer").0, 250);
}

#[test]
#[ignore = "needs ops/test"]
fn a_primary_that_refuses_all_nodes_is_asked_once_by_each() {
    apart(|| {
        let mut run = Run::start();
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        NODES.iter().for_each(|node| run.afflict(node, REFUSED));
        send_one(&run, DOMAINS[0]);
        wait_for("a try by each node", || {
            (refused(&run.recorder).len() >= NODES.len()).then_some(())
        });
        run.sandbox.settle();
        assert_eq!(sorted(refused(&run.recorder)), NODES);

        NODES.iter().for_each(|node| run.cure(node, REFUSED));
        run.drain();
        run.judge(&["acknowledged mail lost"]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_that_is_deferred_in_random_words_comes_back_and_then_lets_another_try() {
    const DEFERRED: Ailment = Ailment::Blocked(Block::Deferral(Point::Recipient));
    apart(|| {
        let mut run = Run::start();
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_come_up();
        NODES.iter().for_each(|node| run.afflict(node, DEFERRED));
        send_one(&run, DOMAINS[0]);
        let tries = wait_for("a second try", || {
            Some(refused(&run.recorder)).filter(|tries| tries.len() > 1)
        });
        assert_eq!(tries[0], tries[1], "greylisting sees the same node");

        let others = NODES.iter().filter(|node| **node != tries[0]);
        others.for_each(|node| run.cure(node, DEFERRED));
        pass(&run.sandbox, "11m");
        assert_ne!(arrivals(&run.recorder, 1)[0], tries[0]);
    });
}

#[test]
#[ignore = "needs root"]
fn bounces_and_notices_leave_through_the_one_node_that_gets_out() {
    in_its_own_world(|| {
        let run = Run::on_machines(3, DISK_BYTES);
        let domain = DOMAINS[0];
        let must = |command: &[&str]| run.sandbox.must("n1", command);
        // A new mailbox gets a notice with its code.
        must(&["notify", "add", "first@sender.test"]);
        let outbox = arrivals(&run.recorder, 1).remove(0);
        let others = Vec::from_iter(NODES.into_iter().filter(|node| *node != outbox));
        run.afflict(&outbox, Ailment::Blocked(Block::Port));
        run.afflict(others[0], REFUSED);

        must(&["notify", "add", "second@sender.test"]);
        // A bounce would wait for the last answer of a primary that is being tried.
        must(&["domain", "pause", domain, "--for", "1h"]);
        send_one(&run, domain);
        must(&["mail", "bounce", "--domain", domain, "--queued", "--yes"]);
        arrivals(&run.recorder, 3);
        run.sandbox.settle();
        assert_eq!(arrivals(&run.recorder, 3)[1..], [others[1]; 2]);
        let events = run.recorder.history().events;
        assert!(events.iter().any(|it| matches!(it, Event::Bounced { .. })));
    });
}

#[test]
#[ignore = "needs root"]
fn mail_that_a_customer_sends_returns_only_if_every_node_is_refused() {
    const FAR: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 25));
    const LOGIN: (&str, &str) = ("ann", "correct horse battery");
    in_its_own_world(|| {
        have_address(FAR);
        let recorder = Arc::new(Recorder::default());
        let mut far = Primary::at("far.test", (FAR, 25).into(), 1, Arc::clone(&recorder));
        far.behave(Behaviour::Reliable);
        far.come_up();
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(&format!(
            "far.test. MX 10 mail.far.test.\nmail.far.test. A {FAR}"
        ));
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(3, DOMAINS[0], mailbox.address(), &["--dns", &dns]);
        let file = sandbox.folder().expect("a folder").join("password");
        fs::write(&file, LOGIN.1).expect("a file");
        let add = [
            "account",
            "add",
            LOGIN.0,
            "--domain",
            DOMAINS[0],
            "--password-file",
        ];
        sandbox.must(
            "n1",
            &[&add[..], &[file.to_str().expect("a path")]].concat(),
        );
        let submit = || {
            let mut session = Secure::connect(sandbox.node("n1").submission.expect("a port"));
            session.ask("EHLO office.example.test");
            session.log_in(LOGIN);
            for command in [
                "MAIL FROM:<joe@example.test>",
                "RCPT TO:<friend@far.test>",
                "DATA",
            ] {
                session.ask(command);
            }
            let answer = session.ask("Subject: Hello\r\n\r\nHello.\r\n.");
            assert!(answer.starts_with("250"), "{answer}");
        };

        NODES
            .iter()
            .for_each(|node| far.block(node, Some(Block::Recipient)));
        submit();
        let bounce = mailbox.wait_for(1).remove(0).text;
        assert!(bounce.contains("blocked using"), "{bounce}");
        let tried = refused(&recorder);
        assert_eq!(sorted(tried.clone()), NODES);

        // The node that was refused first comes late now.
        far.block(&tried[0], None);
        submit();
        assert_eq!(arrivals(&recorder, 1), tried[..1]);
        sandbox.settle();
        assert!(
            refused(&recorder).len() > tried.len(),
            "no node was refused"
        );
        assert_eq!(mailbox.received().len(), 1, "bounces");
    });
}

#[test]
#[ignore = "needs root"]
fn the_loss_of_the_leader_repeats_nothing_that_the_survivors_deliver() {
    /// Longer than an election between continents, and than a lease.
    const ANSWER_TIME: Duration = Duration::from_secs(10);
    in_its_own_world(|| {
        let mut run = Run::over_relays(3, "global");
        run.primaries_behave(Behaviour::Reliable);
        run.primaries_withhold_answers(true);
        run.primaries_come_up();
        // The survivors have both domains.
        let leader = run.leader();
        run.afflict(&leader, REFUSED);
        DOMAINS.iter().for_each(|domain| send_one(&run, domain));
        arrivals(&run.recorder, DOMAINS.len());

        run.kill(&leader);
        sleep(ANSWER_TIME);
        run.primaries_withhold_answers(false);
        run.cure(&leader, REFUSED);
        run.restart(&leader);
        run.drain();
        let history = run.recorder.history();
        let deliveries = history.deliveries();
        let messages = BTreeSet::from_iter(deliveries.iter().map(|it| it.attempt));
        assert_eq!(deliveries.len(), messages.len(), "{deliveries:#?}");
        run.judge(&["acknowledged mail lost", "duplicates without cause"]);
    });
}
