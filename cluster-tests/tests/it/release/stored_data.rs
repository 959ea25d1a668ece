//! Data that a release has stored opens whole in this version.
//!
//! Each file in `cluster-tests/releases/` is the folder of a sandbox with one node, which that release's binary has
//! written with [`write`]. The files never change, and their keys protect nothing. `BLESS=1 ops/upgrade-from REV` adds
//! the file of a new release. A file is named by its version. Two releases are 0.1.0, so their names add the feature
//! level.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_cluster_tests::harness::{Sandbox, Unpacked, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, offer};

use super::upgrade::old_binary;

const DOMAIN: &str = "example.test";
/// Its mail is on hold.
const OTHER: &str = "other.test";
const BOB: &str = "bob@sender.test";
const ACCOUNT: &str = "ann";
const PASSWORD: &str = "correct horse battery staple";

/// The lines of each message that is queued for [`DOMAIN`]. The node restarts after half of them, so some are in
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

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn what_the_version_before_has_stored_opens_whole() {
    apart(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let archive = folder.path().join("sandbox.tar.gz");
        write(&old_binary(), &archive);
        read(&archive);
        if std::env::var_os("BLESS").is_some() {
            let release = std::env::var("HOLDFAST_OLD_VERSION").expect("ops/upgrade-from names it");
            assert!(!stored(&release).exists(), "{release} has its file");
            fs::copy(archive, stored(&release)).expect("a copy");
        }
    });
}

fn stored(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("releases/{release}.tar.gz"))
}

fn message(number: usize, lines: usize) -> String {
    let line = |line| format!("Line {} of message {number}.\r\n", line % 100);
    let text: String = (0..lines).map(line).collect();
    format!("From: <{BOB}>\r\nSubject: {number}\r\n\r\n{text}")
}

fn write(binary: &Path, archive: &Path) {
    let down = Mailbox::new().address();
    let mut sandbox = Sandbox::start_by(binary, 1, DOMAIN, down, &[]);
    let folder = sandbox.folder().expect("a folder").to_owned();
    let password = folder.join("password");
    fs::write(&password, PASSWORD).expect("a file");
    let password = password.to_str().expect("a path");
    let account = ["account", "add", ACCOUNT, "--domain", DOMAIN];
    for command in [
        &["domain", "add", OTHER, "--primary", &down.to_string()][..],
        &["domain", "recipients", DOMAIN, "--add", "joe,ann"],
        &["domain", "set", DOMAIN, "--recipients", "listed"],
        &[
            "plan", "add", "gold", "--price", "5.00 EUR", "--quota", "1GB",
        ],
        &["domain", "set", OTHER, "--plan", "gold"],
        &[&account[..], &["--password-file", password]].concat(),
    ] {
        sandbox.must("n1", command);
    }
    give(&sandbox, OTHER, &message(0, 1));
    sandbox.must("n1", &["mail", "hold", "--domain", OTHER, "--yes"]);
    for (number, lines) in LINES.into_iter().enumerate() {
        if number == LINES.len() / 2 {
            sandbox.terminate("n1");
            sandbox.restart_as("n1", binary, &[]);
            sandbox.wait_until_healthy();
        }
        give(&sandbox, DOMAIN, &message(number, lines));
    }
    sandbox.kill("n1");
    // Only the time of the log is needed.
    fs::write(&sandbox.node("n1").log, "").expect("a log");
    let packed = Command::new("tar")
        .args(["--create", "--gzip", "--owner=0", "--group=0", "--file"])
        .arg(archive)
        .args(["--exclude=LOG*", "--exclude=*.sock", "--directory"])
        .arg(folder)
        .args(["sandbox.json", "n1.toml", "n1.log", "n1"])
        .status();
    assert!(packed.expect("tar runs").success());
}

fn give(sandbox: &Sandbox, domain: &str, message: &str) {
    let stream = TcpStream::connect(sandbox.node("n1").smtp).expect("the node listens");
    let mut replies = BufReader::new(&stream).lines();
    let mut hear = || {
        let reply = replies.next().expect("a reply").expect("a line");
        assert!(reply.starts_with(['2', '3']), "{reply}");
    };
    hear();
    for line in [
        "HELO sender.test",
        &format!("MAIL FROM:<{BOB}>"),
        &format!("RCPT TO:<joe@{domain}>"),
        "DATA",
        &format!("{message}."),
    ] {
        write!(&stream, "{line}\r\n").expect("the node reads");
        hear();
    }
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
