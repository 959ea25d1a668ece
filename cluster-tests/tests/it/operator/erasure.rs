//! `domain erase` takes a customer off every disk, also off that of a node that was away.

use std::collections::BTreeSet;

use holdfast_cluster_tests::harness::{Sandbox, files_with, wait_for, wait_for_timer};
use holdfast_cluster_tests::story::{Mailbox, send, send_to_all};
use serde_json::{Value, json};

use crate::BODY_KEPT;

const GONE: &str = "gone.test";
const STAYS: &str = "stays.test";
const SENDER: &str = "ann@sender.test";

/// Table files are compressed in blocks. These texts repeat nothing, so each block has the first one as it is.
const QUEUED_TO: &str = "qz7wxv3kpl9mb2";
const FINISHED_TO: &str = "hy4tc8rjn6dgs1";
const SHARED_TO: &str = "fu5oe0aiq2zk7w";
const LISTED: &str = "mx9b3vr6yl1ptc";
const ACCOUNT: &str = "jd8gn4sh0ue5oz";
const QUEUED_TEXT: &str = "Wk2Qp7Zr4Xm9Tb";
const FINISHED_TEXT: &str = "Lc6Vy1Nf8Hs3Jg";
const ERASED: [&str; 7] = [
    QUEUED_TO,
    FINISHED_TO,
    SHARED_TO,
    LISTED,
    ACCOUNT,
    QUEUED_TEXT,
    FINISHED_TEXT,
];
const SPARED_TO: &str = "ra1i7o3wy9xq5e";
const SPARED_TEXT: &str = "Du0Ek5Ob2Ai8Pz";

#[test]
#[ignore = "needs ops/test"]
fn an_erased_customer_is_on_no_disk_and_another_one_gets_the_shared_message() {
    let mut mailbox = Mailbox::new();
    let mut sandbox = Sandbox::start(3, GONE, mailbox.address());
    let primary = mailbox.address().to_string();
    sandbox.set_up("n1", &["domain", "add", STAYS, "--primary", &primary]);
    sandbox.set_up("n1", &["account", "add", ACCOUNT, "--domain", GONE]);
    sandbox.must("n1", &["domain", "recipients", GONE, "--add", LISTED]);
    // Each node receives a message, and so has it in its history.
    let post =
        |node: &str, to: &str, text: &str| send(sandbox.node(node).smtp, SENDER, to, text).code;
    for node in sandbox.names() {
        assert_eq!(
            post(&node, &format!("{FINISHED_TO}@{GONE}"), FINISHED_TEXT),
            250
        );
    }
    sandbox.must(
        "n1",
        &["mail", "discard", "--domain", GONE, "--queued", "--yes"],
    );
    for node in sandbox.names() {
        assert_eq!(
            post(&node, &format!("{QUEUED_TO}@{GONE}"), QUEUED_TEXT),
            250
        );
    }
    let smtp = sandbox.node("n1").smtp;
    let both = [
        &format!("{SPARED_TO}@{STAYS}")[..],
        &format!("{SHARED_TO}@{GONE}"),
    ];
    assert_eq!(send_to_all(smtp, SENDER, &both, SPARED_TEXT).code, 250);
    let names = sandbox.names();
    for node in &names {
        wait_for("all texts on each disk", || {
            (found(&sandbox, node).len() == ERASED.len()).then_some(())
        });
    }
    // A start moves the texts from the write-ahead log to table files, and closes the segment with the bodies.
    sandbox.kill("n2");
    sandbox.restart("n2");
    sandbox.wait_until_healthy();
    let leader = wait_for("a leader", || sandbox.leader());
    let away = names.iter().rfind(|name| **name != leader).expect("a node");
    let bill = sandbox.must(&leader, &["usage", "--domain", GONE]);
    sandbox.kill(away);

    let unasked = sandbox.ask(&leader, &["domain", "erase", GONE]);
    assert_eq!(unasked.status.code(), Some(5), "a script needs --yes");
    let mistyped = sandbox.ask(&leader, &["domain", "erase", "gone.tset", "--yes"]);
    assert_eq!(mistyped.status.code(), Some(6));
    let erased = sandbox.must(&leader, &["domain", "erase", GONE, "--yes"]);
    let amounts = ["open_messages", "finished_messages", "accounts"].map(|it| &erased[it]);
    assert_eq!(amounts, [&json!(4), &json!(3), &json!([ACCOUNT])]);

    let progress = wait_until_wiped(&sandbox, &leader, 2);
    assert_eq!(progress["complete"], false);
    for node in &names {
        let left = found(&sandbox, node);
        assert_eq!(left.is_empty(), node != away, "{node}: {left:?}");
    }
    sandbox.restart(away);
    assert_eq!(wait_until_wiped(&sandbox, &leader, 3)["complete"], true);
    for node in &names {
        assert_eq!(found(&sandbox, node), BTreeSet::new(), "{node}");
        // The search can see into the new files.
        let dir = &sandbox.node(node).data_dir;
        for (text, kind) in [(SPARED_TO, ".sst"), (SPARED_TEXT, ".segment")] {
            let files = files_with(dir, text);
            assert!(files.iter().any(|it| it.ends_with(kind)), "{files:?}");
        }
    }

    let now = sandbox.must(&leader, &["usage", "--domain", GONE]);
    assert!(bill["accepted"].is_object(), "{bill}");
    assert_eq!(now["accepted"], bill["accepted"]);
    let trace = sandbox.ask(&leader, &["mail", "trace", "--to", SPARED_TO]);
    assert!(String::from_utf8_lossy(&trace.stdout).contains("accepted"));
    mailbox.come_up();
    sandbox.must(&leader, &["mail", "deliver", "--domain", STAYS]);
    sandbox.wait_until_empty();
    let received = mailbox.wait_for(1);
    assert_eq!(received.len(), 1);
    assert_eq!(received[0].to, both[..1]);
    sandbox.must(&leader, &["domain", "erase", GONE, "--yes"]);
}

/// Waits until so many nodes say that they have wiped their disks.
fn wait_until_wiped(sandbox: &Sandbox, through: &str, count: usize) -> Value {
    wait_for_timer("wiped disks", BODY_KEPT, || {
        let progress = sandbox.must(through, &["domain", "erase", GONE, "--dry-run"]);
        let nodes = progress["nodes"].as_array()?.iter();
        (nodes.filter(|node| node["wiped"] == true).count() == count).then_some(progress)
    })
}

/// The erased texts on a node's disk, each with its files.
fn found(sandbox: &Sandbox, node: &str) -> BTreeSet<(&'static str, Vec<String>)> {
    let all = ERASED.map(|text| (text, files_with(&sandbox.node(node).data_dir, text)));
    all.into_iter().filter(|(_, it)| !it.is_empty()).collect()
}
