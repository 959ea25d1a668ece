//! Purity: "we contact your mail server to validate that the user is an accepted user". A yes is kept for 24 hours,
//! and a no for 30 minutes. During a hurricane, mail for known users is queued, mail for unknown ones is refused,
//! and the server is asked only once about each recipient.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{BOB, DOMAIN, JOE, SENDERS, apart, bounces_of, kill_in_the_middle, subjects};

const GHOST: &str = "ghost@example.test";
const NEW: &str = "new@example.test";

#[test]
#[ignore = "needs ops/test"]
fn purity_asks_the_customers_server_and_remembers_while_it_is_down() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut senders = Mailbox::new();
        mailbox.has_only(&[JOE, NEW]);
        mailbox.come_up();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let verify = ["--recipients", "verify", "--unlisted", "reject"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &verify[..]].concat());
        let bobs = senders.address().to_string();
        sandbox.set_up("n1", &["domain", "add", SENDERS, "--primary", &bobs]);
        let give = |sandbox: &Sandbox, node: &str, to: &str, subject: &str| {
            send(sandbox.node(node).smtp, BOB, to, subject).code
        };

        // While the server is up, it is asked once about each recipient for all nodes.
        assert_eq!(give(&sandbox, "n1", JOE, "one"), 250);
        assert_eq!(give(&sandbox, "n1", GHOST, "lost"), 550);
        mailbox.wait_for(1);
        let asked = |mailbox: &Mailbox| (mailbox.times_asked(JOE), mailbox.times_asked(GHOST));
        let before = asked(&mailbox);
        for node in ["n2", "n3"] {
            // The other nodes know an answer as soon as they have applied its log entry.
            wait_for("the others to hear of it", || {
                let verdicts = sandbox
                    .ask(node, &["domain", "verify-cache", DOMAIN])
                    .stdout;
                String::from_utf8_lossy(&verdicts)
                    .contains("ghost")
                    .then_some(())
            });
            assert_eq!(give(&sandbox, node, GHOST, "lost"), 550);
        }
        assert_eq!(asked(&mailbox).1, before.1, "the others know");

        // The hurricane: the server and the node that asked it fail. Its answers stay.
        mailbox.go_away();
        sandbox.kill("n1");
        assert_eq!(give(&sandbox, "n2", JOE, "two"), 250);
        assert_eq!(give(&sandbox, "n3", GHOST, "lost"), 550);
        assert_eq!(give(&sandbox, "n3", NEW, "early"), 451);
        wait_for("the cluster to see that the server is down", || {
            let shown = sandbox.must("n3", &["domain", "show", DOMAIN]);
            shown["says"]
                .to_string()
                .contains("has been down for")
                .then_some(())
        });
        // A no is forgotten after half an hour. A yes stays valid while the server cannot be asked.
        pass(&sandbox, "31m");
        assert_eq!(give(&sandbox, "n2", GHOST, "lost"), 451);
        pass(&sandbox, "25h");
        assert_eq!(give(&sandbox, "n3", JOE, "three"), 250);

        // The server is back, and the delivering node is killed during a delivery.
        sandbox.restart("n1");
        sandbox.wait_until_healthy();
        kill_in_the_middle(&mut sandbox, &mut mailbox, 2);
        let received = mailbox.wait_for(3);
        assert_eq!(subjects(&received), ["one", "two", "three"]);
        let other = sandbox.alive()[0].clone();
        assert_eq!(give(&sandbox, &other, NEW, "now"), 250);
        mailbox.wait_for(4);

        // "5 days or until your mail server comes back online".
        mailbox.go_away();
        assert_eq!(give(&sandbox, &other, JOE, "late"), 250);
        senders.come_up();
        pass(&sandbox, "6d");
        let returned = bounces_of(&sandbox, &other, &senders);
        assert!(
            returned[0].text.contains("Subject: late"),
            "{}",
            returned[0].text
        );
    });
}
