//! The company of the story, and the rule that must hold after each event.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, node_binary, wait_for};
use holdfast_cluster_tests::story::{
    Certificate, Graph, Hook, Issuers, LastingIssuer, Mailbox, Received, Reply, Web, Zone, offer,
    pass, send,
};
use serde_json::{Value, json};

use crate::people::inbox::{between, confirm_address, enter, fill_in, link_in, web};
use crate::{BOB, DOMAIN, PASSWORD};

pub(super) const INBOXES: &str = "/d/example.test/inboxes";
pub(super) const ISSUER: &str = "/d/example.test/single-sign-on";

/// A user of the directory.
#[derive(Clone)]
pub(super) struct User {
    pub(super) id: &'static str,
    pub(super) mailbox: &'static str,
    /// Each user's private address is the id at home.test.
    pub(super) private: Private,
    pub(super) is_enabled: bool,
    pub(super) is_revoked: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Private {
    None,
    Typed,
    InDirectory,
}

impl User {
    pub(super) fn new(id: &'static str, mailbox: &'static str, private: Private) -> Self {
        Self {
            id,
            mailbox,
            private,
            is_enabled: true,
            is_revoked: false,
        }
    }

    pub(super) fn address(&self) -> String {
        format!("{}@{DOMAIN}", self.mailbox)
    }

    fn home(&self) -> String {
        format!("{}@home.test", self.id)
    }

    fn has_inbox(&self) -> bool {
        self.is_enabled && !self.is_revoked
    }
}

pub(super) struct Company {
    pub(super) sandbox: Sandbox,
    pub(super) users: Vec<User>,
    /// Users that were removed from the directory.
    pub(super) leavers: Vec<User>,
    pub(super) admin: &'static str,
    pub(super) issuer: LastingIssuer,
    pub(super) issuer_secret: &'static str,
    pub(super) graph: Graph,
    pin: String,
    hook: Hook,
    primary: Mailbox,
    world: Mailbox,
    _zone: Zone,
}

impl Company {
    pub(super) fn start(users: Vec<User>) -> Self {
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(&format!("{}. A {}", Issuers::HOST, Issuers::ADDRESS));
        let (relay, dns) = (world.address().to_string(), zone.address().to_string());
        let options = ["--relay", &relay, "--dns", &dns];
        let mut sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &options);
        let folder = sandbox.folder().expect("a folder").to_owned();
        let issuer = LastingIssuer::start(&folder, "first");
        sandbox.kill("n1");
        sandbox.restart_as(
            "n1",
            &node_binary(),
            &[("SSL_CERT_FILE", issuer.authority.clone())],
        );
        sandbox.wait_until_healthy();
        let certificate = Certificate::make(&folder, "graph.test", None);
        Self {
            sandbox,
            users,
            leavers: Vec::new(),
            admin: "it",
            issuer,
            issuer_secret: "first",
            graph: Graph::start(&certificate),
            pin: certificate.pin(),
            hook: Hook::at(Ipv4Addr::LOCALHOST.into()),
            primary,
            world,
            _zone: zone,
        }
    }

    /// People from the directory, some typed addresses, automatic links, single sign-on, and a target for notices.
    pub(super) fn prepare(&self) {
        let hook = self.hook.url("/");
        self.must(&[
            "notify",
            "add",
            &hook,
            "--domain",
            DOMAIN,
            "--format",
            "json",
            "--private-addresses",
            "allow",
        ]);
        self.add_account(self.admin, DOMAIN);
        self.publish();
        self.set_source(Graph::CLIENT.1);
        let admin = self.signed_in();
        fill_in(&admin, INBOXES, &[("do", "on")]);
        let page = admin.get(&format!("{INBOXES}/people"));
        let [key, source] = ["key", "source"].map(|it| page.field(it).expect("a form"));
        let consent = [
            ("key", &key[..]),
            ("source", &source),
            ("missing", "0"),
            ("do", "follow"),
        ];
        assert_eq!(
            admin.send_form(&format!("{INBOXES}/source"), &consent).code,
            303
        );
        self.fetch();
        for user in self.users.iter().filter(|it| it.private == Private::Typed) {
            let path = format!("{INBOXES}/person?mailbox={}", user.mailbox);
            let version = admin.get(&path).field("version").expect("a form");
            let home = user.home();
            let fields = [
                ("do", "save"),
                ("mailbox", user.mailbox),
                ("version", &version),
                ("private", &home),
            ];
            assert_eq!(fill_in(&admin, &path, &fields).code, 303);
        }
        let typed = self.users.iter().filter(|it| it.private == Private::Typed);
        for request in self.primary.wait_for(typed.count()) {
            confirm_address(&self.web(), &request);
        }
        for user in self.users.iter().filter(|it| it.is_revoked) {
            fill_in(
                &admin,
                INBOXES,
                &[("do", "revoke"), ("inbox", user.mailbox)],
            );
        }
        fill_in(&admin, INBOXES, &[("do", "automatic"), ("after", "15")]);
        self.choose_issuer();
    }

    pub(super) fn must(&self, command: &[&str]) -> Value {
        self.sandbox.must("n1", command)
    }

    pub(super) fn file(&self, text: &str) -> String {
        let file = self.sandbox.folder().expect("a folder").join("typed");
        fs::write(&file, text).expect("a file");
        file.to_str().expect("a path").to_owned()
    }

    pub(super) fn add_account(&self, name: &str, domain: &str) {
        self.must(&[
            "account",
            "add",
            name,
            "--domain",
            domain,
            "--password-file",
            &self.file(PASSWORD),
        ]);
    }

    pub(super) fn web(&self) -> Web {
        web(&self.sandbox, "n1")
    }

    pub(super) fn signed_in(&self) -> Web {
        self.web().sign_in(self.admin, PASSWORD)
    }

    pub(super) fn user(&mut self, id: &str) -> &mut User {
        self.users.iter_mut().find(|it| it.id == id).expect(id)
    }

    fn publish(&self) {
        let object = |user: &User| {
            let private =
                Vec::from_iter((user.private == Private::InDirectory).then(|| user.home()));
            json!({"id": user.id, "mail": user.address(), "userType": "Member", "accountEnabled": user.is_enabled,
                   "proxyAddresses": [], "otherMails": private})
        };
        self.graph
            .has("users", self.users.iter().map(object).collect());
        self.graph.has("groups", json!([]));
        self.graph.has("contacts", json!([]));
    }

    /// The tenant has dynamic groups, so the list is not declared whole.
    pub(super) fn set_source(&self, secret: &str) {
        let (url, token_url, file) = (self.graph.url(), self.graph.token_url(), self.file(secret));
        let mut command = vec![
            "domain",
            "source",
            DOMAIN,
            &url,
            "--private",
            "--pin",
            &self.pin,
        ];
        command.extend([
            "--token-url",
            &token_url,
            "--login",
            Graph::CLIENT.0,
            "--secret-file",
            &file,
        ]);
        self.must(&command);
    }

    /// The cluster reads the directory as it is now.
    pub(super) fn fetch(&self) {
        self.publish();
        self.pass("2h");
    }

    pub(super) fn pass(&self, time: &str) {
        pass(&self.sandbox, time);
        self.sandbox.settle();
    }

    pub(super) fn choose_issuer(&self) {
        let admin = self.signed_in();
        let client = [
            ("url", &self.issuer.url[..]),
            ("client_id", Issuers::CLIENT),
            ("secret", self.issuer_secret),
        ];
        fill_in(
            &admin,
            ISSUER,
            &[&client[..], &[("do", "propose")]].concat(),
        );
        self.test_issuer();
        self.change_issuer(&[("do", "choose")]);
    }

    pub(super) fn change_issuer(&self, fields: &[(&str, &str)]) {
        let admin = self.signed_in();
        let id = admin.get(ISSUER).field("id").expect("an issuer");
        let changed = fill_in(
            &admin,
            ISSUER,
            &[fields, &[("id", &id), ("current", PASSWORD)]].concat(),
        );
        assert!(changed.code < 400, "{changed:?}");
    }

    pub(super) fn test_issuer(&self) {
        let signed_in = self
            .web()
            .send_form("/sign-in", &[("name", self.admin), ("password", PASSWORD)]);
        let session = signed_in.cookie().expect("a session");
        let admin = self.web().with_cookie(session);
        let id = admin.get(ISSUER).field("id").expect("an issuer");
        let begun = fill_in(&admin, ISSUER, &[("do", "test"), ("id", &id)]);
        let user = &self.users[0];
        let tested = LastingIssuer::sign_in(
            &self.web(),
            &format!("{session}; "),
            &begun,
            user.id,
            &user.address(),
        );
        assert!(
            tested.body.contains("The test sign-in worked"),
            "{tested:?}"
        );
    }

    pub(super) fn by_issuer(&self, user: &User) -> Reply {
        let begun = self.web().get(&format!("/sso/{DOMAIN}/inbox"));
        LastingIssuer::sign_in(&self.web(), "", &begun, user.id, &user.address())
    }

    /// The notices of this type so far.
    pub(super) fn notices(&self, kind: &str) -> usize {
        let requests = self.hook.requests("/");
        requests
            .iter()
            .filter(|it| it.json()["type"] == kind)
            .count()
    }

    /// Waits for the notice, and checks that the overview says the same.
    pub(super) fn is_told(&self, kind: &str, advice: &str) {
        wait_for(kind, || {
            self.pass("20m");
            (self.notices(kind) > 0).then_some(())
        });
        let overview = self.signed_in().get(&format!("/d/{DOMAIN}")).body;
        assert!(overview.contains(advice), "{overview}");
    }

    pub(super) fn are_inboxes_done(&self) -> bool {
        !self
            .signed_in()
            .get(&format!("/d/{DOMAIN}"))
            .body
            .contains("We do not need webmail")
    }

    pub(super) fn answer_to(&self, address: &str) -> u16 {
        offer(self.sandbox.node("n1").smtp, BOB, address, 100).code
    }

    /// In an outage, each person reads their own mail, by the mailed link and by the issuer. No one else gets in.
    pub(super) fn has_an_outage(&mut self, event: &str) {
        assert!(self.are_inboxes_done(), "after {event}");
        let mailed_before = self.world.received().len();
        self.primary.go_away();
        let subject = |user: &User| format!("For {} after {event}", user.id);
        for user in &self.users {
            let sent = send(
                self.sandbox.node("n1").smtp,
                BOB,
                &user.address(),
                &subject(user),
            );
            assert_eq!(sent.code, 250, "{sent:?}");
        }
        assert_eq!(self.answer_to("all-staff@example.test"), 451);
        let gets_link = |user: &&User| user.has_inbox() && user.private != Private::None;
        let mut expected = Vec::from_iter(self.users.iter().filter(gets_link).map(User::home));
        let links = || self.world.received().split_off(mailed_before);
        wait_for("the links", || {
            self.pass("16m");
            (links().len() >= expected.len()).then_some(())
        });
        let mut mailed = Vec::from_iter(links().into_iter().flat_map(|it| it.to));
        mailed.sort();
        expected.sort();
        assert_eq!(mailed, expected, "after {event}");
        let sees_only_own_mail = |browser: Web, user: &User| {
            let list = browser.get("/inbox").body;
            for other in &self.users {
                assert_eq!(
                    list.contains(&subject(other)),
                    other.id == user.id,
                    "{}: {list}",
                    user.id
                );
            }
        };
        for user in self.users.iter().filter(gets_link) {
            let mail = links().into_iter().find(|it| it.to == [user.home()]);
            let browser = enter(
                &self.web(),
                &user.address(),
                &code_in(&mail.expect("a link")),
                1,
            );
            sees_only_own_mail(browser.expect("an inbox"), user);
        }
        for user in &self.users {
            let signed_in = self.by_issuer(user);
            assert_eq!(
                signed_in.cookie().is_some(),
                user.has_inbox(),
                "{}: {signed_in:?}",
                user.id
            );
            if let Some(cookie) = signed_in.cookie() {
                sees_only_own_mail(self.web().with_cookie(cookie), user);
            }
        }
        for leaver in &self.leavers {
            assert_eq!(self.by_issuer(leaver).cookie(), None, "{}", leaver.id);
        }
        let delivered = self.primary.received().len() + self.users.len();
        self.primary.come_up();
        self.pass("1h");
        self.primary.wait_for(delivered);
    }
}

fn code_in(mail: &Received) -> String {
    between(&link_in(mail, "Open your inbox"), "code=", '&').to_owned()
}
