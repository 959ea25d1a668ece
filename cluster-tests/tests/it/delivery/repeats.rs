//! A node dies between the commit of a message and its `250`, and stays dead. The sender goes to the next mail
//! exchanger at once, and the message is queued once.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use holdfast_cluster_tests::harness::{DOMAINS, PATIENCE, Run, apart, wait_for};
use serde_json::Value;

use crate::faults::failpoints;

#[test]
#[ignore = "needs ops/test"]
fn a_message_whose_node_dies_before_its_answer_is_queued_once_by_the_next_node() {
    apart(|| {
        let mut run = Run::start();
        run.kill("n1");
        failpoints::restart_with(&mut run, "n1", "before-reply*0".to_owned());
        run.sandbox.wait_until_healthy();
        let _waiting = Sender::bring(&run, "n1");
        wait_for("the commit", || run.sandbox.is_halted("n1").then_some(()));
        dies_and_the_sender_goes_on(&mut run, "n1");
    });
}

/// The other nodes cannot tell this from a death before the answer, and it needs no failpoint.
#[test]
#[ignore = "needs ops/test"]
fn a_message_whose_answer_dies_with_the_leader_is_queued_once_by_the_next_node() {
    apart(|| {
        let mut run = Run::start();
        let leader = run.leader();
        let _waiting = Sender::bring(&run, &leader);
        wait_for("the commit", || {
            (!queued(&run, &leader).is_empty()).then_some(())
        });
        dies_and_the_sender_goes_on(&mut run, &leader);
    });
}

fn dies_and_the_sender_goes_on(run: &mut Run, victim: &str) {
    run.kill(victim);
    let others = run.sandbox.alive();
    let answer = Sender::bring(run, &others[0]).hear();
    assert!(answer.starts_with("250 "), "{answer}");
    let first = queued(run, &others[0]);
    assert!(
        matches!(&first[..], [only] if answer.contains(only)),
        "{answer}: {first:?}"
    );

    // The sender got this answer from a living node, so an equal message is a new one.
    let answer = Sender::bring(run, &others[1]).hear();
    assert!(answer.starts_with("250 "), "{answer}");
    assert_eq!(queued(run, &others[1]).len(), 2, "{answer}");
}

/// The ids of the queued messages.
fn queued(run: &Run, node: &str) -> Vec<String> {
    let listed = run.sandbox.ask(node, &["mail", "list", "--queued"]);
    let id = |line: &str| {
        let message: Value = serde_json::from_str(line).expect("a message");
        message["id"].as_str().expect("an id").to_owned()
    };
    let lines = String::from_utf8_lossy(&listed.stdout);
    lines.lines().map(id).collect()
}

/// Sends the same bytes in each attempt, as a mail server does.
struct Sender(BufReader<TcpStream>);

impl Sender {
    /// Sends the message up to its final dot. Tries again while the nodes elect a leader.
    fn bring(run: &Run, node: &str) -> Self {
        wait_for("a node that takes mail", || {
            let stream = TcpStream::connect(run.sandbox.node(node).smtp).ok()?;
            stream.set_read_timeout(Some(PATIENCE)).ok()?;
            let mut sender = Self(BufReader::new(stream));
            let recipient = format!("RCPT TO:<ann@{}>", DOMAINS[0]);
            let content = "Message-ID: <1@sender.test>\r\n\r\nHello.\r\n.";
            let from = "MAIL FROM:<joe@sender.test>";
            for line in ["HELO sender.test", from, &recipient, "DATA", content] {
                sender.hear().starts_with(['2', '3']).then_some(())?;
                let line = format!("{line}\r\n");
                sender.0.get_mut().write_all(line.as_bytes()).ok()?;
            }
            Some(sender)
        })
    }

    fn hear(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a reply");
        line
    }
}
