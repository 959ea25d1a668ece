//! A node's name stands in customers' zones for longer than the node lives.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Zone, send};
use serde_json::Value;

use crate::{BOB, DOMAIN, JOE, apart, subjects};

const HOSTS: &str = "n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 127.0.0.33
mail.example.test. A 127.0.0.25
";

/// What a command prints, as data and for people.
fn said(sandbox: &Sandbox, command: &[&str]) -> String {
    let ran = sandbox.ask("n1", command);
    String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()
}

fn records(sandbox: &Sandbox) -> Vec<String> {
    let lines = sandbox.must("n1", &["domain", "dns", DOMAIN]);
    let records = lines["records"].as_array().expect("records").iter();
    records.filter_map(Value::as_str).map(Into::into).collect()
}

#[test]
#[ignore = "needs ops/test"]
fn the_operator_learns_who_depends_on_a_name_and_the_next_owner_of_its_address_gets_no_mail() {
    apart(|| {
        let mut primary = Mailbox::at(SocketAddr::from(([127, 0, 0, 25], 25)));
        let mut stranger = Mailbox::at(SocketAddr::from(([127, 0, 0, 33], 25)));
        let zone = Zone::new(Duration::from_secs(1));
        let theirs = format!("{HOSTS}example.test. MX 50 mail.example.test.\n");
        zone.says(&theirs);
        let dns = zone.address().to_string();
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &["--dns", &dns]);
        let private = ["domain", "route", DOMAIN, "--private-addresses", "allow"];
        sandbox.must("n1", &private);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--primary", "mx"]);
        wait_for("lines behind the customer's server", || {
            (records(&sandbox)[0] == "example.test. MX 60 n1.holdfast.test.").then_some(())
        });

        // The zone has the name of an old backup MX, which leads to two nodes, and then to all.
        let old = format!(
            "{theirs}example.test. MX 70 old.test.\nold.test. A 192.0.2.1\nold.test. A 192.0.2.2\n"
        );
        zone.says(&old);
        let advised = |hosts: &[&str]| {
            let lines = Vec::from_iter(hosts.iter().map(|it| format!("example.test. MX 70 {it}.")));
            wait_for("lines with the old name", || {
                (records(&sandbox) == lines).then_some(())
            });
        };
        advised(&["n3.holdfast.test", "old.test"]);
        zone.says(&format!("{old}old.test. A 127.0.0.33\n"));
        advised(&["old.test"]);
        let found = said(&sandbox, &["domain", "check", DOMAIN]);
        assert!(found.contains("3 of our 3 nodes come after"), "{found}");
        assert!(!found.contains("and should list"), "{found}");
        let drain = said(&sandbox, &["node", "drain", "n2", "--dry-run"]);
        assert!(drain.contains("of 1 domain lead to n2"), "{drain}");
        assert!(!drain.contains("no node accepts mail"), "{drain}");

        // The customer names one node, and that one is lost.
        zone.says(&format!("{theirs}example.test. MX 70 n3.holdfast.test."));
        let one = said(&sandbox, &["domain", "dns", DOMAIN, "--hosts", "1"]);
        assert!(one.contains("MX 70 n3.holdfast.test."), "{one}");
        sandbox.kill("n3");
        let check = ["domain", "check", DOMAIN];
        let found = said(&sandbox, &check);
        assert!(
            found.contains("n3.holdfast.test cannot accept mail"),
            "{found}"
        );
        assert!(found.contains("n3.holdfast.test is down"), "{found}");
        let reported = said(&sandbox, &["cluster", "leave", "n3", "--dry-run"]);
        assert!(
            reported.contains("no node accepts mail for 1 domain: example.test"),
            "{reported}"
        );
        wait_for("the removal", || {
            let left = sandbox.ask("n1", &["cluster", "leave", "n3", "--yes"]);
            left.status.success().then_some(())
        });

        // Its address is rented out again, while the primary is down.
        stranger.come_up();
        wait_for("250", || {
            (send(sandbox.node("n1").smtp, BOB, JOE, "private").code == 250).then_some(())
        });
        wait_for("an attempt that finds no server", || {
            let logs = sandbox.log("n1") + &sandbox.log("n2");
            let is_tried = logs.contains("the primary is down; mail stays queued");
            (is_tried || !stranger.received().is_empty()).then_some(())
        });
        // The customer's own record goes, so the former name is the best MX host. The mail waits, and the domain says why.
        zone.says(&format!("{HOSTS}example.test. MX 70 n3.holdfast.test."));
        wait_for("the reason", || {
            let shown = said(&sandbox, &["domain", "show", DOMAIN]);
            shown
                .contains("n3.holdfast.test, was a node of ours")
                .then_some(())
        });
        assert!(stranger.received().is_empty());
        zone.says(&format!("{theirs}example.test. MX 70 n3.holdfast.test."));
        primary.come_up();
        assert_eq!(subjects(&primary.wait_for(1)), ["private"]);
        let found = said(&sandbox, &check);
        assert!(
            found.contains("n3.holdfast.test is no longer a node of ours"),
            "{found}"
        );

        // The customer takes the new lines, and has the nodes come first.
        let first = ["--primary", "mail.example.test", "--first-mx", "yes"];
        sandbox.must("n1", &[&["domain", "set", DOMAIN], &first[..]].concat());
        let lines = wait_for("lines without the customer's server", || {
            Some(records(&sandbox)).filter(|lines| lines[0].contains("MX 10 n1"))
        });
        zone.says(&format!("{HOSTS}{}", lines.join("\n")));
        let found = sandbox.must("n1", &check).to_string();
        assert!(found.contains("2 of our 2 nodes are first"), "{found}");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--while-up", "defer"]);
        // A first MX has no host to send anybody to.
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "first").code, 250);
    });
}
