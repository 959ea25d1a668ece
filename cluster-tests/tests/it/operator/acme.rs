//! One certificate for all nodes, ordered by ACME from an authority that the test starts (Debian's `pebble`).

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, apart, free_port, wait_for};
use holdfast_cluster_tests::story::{Pebble, Zone, pass};
use serde_json::Value;

/// The validity of a certificate. It is renewed after forty minutes.
const LIFE: Duration = Duration::from_secs(3600);

const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn authority(zone: &Zone, http_port: u16, life: Duration) -> Pebble {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    Pebble::start(address, zone.address(), http_port, life)
}

/// A cluster whose only node answers challenges at this port. `portal` is the name in its `portal.url`.
fn one_node(http_port: u16, portal: Option<&str>) -> Sandbox {
    let primary = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let mut sandbox = Sandbox::start(1, "example.test", primary);
    let file = sandbox.node("n1").config.clone();
    let mut text = fs::read_to_string(&file).expect("its file");
    if let Some(name) = portal {
        let url = text.lines().find(|it| it.starts_with("url = "));
        text = text.replace(
            url.expect("portal.url"),
            &format!("url = \"https://{name}\""),
        );
    }
    let text = format!("{text}\n[acme]\nlisten = \"127.0.1.1:{http_port}\"\n");
    fs::write(&file, text).expect("written");
    sandbox.kill("n1");
    sandbox.restart("n1");
    sandbox.wait_until_healthy();
    sandbox
}

/// The output of an openssl command.
fn openssl(arguments: &[&str], input: &str) -> String {
    use std::io::Write as _;
    let mut running = Command::new("openssl")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("openssl");
    // openssl may not read all of the input.
    drop(
        running
            .stdin
            .take()
            .map(|mut pipe| pipe.write_all(input.as_bytes())),
    );
    let ran = running.wait_with_output().expect("openssl");
    String::from_utf8_lossy(&ran.stdout).into_owned()
}

/// The certificate that a node shows after STARTTLS. PEM.
fn shown(at: SocketAddr) -> String {
    let to = at.to_string();
    let reported = openssl(&["s_client", "-starttls", "smtp", "-connect", &to], "");
    let end = "-----END CERTIFICATE-----";
    let begin = reported.find("-----BEGIN CERTIFICATE-----").unwrap_or(0);
    let length = reported[begin..].find(end).map_or(0, |at| at + end.len());
    reported[begin..begin + length].to_owned()
}

fn names_in(certificate: &str) -> String {
    openssl(
        &["x509", "-noout", "-issuer", "-ext", "subjectAltName"],
        certificate,
    )
}

/// The public key of a certificate, as the data of a TLSA record 3 1 1.
fn key_of(certificate: &str, folder: &Path) -> String {
    let file = folder.join("key.der").to_str().expect("a path").to_owned();
    let key = openssl(&["x509", "-noout", "-pubkey"], certificate);
    openssl(&["pkey", "-pubin", "-outform", "DER", "-out", &file], &key);
    let hash = openssl(&["dgst", "-sha256", "-r", &file], "");
    hash.split(' ').next().unwrap_or_default().to_owned()
}

/// The certificate of all these nodes, once it is the same, from pebble, and not `before`.
fn shared(sandbox: &Sandbox, nodes: &[String], before: &str) -> String {
    wait_for("one certificate of pebble's at every node", || {
        let mut all: Vec<_> = nodes
            .iter()
            .map(|node| shown(sandbox.node(node).smtp))
            .collect();
        all.dedup();
        let [one] = &all[..] else {
            return None;
        };
        let is_new = names_in(one).contains("Pebble") && one != before;
        is_new.then(|| one.clone())
    })
}

fn show(sandbox: &Sandbox, node: &str) -> Value {
    sandbox.must(node, &["cluster", "acme", "show"])
}

/// Sets the machine to which each node's name leads.
fn lead(zone: &Zone, machine: impl Fn(usize) -> usize) {
    let lines = (1..=NODES.len()).map(|number| {
        let machine = machine(number);
        format!("n{number}.holdfast.test. A 127.0.1.{machine}\n")
    });
    zone.says(&lines.collect::<String>());
}

#[test]
#[ignore = "needs ops/test"]
fn one_certificate_is_ordered_for_all_nodes_and_any_of_them_answers_the_authority() {
    apart(|| {
        let primary = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let zone = Zone::new(Duration::ZERO);
        lead(&zone, |number| number);
        let mut sandbox = Sandbox::start(3, "example.test", primary);
        let http_port = free_port();
        for (number, node) in (1..).zip(NODES) {
            let file = sandbox.node(node).config.clone();
            let text = fs::read_to_string(&file).expect("its file");
            let acme = format!("{text}\n[acme]\nlisten = \"127.0.1.{number}:{http_port}\"\n");
            fs::write(&file, acme).expect("written");
            sandbox.kill(node);
            sandbox.restart(node);
            sandbox.wait_until_healthy();
        }
        let folder = sandbox.folder().expect("a folder").to_owned();
        let pebble = authority(&zone, http_port, LIFE);

        let before = shown(sandbox.node("n1").smtp);
        assert!(!names_in(&before).contains("Pebble"));
        assert_eq!(show(&sandbox, "n1")["directory"], Value::Null);
        let order = |sandbox: &Sandbox, node: &str, directory: &str| {
            let contact = "mailto:ops@example.test";
            let command = ["cluster", "acme", "use", "--directory", directory];
            let options = [
                "--contact",
                contact,
                "--agree",
                "--ca-file",
                &pebble.authority,
            ];
            sandbox.must(node, &[&command[..], &options].concat());
        };
        order(&sandbox, "n2", &pebble.directory("localhost"));
        let first = shared(&sandbox, &sandbox.names(), &before);
        let names = names_in(&first);
        for node in NODES {
            assert!(
                names.contains(&format!("DNS:{node}.holdfast.test")),
                "{names}"
            );
            let reported = show(&sandbox, node);
            assert_eq!(reported["tries"], 0, "{reported}");
            assert_eq!(
                reported["certificate"]["names"].as_array().map(Vec::len),
                Some(3)
            );
            assert!(
                reported["due_at"].as_str() > reported["certificate"]["issued_at"].as_str(),
                "{reported}"
            );
        }

        // The certificate is renewed only when its time has come.
        pass(&sandbox, "30m");
        sandbox.settle();
        assert_eq!(shown(sandbox.node("n1").smtp), first);
        pass(&sandbox, "15m");
        let renewed = shared(&sandbox, &sandbox.names(), &first);
        // The renewed certificate has the same key, so that TLSA records stay valid.
        let key = key_of(&renewed, &folder);
        assert_eq!(key, key_of(&first, &folder));
        let reported = show(&sandbox, "n3");
        let record = format!("_25._tcp.n1.holdfast.test. TLSA 3 1 1 {key}");
        assert_eq!(reported["tlsa"][0], record, "{reported}");

        // Another key is announced a day before it is used.
        let command = ["cluster", "acme", "new-key", "--after", "1d"];
        let next = sandbox.must("n2", &command)["tlsa"][0].clone();
        let announced = show(&sandbox, "n2")["next_key"]["tlsa"][0].clone();
        assert_eq!(announced, next);
        pass(&sandbox, "45m");
        let renewed = shared(&sandbox, &sandbox.names(), &renewed);
        assert_eq!(key_of(&renewed, &folder), key);
        pass(&sandbox, "1d");
        let first = shared(&sandbox, &sandbox.names(), &renewed);
        let key = key_of(&first, &folder);
        assert_eq!(next, format!("_25._tcp.n1.holdfast.test. TLSA 3 1 1 {key}"));
        assert_eq!(show(&sandbox, "n3")["next_key"], Value::Null);

        // Without its leader, the cluster still shows the certificate.
        let leader = sandbox.leader().expect("a leader");
        sandbox.kill(&leader);
        let alive = sandbox.alive();
        let other = wait_for("another leader", || {
            sandbox.leader().filter(|found| *found != leader)
        });
        for node in &alive {
            assert_eq!(show(&sandbox, node)["has_account"], true);
            assert_eq!(shown(sandbox.node(node).smtp), first);
        }

        // Another node can start a new order. A name that leads to no machine is reported, and the old certificate
        // stays.
        order(&sandbox, &other, &pebble.directory("127.0.0.1"));
        let failed = wait_for("an order that fails", || {
            let reported = show(&sandbox, &other);
            reported["why"].as_str().map(str::to_owned)
        });
        assert!(
            failed.contains(&format!("{leader}.holdfast.test")),
            "{failed}"
        );
        assert!(
            !failed.contains(&format!("{other}.holdfast.test")),
            "{failed}"
        );
        assert_eq!(shown(sandbox.node(&other).smtp), first);

        // The name leads to another node, which also knows the answer to the challenge.
        let dead = NODES.iter().position(|node| **node == leader).expect("it") + 1;
        let living = dead % NODES.len() + 1;
        lead(&zone, |number| if number == dead { living } else { number });
        order(&sandbox, &alive[0], &pebble.directory("127.0.0.1"));
        let second = shared(&sandbox, &alive, &first);
        assert_eq!(show(&sandbox, &other)["why"], Value::Null);

        // A node that was away learns of the order. After a stop, all nodes forget it.
        sandbox.restart(&leader);
        assert_eq!(shared(&sandbox, &sandbox.names(), &first), second);
        sandbox.must(&other, &["cluster", "acme", "stop"]);
        wait_for("certificates of their own", || {
            let all = NODES.map(|node| shown(sandbox.node(node).smtp));
            let none = all.iter().all(|one| !one.is_empty() && *one != second);
            none.then_some(())
        });
    });
}

#[test]
#[ignore = "needs ops/test"]
fn the_name_of_the_portal_is_in_the_certificate_and_never_costs_the_nodes_theirs() {
    apart(|| {
        const PORTAL: &str = "portal.holdfast.test";
        const WITHOUT: &str = "n1.holdfast.test. A 127.0.1.1\n";
        let zone = Zone::new(Duration::ZERO);
        zone.says(WITHOUT);
        let http_port = free_port();
        let sandbox = one_node(http_port, Some(PORTAL));
        let pebble = authority(&zone, http_port, Duration::from_secs(8 * 86_400));
        let order = |host: &str| {
            let directory = pebble.directory(host);
            let command = ["cluster", "acme", "use", "--directory", &directory];
            let options = ["--agree", "--ca-file", &pebble.authority];
            sandbox.must("n1", &[&command[..], &options].concat());
        };
        let blames_portal = |field: &str| {
            let reported = wait_for(field, || {
                Some(show(&sandbox, "n1")).filter(|it| it[field].is_string())
            });
            assert!(reported[field].to_string().contains(PORTAL), "{reported}");
            reported["certificate"].clone()
        };
        let only_node = serde_json::json!(["n1.holdfast.test"]);

        // The name has no address yet. A second attempt orders no duplicate.
        order("localhost");
        let first = blames_portal("left_out");
        assert_eq!(first["names"], only_node);
        order("localhost");
        assert_eq!(blames_portal("left_out"), first);

        // The cluster adds the name by itself.
        zone.says(&format!("{WITHOUT}{PORTAL}. A 127.0.1.1\n"));
        pass(&sandbox, "15m");
        wait_for("the portal's name", || {
            let names = names_in(&shown(sandbox.node("n1").smtp));
            names.contains(PORTAL).then_some(())
        });
        let whole = show(&sandbox, "n1");
        assert_eq!(whole["left_out"], Value::Null);

        // Another directory checks all names again. The name is in use, so it stays until the last week.
        zone.says(WITHOUT);
        order("127.0.0.1");
        assert_eq!(blames_portal("why"), whole["certificate"]);
        pass(&sandbox, "25h");
        assert_eq!(blames_portal("left_out")["names"], only_node);
        assert_eq!(show(&sandbox, "n1")["tlsa"], whole["tlsa"]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn the_name_of_an_old_backup_is_in_the_certificate_once_it_leads_to_a_node() {
    apart(|| {
        const OLD: &str = "backup.old.test";
        const WITHOUT: &str = "n1.holdfast.test. A 127.0.1.1\n";
        let zone = Zone::new(Duration::ZERO);
        zone.says(WITHOUT);
        let http_port = free_port();
        let sandbox = one_node(http_port, None);
        let pebble = authority(&zone, http_port, LIFE);
        let directory = pebble.directory("localhost");
        let order = |names: &[&str]| {
            let command = ["cluster", "acme", "use", "--directory", &directory];
            let options = ["--agree", "--ca-file", &pebble.authority];
            sandbox.ask("n1", &[&command[..], &options, names].concat())
        };
        let wait_for_names = |has_old: bool| {
            wait_for("the certificate", || {
                let names = names_in(&shown(sandbox.node("n1").smtp));
                (names.contains("Pebble") && names.contains(OLD) == has_old).then_some(())
            });
        };
        for wrong in ["*.old.test", "192.0.2.1", "backup", "a b.test"] {
            assert!(!order(&["--mx-name", wrong]).status.success(), "{wrong}");
        }

        // The node gets its certificate, although the name does not lead to it yet.
        assert!(order(&["--mx-name", "Backup.Old.Test."]).status.success());
        wait_for_names(false);
        let reason = wait_for("the reason", || {
            show(&sandbox, "n1")["left_out"].as_str().map(str::to_owned)
        });
        assert!(reason.contains(OLD), "{reason}");

        // The command without the option keeps the name, and orders at once.
        zone.says(&format!("{WITHOUT}{OLD}. A 127.0.1.1\n"));
        assert!(order(&[]).status.success());
        wait_for_names(true);
        let tlsa = show(&sandbox, "n1")["tlsa"].to_string();
        assert!(tlsa.contains(&format!("_25._tcp.{OLD}. TLSA")), "{tlsa}");

        assert!(order(&["--mx-name", "none"]).status.success());
        wait_for_names(false);
    });
}
