//! Dynamic Consulting: mail is queued "until your quota is reached", without a time limit, and the customer's
//! server is checked every few minutes.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, offer, pass, send};

use crate::{
    BOB, DOMAIN, JOE, apart, deliverer, kill_in_the_middle, queued, subjects, wait_until_queued,
};

#[test]
#[ignore = "needs ops/test"]
fn mail_is_queued_without_end_until_the_quota_is_reached() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = [
            ["--lifetime", "quota"],
            ["--quota", "20kB"],
            ["--quota-messages", "4"],
            ["--when-full", "later"],
            ["--probe", "5m"],
            ["--ping", "yes"],
        ];
        sandbox.must(
            "n2",
            &[&["domain", "set", DOMAIN], &policy.concat()[..]].concat(),
        );

        let mut number = 0;
        let mut give = |sandbox: &Sandbox, node: &str| {
            number += 1;
            send(sandbox.node(node).smtp, BOB, JOE, &number.to_string())
        };
        assert_eq!(give(&sandbox, "n1").code, 250);
        assert_eq!(give(&sandbox, "n2").code, 250);

        // Every node compares the announced size of a message with the quota before the content arrives.
        let room = |node: &str, size| offer(sandbox.node(node).smtp, BOB, JOE, size);
        for node in ["n1", "n2", "n3"] {
            let fits = wait_for("room", || {
                let answer = room(node, 15_000);
                (answer.code == 250).then_some(answer)
            });
            assert_eq!(fits.code, 250);
            let full = room(node, 19_900);
            assert_eq!((full.code, &full.text[4..9]), (452, "4.2.2"), "{full:?}");
            // This message would not fit even if no other mail were queued. The primary may still accept it.
            assert_eq!(room(node, 20_001).code, 452);
        }
        // The machine was also pinged, but only for information.
        wait_for("word of the customer's machine", || {
            let shown = sandbox.must("n3", &["domain", "show", DOMAIN]);
            let says = shown["says"].to_string();
            (says.contains("checked every 5m") && says.contains("ping")).then_some(())
        });

        // The node that checks the customer's server is killed. The others continue with the same count.
        let delivering = deliverer(&sandbox);
        sandbox.kill(&delivering);
        let others = sandbox.alive();
        let (a, b) = (others[0].as_str(), others[1].as_str());
        assert_eq!(give(&sandbox, a).code, 250);
        assert_eq!(give(&sandbox, b).code, 250);
        for node in [a, b] {
            let full = give(&sandbox, node);
            // RFC 3463: 4.2.2, mailbox full.
            assert_eq!((full.code, &full.text[4..9]), (452, "4.2.2"), "{full:?}");
        }
        let shown = sandbox.must(a, &["domain", "show", DOMAIN]);
        let says = shown["says"].to_string();
        assert!(says.contains("gets 452 now"), "{says}");

        // After a long time, no mail has expired.
        pass(&sandbox, "300d");
        assert_eq!(queued(&sandbox, a), 4);

        // The server is back, and the delivering node is killed during a delivery.
        sandbox.restart(&delivering);
        sandbox.wait_until_healthy();
        kill_in_the_middle(&mut sandbox, &mut mailbox, 4);
        let received = mailbox.wait_for(4);
        assert_eq!(subjects(&received), ["1", "2", "3", "4"]);
        // The quota has space again as soon as a delivery is recorded.
        let left = sandbox.alive()[0].clone();
        wait_until_queued(&sandbox, &left, 0);
        assert_eq!(give(&sandbox, &left).code, 250);
        assert_eq!(mailbox.wait_for(5)[4].subject(), "7");
    });
}
