//! The end of a cancellation loses no mail unseen, and gives the name's next owner nothing.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, pass, send};
use serde_json::json;

use crate::{BOB, DOMAIN, JOE, apart, subjects};

/// Types a command, and returns all that it prints.
fn says(sandbox: &Sandbox, line: &str) -> String {
    let ran = sandbox.ask("n1", &Vec::from_iter(line.split(' ')));
    String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()
}

fn must(sandbox: &Sandbox, line: &str) {
    sandbox.must("n1", &Vec::from_iter(line.split(' ')));
}

#[test]
#[ignore = "needs ops/test"]
fn an_operator_brings_back_a_domain_that_was_cancelled_by_mistake() {
    apart(|| {
        let (mut primary, relay) = (Mailbox::new(), Mailbox::new());
        let options = ["--relay", &relay.address().to_string()];
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &options);
        let node = sandbox.node("n1");
        // A cluster without any domain rejects nothing.
        must(
            &sandbox,
            &format!("domain add other.test --primary {}", primary.address()),
        );
        assert_eq!(send(node.smtp, BOB, JOE, "offer").code, 250);
        must(&sandbox, "mail hold --domain example.test --yes");
        must(&sandbox, "domain cancel example.test --yes");
        pass(&sandbox, "25h");
        wait_for("the end of the cancellation", || {
            says(&sandbox, "domain show example.test")
                .contains("is retired")
                .then_some(())
        });

        assert_eq!(send(node.smtp, BOB, JOE, "late").code, 454);
        let token = sandbox.operator_token("n1", "billing", &["--scope", "read,domains"]);
        let billing = Web::new(node.portal.expect("a portal")).with_token(&token);
        let domain = format!("/api/v1/operator/domains/{DOMAIN}");
        assert_eq!(billing.get(&domain).code, 404);
        assert_eq!(
            billing.post(&format!("{domain}/resume"), &json!({})).code,
            404
        );
        assert_eq!(
            billing.call("DELETE", &domain, &json!({})).json()["removed"],
            false
        );

        // A scheduled import that still names the domain does not purge it.
        let file = sandbox.folder().expect("a folder").join("domains.txt");
        std::fs::write(&file, DOMAIN).expect("a file");
        let import = format!(
            "domain apply {} --primary {}",
            file.display(),
            primary.address()
        );
        let refusal = says(&sandbox, &import);
        assert!(refusal.contains("is retired"), "{refusal}");

        let redeliver = "mail redeliver --domain example.test --yes";
        let refusal = says(&sandbox, redeliver);
        assert!(refusal.contains("domain resume example.test"), "{refusal}");
        primary.come_up();
        must(&sandbox, "domain resume example.test");
        must(&sandbox, redeliver);
        assert_eq!(subjects(&primary.wait_for(1)), ["offer"]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn bounces_for_the_former_owner_of_a_name_do_not_reach_the_new_one() {
    apart(|| {
        let (primary, relay, mut next) = (Mailbox::new(), Mailbox::new(), Mailbox::new());
        next.come_up();
        let options = ["--relay", &relay.address().to_string()];
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &options);
        let add = |server: &Mailbox| {
            must(
                &sandbox,
                &format!("domain add shop.test --primary {}", server.address()),
            );
        };
        let bounce = |sender: &str| {
            must(
                &sandbox,
                &format!("mail bounce --queued --from {sender} --yes"),
            );
            sandbox.settle();
        };
        add(&primary);
        for sender in ["ann@shop.test", "ben@shop.test"] {
            assert_eq!(
                send(sandbox.node("n1").smtp, sender, JOE, "secret").code,
                250
            );
        }
        must(&sandbox, "domain remove shop.test --yes");

        // The first bounce is written while the name has no owner, and waits for the relay.
        bounce("ann@shop.test");
        add(&next);
        bounce("ben@shop.test");
        wait_for("the end of both bounces", || {
            pass(&sandbox, "10m");
            assert_eq!(subjects(&next.received()), [""; 0]);
            let finished = says(&sandbox, "mail list --finished");
            (finished
                .lines()
                .filter(|line| line.contains("unreachable"))
                .count()
                == 2)
                .then_some(())
        });
    });
}
