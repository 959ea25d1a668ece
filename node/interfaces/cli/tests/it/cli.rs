//! Exit codes, and what goes to which stream.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;
use std::process::Command;

use crate::alone::{Alone, folder, holdfast, says, text};

#[test]
fn help_and_version_are_data_and_succeed() {
    for arguments in [["--help"], ["--version"]] {
        let ran = holdfast(&arguments);
        assert_eq!(ran.status.code(), Some(0));
        assert!(text(&ran.stdout).contains("holdfast"), "{arguments:?}");
        assert!(ran.stderr.is_empty());
    }
    let help = text(&holdfast(&["--help"]).stdout);
    assert!(help.contains("Exit codes:"));
    assert!(help.contains("\n  doctor "), "{help}");
    assert!(!help.contains("generate"), "only packages need it: {help}");
}

#[test]
fn a_node_that_dies_before_its_answer_may_have_made_the_change() {
    let folder = folder("node-dies");
    let socket = folder.join("admin.sock");
    let node = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || {
        for connection in node.incoming().flatten() {
            // It hangs up when it has read the name in the request.
            let mut parts = BufReader::new(connection).split(b'.').map_while(Result::ok);
            parts.find(|part| part.ends_with(b"example"));
        }
    });
    let socket = socket.to_str().expect("a path");
    let add = ["domain", "add", "example.org", "--primary", "127.0.0.1:1"];
    let ran = holdfast(&[&add[..], &["--socket", socket]].concat());
    std::fs::remove_dir_all(folder).expect("it is removed");
    says(
        &ran,
        4,
        "the connection to the node broke; a change may still be made",
    );
}

#[test]
fn wrong_usage_exits_with_2() {
    for arguments in [
        &["serve", "--socket", "of-another-node"][..],
        &["doctor", "--node", "a:1"],
        &["doctor", "--server", "mail.example"],
        &["domain", "add"],
        &["cluster", "invite", "--ttl", "1y"],
        &["dev", "--dir", "/tmp/x", "--nodes", "0"],
        &["dev"],
        &["dev", "clock", "advance", "5d"],
        &["dev", "clock", "--dir", "/tmp/x", "advance", "yesterday"],
        &["access", "grant", "ann"],
        &[
            "cluster",
            "acme",
            "use",
            "--directory",
            "https://ca.example",
        ],
        &["cluster", "acme", "use"],
        &[
            "access", "grant", "ann", "--role", "root", "--out", "/tmp/x",
        ],
        &["status", "--node", "a:1", "--socket", "b"],
        &["node", "replace", "n1"],
        &["drill", "run", "--kind", "earthquake"],
        &["plan", "add", "basic"],
        &["plan", "add", "basic", "--price", "5"],
        &["plan", "set", "basic", "--price", "-5 EUR"],
        &["plan", "add", "basic", "--price", "5 EUR", "--hosts", "0"],
        &[
            "plan",
            "add",
            "a",
            "--price",
            "5 EUR",
            "--step",
            "1GB",
            "--step-price",
            "2 USD",
        ],
        &["usage", "--csv", "--json"],
        &[
            "domain",
            "set",
            "example.org",
            "--follow-plan",
            "--quota",
            "1GB",
        ],
        &["domain", "dns", "example.org", "--hosts", "0"],
        &["mail", "show"],
        &["mail", "trace", "--since", "1d"],
        &["mail", "trace", "--client", "sender.example"],
        &["mail", "hold", "--dry-run"],
        &["mail", "deliver"],
        &["launch"],
    ] {
        let ran = holdfast(arguments);
        assert_eq!(ran.status.code(), Some(2), "{arguments:?}");
        assert!(
            ran.stdout.is_empty() && !ran.stderr.is_empty(),
            "{arguments:?}"
        );
    }
}

#[test]
fn time_cannot_be_moved_outside_of_a_sandbox() {
    let folder = folder("no-sandbox");
    let dir = folder.to_str().expect("a path");
    let ran = holdfast(&["dev", "clock", "--dir", dir, "advance", "5d"]);
    assert_eq!(ran.status.code(), Some(5));
    assert!(text(&ran.stderr).contains("has no sandbox"));
    assert!(std::fs::read_dir(&folder).expect("it").next().is_none());
}

#[test]
fn a_node_that_does_not_answer_exits_with_4_and_says_what_to_do() {
    let socket = folder("unreachable").join("admin.sock");
    for arguments in [
        &["status"][..],
        &["domain", "list"],
        &["cluster", "leave", "n1"],
        &["node", "replace", "n1", "--with", "n4"],
        &["mail", "deliver", "--domain", "example.org"],
        &["plan", "list"],
        &["doctor", "--cluster"],
        &["plan", "add", "basic", "--price", "5 EUR"],
        &["usage", "--csv", "--month", "2026-11"],
    ] {
        let ran = holdfast(&[&["--socket", socket.to_str().expect("a path")], arguments].concat());
        assert_eq!(ran.status.code(), Some(4), "{arguments:?}");
        assert!(ran.stdout.is_empty());
        let error = text(&ran.stderr);
        for part in [
            "error: no node answers at ",
            "\n  why: ",
            "; nothing was changed\n  fix: ",
        ] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn mail_is_found_and_traced_and_changes_need_a_confirmation() {
    let alone = Alone::start("seeing");
    assert!(alone.refused().starts_with("454"));
    // The history is written with a short delay.
    let reported = (0..100).find_map(|_| {
        std::thread::sleep(std::time::Duration::from_millis(50));
        let ran = alone.run(&["mail", "trace", "--from", "A@sender"]);
        let reported = text(&ran.stdout);
        let left = "not completed from a@sender.example, client 127.0.0.1: the client left";
        reported.contains(left).then_some(reported)
    });
    let reported = reported.expect("the history has mail that was not accepted");
    assert!(
        reported.contains("  n1        -                           rejected from a@sender.example to b@example.org, client 127.0.0.1: 454 4.7.1 relaying denied"),
        "{reported}"
    );
    let ran = alone.run(&["mail", "trace", "--client", "127.0.0.1", "--json"]);
    let lines = text(&ran.stdout);
    for part in [
        r#"{"schema":"holdfast.trace/v1","#,
        r#""kind":"connected""#,
        r#""to":["b@example.org"]"#,
        r#"{"schema":"holdfast.trace-end/v1","#,
        r#""silent":[]"#,
    ] {
        assert!(lines.contains(part), "{part}: {lines}");
    }
    for arguments in [
        &["mail", "trace", "01ARZ3NDEKTSV4RRFFQ69G5FAV"][..],
        &["mail", "trace", "--to", "nobody"],
        &["mail", "show", "01ARZ3NDEKTSV4RRFFQ69G5FAV"],
        &["mail", "list", "--domain", "example.org"],
    ] {
        assert_eq!(alone.run(arguments).status.code(), Some(6), "{arguments:?}");
    }
    let ran = alone.run(&["mail", "list"]);
    assert_eq!(ran.status.code(), Some(0));
    assert!(ran.stdout.is_empty());
    assert_eq!(text(&ran.stderr), "There is no such mail.\n");

    // A single node is the only problem.
    let ran = alone.run(&["events", "--json"]);
    assert_eq!(ran.status.code(), Some(3));
    let reported = text(&ran.stdout);
    assert!(
        reported.contains(r#""kind":"no_tolerance""#)
            && reported.contains(r#""alert":"HoldfastNoFailureTolerance""#),
        "{reported}"
    );

    let ran = alone.run(&["top"]);
    assert_eq!(ran.status.code(), Some(2), "there is no terminal");
    assert!(text(&ran.stderr).contains("  fix: use `holdfast status`"));

    let ran = alone.run(&["mail", "delete", "--from", "spam"]);
    assert_eq!(ran.status.code(), Some(5), "not on a terminal");
    assert!(text(&ran.stderr).contains("--yes"));
    let ran = alone.run(&["mail", "delete", "--from", "spam", "--dry-run"]);
    let said = "0 messages, 0 B, would be deleted. Nothing was changed.\n\
        --from compares only the envelope's sender, which is often a bounce address. --search also reads the From header.\n";
    assert_eq!(text(&ran.stdout), said);
    let ran = alone.run(&["mail", "delete", "--from", "spam", "--yes", "--json"]);
    assert_eq!(
        text(&ran.stdout),
        "{\"schema\":\"holdfast.mail-dispose/v1\",\"bytes\":0,\"domains\":[],\"dry_run\":false,\"forged\":0,\"how\":\"delete\",\"in_transfer\":[],\"messages\":0,\"recipients\":[],\"senders\":[],\"shared\":0,\"shared_ids\":[],\"unknown_nodes\":[],\"without_content\":0}\n"
    );
}

#[test]
fn a_copy_goes_through_a_pipe() {
    let mut node = Alone::start("pipe");
    let saved = node.run(&["snapshot", "save", "-"]);
    assert!(saved.status.success(), "{}", text(&saved.stderr));
    let copy = node.folder().join("copy");
    std::fs::write(&copy, saved.stdout).expect("written");
    let inspected = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["snapshot", "inspect", "-"])
        .stdin(std::fs::File::open(&copy).expect("the copy"))
        .output();
    says(&inspected.expect("it runs"), 0, "The backup is complete.");

    node.kill();
    let shell = |line: &str| {
        let ran = Command::new("bash")
            .args(["-o", "pipefail", "-c", line])
            .env("H", env!("CARGO_BIN_EXE_holdfast"))
            .current_dir(node.folder())
            .output();
        ran.expect("it runs")
    };
    let saved = shell("$H snapshot save --stopped - --config n1.toml | gzip >copy.gz");
    assert!(saved.status.success(), "{}", text(&saved.stderr));
    let restore = |before: &str, file: &str| {
        shell(&format!(
            "{before} $H snapshot restore {file} --config n1.toml"
        ))
    };
    says(&restore("<copy", "-"), 5, "has data already");
    says(&restore("rm -r n1;", "copy.gz"), 1, "it is compressed");
    says(&restore("head -c -1 copy |", "-"), 3, "it is incomplete");
    says(&restore("gzip -dc copy.gz |", "-"), 0, "New cluster ");
    says(&restore("rm -r n1;", "<(cat copy)"), 0, "New cluster ");
}
