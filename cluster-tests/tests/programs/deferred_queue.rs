//! A Postfix backup MX is replaced while it holds mail, in the steps of `ops/manual/moving-from-postfix.md`.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use holdfast_cluster_tests::harness::{
    Sandbox, have_address, in_its_own_world, node_binary, wait_for, wait_for_many,
};
use holdfast_cluster_tests::story::{Mailbox, Postfix, Received, need_programs};
use serde_json::Value;

use crate::{BOB, DOMAIN, configure};

const MESSAGES: usize = 1_000;

/// The primary. It is on another machine than Postfix, as far as Postfix can tell.
const PRIMARY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25)), 2525);

/// A domain that only Postfix knows at first.
const SHOP: &str = "shop.test";

/// The value of a field that has one line.
fn field<'a>(mail: &'a Received, name: &str) -> &'a str {
    let mut lines = mail.text.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_default()
}

/// The id that the first node gave the message. It is in the node's `Received` field, which is the first one.
fn id(mail: &Received) -> &str {
    let (_, behind) = mail.text.split_once(" id ").expect("a Received field");
    behind.split([';', '\r', ' ']).next().expect("an id")
}

/// The ids of the queued messages in the order of their acceptance.
fn queued(sandbox: &Sandbox) -> Vec<String> {
    let listed = sandbox.ask("n1", &["mail", "list", "--domain", SHOP]);
    let listed = String::from_utf8(listed.stdout).expect("text");
    let id = |line: &str| {
        let message: Value = serde_json::from_str(line).expect("a message");
        message["id"].as_str().expect("an id").to_owned()
    };
    listed.lines().map(id).collect()
}

#[test]
#[ignore = "needs root"]
fn the_deferred_queue_of_a_postfix_reaches_the_primary_once_and_in_order() {
    in_its_own_world(|| {
        need_programs(&["postfix", "smtp-source"]);
        have_address(PRIMARY.ip());
        let mut primary = Mailbox::at(PRIMARY);
        let postfix = Postfix::new(&format!(
            "relay_domains = {SHOP}\n\
             parent_domain_matches_subdomains =\n\
             transport_maps = hash:$config_directory/transport"
        ));
        let leads_to = |server: &str| {
            postfix.write_table("transport", &format!("{SHOP} smtp:{server}\n"));
        };
        let address = primary.address();
        leads_to(&format!("[{}]:{}", address.ip(), address.port()));
        postfix.start();

        let sent = Command::new("smtp-source")
            .args(["-d", "-m", &MESSAGES.to_string()])
            .args(["-f", BOB, "-t", &format!("joe@{SHOP}")])
            .arg(postfix.address().to_string())
            .output()
            .expect("smtp-source");
        assert!(sent.status.success(), "{sent:?}");
        let logged = |words: &str| postfix.log().matches(words).count();
        wait_for_many(MESSAGES, "deferred", || logged("status=deferred"));

        let sandbox = Sandbox::start(3, DOMAIN, Mailbox::new().address());
        // Over several connections, messages overtake each other.
        configure(&sandbox, |text| {
            format!("{text}\n[courier]\nconnections_max = 1\n")
        });
        let found = Command::new(node_binary())
            .args(["domain", "from-postfix"])
            .arg(postfix.etc())
            .output()
            .expect("the holdfast binary runs");
        assert!(found.status.success(), "{found:?}");
        let file = sandbox.folder().expect("a folder").join("domains.toml");
        fs::write(&file, found.stdout).expect("a file");
        let file = file.to_str().expect("a path");
        sandbox.must("n1", &["domain", "apply", file]);

        let node = sandbox.node("n2").smtp;
        leads_to(&format!("[{}]:{}", node.ip(), node.port()));
        postfix.command("postfix", &["reload"]);
        postfix.command("postqueue", &["-f"]);
        wait_for_many(MESSAGES, "handed over", || logged("status=sent"));
        wait_for("an empty queue", || {
            let left = postfix.command("postqueue", &["-p"]);
            left.contains("Mail queue is empty").then_some(())
        });
        let accepted = wait_for("all messages at this node", || {
            let accepted = queued(&sandbox);
            (accepted.len() == MESSAGES).then_some(accepted)
        });

        primary.come_up();
        wait_for_many(MESSAGES, "delivered", || primary.received().len());
        let arrived = primary.received();
        let ids: Vec<&str> = arrived.iter().map(id).collect();
        assert_eq!(ids, accepted, "the order of their acceptance");
        let each: BTreeSet<&str> = arrived.iter().map(|it| field(it, "Message-Id")).collect();
        assert_eq!(each.len(), MESSAGES, "each message once");
    });
}
