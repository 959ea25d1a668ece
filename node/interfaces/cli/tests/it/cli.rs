//! Exit codes, and what goes to which stream.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Output};

use crate::alone::{Alone, folder, free_port, holdfast, says, serve, text};
use crate::session::no_names;

const CONFIG: &str = r#"
data_dir = "n1"
name = "fra1"
region = "eu"
[smtp]
name = "mx1.holdfast.example"
postmaster = "ops@example.org"
[cluster]
listen = "0.0.0.0:7400"
address = "fra1.holdfast.example:7400"
"#;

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
        &["serve"][..],
        &["doctor"],
        &["domain", "add", "example.org"],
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
        &["cluster", "acme", "use", "--agree"],
        &[
            "access", "grant", "ann", "--role", "root", "--out", "/tmp/x",
        ],
        &["status", "--node", "a:1", "--socket", "b"],
        &["node", "replace", "n1"],
        &["drill", "run"],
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
        &["plan", "add", "basic", "--price", "5 EUR"],
        &["usage", "--csv", "--month", "2026-11"],
    ] {
        let ran = holdfast(&[&["--socket", socket.to_str().expect("a path")], arguments].concat());
        assert_eq!(ran.status.code(), Some(4), "{arguments:?}");
        assert!(ran.stdout.is_empty());
        let error = text(&ran.stderr);
        for part in ["error: no node answers at ", "\n  why: ", "\n  fix: "] {
            assert!(error.contains(part), "{error}");
        }
    }
}

#[test]
fn a_good_file_passes_the_check_and_a_bad_one_is_named_with_its_line() {
    let folder = folder("check");
    let file = folder.join("good.toml");
    std::fs::write(&file, CONFIG).expect("written");
    let path = file.to_str().expect("a path");
    let ran = holdfast(&["config", "check", path]);
    assert_eq!(ran.status.code(), Some(0), "{}", text(&ran.stderr));
    assert!(text(&ran.stdout).contains("is valid: node fra1 in region eu"));
    assert!(
        !text(&ran.stdout).contains("warning"),
        "{}",
        text(&ran.stdout)
    );

    // Valid, but perhaps a mistake.
    let inside = CONFIG.replace("[smtp]", "[smtp]\nlisten = [\"10.0.0.1:25\"]");
    std::fs::write(&file, inside).expect("written");
    let ran = holdfast(&["config", "check", path]);
    assert_eq!(ran.status.code(), Some(0), "{}", text(&ran.stderr));
    let reported = text(&ran.stdout);
    assert!(
        reported.contains("\nwarning: senders do not come to 10.0.0.1:25"),
        "{reported}"
    );
    let incomplete = CONFIG.replace("postmaster = \"ops@example.org\"\n", "");
    std::fs::write(&file, incomplete).expect("written");
    let reported = text(&holdfast(&["config", "check", path]).stdout);
    assert!(
        reported.contains("\nwarning: smtp.postmaster is missing"),
        "{reported}"
    );

    std::fs::write(&file, CONFIG.replace("region", "regiom")).expect("written");
    let ran = holdfast(&["config", "check", path]);
    assert_eq!(ran.status.code(), Some(3));
    assert!(text(&ran.stderr).contains("line 4: unknown key `regiom`; did you mean `region`?"));
    let ran = holdfast(&["config", "check", path, "--json"]);
    assert_eq!(ran.status.code(), Some(3));
    let json: serde_json::Value = serde_json::from_slice(&ran.stdout).expect("JSON");
    assert_eq!(json["schema"], "holdfast.config-check/v1");
    assert_eq!(json["good"], false);
    assert_eq!(json["line"], 4);
}

#[test]
fn a_node_with_a_bad_file_does_not_start() {
    let file = folder("serve").join("bad.toml");
    std::fs::write(&file, "name = 3").expect("written");
    let ran = holdfast(&["serve", "--config", file.to_str().expect("a path")]);
    assert_eq!(ran.status.code(), Some(1));
    assert!(text(&ran.stderr).contains("bad.toml"));
}

#[test]
fn mail_is_found_and_traced_and_changes_need_a_confirmation() {
    let alone = Alone::start("seeing");
    assert!(alone.refused().starts_with("550"));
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
        reported.contains("  n1        -                           rejected from a@sender.example to b@example.org, client 127.0.0.1: 550 5.7.1 relaying denied"),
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
    let said = "0 messages, 0 B, would be deleted. Nothing was changed.\n";
    assert_eq!(text(&ran.stdout), said);
    let ran = alone.run(&["mail", "delete", "--from", "spam", "--yes", "--json"]);
    assert_eq!(
        text(&ran.stdout),
        "{\"schema\":\"holdfast.mail-dispose/v1\",\"bytes\":0,\"dry_run\":false,\"forged\":0,\"how\":\"delete\",\"messages\":0,\"needs_upgrade\":0,\"without_content\":0}\n"
    );
}

#[test]
fn a_restart_lets_clients_wait_instead_of_refusing_them() {
    use std::io::{BufRead, BufReader};
    let mut node = Alone::start("restart");
    node.kill();
    let at = node.socket.local_addr().expect("its address");
    let client = std::net::TcpStream::connect(at).expect("a stopped node refuses no connection");
    let notify = std::os::unix::net::UnixDatagram::bind(node.file.with_file_name("notify"));
    let notify = notify.expect("a socket");
    node.node = serve(&node.file, &node.socket, "smtp");
    let mut reported = Vec::new();
    while reported.len() < 2 {
        let mut text = [0; 64];
        let length = notify.recv(&mut text).expect("a word");
        reported.push(String::from_utf8_lossy(&text[..length]).trim().to_owned());
    }
    assert_eq!(reported, ["READY=1", "WATCHDOG=1"]);
    let greeting = BufReader::new(client).lines().next();
    let greeting = greeting.expect("a line").expect("it");
    assert!(greeting.starts_with("220 localhost.example"), "{greeting}");
}

#[test]
fn a_socket_that_no_service_has_is_not_left_to_wait() {
    let file = folder("unattended").join("n1.toml");
    let address = |port: u16| format!("127.0.0.1:{port}");
    let text = CONFIG
        .replace(
            "[cluster]",
            &format!("listen = [\"{}\"]\n[cluster]", address(free_port())),
        )
        .replace("0.0.0.0:7400", &address(free_port()));
    std::fs::write(&file, text).expect("written");
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a socket");
    let mut node = serve(&file, &socket, "smtp-in");
    assert_eq!(node.wait().expect("it ends").code(), Some(1));
    let log = std::fs::read_to_string(file.with_file_name("log")).expect("a log");
    assert!(log.contains("for `smtp-in`"), "{log}");
    assert!(log.contains("set FileDescriptorName="), "{log}");
}

#[test]
fn the_doctor_finds_problems_and_prints_fixes() {
    let dns = format!("[dns]\nservers = \"{}\"\n", no_names());
    let node = Alone::begin("doctor", &dns);
    says(&node.run(&["cluster", "init"]), 0, "created");
    let checks = |ran: &Output| -> Vec<(String, String, String)> {
        let json: serde_json::Value = serde_json::from_slice(&ran.stdout).expect("JSON");
        assert_eq!(json["schema"], "holdfast.doctor/v1");
        let word = |check: &serde_json::Value, key: &str| check[key].as_str().map(str::to_owned);
        let all = json["checks"].as_array().expect("a list");
        for check in all {
            let verdict = word(check, "verdict").expect("a verdict");
            assert_eq!(verdict != "ok", check["fix"].is_string(), "{check}");
        }
        all.iter()
            .map(|check| {
                let word = |key| word(check, key).unwrap_or_default();
                (word("name"), word("verdict"), word("found"))
            })
            .collect()
    };
    let has = |ran: &Output, name: &str, verdict: &str, part: &str| {
        let checks = checks(ran);
        let found = checks
            .iter()
            .any(|(n, v, found)| n == name && v == verdict && found.contains(part));
        assert!(found, "{name} {verdict} {part}: {checks:?}");
    };
    let add = |domain| node.run(&["domain", "add", domain, "--primary", "mail.typo.example"]);
    let doctor = || node.run(&["doctor", "--json"]);
    has(&doctor(), "postmaster", "warn", "is deferred");
    let added = add("other.example");
    says(&added, 0, "other.example added");
    assert!(text(&added.stderr).contains("mail.typo.example has no address"));
    has(&doctor(), "postmaster", "fault", "is rejected: 550");
    says(&add("example.org"), 0, "example.org added");
    let ran = doctor();
    has(&ran, "postmaster", "ok", "is accepted");
    has(&ran, "file", "ok", "is valid: node n1");
    // The disk may be slow now.
    let measured = |(name, _, found): &(String, String, String)| {
        name == "fsync" && found.contains("is durable after")
    };
    assert!(checks(&ran).iter().any(measured));
    has(&ran, "port", "ok", "smtp: the node listens on 127.0.0.1:");
    has(&ran, "certificate", "warn", "self-signed");
    has(&ran, "certificate", "ok", "of this node is valid for");
    has(&ran, "node", "ok", "the node runs");
    // The name is reserved, so no DNS has it.
    has(&ran, "dns", "fault", "localhost.example has no address");
    assert_eq!(ran.status.code(), Some(3));
    let ran = node.run(&["doctor"]);
    assert!(
        text(&ran.stdout).contains("\n       fix: "),
        "{}",
        text(&ran.stdout)
    );

    // For this file no node runs, and another program has the port.
    let other = node.file.with_file_name("other.toml");
    let file = std::fs::read_to_string(&node.file).expect("a file");
    std::fs::write(&other, file.replace("/tmp/holdfast-doctor", "none")).expect("written");
    let other = other.to_str().expect("a path");
    let ran = holdfast(&["doctor", "--json", "--config", other]);
    has(&ran, "port", "fault", "and the node does not run");
    has(&ran, "node", "warn", "does not run");
    std::fs::write(other, "name = 3").expect("written");
    let ran = holdfast(&["doctor", "--config", other]);
    assert_eq!(ran.status.code(), Some(3));
    assert!(text(&ran.stdout).starts_with("fault  file"));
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

#[test]
fn access_is_granted_used_and_revoked_and_the_audit_says_by_whom() {
    let node = Alone::start("access");
    let [ann, bob] = ["ann.pem", "bob.pem"].map(|name| {
        let file = node.file.with_file_name(name);
        file.to_str().expect("a path").to_owned()
    });
    let grant =
        |name, role, out: &str| node.run(&["access", "grant", name, "--role", role, "--out", out]);
    let ran = grant("ann", "viewer", &ann);
    says(&ran, 0, "ann has access as viewer until ");
    says(&ran, 0, "ann types: holdfast --node HOST:PORT --identity ");
    let mode = std::os::unix::fs::PermissionsExt::mode(
        &std::fs::metadata(&ann).expect("it is there").permissions(),
    );
    assert_eq!(mode & 0o777, 0o600, "only the owner can read it");
    says(
        &grant("ann", "viewer", &ann),
        1,
        "name a file that does not exist yet",
    );
    says(
        &grant("Bob", "viewer", &bob),
        2,
        "`Bob` is not a valid name",
    );
    assert!(!Path::new(&bob).exists(), "a refusal leaves no file");
    says(
        &grant("bob", "admin", &bob),
        0,
        "bob has access as admin until ",
    );

    let address = format!("127.0.0.1:{}", node.admin);
    let afar = |file: &str, arguments: &[&str]| {
        holdfast(&[arguments, &["--node", &address, "--identity", file]].concat())
    };
    says(&afar(&ann, &["status"]), 0, "Works.");
    let ran = afar(&ann, &["domain", "remove", "example.org"]);
    says(
        &ran,
        5,
        "ann has the role viewer, and this command needs the role operator",
    );
    says(&ran, 5, "fix: ask an admin for `holdfast access grant ann`");
    let ran = afar(&bob, &["access", "list", "--json"]);
    says(&ran, 0, "\"schema\":\"holdfast.access/v1\"");
    says(
        &ran,
        0,
        "\"name\":\"ann\",\"old_authority\":false,\"role\":\"viewer\"",
    );
    let ran = afar(&bob, &["access", "revoke", "ann", "--dry-run"]);
    says(&ran, 0, "ann would lose access. Nothing was changed.");
    says(&afar(&ann, &["status"]), 0, "Works.");
    let ran = afar(&bob, &["access", "revoke", "ann"]);
    says(&ran, 0, "The access of ann has ended.");
    says(&afar(&ann, &["status"]), 5, "ann has no access any more");
    says(
        &afar(&bob, &["access", "revoke", "ann"]),
        6,
        "See: holdfast access list",
    );

    let ran = node.run(&["audit"]);
    says(&ran, 0, "the cluster was founded");
    says(&ran, 0, "access granted to bob as admin, until 2");
    says(&ran, 0, "access of ann revoked");
    says(&ran, 0, "bob (admin)");
    says(&ran, 0, "via n1");
    // The user who runs this test.
    says(&ran, 0, "uid ");
    let ran = node.run(&["audit", "--by", "bob", "--json"]);
    says(&ran, 0, "access of ann revoked");
    assert!(
        !text(&ran.stdout).contains("founded"),
        "{}",
        text(&ran.stdout)
    );
}

#[test]
fn a_certificate_is_ordered_shown_with_its_error_and_no_longer_ordered() {
    let node = Alone::start("acme");
    let acme = |options: &[&str]| node.run(&[&["cluster", "acme"], options].concat());
    let using = |more: &[&str]| acme(&[&["use", "--agree", "--directory"], more].concat());
    says(&acme(&["show"]), 0, "The cluster orders no certificate.");
    says(&acme(&["stop"]), 6, "see `cluster acme show`");
    says(&using(&["http://ca.example"]), 2, "is not a directory");
    let directory = "https://localhost:1/dir";
    says(
        &using(&[directory, "--contact", "ops@example.org"]),
        2,
        "`ops@example.org` is not a contact, such as mailto:",
    );
    let ran = using(&[directory, "--ca-file", "/nonexistent.pem"]);
    says(&ran, 1, "fix: name a PEM file");
    let file = node.file.with_file_name("ca.pem");
    let begin = "-----BEGIN CERTIFICATE-----";
    for (content, exit, why) in [
        ("", 1, "the file has no certificate"),
        (begin, 2, "the authorities to trust cannot be read"),
    ] {
        std::fs::write(&file, content).expect("written");
        let ran = using(&[directory, "--ca-file", file.to_str().expect("a path")]);
        says(&ran, exit, why);
    }
    says(&using(&[directory, "--dry-run"]), 0, "Nothing was changed.");
    says(&acme(&["show"]), 0, "The cluster orders no certificate.");

    let ran = using(&[directory, "--contact", "mailto:ops@example.org"]);
    says(
        &ran,
        0,
        "The cluster orders a certificate for the names of all nodes at https://localhost:1/dir.",
    );
    says(
        &ran,
        0,
        "Each name must lead to a node that has [acme] listen on port 80",
    );
    let begun = std::time::Instant::now();
    // No server listens there.
    let ran = loop {
        let ran = acme(&["show"]);
        if text(&ran.stderr).contains("failed: ") {
            break ran;
        }
        assert!(begun.elapsed().as_secs() < 60, "{ran:?}");
        std::thread::sleep(std::time::Duration::from_millis(200));
    };
    says(&ran, 0, "after 1 failed order");
    says(&ran, 0, "https://localhost:1/dir: ");
    says(&ran, 0, "The old certificate stays in force.");
    let ran = acme(&["show", "--json"]);
    says(&ran, 0, "\"schema\":\"holdfast.cluster-acme/v1\"");
    says(&ran, 0, "\"certificate\":null");
    says(&ran, 0, "\"tries\":1");
    let ran = acme(&["new-key", "--after", "1h"]);
    says(&ran, 2, "announced at least 24 h before");
    let ran = acme(&["new-key", "--after", "3d"]);
    says(&ran, 0, ". TLSA 3 1 1 ");
    let records = text(&ran.stdout);
    let ran = acme(&["show"]);
    says(&ran, 0, "another key from");
    says(&ran, 0, &records);
    // The key that was announced stays, because its records may be published already.
    says(&acme(&["new-key", "--after", "2d"]), 0, &records);
    says(&acme(&["stop", "--dry-run"]), 0, "Nothing was changed.");
    let ran = acme(&["stop"]);
    says(
        &ran,
        0,
        "deleted the account and the certificate with its key.",
    );
    says(&ran, 0, "self-signed certificates from now on");
    let ran = node.run(&["audit"]);
    says(
        &ran,
        0,
        "certificates for SMTP are ordered at https://localhost:1/dir",
    );
    says(&ran, 0, "orders of certificates for SMTP stopped");
}

#[test]
fn the_authority_of_a_cluster_of_one_is_replaced_in_three_steps() {
    let node = Alone::start("rotate");
    let rotate = |options: &[&str]| node.run(&[&["cluster", "rotate-ca"], options].concat());
    says(
        &rotate(&["--finish"]),
        5,
        "no rotation of the certificate authority is under way",
    );
    says(&rotate(&["--dry-run"]), 0, "All nodes answer.");
    let ran = rotate(&[]);
    says(&ran, 0, "End it with: holdfast cluster rotate-ca --finish");
    says(&ran, 0, "Both certificate authorities are trusted.");
    says(
        &node.run(&["status"]),
        0,
        "every node has moved. End it with",
    );
    let ran = rotate(&["--finish", "--json"]);
    says(&ran, 0, "\"finished\":true");
    says(
        &ran,
        0,
        "Invitations from before the rotation are no longer valid.",
    );
    let ran = node.run(&["status", "--json"]);
    says(&ran, 0, "\"rotation\":null");
    says(&ran, 0, "\"certificate_ends_at\":\"2");
}

#[test]
fn a_package_gets_a_page_for_each_command_and_a_completion_for_each_shell() {
    let folder = folder("generate");
    let ran = holdfast(&["generate", folder.to_str().expect("a path")]);
    assert_eq!(ran.status.code(), Some(0), "{}", text(&ran.stderr));
    for file in [
        "man/holdfast.1",
        "man/holdfast-cluster-leave.1",
        "man/holdfast-doctor.1",
        "completions/holdfast.bash",
        "completions/holdfast.fish",
        "completions/_holdfast",
    ] {
        let page = std::fs::read_to_string(folder.join(file)).expect(file);
        assert!(page.contains("holdfast"), "{file}");
    }
}
