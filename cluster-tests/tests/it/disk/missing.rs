//! A member's disk is not mounted when its machine starts. The node then has an empty data directory, like a new
//! one. It must not refuse customers' mail for good.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, offer};

const DOMAIN: &str = "example.test";
const SENDER: &str = "bob@sender.test";
const JOE: &str = "joe@example.test";

#[test]
#[ignore = "needs ops/test"]
fn a_member_whose_disk_is_not_mounted_says_so_and_founds_no_other_cluster() {
    apart(|| {
        let primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        sandbox.kill("n1");
        let data = sandbox.node("n1").data_dir.clone();
        let unmounted = data.with_extension("unmounted");
        fs::rename(&data, &unmounted).expect("the disk goes");
        fs::create_dir(&data).expect("an empty folder");
        sandbox.restart("n1");

        // The other nodes expect the node by its number.
        wait_for("a word about the disk", || {
            let status = sandbox.status_of("n1")?;
            let health = status["health"].as_str()?;
            let says = health.contains("know this one as node 1 of their cluster");
            (says && status["cluster_id"].is_null()).then_some(())
        });
        let founded = sandbox.ask("n1", &["cluster", "init"]);
        let text = String::from_utf8_lossy(&founded.stderr);
        assert!(!founded.status.success(), "no other cluster is founded");
        assert!(text.contains("fix: mount the disk of"), "{text}");
        assert!(sandbox.log("n1").contains("mount the disk of"));
        let answer = offer(sandbox.node("n1").smtp, SENDER, JOE, 1_000);
        assert_eq!(answer.code, 421, "{answer:?}");

        sandbox.kill("n1");
        fs::remove_dir_all(&data).expect("the empty folder goes");
        fs::rename(&unmounted, &data).expect("the disk is back");
        sandbox.restart("n1");
        sandbox.wait_until_healthy();
        // It may have been killed before it had heard of the domain, and catches up now.
        wait_for("mail to be taken", || {
            let answer = offer(sandbox.node("n1").smtp, SENDER, JOE, 1_000);
            (answer.code == 250).then_some(())
        });
    });
}
