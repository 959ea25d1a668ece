//! Holdfast with the programs that its customers have: Postfix, Exim, rspamd, HAProxy and Unbound, as Debian ships them.
//! Each test starts them with files and ports of its own.

mod backlog;
mod balancer;
mod deferred_queue;
mod exchangers;
mod feed;
mod filters;
mod forged_senders;
mod from_postfix;
mod operators_tools;
mod ordinary_spam;
mod original_client;
mod pass_through;
mod shared_server;
mod tls_policies;
mod twin;
mod unproven_senders;
mod verification;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, node_binary, wait_for};
use holdfast_cluster_tests::story::Secure;

/// The customer's domain, and a sender.
const DOMAIN: &str = "example.test";
const JOE: &str = "joe@example.test";
const BOB: &str = "bob@sender.test";

/// The server of the sender's domain. Its address is public: a node does not check senders with a private one.
const SENDERS_SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));

/// What the DNS says about the sender's domain.
const SENDERS_ZONE: &str = "sender.test. MX 10 mail.sender.test.
sender.test. TXT v=spf1 ip4:203.0.113.7 -all
_dmarc.sender.test. TXT v=DMARC1; p=reject
mail.sender.test. A 203.0.113.7
7.113.0.203.in-addr.arpa. PTR mail.sender.test.
";

/// How long resolvers may keep an answer.
const TTL: Duration = Duration::from_secs(1);

/// A message to the customer. Its subject is also its id.
fn message(from: &str, subject: &str, text: &str) -> String {
    format!(
        "From: <{from}>\r\nTo: <{JOE}>\r\nSubject: {subject}\r\nMessage-ID: <{subject}@sender.test>\r\n\r\n{text}\r\n"
    )
}

/// Sends a message from an address of this machine. Returns the last line of the last reply: to the message, or an
/// earlier refusal.
fn send_from(client: IpAddr, node: SocketAddr, from: &str, to: &str, message: &str) -> String {
    let mut session = Secure::connect_from(client, node);
    let mut reply = String::new();
    for command in [
        "EHLO mail.sender.test".to_owned(),
        format!("MAIL FROM:<{from}>"),
        format!("RCPT TO:<{to}>"),
        "DATA".to_owned(),
        format!("{message}."),
    ] {
        reply = session.ask(&command);
        if reply.starts_with(['4', '5']) {
            break;
        }
    }
    reply
}

/// Changes the configurations of all nodes while they run.
fn configure(sandbox: &Sandbox, change: impl Fn(&str) -> String) {
    const DONE: &str = "the configuration was read again";
    for node in sandbox.names() {
        let file = &sandbox.node(&node).config;
        let text = fs::read_to_string(file).expect("a configuration");
        fs::write(file, change(&text)).expect("a configuration");
        let times = || sandbox.log(&node).matches(DONE).count();
        let before = times();
        sandbox.reload(&node);
        wait_for("the new configuration", || (times() > before).then_some(()));
    }
}

/// Restarts the only node with a changed configuration, and with this environment.
fn restart_with(
    sandbox: &mut Sandbox,
    change: impl Fn(&str) -> String,
    environment: &[(&str, String)],
) {
    let file = sandbox.node("n1").config.clone();
    let text = fs::read_to_string(&file).expect("a configuration");
    fs::write(file, change(&text)).expect("a configuration");
    sandbox.kill("n1");
    sandbox.restart_as("n1", &node_binary(), environment);
    sandbox.wait_until_healthy();
}

/// Adds a domain whose mail goes by its MX records, also while its hosts are up.
fn add_by_mx(sandbox: &Sandbox, domain: &str) {
    sandbox.set_up(
        "n1",
        &[
            "domain",
            "add",
            domain,
            "--while-up",
            "relay",
            "--recipients",
            "any",
        ],
    );
}

/// Waits until the customer's domain is described with these words.
fn wait_until_it_says(sandbox: &Sandbox, words: &str) {
    wait_until_described(sandbox, DOMAIN, words);
}

fn wait_until_described(sandbox: &Sandbox, domain: &str, words: &str) {
    wait_for(words, || {
        let shown = sandbox.must("n1", &["domain", "show", domain]);
        shown["says"].to_string().contains(words).then_some(())
    });
}

/// Waits until the customer has this many messages in the queue, refused ones too.
fn wait_until_queued(sandbox: &Sandbox, count: u64) {
    wait_for(&format!("{count} messages in the queue"), || {
        let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
        (shown["held_messages"] == count).then_some(())
    });
}
