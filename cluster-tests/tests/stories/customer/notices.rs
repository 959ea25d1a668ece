//! A customer and an operator hear of an outage, by mail and by webhook.

use std::net::Ipv4Addr;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Hook, Mailbox, Page, Received, send, unquoted};
use serde_json::json;

use super::portal::{Api, LAPTOP, PHONE};
use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart, portal, sign_in, subjects};

/// The text behind `label` in a mail.
pub(crate) fn behind(mail: &Received, label: &str) -> String {
    let text = unquoted(&mail.text);
    let (_, rest) = text
        .split_once(label)
        .unwrap_or_else(|| panic!("{label}: {text}"));
    rest.split_whitespace().next().expect("a word").to_owned()
}

/// An operator's webhook.
pub(crate) fn add_hook(sandbox: &Sandbox, hook: &Hook, path: &str, format: &str) {
    let add = [
        "notify",
        "add",
        &hook.url(path),
        "--all",
        "--format",
        format,
        "--private-addresses",
        "allow",
    ];
    hook.trust(
        sandbox.must("n1", &add)["secret"]
            .as_str()
            .expect("a secret"),
    );
}

/// A reload sends no form again, and repeats neither its confirmation nor its error.
fn reload(page: &Page<'_>) {
    page.run("location.reload()");
    let script = "return document.readyState === 'complete' && !document.getElementById('outcome')";
    wait_for("the page without an outcome", || {
        (page.run(script) == true).then_some(())
    });
    page.expect("Who is notified");
}

fn a_mistake_keeps_the_form_and_a_wrong_webhook_is_noticed(page: &Page<'_>) {
    let notices = page.url();
    page.fill("input[name=address]", JOE);
    page.press("Add");
    page.expect("give one elsewhere");
    let typed = page.run("return document.querySelector('input[name=address]').value");
    assert_eq!(typed, JOE);
    page.look("notices-error", [PHONE, LAPTOP]);
    reload(page);

    page.fill("input[name=address]", "https://hooks.nowhere.test/a");
    page.press("Add");
    page.expect("has not accepted the test");
    page.expect("The secret of this webhook");
    page.look("notices-webhook", [PHONE, LAPTOP]);
    page.go(&notices.replace("/notices", "/log"));
    page.expect("target https://hooks.nowhere.test/… tested");
    page.run("history.back()");
    page.expect("Who is notified");
    assert!(!page.text().contains("has not accepted the test"));
    page.go(notices.trim_end_matches("/notices"));
    page.expect("Current settings");
    page.expect("Choose who is notified of an outage");
    page.go(&notices);
    page.press("Remove");
    page.expect("Notices no longer go to");
    reload(page);
}

#[test]
#[ignore = "needs ops/test"]
fn a_customer_confirms_a_mailbox_and_hears_of_an_outage_from_its_beginning_to_its_end() {
    apart(|| {
        let (mut primary, mut elsewhere) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        elsewhere.come_up();
        let relay = ["--relay", &elsewhere.address().to_string()];
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &relay);
        add_account(&sandbox);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "2s"]);

        let api = Api::new(&sandbox);
        let browser = Browser::start();
        for (address, why) in [(JOE, "elsewhere"), ("http://127.0.0.1:8080/", "private")] {
            let said = api.refuses("/targets", &json!({"address": address}));
            assert!(said.contains(why), "{said}");
        }
        let page = browser.open(LAPTOP, true);
        sign_in(&page, &portal(&sandbox, "n1"));
        page.go(&format!("{}/d/{DOMAIN}/notices", portal(&sandbox, "n1")));
        page.expect("Who is notified");
        a_mistake_keeps_the_form_and_a_wrong_webhook_is_noticed(&page);
        page.fill("input[name=address]", "ann@home.test");
        page.press("Add");
        page.expect("Awaiting confirmation");
        reload(&page);
        let again = api.refuses("/targets", &json!({"address": "ann@home.test"}));
        assert!(again.contains("awaits confirmation"), "{again}");
        api.post("/targets", &json!({"address": "stranger@home.test"}));
        page.picture("notices-1-added");

        // The link needs no account, and opening it changes nothing.
        let asked = elsewhere.wait_for(2);
        let asked = asked
            .iter()
            .find(|it| it.to == ["ann@home.test"])
            .expect("her mail");
        let phone = browser.open(PHONE, true);
        phone.go(&behind(asked, "To confirm: "));
        phone.expect("Should ann@home.test be notified");
        phone.picture("notices-2-confirm");
        assert!(!api.get("/targets").to_string().contains("true"));
        phone.press("Yes, send notices");
        phone.expect("ann@home.test is notified");

        primary.go_away();
        for subject in ["one", "two"] {
            assert_eq!(send(sandbox.node("n2").smtp, BOB, JOE, subject).code, 250);
        }
        let down = elsewhere.wait_for(3).remove(2);
        primary.come_up();
        let all = elsewhere.wait_for(5);
        assert_eq!(
            subjects(&all[2..]),
            [
                "The mail server of example.test is down",
                "The mail server of example.test is back",
                "The queued mail of example.test is delivered"
            ]
        );
        assert!(
            all[2..]
                .iter()
                .all(|it| it.to == ["ann@home.test"] && it.from.is_empty()),
            "{all:?}"
        );

        // The link leads to its page, also after a wrong password.
        phone.go(&format!("https://{}", behind(&all[4], "https://")));
        for password in ["a wrong one", PASSWORD] {
            phone.expect("Password");
            phone.fill("input[name=name]", NAME);
            phone.fill("input[name=password]", password);
            phone.click("form.card button");
            phone.expect(if password == PASSWORD {
                "When your server was down"
            } else {
                "Sign-in failed"
            });
        }
        phone.expect("We sent you a notice");
        phone.expect("All mail was delivered");
        phone.picture("notices-3-outages");
        let outages = api.get("/outages");
        assert_eq!(
            (&outages["outages"][0]["delivered"], &outages["outages"][1]),
            (&json!(2), &json!(null))
        );
        assert_eq!(
            sandbox.must("n3", &["domain", "outages", DOMAIN])["delivered"],
            2
        );
        page.go(&format!("{}/d/{DOMAIN}/notices", portal(&sandbox, "n1")));
        page.expect("Send a test");
        page.press("Send a test");
        page.expect("ann@home.test has accepted the test");
        page.expect("The mail server of example.test is back");
        page.picture("notices-4-sent");
        phone.go(&phone.url().replace("/outages", "/notices"));
        phone.expect("What was sent");
        phone.picture("notices-5-phone");

        phone.go(&behind(&down, "To stop these notices: "));
        phone.expect("Stop these notices");
        phone.press("Stop these notices");
        phone.expect("gets no more notices");
        assert_eq!(page.complaints(), [""; 0]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_webhook_that_hangs_delays_no_other_and_the_next_node_goes_on_under_the_same_id() {
    apart(|| {
        let mut primary = Mailbox::new();
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        for (path, format) in [
            ("/hangs", "json"),
            ("/moved", "json"),
            ("/chat", "chat"),
            ("/push", "text"),
        ] {
            add_hook(&sandbox, &hook, path, format);
        }
        // A name can have a private address, so it is checked at each attempt.
        let named = hook.url("/private").replace("127.0.0.1", "localhost");
        let added = sandbox.must("n1", &["notify", "add", &named, "--domain", DOMAIN]);
        let test = sandbox.ask(
            "n1",
            &[
                "notify",
                "test",
                added["id"].as_str().expect("an id"),
                "--domain",
                DOMAIN,
            ],
        );
        assert_eq!(test.status.code(), Some(3));
        assert!(
            String::from_utf8_lossy(&test.stdout).contains("has no public address"),
            "{test:?}"
        );

        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "1s"]);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "one").code, 250);
        let hanging = hook.wait_for("/hangs", "server.down");
        let moved = hook.wait_for("/new", "server.down");
        let chat = hook.wait_for("/chat", "is down");
        let push = hook.wait_for("/push", "is down");
        assert_eq!(
            hook.requests("/hangs").len(),
            1,
            "the others have waited for its next attempt"
        );
        for request in [&hanging, &moved, &chat, &push] {
            assert!(request.is_signed && request.id == moved.id, "{request:?}");
        }
        assert_eq!(moved.json()["data"]["domain"], DOMAIN);
        let subject = format!("{} is down: {DOMAIN}, 1 message", primary.address());
        assert!(chat.json()["text"].is_string() && push.body.starts_with(&subject));

        let sender = wait_for("the node that sends", || {
            sandbox
                .names()
                .into_iter()
                .find(|node| sandbox.log(node).contains("a notice was tried"))
        });
        sandbox.kill(&sender);
        primary.come_up();
        hook.wait_for("/new", "backlog.delivered");
        let again = wait_for("another attempt", || {
            hook.requests("/hangs").get(1).cloned()
        });
        assert_eq!((&again.id, again.is_signed), (&hanging.id, true));
        assert!(hook.requests("/private").is_empty());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn an_operator_hears_once_of_a_server_that_is_down_and_a_program_once_for_each_domain() {
    apart(|| {
        let mut primary = Mailbox::new();
        let server = primary.address().to_string();
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        // The domains announce the outage one after the other.
        let domains = [("a.test", "6s"), ("b.test", "9s"), ("c.test", "12s")];
        for (name, time) in domains {
            let options = ["--primary", &server, "--notify-after", time];
            sandbox.must("n1", &[&["domain", "add", name][..], &options].concat());
        }
        add_hook(&sandbox, &hook, "/text", "text");
        add_hook(&sandbox, &hook, "/json", "json");
        let own = ["notify", "add", &hook.url("/own"), "--domain", "a.test"];
        let options = ["--format", "text", "--private-addresses", "allow"];
        sandbox.must("n1", &[&own[..], &options].concat());
        for to in ["joe@a.test", "joe@b.test", "joe@c.test", JOE] {
            assert_eq!(send(sandbox.node("n1").smtp, BOB, to, "one").code, 250);
        }

        hook.wait_for("/json", "c.test is down");
        primary.come_up();
        // Otherwise each domain would find the server at its own next probe, which is seconds later.
        sandbox.must("n1", &["mail", "deliver", "--all"]);
        hook.wait_for("/json", "c.test is back");
        hook.wait_for("/text", "has accepted");
        let subjects = |path| {
            let requests = hook.requests(path).into_iter();
            Vec::from_iter(requests.map(|it| it.body.lines().next().unwrap().to_owned()))
        };
        let told = subjects("/text");
        let [down, back, report] = &told[..] else {
            panic!("{told:?}");
        };
        assert_eq!(*down, format!("{server} is down: 4 domains, 4 messages"));
        assert_eq!(*back, format!("{server} is back: 4 domains, 4 messages"));
        // The first report has the domains whose time had come at one survey. The others wait for ten minutes.
        let reported = [
            "a.test, 1 message",
            "2 domains, 2 messages",
            "3 domains, 3 messages",
        ];
        let reported = reported.map(|it| format!("{server} has accepted the queued mail: {it}"));
        assert!(reported.contains(report), "{report}");
        let events = hook.requests("/json");
        let down = events
            .iter()
            .filter(|it| it.json()["type"] == "server.down");
        assert_eq!(down.count(), domains.len());
        hook.wait_for("/own", "is back");
        assert_eq!(subjects("/own")[0], "The mail server of a.test is down");
        let own = hook.requests("/own");
        assert!(own.iter().all(|it| !it.body.contains("b.test")), "{own:?}");
    });
}
