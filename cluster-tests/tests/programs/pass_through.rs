//! While the customer's Exim is up, senders get its own answers. When it breaks off, their mail is queued.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use holdfast_cluster_tests::harness::{PATIENCE, Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Delivered, Exim, need_programs, offer, pass, send};

use crate::{BOB, DOMAIN, JOE, message, wait_until_it_says, wait_until_queued};

/// Sends the first half of a message, does something else, and sends the rest. Returns the last reply.
fn send_in_halves(node: SocketAddr, subject: &str, between: impl FnOnce()) -> String {
    let stream = TcpStream::connect(node).expect("a node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    let mut lines = BufReader::new(&stream).lines();
    let mut reply = || {
        let mut lines = lines.by_ref().map(|line| line.expect("a reply"));
        let last = lines.find(|line| line.as_bytes().get(3) != Some(&b'-'));
        last.expect("a reply")
    };
    let say = |text: &str| {
        let mut out = &stream;
        out.write_all(text.as_bytes()).expect("the node listens");
    };
    reply();
    for command in [
        "EHLO sender.test".to_owned(),
        format!("MAIL FROM:<{BOB}>"),
        format!("RCPT TO:<{JOE}>"),
        "DATA".to_owned(),
    ] {
        say(&format!("{command}\r\n"));
        let answer = reply();
        assert!(answer.starts_with(['2', '3']), "{command}: {answer}");
    }
    let mail = message(BOB, subject, "Hello.");
    let (first, rest) = mail.split_at(mail.len() / 2);
    say(first);
    between();
    say(&format!("{rest}.\r\n"));
    reply()
}

#[test]
#[ignore = "needs root"]
fn senders_get_the_answers_of_exim_and_its_end_loses_and_doubles_no_mail() {
    in_its_own_world(|| {
        need_programs(&["exim4"]);
        let mut primary = Exim::with_mailbox(JOE);
        primary.start();
        let sandbox = Sandbox::start(3, DOMAIN, primary.address());
        let policy = ["--while-up", "pass", "--probe", "10m"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        // The primary's refusals reach senders after the probation.
        wait_until_it_says(&sandbox, "The primary has been up for");
        pass(&sandbox, "11m");

        // `offer` ends before the message, so no mail for the unknown user is queued.
        let node = sandbox.node("n2").smtp;
        let refused = wait_for("Exim's own refusal", || {
            let answer = offer(node, BOB, "ann@example.test", 1_000);
            (answer.code == 550).then_some(answer)
        });
        assert!(refused.text.contains("Unrouteable address"), "{refused:?}");
        let accepted = send(node, BOB, JOE, "one");
        assert_eq!(accepted.code, 250);
        // Exim's name of the message.
        assert!(accepted.text.contains("OK id="), "{accepted:?}");
        primary.wait_for(1);
        wait_until_queued(&sandbox, 0);

        // Exim has accepted the recipient, and is killed before it gets the message.
        let reply = send_in_halves(node, "two", || primary.kill());
        assert!(reply.starts_with("250"), "{reply}");
        wait_until_queued(&sandbox, 1);
        primary.start();
        primary.wait_for(2);
        wait_until_queued(&sandbox, 0);
        sandbox.settle();
        let arrived = primary.messages();
        let mut subjects: Vec<String> = arrived.iter().map(Delivered::subject).collect();
        subjects.sort_unstable();
        assert_eq!(subjects, ["one", "two"]);
    });
}
