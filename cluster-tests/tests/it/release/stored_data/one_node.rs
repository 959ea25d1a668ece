//! A single node of each release. It has two domains, a plan, an account and seven messages, and was killed.

use std::path::{Path, PathBuf};

use holdfast_cluster_tests::harness::{Unpacked, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, offer};

use super::{ACCOUNT, DOMAIN, PASSWORD};

/// Its mail is on hold.
const OTHER: &str = "other.test";
const BOB: &str = "bob@sender.test";

/// The lines of each message that is queued for [`DOMAIN`]. The node restarted after half of them, so some are in
/// RocksDB's tables and blob files, and the others only in its log.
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

fn stored(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("releases/{release}.tar.gz"))
}

fn message(number: usize, lines: usize) -> String {
    let line = |line| format!("Line {} of message {number}.\r\n", line % 100);
    let text: String = (0..lines).map(line).collect();
    format!("From: <{BOB}>\r\nSubject: {number}\r\n\r\n{text}")
}

fn read(archive: &Path) {
    let unpacked = Unpacked::from_archive(archive);
    let (mut primary, mut other) = (Mailbox::new(), Mailbox::new());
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

    sandbox.must("n1", &["cluster", "finalize-upgrade"]);
    for (domain, mailbox) in [(DOMAIN, &mut primary), (OTHER, &mut other)] {
        mailbox.come_up();
        let address = mailbox.address().to_string();
        sandbox.must("n1", &["domain", "set", domain, "--primary", &address]);
    }
    let received = primary.wait_for(LINES.len());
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
    assert_eq!(primary.received().len(), LINES.len());
}
