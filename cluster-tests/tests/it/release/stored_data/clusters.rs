//! Three nodes of each release, which were killed under load, and their backup.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::{pass, send};

use super::DOMAIN;
use super::body_files::{BodyFiles, assert_segments_with_hole, wait_until_moved};
use super::recording::{RecordedState, Recording};
use crate::release::upgrade::old_binary;

/// 0.5.0 has founded this cluster, and 0.6.0 has run it.
const NEVER_FINALIZED: &str = "0.6.0-never-finalized";

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_4_opens_whole() {
    apart(|| open("0.1.0-level4"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_5_opens_whole() {
    apart(|| open("0.1.0-level5"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_6_opens_whole() {
    apart(|| open("0.2.0"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_7_opens_whole() {
    apart(|| open("0.3.0"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_8_opens_whole() {
    apart(|| open("0.4.0"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_9_opens_whole() {
    apart(|| open("0.5.0"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_10_opens_whole() {
    apart(|| open("0.6.0"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_11_opens_whole() {
    apart(|| {
        let recording = Recording::unpack("0.7.0");
        for name in recording.sandbox.names() {
            assert_segments_with_hole(&recording.sandbox, &name);
        }
        // The checks of these fields pass if a manifest lacks them, as the older ones do.
        let manifest = &recording.manifest;
        assert_eq!(manifest.sender_entries.len(), 5);
        assert_eq!(manifest.audit_entries.len(), 2);
        let counts = manifest.freed_quota.as_ref().expect("a deleted message");
        assert_eq!(counts["held_messages"], 2);
        assert_eq!(counts["quota_used_messages"], 1);
        open_cluster(recording);
        restore_backup(Recording::unpack("0.7.0"));
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_with_a_lagging_follower_opens_whole() {
    apart(|| open("0.4.0-lagging"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_that_was_never_finalized_opens_whole() {
    apart(|| open(NEVER_FINALIZED));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_of_level_10_with_segments_opens_whole() {
    apart(|| open("0.7.0-never-finalized"));
}

#[test]
#[ignore = "needs ops/test"]
fn a_cluster_whose_follower_missed_the_finalization_opens_whole() {
    apart(|| open("0.6.0-follower-at-level9"));
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn what_the_version_before_has_stored_opens_whole() {
    apart(|| open(&old_version()));
}

#[test]
#[ignore = "needs ops/test"]
fn old_nodes_wait_for_the_last_member_and_no_mail_expires_meanwhile() {
    apart(|| {
        let mut recording = Recording::unpack("0.5.0");
        let sandbox = &mut recording.sandbox;
        let waiting = ["n1", "n2"];
        let before = waiting.map(|name| BodyFiles::read(sandbox, name));
        for name in waiting {
            sandbox.restart(name);
        }
        for name in waiting {
            check_waiting(sandbox, name, "n3");
        }
        assert_eq!(waiting.map(|name| BodyFiles::read(sandbox, name)), before);
        // This is twice the default queue lifetime.
        pass(sandbox, "10d");
        sandbox.restart("n3");
        sandbox.wait_until_healthy();
        sandbox.settle();
        recording.deliver_all();
        recording.check_equal_states();
    });
}

#[test]
#[ignore = "needs an older binary, which ops/upgrade-from builds"]
fn a_waiting_node_goes_back_to_the_version_before() {
    if !NEVER_FINALIZED.starts_with(&format!("{}-", old_version())) {
        eprintln!("only the release that ran {NEVER_FINALIZED} can go on with it");
        return;
    }
    let old = old_binary();
    apart(|| {
        let mut recording = Recording::unpack(NEVER_FINALIZED);
        let sandbox = &mut recording.sandbox;
        let before = BodyFiles::read(sandbox, "n1");
        sandbox.restart("n1");
        for name in ["n2", "n3"] {
            sandbox.restart_as(name, &old, &[]);
        }
        wait_for("a leader of the old nodes", || {
            (sandbox.status_of("n2")?["quorum"] == true).then_some(())
        });
        check_waiting(sandbox, "n1", "n3");
        sandbox.terminate("n1");
        // So the node needs no `prepare-downgrade`.
        assert_eq!(BodyFiles::read(sandbox, "n1"), before);
        sandbox.restart_as("n1", &old, &[]);
        sandbox.wait_until_healthy();
        assert_eq!(level_of(sandbox, "n1"), recording.manifest.level);
        recording.deliver_all();
        recording.check_equal_states();
    });
}

fn old_version() -> String {
    std::env::var("HOLDFAST_OLD_VERSION").expect("ops/upgrade-from names it")
}

fn open(name: &str) {
    open_cluster(Recording::unpack(name));
    restore_backup(Recording::unpack(name));
}

fn open_cluster(mut recording: Recording) {
    let sandbox = &mut recording.sandbox;
    for name in sandbox.names() {
        sandbox.restart(&name);
    }
    sandbox.wait_until_healthy();
    if !recording.manifest.has_segments {
        for name in sandbox.names() {
            wait_until_moved(sandbox, &name);
        }
    }
    // At the previous level, the new node joins before finalizing has rewritten the old rows.
    sandbox.add_beside("n4", "n1");
    sandbox.join("n4", "n2");
    sandbox.wait_until_healthy();
    recording.check_equal_states();
    check_reports(&recording);

    let sandbox = &recording.sandbox;
    let opened_at = level_of(sandbox, "n1");
    let finalized = sandbox.must("n1", &["cluster", "finalize-upgrade"]);
    let newest = finalized["level"].as_u64().expect("a level");
    let stored = recording.manifest.level;
    let was_converted = stored + 1 < newest;
    assert_eq!(opened_at, if was_converted { newest } else { stored });

    recording.check_customer();
    recording.check_provider();
    recording.check_sender_list();
    recording.deliver_all();
    recording.check_equal_states();
}

/// Acknowledged mail that today's rules refuse is on hold, and the operator is told.
fn check_reports(recording: &Recording) {
    let sandbox = &recording.sandbox;
    for message in recording.messages(RecordedState::OverQuota) {
        let on_hold = recording.output_of(&["mail", "list", "--on-hold"]);
        assert!(on_hold.contains(&message.id), "{on_hold}");
        let logs = String::from_iter(sandbox.names().iter().map(|name| sandbox.log(name)));
        assert!(logs.contains(&message.id), "{logs}");
        let (_, domain) = message.to[0].split_once('@').expect("an address");
        let audit = recording.output_of(&["audit", "--domain", domain]);
        assert!(audit.contains(&message.id), "{audit}");
    }
}

fn restore_backup(mut recording: Recording) {
    // A restore uses the machine's clock. By that clock, deleted mail, bounces and temporary blocks have expired long ago.
    fs::remove_file(recording.file("clock")).expect("a clock's file");
    let manifest = &mut recording.manifest;
    let messages = &mut manifest.messages;
    messages.retain(|message| message.in_backup && message.state != RecordedState::Deleted);
    manifest.bounces_to.clear();
    let entries = &mut manifest.sender_entries;
    entries.retain(|entry| entry["until"].is_null());

    let backup = recording.file("backup");
    let backup = backup.to_str().expect("a path");
    let sandbox = &mut recording.sandbox;
    fs::remove_dir_all(&sandbox.node("n1").data_dir).expect("the old data goes");
    sandbox.must("n1", &["snapshot", "restore", backup, "--deliver"]);
    sandbox.restart("n1");
    wait_for("the restored cluster", || sandbox.leader());
    recording.check_customer();
    recording.check_sender_list();
    recording.deliver_all();
}

/// The node defers mail, and says everywhere that it waits for the member `missing`.
fn check_waiting(sandbox: &Sandbox, name: &str, missing: &str) {
    let node = sandbox.node(name);
    let readiness = wait_for(&format!("{name} to name {missing}"), || {
        let page = node.get("/readyz").ok()?;
        page.text.contains(missing).then_some(page.text)
    });
    assert_eq!(readiness.split(' ').nth(1), Some("503"), "{readiness}");
    let answer = send(
        node.smtp,
        "bob@sender.test",
        &format!("joe@{DOMAIN}"),
        "early",
    );
    assert_eq!(answer.code, 421, "{answer:?}");
    let status = sandbox.ask(name, &["cluster", "status"]);
    let is_named = String::from_utf8_lossy(&status.stderr).contains(missing);
    assert!(is_named && !status.status.success(), "{status:?}");
    wait_for("the line in the log", || {
        sandbox.log(name).contains(missing).then_some(())
    });
}

fn level_of(sandbox: &Sandbox, name: &str) -> u64 {
    wait_for("the level", || sandbox.status_of(name)?["level"].as_u64())
}
