//! The operator gives the nodes other names and addresses. Then the name servers of the zone with these names fail.
//! Customers see the new names, the nodes find each other, and no mail loops between them.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Zone, send};

use crate::{BOB, DOMAIN, JOE, apart, queued, subjects, wait_until_queued};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The operator's zone.
const OURS: &str = "mx.n1.test. A 127.0.0.9\nmx.n2.test. A 127.0.0.9\nmx.n3.test. A 127.0.0.9\n";
/// The zone while its name servers are down. The missing AAAA records are still cached.
const AWAY: &str = "mx.n1.test. A SERVFAIL\nmx.n2.test. A SERVFAIL\nmx.n3.test. A SERVFAIL\n";

/// The name of the customer's server.
const THEIRS: &str = "mail.example.test. A 127.0.0.25\n";
/// A mistake in the customer's zone: the name leads to the nodes.
const WRONG_RECORD: &str = "mail.example.test. A 127.0.0.9\n";

#[test]
#[ignore = "needs ops/test"]
fn nodes_that_are_renamed_and_moved_stay_one_cluster_that_takes_itself_for_no_customer() {
    apart(|| {
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(&format!("{OURS}{THEIRS}"));
        let dns = zone.address().to_string();
        let nowhere = "127.0.0.25:2600".parse().expect("an address");
        let mut sandbox = Sandbox::start_with(3, DOMAIN, nowhere, &["--dns", &dns]);
        for name in NODES {
            rename(&mut sandbox, name);
            wait_for("the change, in its log", || {
                let recorded = "the cluster has this node's new cluster.address";
                sandbox.log(name).contains(recorded).then_some(())
            });
        }
        // Each node knows the new names and addresses of all nodes.
        wait_for("the new names everywhere", || {
            let known = NODES.map(|name| names(&sandbox, name));
            let expected = NODES.map(|name| format!("mx.{name}.test"));
            known.iter().all(|known| *known == expected).then_some(())
        });
        sandbox.wait_until_healthy();
        let lines = sandbox.must("n2", &["domain", "dns", DOMAIN]).to_string();
        assert!(lines.contains("mx.n1.test."), "{lines}");
        assert!(!lines.contains("holdfast.test"), "{lines}");

        // The customer's server uses the same port as a node, on another machine.
        let port = sandbox.node("n1").smtp.port();
        let mut mailbox = Mailbox::at(SocketAddr::from(([127, 0, 0, 25], port)));
        let primary = format!("mail.{DOMAIN}:{port}");
        let allow = ["domain", "route", DOMAIN, "--private-addresses", "allow"];
        sandbox.must("n1", &allow);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--primary", &primary]);
        let give = |sandbox: &Sandbox, subject: &str| {
            let to = SocketAddr::from(([127, 0, 0, 9], sandbox.node("n2").smtp.port()));
            assert_eq!(send(to, BOB, JOE, subject).code, 250);
        };
        give(&sandbox, "one");

        // The caches of the nodes expire while the name servers are down.
        zone.says(&format!("{AWAY}{WRONG_RECORD}"));
        for name in NODES {
            sandbox.kill(name);
            sandbox.restart(name);
            sandbox.wait_until_healthy();
        }
        give(&sandbox, "two");
        wait_for("that it is one of ours", || {
            let shown = sandbox.must("n3", &["domain", "show", DOMAIN]).to_string();
            shown.contains("is a node of this cluster").then_some(())
        });
        sandbox.settle();
        assert_eq!(queued(&sandbox, "n1"), 2);

        zone.says(&format!("{AWAY}{THEIRS}"));
        mailbox.come_up();
        let received = mailbox.wait_for(2);
        assert_eq!(subjects(&received), ["one", "two"]);
        for mail in &received {
            // One node accepted the message, and passed it to no other.
            let taken = mail
                .text
                .lines()
                .filter(|line| line.starts_with("Received:"));
            assert_eq!(taken.count(), 1, "{}", mail.text);
        }
        wait_until_queued(&sandbox, "n1", 0);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn two_moved_nodes_find_each_other_also_after_one_has_moved_back() {
    apart(|| {
        let nowhere = "127.0.0.25:2600".parse().expect("an address");
        let mut sandbox = Sandbox::start(3, DOMAIN, nowhere);
        let all_reach_all = |sandbox: &Sandbox| {
            for name in NODES {
                wait_for("an answer from each node", || {
                    (sandbox.status_of(name)?["healthy"] == true).then_some(())
                });
            }
        };
        let config = sandbox.node("n2").config.clone();
        let before = fs::read(&config).expect("a configuration");
        rename(&mut sandbox, "n2");
        rename(&mut sandbox, "n3");
        all_reach_all(&sandbox);

        fs::write(&config, before).expect("a configuration");
        sandbox.terminate("n2");
        sandbox.restart("n2");
        all_reach_all(&sandbox);
    });
}

/// Only the name servers of the configuration know the names under which the nodes reach each other.
#[test]
#[ignore = "needs ops/test"]
fn nodes_find_each_other_by_their_own_name_servers_and_also_while_these_are_down() {
    apart(|| {
        let zone = Zone::new(Duration::from_secs(1));
        let records = |data| {
            NODES
                .map(|name| format!("{name}.inside.test. A {data}\n"))
                .concat()
        };
        zone.says(&records("127.0.0.1"));
        let dns = zone.address().to_string();
        let nowhere = "127.0.0.25:2600".parse().expect("an address");
        let mut sandbox = Sandbox::start_with(3, DOMAIN, nowhere, &["--dns", &dns]);
        for name in NODES {
            let node = sandbox.node(name).clone();
            let text = fs::read_to_string(&node.config).expect("a configuration");
            let old = format!("\naddress = \"{}\"", node.cluster);
            let new = format!("\naddress = \"{name}.inside.test:{}\"", node.cluster.port());
            assert!(text.contains(&old), "{text}");
            fs::write(&node.config, text.replace(&old, &new)).expect("a configuration");
            sandbox.terminate(name);
            sandbox.restart(name);
            sandbox.wait_until_healthy();
        }
        // Whether n1 knows all nodes by name, and gets an answer from each.
        let reaches_all = |sandbox: &Sandbox| {
            let status = sandbox.status_of("n1")?;
            let mut nodes = status["nodes"].as_array()?.iter();
            let by_name = status.to_string().matches(".inside.test:").count();
            (by_name >= NODES.len() && nodes.all(|node| node["reachable"] == true)).then_some(())
        };
        wait_for("all nodes by name", || reaches_all(&sandbox));

        zone.says(&records("SERVFAIL"));
        sandbox.kill("n2");
        sandbox.restart("n2");
        wait_for("a new connection to n2", || reaches_all(&sandbox));
    });
}

/// Gives a node another SMTP name and address, and another address for the other nodes. They count after its next
/// start.
fn rename(sandbox: &mut Sandbox, name: &str) {
    let node = sandbox.node(name).clone();
    let (smtp, cluster) = (node.smtp.to_string(), node.cluster.to_string());
    let moved = |address: &SocketAddr, host: &str| format!("{host}:{}", address.port());
    let text = fs::read_to_string(&node.config).expect("a configuration");
    let text = text
        .replace(
            &format!("public_address = \"{smtp}\""),
            &format!(
                "public_address = \"{}\"",
                moved(&node.smtp, &format!("mx.{name}.test"))
            ),
        )
        .replace(&smtp, &moved(&node.smtp, "127.0.0.9"))
        .replace(&cluster, &moved(&node.cluster, "127.0.0.10"))
        .replace(&format!("{name}.holdfast.test"), &format!("mx.{name}.test"));
    fs::write(&node.config, text).expect("a configuration");
    sandbox.terminate(name);
    sandbox.restart(name);
    sandbox.wait_until_healthy();
}

/// The names of the nodes in order, as one node reports them.
fn names(sandbox: &Sandbox, node: &str) -> Vec<String> {
    let status = sandbox.status_of(node).unwrap_or_default();
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    let names = nodes.iter().map(|it| it["smtp_name"].as_str());
    names
        .map(|name| name.unwrap_or_default().to_owned())
        .collect()
}
