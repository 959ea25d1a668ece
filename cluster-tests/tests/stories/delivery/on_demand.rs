//! A customer's server is behind NAT, so no node can connect to it. It connects to any node, and gets its mail over
//! the same connection (RFC 2645).

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{
    BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart, queued, subjects, wait_until_queued,
};

#[test]
#[ignore = "needs ops/test"]
fn a_customer_nobody_can_connect_to_fetches_mail_from_any_node() {
    apart(|| {
        // No node can reach the server's address.
        let mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let theirs = (NAME, PASSWORD);
        let atrn = |sandbox: &Sandbox, node: &str| sandbox.node(node).atrn.expect("an ATRN port");
        let give = |sandbox: &Sandbox, node: &str, subject: &str| {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        };

        // A password alone is not enough if the customer has not enabled this way of delivery.
        let unwanted = mailbox.call(atrn(&sandbox, "n1"), theirs, "");
        assert!(unwanted.answer.starts_with("450"), "{}", unwanted.answer);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--atrn", "yes"]);
        let pickup_acl = |of: &str| {
            sandbox.must("n1", &["domain", "pickup-acl", DOMAIN, of]);
        };
        pickup_acl("192.0.2.0/24");
        let elsewhere = mailbox.call(atrn(&sandbox, "n1"), theirs, DOMAIN);
        assert!(
            elsewhere.answer.contains("not from your address"),
            "{}",
            elsewhere.answer
        );
        pickup_acl("anybody");
        // RFC 2645 section 5.2.1: 453 if there is no mail, 450 if the mail belongs to another customer.
        let nothing = mailbox.call(atrn(&sandbox, "n1"), theirs, "");
        assert!(nothing.answer.starts_with("453"), "{}", nothing.answer);
        let others = mailbox.call(atrn(&sandbox, "n1"), theirs, "other.test");
        assert!(others.answer.starts_with("450"), "{}", others.answer);

        for (node, subject) in [("n1", "one"), ("n2", "two"), ("n3", "three")] {
            give(&sandbox, node, subject);
        }
        sandbox.settle();
        assert_eq!(queued(&sandbox, "n1"), 3, "no node can connect to it");

        // The node that gets the connection delivers, no matter which node has tried before.
        let mut call = mailbox.call(atrn(&sandbox, "n2"), theirs, DOMAIN);
        assert!(call.answer.starts_with("250"), "{}", call.answer);
        let received = mailbox.wait_for(3);
        assert_eq!(subjects(&received), ["one", "two", "three"]);
        wait_until_queued(&sandbox, "n1", 0);
        call.wait_for_its_end();

        // The node is killed, and the connection ends. The mail is queued again, and another node delivers it.
        give(&sandbox, "n1", "four");
        let call = mailbox.call(atrn(&sandbox, "n3"), theirs, "");
        sandbox.kill("n3");
        drop(call);
        give(&sandbox, "n1", "five");
        sandbox.restart("n3");
        sandbox.wait_until_healthy();
        // If its node is killed, a connection counts as ended after ten seconds.
        pass(&sandbox, "15s");
        sandbox.settle();
        let call = mailbox.call(atrn(&sandbox, "n1"), theirs, "");
        assert!(call.answer.starts_with("250"), "{}", call.answer);
        // Messages that were being delivered when the node was killed may arrive twice. None is missing.
        wait_until_queued(&sandbox, "n1", 0);
        drop(call);
        let received = mailbox.received();
        let all = subjects(&received);
        for subject in ["four", "five"] {
            assert!(all.contains(&subject), "{all:?}");
        }
    });
}
