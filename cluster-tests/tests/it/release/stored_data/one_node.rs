//! A single node of each release. It has two domains, a plan, an account and seven messages, and was killed.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, Unpacked, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Received, Web, offer, send};
use serde_json::json;

use super::body_files::{assert_segments_with_hole, wait_until_moved};
use super::{ACCOUNT, DOMAIN, PASSWORD};
use crate::release::upgrade::{PREPARE_DOWNGRADE, UNKNOWN_FAMILY, old_binary};

/// Its mail is on hold.
const OTHER: &str = "other.test";
const BOB: &str = "bob@sender.test";

/// The lines of each message that is queued for [`DOMAIN`]. The node restarted after half of them, so some are in
/// RocksDB's tables, and the others only in its log. From 0.7.0 on, each half has a segment file.
const LINES: [usize; 6] = [1, 100, 20_000, 1, 100, 20_000];

#[test]
#[ignore = "needs ops/test"]
fn format_1_opens_whole() {
    apart(|| read(&stored("0.1.0-level4")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_2_opens_whole() {
    apart(|| read(&stored("0.1.0-level5")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_3_opens_whole() {
    apart(|| read(&stored("0.2.0")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_4_opens_whole() {
    apart(|| read(&stored("0.3.0")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_5_opens_whole() {
    apart(|| read(&stored("0.4.0")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_6_opens_whole() {
    apart(|| read(&stored("0.5.0")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_7_opens_whole() {
    apart(|| read(&stored("0.6.0")));
}

#[test]
#[ignore = "needs ops/test"]
fn format_8_opens_whole() {
    apart(|| read_segments(&stored("0.7.0")));
}

/// The node has the only copy of each message, so no repair can hide a loss.
#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn a_single_node_goes_back_to_the_version_before_whatever_interrupts_it() {
    let old = old_binary();
    apart(|| {
        let unpacked = Unpacked::from_archive(&stored("0.6.0"));
        let (primary, other) = (Mailbox::new(), Mailbox::new());
        let mut sandbox = unpacked.start(DOMAIN, primary.address());
        wait_until_moved(&sandbox, "n1");
        let (node, to) = (sandbox.node("n1").smtp, format!("joe@{DOMAIN}"));
        assert_eq!(send(node, BOB, &to, "later").code, 250);
        let refused = sandbox.ask("n1", PREPARE_DOWNGRADE);
        assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        sandbox.kill("n1");
        assert!(refuses_to_start(&mut sandbox, &old));

        // Each run is killed later than the one before, until one ends by itself.
        let mut delay = Duration::from_millis(10);
        while is_killed_after(&sandbox, delay) && refuses_to_start(&mut sandbox, &old) {
            delay = delay.mul_f32(1.5);
            assert!(delay < Duration::from_secs(60), "the command does not end");
        }
        // The operator starts this version by mistake, and has to run the command again.
        sandbox.restart("n1");
        wait_for("the node", || sandbox.leader());
        sandbox.kill("n1");
        for _ in 0..2 {
            let prepared = sandbox.must("n1", PREPARE_DOWNGRADE);
            assert_eq!(prepared["unreadable"], json!([]), "{prepared}");
        }
        sandbox.restart_as("n1", &old, &[]);
        wait_for("the old version", || sandbox.leader());
        deliver_all(&sandbox, primary, other, &["later"]);
    });
}

/// Returns false if `prepare-downgrade` has succeeded before that time.
fn is_killed_after(sandbox: &Sandbox, delay: Duration) -> bool {
    let mut command = sandbox.begin_asking("n1", PREPARE_DOWNGRADE);
    sleep(delay);
    command.kill().expect("a signal");
    let ran = command.wait_with_output().expect("its end");
    assert!(matches!(ran.status.code(), None | Some(0)), "{ran:?}");
    !ran.status.success()
}

/// Starts the old version, and kills it if it runs.
fn refuses_to_start(sandbox: &mut Sandbox, old: &Path) -> bool {
    let logged = sandbox.log("n1").len();
    sandbox.restart_as("n1", old, &[]);
    let refuses = wait_for("the old version to start or to end", || {
        let has_ended = sandbox.ended("n1").is_some();
        (has_ended || sandbox.leader().is_some()).then_some(has_ended)
    });
    sandbox.kill("n1");
    let log = sandbox.log("n1").split_off(logged);
    assert_eq!(log.contains(UNKNOWN_FAMILY), refuses, "{log}");
    refuses
}

fn stored(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("releases/{release}.tar.gz"))
}

fn message(number: usize, lines: usize) -> String {
    let line = |line| format!("Line {} of message {number}.\r\n", line % 100);
    let text: String = (0..lines).map(line).collect();
    format!("From: <{BOB}>\r\nSubject: {number}\r\n\r\n{text}")
}

/// Opens an archive of a release that kept its bodies in RocksDB.
fn read(archive: &Path) {
    open(archive, |sandbox| wait_until_moved(sandbox, "n1"));
}

fn read_segments(archive: &Path) {
    open(archive, |sandbox| assert_segments_with_hole(sandbox, "n1"));
}

fn open(archive: &Path, check_bodies: impl FnOnce(&Sandbox)) {
    let unpacked = Unpacked::from_archive(archive);
    let (primary, other) = (Mailbox::new(), Mailbox::new());
    let sandbox = unpacked.start(DOMAIN, primary.address());
    let node = sandbox.node("n1");
    for (name, code) in [("ann", 250), ("eve", 451)] {
        let to = format!("{name}@{DOMAIN}");
        assert_eq!(offer(node.smtp, BOB, &to, 100).code, code, "{to}");
    }
    let shown = sandbox.must("n1", &["domain", "show", OTHER]);
    assert!(shown.to_string().contains("\"gold\""), "{shown}");
    let fields = [("name", ACCOUNT), ("password", PASSWORD)];
    let portal = Web::new(node.portal.expect("a portal"));
    assert!(portal.send_form("/sign-in", &fields).cookie().is_some());

    check_bodies(&sandbox);
    sandbox.must("n1", &["cluster", "finalize-upgrade"]);
    deliver_all(&sandbox, primary, other, &[]);
}

/// `later` has the subjects of the messages that the test has added to the queue of [`DOMAIN`].
fn deliver_all(sandbox: &Sandbox, mut primary: Mailbox, mut other: Mailbox, later: &[&str]) {
    for (domain, mailbox) in [(DOMAIN, &mut primary), (OTHER, &mut other)] {
        mailbox.come_up();
        let address = mailbox.address().to_string();
        sandbox.must("n1", &["domain", "set", domain, "--primary", &address]);
    }
    let all = LINES.len() + later.len();
    let received = primary.wait_for(all);
    let added = received[LINES.len()..].iter().map(Received::subject);
    assert_eq!(Vec::from_iter(added), later);
    for (number, (received, lines)) in received.iter().zip(LINES).enumerate() {
        assert_eq!(received.from, BOB);
        assert_eq!(received.to, [format!("joe@{DOMAIN}")]);
        let is_whole = received.text.ends_with(&message(number, lines));
        assert!(is_whole, "message {number} is not as it was sent");
    }
    sandbox.settle();
    assert_eq!(other.received(), [], "it is on hold");
    sandbox.must("n1", &["mail", "release", "--domain", OTHER, "--yes"]);
    assert!(other.wait_for(1)[0].text.ends_with(&message(0, 1)));
    sandbox.wait_until_empty();
    wait_for("all copies", || {
        (sandbox.status()?["nodes"][0]["bodies_missing"] == 0).then_some(())
    });
    assert_eq!(primary.received().len(), all);
}
