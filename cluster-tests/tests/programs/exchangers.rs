//! Mail that goes by MX records finds the host that takes it, and no other backup.

use std::net::SocketAddr;

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world};
use holdfast_cluster_tests::story::{Mailbox, Postfix, Zone, need_programs, send};

use crate::{BOB, DOMAIN, JOE, TTL, wait_until_it_says, wait_until_queued};

/// The customer has a name of its own for the node.
const ZONE: &str = "n1.holdfast.test. A 192.0.2.99
backup.example.test. A 192.0.2.99
example.test. MX 10 first.example.test.
example.test. MX 15 second.example.test.
example.test. MX 20 rival.example.test.
example.test. MX 20 backup.example.test.
sender.test. MX 10 first.example.test.
sender.test. MX 15 second.example.test.
first.example.test. A 192.0.2.1
second.example.test. A 192.0.2.2
rival.example.test. A 192.0.2.3
";

#[test]
#[ignore = "needs root"]
fn what_one_exchanger_defers_goes_to_the_next_but_not_to_a_backup_beside_ours() {
    in_its_own_world(|| {
        need_programs(&["postfix"]);
        let [first, second, rival] =
            [1, 2, 3].map(|host| SocketAddr::from(([192, 0, 2, host], 25)));
        for host in [first, second, rival] {
            have_address(host.ip());
        }
        // Postfix without its database.
        let sick = Postfix::with_mailbox(
            JOE,
            "smtpd_relay_restrictions = check_recipient_access hash:/missing, reject",
        );
        sick.listen(first, "");
        sick.start();
        let (mut well, mut other_backup) = (Mailbox::at(second), Mailbox::at(rival));
        well.has_only(&[JOE, BOB]);
        well.come_up();
        other_backup.come_up();
        let zone = Zone::new(TTL);
        zone.says(ZONE);
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(1, DOMAIN, well.address(), &["--dns", &dns]);
        sandbox.must(
            "n1",
            &[
                "domain",
                "set",
                DOMAIN,
                "--primary",
                "mx",
                "--while-up",
                "relay",
                "--probation",
                "none",
            ],
        );
        let give = |to: &str, subject: &str| {
            assert_eq!(send(sandbox.node("n1").smtp, BOB, to, subject).code, 250)
        };

        for (count, subject) in (1..).zip(["one", "two", "three"]) {
            give(JOE, subject);
            well.wait_for(count);
        }
        let tries = sick.log().matches("NOQUEUE: reject: RCPT").count();
        assert_eq!(tries, 1, "the first exchanger is remembered");

        // A notification finds its way too.
        give("nobody@example.test", "four");
        assert_eq!(well.wait_for(4)[3].to, [BOB]);

        sick.stop();
        well.go_away();
        give(JOE, "five");
        wait_until_it_says(&sandbox, "The primary has been down for");
        wait_until_queued(&sandbox, 1);
        assert_eq!(other_backup.connections(), 0);
    });
}
