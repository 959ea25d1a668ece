//! A node whose disk is full answers, and is still no spare.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, apart, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Secure, Web, send};

const DOMAIN: &str = "example.test";

fn fill_the_disk(sandbox: &Sandbox, name: &str) {
    const KEY: &str = "disk_free_min_bytes";
    let node = sandbox.node(name);
    let text = fs::read_to_string(&node.config).expect("a configuration");
    let line = text.lines().find(|it| it.starts_with(KEY)).expect(KEY);
    let text = text.replace(line, &format!("{KEY} = {}", 1_u64 << 60));
    fs::write(&node.config, text).expect("a configuration");
    sandbox.reload(name);
    wait_for("a full disk", || {
        let page = node.get("/metrics").ok()?.text;
        page.contains("holdfast_disk_low 1.0").then_some(())
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_full_node_is_no_spare_lets_nobody_in_from_its_old_state_and_is_replaced() {
    apart(|| {
        let primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        let leader = wait_for("a leader", || sandbox.leader());
        let mut followers = sandbox.names();
        followers.retain(|name| *name != leader);
        let (full, other) = (&followers[0], &followers[1]);
        sandbox.set_up(&leader, &["account", "add", "ann", "--domain", DOMAIN]);
        let reset = sandbox.must(&leader, &["account", "password", "ann"]);
        let password = reset["password"].as_str().expect("a password");
        let add = [
            "account",
            "token",
            "add",
            "ann",
            "--scope",
            "read,send,fetch",
        ];
        let added = sandbox.must(&leader, &add);
        let token = added["token"].as_str().expect("a token");
        let node = sandbox.node(full).clone();
        let program = Web::new(node.portal.expect("a portal")).with_token(token);
        wait_for("the token", || {
            (program.get("/api/v1/domains").code == 200).then_some(())
        });

        let stranger = Web::new(node.portal.expect("a portal"));
        let browser = stranger.clone().sign_in("ann", password);

        fill_the_disk(&sandbox, full);
        let smtp = sandbox.node(&leader).smtp;
        let answer = send(smtp, "bob@sender.test", "joe@example.test", "hello");
        assert_eq!(answer.code, 250, "{answer:?}");
        let status = sandbox.status_of(&leader).expect("a status");
        assert_eq!(status["nodes_may_fail"], 0, "{status}");
        assert_ne!(status["copies"]["min"], 3, "{status}");
        let drain = sandbox.ask(&leader, &["node", "drain", other]);
        let says = [drain.stdout, drain.stderr].concat();
        let says = String::from_utf8_lossy(&says);
        assert!(
            says.contains(&format!("free disk space on {full}")),
            "{says}"
        );
        sandbox.must(&leader, &["node", "drain", full, "--dry-run"]);

        sandbox.must(&leader, &["account", "remove", "ann"]);
        let refusal = wait_for("503", || {
            Some(program.get("/api/v1/domains")).filter(|it| it.code == 503)
        });
        assert!(refusal.head.to_lowercase().contains("retry-after: 5"));
        assert_eq!(refusal.json()["code"], "unavailable");
        let page = program.get("/sign-in");
        assert!(
            page.code == 503 && page.body.contains("catching up"),
            "{page:?}"
        );
        // The error page leads to the sign-out, which this node still serves.
        assert!(browser.get("/account").body.contains("href=\"/sign-out\""));
        let key = browser.get("/sign-out").field("key").expect("a form");
        let signed_out = browser.send_form("/sign-out", &[("key", &key)]);
        assert_eq!(signed_out.cookie(), Some("__Host-holdfast="));
        let page = stranger.follow(&signed_out);
        assert!(page.body.contains("in this browser only"), "{page:?}");
        assert_eq!(stranger.get("/inbox/left").code, 200);
        for port in [node.submission, node.atrn] {
            let mut session = Secure::connect(port.expect("a port"));
            session.ask("EHLO customer.test");
            let answer = session.log_in(("ann", token));
            assert!(answer.starts_with("454 "), "{answer}");
        }
        let own = sandbox.status_of(full).expect("a status");
        let health = own["health"].as_str().expect("a sentence");
        assert!(
            health.contains(&format!("{full} behind the log")),
            "{health}"
        );
        wait_for("the leader's metric", || {
            let page = sandbox.node(&leader).get("/metrics").ok()?.text;
            page.contains("holdfast_raft_voters_healthy 2")
                .then_some(())
        });

        sandbox.add_beside("n4", other);
        sandbox.join("n4", &leader);
        sandbox.must(&leader, &["node", "replace", full, "--with", "n4"]);
        wait_for("a spare, and three copies", || {
            let status = sandbox.status_of(&leader)?;
            let is_whole = status["nodes_may_fail"] == 1 && status["copies"]["min"] == 3;
            (is_whole && status["healthy"] == true).then_some(())
        });
    });
}
