//! An operator blocks a sender in the console, every node rejects it, and the trace and the audit say why.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Web, Zone, send};

use super::console::{LAPTOP, Operator, SUBJECT, form_key, look, switch_on};
use crate::{BOB, DOMAIN, JOE, apart};

fn wait_for_replies(sandbox: &Sandbox, code: u16) {
    for node in ["n1", "n2", "n3"] {
        let reply = || send(sandbox.node(node).smtp, BOB, JOE, SUBJECT);
        wait_for(node, || (reply().code == code).then_some(()));
    }
}

fn output(sandbox: &Sandbox, command: &[&str]) -> String {
    String::from_utf8(sandbox.ask("n2", command).stdout).expect("text")
}

#[test]
#[ignore = "needs ops/test"]
fn a_sender_that_is_blocked_in_the_console_is_rejected_by_every_node() {
    apart(|| {
        let primary = Mailbox::new();
        let zone = Zone::new(Duration::from_secs(1));
        let dns = ["--dns", &zone.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &dns);
        let console = switch_on(&mut sandbox, "n1");

        let stranger = Web::new(console);
        let session = Operator::add(&sandbox, "vera", "viewer").session(&stranger);
        let viewer = stranger.clone().with_cookie(&session);
        let key = form_key(&viewer);
        let form = [
            ("key", key.as_str()),
            ("do", "add"),
            ("rule", "block"),
            ("entry", BOB),
        ];
        assert_eq!(stranger.get("/senders").code, 303);
        assert_eq!(stranger.send_form("/senders", &form).code, 303);
        assert_eq!(viewer.send_form("/senders", &form).code, 403);

        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        Operator::add(&sandbox, "olga", "operator").sign_in(&page, console);
        page.click("nav a[href='/senders']");
        page.expect("No sender is blocked or allowed");
        page.fill("input[name=entry]", &format!("Bob <{BOB}>"));
        page.press("Add the entry");
        look(&page, "senders", "Blocked for all domains until");
        page.go(&page.url());
        assert!(!page.text().contains("Blocked for all domains until"));
        wait_for_replies(&sandbox, 550);
        let entry = format!("mail from {BOB} is blocked for all domains");
        let trace = || output(&sandbox, &["mail", "trace", "--to", JOE]);
        wait_for("the trace", || trace().contains(&entry).then_some(()));
        let audit = output(&sandbox, &["audit", "--by", "olga"]);
        assert!(audit.contains("1 sender blocked until"), "{audit}");

        page.press("Remove");
        page.expect("No sender is blocked or allowed");
        wait_for_replies(&sandbox, 250);

        page.click("option[value=allow]");
        page.fill("input[name=entry]", "bad,example");
        page.press("Add the entry");
        page.expect("is not an address, a domain or a network");
        assert!(page.text().contains("Blocked and allowed senders"));
        let typed = "return ['rule', 'entry'].map((name) => document.getElementsByName(name)[0].value).join(' ')";
        assert_eq!(page.run(typed), "allow bad,example");
    });
}
