//! The nodes ask Postfix about recipients, and tell senders what it has meant.

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Postfix, Zone, need_programs, send};

use crate::{BOB, DOMAIN, JOE, TTL};

#[test]
#[ignore = "needs root"]
fn a_mailbox_that_takes_no_bounces_exists_and_a_full_one_is_asked_again() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Postfix::with_mailbox(
            JOE,
            "smtpd_recipient_restrictions = check_sender_access inline:{ {<> = 550 5.1.1 No bounces} },\n \
             check_recipient_access inline:{ {full@example.test = 552 5.2.2 Mailbox is full},\n \
             {typo@example.test = 550 5.4.1 Access denied}, {closed@example.test = 554 5.7.1 Members only} }",
        );
        primary.start();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        let verify = ["--recipients", "verify", "--unlisted", "reject"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &verify[..]].concat());
        let code = |user: &str| {
            send(
                sandbox.node("n1").smtp,
                BOB,
                &format!("{user}@{DOMAIN}"),
                "hello",
            )
            .code
        };
        let users = ["joe", "typo", "full", "closed"];
        assert_eq!(users.map(code), [250, 550, 552, 451]);
        // In the probation, a new no is doubted, and an old one stays.
        sandbox.must("n1", &["domain", "restart-probation", DOMAIN]);
        assert_eq!(["joe", "typo", "new"].map(code), [250, 550, 451]);
        // Only what holds for every sender and every hour was recorded.
        primary.stop();
        assert_eq!(users.map(code), [250, 550, 451, 451]);
    });
}

#[test]
#[ignore = "needs root"]
fn a_primary_that_denies_relaying_is_no_protection() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let primary = Postfix::with_mailbox(JOE, "");
        primary.start();
        let zone = Zone::new(TTL);
        zone.says(
            "n1.holdfast.test. A 192.0.2.1
             example.test. MX 20 n1.holdfast.test.
             other.test. MX 20 n1.holdfast.test.",
        );
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--dns", &dns]);
        sandbox.add_queue("other.test", &primary.address().to_string());
        let is_denied = |domain| {
            let shown = sandbox.must("n1", &["domain", "show", domain]);
            shown["problems"]
                .to_string()
                .contains("Relay access denied")
        };
        wait_for("the first check", || is_denied("other.test").then_some(()));
        // That the server lacks a postmaster is no fault.
        for (domain, is_fault) in [(DOMAIN, false), ("other.test", true)] {
            let checked = sandbox.ask("n1", &["domain", "check", domain]).stdout;
            let is_found = String::from_utf8_lossy(&checked).contains("does not know the domain");
            assert_eq!(
                (is_found, is_denied(domain)),
                (is_fault, is_fault),
                "{domain}"
            );
        }
        primary.command(
            "postconf",
            &["virtual_mailbox_domains = example.test other.test"],
        );
        primary.command("postfix", &["reload"]);
        wait_for("the repair", || {
            sandbox.ask("n1", &["domain", "check", "other.test"]);
            (!is_denied("other.test")).then_some(())
        });
    });
}
