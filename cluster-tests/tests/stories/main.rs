//! What customers bought, from their side. Each story has a cluster of three nodes of its own. The stories mostly
//! wait, so they run in parallel.

mod barriers;
mod customer;
mod delivery;
mod forms;
mod manual;
mod operator;
mod people;
mod services;

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Page, Received, pass};
use serde_json::Value;

/// The customer's domain, and the domain of the senders.
const DOMAIN: &str = "example.test";
const JOE: &str = "joe@example.test";
const SENDERS: &str = "sender.test";
const BOB: &str = "bob@sender.test";

const NAME: &str = "ann@example.test";
const PASSWORD: &str = "correct horse battery";

/// The address of a node's portal: `https://host:port`.
fn portal(sandbox: &Sandbox, node: &str) -> String {
    let portal = sandbox.node(node).portal.expect("a portal");
    format!("https://{portal}")
}

fn add_account(sandbox: &Sandbox) {
    let file = sandbox.folder().expect("a folder").join("password");
    fs::write(&file, PASSWORD).expect("a file");
    let file = file.to_str().expect("a path");
    let add = ["account", "add", NAME, "--domain", DOMAIN];
    sandbox.set_up("n1", &[&add[..], &["--password-file", file]].concat());
}

fn sign_in(page: &Page<'_>, at: &str) {
    page.go(&format!("{at}/sign-in"));
    page.expect("Password");
    page.fill("input[name=name]", NAME);
    page.fill("input[name=password]", PASSWORD);
    page.click("form.card button");
    page.expect("Current settings");
}

/// The number of messages that are queued for the customer.
fn queued(sandbox: &Sandbox, node: &str) -> u64 {
    sandbox.must(node, &["domain", "show", DOMAIN])["held_messages"]
        .as_u64()
        .expect("a number")
}

fn wait_until_queued(sandbox: &Sandbox, node: &str, count: u64) {
    wait_for(&format!("{count} queued"), || {
        (queued(sandbox, node) == count).then_some(())
    });
}

/// The notifications that the sender gets after all of the customer's mail has expired. If a node may be delivering
/// a message when it expires, the notification comes only after the primary's last answer could have arrived.
fn bounces_of(sandbox: &Sandbox, node: &str, senders: &Mailbox) -> Vec<Received> {
    wait_until_queued(sandbox, node, 0);
    wait_for("the bounces", || {
        pass(sandbox, "11m");
        sandbox.settle();
        let received = senders.received();
        (!received.is_empty()).then_some(received)
    })
}

/// The node that now delivers for the customer.
fn deliverer(sandbox: &Sandbox) -> String {
    wait_for("a node that delivers", || deliverer_for(sandbox, DOMAIN))
}

/// The number of messages that are queued for a domain, which may be external.
fn messages_for(sandbox: &Sandbox, name: &str) -> Option<u64> {
    let status = sandbox.status()?;
    let domains = status["domains"].as_array()?;
    let domain = domains.iter().find(|of| of["domain"] == name)?;
    domain["messages"].as_u64()
}

fn deliverer_for(sandbox: &Sandbox, name: &str) -> Option<String> {
    let status = sandbox.status()?;
    let domains = status["domains"].as_array()?;
    let domain = domains.iter().find(|of| of["domain"] == name)?;
    let nodes = status["nodes"].as_array()?;
    let is_it = |node: &&Value| node["id"] == domain["lease_node"];
    let name = nodes.iter().find(is_it)?["name"].as_str()?;
    Some(name.to_owned())
}

/// The customer's server starts and accepts one of the `waiting` messages. The delivering node is killed during the
/// next one. Returns its name.
fn kill_in_the_middle(sandbox: &mut Sandbox, mailbox: &mut Mailbox, waiting: u64) -> String {
    mailbox.stall_after(1);
    mailbox.come_up();
    mailbox.wait_until_stalled();
    let asked = sandbox.alive()[0].clone();
    wait_until_queued(sandbox, &asked, waiting - 1);
    let delivering = deliverer(sandbox);
    sandbox.kill(&delivering);
    mailbox.go_on();
    delivering
}

fn subjects(received: &[Received]) -> Vec<&str> {
    received.iter().map(Received::subject).collect()
}
