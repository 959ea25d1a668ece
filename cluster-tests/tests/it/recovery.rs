//! A new cluster is founded: from a copy in a file, and from the remaining data after the quorum was lost.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Output};
use std::thread::sleep;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, apart, node_binary, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};
use serde_json::Value;

const DOMAIN: &str = "example.test";
const JOE: &str = "joe@example.test";
const BOB: &str = "bob@sender.test";
const QUEUED: usize = 20;
/// Long enough for several elections.
const A_WHILE: Duration = Duration::from_secs(8);

fn hold_mail(sandbox: &Sandbox) {
    for number in 0..QUEUED {
        let answer = send(
            sandbox.node("n1").smtp,
            BOB,
            JOE,
            &format!("number {number}"),
        );
        assert_eq!(answer.code, 250, "{answer:?}");
    }
}

/// Runs a command on the data of a stopped node.
fn offline(config: &Path, command: &[&str]) -> Output {
    Command::new(node_binary())
        .args(command)
        .arg("--json")
        .arg("--config")
        .arg(config)
        .output()
        .expect("the binary runs")
}

fn must(config: &Path, command: &[&str]) -> Value {
    let mut ran = offline(config, command);
    wait_for("the lock of a node that was killed", || {
        let is_locked = String::from_utf8_lossy(&ran.stderr).contains("LOCK");
        if is_locked {
            ran = offline(config, command);
        }
        (!is_locked).then_some(())
    });
    assert!(
        ran.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&ran.stderr)
    );
    serde_json::from_slice(&ran.stdout).expect("an answer")
}

fn subjects(mailbox: &Mailbox, count: usize) -> Vec<String> {
    let received = mailbox.wait_for(count);
    let mut subjects: Vec<String> = received.iter().map(|it| it.subject().to_owned()).collect();
    subjects.sort_unstable();
    subjects
}

fn all() -> Vec<String> {
    let mut all: Vec<String> = (0..QUEUED)
        .map(|number| format!("number {number}"))
        .collect();
    all.sort_unstable();
    all
}

#[test]
fn what_one_survivor_has_becomes_a_new_cluster_and_the_lost_nodes_never_come_back() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        hold_mail(&sandbox);
        let old = sandbox.status().expect("a status")["cluster_id"].clone();
        sandbox.kill("n3");
        let last = send(sandbox.node("n2").smtp, BOB, JOE, "of n1 and n2 alone");
        assert_eq!(last.code, 250, "{last:?}");
        for name in ["n1", "n2"] {
            sandbox.kill(name);
        }
        let file = sandbox.node("n2").config.clone();
        let other = sandbox.node("n3").config.clone();
        let folder = sandbox.folder().expect("a folder").to_owned();
        let [copy_2, copy_3] = ["copy-2", "copy-3"].map(|name| {
            let path = folder.join(name);
            path.to_str().expect("a path").to_owned()
        });
        let seen = must(&file, &["cluster", "recover", "inspect"]);
        assert_eq!(seen["held_messages"], QUEUED + 1, "{seen}");
        must(&file, &["snapshot", "save", "--stopped", &copy_2]);
        must(&other, &["snapshot", "save", "--stopped", &copy_3]);
        // A recovery that began at the node with less data would lose what the other one has.
        let less = ["cluster", "recover", "start", "--with", &copy_2];
        let refused = offline(&other, &less);
        assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        let start = ["cluster", "recover", "start", "--with", &copy_3];
        let would = must(&file, &[&start[..], &["--dry-run"]].concat());
        assert_eq!(would["nodes_unheard"], serde_json::json!(["n1"]), "{would}");
        assert_eq!(would["is_majority"], true, "{would}");
        assert_eq!(would["taken"], 0, "{would}");
        let made = must(&file, &start);
        assert_ne!(made["cluster_id"], old, "{made}");
        assert_eq!(made["missing_content"], would["missing_content"]);
        assert_eq!(made["set_aside"], QUEUED + 1, "{made}");
        // The command cannot be repeated by mistake.
        let twice = offline(&file, &["cluster", "recover", "start"]);
        assert_eq!(twice.status.code(), Some(5), "{twice:?}");
        assert!(file.with_file_name("n2.before-recovery").is_dir());

        sandbox.restart("n2");
        mailbox.come_up();
        wait_for("the new cluster", || {
            (sandbox.status_of("n2")?["quorum"] == true).then_some(())
        });
        let status = sandbox.status_of("n2").expect("a status");
        assert_eq!(status["cluster_id"], made["cluster_id"], "{status}");
        assert_eq!(
            status["nodes"].as_array().map(Vec::len),
            Some(1),
            "{status}"
        );
        // The new cluster accepts and delivers new mail. Mail that may have been delivered before waits for the
        // operator.
        let answer = send(sandbox.node("n2").smtp, BOB, JOE, "new");
        assert_eq!(answer.code, 250, "{answer:?}");
        assert_eq!(subjects(&mailbox, 1), ["new"]);
        // A lost node that comes back is not accepted.
        sandbox.restart("n1");
        wait_for("n1 to answer", || sandbox.status_of("n1").map(drop));
        sleep(A_WHILE);
        let alone = sandbox.status_of("n1").expect("a status");
        assert_eq!(alone["quorum"], false, "{alone}");
        let status = sandbox.status_of("n2").expect("a status");
        assert_eq!(status["healthy"], true, "{status}");
        sandbox.kill("n1");

        sandbox.must("n2", &["mail", "release", "--domain", DOMAIN, "--yes"]);
        let mut expected = all();
        expected.extend(["new", "of n1 and n2 alone"].map(str::to_owned));
        expected.sort_unstable();
        assert_eq!(subjects(&mailbox, QUEUED + 2), expected);
        // Other nodes join as in any cluster.
        let n3 = sandbox.node("n3").clone();
        fs::remove_dir_all(&n3.data_dir).expect("the old data goes");
        sandbox.restart("n3");
        wait_for("n3 to answer", || sandbox.status_of("n3").map(drop));
        sandbox.join("n3", "n2");
        let status = sandbox.status_of("n3").expect("a status");
        assert_eq!(
            status["nodes"].as_array().map(Vec::len),
            Some(2),
            "{status}"
        );
    });
}

#[test]
fn a_copy_of_a_running_cluster_is_restored_elsewhere_and_a_damaged_one_is_not() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        hold_mail(&sandbox);
        let folder = sandbox.folder().expect("a folder").to_owned();
        let copy = folder.join("copy");
        let copy = copy.to_str().expect("a path");
        let saved = sandbox.must("n3", &["snapshot", "save", copy]);
        assert_eq!(saved["bodies"], QUEUED, "{saved}");
        let again = sandbox.ask("n3", &["snapshot", "save", copy]);
        assert!(!again.status.success(), "a copy is not written over");

        let damaged = folder.join("damaged");
        let mut bytes = fs::read(copy).expect("the copy");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&damaged, bytes).expect("a file");
        let damaged = damaged.to_str().expect("a path");
        let refused = sandbox.ask("n3", &["snapshot", "inspect", damaged]);
        assert_eq!(refused.status.code(), Some(3), "{refused:?}");

        // Without the others, a node may lack some of their data. So its copy must not look complete.
        sandbox.kill("n1");
        sandbox.kill("n2");
        let other = folder.join("other");
        wait_for("the refusal of a copy", || {
            let _of_before = fs::remove_file(&other);
            let command = ["snapshot", "save", other.to_str()?];
            let refused = sandbox.ask("n3", &command);
            (refused.status.code() == Some(5)).then_some(())
        });
        assert!(!folder.join("other.part").exists());
        sandbox.kill("n3");
        let node = sandbox.node("n1").clone();
        let not_empty = offline(&node.config, &["snapshot", "restore", copy]);
        assert_eq!(not_empty.status.code(), Some(5), "{not_empty:?}");
        fs::rename(&node.data_dir, folder.join("n1.old")).expect("the old data moves");
        let not_whole = offline(&node.config, &["snapshot", "restore", damaged]);
        assert!(!not_whole.status.success());
        assert!(!node.data_dir.join("identity").exists());
        let made = must(&node.config, &["snapshot", "restore", copy, "--deliver"]);
        assert_eq!(made["bodies"], QUEUED, "{made}");
        sandbox.restart("n1");
        mailbox.come_up();
        assert_eq!(subjects(&mailbox, QUEUED), all());

        // The zone may name the two nodes that are not back yet.
        let advice = || sandbox.must("n1", &["domain", "dns", DOMAIN])["records"].clone();
        assert_eq!(advice(), serde_json::json!([]));
        let checked = sandbox.ask("n1", &["domain", "check", DOMAIN]);
        let checked = String::from_utf8_lossy(&checked.stdout);
        assert!(
            checked.contains("should stay as they are") && !checked.contains("domain dns"),
            "{checked}"
        );
        for was_waiting in [true, false] {
            let back = sandbox.must("n1", &["cluster", "nodes-back"]);
            assert_eq!(back["was_waiting"], was_waiting);
        }
        assert_ne!(advice(), serde_json::json!([]));
    });
}

#[test]
fn a_rehearsal_opens_all_mail_and_has_no_contact_with_the_world() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(1, DOMAIN, mailbox.address());
        hold_mail(&sandbox);
        let folder = sandbox.folder().expect("a folder").to_owned();
        let copy = folder.join("copy");
        let copy = copy.to_str().expect("a path");
        sandbox.must("n1", &["snapshot", "save", copy]);
        sandbox.kill("n1");
        let node = sandbox.node("n1").clone();
        fs::rename(&node.data_dir, folder.join("n1.old")).expect("the old data moves");
        let made = must(&node.config, &["snapshot", "restore", copy, "--rehearsal"]);
        assert_eq!(made["rehearsal"], true, "{made}");
        mailbox.come_up();
        sandbox.restart("n1");
        wait_for("the new cluster", || {
            (sandbox.status_of("n1")?["quorum"] == true).then_some(())
        });
        sandbox.add_beside("n2", "n1");
        sandbox.join("n2", "n1");

        sandbox.must("n1", &["mail", "release", "--domain", DOMAIN, "--yes"]);
        for name in ["n1", "n2"] {
            wait_for("the mail", || {
                (sandbox.status_of(name)?["held_messages"] == QUEUED).then_some(())
            });
            let mut greeting = String::new();
            let stream = TcpStream::connect(sandbox.node(name).smtp).expect("a connection");
            BufReader::new(stream)
                .read_line(&mut greeting)
                .expect("a greeting");
            assert!(greeting.starts_with("421 "), "{greeting}");
            sandbox.must(name, &["domain", "check", DOMAIN]);
            let refused = sandbox.ask(name, &["cluster", "nodes-back"]);
            assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        }
        pass(&sandbox, "10d");
        sandbox.settle();
        assert_eq!(mailbox.connections(), 0);
        assert_eq!(sandbox.status().expect("a status")["held_messages"], QUEUED);
    });
}
