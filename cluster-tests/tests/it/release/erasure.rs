//! Two versions write the same audit, and erase the same rows. `ops/upgrade-from REV` runs this test.
//!
//! After a domain is removed, only the audit says which accounts were its own. An erasure reads that on each node.

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for, wait_for_timer};
use holdfast_cluster_tests::story::{Mailbox, send};
use serde_json::{Value, json};

use super::upgrade::{Fleet, finalize, lead, old_binary};
use crate::BODY_KEPT;

const NEW: &str = "n1";
const OLD: &str = "n2";

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn two_versions_have_the_same_state_after_an_erasure() {
    let old = old_binary();
    apart(|| {
        let mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start_by(&old, 3, "stays.test", mailbox.address(), &[]);
        let mut fleet = Fleet::new(old, &sandbox);
        fleet.upgrade(&mut sandbox, NEW);
        let by_old = come_and_go(&sandbox, OLD, "alpha");
        assert!(by_old.len() >= 7, "{by_old:?}");
        assert_eq!(come_and_go(&sandbox, NEW, "beta"), by_old);
        come_and_go(&sandbox, OLD, "gamma");
        compare_states(&sandbox);
        erase(&sandbox, NEW, "alpha");
        erase(&sandbox, OLD, "beta");

        fleet.upgrade(&mut sandbox, OLD);
        fleet.upgrade(&mut sandbox, "n3");
        finalize(&sandbox, NEW);
        erase(&sandbox, NEW, "gamma");
    });
}

/// A customer gets a domain, two accounts and a message, and then the domain is removed. `node` leads and takes the
/// commands. Returns what the audit says of the customer, without its name.
fn come_and_go(sandbox: &Sandbox, node: &str, customer: &str) -> Vec<String> {
    lead(sandbox, node);
    let run = |line: &str| {
        let line = line.replace("NAME", customer);
        sandbox.must(node, &line.split(' ').collect::<Vec<_>>());
    };
    run("domain add NAME.test --primary 127.0.0.1:9");
    run("account add NAME --domain NAME.test");
    run("account add NAME-partner --domain NAME.test --domain stays.test");
    run("account set NAME --send-recipients 7");
    run("domain set NAME.test --lifetime 40d");
    let to = format!("joe@{customer}.test");
    assert_eq!(
        send(sandbox.node(node).smtp, "ann@sender.test", &to, "one").code,
        250
    );
    run("mail discard --domain NAME.test --queued --yes");
    run("domain remove NAME.test --yes");
    audit(sandbox, node, customer)
}

fn audit(sandbox: &Sandbox, node: &str, customer: &str) -> Vec<String> {
    let printed = sandbox.ask(node, &["audit"]);
    assert!(printed.status.success(), "{printed:?}");
    let entries = serde_json::Deserializer::from_slice(&printed.stdout).into_iter::<Value>();
    entries
        .map(|entry| entry.expect("an entry"))
        .map(|entry| format!("{} {}", entry["domain"], entry["what"]))
        .filter(|entry| entry.contains(customer))
        .map(|entry| entry.replace(customer, "NAME"))
        .collect()
}

fn erase(sandbox: &Sandbox, node: &str, customer: &str) {
    lead(sandbox, node);
    let domain = format!("{customer}.test");
    let erased = sandbox.must(node, &["domain", "erase", &domain, "--yes"]);
    assert_eq!(erased["accounts"], json!([customer]), "{erased}");
    wait_for_timer("the end of the erasure", BODY_KEPT, || {
        let progress = sandbox.must(node, &["domain", "erase", &domain, "--dry-run"]);
        (progress["complete"] == true).then_some(())
    });
    let left = audit(sandbox, node, customer).concat();
    assert!(!left.contains("account NAME:"), "{left}");
    compare_states(sandbox);
}

fn compare_states(sandbox: &Sandbox) {
    let states = wait_for("all nodes at the same entry", || {
        let states = [NEW, OLD, "n3"].map(|node| sandbox.must(node, &["status", "--state-hash"]));
        let is_at_one_entry = states
            .iter()
            .all(|state| state["applied"] == states[0]["applied"]);
        is_at_one_entry.then_some(states)
    });
    let hash = states[0]["hash"].as_str().expect("a hash");
    assert!(
        states.iter().all(|state| state["hash"] == hash),
        "{states:?}"
    );
}
