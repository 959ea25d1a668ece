//! A node is stopped as systemd stops it.

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::Mailbox;

use super::maintenance::Sender;

/// The leader has transferred leadership when it ends, so it also stops as a follower that gets entries.
#[test]
#[ignore = "needs ops/test"]
fn a_leader_that_is_stopped_while_mail_flows_logs_no_error() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let mut sandbox = Sandbox::start_with(3, "example.test", mailbox.address(), &[]);
        let leader = wait_for("a leader", || sandbox.leader());
        let others = sandbox.names().into_iter().filter(|name| *name != leader);
        let sender = Sender::start(others.map(|name| sandbox.node(&name).smtp).collect());
        mailbox.wait_for(3);

        let before = sandbox.log(&leader).len();
        sandbox.terminate(&leader);
        sender.stop();
        let log = sandbox.log(&leader).split_off(before);
        assert!(log.contains("leadership transferred"), "{log}");
        assert!(!log.contains("ERROR"), "{log}");
    });
}
