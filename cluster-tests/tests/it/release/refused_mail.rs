//! A server returns without its users while the cluster runs the version before. Its mail outlasts the upgrade.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Secure, Zone, pass};

use super::upgrade::{Fleet, finalize, old_binary};

const DOMAIN: &str = "example.test";
const SENDER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));
const MESSAGES: usize = 8;

fn listed(sandbox: &Sandbox, words: &[&str]) -> usize {
    let list = sandbox.ask("n1", words).stdout;
    String::from_utf8_lossy(&list).lines().count()
}

/// Waits until all mail was refused once more, the domain shows that, and all nodes have the same rows.
fn is_kept_with_an_alarm(sandbox: &Sandbox, primary: &Mailbox, time: &str) {
    let asked = primary.times_asked("u0@example.test");
    pass(sandbox, time);
    wait_for("another try", || {
        (primary.times_asked("u0@example.test") > asked).then_some(())
    });
    wait_for("the kept mail and its alarm", || {
        let is_kept = listed(sandbox, &["mail", "list", "--refused"]) == MESSAGES;
        (is_kept && listed(sandbox, &["domain", "list", "--state", "refused"]) == 1).then_some(())
    });
    let hashes = wait_for("one entry at all nodes", || {
        let states = sandbox.names().into_iter();
        let states =
            Vec::from_iter(states.map(|name| sandbox.must(&name, &["status", "--state-hash"])));
        let values =
            |field: &str| BTreeSet::from_iter(states.iter().map(|it| it[field].to_string()));
        (values("applied").len() == 1).then(|| values("hash"))
    });
    assert_eq!(hashes.len(), 1);
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn mail_that_the_version_before_keeps_for_a_broken_server_stays_kept() {
    let old = old_binary();
    in_its_own_world(|| {
        have_address(SENDER);
        let zone = Zone::new(Duration::from_secs(1));
        let records =
            (0..MESSAGES).map(|it| format!("firm{it}.test. TXT v=spf1 ip4:{SENDER} -all\n"));
        zone.says(&records.collect::<String>());
        let (mut primary, mut senders) = (Mailbox::new(), Mailbox::new());
        senders.come_up();
        let (dns, relay) = (zone.address().to_string(), senders.address().to_string());
        let options = ["--dns", &dns, "--relay", &relay];
        primary.come_up();
        let mut sandbox = Sandbox::start_by(&old, 3, DOMAIN, primary.address(), &options);
        let mut fleet = Fleet::new(old, &sandbox);
        let send_all = |sandbox: &Sandbox, subject: &str| {
            for number in 0..MESSAGES {
                let mut session = Secure::connect_from(SENDER, sandbox.node("n1").smtp);
                session.ask("EHLO mail.firm.test");
                session.ask(&format!("MAIL FROM:<vera@firm{number}.test>"));
                session.ask(&format!("RCPT TO:<u{number}@{DOMAIN}>"));
                session.ask("DATA");
                let reply = session.ask(&format!("Subject: {subject}\r\n\r\nHello.\r\n."));
                assert!(reply.starts_with("250"), "{reply}");
            }
        };
        send_all(&sandbox, "before");
        primary.wait_for(MESSAGES);
        primary.go_away();
        send_all(&sandbox, "outage");
        wait_for("the outage", || {
            (listed(&sandbox, &["domain", "list", "--state", "down"]) == 1).then_some(())
        });
        pass(&sandbox, "1h");
        primary.has_only(&[]);
        primary.come_up();
        wait_for("the refusals", || {
            (listed(&sandbox, &["mail", "list", "--refused"]) == MESSAGES).then_some(())
        });

        fleet.upgrade(&mut sandbox, "n1");
        is_kept_with_an_alarm(&sandbox, &primary, "5h");
        fleet.upgrade(&mut sandbox, "n2");
        fleet.upgrade(&mut sandbox, "n3");
        finalize(&sandbox, "n1");
        assert_eq!(
            listed(&sandbox, &["domain", "list", "--state", "refused"]),
            1
        );
        is_kept_with_an_alarm(&sandbox, &primary, "1d");
        is_kept_with_an_alarm(&sandbox, &primary, "1d");

        let users = Vec::from_iter((0..MESSAGES).map(|it| format!("u{it}@{DOMAIN}")));
        primary.has_only(&Vec::from_iter(users.iter().map(String::as_str)));
        pass(&sandbox, "5h");
        primary.wait_for(2 * MESSAGES);
        wait_for("the end of the alarm", || {
            (listed(&sandbox, &["domain", "list", "--state", "refused"]) == 0).then_some(())
        });
    });
}
