//! If a customer wants it, a sender gets one notice that the mail is late. The mail is still delivered.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{BOB, DOMAIN, JOE, SENDERS, apart, deliverer, subjects};

#[test]
#[ignore = "needs ops/test"]
fn a_sender_is_told_once_that_mail_is_late_and_it_arrives_all_the_same() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut senders = Mailbox::new();
        senders.come_up();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let bobs = senders.address().to_string();
        sandbox.set_up("n1", &["domain", "add", SENDERS, "--primary", &bobs]);
        sandbox.must("n2", &["domain", "set", DOMAIN, "--delay-notice", "4h"]);
        assert_eq!(send(sandbox.node("n3").smtp, BOB, JOE, "late").code, 250);

        pass(&sandbox, "3h");
        sandbox.settle();
        assert!(senders.received().is_empty(), "it is not late yet");
        let delivering = deliverer(&sandbox);
        sandbox.kill(&delivering);
        pass(&sandbox, "2h");
        let reported = wait_for("the notice", || {
            pass(&sandbox, "11m");
            sandbox.settle();
            senders.received().into_iter().next()
        });
        // RFC 3464 section 2.3.3: the action is "delayed", not "failed".
        assert_eq!((reported.from.as_str(), reported.to[0].as_str()), ("", BOB));
        assert!(
            reported.text.contains("Action: delayed"),
            "{}",
            reported.text
        );
        assert!(reported.text.contains("Subject: late"), "{}", reported.text);
        pass(&sandbox, "12h");
        sandbox.settle();
        assert_eq!(senders.received().len(), 1, "once");

        mailbox.come_up();
        assert_eq!(subjects(&mailbox.wait_for(1)), ["late"]);
    });
}
