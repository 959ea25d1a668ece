//! A backlog reaches the mailboxes of a server with its package's defaults.

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world};
use holdfast_cluster_tests::story::{Exim, need_programs, send};

use crate::{DOMAIN, JOE};

/// More than ten connections can carry with ten messages each.
const MESSAGES: usize = 130;

#[test]
#[ignore = "needs root"]
fn exim_leaves_no_message_of_a_backlog_for_its_next_queue_run() {
    in_its_own_world(|| {
        need_programs(&["exim4"]);
        let mut primary = Exim::with_mailbox(JOE);
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        for number in 0..MESSAGES {
            let from = format!("s{}@sender.test", number % 20);
            let answer = send(sandbox.node("n1").smtp, &from, JOE, &number.to_string());
            assert_eq!(answer.code, 250);
        }
        primary.start();
        assert_eq!(primary.wait_for(MESSAGES).len(), MESSAGES);
    });
}
