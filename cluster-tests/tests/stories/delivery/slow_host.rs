//! A host that sends nothing for a while, and greets only after the domain has got another server.

use std::sync::mpsc::{self, Receiver, Sender};

use holdfast_cluster_tests::harness::primary::{End, Reply, Script, SmtpServer, say};
use holdfast_cluster_tests::harness::{PATIENCE, Sandbox, free_port};
use holdfast_cluster_tests::story::{Mailbox, send};

use crate::{BOB, DOMAIN, JOE, apart, subjects, wait_until_queued};

/// A session that greets when the test lets it, and reports the client's verbs.
struct Mute {
    may_greet: Receiver<()>,
    heard: Sender<String>,
}

impl Script for Mute {
    fn greeting(&mut self) -> Reply {
        self.may_greet.recv().map_err(|_| End::HangUp)?;
        say("220 old.example.test ESMTP")
    }

    fn command(&mut self, verb: &str) -> Result<(), End> {
        self.heard.send(verb.to_owned()).map_err(|_| End::HangUp)
    }
}

#[test]
#[ignore = "needs ops/test"]
fn a_host_that_greets_when_mail_goes_to_another_gets_none_and_does_not_hold_it_up() {
    apart(|| {
        let old = format!("127.0.0.1:{}", free_port());
        let mut new = Mailbox::new();
        new.come_up();
        let sandbox = Sandbox::start(3, DOMAIN, old.parse().expect("an address"));
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        wait_until_queued(&sandbox, "n1", 1);
        // The host was down, so this connection is a probe, which takes the first message along.
        let (taken, connections) = mpsc::channel();
        let _old = SmtpServer::start(old.parse().expect("an address"), move |_| {
            let ((greet, may_greet), (heard, verbs)) = (mpsc::channel(), mpsc::channel());
            // The test may be over.
            drop(taken.send((greet, verbs)));
            Mute { may_greet, heard }
        });
        let (greet, verbs) = connections.recv_timeout(PATIENCE).expect("a probe");
        let primary = new.address().to_string();
        sandbox.must("n2", &["domain", "set", DOMAIN, "--primary", &primary]);
        greet.send(()).expect("a session");
        let heard = Vec::from_iter(verbs);
        assert!(!heard.iter().any(|verb| verb == "MAIL"), "{heard:?}");
        assert_eq!(subjects(&new.wait_for(1)), ["one"]);

        // This must also be true for a host that was never down and for which a message is already waiting.
        sandbox.must("n3", &["domain", "set", DOMAIN, "--primary", &old]);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "two").code, 250);
        let _silent = connections.recv_timeout(PATIENCE).expect("a connection");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--primary", &primary]);
        assert_eq!(subjects(&new.wait_for(2)), ["one", "two"]);
    });
}
