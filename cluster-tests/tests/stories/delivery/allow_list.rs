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
    /// The server objects to all nodes.
    is_full: bool,
}

struct AllowList {
    objection: &'static str,
    node: String,
    is_spam: bool,
    seen: Arc<Mutex<Seen>>,
}

impl Script for AllowList {
    fn ehlo(&mut self, client: &str) -> Reply {
        client.clone_into(&mut self.node);
        say("250-primary.test\r\n250 8BITMIME")
    }

    fn mail(&mut self, mail: &Transaction) -> Reply {
        self.is_spam = mail.sender.as_deref() == Some(SPAMMER);
        say("250 ok")
    }

    fn rcpt(&mut self, _: &Transaction, _: &str) -> Reply {
        let Seen { tries, is_full, .. } = &mut *self.seen.lock();
        tries.push(self.node.clone());
        say(if (*is_full || tries[0] == self.node) && !self.is_spam {
            self.objection
        } else {
            "250 ok"
        })
    }

    fn message(&mut self, _: Transaction, _: Framing) -> Reply {
        if self.is_spam {
            return say("550 5.7.1 no, thank you");
        }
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
            is_spam: false,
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
fn a_full_disk_at_the_server_is_no_block_of_the_node_that_tried_first() {
    apart(|| {
        let primary = Server::start("452 4.3.1 Insufficient system storage");
        primary.seen.lock().is_full = true;
        let sandbox = Sandbox::start(3, DOMAIN, primary.address);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        primary.wait_for("a second try", |seen| seen.tries.len() >= 2);
        pass(&sandbox, "11m");
        primary.wait_for("another node", |seen| {
            seen.tries.last() != seen.tries.first()
        });
        primary.seen.lock().is_full = false;
        sandbox.must("n1", &["mail", "deliver", "--domain", DOMAIN]);
        wait_until_queued(&sandbox, "n1", 0);
        let events = sandbox.ask("n1", &["events"]).stdout;
        let events = String::from_utf8_lossy(&events);
        assert!(!events.contains("HoldfastNodeBlocked"), "{events}");
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_that_is_shut_out_passes_no_refusal_to_the_sender() {
    apart(|| {
        let primary = Server::start(DENIED);
        let sandbox = Sandbox::start(3, DOMAIN, primary.address);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        primary.wait_for("the message from another node", |seen| seen.messages == 1);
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

        let shut_out = primary.seen.lock().tries[0].clone();
        // That node comes last. While its mail is queued, no node passes more mail of the same senders through.
        let mut nodes = ["n1", "n2", "n3"].map(|node| (shut_out.starts_with(node), node));
        nodes.sort_unstable();
        for (is_shut_out, node) in nodes {
            assert_eq!(give(node, BOB, "two"), 250, "{node}");
            assert_eq!(
                give(node, SPAMMER, "three"),
                if is_shut_out { 250 } else { 550 },
                "{node}"
            );
        }
        primary.wait_for("all real mail", |seen| seen.messages == 4);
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
