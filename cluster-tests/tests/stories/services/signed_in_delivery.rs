//! Webindia: customers on dynamic addresses sign in from the machine with their mail server. They get their mail
//! there while the page is open. After five days, mail returns to its sender.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_cluster_tests::harness::{Sandbox, free_port, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Browser, Lent, Mailbox, Web, pass, send};

use crate::{
    BOB, DOMAIN, JOE, NAME, PASSWORD, SENDERS, add_account, apart, bounces_of, deliverer, portal,
    sign_in, subjects, wait_until_queued,
};

/// The key fingerprint of a server that the customer does not have.
const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

fn wait_for_the_sessions_end(sandbox: &Sandbox) {
    wait_for("the end of the session", || {
        let is_over = |node: &String| {
            let shown = sandbox.ask(node, &["domain", "show", DOMAIN]).stdout;
            String::from_utf8_lossy(&shown).contains("queued until a customer signs in")
        };
        sandbox.alive().iter().all(is_over).then_some(())
    });
}

#[test]
#[ignore = "needs ops/test"]
fn customers_sign_in_where_they_are_and_get_their_mail_while_they_stay() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut senders = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--deliver", "signed-in", "--lifetime", "5d"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        // In the test, everything is on one machine.
        let route = ["domain", "route", DOMAIN];
        sandbox.must(
            "n1",
            &[&route[..], &["--private-addresses", "allow"]].concat(),
        );
        let bobs = senders.address().to_string();
        sandbox.set_up("n1", &["domain", "add", SENDERS, "--primary", &bobs]);
        add_account(&sandbox);
        let give = |sandbox: &Sandbox, node: &str, subject: &str| {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        };

        // A server at the old address gets no mail, because the address may belong to another customer now.
        mailbox.come_up();
        give(&sandbox, "n2", "one");
        sandbox.settle();
        assert!(
            mailbox.received().is_empty(),
            "the customer was not signed in"
        );

        let browser = Browser::start();
        let page = browser.open((1100, 900), true);
        sign_in(&page, &portal(&sandbox, "n1"));
        page.expect("The mail is delivered, in order, while you receive it here.");
        page.picture("9-before-receiving");
        page.press_and_go_on("Receive mail here");
        page.expect("Mail comes to this machine");
        assert_eq!(subjects(&mailbox.wait_for(1)), ["one"]);
        page.expect("No mail is queued. New mail is delivered at once.");
        page.picture("10-receiving");
        give(&sandbox, "n3", "two");
        assert_eq!(mailbox.wait_for(2)[1].subject(), "two");

        // The node with the connection is killed. This ends the session, and mail is queued again.
        sandbox.kill("n1");
        wait_for_the_sessions_end(&sandbox);
        give(&sandbox, "n2", "three");
        sandbox.settle();
        assert_eq!(mailbox.received().len(), 2, "the session had ended");

        // The customer signs in at another node.
        page.go(&format!("{}/d/{DOMAIN}", portal(&sandbox, "n2")));
        page.expect("1 message queued");
        page.press_and_go_on("Receive mail here");
        assert_eq!(mailbox.wait_for(3)[2].subject(), "three");

        // After the page is closed, the customer gets no more mail. After five days, it returns to the senders.
        drop(page);
        wait_for_the_sessions_end(&sandbox);
        give(&sandbox, "n3", "four");
        sandbox.settle();
        assert_eq!(mailbox.received().len(), 3, "the page was closed");
        senders.come_up();
        pass(&sandbox, "6d");
        let returned = bounces_of(&sandbox, "n2", &senders);
        assert_eq!(
            (returned[0].from.as_str(), returned[0].to[0].as_str()),
            ("", BOB)
        );
        assert!(
            returned[0].text.contains("Subject: four"),
            "{}",
            returned[0].text
        );
    });
}

/// Dial-up customers get a new address each day, and the old one may go to another customer.
#[test]
#[ignore = "needs root"]
fn mail_follows_the_customer_to_a_new_address_and_stops_when_the_line_is_dead() {
    in_its_own_world(|| {
        let at = |last| IpAddr::V4(Ipv4Addr::new(203, 0, 113, last));
        let port = free_port();
        let line = Lent::new(at(7));
        let mut mailbox = Mailbox::at(SocketAddr::new(at(7), port));
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--deliver", "signed-in", "--lifetime", "5d"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        add_account(&sandbox);
        let give = |sandbox: &Sandbox, subject: &str| {
            let node = sandbox.alive()[0].clone();
            assert_eq!(send(sandbox.node(&node).smtp, BOB, JOE, subject).code, 250);
        };
        let receive = |sandbox: &Sandbox, node: &str, from: IpAddr| {
            let web = Web::new(sandbox.node(node).portal.expect("a portal"));
            let page = format!("/d/{DOMAIN}");
            let customer = web.from(from).sign_in(NAME, PASSWORD);
            customer.press_and_stay(&page, &format!("{page}/receive"))
        };
        give(&sandbox, "one");
        give(&sandbox, "two");

        // The delivering node is killed during a delivery. The customer is signed in at another node.
        mailbox.stall_after(1);
        mailbox.come_up();
        let page = receive(&sandbox, "n1", at(7));
        mailbox.wait_until_stalled();
        wait_until_queued(&sandbox, "n1", 1);
        let delivering = deliverer(&sandbox);
        sandbox.kill(&delivering);
        mailbox.go_on();
        drop(page);
        let node = sandbox.alive()[0].clone();
        let page = receive(&sandbox, &node, at(7));
        assert_eq!(subjects(&mailbox.wait_for(2)), ["one", "two"]);

        // The connection breaks without a signal. Soon another customer has the address.
        drop(line);
        wait_for_the_sessions_end(&sandbox);
        mailbox.go_away();
        give(&sandbox, "three");
        let others = Lent::new(at(7));
        let mut stranger = Mailbox::at(SocketAddr::new(at(7), port));
        stranger.come_up();
        sandbox.settle();
        assert!(stranger.received().is_empty(), "{}", page.text());
        let reported = sandbox.ask(&node, &["events"]).stdout;
        let reported = String::from_utf8_lossy(&reported);
        assert!(!reported.contains("primary_down"), "{reported}");

        // A thief with the password but without the server's key gets no mail.
        let pinned = ["--tls", "verified", "--pin", KEY];
        sandbox.must(&node, &[&["domain", "route", DOMAIN], &pinned[..]].concat());
        let stolen = receive(&sandbox, &node, others.address());
        wait_for("the thief to be signed in", || {
            stolen
                .text()
                .contains("Mail comes to this machine")
                .then_some(())
        });
        sandbox.settle();
        assert!(stranger.received().is_empty(), "the key is another");
        drop(stolen);
        let unpinned = ["--tls", "opportunistic", "--no-pin"];
        sandbox.must(
            &node,
            &[&["domain", "route", DOMAIN], &unpinned[..]].concat(),
        );

        // The customer has dialled in again, with a new address.
        let line = Lent::new(at(8));
        let mut mailbox = Mailbox::at(SocketAddr::new(line.address(), port));
        mailbox.come_up();
        let page = receive(&sandbox, &node, line.address());
        assert_eq!(subjects(&mailbox.wait_for(1)), ["three"], "{}", page.text());
        assert!(stranger.received().is_empty(), "it was signed out");
    });
}

/// With a proxy, the customer's address is the proxy's, not the server's. The configured host name leads to the
/// server.
#[test]
#[ignore = "needs root"]
fn mail_goes_to_the_configured_host_while_the_page_is_open_and_is_held_once_it_is_closed() {
    in_its_own_world(|| {
        let at = |last| IpAddr::V4(Ipv4Addr::new(203, 0, 113, last));
        let port = free_port();
        let (server, proxy) = (Lent::new(at(7)), Lent::new(at(9)));
        let mut mailbox = Mailbox::at(SocketAddr::new(server.address(), port));
        let mut others = Mailbox::at(SocketAddr::new(proxy.address(), port));
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--deliver", "signed-in-host"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        add_account(&sandbox);
        let give = |node: &str, subject: &str| {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        };
        let receive = |node: &str| {
            let web = Web::new(sandbox.node(node).portal.expect("a portal"));
            let page = format!("/d/{DOMAIN}");
            let customer = web.from(proxy.address()).sign_in(NAME, PASSWORD);
            customer.press_and_stay(&page, &format!("{page}/receive"))
        };
        let says = |words: &str| {
            wait_for(words, || {
                let shown = sandbox.ask("n3", &["domain", "show", DOMAIN]).stdout;
                String::from_utf8_lossy(&shown)
                    .contains(words)
                    .then_some(())
            });
        };
        mailbox.come_up();
        others.come_up();

        give("n2", "one");
        says("queued until a customer signs in");
        sandbox.settle();
        assert!(
            mailbox.received().is_empty(),
            "the customer was not signed in"
        );

        let page = receive("n1");
        assert_eq!(subjects(&mailbox.wait_for(1)), ["one"]);
        assert!(
            page.text().contains("Mail comes to your server"),
            "{}",
            page.text()
        );
        says("while ann@example.test is signed in");
        give("n3", "two");
        assert_eq!(mailbox.wait_for(2)[1].subject(), "two");

        drop(page);
        says("queued until a customer signs in");
        give("n2", "three");
        sandbox.settle();
        assert_eq!(mailbox.received().len(), 2, "the page was closed");

        // After a change of the policy, the page no longer knows where mail goes, and ends.
        let page = receive("n2");
        assert_eq!(mailbox.wait_for(3)[2].subject(), "three");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--deliver", "signed-in"]);
        wait_for("the page to end", || {
            page.text()
                .contains("has changed where mail is delivered")
                .then_some(())
        });
        assert!(others.received().is_empty(), "no customer uses this server");
    });
}
