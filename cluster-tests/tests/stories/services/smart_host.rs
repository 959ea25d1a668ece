//! "You will need to use what is known as a Mail Relay or Smart Host": customers who log in may send mail to any
//! domain through any node. The mail is queued and tried again like other mail. Other clients may not do this.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Secure, Zone, pass, send};

use crate::{
    BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart, bounces_of, deliverer_for, messages_for,
    wait_until_queued,
};

const FRIEND: &str = "friend@far.test";

fn session(sandbox: &Sandbox, node: &str) -> Secure {
    let to = sandbox.node(node).submission.expect("a submission port");
    let mut session = Secure::connect(to);
    session.ask("EHLO office.example.test");
    session
}

fn submit(sandbox: &Sandbox, node: &str, to: &str, subject: &str) {
    let mut customer = session(sandbox, node);
    let welcome = customer.log_in((NAME, PASSWORD));
    assert!(welcome.starts_with("235"), "{welcome}");
    // A customer cannot use the sender address of another one.
    let others = customer.ask(&format!("MAIL FROM:<{BOB}>"));
    assert!(others.starts_with("553"), "{others}");
    for (command, code) in [
        (format!("MAIL FROM:<{JOE}>"), "250"),
        (format!("RCPT TO:<{to}>"), "250"),
        ("DATA".to_owned(), "354"),
        (format!("Subject: {subject}\r\n\r\nHello.\r\n."), "250"),
    ] {
        let answer = customer.ask(&command);
        assert!(answer.starts_with(code), "{command}: {answer}");
    }
}

#[test]
#[ignore = "needs ops/test"]
fn customers_send_mail_to_anybody_and_nobody_else_does() {
    apart(|| {
        // The server for all external domains, and the customer's own server.
        let mut world = Mailbox::new();
        let mut mailbox = Mailbox::new();
        let relay = world.address().to_string();
        let mut sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &["--relay", &relay]);
        add_account(&sandbox);

        // Without a login, no client can relay mail.
        assert_eq!(send(sandbox.node("n1").smtp, JOE, FRIEND, "no").code, 454);
        let mut stranger = session(&sandbox, "n1");
        assert!(
            stranger
                .ask("MAIL FROM:<joe@example.test>")
                .starts_with("530")
        );
        assert!(stranger.log_in((NAME, "guessed")).starts_with("535"));

        submit(&sandbox, "n1", FRIEND, "one");
        // The operator sees at any node whose password was used.
        let queued = wait_for("the message at another node", || {
            let queued = sandbox.must("n2", &["mail", "list"]);
            queued.is_object().then_some(queued)
        });
        let id = queued["id"].as_str().expect("an id");
        assert_eq!(sandbox.must("n2", &["mail", "show", id])["account"], NAME);
        // Queued mail for an external domain does not allow other clients to send there.
        assert_eq!(send(sandbox.node("n2").smtp, JOE, FRIEND, "no").code, 454);

        submit(&sandbox, "n2", FRIEND, "two");
        // The sending node is killed during a delivery.
        world.stall_after(1);
        world.come_up();
        world.wait_until_stalled();
        wait_for("the first to be recorded", || {
            (messages_for(&sandbox, "far.test")? == 1).then_some(())
        });
        let delivering = deliverer_for(&sandbox, "far.test").expect("a node that sends");
        sandbox.kill(&delivering);
        world.go_on();
        let received = world.wait_for(2);
        let mut subjects: Vec<_> = received.iter().map(|mail| mail.subject()).collect();
        subjects.sort_unstable();
        assert_eq!(subjects, ["one", "two"]);
        assert_eq!(received[0].from, JOE);

        // Mail that cannot be sent returns to the customer.
        world.go_away();
        sandbox.restart(&delivering);
        sandbox.wait_until_healthy();
        submit(&sandbox, "n3", FRIEND, "three");
        mailbox.come_up();
        pass(&sandbox, "6d");
        wait_until_queued(&sandbox, "n3", 0);
        let returned = bounces_of(&sandbox, "n3", &mailbox);
        assert!(
            returned[0].text.contains("Subject: three"),
            "{}",
            returned[0].text
        );
        assert_eq!(returned[0].to, [JOE]);
    });
}

/// An external server's refusal, or a missing domain in the DNS, is final at once, because the sender can be told.
/// A server that does not answer is not tried again for minutes.
#[test]
#[ignore = "needs root"]
fn strangers_are_believed_and_not_pestered() {
    const FAR: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 25));
    in_its_own_world(|| {
        have_address(FAR);
        let mut far = Mailbox::at(SocketAddr::new(FAR, 25));
        far.has_only(&[FRIEND]);
        far.come_up();
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(
            "far.test. MX 10 mail.far.test.
            mail.far.test. A 203.0.113.25
            silent.test. A 203.0.113.99
            silent.test. MX 10 silent.test.
            null.test. MX 0 .",
        );
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &["--dns", &dns]);
        add_account(&sandbox);

        submit(&sandbox, "n1", FRIEND, "one");
        far.wait_for(1);
        submit(&sandbox, "n2", "x@silent.test", "waits");
        let finals = [
            ("missing@far.test", "550"),
            ("x@nowhere.test", "5.1.2"),
            ("x@null.test", "5.1.10"),
        ];
        for (count, (to, status)) in (1..).zip(finals) {
            submit(&sandbox, "n1", to, "in vain");
            let reported = mailbox.wait_for(count);
            let text = &reported[count - 1].text;
            assert!(text.contains(to) && text.contains(status), "{to}: {text}");
        }

        // Each node has tried once, because none knows whether its own connection is the problem.
        sandbox.settle();
        let tries = |node: &str| {
            let log = sandbox.log(node);
            let failed = log.lines().filter(|line| {
                line.contains("no connection to the primary") && line.contains("silent.test")
            });
            failed.count()
        };
        let tries = ["n1", "n2", "n3"].map(tries);
        assert_eq!(tries, [1; 3], "connections to the server that is silent");
    });
}
