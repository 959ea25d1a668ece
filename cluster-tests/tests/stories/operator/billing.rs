//! What a customer pays for: it is counted once over all nodes, and every node reports the same at the end of the
//! month.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, pass, send};
use serde_json::Value;

use crate::{BOB, DOMAIN, JOE, apart, deliverer, wait_until_queued};

/// The usage in a month. `None`: the current one.
fn usage(sandbox: &Sandbox, node: &str, month: Option<&str>) -> Value {
    let of_domain = ["usage", "--domain", DOMAIN];
    match month {
        Some(month) => sandbox.must(node, &[&of_domain[..], &["--month", month]].concat()),
        None => sandbox.must(node, &of_domain),
    }
}

#[test]
#[ignore = "needs ops/test"]
fn a_month_is_billed_alike_by_every_node_whichever_took_the_mail() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        let plan = ["plan", "add", "standard", "--price", "5.00 EUR"];
        let offer = [
            "--quota",
            "10MB",
            "--step",
            "1MB",
            "--step-price",
            "2.00 EUR",
        ];
        let terms = ["--quota-messages", "5", "--lifetime", "quota"];
        sandbox.must("n1", &[&plan[..], &offer, &terms].concat());
        let on_it = ["domain", "set", DOMAIN, "--plan", "standard"];
        sandbox.must("n2", &[&on_it[..], &["--extra-steps", "1"]].concat());

        for node in ["n1", "n2", "n3"] {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, node).code, 250);
        }
        let delivering = deliverer(&sandbox);
        sandbox.kill(&delivering);
        let others = sandbox.alive();
        for node in &others {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, node).code, 250);
        }
        // Refused mail is not billed.
        for node in &others {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, "more").code, 452);
        }
        let one = usage(&sandbox, &others[0], None);
        assert_eq!(one["accepted"]["messages"], 5, "{one}");
        assert_eq!(one["peak_bytes"], one["accepted"]["bytes"], "{one}");
        assert_eq!(one["is_over"], false, "{one}");
        let month = one["month"].as_str().expect("a month").to_owned();

        // All mail stays queued for the rest of the month, and is delivered in the next one.
        pass(&sandbox, "31d");
        mailbox.come_up();
        mailbox.wait_for(5);
        wait_until_queued(&sandbox, &others[0], 0);
        let bill = usage(&sandbox, &others[0], Some(&month));
        assert_eq!(bill["is_over"], true, "{bill}");
        assert_eq!(bill["bill"]["amount"], "7.00", "{bill}");
        assert_eq!(bill["bill"]["extra_steps"], 1, "{bill}");
        assert_eq!(bill["accepted"], one["accepted"], "{bill}");
        assert_eq!(bill["delivered"]["messages"], 0, "{bill}");
        let next = usage(&sandbox, &others[1], None);
        assert_eq!(next["accepted"]["messages"], 0, "{next}");
        assert_eq!(next["delivered"]["messages"], 5, "{next}");
        // The stored bytes, multiplied by days, in both months together: 31 days at most.
        let days = |of: &Value| of["byte_days"].as_u64().expect("a number");
        let queued = one["accepted"]["bytes"].as_u64().expect("a number");
        let lay = days(&bill) + days(&next);
        assert!(
            lay <= queued * 32 && lay + 2 >= queued * 30,
            "{bill} {next}"
        );

        // A node that was away reports the same after its restart.
        sandbox.restart(&delivering);
        wait_for("the same bill", || {
            let asked = sandbox.ask(
                &delivering,
                &["usage", "--domain", DOMAIN, "--month", &month],
            );
            let reported: Value = serde_json::from_slice(&asked.stdout).ok()?;
            (reported == bill).then_some(())
        });
    });
}
