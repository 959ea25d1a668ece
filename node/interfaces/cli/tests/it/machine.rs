//! A node on its machine: the configuration file, the sockets from systemd, and `holdfast doctor`.

use std::process::{Command, Output};

use crate::alone::{Alone, folder, free_port, holdfast, says, serve, text};
use crate::sessions::no_names;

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
fn setup_founds_no_cluster_with_a_node_that_runs_with_an_older_file() {
    let dns = format!("[dns]\nservers = \"{}\"\n", no_names());
    let mut node = Alone::begin("setup", &dns);
    let file = std::fs::read_to_string(&node.file).expect("its file");
    std::fs::write(&node.file, file.replace("localhost.", "mx1.")).expect("written");
    let setup = ["setup", "mx1.example"];
    says(&node.run(&setup), 5, "stop the node, and start it again");

    node.kill();
    node.node = serve(&node.file, &node.socket, "smtp");
    node.wait_until_it_answers();
    says(&node.run(&setup), 0, "holdfast setup mx3.example");
    // A member may reload its file.
    std::fs::write(&node.file, file.replace("localhost.", "mx1.")).expect("written");
    says(&node.run(&setup), 0, "holdfast setup mx3.example");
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
        reported.contains("\nwarning: senders do not connect to 10.0.0.1:25"),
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
    has(&doctor(), "postmaster", "warn", "is deferred: 454");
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
    says(&ran, 3, "holdfast doctor --cluster");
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
fn an_operator_checks_the_cluster_from_another_machine_and_a_viewer_may_not() {
    let dns = format!("[dns]\nservers = \"{}\"\n", no_names());
    let node = Alone::begin("readiness", &dns);
    says(&node.run(&["cluster", "init"]), 0, "created");
    let path = |name: &str| node.folder().join(name).display().to_string();
    for role in ["viewer", "operator"] {
        let ran = node.run(&[
            "access",
            "grant",
            role,
            "--role",
            role,
            "--out",
            &path(role),
        ]);
        says(&ran, 0, "has access");
    }
    let address = format!("127.0.0.1:{}", node.admin);
    let doctor = |role: &str| {
        let remote = ["--node", &address, "--identity", &path(role)];
        holdfast(&[&["doctor", "--cluster", "--json"][..], &remote].concat())
    };
    says(&doctor("viewer"), 5, "needs the role operator");
    let backup = || {
        let ran = doctor("operator");
        says(&ran, 3, "holdfast.doctor-cluster/v1");
        let json: serde_json::Value = serde_json::from_slice(&ran.stdout).expect("JSON");
        let findings = json["findings"].as_array().expect("a list");
        let finding = findings.iter().find(|it| it["subject"] == "backup");
        finding.expect("a line")["verdict"].clone()
    };

    // A backup counts only when it is stored.
    let full = std::fs::File::options().write(true).open("/dev/full");
    let lost = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["snapshot", "save", "-", "--config", &path("n1.toml")])
        .stdout(full.expect("a full device"))
        .output();
    says(&lost.expect("it runs"), 1, "could not be written");
    assert_eq!(backup(), "advice");
    says(
        &node.run(&["snapshot", "save", &path("backup")]),
        0,
        "complete",
    );
    assert_eq!(backup(), "good");
}
