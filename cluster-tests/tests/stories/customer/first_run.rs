//! A new customer follows the portal to a protected domain, and watches the first outage.

use std::net::Ipv4Addr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Hook, Mailbox, Page, Zone, send};
use serde_json::json;

use super::portal::LAPTOP;
use crate::{BOB, DOMAIN, JOE, add_account, apart, portal, sign_in};

const UNPROTECTED: &str = "example.test. MX 10 mail.example.test.
mail.example.test. A 192.0.2.25
n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
";

const SMALL_PHONE: (u32, u32) = (360, 740);

/// Collects what a screen reader is told.
const LISTEN: &str = "window.heard = []; const news = document.getElementById('news');
    new MutationObserver(() => heard.push(news.textContent)).observe(news, {childList: true});";

fn look(page: &Page<'_>, name: &str) {
    page.look(&format!("look-{name}"), [SMALL_PHONE, LAPTOP]);
}

/// Waits until the list has these open steps, each named by its page.
fn expect_steps(page: &Page<'_>, left: &[&str]) {
    let script = "return [...document.querySelectorAll('.steps li a')]
        .map((link) => link.pathname.split('/').pop());";
    wait_for(&format!("the steps {left:?}"), || {
        (page.run(script) == json!(left)).then_some(())
    });
}

/// Waits until the drawing says this of our hosts' MX records.
fn expect_hosts(page: &Page<'_>, words: &str) {
    let script = "return [...document.querySelectorAll('.mx-ours .mx-fact:nth-of-type(2)')]
        .map((fact) => fact.textContent.split(' ')[0]).join(', ');";
    wait_for(words, || (page.run(script) == words).then_some(()));
}

#[test]
#[ignore = "needs ops/test"]
fn a_list_leads_to_a_protected_domain_and_an_outage_is_told_calmly() {
    apart(|| {
        let mut primary = Mailbox::new();
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(UNPROTECTED);
        let dns = ["--dns", &zone.address().to_string()];
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &dns);
        add_account(&sandbox);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--quota", "1GB"]);
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let home = format!("{}/d/{DOMAIN}", portal(&sandbox, "n1"));
        sign_in(&page, &portal(&sandbox, "n1"));
        page.expect("Not protected");

        // A server that does not let the nodes in yet has no outage.
        page.expect("We cannot reach your server yet");
        let text = page.text();
        for word in ["is queued", "Outages of your server"] {
            assert!(!text.contains(word), "{word}: {text}");
        }
        look(&page, "new");
        primary.come_up();
        drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
        expect_steps(
            &page,
            &[
                "dns",
                "notices",
                "inboxes",
                "recovery",
                "recipients",
                "signing",
            ],
        );

        // The customer copies the last record's value, and puts it into the zone.
        page.follow("Add our MX records");
        page.expect("Copy");
        look(&page, "dns");
        page.click(".records tbody tr:last-child td:last-child button");
        page.expect("Copied");
        page.follow("Recipients");
        page.expect("Recipient validation");
        let host = page.paste("textarea[name=add]");
        assert_eq!(host, "n3.holdfast.test");
        zone.says(&format!("{UNPROTECTED}example.test. MX 20 {host}."));
        page.go(&home);
        page.expect("This page is live");
        drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
        page.expect("only 1 of 3 MX records");
        expect_hosts(&page, "Missing, Missing, Listed");
        expect_steps(
            &page,
            &[
                "dns",
                "notices",
                "inboxes",
                "recovery",
                "recipients",
                "signing",
            ],
        );
        look(&page, "incomplete");
        let all = (1..=3).map(|it| format!("example.test. MX 20 n{it}.holdfast.test.\n"));
        let all = String::from_iter(all);
        let publish = |records: &str, shown: &str| {
            zone.says(records);
            wait_for(shown, || {
                drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
                page.text().contains(shown).then_some(())
            });
        };

        // Our records replace that of the customer's server.
        let (_, addresses) = UNPROTECTED.split_once('\n').expect("the MX record");
        publish(
            &format!("{addresses}{all}"),
            "Your DNS records have a fault",
        );
        let second = "return document.querySelector('.mx-chain > li + li').textContent";
        let second = page.run(second).to_string();
        assert!(
            second.contains("Your mail server") && second.contains("Missing from the DNS"),
            "{second}"
        );
        page.expect("Add our MX records");
        look(&page, "dns-fault");
        publish(&format!("{UNPROTECTED}{all}"), "Your domain is protected.");
        expect_hosts(&page, "Listed, Listed, Listed");
        expect_steps(
            &page,
            &["notices", "inboxes", "recovery", "recipients", "signing"],
        );
        let url = hook.url("/");
        let add = [
            "notify",
            "add",
            &url,
            "--domain",
            DOMAIN,
            "--private-addresses",
            "allow",
        ];
        sandbox.must("n1", &add);
        expect_steps(&page, &["inboxes", "recovery", "recipients", "signing"]);
        page.press("We do not need webmail");
        expect_steps(&page, &[]);
        page.expect("Your server is up");
        page.expect("No outage since");
        assert!(
            !page.text().contains("Queued"),
            "no counter of zero is shown"
        );
        look(&page, "protected");

        primary.go_away();
        let write =
            |subject| assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, subject).code, 250);
        write("one");
        page.expect("Your server is down");
        page.expect("Send webmail links");
        let text = page.text();
        for word in ["Finish setting up", "os error", "bytes", "ETRN", "primary"] {
            assert!(!text.contains(word), "{word}: {text}");
        }
        look(&page, "down");

        // More mail changes the page, but not the reader's place in it. Only the next headline is news.
        page.click(".reply summary");
        page.run(LISTEN);
        write("two");
        page.expect("2 messages are queued");
        assert_eq!(
            page.run("return document.activeElement.textContent"),
            "Technical details"
        );
        page.expect("The last check of your server");
        assert_eq!(page.run("return heard"), json!([]));
        primary.come_up();
        page.expect("All delivered");
        assert_eq!(page.run("return heard.at(-1)"), "All delivered");
        page.expect("Delivered afterwards");
        let figures = "return [...document.querySelectorAll('.strip-figures dd')].map((it) => it.textContent);";
        let figures = page.run(figures);
        assert_eq!([&figures[0], &figures[2], &figures[3]], ["1", "2", "2"]);
        look(&page, "after-outage");

        for (path, text) in [
            ("outages", "When your server was down"),
            ("settings", "Spam and forged senders"),
            ("recipients", "Recipient validation"),
            ("setup?for=postfix", "Steps on your server"),
            ("notices", "Who is notified"),
            ("log", "Change"),
        ] {
            page.go(&format!("{home}/{path}"));
            page.expect(text);
            look(&page, path.split('?').next().expect("a name"));
        }
        assert_eq!(page.complaints(), [""; 0]);
    });
}
