//! A node that is no longer a member, or never was one, reports that and accepts no mail.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Load, Run, Sandbox, Session, apart, wait_for};
use holdfast_cluster_tests::story::send;
use serde_json::Value;

const JOE: &str = "joe@example.test";
/// The time in which such a node could do harm.
const LINGER: Duration = Duration::from_secs(5);

/// Tries to send a letter to `node`. Returns whether it was acknowledged.
fn takes_mail(sandbox: &Sandbox, load: &Load, node: &str) -> bool {
    let Ok(session) = Session::open(node, sandbox.node(node).smtp) else {
        return false;
    };
    session
        .give(load, &load.letter(), false)
        .is_some_and(|(code, _)| code < 400)
}

fn member<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    status["nodes"]
        .as_array()?
        .iter()
        .find(|node| node["name"] == name)
}

#[test]
#[ignore = "needs ops/test"]
fn a_removed_node_is_refused() {
    apart(|| {
        let mut run = Run::start();
        run.sandbox.must("n1", &["cluster", "leave", "n3"]);
        let status = wait_for("n3's departure", || {
            let status = run.sandbox.status_of("n1")?;
            (member(&status, "n3").is_none() && status["healthy"] == true).then_some(status)
        });
        assert_eq!(status["nodes"].as_array().map(Vec::len), Some(2));

        // The node comes back with all its data.
        run.kill("n3");
        run.restart("n3");
        wait_for("the news that n3 was removed", || {
            run.sandbox
                .log("n3")
                .contains("removed from its cluster")
                .then_some(())
        });
        wait_for("the end of n3", || {
            run.sandbox.ended("n3").filter(|code| *code != 0)
        });
        assert!(!takes_mail(&run.sandbox, &run.load, "n3"));

        // The other nodes continue without it.
        assert!(takes_mail(&run.sandbox, &run.load, "n1"));
        let status = run.sandbox.status_of("n1").expect("n1 answers");
        assert_eq!(status["healthy"], true);
        assert!(member(&status, "n3").is_none());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_wiped_node_is_refused() {
    apart(|| {
        let mut run = Run::start();
        run.kill("n3");
        let data = run.sandbox.node("n3").data_dir.clone();

        // The database is gone, but the identity is not. The node may have acknowledged mail that it no longer has.
        for entry in std::fs::read_dir(&data)
            .expect("a data directory")
            .flatten()
        {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && entry.file_name() != "identity"
            {
                std::fs::remove_dir_all(entry.path()).expect("removed");
            }
        }
        run.restart("n3");
        let code = wait_for("the end of n3", || run.sandbox.ended("n3"));
        assert_ne!(code, 0);
        assert!(!takes_mail(&run.sandbox, &run.load, "n3"));

        // All data is gone: the node has a member's address, but belongs to no cluster.
        run.kill("n3");
        std::fs::remove_dir_all(&data).expect("removed");
        run.restart("n3");
        wait_for("n3 without a cluster", || {
            run.sandbox.status_of("n3")?["cluster_id"]
                .is_null()
                .then_some(())
        });
        std::thread::sleep(LINGER);
        // A sender that finds the node in the DNS immediately tries the next one.
        let reported = send(run.sandbox.node("n3").smtp, "bob@sender.test", JOE, "hello");
        assert_eq!(reported.code, 421, "{reported:?}");
        let status = run.sandbox.status_of("n1").expect("n1 answers");
        let n3 = member(&status, "n3").expect("n3 is a member until it is removed");
        assert_eq!(n3["reachable"], false);
        assert_eq!(status["quorum"], true);
        assert!(takes_mail(&run.sandbox, &run.load, "n1"));
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_of_another_cluster_is_refused() {
    apart(|| {
        let mut run = Run::start();
        let mut other = Sandbox::start(
            1,
            "elsewhere.test",
            "127.0.0.1:9".parse().expect("an address"),
        );
        let other_cluster = other.status().expect("it answers")["cluster_id"].clone();

        // A new node takes the address of a dead member.
        run.kill("n3");
        other.kill("n1");
        let config = other.node("n1").config.clone();
        let text = std::fs::read_to_string(&config).expect("a configuration");
        let (theirs, ours) = (
            other.node("n1").cluster.to_string(),
            run.sandbox.node("n3").cluster.to_string(),
        );
        assert!(text.contains(&theirs));
        std::fs::write(&config, text.replace(&theirs, &ours)).expect("written");
        other.restart("n1");
        wait_for("the stranger", || {
            (other.status_of("n1")?["cluster_id"] == other_cluster).then_some(())
        });
        std::thread::sleep(LINGER);

        let status = run.sandbox.status_of("n1").expect("n1 answers");
        assert_ne!(status["cluster_id"], other_cluster);
        let n3 = member(&status, "n3").expect("n3 is a member");
        assert_eq!(n3["reachable"], false);
        assert!(!n3["error"].is_null(), "the reason is told: {n3}");
        // Neither cluster has taken over the other's members or domains.
        let theirs = other.status_of("n1").expect("it answers");
        assert_eq!(theirs["nodes"].as_array().map(Vec::len), Some(1));
        assert!(
            !takes_mail(&other, &run.load, "n1"),
            "example.test is no domain of that cluster"
        );
        assert!(takes_mail(&run.sandbox, &run.load, "n2"));
    });
}
