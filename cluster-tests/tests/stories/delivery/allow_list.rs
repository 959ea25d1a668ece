//! A node was replaced, and a server's list of addresses lacks the new one. No mail ends for that, whatever the server
//! says to it.

use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_cluster_tests::harness::{
    Reply, Sandbox, Script, SmtpServer, Transaction, say, wait_for,
};
use holdfast_cluster_tests::history::Framing;
use holdfast_cluster_tests::story::{Mailbox, pass, send};
use parking_lot::Mutex;

use crate::{BOB, DOMAIN, JOE, apart, wait_until_queued};

const DENIED: &str = "554 5.7.1 Recipient address rejected: Access denied";
const SPAMMER: &str = "offer@sender.test";

#[derive(Default)]
struct Seen {
    /// The node of each RCPT. The first one is not on the list.
    tries: Vec<String>,
    messages: usize,
}

struct AllowList {
    objection: &'static str,
    node: String,
    seen: Arc<Mutex<Seen>>,
}

impl Script for AllowList {
    fn ehlo(&mut self, client: &str) -> Reply {
        client.clone_into(&mut self.node);
        say("250-primary.test\r\n250 8BITMIME")
    }

    fn mail(&mut self, mail: &Transaction) -> Reply {
        let is_spam = mail.sender.as_deref() == Some(SPAMMER);
        say(if is_spam {
            "550 5.7.1 no, thank you"
        } else {
            "250 ok"
        })
    }

    fn rcpt(&mut self, _: &Transaction, _: &str) -> Reply {
        let tries = &mut self.seen.lock().tries;
        tries.push(self.node.clone());
        say(if tries[0] == self.node {
            self.objection
        } else {
            "250 ok"
        })
    }

    fn message(&mut self, _: Transaction, _: Framing) -> Reply {
        self.seen.lock().messages += 1;
        say("250 taken")
    }
}

struct Server {
    address: SocketAddr,
    seen: Arc<Mutex<Seen>>,
    _running: SmtpServer,
}

impl Server {
    fn start(objection: &'static str) -> Self {
        let address = Mailbox::new().address();
        let seen = Arc::default();
        let shared = Arc::clone(&seen);
        let script = move |_| AllowList {
            objection,
            node: String::new(),
            seen: Arc::clone(&shared),
        };
        Self {
            address,
            seen,
            _running: SmtpServer::start(address, script),
        }
    }

    fn wait_for(&self, what: &str, is_so: impl Fn(&Seen) -> bool) {
        wait_for(what, || is_so(&self.seen.lock()).then_some(()));
    }
}

#[test]
#[ignore = "needs ops/test"]
fn mail_that_is_deferred_for_one_node_goes_by_another_after_ten_minutes_or_before_it_expires() {
    apart(|| {
        let primary = Server::start("451 4.7.1 nicht jetzt");
        let sandbox = Sandbox::start(3, DOMAIN, primary.address);
        for time in ["11m", "6d"] {
            *primary.seen.lock() = Seen::default();
            assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, time).code, 250);
            primary.wait_for("a second try", |seen| seen.tries.len() >= 2);
            assert_eq!(primary.seen.lock().messages, 0, "it may be greylisting");
            pass(&sandbox, time);
            primary.wait_for("the message", |seen| seen.messages == 1);
            wait_until_queued(&sandbox, "n1", 0);
        }
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_refusal_is_passed_to_the_sender_only_if_all_nodes_would_get_it() {
    apart(|| {
        let primary = Server::start(DENIED);
        let sandbox = Sandbox::start(3, DOMAIN, primary.address);
        sandbox.must(
            "n1",
            &[
                "domain",
                "set",
                DOMAIN,
                "--while-up",
                "pass",
                "--probe",
                "1h",
            ],
        );
        wait_for("a check of the primary", || {
            let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
            shown["says"]
                .to_string()
                .contains("has been up for")
                .then_some(())
        });
        pass(&sandbox, "11m");
        sandbox.settle();
        let give = |node, from, subject| send(sandbox.node(node).smtp, from, JOE, subject).code;

        // The domain is quiet, so no node is known to be welcome. The first spam is queued, and has a round.
        assert_eq!(give("n1", SPAMMER, "one"), 250);
        wait_for("the end of the round", || {
            sandbox
                .must("n1", &["mail", "list", "--refused"])
                .is_object()
                .then_some(())
        });
        sandbox.settle();
        for node in ["n1", "n2", "n3"] {
            assert_eq!(give(node, SPAMMER, "two"), 550, "{node}");
        }

        assert_eq!(give("n1", BOB, "three"), 250);
        primary.wait_for("the message", |seen| seen.messages == 1);
        assert!(primary.seen.lock().tries[0].starts_with("n1"));
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_bounce_leaves_by_a_node_that_the_relay_knows() {
    apart(|| {
        let relay = Server::start(DENIED);
        let primary = Mailbox::new();
        let options = ["--relay", &relay.address.to_string()];
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &options);
        sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "1h"]);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        sandbox.must(
            "n1",
            &["mail", "bounce", "--domain", DOMAIN, "--queued", "--yes"],
        );
        relay.wait_for("the bounce", |seen| seen.messages == 1);
        assert_eq!(relay.seen.lock().tries.len(), 2);
    });
}
