//! The service of PSINet, an early Internet provider.
//!
//! The mail of dial-up customers waits until they ask for it, by finger or ETRN. One request to one machine
//! is enough, where they needed three before.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Zone, send};

use crate::{BOB, DOMAIN, JOE, apart, deliverer, deliverer_for, subjects, wait_until_queued};

fn ask(address: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the node listens");
    stream.write_all(text.as_bytes()).expect("it hears");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    answer
}

#[test]
#[ignore = "needs ops/test"]
fn customers_dial_up_and_ask_one_machine_for_what_all_of_them_hold() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        // One message at each of the three machines that customers had to ask one by one.
        for (node, subject) in [("n1", "one"), ("n2", "two"), ("n3", "three")] {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        }

        // While the connection is down, the answer to a request is still correct: delivery is tried, and no mail is
        // lost.
        let finger = sandbox.node("n3").finger.expect("finger");
        let reported = ask(finger, &format!("{DOMAIN}\r\n"));
        assert_eq!(reported, format!("{DOMAIN}: delivery was started.\r\n"));
        // Only the customer's own network learns how much mail waits.
        sandbox.must("n3", &["domain", "pickup-acl", DOMAIN, "127.0.0.0/8"]);
        let counted = format!("{DOMAIN}: 3 messages are waiting; delivery was started.\r\n");
        sandbox.settle();
        assert_eq!(
            ask(
                sandbox.node("n2").finger.expect("finger"),
                &format!("{DOMAIN}\r\n")
            ),
            counted
        );
        let reported = ask(finger, "elsewhere.test\r\n");
        assert!(
            reported.contains("has no such domain for your address"),
            "{reported}"
        );

        // The delivering machine is killed during a delivery. The customer asks another machine with ETRN, which
        // knows the remaining messages from all three.
        mailbox.stall_after(1);
        mailbox.come_up();
        mailbox.wait_until_stalled();
        let asked = sandbox.alive()[0].clone();
        wait_until_queued(&sandbox, &asked, 2);
        let delivering = deliverer(&sandbox);
        sandbox.kill(&delivering);
        let other = sandbox.node(&sandbox.alive()[0]).smtp;
        let session =
            format!("EHLO smtp.{DOMAIN}\r\nETRN #{DOMAIN}\r\nETRN #elsewhere.test\r\nQUIT\r\n");
        // RFC 1985 section 5.3: "253 OK, <n> pending messages for node <x> started".
        let counted = format!("253 2.0.0 OK, 2 pending messages for node {DOMAIN} started");
        let reported = wait_for("ETRN that counts", || {
            let reported = ask(other, &session);
            reported.contains(&counted).then_some(reported)
        });
        // A domain of another customer is refused.
        assert!(reported.contains("\n459 "), "{reported}");
        mailbox.go_on();
        let received = mailbox.wait_for(3);
        assert_eq!(subjects(&received), ["one", "two", "three"]);
    });
}

/// The hosts in the customer's zone. `pc` has the cluster as its mail exchanger, as those customers' machines had.
/// `lab` has only an address.
const HOSTS: &str = "n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
pc.example.test. MX 20 n1.holdfast.test.
pc.example.test. A 127.0.0.26
lab.example.test. A 127.0.0.27
";

#[test]
#[ignore = "needs ops/test"]
fn mail_for_a_machine_goes_to_the_machine_it_names() {
    apart(|| {
        let at = |last| SocketAddr::from(([127, 0, 0, last], 25));
        let (mut pc, mut lab) = (Mailbox::at(at(26)), Mailbox::at(at(27)));
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(HOSTS);
        let dns = zone.address().to_string();
        let mut hub = Mailbox::new();
        let mut sandbox = Sandbox::start_with(3, DOMAIN, hub.address(), &["--dns", &dns]);
        let joe = "joe@pc.example.test";
        let ann = "ann@lab.example.test";
        assert_eq!(send(sandbox.node("n1").smtp, BOB, joe, "early").code, 454);

        let route = ["domain", "route", DOMAIN, "--hosts", "direct"];
        let route = sandbox.must(
            "n1",
            &[&route[..], &["--private-addresses", "allow"]].concat(),
        );
        assert_eq!(route["hosts"], "direct", "{route}");
        sandbox.must("n2", &["domain", "set", DOMAIN, "--quota-messages", "12"]);
        let give = |sandbox: &Sandbox, to: &str, subject: &str| {
            wait_for("a node that takes it", || {
                let node = sandbox.alive().last()?.clone();
                let answer = send(sandbox.node(&node).smtp, BOB, to, subject);
                (answer.code == 250).then_some(())
            });
        };
        // Invented host names use up no quota.
        let made_up = send(
            sandbox.node("n2").smtp,
            BOB,
            "joe@no-such.example.test",
            "?",
        );
        assert_eq!(made_up.code, 550);
        for number in 0..10 {
            give(&sandbox, joe, &format!("pc {number}"));
        }
        give(&sandbox, ann, "lab");
        give(&sandbox, JOE, "hub");
        // The mail of all hosts counts for the domain, at every node.
        for node in ["n1", "n2", "n3"] {
            let full = wait_for("a full domain", || {
                let answer = send(sandbox.node(node).smtp, BOB, ann, "too much");
                (answer.code == 452).then_some(answer)
            });
            assert_eq!(full.code, 452);
        }
        let shown = sandbox.must("n3", &["domain", "show", DOMAIN]);
        let says = shown["says"].to_string();
        assert!(says.contains("for 2 of them"), "{says}");

        // One machine starts and asks for its own mail. The delivering node is killed during a delivery.
        pc.stall_after(1);
        pc.come_up();
        let asked = "pc.example.test";
        ask(
            sandbox.node("n2").finger.expect("finger"),
            &format!("{asked}\r\n"),
        );
        pc.wait_until_stalled();
        let delivering = deliverer_for(&sandbox, asked).expect("a node that delivers");
        sandbox.kill(&delivering);
        pc.go_on();
        let other = sandbox.alive()[0].clone();
        let reported = wait_for("ETRN for all hosts", || {
            let session = format!("EHLO smtp.{DOMAIN}\r\nETRN @{DOMAIN}\r\nQUIT\r\n");
            let reported = ask(sandbox.node(&other).smtp, &session);
            reported
                .contains(&format!("node @{DOMAIN} started"))
                .then_some(reported)
        });
        assert!(reported.contains("250 2.0.0 OK, queuing"), "{reported}");
        let received = pc.wait_for(10);
        let mut subjects: Vec<&str> = subjects(&received);
        subjects.sort_unstable();
        subjects.dedup();
        assert_eq!(subjects.len(), 10, "{subjects:?}");
        // The mail of other hosts stays queued.
        assert!(lab.received().is_empty() && hub.received().is_empty());
        lab.come_up();
        hub.come_up();
        lab.wait_for(1);
        hub.wait_for(1);
        wait_until_queued(&sandbox, &other, 0);
        // Delivered mail frees a part of the quota.
        give(&sandbox, ann, "again");
        lab.wait_for(2);
    });
}
