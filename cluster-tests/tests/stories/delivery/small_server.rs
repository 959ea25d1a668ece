//! An office has a small server. It gets its mail over one connection, and is later replaced without an outage.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use crate::{BOB, DOMAIN, JOE, apart, wait_until_queued};

#[test]
#[ignore = "needs ops/test"]
fn a_small_server_gets_one_connection_and_its_successor_is_on_probation() {
    apart(|| {
        let mut server = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, server.address());
        let smtp = sandbox.node("n1").smtp;
        let wait_until_shown = |text: &str| {
            wait_for(text, || {
                let shown = sandbox.must("n2", &["domain", "show", DOMAIN]);
                shown.to_string().contains(text).then_some(())
            });
        };
        for number in 0..40 {
            assert_eq!(
                send(smtp, BOB, &format!("user{number}@{DOMAIN}"), "queued").code,
                250
            );
        }
        sandbox.must("n2", &["domain", "set", DOMAIN, "--connections", "1"]);
        wait_until_shown("The primary has been down");
        server.come_up();
        server.wait_for(40);
        assert_eq!(server.connections(), 1);

        // After this time, the old server's refusals count.
        wait_until_queued(&sandbox, "n2", 0);
        pass(&sandbox, "11m");
        sandbox.must("n3", &["domain", "restart-probation", DOMAIN]);
        server.has_only(&[]);
        assert_eq!(send(smtp, BOB, JOE, "too early").code, 250);
        wait_until_shown(r#""refused_messages":1"#);
        server.has_only(&[JOE]);
        pass(&sandbox, "11m");
        assert_eq!(server.wait_for(41)[40].subject(), "too early");
    });
}
