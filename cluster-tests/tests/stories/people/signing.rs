//! Mail that a customer sends through the cluster is signed, and a real rspamd accepts it, also while keys change.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{
    Mailbox, Received, Rspamd, Secure, Web, Zone, need_programs, pass,
};
use serde_json::{Value, json};

use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account};

const POLICY: &str = "_dmarc.example.test. TXT v=DMARC1; p=reject";
const API: &str = "/api/v1/domains/example.test/signing";

/// Submits a message, and returns it as the recipient's server gets it. The node adds Date and Message-ID.
fn submit(sandbox: &Sandbox, node: &str, world: &Mailbox, author: &str, subject: &str) -> Received {
    let mut session = Secure::connect(sandbox.node(node).submission.expect("a submission port"));
    session.ask("EHLO office.example.test");
    assert!(session.log_in((NAME, PASSWORD)).starts_with("235"));
    // It arrives in several pieces, and has blanks that do not count.
    let body = "Some  text \t\r\n..with a dot\r\n\r\n".repeat(5_000) + " \r\n";
    let content = format!(
        "From: {author}\r\nTo:  friend@far.test,\r\n\tx@far.test\r\nSubject: {subject}\r\n\r\n{body}."
    );
    for (command, code) in [
        (format!("MAIL FROM:<{JOE}>"), "250"),
        ("RCPT TO:<friend@far.test>".to_owned(), "250"),
        ("DATA".to_owned(), "354"),
        (content, "250"),
    ] {
        let answer = session.ask(&command);
        assert!(answer.starts_with(code), "{subject}: {answer}");
    }
    wait_for(subject, || {
        world
            .received()
            .into_iter()
            .find(|it| it.subject() == subject)
    })
}

/// What `domain signing` says. It exits with 3 if replies will not pass.
fn checked(sandbox: &Sandbox, node: &str) -> Value {
    let ran = sandbox.ask(node, &["domain", "signing", DOMAIN]);
    let shown: Value = serde_json::from_slice(&ran.stdout).unwrap_or_else(|_| panic!("{ran:?}"));
    let code = if shown["check"]["passes"] == true {
        0
    } else {
        3
    };
    assert_eq!(ran.status.code(), Some(code), "{shown}");
    shown
}

/// The selector and the zone line of the newest key.
fn newest(shown: &Value) -> (String, String) {
    let key = &shown["keys"][0];
    let text = |value: &Value| {
        value
            .as_str()
            .unwrap_or_else(|| panic!("{shown}"))
            .to_owned()
    };
    (text(&key["selector"]), text(&key["record"]["line"]))
}

/// Waits until the node's page says this. The page does not ask the DNS.
fn wait_until_it_says(sandbox: &Sandbox, node: &str, text: &str) {
    let web = Web::new(sandbox.node(node).portal.expect("a portal")).sign_in(NAME, PASSWORD);
    wait_for(text, || {
        web.get("/d/example.test/signing")
            .body
            .contains(text)
            .then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn own_mail_passes_dmarc_through_a_rotation_and_the_loss_of_a_node() {
    in_its_own_world(|| {
        need_programs(&["rspamd"]);
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(POLICY);
        let rspamd = Rspamd::start(zone.address());
        let (mut world, primary) = (Mailbox::new(), Mailbox::new());
        world.come_up();
        let (relay, dns) = (world.address().to_string(), zone.address().to_string());
        let mut sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--relay", &relay, "--dns", &dns],
        );
        add_account(&sandbox);
        let passes = |mail: &Received, selector: &str| {
            let symbols = rspamd.symbols(mail);
            assert!(
                symbols.contains("R_DKIM_ALLOW") && symbols.contains("DMARC_POLICY_ALLOW"),
                "{symbols:?}"
            );
            assert!(
                mail.text.contains(&format!("s={selector};")),
                "{}",
                mail.subject()
            );
        };
        let is_signed = |mail: &Received| mail.text.contains("DKIM-Signature");

        // A key that the DNS lacks signs nothing.
        let (first, first_line) =
            newest(&sandbox.must("n1", &["domain", "signing", DOMAIN, "--new-key"]));
        assert_eq!(checked(&sandbox, "n1")["check"]["verdict"], "fail");
        let early = submit(&sandbox, "n1", &world, JOE, "early");
        assert!(!is_signed(&early) && rspamd.symbols(&early).contains("DMARC_POLICY_REJECT"));

        // The cluster finds the record by itself.
        zone.says(&format!("{POLICY}\n{first_line}"));
        wait_until_it_says(&sandbox, "n2", "This key signs your mail");
        assert_eq!(checked(&sandbox, "n2")["check"]["verdict"], "dkim");
        let signed = submit(
            &sandbox,
            "n2",
            &world,
            "\"Doe, Joe\" <joe@example.test>",
            "signed",
        );
        passes(&signed, &first);
        let mut forged = signed.clone();
        forged.text.insert_str(0, "From: boss@example.test\r\n");
        assert!(!rspamd.symbols(&forged).contains("R_DKIM_ALLOW"));

        // Another customer's key is not the account's.
        sandbox.set_up(
            "n2",
            &["domain", "add", "other.test", "--primary", "192.0.2.25"],
        );
        let (_, others) =
            newest(&sandbox.must("n2", &["domain", "signing", "other.test", "--new-key"]));
        let records = format!("{POLICY}\n{first_line}\n{others}");
        zone.says(&records);
        assert_eq!(
            sandbox.must("n2", &["domain", "signing", "other.test"])["signing"],
            true
        );
        for (subject, author) in [
            ("foreign", "eve@other.test"),
            ("two addresses", "joe@example.test, eve@other.test"),
            ("two fields", "joe@example.test\r\nFrom: eve@other.test"),
        ] {
            assert!(
                !is_signed(&submit(&sandbox, "n2", &world, author, subject)),
                "{subject}"
            );
        }

        // A failure of the DNS is not a no.
        zone.says(&format!(
            "{POLICY}\n{first}._domainkey.example.test. TXT SERVFAIL"
        ));
        assert_eq!(checked(&sandbox, "n2")["check"]["verdict"], "unknown");
        zone.says(&records);

        // The customer's program rotates. The old key signs until the new one has been in the DNS for an hour.
        let token = sandbox.must(
            "n1",
            &["account", "token", "add", NAME, "--scope", "read,settings"],
        );
        let api = Web::new(sandbox.node("n1").portal.expect("a portal"))
            .with_token(token["token"].as_str().expect("a token"));
        let (second, second_line) = newest(&api.post(&format!("{API}/keys"), &json!({})).json());
        assert_eq!(api.post(&format!("{API}/keys"), &json!({})).code, 409);
        zone.says(&format!("{records}\n{second_line}"));
        let found = api.post(&format!("{API}/check"), &json!({})).json();
        assert!(found["keys"][0]["signs_from"].is_string(), "{found}");
        passes(&submit(&sandbox, "n1", &world, JOE, "between"), &first);
        pass(&sandbox, "2h");
        let rotated = wait_for("the second key", || {
            let shown = api.get(API).json();
            (shown["keys"][0]["state"] == "active").then_some(shown)
        });
        assert!(rotated["keys"][1]["remove_from"].is_string(), "{rotated}");
        wait_until_it_says(&sandbox, "n3", "Keep its record until");

        // The node that made both keys is lost.
        sandbox.kill("n1");
        wait_for("another leader", || {
            sandbox.leader().filter(|it| it != "n1")
        });
        passes(&submit(&sandbox, "n3", &world, JOE, "rotated"), &second);
        passes(&signed, &first);

        let stopped = sandbox.must("n3", &["domain", "signing", DOMAIN, "--stop"]);
        assert_eq!(stopped["signing"], false);
        assert!(!is_signed(&submit(&sandbox, "n3", &world, JOE, "stopped")));
    });
}
