//! A university sends the list of its students each night. After any failure, the list is either the old or the new
//! one, and a student on both always gets mail.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, offer};

use crate::{BOB, DOMAIN, JOE};

/// Twenty times as many as fit into one log entry.
const STUDENTS: usize = 20_000;

/// The times from the command until the node that got it is killed. Some are before the end of the import, some
/// after it.
const DEATHS_MS: [u64; 5] = [30, 100, 200, 400, 800];

#[test]
#[ignore = "needs ops/test"]
fn a_university_hands_over_its_list_while_nodes_die() {
    apart(|| {
        let mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        sandbox.must("n1", &["domain", "set", DOMAIN, "--recipients", "listed"]);
        // Joe is the last student on each list.
        let year = |prefix: &str| -> BTreeSet<String> {
            let students = (0..STUDENTS).map(|number| format!("{prefix}{number}"));
            students.chain(["joe".to_owned()]).collect()
        };
        let lists = [year("a"), year("b")];
        let folder = sandbox.folder().expect("a folder").to_owned();
        let files = ["a", "b"].map(|name| folder.join(name));
        for (list, file) in lists.iter().zip(&files) {
            let text: String = list.iter().map(|name| format!("{name}\n")).collect();
            fs::write(file, text).expect("a file");
        }
        // The list is still empty, so every recipient is accepted.
        let mut before = BTreeSet::new();
        for (turn, death) in DEATHS_MS.into_iter().enumerate() {
            let new = &lists[turn % 2];
            let file = &files[turn % 2];
            let import = import(file);
            let asked = ["n1", "n2"][turn % 2];
            let other = "n3";
            let smtp = sandbox.node(other).smtp;
            let is_over = AtomicBool::new(false);
            scope(|scope| {
                let mail = scope.spawn(|| {
                    let mut answers = 0;
                    while !is_over.load(Ordering::Relaxed) {
                        let answer = offer(smtp, BOB, JOE, 1_000);
                        assert!(answer.code < 500, "{answer:?}");
                        answers += 1;
                    }
                    answers
                });
                let mut importing = sandbox.begin_asking(asked, &import);
                sleep(Duration::from_millis(death));
                sandbox.kill(asked);
                let ended = importing.wait().expect("the command's end");
                eprintln!("  killed after {death} ms: {ended}");
                sandbox.restart(asked);
                sandbox.wait_until_healthy();
                is_over.store(true, Ordering::Relaxed);
                assert!(mail.join().expect("only the list decides") > 0);
            });
            let after = listed(&sandbox, other);
            assert!(
                after == before || after == *new,
                "{} names, neither as before nor as they should be",
                after.len()
            );
            // The command is repeated.
            sandbox.must(other, &import);
            before = wait_for("the whole list", || {
                let listed = listed(&sandbox, asked);
                (listed == *new).then_some(listed)
            });
        }
        let stranger = offer(sandbox.node("n3").smtp, BOB, "eve@example.test", 1_000);
        assert_eq!(stranger.code, 451, "{stranger:?}");
    });
}

fn import(file: &std::path::Path) -> [&str; 6] {
    let file = file.to_str().expect("a path");
    ["domain", "recipients", DOMAIN, "--clear", "--import", file]
}

/// The list on a node.
fn listed(sandbox: &Sandbox, node: &str) -> BTreeSet<String> {
    let printed = sandbox.ask(node, &["domain", "recipients", DOMAIN]);
    let text = String::from_utf8(printed.stdout).expect("names");
    let name = |line: &str| {
        let row: serde_json::Value = serde_json::from_str(line).expect("a row");
        row["name"].as_str().expect("a name").to_owned()
    };
    text.lines().map(name).collect()
}
