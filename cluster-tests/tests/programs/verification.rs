//! The nodes ask Postfix about recipients, and tell senders what it has meant.

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world};
use holdfast_cluster_tests::story::{Postfix, need_programs, send};

use crate::{BOB, DOMAIN, JOE};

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
        sandbox.must("n1", &["domain", "set", DOMAIN, "--recipients", "verify"]);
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
