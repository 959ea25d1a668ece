//! What was good when the cluster went live goes bad later, and the daily check notices it.

use std::net::SocketAddr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Zone, pass};
use serde_json::Value;

use crate::{JOE, apart};

/// The verdicts of `doctor --cluster` about port 25, the relay and the postmaster, each for all nodes.
fn verdicts(sandbox: &Sandbox, options: &[&str]) -> [String; 3] {
    let ran = sandbox.ask("n1", &[&["doctor", "--cluster"], options].concat());
    let report: Value = serde_json::from_slice(&ran.stdout).expect("a report");
    ["port-25", "relay", "postmaster"].map(|subject| {
        let all = report["findings"].as_array().expect("findings").iter();
        let about = all.filter(|it| it["subject"] == subject);
        let mut verdicts = Vec::from_iter(about.filter_map(|it| it["verdict"].as_str()));
        verdicts.sort_unstable();
        verdicts.dedup();
        verdicts.join(" ")
    })
}

#[test]
#[ignore = "needs ops/test"]
fn the_daily_check_finds_what_has_gone_bad_and_sends_no_mail() {
    apart(|| {
        let mut primary = Mailbox::at(SocketAddr::from(([127, 0, 0, 25], 25)));
        let mut relay = Mailbox::new();
        primary.come_up();
        relay.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        let [dns, via] = [zone.address(), relay.address()].map(|it| it.to_string());
        let options = ["--dns", &dns, "--relay", &via];
        // The nodes' names are in this domain, so it has their postmaster.
        let mut sandbox = Sandbox::start_with(3, "holdfast.test", primary.address(), &options);
        // With a relay and a private primary, the nodes need no outgoing port 25. A primary by MX records would.
        assert_eq!(verdicts(&sandbox, &[]), ["good"; 3]);
        sandbox.must("n1", &["domain", "add", "other.test", "--primary", "mx"]);
        assert_eq!(verdicts(&sandbox, &[]), ["not_tried", "good", "good"]);
        let named = ["--server", "127.0.0.25"];
        assert_eq!(verdicts(&sandbox, &named), ["good"; 3]);

        relay.go_away();
        primary.has_only(&[JOE]);
        pass(&sandbox, "25h");
        for node in sandbox.names() {
            for text in ["n2 cannot connect to its relay", "its server refuses"] {
                sandbox.wait_until_it_says(&node, "events", &["not_ready", "\"good\":true", text]);
            }
        }

        // The remark about a silent node stays, because that node has not tried again.
        relay.come_up();
        let follower = if sandbox.leader().as_deref() == Some("n2") {
            "n3"
        } else {
            "n2"
        };
        sandbox.kill(follower);
        let expected = ["good not_tried", "good not_tried", "fault not_tried"];
        assert_eq!(verdicts(&sandbox, &named), expected);
        let remarks = || {
            let events = String::from_utf8(sandbox.ask("n1", &["events"]).stdout).expect("text");
            let mut nodes = sandbox.names();
            nodes.retain(|node| events.contains(&format!("{node} cannot connect to its relay")));
            nodes
        };
        assert_eq!(
            remarks(),
            sandbox.names(),
            "a person's check changes nothing"
        );
        pass(&sandbox, "25h");
        wait_for("the daily check", || {
            (remarks() == [follower]).then_some(())
        });
        assert!(primary.received().is_empty() && relay.received().is_empty());
    });
}
