//! A backup must not be a second way in. While the customer's server is up, senders are asked to go there. The
//! cluster finds senders that cannot, and accepts their mail.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Hook, Mailbox, Secure, Zone, pass, send};

use crate::{BOB, DOMAIN, JOE, apart, queued, subjects};

/// A node counts a sender's tries as one unless they are so far apart.
const TRIES_APART: Duration = Duration::from_secs(30);

const SHOP: &str = "shop.test";
const ANN: &str = "ann@shop.test";

const ZONE: &str = "mail.shop.test. A 192.0.2.25
mail.cloud.test. A 192.0.2.26
filter.test. A 192.0.2.27
n1.holdfast.test. A 192.0.2.1
shop.test. MX 20 n1.holdfast.test.
_dmarc.bank.test. TXT v=DMARC1; p=quarantine
";

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));

/// A server on port 25 of a public address.
fn public_server(last: u8) -> Mailbox {
    let address = SocketAddr::from(([192, 0, 2, last], 25));
    have_address(address.ip());
    let mut server = Mailbox::at(address);
    server.come_up();
    server
}

/// Adds a domain with default settings, whose first MX is its primary.
fn protect_shop(nodes: u16) -> (Sandbox, Zone) {
    let zone = Zone::new(Duration::ZERO);
    publish(&zone, "mail.shop.test");
    let dns = zone.address().to_string();
    let sandbox = Sandbox::start_with(nodes, DOMAIN, Mailbox::new().address(), &["--dns", &dns]);
    sandbox.set_up(
        "n1",
        &["domain", "add", SHOP, "--primary", "mail.shop.test"],
    );
    sandbox.settle();
    (sandbox, zone)
}

fn publish(zone: &Zone, first_mx: &str) {
    zone.says(&format!("{ZONE}shop.test. MX 10 {first_mx}."));
}

fn wait_for_state(sandbox: &Sandbox, words: &str) {
    wait_for(words, || {
        let shown = sandbox.must("n1", &["domain", "show", SHOP]).to_string();
        shown.contains(words).then_some(())
    });
}

/// The reply to a message in the name of `from`, from a public address.
fn send_as(node: SocketAddr, from: &str, to: &str) -> String {
    let mut session = Secure::connect_from(CLIENT, node);
    let mut reply = String::new();
    let (mail, rcpt) = (format!("MAIL FROM:<{from}>"), format!("RCPT TO:<{to}>"));
    let text = format!("From: <{from}>\r\nSubject: of {from}\r\n\r\n.");
    for command in ["EHLO client.test", &mail, &rcpt, "DATA", &text] {
        reply = session.ask(command);
        if reply.starts_with(['4', '5']) {
            break;
        }
    }
    reply
}

#[test]
#[ignore = "needs root"]
fn senders_are_asked_to_go_to_a_server_that_is_up_and_believed_when_they_cannot() {
    in_its_own_world(|| {
        have_address(CLIENT);
        let mut mailbox = public_server(25);
        mailbox.has_only(&[ANN, "postmaster@shop.test"]);
        let (sandbox, zone) = protect_shop(3);
        let give = |node: &str, from: &str, to: &str| send_as(sandbox.node(node).smtp, from, to);
        let is_deferred =
            |reply: String| reply.starts_with("451") && reply.contains("please deliver there");
        assert!(is_deferred(give("n1", "", ANN)));
        // That is the test of the install guide.
        assert!(give("n1", BOB, "postmaster@shop.test").starts_with("250"));
        assert!(is_deferred(give(
            "n1",
            "boss@bank.test",
            "postmaster@shop.test"
        )));

        // A sender that tries for a quarter of an hour cannot reach the primary. It tries one node after the other,
        // as in the zone, and the nodes share their counts.
        let envelopes = [(BOB, ANN), ("boss@bank.test", ANN), (BOB, "typo@shop.test")];
        for node in ["n2", "n3"] {
            for (from, to) in envelopes {
                assert!(is_deferred(give(node, from, to)), "{node} {from} {to}");
            }
            sandbox.settle();
            pass(&sandbox, "5m");
        }
        let begun = Instant::now();
        wait_for("the sender to be believed", || {
            give("n1", BOB, ANN).starts_with("250").then_some(())
        });
        assert!(
            begun.elapsed() < TRIES_APART,
            "n1 may have counted three tries alone"
        );
        assert!(give("n1", "boss@bank.test", ANN).starts_with("451 4.7.1"));
        assert!(give("n1", BOB, "typo@shop.test").starts_with("451 4.4.1"));
        mailbox.wait_for(2);

        // A flood at a node is none at the primary.
        let (before, begun, node) = (
            mailbox.connections(),
            Instant::now(),
            sandbox.node("n2").smtp,
        );
        thread::scope(|scope| {
            for number in 0..8 {
                let from = move |turn| format!("{number}.{turn}@spam.test");
                scope.spawn(move || {
                    (0..25).for_each(|turn| assert_eq!(send(node, &from(turn), ANN, "x").code, 451))
                });
            }
        });
        let probes = (mailbox.connections() - before) as u64;
        assert!(probes <= begun.elapsed().as_secs() + 4, "{probes} probes");

        // A sender that comes after the server has stopped is accepted at once.
        assert!(is_deferred(give("n1", "early@sender.test", ANN)));
        mailbox.go_away();
        assert!(give("n1", "first@sender.test", ANN).starts_with("250"));

        // So is one whose first MX is down, although the primary answers.
        mailbox.come_up();
        mailbox.wait_for(3);
        publish(&zone, "filter.test");
        assert!(give("n3", "second@sender.test", ANN).starts_with("250"));

        // And one whose first MX is a proxy that has lost its server.
        publish(&zone, "mail.shop.test");
        wait_for("the deferral", || {
            is_deferred(give("n2", "", ANN)).then_some(())
        });
        mailbox.be_busy();
        assert!(give("n2", "third@sender.test", ANN).starts_with("250"));
    });
}

#[test]
#[ignore = "needs root"]
fn the_mail_of_a_domain_that_has_moved_waits_for_the_operator() {
    in_its_own_world(|| {
        let (mut old, mut new) = (public_server(25), public_server(26));
        let (sandbox, zone) = protect_shop(1);
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let added = sandbox.must(
            "n1",
            &[
                "notify",
                "add",
                &hook.url("/"),
                "--private-addresses",
                "allow",
            ],
        );
        hook.trust(added["secret"].as_str().expect("a secret"));
        sandbox.ask("n1", &["domain", "check", SHOP]);

        // No check of the zone is due before the old server returns.
        old.go_away();
        assert_eq!(send(sandbox.node("n1").smtp, BOB, ANN, "queued").code, 250);
        publish(&zone, "mail.cloud.test");
        wait_for_state(&sandbox, "Queued mail goes to neither");
        old.come_up();
        let advice = sandbox.ask("n1", &["domain", "dns", SHOP]).stdout;
        assert!(!String::from_utf8_lossy(&advice).contains("mail.shop.test"));
        pass(&sandbox, "6d");
        sandbox.settle();
        assert!(old.received().is_empty() && new.received().is_empty());
        sandbox.must("n1", &["domain", "set", SHOP, "--primary", "192.0.2.26"]);
        assert_eq!(subjects(&new.wait_for(1)), ["queued"]);

        // Behind a filter, a new first MX is only news.
        publish(&zone, "filter.test");
        sandbox.must(
            "n1",
            &["domain", "set", SHOP, "--primary", "mail.shop.test"],
        );
        sandbox.ask("n1", &["domain", "check", SHOP]);
        let advice = sandbox.ask("n1", &["domain", "dns", SHOP]).stdout;
        assert!(!String::from_utf8_lossy(&advice).contains("mail.shop.test"));
        new.go_away();
        publish(&zone, "mail.cloud.test");
        sandbox.ask("n1", &["domain", "check", SHOP]);
        hook.wait_for(
            "/",
            "The first MX was filter.test, and is now mail.cloud.test",
        );

        // Mail without a sender outlasts its lifetime.
        old.go_away();
        assert_eq!(send(sandbox.node("n1").smtp, "", ANN, "late").code, 250);
        for time in ["6d", "20d"] {
            pass(&sandbox, time);
            sandbox.settle();
            wait_for("its expiry", || {
                (sandbox.must("n1", &["domain", "show", SHOP])["held_messages"] == 0).then_some(())
            });
        }
        old.come_up();
        pass(&sandbox, "6m");
        assert_eq!(subjects(&old.wait_for(1)), ["late"]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn senders_get_the_answers_of_a_server_that_is_up_and_their_mail_is_queued_while_it_is_down() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        mailbox.has_only(&[JOE]);
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--while-up", "pass", "--probe", "10m"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        let says = |what: &'static str| {
            wait_for(what, || {
                let shown = sandbox.must("n2", &["domain", "show", DOMAIN]);
                shown["says"].to_string().contains(what).then_some(())
            });
        };
        let give = |to: &str, subject: &str| send(sandbox.node("n2").smtp, BOB, to, subject);

        // The server's refusals reach senders after the probation.
        says("The primary has been up for");
        pass(&sandbox, "11m");
        says("now while its sender waits");
        let accepted = give(JOE, "one");
        assert_eq!(accepted.code, 250);
        assert!(accepted.text.contains("taken"), "{accepted:?}");
        // The server had the message before its sender got the answer.
        assert_eq!(mailbox.received().len(), 1);
        let refused = give("ann@example.test", "two");
        assert_eq!(refused.code, 550);
        assert!(refused.text.contains("no such user"), "{refused:?}");
        assert_eq!(queued(&sandbox, "n2"), 0);

        mailbox.go_away();
        assert_eq!(give(JOE, "three").code, 250);
        wait_for("the message to be queued", || {
            (queued(&sandbox, "n2") == 1).then_some(())
        });
        mailbox.come_up();
        let received = mailbox.wait_for(2);
        assert_eq!(received[1].subject(), "three");
    });
}
