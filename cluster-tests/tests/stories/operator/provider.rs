//! A provider brings thousands of domains that share one server.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, send};

use crate::{BOB, DOMAIN, apart, subjects};

const DOMAINS: usize = 5_000;

#[test]
#[ignore = "needs ops/test"]
fn thousands_of_domains_on_one_server_are_all_checked_over_a_few_connections() {
    apart(|| {
        let mut server = Mailbox::new();
        server.come_up();
        let sandbox = Sandbox::start(3, DOMAIN, server.address());
        let rows = (0..DOMAINS).map(|number| format!("shop{number}.test,{}\n", server.address()));
        let file = sandbox.folder().expect("a folder").join("domains.csv");
        fs::write(
            &file,
            "name,primary\n".to_owned() + &rows.collect::<String>(),
        )
        .expect("a file");
        let apply = ["domain", "apply", file.to_str().expect("a path")];
        let count = |command: &[&str], text: &str| {
            let ran = sandbox.ask("n2", command);
            assert!(
                ran.status.success(),
                "{}",
                String::from_utf8_lossy(&ran.stderr)
            );
            String::from_utf8_lossy(&ran.stdout).matches(text).count()
        };
        assert_eq!(count(&apply, r#""changed":true"#), DOMAINS);
        wait_for("a check for each domain", || {
            (count(&["domain", "list"], "The primary has been up") == DOMAINS + 1).then_some(())
        });
        assert!(server.connections() < 100, "{}", server.connections());
        assert_eq!(count(&apply, r#""changed":false"#), DOMAINS);
        assert_eq!(count(&["domain", "export"], r#""name":"shop"#), DOMAINS);

        assert_eq!(
            send(sandbox.node("n3").smtp, BOB, "joe@shop999.test", "last").code,
            250
        );
        assert_eq!(subjects(&server.wait_for(1)), ["last"]);
    });
}
