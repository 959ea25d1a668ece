//! An operator finds out why mail waits, and acts, with the console alone. No other person can press its buttons.

use std::collections::BTreeSet;

use holdfast_cluster_tests::harness::{DNS, Run, Sandbox, free_port, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Web, send};

use super::console::{LAPTOP, Operator, SUBJECT, form_key, look, switch_on};
use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, subjects};

/// Each action with what it acts on, in an order in which all succeed.
const ACTIONS: [(&str, &str); 9] = [
    ("deliver", DOMAIN),
    ("check", DOMAIN),
    ("pause", DOMAIN),
    ("end-pause", DOMAIN),
    ("hold", DOMAIN),
    ("release", DOMAIN),
    ("drain", "n3"),
    ("undrain", "n3"),
    ("unlock", NAME),
];

/// The entries of the audit that have this name.
fn acts_of(sandbox: &Sandbox, name: &str) -> Vec<String> {
    let ran = sandbox.ask("n1", &["audit"]);
    assert!(ran.status.success(), "{ran:?}");
    let audit = String::from_utf8(ran.stdout).expect("text");
    let entries = audit.lines().filter(|line| line.contains(name));
    entries.map(str::to_owned).collect()
}

/// The status code of the customer's sign-in at the portal.
fn sign_in(sandbox: &Sandbox, password: &str) -> u16 {
    let portal = Web::new(sandbox.node("n1").portal.expect("a portal"));
    let fields = [("name", NAME), ("password", password)];
    portal.send_form("/sign-in", &fields).code
}

pub(super) fn lock_the_account(sandbox: &Sandbox) {
    for _ in 0..5 {
        assert_eq!(sign_in(sandbox, "guessed"), 401);
    }
}

/// Sends each form without the right, and then the same form as the operator Olga. The primary must be down.
pub(super) fn try_every_button(sandbox: &Sandbox, stranger: &Web, viewer: &Web, olga: &Web) {
    let sent = send(sandbox.node("n1").smtp, BOB, JOE, SUBJECT);
    let id = sent.text.split_whitespace().nth(3).expect("an id");
    lock_the_account(sandbox);
    assert_eq!(sign_in(sandbox, PASSWORD), 401, "the account is locked");

    let otto = Operator::add(sandbox, "otto", "operator");
    sandbox.must("n1", &["account", "set", "otto", "--may-act", "no"]);
    let without_grant = stranger.clone().with_cookie(&otto.session(stranger));
    let other_site = olga.clone().on_another_site();
    let [key, viewers_key, ottos_key] = [olga, viewer, &without_grant].map(form_key);
    let refused = [
        ("no session", stranger, &key, 303),
        ("a viewer", viewer, &viewers_key, 403),
        ("no grant", &without_grant, &ottos_key, 403),
        ("another site", &other_site, &key, 403),
        ("the key of another session", olga, &viewers_key, 403),
    ];
    let pages = [
        &format!("/trace?id={id}"),
        "/domains/example.test",
        "/nodes/n3",
        "/accounts",
    ];
    let html_for = |web: &Web| pages.map(|path| web.get(path).body).concat();
    for (verb, name) in ACTIONS {
        let path = format!("/actions/{verb}");
        wait_for(&path, || html_for(olga).contains(&path).then_some(()));
        let since = if verb == "end-pause" {
            old_pages_change_no_pause(olga, &key)
        } else {
            String::new()
        };
        let press = |web: &Web, key: &str| {
            let fields = [
                ("key", key),
                ("name", name),
                ("id", id),
                ("for", "1h"),
                ("since", &since),
            ];
            web.send_form(&path, &fields)
        };
        for web in [viewer, &without_grant] {
            assert!(!html_for(web).contains("/actions/"), "before {verb}");
        }
        let audit = acts_of(sandbox, "");
        for (who, web, key, code) in refused {
            let reply = press(web, key);
            let is_sent_away = reply.head.contains("location: /sign-in");
            assert_eq!(
                (reply.code, is_sent_away),
                (code, code == 303),
                "{who}: {verb}"
            );
        }
        drop(olga.get(&format!("{path}?key={key}&name={name}&id={id}&for=1h")));
        assert_eq!(acts_of(sandbox, ""), audit, "{verb}");

        let before = acts_of(sandbox, "olga").len();
        let reply = press(olga, &key);
        if verb == "check" {
            assert_eq!(reply.code, 200, "{reply:?}");
        } else {
            assert_eq!(reply.code, 303, "{reply:?}");
            assert!(reply.confirmation().is_some(), "{reply:?}");
            assert!(
                acts_of(sandbox, "olga").len() > before,
                "{verb} is not in the audit"
            );
        }
    }
    assert_eq!(sign_in(sandbox, PASSWORD), 303, "the account is unlocked");
    let acts = acts_of(sandbox, "olga").concat();
    assert!(acts.contains("undrained node n3"), "{acts}");
}

/// Delivery must be paused. Returns the value that names this pause in a form.
fn old_pages_change_no_pause(olga: &Web, key: &str) -> String {
    let old = [
        ("key", key),
        ("name", DOMAIN),
        ("for", "1h"),
        ("since", "1"),
    ];
    for path in ["/actions/pause", "/actions/end-pause"] {
        assert_eq!(olga.send_form(path, &old).code, 409, "{path}");
    }
    let question = olga.get(&format!("/actions/end-pause?name={DOMAIN}"));
    question.field("since").expect("a pause")
}

#[test]
#[ignore = "needs root"]
fn an_operator_finds_why_mail_waits_sees_a_broken_link_drains_a_node_and_delivers() {
    in_its_own_world(|| {
        let mut run = Run::with_names_without_relays(3);
        let mut primary = Mailbox::at((DNS.ip(), free_port()).into());
        let server = primary.address().to_string();
        run.sandbox
            .set_up("n1", &["domain", "set", DOMAIN, "--primary", &server]);
        let console = switch_on(&mut run.sandbox, "n1");
        let at = format!("https://{console}");
        let with_id = format!("{SUBJECT}\r\nMessage-ID: {MESSAGE_ID}");
        assert_eq!(
            send(run.sandbox.node("n2").smtp, BOB, JOE, &with_id).code,
            250
        );
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        Operator::add(&run.sandbox, "olga", "operator").sign_in(&page, console);

        let message = finds_why_it_waits(&page);
        pauses_and_checks_the_domain(&run.sandbox, &page, &message);
        drains_beside_a_broken_link(&mut run, &page, &at);

        // The server is back, but defers the message.
        primary.be_busy();
        primary.come_up();
        page.reload_until(&message, "reports a problem of its own");
        page.press("Deliver now");
        page.expect("Delivery was started");
        primary.be_ready();
        page.press("Deliver now");
        assert_eq!(subjects(&primary.wait_for(1)), [SUBJECT]);
        page.reload_until(&message, "Delivered to joe@example.test");
    });
}

const MESSAGE_ID: &str = "<offer-7@sender.test>";

/// Returns the URL of the message's page.
fn finds_why_it_waits(page: &Page<'_>) -> String {
    const WHY: &str = "because the customer's server refuses connections";
    page.click("nav a[href='/trace']");
    page.fill("input[name=to]", &format!("{JOE}\n"));
    page.expect(BOB);
    page.reload_until(&page.url(), WHY);
    for (column, text) in [("Sender", BOB), ("Recipient", JOE), ("State", "Queued for")] {
        let cell = page.read(&format!("td[data-label={column}]"));
        assert!(cell.contains(text), "{column}: {cell}");
    }
    page.click("tbody a[href^='/trace?id=']");
    look(page, "waiting", "Deliver now");
    assert!(page.read("#whereabouts").contains(WHY));
    let message = page.url();
    page.follow("New");
    page.fill("input[name=id]", &format!("{MESSAGE_ID}\n"));
    page.expect("Where the message is");
    assert_eq!(page.url(), message);
    page.click("#whereabouts summary");
    page.expect("os error");
    page.press("Hold");
    page.expect("The message was put on hold");
    page.press("Release");
    page.expect("The message was released");
    message
}

fn pauses_and_checks_the_domain(sandbox: &Sandbox, page: &Page<'_>, message: &str) {
    page.click("#whereabouts a[href^='/domains/']");
    page.click("select[name=for] option[value='4h']");
    // As if a card were gone in the next version of the page.
    page.run("document.getElementById('live').prepend(document.createElement('hr'))");
    let is_updated = || page.run("return document.querySelector('#live > hr') === null") == true;
    wait_for("an update", || is_updated().then_some(()));
    let chosen = page.run("return document.querySelector('select[name=for]').value");
    assert_eq!(
        chosen, "4h",
        "an update has changed the length of the pause"
    );
    page.press("Pause delivery");
    look(page, "paused", "Delivery was paused");
    let moved = page.run(
        "const top = () => document.getElementById('live').getBoundingClientRect().top; \
         const before = top(); dropConfirmation(); return top() - before",
    );
    assert_eq!(moved, 0, "the buttons move when the confirmation goes");
    let listed = sandbox.ask("n1", &["mail", "list"]).stdout;
    let listed = String::from_utf8_lossy(&listed);
    assert!(listed.contains("delivery is paused"), "{listed}");
    page.press("Check the domain");
    look(page, "check", "Check of example.test");
    page.go(message);
    page.press("End the pause");
    look(page, "end-pause", "Delivery was paused by olga");
    page.press("End the pause now");
    page.expect("The pause was ended");
    assert_eq!(page.url(), message);
}

/// While n2 and n3 are separated, the cluster needs n1.
fn drains_beside_a_broken_link(run: &mut Run, page: &Page<'_>, at: &str) {
    const BROKEN: &str = "n2 cannot reach n3";
    page.go(at);
    page.expect("1 queued now");
    page.expect("All links work");
    run.cut(&BTreeSet::from([(2, 3), (3, 2)]));
    look(page, "broken-link", BROKEN);
    let marked = "return document.querySelectorAll('.map .link.broken').length";
    wait_for("the mark", || (page.run(marked) == 1).then_some(()));
    assert_eq!(page.text().matches("n2 cannot reach").count(), 1);
    page.click("a[href='/nodes/n1']");
    look(page, "needed-node", "Do not stop n1 now");
    let buttons = "return document.querySelectorAll('form[action=\"/actions/drain\"]').length";
    assert_eq!(page.run(buttons), 0);
    page.go(&format!("{at}/actions/drain?name=n1"));
    look(page, "unsafe-drain", "cannot reach");
    assert!(!page.text().contains("Drain the node"));

    run.cut(&BTreeSet::new());
    page.go(at);
    page.expect("All links work");
    page.expect("The cluster is healthy");
    page.click("a[href='/nodes/n2']");
    page.press("Drain");
    look(page, "drain", "Drain n2?");
    page.press("Drain the node");
    page.expect("n2 was drained");
    look(page, "drained", "n2 is drained");
    let wait_until_ready_is = |is_ready: bool| {
        wait_for("the readiness of n2", || {
            (run.sandbox.node("n2").get("/readyz").ok()?.is_ok == is_ready).then_some(())
        });
    };
    wait_until_ready_is(false);
    // A colleague undrains the node while the page is open.
    run.sandbox.must("n1", &["node", "undrain", "n2"]);
    page.expect("n2 is up");
    assert!(!page.text().contains("n2 was drained"));
    wait_until_ready_is(true);
}
