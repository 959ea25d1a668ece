//! A backup must not be a second way in. While the customer's server is up, senders are asked to go there. The
//! cluster finds senders that cannot, and accepts their mail.

use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{BOB, DOMAIN, JOE, apart, queued};

/// A node counts a sender's tries as one unless they are so far apart.
const TRIES_APART: Duration = Duration::from_secs(30);

#[test]
#[ignore = "needs ops/test"]
fn senders_are_asked_to_go_to_a_server_that_is_up_and_believed_when_they_cannot() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let policy = ["--while-up", "defer", "--probe", "10m"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &policy[..]].concat());
        let says = |what: &'static str| {
            wait_for(what, || {
                let shown = sandbox.must("n2", &["domain", "show", DOMAIN]);
                shown["says"].to_string().contains(what).then_some(())
            });
        };
        let give = |from: &str, subject: &str| send(sandbox.node("n1").smtp, from, JOE, subject);

        // A server that has just come up is not relied on yet.
        says("The primary has been up for");
        says("is accepted now and delivered to");
        assert_eq!(give(BOB, "one").code, 250);
        pass(&sandbox, "2m");
        says("The primary has been up for 2m");
        says("gets 451 now, because the primary is up");
        let deferred = give(BOB, "two");
        assert_eq!(deferred.code, 451);
        assert!(
            deferred.text.contains("please deliver there"),
            "{deferred:?}"
        );
        // A notification is accepted, because its sender may not try again.
        assert_eq!(give("", "three").code, 250);

        // A sender that tries for a quarter of an hour cannot reach the primary. It tries one node after the other,
        // as in the zone, and the nodes share their counts.
        for node in ["n2", "n3"] {
            let answer = send(sandbox.node(node).smtp, BOB, JOE, "two");
            assert_eq!(answer.code, 451, "{node}: {answer:?}");
            sandbox.settle();
            pass(&sandbox, "5m");
        }
        for node in ["n3", "n2"] {
            let begun = Instant::now();
            wait_for("the sender to be believed", || {
                let answer = send(sandbox.node(node).smtp, BOB, JOE, "two");
                (answer.code == 250).then_some(())
            });
            assert!(
                begun.elapsed() < TRIES_APART,
                "{node} may have counted three tries alone"
            );
            sandbox.settle();
        }

        // While the server is down, all mail is accepted. The first message to it shows that it is down.
        mailbox.go_away();
        assert_eq!(give(BOB, "four").code, 250);
        says("The primary has been down for");
        says("is accepted now and queued until");
        assert_eq!(give("other@sender.test", "five").code, 250);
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
