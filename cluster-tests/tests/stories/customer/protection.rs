//! A domain is green only while it is protected, in every view.

use std::net::Ipv4Addr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Hook, Mailbox, Page, Zone, pass, send};

use super::portal::{Api, LAPTOP, PHONE};
use crate::{BOB, DOMAIN, JOE, add_account, apart, portal, sign_in, subjects};

const UNPROTECTED: &str = "example.test. MX 10 mail.example.test.
mail.example.test. A 192.0.2.25
n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
";

/// All that show a domain's state, at the first node.
struct Views<'a> {
    api: Api,
    pages: [(&'static str, Page<'a>); 2],
}

impl Views<'_> {
    /// Waits until all show this state. The pages are never reloaded, and have `text`.
    fn show(&self, sandbox: &Sandbox, (state, colour): (&str, &str), text: &str) {
        wait_for(&format!("the state {state}"), || {
            let listed = sandbox
                .ask("n1", &["domain", "list", "--state", state])
                .stdout;
            let metrics = sandbox.node("n1").get("/metrics").ok()?.text;
            let is_counted = metrics.contains(&format!("holdfast_domains{{state=\"{state}\"}} 1"));
            let in_api = self.api.get("");
            let problem = in_api["problems"][0]["kind"]
                .as_str()
                .unwrap_or("protected");
            (!listed.is_empty() && is_counted && in_api["colour"] == colour && problem == state)
                .then_some(())
        });
        for (device, page) in &self.pages {
            page.expect(text);
            page.picture(&format!("state-{state}-{device}"));
        }
    }
}

#[test]
#[ignore = "needs ops/test"]
fn every_view_says_when_a_domain_is_not_protected_and_why() {
    apart(|| {
        let mut primary = Mailbox::new();
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        primary.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(UNPROTECTED);
        let dns = ["--dns", &zone.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &dns);
        add_account(&sandbox);
        sandbox.must(
            "n1",
            &[
                "notify",
                "add",
                &hook.url("/"),
                "--all",
                "--private-addresses",
                "allow",
            ],
        );
        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "2s"]);
        let browser = Browser::start();
        let pages = [("laptop", LAPTOP), ("phone", PHONE)].map(|(device, size)| {
            let page = browser.open(size, true);
            sign_in(&page, &portal(&sandbox, "n1"));
            (device, page)
        });
        let views = Views {
            api: Api::new(&sandbox),
            pages,
        };
        views.show(&sandbox, ("unprotected", "red"), "Not protected");

        // The customer names one node. The cluster finds that by itself.
        zone.says(&format!(
            "{UNPROTECTED}example.test. MX 20 n3.holdfast.test."
        ));
        pass(&sandbox, "10m");
        views.show(&sandbox, ("protected", "green"), "Your server is up");

        // That node is lost.
        sandbox.kill("n3");
        views.show(
            &sandbox,
            ("unprotected", "red"),
            "n3.holdfast.test cannot accept mail",
        );
        hook.wait_for("/", "domain.unprotected");
        let status = sandbox.status_of("n1").expect("a status");
        assert!(
            status["health"]
                .to_string()
                .contains("1 domain is no longer protected"),
            "{status}"
        );
        zone.says(&format!(
            "{UNPROTECTED}example.test. MX 20 n1.holdfast.test."
        ));
        drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
        hook.wait_for("/", "domain.protected");

        // The server defers all mail, and then refuses it.
        primary.be_busy();
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        views.show(&sandbox, ("waiting", "yellow"), "1 message queued");
        pass(&sandbox, "20m");
        views.show(&sandbox, ("stalled", "red"), "has accepted no mail for");
        // One refusal is a problem only for a customer who wants to decide about each.
        sandbox.must("n1", &["domain", "set", DOMAIN, "--probation", "endless"]);
        primary.has_only(&[]);
        primary.be_ready();
        let [(_, page), _] = &views.pages;
        page.press("Deliver now");
        views.show(
            &sandbox,
            ("refused", "yellow"),
            "Your server refused 1 message",
        );
        primary.has_only(&[JOE]);
        pass(&sandbox, "2m");
        page.press("Deliver now");
        assert_eq!(subjects(&primary.wait_for(1)), ["one"]);

        primary.go_away();
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "two").code, 250);
        views.show(&sandbox, ("down", "yellow"), "Your server has been down");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--quota-messages", "1"]);
        views.show(&sandbox, ("full", "red"), "Full: no new mail is accepted");
        hook.wait_for("/", "quota.full");
        sandbox.kill("n2");
        views.show(
            &sandbox,
            ("not_accepting", "red"),
            "This backup server is cut off",
        );
        let text = page.text();
        assert!(text.contains("State not known here"), "{text}");
        assert!(text.contains("Not accepting mail now"), "{text}");
        page.look("cut-off", [PHONE, LAPTOP]);
        let checked = sandbox.ask("n1", &["domain", "check", DOMAIN]);
        let checked = String::from_utf8_lossy(&checked.stdout);
        assert!(checked.contains("this result was not stored"), "{checked}");
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_check_that_finds_the_primary_back_ends_its_outage() {
    apart(|| {
        let mut primary = Mailbox::new();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(&format!(
            "{UNPROTECTED}example.test. MX 20 n1.holdfast.test."
        ));
        let dns = ["--dns", &zone.address().to_string()];
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &dns);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--probe", "1h"]);
        let wait_for_state = |state: &str| {
            wait_for(state, || {
                let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
                (shown["state"] == state).then_some(())
            });
        };
        wait_for_state("down");

        // No mail is queued, so the node would not look again for an hour.
        primary.come_up();
        drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
        wait_for_state("protected");
    });
}
