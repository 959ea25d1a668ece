//! A primary that sends mail is up. So its queued mail is tried at once, whichever node it connects to.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, free_port, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Lent, Mailbox, Secure, send};

use crate::{BOB, DOMAIN, JOE, deliverer};

/// Only the primary connects from this address. Everything else comes from loopback.
const THEIRS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 50));

/// The primary has deferred the message this often, so the next try is at least twelve seconds away.
const TRIES: usize = 4;

/// Less than the time until the next try.
const AT_ONCE: Duration = Duration::from_secs(6);

#[test]
#[ignore = "needs root"]
fn a_primary_that_connects_to_any_node_starts_the_delivery_of_its_mail() {
    in_its_own_world(|| {
        connect_and(|sandbox, mailbox| {
            sandbox.settle();
            assert_eq!(mailbox.received().len(), 1);
        });
    });
}

#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch; needs root"]
fn a_primary_that_connects_to_any_node_gets_its_mail_at_once() {
    in_its_own_world(|| {
        connect_and(|_, mailbox| {
            let begun = Instant::now();
            mailbox.wait_for(1);
            assert!(begun.elapsed() <= AT_ONCE, "{:?}", begun.elapsed());
        });
    });
}

fn connect_and(check: impl FnOnce(&Sandbox, &Mailbox)) {
    let line = Lent::new(THEIRS);
    let mut mailbox = Mailbox::at(SocketAddr::new(line.address(), free_port()));
    let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
    assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
    let delivering = deliverer(&sandbox);
    // The nodes look up the addresses of the primaries.
    sandbox.settle();
    // The primary is up, but too busy to accept mail.
    mailbox.be_busy();
    mailbox.come_up();
    wait_for("some tries", || {
        (mailbox.times_asked(JOE) >= TRIES).then_some(())
    });
    mailbox.be_ready();
    let others = sandbox.names().into_iter().find(|name| *name != delivering);
    let other = sandbox.node(&others.expect("another node")).smtp;
    let _session = Secure::connect_from(line.address(), other);
    check(&sandbox, &mailbox);
}
