//! A customer moves to other servers while mail waits. Each server gets mail only by the route that was set with it.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, send};

use crate::{BOB, DOMAIN, JOE, apart, queued};

const MESSAGES: usize = 10;

/// It offers no TLS.
fn running_server() -> Mailbox {
    let mut server = Mailbox::new();
    server.come_up();
    server
}

#[test]
#[ignore = "needs ops/test"]
fn a_new_primary_gets_no_mail_by_the_route_of_the_old_one() {
    apart(|| {
        let mut sandbox = Sandbox::start(3, DOMAIN, Mailbox::new().address());
        for number in 0..MESSAGES {
            let answer = send(sandbox.node("n1").smtp, BOB, JOE, &number.to_string());
            assert_eq!(answer.code, 250);
        }
        let file = sandbox.folder().expect("a folder").join("domains.toml");
        let mut servers = Vec::new();

        // Each new server is to get mail only under TLS. The one before needed none, and was down.
        for (node, is_by_file) in [("n1", false), ("n2", true), ("n3", false), ("n1", true)] {
            let down = Mailbox::new().address().to_string();
            let set = ["domain", "set", DOMAIN, "--primary"];
            sandbox.must(
                node,
                &[&set[..], &[&down, "--tls", "opportunistic"]].concat(),
            );
            let server = running_server();
            let new = server.address().to_string();
            if is_by_file {
                let text = format!(
                    "[[domain]]\nname = {DOMAIN:?}\nprimary = {new:?}\ntls = \"verified\"\n"
                );
                fs::write(&file, text).expect("a file");
                sandbox.must(node, &["domain", "apply", file.to_str().expect("a path")]);
            } else {
                sandbox.must(node, &[&set[..], &[&new, "--tls", "verified"]].concat());
            }
            wait_for("a connection to the new server", || {
                (server.connections() > 0).then_some(())
            });
            servers.push(server);
        }

        // A route that cannot be leaves the primary as it is.
        let last = running_server();
        let set = [
            "domain",
            "set",
            DOMAIN,
            "--primary",
            &last.address().to_string(),
        ];
        let unsound = ["--tls", "opportunistic", "--pin", &"ab".repeat(32)];
        let refused = sandbox.ask("n2", &[&set[..], &unsound].concat());
        assert!(!refused.status.success(), "{refused:?}");
        sandbox.settle();
        assert_eq!(last.connections(), 0);
        assert_eq!(queued(&sandbox, "n2"), MESSAGES as u64);

        // The last server needs no TLS. That does not hold for the one before, also if the node dies that was asked.
        sandbox.must("n2", &[&set[..], &["--tls", "opportunistic"]].concat());
        sandbox.kill("n2");
        last.wait_for(MESSAGES);
        for server in servers {
            assert_eq!(server.received(), []);
        }
    });
}
