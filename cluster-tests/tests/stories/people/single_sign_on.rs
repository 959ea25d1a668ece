//! People, administrators and operators sign in at their own issuers. An issuer opens nothing else.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{
    Sandbox, free_port, in_its_own_world, node_binary, wait_for,
};
use holdfast_cluster_tests::story::{
    Browser, Issuers, Mailbox, Page, Quirk, Received, Web, Zone, code,
};
use serde_json::json;

use super::inbox::{enter, fill_in, link_in, new_code, post, web};
use crate::customer::portal::{Api, LAPTOP, PHONE};
use crate::operator::console::Operator;
use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account, portal, sign_in};

const KIM: &str = "kim@example.test";
/// Ann's second domain, which has no issuer.
const SECOND: &str = "second.test";
/// Another customer's domain, and its administrator.
const OTHER: &str = "other.test";
const EVE: &str = "eve@other.test";

const WITH_COMPANY: &str = "Sign in with your company account";
const FOREIGN: &str = "This sign-in did not begin in this browser";
const NOT_LINKED: &str = "No account is linked to this sign-in";
const OVERVIEW: &str = "Current settings";

struct Stage {
    sandbox: Sandbox,
    issuers: Issuers,
    /// The `portal.url` of all nodes. It leads to n2.
    at: String,
    console: SocketAddr,
}

#[test]
#[ignore = "needs root"]
fn an_issuer_opens_inboxes_accounts_and_the_console_for_its_own_people_although_a_node_dies() {
    in_its_own_world(|| {
        let (primary, mut world) = (Mailbox::new(), Mailbox::new());
        world.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(&format!(
            "{}. A {}\nprivate.test. A 127.0.0.1",
            Issuers::HOST,
            Issuers::ADDRESS
        ));
        let (relay, dns) = (world.address().to_string(), zone.address().to_string());
        let options = ["--relay", &relay, "--dns", &dns];
        let mut stage = Stage::new(Sandbox::start_with(3, DOMAIN, primary.address(), &options));
        stage.add_customers(primary.address());
        let browser = Browser::start().with_host(Issuers::HOST, Issuers::ADDRESS);
        let [admin, person, stranger] =
            [true, true, false].map(|scripts| browser.open(LAPTOP, scripts));
        Api::new(&stage.sandbox).post("/targets", &json!({"address": "ann@home.test"}));
        admin.go(&link_in(&world.wait_for(1)[0], "To confirm"));
        admin.press("Yes, send notices");
        admin.expect("ann@home.test is notified");

        let olga = stage.an_operator_links_her_account(&admin);
        stage.ann_chooses_an_issuer(&admin);
        let is_notice =
            |it: &Received| it.subject() == "Single sign-on was turned on for example.test";
        wait_for("the notice", || {
            world.received().into_iter().find(is_notice)
        });
        stage.joe_opens_his_inbox(&person, &admin);
        stage.ann_links_her_account(&admin, &person);
        stage.false_tokens_open_nothing(&stranger);
        stage.another_customers_issuer_opens_nothing(&stranger);
        stage.an_answer_counts_once_and_in_its_own_browser(&person, &stranger);
        stage.a_removed_person_is_out(&stranger);
        stage.a_link_works_while_the_issuer_is_down(&person);
        stage.the_second_factor_is_asked_for(&admin, &person);
        stage.the_operator_signs_in(&olga, &admin);
        stage.a_sign_in_outlives_its_node(&stranger);
        stage.sessions_end_with_the_issuer(&person, &admin);
        assert_eq!([admin.complaints(), person.complaints()].concat(), [""; 0]);
    });
}

fn look(page: &Page<'_>, name: &str, text: &str) {
    page.expect(text);
    page.look(&format!("sso-{name}"), [PHONE, LAPTOP]);
}

fn expect_refusal(page: &Page<'_>, why: &str) {
    page.expect("You are not signed in");
    page.expect(why);
}

fn propose(page: &Page<'_>, url: &str) {
    for (name, value) in [
        ("url", url),
        ("client_id", Issuers::CLIENT),
        ("secret", Issuers::SECRET),
    ] {
        page.fill(&format!("#propose [name={name}]"), value);
    }
    page.press("Save and continue");
    page.press("Test the sign-in");
}

fn turn_on(page: &Page<'_>) {
    page.fill("#choose [name=current]", PASSWORD);
    page.press("Turn on single sign-on");
    page.expect("Single sign-on is on");
}

impl Stage {
    /// Restarts the nodes with one URL for their portals, and with trust in the issuers' certificate.
    fn new(mut sandbox: Sandbox) -> Self {
        let at = portal(&sandbox, "n2");
        let console = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let issuers = Issuers::start(&[
            ("company", format!("{at}/sso/{DOMAIN}/return")),
            ("other", format!("{at}/sso/{OTHER}/return")),
            ("provider", format!("https://{console}/sso/return")),
        ]);
        let secret = sandbox.folder().expect("a folder").join("client-secret");
        fs::write(&secret, format!("{}\n", Issuers::SECRET)).expect("a file");
        let trust = [("SSL_CERT_FILE", issuers.authority.clone())];
        for node in sandbox.names() {
            let file = sandbox.node(&node).config.clone();
            let text = fs::read_to_string(&file).expect("a configuration");
            let mut text = text.replace(&portal(&sandbox, &node), &at);
            if node == "n1" {
                text += &format!(
                    "\n[console]\nlisten = '{console}'\nurl = 'https://{console}'\n\
                     issuer = '{}'\nclient_id = '{}'\nclient_secret_file = '{}'\n",
                    issuers.url("provider"),
                    Issuers::CLIENT,
                    secret.display()
                );
            }
            fs::write(&file, text).expect("a configuration");
            sandbox.kill(&node);
            sandbox.restart_as(&node, &node_binary(), &trust);
        }
        sandbox.wait_until_healthy();
        Self {
            sandbox,
            issuers,
            at,
            console,
        }
    }

    fn add_customers(&self, primary: SocketAddr) {
        let sandbox = &self.sandbox;
        for domain in [SECOND, OTHER] {
            sandbox.set_up(
                "n1",
                &["domain", "add", domain, "--primary", &primary.to_string()],
            );
        }
        add_account(sandbox);
        let file = sandbox.folder().expect("a folder").join("password");
        let file = file.to_str().expect("a path");
        sandbox.set_up(
            "n1",
            &[
                "account",
                "add",
                EVE,
                "--domain",
                OTHER,
                "--password-file",
                file,
            ],
        );
        for (account, domain) in [(NAME, DOMAIN), (EVE, OTHER)] {
            let admin = self.with_password(account);
            fill_in(&admin, &format!("/d/{domain}/inboxes"), &[("do", "on")]);
            let people = format!(
                "Email,Name\n{account},Admin\njoe@{domain},Joe Roe\nkim@{domain},Kim Lee\n"
            );
            admin.import_people(domain, &people).expect("saved people");
        }
        for (to, subject) in [(JOE, "Lunch?"), (KIM, "Your salary")] {
            post(
                sandbox,
                &[to],
                &format!("From: a@far.test\nSubject: {subject}\n\nHello."),
            );
        }
    }

    fn with_password(&self, account: &str) -> Web {
        web(&self.sandbox, "n2").sign_in(account, PASSWORD)
    }

    fn go(&self, page: &Page<'_>, path: &str) {
        page.go(&format!("{}{path}", self.at));
    }

    fn sign_in_to_inbox(&self, page: &Page<'_>, subject: &str, quirk: Quirk) {
        self.go(page, &format!("/sso/{DOMAIN}/inbox"));
        Issuers::sign_in(page, subject, quirk);
    }

    fn sign_in_to_account(&self, page: &Page<'_>, domain: &str) {
        self.go(page, &format!("/sso/{domain}/account"));
        Issuers::sign_in(page, NAME, Quirk::None);
    }

    fn expect_no_inbox(&self, page: &Page<'_>) {
        self.go(page, "/inbox");
        page.expect("Code from your administrator");
    }

    fn ann_chooses_an_issuer(&self, page: &Page<'_>) {
        sign_in(page, &self.at);
        self.go(page, &format!("/d/{DOMAIN}/single-sign-on"));
        look(page, "off", "Save and continue");
        assert_eq!(
            page.read("#redirect-uri"),
            format!("{}/sso/{DOMAIN}/return", self.at)
        );
        propose(page, &self.at.replace("127.0.0.1", "private.test"));
        look(page, "test-failed", "has no public address");
        page.follow("Back to single sign-on");
        page.expect("Change the settings");
        assert!(!page.text().contains("Turn on single sign-on"));
        page.press("Discard");
        page.expect("Step 1 of 3");

        propose(page, &self.issuers.url("company"));
        Issuers::sign_in(page, NAME, Quirk::None);
        look(
            page,
            "test-worked",
            "It would open the inbox of ann@example.test",
        );
        page.follow("Back to single sign-on");
        look(page, "tested", "Turn on single sign-on");
        let begun = web(&self.sandbox, "n2").get(&format!("/sso/{DOMAIN}/inbox"));
        assert_eq!(begun.code, 404, "a proposal is not in force");
        turn_on(page);
        look(page, "on", "Renew the client secret");
    }

    fn joe_opens_his_inbox(&self, page: &Page<'_>, admin: &Page<'_>) {
        self.go(page, "/inbox/enter");
        look(page, "inbox-sign-in", WITH_COMPANY);
        page.fill("input[name=address]", JOE);
        page.press(WITH_COMPANY);
        Issuers::sign_in(page, JOE, Quirk::NewKey);
        page.expect("Lunch?");
        assert!(!page.text().contains("Your salary"));
        self.sign_in_to_inbox(page, "joe@example.test#successor", Quirk::None);
        look(
            page,
            "inbox-refused",
            "This inbox belongs to another sign-in",
        );

        self.go(admin, &format!("/d/{DOMAIN}/inboxes"));
        look(admin, "people", "Joe Roe");
        admin.follow("Joe Roe");
        look(admin, "person", "Forget this sign-in");
    }

    fn ann_links_her_account(&self, page: &Page<'_>, elsewhere: &Page<'_>) {
        self.go(elsewhere, "/sign-in");
        elsewhere.follow(WITH_COMPANY);
        look(elsewhere, "domain", "Continue");
        elsewhere.fill("input[name=domain]", &format!("{NAME}\n"));
        Issuers::sign_in(elsewhere, NAME, Quirk::None);
        expect_refusal(elsewhere, NOT_LINKED);

        let guess = [("do", "link"), ("domain", DOMAIN), ("current", "guessed")];
        let refused = fill_in(&self.with_password(NAME), "/account/sso", &guess).body;
        assert!(refused.contains("password or code is wrong"), "{refused}");
        self.go(page, "/account");
        page.follow("Link your company account");
        page.expect("Link my account");
        page.fill("input[name=current]", PASSWORD);
        page.press("Link my account");
        Issuers::sign_in(page, NAME, Quirk::None);
        look(page, "linked", "Your account is linked");

        // The issuer opens only the domain that has chosen it.
        self.sandbox.must(
            "n2",
            &[
                "account", "set", NAME, "--domain", DOMAIN, "--domain", SECOND,
            ],
        );
        self.sign_in_to_account(elsewhere, DOMAIN);
        elsewhere.expect(OVERVIEW);
        self.go(
            elsewhere,
            &format!("/d/{DOMAIN}/inboxes/person?mailbox=kim"),
        );
        elsewhere.press("Create a link");
        elsewhere.expect("sign in with your password");
        let path = format!("/d/{SECOND}/mail");
        assert_eq!(self.with_password(NAME).get(&path).code, 200);
        assert_eq!(
            elsewhere.run(&format!("return fetch('{path}').then((it) => it.status)")),
            404
        );
        self.sandbox
            .must("n2", &["account", "set", NAME, "--domain", DOMAIN]);
    }

    fn false_tokens_open_nothing(&self, page: &Page<'_>) {
        for (quirk, why) in [
            (Quirk::OtherAudience, "the token is for another client"),
            (
                Quirk::OtherIssuer,
                "the token is from another identity provider",
            ),
            (Quirk::Unsigned, "the token has no valid signature"),
            (Quirk::Expired, "the token has expired"),
        ] {
            self.sign_in_to_inbox(page, JOE, quirk);
            page.click(".reply summary");
            expect_refusal(page, why);
        }
        self.sign_in_to_inbox(page, KIM, Quirk::Unverified);
        expect_refusal(page, "has not verified the mail address");
        self.expect_no_inbox(page);
    }

    /// Eve's issuer uses the subjects and addresses of Ann's people.
    fn another_customers_issuer_opens_nothing(&self, page: &Page<'_>) {
        self.go(page, "/sign-in");
        page.fill("input[name=name]", EVE);
        page.fill("input[name=password]", &format!("{PASSWORD}\n"));
        page.expect(OVERVIEW);
        self.go(page, &format!("/d/{OTHER}/single-sign-on"));
        propose(page, &self.issuers.url("other"));
        Issuers::sign_in(page, EVE, Quirk::None);
        page.expect("It would open the inbox of eve@other.test");
        page.follow("Back to single sign-on");
        turn_on(page);

        self.sign_in_to_account(page, OTHER);
        expect_refusal(page, NOT_LINKED);
        self.go(page, &format!("/sso/{OTHER}/inbox"));
        Issuers::sign_in(page, JOE, Quirk::Stops);
        let answer = page.read("#return");
        page.go(&answer.replacen(OTHER, DOMAIN, 1));
        expect_refusal(page, FOREIGN);
        page.go(&answer);
        expect_refusal(page, "This account belongs to another domain");
        self.expect_no_inbox(page);
    }

    fn an_answer_counts_once_and_in_its_own_browser(&self, page: &Page<'_>, other: &Page<'_>) {
        for quirk in [Quirk::Stops, Quirk::StopsAndRepeats] {
            self.sign_in_to_inbox(page, JOE, quirk);
            let answer = page.read("#return");
            other.go(&answer);
            expect_refusal(other, FOREIGN);
            page.go(&answer);
            page.expect("Lunch?");
            page.go(&answer.replacen(&self.at, &portal(&self.sandbox, "n3"), 1));
            expect_refusal(page, "The sign-in was used already");
        }
        self.expect_no_inbox(other);
    }

    fn a_removed_person_is_out(&self, page: &Page<'_>) {
        self.sign_in_to_inbox(page, "kim@example.test#former", Quirk::None);
        page.expect("Your salary");
        let path = format!("/d/{DOMAIN}/inboxes");
        let unbind = [("do", "unbind"), ("inbox", "kim")];
        fill_in(&self.with_password(NAME), &path, &unbind);
        self.expect_no_inbox(page);

        self.sign_in_to_inbox(page, KIM, Quirk::None);
        page.expect("Your salary");
        let path = format!("/d/{DOMAIN}/inboxes/person");
        let removed = fill_in(
            &self.with_password(NAME),
            &path,
            &[("do", "remove"), ("mailbox", "kim")],
        );
        assert_eq!(removed.code, 303, "{removed:?}");
        self.expect_no_inbox(page);
        self.sign_in_to_inbox(page, KIM, Quirk::None);
        expect_refusal(page, "list of people");
    }

    fn a_link_works_while_the_issuer_is_down(&self, page: &Page<'_>) {
        self.sign_in_to_inbox(page, JOE, Quirk::Down);
        look(page, "down", "The sign-in service does not answer");
        let code = new_code(&self.with_password(NAME), "joe");
        let joe = enter(&web(&self.sandbox, "n2"), JOE, &code, 1).expect("an inbox");
        assert!(joe.get("/inbox").body.contains("Lunch?"));
    }

    fn the_second_factor_is_asked_for(&self, page: &Page<'_>, elsewhere: &Page<'_>) {
        const FORM: &str = "form[action='/account/codes']";
        let now = || UNIX_EPOCH.elapsed().expect("a time").as_secs();
        self.go(page, "/account");
        page.press("Set up two-factor authentication");
        let key = page.read(&format!("{FORM} code.token"));
        page.fill(&format!("{FORM} [name=current]"), PASSWORD);
        page.fill(&format!("{FORM} [name=code]"), &code(&key, now()));
        page.press("Turn on two-factor authentication");
        page.expect("You need a code when you sign in");

        self.sign_in_to_account(elsewhere, DOMAIN);
        elsewhere.fill(
            "input[name=code]",
            &format!("{}\n", code(&key, now() - 600)),
        );
        look(elsewhere, "code", "The code is wrong");
        let ends_at = "return fetch('/account').then((it) => new URL(it.url).pathname)";
        assert_eq!(elsewhere.run(ends_at), "/sign-in");
        elsewhere.fill("input[name=code]", &format!("{}\n", code(&key, now() + 30)));
        elsewhere.expect(OVERVIEW);
    }

    fn an_operator_links_her_account(&self, page: &Page<'_>) -> Operator {
        let olga = Operator::add(&self.sandbox, "olga", "operator");
        page.go(&format!("https://{}/sso/begin", self.console));
        Issuers::sign_in(page, "olga", Quirk::None);
        expect_refusal(page, NOT_LINKED);
        olga.sign_in(page, self.console);
        page.follow("Single sign-on");
        page.fill("input[name=current]", &olga.password);
        page.fill("input[name=code]", &olga.code());
        page.press("Link my account");
        Issuers::sign_in(page, "olga", Quirk::None);
        look(page, "console-linked", "Your account is linked");
        page.press("Sign out");
        look(page, "console-sign-in", WITH_COMPANY);
        olga
    }

    fn the_operator_signs_in(&self, olga: &Operator, page: &Page<'_>) {
        page.go(&format!("https://{}/", self.console));
        page.follow(WITH_COMPANY);
        Issuers::sign_in(page, "olga", Quirk::None);
        look(page, "console-code", "Enter your code");
        page.fill("input[name=code]", &format!("{}\n", olga.code()));
        page.expect("Regions and nodes");
    }

    /// From now on the story uses n1, as a load balancer would.
    fn a_sign_in_outlives_its_node(&mut self, page: &Page<'_>) {
        self.sign_in_to_inbox(page, JOE, Quirk::Stops);
        let answer = page.read("#return");
        self.sandbox.kill("n2");
        // This waits for a leader.
        self.sandbox
            .set_up("n1", &["domain", "set", SECOND, "--probe", "10m"]);
        let former = std::mem::replace(&mut self.at, portal(&self.sandbox, "n1"));
        page.go(&answer.replacen(&former, &self.at, 1));
        page.expect("Lunch?");
    }

    fn sessions_end_with_the_issuer(&self, by_issuer: &Page<'_>, by_password: &Page<'_>) {
        let overview = format!("/d/{DOMAIN}");
        for (path, text) in [("/inbox", "Lunch?"), (overview.as_str(), OVERVIEW)] {
            self.go(by_issuer, path);
            by_issuer.expect(text);
        }
        self.sandbox
            .must("n1", &["domain", "set", DOMAIN, "--remove-issuer"]);
        self.expect_no_inbox(by_issuer);
        self.go(by_issuer, &overview);
        by_issuer.expect("Password");
        self.go(by_password, &format!("{overview}/single-sign-on"));
        by_password.expect("Single sign-on is off");

        let audit = String::from_utf8(self.sandbox.ask("n1", &["audit"]).stdout).expect("text");
        assert!(audit.contains(&self.issuers.url("company")), "{audit}");
        let logs = ["n1", "n2", "n3"]
            .map(|node| self.sandbox.log(node))
            .concat();
        assert!(!(audit + &logs).contains(Issuers::SECRET));
    }
}
