//! A Postfix that routes by MX records is replaced while it holds mail, by the commands of
//! `ops/manual/guides/moving-from-postfix.md`.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use holdfast_cluster_tests::harness::{
    Sandbox, have_address, in_its_own_world, node_binary, wait_for, wait_for_many,
};
use holdfast_cluster_tests::story::{Mailbox, Postfix, Received, Zone, need_programs};
use serde_json::Value;

use crate::{BOB, DOMAIN, TTL, configure};

const MESSAGES: usize = 1_000;

/// The primary. It is on another machine than Postfix, as far as Postfix can tell.
const PRIMARY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 25)), 25);

/// A domain that only Postfix knows at first.
const SHOP: &str = "shop.test";

const ZONE: &str = "shop.test. MX 10 mail.shop.test.
shop.test. MX 20 mail.example.test.
mail.shop.test. A 192.0.2.25
mail.example.test. A 127.0.0.1
";

/// Starts a name server, and makes it that of the test's machine.
pub(super) fn name_server(records: &str, folder: &Path) -> Zone {
    let zone = Zone::at((Ipv4Addr::LOCALHOST, 53).into(), TTL);
    zone.says(records);
    fs::write(folder.join("resolv.conf"), "nameserver 127.0.0.1\n").expect("a file");
    type_in(folder, "mount --bind resolv.conf /etc/resolv.conf");
    zone
}

/// Runs a line in the folder of a Postfix, and for that Postfix.
fn type_in(etc: &Path, line: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(etc);
    let done = shell.env("MAIL_CONFIG", etc).output().expect("a shell");
    assert!(done.status.success(), "{line}: {done:?}");
}

/// Types the first block of commands in the manual's section about the queue.
fn hand_over(etc: &Path, node: SocketAddr) {
    let page =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/manual/guides/moving-from-postfix.md");
    let page = fs::read_to_string(page).expect("the page");
    let (_, section) = page
        .split_once("Hand over the deferred queue")
        .expect("the section");
    let block = section.split("\n\n").find(|it| it.starts_with("    "));
    let node = format!("[{}]:{}", node.ip(), node.port());
    for line in block.expect("commands").lines() {
        let line = line.replace("/etc/postfix", etc.to_str().expect("a path"));
        type_in(etc, &line.replace("[mx1.holdfast.example]:25", &node));
    }
}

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
            "relay_domains = {SHOP}\ninet_interfaces = 127.0.0.1"
        ));
        let _zone = name_server(ZONE, &postfix.etc());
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
        assert!(logged("connect to mail.shop.test[192.0.2.25]:25") > 0);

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
        let file = postfix.etc().join("domains.toml");
        // The manual says to name the server, because Postfix is still in the MX records.
        let text = String::from_utf8_lossy(&found.stdout);
        assert!(text.contains("primary = \"mx\""), "{text}");
        fs::write(&file, text.replace("\"mx\"", &format!("\"{PRIMARY}\""))).expect("a file");
        let file = file.to_str().expect("a path");
        sandbox.must("n1", &["domain", "apply", file]);

        hand_over(&postfix.etc(), sandbox.node("n2").smtp);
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
