//! Operators watch the cluster in a browser. Customers stay out, and operators see no content of mail.

use std::cell::Cell;
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{Sandbox, free_port, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Web, Zone, code, send};
use serde_json::json;

use super::console_actions::{lock_the_account, try_every_button};
use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart};

pub(super) const LAPTOP: (u32, u32) = (1280, 800);
const PHONE: (u32, u32) = (390, 840);

pub(super) const SUBJECT: &str = "The secret merger";

const ZONES: &str = "example.test. MX 10 mail.example.test.
example.test. MX 20 n1.holdfast.test.
bakery.test. MX 10 mail.example.test.
bakery.test. MX 20 n1.holdfast.test.
forgotten.test. MX 10 mail.example.test.
mail.example.test. A 192.0.2.25
n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
";

/// Every route that needs a session.
const PAGES: [&str; 15] = [
    "/",
    "/problems",
    "/nodes/n1",
    "/accounts",
    "/actions/drain?name=n2",
    "/domains",
    "/domains/example.test",
    "/domains/example.test/mail?q=joe",
    "/trace?to=joe",
    "/drills",
    "/drills/start?kind=node-loss&duration=1m",
    "/drills/1",
    "/runbooks",
    "/runbooks/HoldfastNodeDown",
    "/nothing",
];
const FORMS: [&str; 3] = ["/drills/start", "/drills/stop", "/sign-out"];

/// Restarts a node with a console, and returns the console's address.
pub(crate) fn switch_on(sandbox: &mut Sandbox, node: &str) -> SocketAddr {
    let address = SocketAddr::from((sandbox.node(node).smtp.ip(), free_port()));
    let file = sandbox.node(node).config.clone();
    let text = fs::read_to_string(&file).expect("a configuration");
    let text = format!("{text}\n[console]\nlisten = \"{address}\"\n");
    fs::write(&file, text).expect("a configuration");
    sandbox.kill(node);
    sandbox.restart(node);
    sandbox.wait_until_healthy();
    address
}

/// An account for the console.
pub(crate) struct Operator {
    name: &'static str,
    pub(crate) password: String,
    key: String,
    /// The half minute of the last code.
    step: Cell<u64>,
}

impl Operator {
    pub(crate) fn add(sandbox: &Sandbox, name: &'static str, role: &str) -> Self {
        let added = sandbox.must("n1", &["account", "add", name, "--console", role]);
        let text = |field: &str| added[field].as_str().expect(field).to_owned();
        let address = text("second_factor");
        let (_, key) = address.split_once("secret=").expect("a key");
        Self {
            name,
            password: text("password"),
            key: key.split('&').next().unwrap_or(key).to_owned(),
            step: Cell::default(),
        }
    }

    /// A code counts only once. That of the next half minute is valid too, so only a third code has to wait.
    pub(crate) fn code(&self) -> String {
        let now = || UNIX_EPOCH.elapsed().expect("a time").as_secs() / 30;
        wait_for("a new code", || (self.step.get() <= now()).then_some(()));
        self.step.set(now().max(self.step.get() + 1));
        code(&self.key, self.step.get() * 30)
    }

    pub(crate) fn sign_in(&self, page: &Page<'_>, console: SocketAddr) {
        page.go(&format!("https://{console}/"));
        page.expect("Code from your authenticator");
        page.fill("input[name=name]", self.name);
        page.fill("input[name=password]", &self.password);
        page.fill("input[name=code]", &self.code());
        page.press("Sign in");
        page.expect("Regions and nodes");
    }

    /// The cookie of a new session.
    pub(crate) fn session(&self, console: &Web) -> String {
        let code = self.code();
        let fields = [
            ("name", self.name),
            ("password", &self.password),
            ("code", &code),
        ];
        let reply = console.send_form("/sign-in", &fields);
        reply.cookie().expect("a session").to_owned()
    }
}

/// Waits for the text. Then checks the page on a laptop and a phone, light and dark, and takes pictures of it.
pub(super) fn look(page: &Page<'_>, name: &str, text: &str) {
    page.expect(text);
    page.look(&format!("console-{name}"), [PHONE, LAPTOP]);
    assert_eq!(page.complaints(), [""; 0], "{name}");
    let text = page.text();
    for hidden in [SUBJECT, "os error"] {
        assert!(!text.contains(hidden), "{name} shows {hidden}: {text}");
    }
}

pub(super) fn form_key(web: &Web) -> String {
    let page = web.get("/drills").body;
    let (_, rest) = page.split_once("name=\"key\" value=\"").expect("a form");
    rest.split('"').next().expect("a key").to_owned()
}

fn assert_is_out(web: &Web, who: &str) {
    let pages = PAGES.map(|path| (path, web.get(path)));
    let forms = FORMS.map(|path| (path, web.send_form(path, &[("kind", "node-loss")])));
    for (path, reply) in pages.into_iter().chain(forms) {
        let is_sent_away = reply.code == 303 && reply.head.contains("location: /sign-in");
        assert!(
            is_sent_away && reply.body.is_empty(),
            "{who} at {path}: {reply:?}"
        );
    }
}

#[test]
#[ignore = "needs ops/test"]
fn only_operators_with_a_second_factor_get_in_and_a_viewer_changes_nothing() {
    apart(|| {
        let mailbox = Mailbox::new();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(ZONES);
        let dns = ["--dns", &zone.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &dns);
        let console = switch_on(&mut sandbox, "n1");
        let portal = sandbox.node("n1").portal.expect("a portal");
        let stranger = Web::new(console);
        assert_is_out(&stranger, "a stranger");

        add_account(&sandbox);
        let customer = [("name", NAME), ("password", PASSWORD)];
        let reply = stranger.send_form("/sign-in", &customer);
        assert_eq!((reply.code, reply.cookie()), (401, None), "a customer");
        let reply = Web::new(portal).send_form("/sign-in", &customer);
        let cookie = reply.cookie().expect("a session of the portal");
        assert_is_out(&stranger.clone().with_cookie(cookie), "a portal's cookie");
        let renamed = cookie.replacen('=', "-console=", 1);
        assert_is_out(&stranger.clone().with_cookie(&renamed), "a renamed cookie");

        let vera = Operator::add(&sandbox, "vera", "viewer");
        let reply = stranger.send_form(
            "/sign-in",
            &[("name", "vera"), ("password", &vera.password)],
        );
        assert_eq!((reply.code, reply.cookie()), (401, None), "no code");
        let cookie = vera.session(&stranger);
        let renamed = cookie.replacen("-console=", "=", 1);
        assert_eq!(
            Web::new(portal).with_cookie(&renamed).get("/account").code,
            303
        );
        let viewer = stranger.clone().with_cookie(&cookie);
        let page = viewer.get("/drills");
        assert!(page.head.contains("default-src 'none'"), "{page:?}");
        assert!(page.body.contains("Only an operator can start"), "{page:?}");
        let key = form_key(&viewer);
        let drill = [("key", &*key), ("kind", "node-loss"), ("duration", "1m")];
        assert_eq!(viewer.send_form("/drills/start", &drill).code, 403);
        assert_eq!(viewer.send_form("/drills/stop", &drill).code, 403);

        let olga = Operator::add(&sandbox, "olga", "operator");
        let operator = stranger.clone().with_cookie(&olga.session(&stranger));
        let reply = operator.send_form("/drills/start", &drill);
        assert_eq!(reply.code, 403, "the key of another session");
        for (primary, is_listed) in [("127.0.0.1", true), ("mail.example.net", false)] {
            let page = operator.get(&format!("/domains?primary={primary}")).body;
            assert_eq!(page.contains("/domains/example.test"), is_listed, "{page}");
        }
        for (path, code) in [
            ("/domains?q=%3Cscript%3E&plan=%3Cscript%3E&page=-1", 200),
            ("/domains?state=%3Cscript%3E", 422),
            ("/domains?primary=%3Cscript%3E", 422),
            ("/domains/unknown.test", 404),
            ("/trace?id=%3Cscript%3E", 422),
            ("/drills/start?kind=node-loss&duration=9h", 422),
            ("/drills/start?kind=node-loss&duration=1m", 200),
            ("/runbooks/..%2Fmanual%2Finstall", 404),
        ] {
            let reply = operator.get(path);
            assert!(
                reply.code == code && !reply.body.contains("<script>"),
                "{path}: {reply:?}"
            );
        }
        assert!(
            sandbox.ask("n1", &["drill", "list"]).stdout.is_empty(),
            "no drill has begun"
        );

        try_every_button(&sandbox, &stranger, &viewer, &operator);

        names_the_domains_of_one_node(&sandbox, &operator);

        let reply = viewer.send_form("/sign-out", &[("key", &key)]);
        assert_eq!(reply.code, 303);
        assert_is_out(&viewer, "a session that has ended");

        // An open session shows the worst failure too.
        sandbox.kill("n2");
        sandbox.kill("n3");
        let page = wait_for("the loss of the quorum", || {
            let page = operator.get("/").body;
            (page.contains("<h2>This node has no quorum")
                && page.contains("/runbooks/HoldfastNoQuorum"))
            .then_some(page)
        });
        // n1 cannot tell this from a network partition, so it speaks only for itself.
        for claim in ["o mail is accepted", ">Up<", "<strong>Leader"] {
            assert!(!page.contains(claim), "{claim}: {page}");
        }
        let status = sandbox.status_of("n1").expect("a status");
        assert!(status["leader"].is_null(), "{status}");

        let reply = operator.send_form("/sign-out", &[("key", &form_key(&operator))]);
        assert_eq!(reply.cookie(), Some("__Host-holdfast-console="));
        let next = stranger.follow(&reply);
        assert!(next.body.contains("in this browser only"), "{next:?}");
    });
}

/// The domain's MX records list only n1.
fn names_the_domains_of_one_node(sandbox: &Sandbox, operator: &Web) {
    drop(sandbox.ask("n1", &["domain", "check", DOMAIN]));
    let warns = |path: &str| {
        let warning = "no node accepts mail for 1 domain: example.test";
        wait_for(path, || {
            operator.get(path).body.contains(warning).then_some(())
        });
    };
    warns("/actions/drain?name=n1");
    let key = form_key(operator);
    let drain = [("key", key.as_str()), ("name", "n1")];
    assert_eq!(operator.send_form("/actions/drain", &drain).code, 303);
    warns("/nodes/n1");
    assert_eq!(operator.send_form("/actions/undrain", &drain).code, 303);
}

#[test]
#[ignore = "needs ops/test"]
fn an_operator_finds_a_domain_traces_a_message_runs_a_drill_and_sees_a_node_fail() {
    apart(|| {
        let mut primary = Mailbox::new();
        primary.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(ZONES);
        let dns = ["--dns", &zone.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &dns);
        let console = switch_on(&mut sandbox, "n1");
        let browser = Browser::start();
        let at = format!("https://{console}");
        let page = browser.open(LAPTOP, true);
        page.go("data:text/html,<input>a field without a label");
        page.expect("a field without a label");
        let is_found = page.barriers().iter().any(|it| it.starts_with("label at"));
        assert!(is_found, "axe-core runs");
        page.go(&at);
        look(&page, "sign-in", "Code from your authenticator");
        Operator::add(&sandbox, "olga", "operator").sign_in(&page, console);
        page.expect("The cluster is healthy");

        sandbox.settle();
        for node in ["n1", "n2", "n3"] {
            assert_eq!(send(sandbox.node(node).smtp, BOB, JOE, SUBJECT).code, 250);
        }
        primary.wait_for(3);
        page.expect("All links work");
        look(&page, "overview", "0 queued now");

        finds_a_domain(&sandbox, &page, &at, primary.address());
        traces_a_message(&sandbox, &page, &at, &mut primary);
        runs_a_drill(&sandbox, &page, &at);

        add_account(&sandbox);
        lock_the_account(&sandbox);
        page.click("nav a[href='/accounts']");
        look(&page, "accounts", "Unlock");
        page.press("Unlock");
        page.expect("The account was unlocked");

        page.go(&at);
        page.expect("Regions and nodes");
        sandbox.kill("n3");
        page.expect("No answer");
        look(&page, "node-down", "Runbook: Node down");
        page.click("a[href='/nodes/n3']");
        look(&page, "node", "Since ");
        page.click("nav a[href='/problems']");
        look(&page, "problems", "Checked at");
        page.expect("n3 does not answer");
        page.click("a[href='/runbooks/HoldfastNodeDown']");
        look(&page, "runbook", "systemctl start holdfast");
        page.click("nav a[href='/runbooks']");
        look(&page, "runbooks", "Apply lag");
        page.go(&format!("{at}/drills/start?kind=node-loss&duration=1m"));
        look(&page, "refusal", "a drill would risk the quorum");

        page.imitate(PHONE, false);
        let rows = "return Object.values(Object.groupBy(document.querySelectorAll('.side nav a'), \
                    (link) => link.offsetTop)).map((row) => row.length)";
        assert_eq!(page.run(rows), json!([4, 4]), "the menu's rows");

        // Without scripts, a page works. With them, it says when it is out of date.
        let plain = browser.open(PHONE, false);
        Operator::add(&sandbox, "vera", "viewer").sign_in(&plain, console);
        plain.expect("No answer");
        page.go(&at);
        page.expect("Regions and nodes");
        sandbox.kill("n1");
        page.expect("This page is out of date");
    });
}

fn finds_a_domain(sandbox: &Sandbox, page: &Page<'_>, at: &str, primary: SocketAddr) {
    let primary = primary.to_string();
    sandbox.set_up("n1", &["plan", "add", "premium", "--price", "9.00 EUR"]);
    for name in ["bakery.test", "forgotten.test"] {
        sandbox.set_up("n1", &["domain", "add", name, "--primary", &primary]);
    }
    sandbox.must("n1", &["domain", "set", "bakery.test", "--plan", "premium"]);
    for name in [DOMAIN, "bakery.test", "forgotten.test"] {
        drop(sandbox.ask("n1", &["domain", "check", name]));
    }
    sandbox.set_up(
        "n1",
        &["domain", "add", "unpaid.test", "--primary", &primary],
    );
    sandbox.must("n1", &["domain", "suspend", "unpaid.test"]);
    let token = sandbox.must(
        "n1",
        &["access", "token", "add", "billing", "--scope", "domains"],
    );
    let billing = Web::new(sandbox.node("n1").portal.expect("a portal"));
    let billing = billing.with_token(token["token"].as_str().expect("a token"));
    let order = json!({"name": "müller.test", "reference": "4711", "primary": "mail.example.test"});
    let reply = billing.post("/api/v1/operator/domains", &order);
    assert!(reply.code < 300, "{reply:?}");

    page.go(&format!("{at}/domains"));
    page.expect("5 domains");
    look(page, "domains", "forgotten.test");
    let shows_only = |name: &str| {
        wait_for(&format!("only {name}"), || {
            let text = page.text();
            (text.contains("1 domain\n") && text.contains(name)).then_some(())
        });
    };
    page.fill("input[name=q]", "joe@EXAM");
    page.press("Search");
    shows_only(DOMAIN);
    page.fill("input[name=q]", "");
    page.click("select[name=plan] option:last-child");
    page.press("Search");
    shows_only("bakery.test");
    page.click("select[name=plan] option:first-child");
    for (state, name) in [("suspended", "unpaid.test"), ("unproven", "müller.test")] {
        page.click(&format!("select[name=state] option[value={state}]"));
        page.press("Search");
        shows_only(name);
    }
    page.click("tbody a");
    look(page, "order", "4711");
    page.go(&format!("{at}/domains/forgotten.test"));
    page.expect("The domain is not protected");
}

fn traces_a_message(sandbox: &Sandbox, page: &Page<'_>, at: &str, primary: &mut Mailbox) {
    primary.go_away();
    let sent = send(sandbox.node("n2").smtp, "carol@sender.test", JOE, SUBJECT);
    assert_eq!(sent.code, 250);
    page.go(&format!("{at}/domains/{DOMAIN}"));
    page.expect("The mail server is down");
    look(page, "domain", "carol@sender.test");
    page.click("a[href^='/trace?to=']");
    look(page, "search", "Messages found");
    primary.come_up();
    sandbox.must("n1", &["mail", "deliver", "--domain", DOMAIN]);
    sandbox.wait_until_empty();
    page.click("tbody a[href^='/trace?id=']");
    page.expect("Accepted from carol@sender.test");
    look(page, "trace", "Delivered to joe@example.test");
}

fn runs_a_drill(sandbox: &Sandbox, page: &Page<'_>, at: &str) {
    let schedule = [
        "drill",
        "schedule",
        "set",
        "weekly",
        "--kind",
        "region-loss",
        "--every",
        "7d",
    ];
    sandbox.must("n1", &schedule);
    page.go(&format!("{at}/drills"));
    page.expect("No drill has run yet");
    page.click("option[value=node-loss]");
    page.click("option[value='node:n3']");
    page.fill("input[name=duration]", "9h");
    page.press("Plan a drill");
    page.expect("A drill lasts from a second to 30 minutes");
    assert!(!page.text().contains("--duration"));
    // The form is back with what was chosen.
    page.fill("input[name=duration]", "10m");
    page.press("Plan a drill");
    look(
        page,
        "question",
        "n3 cut off from nodes and senders for 10 min",
    );
    page.press("Start the drill");
    look(page, "running", "Under way");
    let drill = page.url();
    page.go(at);
    page.expect("The queue is empty");
    page.expect("0 queued now");
    page.go(&drill);
    // The page of another drill does not stop this one.
    let other = "01MBEAXCBR2Q4TX19716ZG1HE9";
    page.expect("Stop the drill");
    page.run(&format!(
        "const form = document.querySelector('#live form'); form.elements.id.value = '{other}'; form.submit()"
    ));
    page.expect("This drill has ended already");
    page.expect("Under way");
    page.press("Stop the drill");
    page.expect("The drill was stopped");
    assert!(!page.text().contains("Stop the drill"));
    let has_ended = |result: &str| wait_for(result, || page.text().contains(result).then_some(()));
    has_ended("Stopped");
    sandbox.wait_until_healthy();

    page.go(&format!(
        "{at}/drills/start?kind=primary-outage&duration=5s"
    ));
    page.expect("Start this drill?");
    page.press("Start the drill");
    has_ended("Passed");
    look(page, "report", "0 lost");
    page.click("nav a[href='/drills']");
    look(page, "drills", "Node loss: n3");
    let audit = String::from_utf8(sandbox.ask("n1", &["audit"]).stdout).expect("text");
    let is_hers = |line: &&str| line.contains("olga") && line.contains("drill");
    assert_eq!(audit.lines().filter(is_hers).count(), 3, "{audit}");
}
