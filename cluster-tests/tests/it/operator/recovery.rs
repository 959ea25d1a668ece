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
#[ignore = "needs ops/test"]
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
        let status = wait_for("the report of n1", || {
            sandbox
                .status_of("n2")
                .filter(|status| status["incidents"][0]["kind"] == "former_node")
        });
        assert_eq!(status["healthy"], false, "{status}");
        assert_eq!(status["quorum"], true, "{status}");
        assert_eq!(status["nodes"].as_array().map(Vec::len), Some(1));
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
#[ignore = "needs ops/test"]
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

        // While the other two work, neither the stopped node's data nor the backup starts a twin.
        sandbox.kill("n1");
        let stopped = sandbox.node("n1").config.clone();
        must(&stopped, &["cluster", "recover", "inspect"]);
        let empty = folder.join("empty.toml");
        let text = fs::read_to_string(&stopped).expect("its file");
        fs::write(
            &empty,
            text.replace("data_dir = \"n1\"", "data_dir = \"empty\""),
        )
        .expect("a file");
        for (file, command) in [
            (&stopped, &["cluster", "recover", "start"][..]),
            (&stopped, &["cluster", "recover", "start", "--dry-run"]),
            (&empty, &["snapshot", "restore", copy]),
        ] {
            let refused = offline(file, command);
            let is_told = String::from_utf8_lossy(&refused.stderr).contains("still has a quorum");
            assert!(is_told && refused.status.code() == Some(5), "{refused:?}");
        }
        assert_eq!(
            must(&empty, &["snapshot", "restore", copy, "--rehearsal"])["rehearsal"],
            true
        );

        // Without the others, a node may lack some of their data. So its copy must not look complete.
        sandbox.kill("n2");
        let other = folder.join("other");
        wait_for("the refusal of a copy", || {
            let _of_before = fs::remove_file(&other);
            let command = ["snapshot", "save", other.to_str()?];
            let refused = sandbox.ask("n3", &command);
            (refused.status.code() == Some(5)).then_some(())
        });
        for file in folder.read_dir().expect("the folder") {
            let file = file.expect("a file").path();
            assert!(file.extension().is_none_or(|it| it != "part"), "{file:?}");
        }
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
#[ignore = "needs ops/test"]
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
        let progress = sandbox.join("n2", "n1");
        let total = format!("0 of {QUEUED} messages");
        assert!(progress.contains(&total), "{progress}");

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

/// The words of a command in the runbook HoldfastStatesDiffer. Its backups lie in the sandbox.
fn of_the_runbook(sandbox: &Sandbox, command: &str) -> Vec<String> {
    let page = include_str!("../../../../ops/runbooks/HoldfastStatesDiffer.md");
    let page = page.replace(" --config /etc/holdfast/holdfast.toml", "");
    assert!(
        page.contains(&format!("    holdfast {command}\n")),
        "{command}"
    );
    let folder = sandbox.folder().expect("a folder");
    let in_full = |word: &str| {
        if word.ends_with(".backup") {
            folder.join(word).display().to_string()
        } else {
            word.to_owned()
        }
    };
    command.split(' ').map(in_full).collect()
}

fn type_at(sandbox: &Sandbox, name: &str, command: &str) -> Value {
    let words = of_the_runbook(sandbox, command);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    must(&sandbox.node(name).config, &words)
}

/// The term and the index of the last entry in the log of a stopped node.
fn end_of_log(sandbox: &Sandbox, name: &str) -> [u64; 2] {
    let seen = type_at(sandbox, name, "cluster recover inspect");
    ["term", "last_entry"].map(|field| seen[field].as_u64().expect("a number"))
}

fn post(sandbox: &Sandbox, name: &str, to: &str, subject: &str) {
    sandbox.wait_for_answer(name);
    wait_for(subject, || {
        (send(sandbox.node(name).smtp, BOB, to, subject).code == 250).then_some(())
    });
}

/// Lets a node with an older disk and a node that was away go on without the only complete one, whose name it returns.
fn outvote_the_complete_node(sandbox: &mut Sandbox, mailbox: &Mailbox) -> String {
    let complete = wait_for("a leader", || sandbox.leader());
    let mut others = sandbox.names();
    others.retain(|name| *name != complete);
    let (set_back, away) = (&others[0], &others[1]);
    post(sandbox, &complete, JOE, "of all");
    sandbox.kill(set_back);
    let disk = sandbox.node(set_back).data_dir.clone();
    let snapshot = disk.with_extension("snapshot");
    let copied = Command::new("cp")
        .arg("-a")
        .args([&disk, &snapshot])
        .status();
    assert!(copied.expect("cp runs").success());
    sandbox.restart(set_back);
    sandbox.wait_until_healthy();

    sandbox.kill(away);
    let primary = mailbox.address().to_string();
    sandbox.set_up(
        &complete,
        &["domain", "add", "new.test", "--primary", &primary],
    );
    post(sandbox, &complete, "ann@new.test", "of a new domain");
    post(sandbox, &complete, JOE, "of the complete node");
    sandbox.kill(set_back);
    sandbox.terminate(&complete);

    fs::remove_dir_all(&disk).expect("the disk is lost");
    fs::rename(&snapshot, &disk).expect("the snapshot");
    sandbox.restart(set_back);
    sandbox.restart(away);
    post(sandbox, away, JOE, "of the others");
    // On a busy machine, the complete node may have seen elections that the others do not know.
    let [term, _] = end_of_log(sandbox, &complete);
    wait_for("a newer term", || {
        let leader = sandbox.leader()?;
        if sandbox.status()?["term"].as_u64()? > term {
            return Some(());
        }
        drop(sandbox.ask(&leader, &["cluster", "transfer-leader"]));
        None
    });
    complete
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_whose_log_differs_stops_and_its_runbook_brings_the_mail_of_all_nodes() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let complete = outvote_the_complete_node(&mut sandbox, &mailbox);
        let refuses_to_run = |sandbox: &mut Sandbox| {
            let before = sandbox.log(&complete).len();
            sandbox.restart(&complete);
            assert_ne!(wait_for("its end", || sandbox.ended(&complete)), 0);
            sandbox.kill(&complete);
            let said = &sandbox.log(&complete)[before..];
            for words in ["differs from the leader's", "HoldfastStatesDiffer"] {
                assert!(said.contains(words), "{said}");
            }
        };
        refuses_to_run(&mut sandbox);
        // The operator comes when the others can no longer know whether they have delivered a message.
        pass(&sandbox, "2d");
        post(&sandbox, &sandbox.alive()[0], JOE, "two days later");
        for name in sandbox.alive() {
            sandbox.kill(&name);
        }
        refuses_to_run(&mut sandbox);

        let mut names = sandbox.names();
        names.sort_by_cached_key(|name| end_of_log(&sandbox, name));
        let (former, chosen) = (&names[1], &names[2]);
        type_at(&sandbox, &complete, "snapshot save --stopped n2.backup");
        type_at(&sandbox, former, "snapshot save --stopped n3.backup");
        let made = type_at(
            &sandbox,
            chosen,
            "cluster recover start --with n2.backup --with n3.backup",
        );
        assert_eq!(made["held_messages"], 5, "{made}");
        assert_eq!(made["taken_in_doubt"], 2, "{made}");
        assert_eq!(made["domains_taken"], serde_json::json!(["new.test"]));
        mailbox.come_up();
        sandbox.restart(chosen);
        wait_for("the new cluster", || sandbox.leader());
        type_at(&sandbox, chosen, "mail release --reply restored --yes");
        assert_eq!(
            subjects(&mailbox, 3),
            ["of all", "of the others", "two days later"]
        );
        type_at(&sandbox, chosen, "mail release --reply older-copy --yes");
        sandbox.wait_until_empty();
        assert_eq!(
            subjects(&mailbox, 5),
            [
                "of a new domain",
                "of all",
                "of the complete node",
                "of the others",
                "two days later"
            ]
        );

        let report = |sandbox: &Sandbox| {
            let events = sandbox.ask(chosen, &["events"]).stdout;
            let events = String::from_utf8_lossy(&events);
            events
                .lines()
                .find(|line| line.contains("former_node"))
                .map(str::to_owned)
        };
        assert_eq!(report(&sandbox), None);
        sandbox.restart(former);
        let said = wait_for("the report of the former node", || report(&sandbox));
        for words in [
            former,
            "former cluster runs at 127.0.0.1",
            "HoldfastStrayNode",
        ] {
            assert!(said.contains(words), "{said}");
        }
    });
}
