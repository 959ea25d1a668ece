//! A customer acts without the provider: pauses delivery, moves to another server, and invites a colleague.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{Sandbox, have_address, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Secure, Web, code, pass, send};
use serde_json::json;

use super::notices::behind;
use super::portal::{Api, LAPTOP, PHONE};
use crate::{
    BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart, portal, queued, sign_in, subjects,
};

/// An address for examples, which counts as public. The story has it in its own network.
const NEW_SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 77));

/// Three nodes, and the customer's confirmed mailbox outside the domain.
fn start(primary: &Mailbox) -> (Sandbox, Mailbox) {
    let mut elsewhere = Mailbox::new();
    elsewhere.come_up();
    let relay = ["--relay", &elsewhere.address().to_string()];
    let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &relay);
    add_account(&sandbox);
    let api = Api::new(&sandbox);
    let added = api.post("/targets", &json!({"address": "ann@home.test"}));
    let link = behind(&elsewhere.wait_for(1)[0], "To confirm: ");
    let (_, code) = link.split_once("code=").expect("a code");
    let id = added["id"].as_str().expect("an id");
    api.post(
        &format!("/targets/{id}/confirm"),
        &json!({"code": code.split('&').next()}),
    );
    (sandbox, elsewhere)
}

fn wait_for_notice(mailbox: &Mailbox, subject: &str, times: usize) {
    wait_for(subject, || {
        let all = mailbox.received();
        (all.iter().filter(|it| it.subject() == subject).count() == times).then_some(())
    });
}

fn problems(sandbox: &Sandbox) -> Vec<String> {
    let shown = sandbox.must("n2", &["domain", "show", DOMAIN]);
    let all = shown["problems"].as_array().expect("problems").iter();
    all.map(|it| it["kind"].as_str().expect("a word").to_owned())
        .collect()
}

fn pictures(page: &Page<'_>, name: &str) {
    page.look(name, [PHONE, LAPTOP]);
}

#[test]
#[ignore = "needs ops/test"]
fn mail_waits_during_a_restore_beyond_its_lifetime_and_arrives_when_the_pause_ends_by_itself() {
    apart(|| {
        let mut primary = Mailbox::new();
        primary.come_up();
        let (sandbox, elsewhere) = start(&primary);
        let settings = [
            "--lifetime",
            "1h",
            "--while-up",
            "pass",
            "--recipients",
            "verify",
        ];
        sandbox.must("n1", &[&["domain", "set", DOMAIN][..], &settings].concat());
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/delivery"));
        page.expect("Only your provider can change");
        pictures(&page, "delivery-1");
        page.press("Pause delivery");
        page.expect("Delivery is paused until");
        pictures(&page, "delivery-2-paused");

        // The server is up, and has no mailboxes yet.
        primary.has_only(&[]);
        let api = Api::new(&sandbox);
        assert!(
            api.refuses("/pause", &json!({"seconds": 8 * 86_400}))
                .contains("7 days")
        );
        assert!(api.post("/pause", &json!({"seconds": 3 * 86_400}))["until"].is_string());
        pass(&sandbox, "10m");
        wait_for_notice(&elsewhere, "Delivery for example.test is paused", 1);
        for (node, subject) in [("n2", "one"), ("n3", "two")] {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, subject).code, 250);
        }
        let mut session = Secure::connect(sandbox.node("n1").smtp);
        session.ask("EHLO mail.example.test");
        let answer = session.ask(&format!("ETRN {DOMAIN}"));
        assert!(
            answer.starts_with("458") && answer.contains("paused"),
            "{answer}"
        );
        assert!(api.refuses("/deliver", &json!({})).contains("paused"));

        pass(&sandbox, "25h");
        wait_for_notice(&elsewhere, "Delivery for example.test is still paused", 1);
        sandbox.settle();
        assert_eq!((queued(&sandbox, "n1"), primary.times_asked(JOE)), (2, 0));
        let found = problems(&sandbox);
        let has = |word: &str| found.iter().any(|it| it == word);
        assert!(
            has("paused") && !has("stalled") && !has("expiring"),
            "{found:?}"
        );

        primary.has_only(&[JOE]);
        pass(&sandbox, "2d");
        assert_eq!(subjects(&primary.wait_for(2)), ["one", "two"]);
        wait_for_notice(
            &elsewhere,
            "Delivery for example.test is no longer paused",
            1,
        );
        assert!(api.get("/pause")["until"].is_null());

        let paused = sandbox.must("n3", &["domain", "pause", DOMAIN, "--for", "4h"]);
        assert!(paused["paused_until"].is_string(), "{paused}");
        assert_eq!(send(sandbox.node("n3").smtp, BOB, JOE, "three").code, 250);
        sandbox.must("n1", &["domain", "pause", DOMAIN, "--end"]);
        assert_eq!(primary.wait_for(3)[2].subject(), "three");
    });
}

/// Each code counts once, and goes by the real time.
struct Authenticator {
    key: String,
    step: u64,
}

impl Authenticator {
    fn next(&mut self) -> String {
        let now = || {
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .expect("a time")
                .as_secs()
                / 30
        };
        // The code of the next step is valid too.
        self.step = (self.step + 1).max(now());
        wait_for("the next code", || (self.step <= now() + 1).then_some(()));
        code(&self.key, self.step * 30)
    }

    fn confirm(&mut self, page: &Page<'_>, password_field: &str, button: &str) {
        page.fill(&format!("input[name={password_field}]"), PASSWORD);
        page.fill("input[name=code]", &self.next());
        page.click(button);
    }
}

#[test]
#[ignore = "needs root"]
fn a_change_of_the_server_is_announced_can_be_cancelled_and_then_takes_the_queued_mail() {
    in_its_own_world(|| {
        have_address(NEW_SERVER);
        let burnt = Mailbox::new();
        let mut new = Mailbox::at(SocketAddr::new(NEW_SERVER, 2525));
        new.come_up();
        let (sandbox, elsewhere) = start(&burnt);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--server-change", "2h"]);
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let at = portal(&sandbox, "n1");
        let delivery = format!("{at}/d/{DOMAIN}/delivery");
        sign_in(&page, &at);
        page.go(&format!("{at}/account"));
        page.press("Set up two-factor authentication");
        page.expect("Scan this with your authenticator");
        let form = "form[action='/account/codes']";
        let key = page.read(&format!("{form} code.token"));
        let mut codes = Authenticator { key, step: 0 };
        page.fill(&format!("{form} input[name=code]"), &codes.next());
        page.fill(&format!("{form} input[name=current]"), PASSWORD);
        page.press("Turn on two-factor authentication");
        page.expect("You need a code when you sign in.");
        page.go(&delivery);
        page.expect("has had two-factor authentication for seven days");

        pass(&sandbox, "8d");
        sandbox.settle();
        page.go(&delivery);
        page.expect("Password");
        page.fill("input[name=name]", NAME);
        codes.confirm(&page, "password", "form.card button");
        page.expect("New server");
        pictures(&page, "delivery-3-server");
        assert_eq!(send(sandbox.node("n2").smtp, BOB, JOE, "one").code, 250);

        // The address is checked before a code is used up.
        for (server, why) in [
            ("127.0.0.1:2525", "private"),
            ("192.0.2.77:6379", "port 25"),
        ] {
            page.fill("input[name=server]", server);
            page.fill("input[name=current]", PASSWORD);
            page.fill("input[name=code]", "000000");
            page.click("button[value=server]");
            page.expect("Nothing was changed");
            page.expect(why);
            page.go(&delivery);
            page.expect("New server");
        }
        for times in [1, 2] {
            page.fill("input[name=server]", &new.address().to_string());
            codes.confirm(&page, "current", "button[value=server]");
            page.expect("Cancel the change");
            wait_for_notice(
                &elsewhere,
                "All mail of example.test is about to go to another server",
                times,
            );
            if times == 1 {
                pictures(&page, "delivery-4-waiting");
                sandbox.must("n3", &["domain", "cancel-server-change", DOMAIN]);
                wait_for_notice(
                    &elsewhere,
                    "The change of the mail server of example.test is cancelled",
                    1,
                );
                page.go(&delivery);
                page.expect("New server");
            }
        }
        sandbox.settle();
        assert!(problems(&sandbox).iter().any(|it| it == "server_change"));
        assert_eq!(new.connections(), 0);

        pass(&sandbox, "121m");
        assert_eq!(subjects(&new.wait_for(1)), ["one"]);
        wait_for_notice(
            &elsewhere,
            "The mail of example.test goes to another server now",
            1,
        );
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_colleague_joins_with_a_link_gets_this_domain_only_and_is_removed_again() {
    apart(|| {
        let (sandbox, elsewhere) = start(&Mailbox::new());
        sandbox.set_up(
            "n1",
            &["domain", "add", "other.test", "--primary", "127.0.0.1:2526"],
        );
        sandbox.must(
            "n1",
            &[
                "account",
                "set",
                NAME,
                "--domain",
                DOMAIN,
                "--domain",
                "other.test",
            ],
        );
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let at = portal(&sandbox, "n1");
        page.go(&format!("{at}/d/{DOMAIN}/people"));
        page.expect("Password");
        page.fill("input[name=name]", NAME);
        page.fill("input[name=password]", PASSWORD);
        page.click("form.card button");
        page.expect("Invite a colleague");
        page.fill("input[name=name]", "cy");
        page.fill("input[name=current]", PASSWORD);
        page.press("Create the link");
        page.expect("it is shown only once");
        pictures(&page, "people-1-invited");
        let link = page.read("code.token");
        let path = &link[link.find("/join").expect("a link")..];

        // A scanner opens the link first.
        let web = Web::new(sandbox.node("n2").portal.expect("a portal"));
        wait_for("the invitation", || {
            (web.get(path).code == 200).then_some(())
        });
        let his_browser = Browser::start();
        let phone = his_browser.open(PHONE, true);
        phone.go(&format!("{at}{path}"));
        phone.expect("Join example.test");
        phone.picture("people-2-join");
        phone.fill("input[name=password]", "another long password");
        phone.press("Create my account");
        phone.expect("Sign out");
        wait_for_notice(
            &elsewhere,
            "A colleague now has an account for example.test",
            1,
        );
        assert_eq!(
            web.send_form(path, &[("password", "the password of a thief")])
                .code,
            422
        );

        let cy = web.sign_in("cy@example.test", "another long password");
        assert_eq!(cy.get("/d/other.test").code, 404);
        let people = cy.get(&format!("/d/{DOMAIN}/people"));
        assert!(
            people.code == 200 && !people.body.contains("name=\"read\""),
            "{people:?}"
        );

        page.go(&format!("{at}/d/{DOMAIN}/people"));
        page.expect("cy@example.test");
        pictures(&page, "people-3-joined");
        page.press("Remove");
        page.expect("was removed");
        wait_for("the end of his session", || {
            (cy.get(&format!("/d/{DOMAIN}")).code == 303).then_some(())
        });
    });
}
