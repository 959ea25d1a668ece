//! People read and answer their mail while their server is down, and no person reads the mail of another.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{
    Browser, Mailbox, Page, Received, Reply, Rspamd, Secure, Web, Zone, need_programs, pass,
    pass_midnight, unquoted,
};
use serde_json::json;

use super::letters::{PDF, offer, with_file};
use crate::customer::portal::{Api, LAPTOP, PHONE};
use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account, apart, portal, sign_in};

const KIM: &str = "kim@example.test";
const INBOXES: &str = "/d/example.test/inboxes";

/// Sends this content through a mail service. Returns the message's id.
pub(crate) fn post(sandbox: &Sandbox, to: &[&str], content: &str) -> String {
    let mut session = Secure::connect(sandbox.node(&sandbox.alive()[0]).smtp);
    session.ask("EHLO mail.mailer.test");
    session.ask("MAIL FROM:<bounce-4711@mailer.test>");
    for to in to {
        session.ask(&format!("RCPT TO:<{to}>"));
    }
    session.ask("DATA");
    let reply = session.ask(&format!("{}\r\n.", content.replace('\n', "\r\n")));
    assert!(reply.starts_with("250"), "{reply}");
    reply.split(' ').nth(3).expect("an id").to_owned()
}

/// Takes the page as a picture, light and dark, on a phone and a laptop. It ends as a phone's.
pub(crate) fn look(page: &Page<'_>, name: &str) {
    page.look(name, [LAPTOP, PHONE]);
}

pub(crate) fn link_in(mail: &Received, after: &str) -> String {
    let text = unquoted(&mail.text);
    let (_, rest) = text.split_once(after).unwrap_or_else(|| panic!("{text}"));
    let link = &rest[rest.find("https://").expect("a link")..];
    link.split_whitespace().next().expect("a link").to_owned()
}

#[test]
#[ignore = "needs root"]
fn in_an_outage_a_colleague_finds_an_offer_opens_its_pdf_and_answers_although_a_node_dies() {
    in_its_own_world(|| {
        need_programs(&["rspamd"]);
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        let rspamd = Rspamd::start(zone.address());
        let (relay, dns) = (world.address().to_string(), zone.address().to_string());
        let mut sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--relay", &relay, "--dns", &dns],
        );
        add_account(&sandbox);
        let browser = Browser::start();
        let (admin, joe) = (browser.open(PHONE, true), browser.open(PHONE, true));

        // All that is prepared: a key in the DNS, and a private address for notices.
        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "2s"]);
        let key = sandbox.must("n1", &["domain", "signing", DOMAIN, "--new-key"]);
        let line = key["keys"][0]["record"]["line"].as_str().expect("a line");
        zone.says(&format!(
            "_dmarc.example.test. TXT v=DMARC1; p=reject\n{line}"
        ));
        wait_for("a key that signs", || {
            sandbox
                .ask("n1", &["domain", "signing", DOMAIN])
                .status
                .success()
                .then_some(())
        });
        Api::new(&sandbox).post("/targets", &json!({"address": "ann@home.test"}));
        admin.go(&link_in(&world.wait_for(1)[0], "To confirm"));
        admin.expect("Should ann@home.test be notified");
        admin.press("Yes, send notices");
        admin.expect("ann@home.test is notified");

        primary.go_away();
        post(&sandbox, &[JOE, KIM], &offer());
        for (to, from, subject) in [
            (JOE, "Harbour Office", "Berth 7 is closed on Monday"),
            (KIM, "Payroll", "Your salary"),
            (JOE, "Mia Berg", "Lunch?"),
        ] {
            post(
                &sandbox,
                &[to],
                &format!("From: {from} <a@far.test>\nTo: {to}\nSubject: {subject}\n\nHello."),
            );
        }
        let is_down = |it: &Received| it.subject() == "The mail server of example.test is down";
        wait_for("the notice", || world.received().into_iter().find(is_down));

        sign_in(&admin, &portal(&sandbox, "n1"));
        admin.expect("Your server is down");
        admin.follow("Send webmail links");
        admin.expect("Inboxes are off");
        look(&admin, "inbox-1-off");
        admin.press("Turn on inboxes");
        admin.expect("Inboxes are on");
        admin.follow("Fill in the mailboxes");
        wait_for("the mailboxes", || {
            admin.url().contains("fill=true").then_some(())
        });
        admin.expect("Inboxes are on");
        admin.press("Create links");
        admin.expect(KIM);
        look(&admin, "inbox-2-sheet");
        let link = admin.read(".slips li:first-child .link code");

        // A link scanner has been there first.
        let path = &link[link.find("/inbox/").expect("a path")..];
        assert_eq!(web(&sandbox, "n3").get(path).code, 200);
        joe.go(&format!("{}{path}", portal(&sandbox, "n2")));
        joe.expect("Open your inbox");
        look(&joe, "inbox-3-enter");
        joe.press("Open my inbox");
        joe.expect("Lunch?");
        assert!(!joe.text().contains("salary"));
        look(&joe, "inbox-4-list");
        joe.fill("input[name=q]", "f\u{e4}hre riverside\n");
        wait_for("the search", || {
            Some(joe.text()).filter(|it| it.contains("Our offer") && !it.contains("Lunch?"))
        });
        joe.follow("Our offer");
        joe.expect("orders@shipyard.test");
        joe.expect_in_frame("we can overhaul the F\u{e4}hre");
        look(&joe, "inbox-5-message");
        assert_eq!(
            joe.download("Offer 114.pdf"),
            ("Offer 114.pdf".to_owned(), PDF.to_vec())
        );

        // The node dies, and another one goes on with the session.
        let here = joe.url();
        sandbox.kill("n2");
        joe.go(&here.replace(&portal(&sandbox, "n2"), &portal(&sandbox, "n3")));
        wait_for("the other node", || {
            joe.url().starts_with(&portal(&sandbox, "n3")).then_some(())
        });
        joe.expect("Reply to all");
        joe.follow("Reply to all");
        joe.expect("Your reply");
        look(&joe, "inbox-6-write");
        let order = sandbox
            .folder()
            .expect("a folder")
            .join("Auftrag \u{fc}.txt");
        std::fs::write(&order, "signed").expect("a file");
        joe.fill("textarea[name=text]", "Gr\u{fc}\u{df}e, we accept.");
        joe.fill("input[type=file]", order.to_str().expect("a path"));
        joe.press("Send");
        joe.expect("Your message is on its way");
        joe.expect("Answered");
        joe.picture("inbox-7-sent");
        joe.follow("Write");
        joe.expect("New message");
        joe.fill("input[name=to]", "ki");
        joe.expect(KIM);
        joe.click("[role=option]");

        let reply = wait_for("the reply", || {
            world.received().into_iter().find(|it| it.from == JOE)
        });
        assert_eq!(reply.to, ["orders@shipyard.test"]);
        assert!(
            reply.text.contains("In-Reply-To: <offer-1@shipyard.test>")
                && reply.text.contains("Joe Doe"),
            "{}",
            reply.text
        );
        let symbols = rspamd.symbols(&reply);
        assert!(
            symbols.contains("R_DKIM_ALLOW") && symbols.contains("DMARC_POLICY_ALLOW"),
            "{symbols:?}"
        );

        // The server returns. Each mailbox gets each message and the reply once.
        primary.come_up();
        sandbox.wait_until_empty();
        let received = primary.received();
        for (mailbox, messages) in [(JOE, 4), (KIM, 3)] {
            let theirs = Vec::from_iter(
                received
                    .iter()
                    .filter(|it| it.to.iter().any(|to| to == mailbox)),
            );
            assert_eq!(theirs.len(), messages, "{mailbox}");
            assert_eq!(
                theirs
                    .iter()
                    .filter(|it| it.text.contains("In-Reply-To"))
                    .count(),
                1,
                "{mailbox}"
            );
        }
        assert_eq!(
            world.received().iter().filter(|it| it.from == JOE).count(),
            1
        );
        joe.go(&format!("{}/inbox?q=lunch", portal(&sandbox, "n3")));
        joe.expect("In your mailbox");
        joe.follow("Lunch?");
        joe.expect("Hello.");

        sandbox.restart("n2");
        admin.go(&format!("{}{INBOXES}", portal(&sandbox, "n1")));
        admin.expect("In use");
        assert!(admin.read("tr[data-state=in-use]").contains("joe"));
        look(&admin, "inbox-8-inboxes");
        sandbox.wait_until_empty();
        admin.follow("history");
        for entry in [
            "Created a link for kim@example.test",
            "Used a link",
            "Read attachment 1",
            "inbox of joe@example.test",
        ] {
            admin.expect(entry);
        }
        look(&admin, "inbox-9-history");
        admin.go(&format!("{}/d/{DOMAIN}/sent", portal(&sandbox, "n1")));
        admin.expect("Delivered");
        look(&admin, "inbox-sent-by-the-company");
        admin.follow("Re: Our offer");
        admin.expect("orders@shipyard.test: Delivered");
        look(&admin, "inbox-sent-message");
        admin.go(&format!("{}/d/{DOMAIN}/signing", portal(&sandbox, "n1")));
        admin.expect("This key signs your mail");
        look(&admin, "inbox-signing");
        primary.go_away();
        super::drafts::are_sent_once_and_never_lost(&mut sandbox, &joe, &world);
        joe.press("Sign out");
        joe.press("Sign out and revoke my link");
        joe.expect("You have signed out of joe@example.test in this browser.");
        assert!(!joe.text().contains("could not revoke"));
        assert_eq!((admin.complaints(), joe.complaints()), (vec![], vec![]));
    });
}

pub(crate) fn web(sandbox: &Sandbox, node: &str) -> Web {
    Web::new(sandbox.node(node).portal.expect("a portal"))
}

pub(crate) fn between<'a>(page: &'a str, before: &str, end: char) -> &'a str {
    let (_, rest) = page
        .split_once(before)
        .unwrap_or_else(|| panic!("no {before} in {page}"));
    rest.split(end).next().unwrap_or_default()
}

/// Sends the form of the page at `path` with these fields.
pub(crate) fn fill_in(web: &Web, path: &str, fields: &[(&str, &str)]) -> Reply {
    let page = web.follow(&web.get(path)).body;
    web.send_form(
        path,
        &[
            &[("key", between(&page, "name=\"key\" value=\"", '"'))],
            fields,
        ]
        .concat(),
    )
}

pub(crate) fn new_code(admin: &Web, name: &str) -> String {
    let sheet = fill_in(
        admin,
        INBOXES,
        &[("do", "make"), ("names", name), ("hours", "8")],
    );
    between(&sheet.body, "class=\"code\">", '<').to_owned()
}

/// `browser` stands for the number that the inbox sign-in gives each browser.
pub(crate) fn enter(web: &Web, address: &str, code: &str, browser: u8) -> Option<Web> {
    let reply = web.send_form(
        "/inbox/enter",
        &[
            ("address", address),
            ("code", code),
            ("browser", &format!("{browser:032}")),
        ],
    );
    reply.cookie().map(|cookie| web.clone().with_cookie(cookie))
}

/// All ways in which a person can ask for a message.
fn ways(id: &str) -> Vec<String> {
    let parts = ["", "/html", "/attachments/1", "/message.eml"]
        .map(|part| format!("/inbox/mail/{id}{part}"));
    [
        &parts[..],
        &["reply", "all", "forward"].map(|how| format!("/inbox/write?{how}={id}")),
    ]
    .concat()
}

#[test]
#[ignore = "needs ops/test"]
fn no_person_reaches_the_mail_of_another_and_a_key_ends_in_every_way_that_it_should() {
    apart(|| {
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        pass_midnight(&sandbox);
        add_account(&sandbox);
        sandbox.set_up(
            "n1",
            &[
                "domain",
                "add",
                "other.test",
                "--primary",
                &primary.address().to_string(),
            ],
        );
        let mail = |to: &[&str], header: &str| {
            post(
                &sandbox,
                to,
                &with_file(
                    &format!("From: a@far.test\n{header}"),
                    "<p>Hello</p>",
                    "Content-Disposition: attachment; filename=a.bin",
                    b"file",
                ),
            )
        };
        let own = mail(
            &["Joe+news@example.test", "boss@example.test"],
            "To: joe@example.test\nBcc: boss@example.test\nSubject: own",
        );
        let sales = mail(&["sales@example.test"], "Subject: of sales");
        let foreign = [
            mail(&[KIM], "To: joe@example.test\nSubject: secret"),
            mail(&["joe@other.test"], "Subject: secret"),
            mail(&["joey@example.test"], "Subject: secret"),
        ];
        let anybody = web(&sandbox, "n1");
        let api = Api::new(&sandbox);
        let admin = anybody.clone().sign_in(NAME, PASSWORD);
        let token = sandbox.must("n1", &["account", "token", "add", NAME, "--scope", "fetch"]);
        let program = anybody
            .clone()
            .with_token(token["token"].as_str().expect("a token"));
        let by_account = |id: &str| {
            let pages = ["/html", "/attachments/1", "/message.eml"]
                .map(|it| admin.get(&format!("/d/{DOMAIN}/mail/{id}{it}")).code);
            let calls = ["", "/attachments/1", "/message.eml"].map(|it| {
                program
                    .get(&format!("/api/v1/domains/{DOMAIN}/mail/{id}{it}"))
                    .code
            });
            (pages, calls)
        };

        assert_eq!(by_account(&own), ([404; 3], [409; 3]), "inboxes are off");
        assert_eq!(
            fill_in(
                &admin,
                INBOXES,
                &[("do", "make"), ("names", "joe"), ("hours", "8")]
            )
            .code,
            422
        );
        fill_in(&admin, INBOXES, &[("do", "on")]);
        assert_eq!(by_account(&own), ([200; 3], [200; 3]));
        assert_eq!(
            by_account(&foreign[1]),
            ([404; 3], [404; 3]),
            "another customer's"
        );
        let read = program
            .get(&format!("/api/v1/domains/{DOMAIN}/mail/{own}"))
            .json();
        assert_eq!(
            (&read["subject"], &read["attachments"][0]["name"]),
            (&json!("own"), &json!("a.bin"))
        );

        // A code is for one inbox and one browser.
        let code = new_code(&admin, "joe");
        assert!(
            enter(&anybody, KIM, &code, 1).is_none()
                && enter(&anybody, "joe@other.test", &code, 1).is_none()
        );
        enter(&anybody, JOE, &code, 1).expect("a session");
        assert!(enter(&anybody, JOE, &code, 2).is_none());
        let joe = enter(&anybody, "JOE@example.test", &code.to_lowercase(), 1)
            .expect("the same browser again");

        let open = |way: &str| joe.follow(&joe.get(way));
        let codes = |id: &str| Vec::from_iter(ways(id).iter().map(|way| open(way).code));
        for id in foreign.iter().chain([&sales]) {
            assert_eq!(codes(id), [404; 7]);
            let draft = open(&format!("/inbox/write?forward={id}&draft={:032}", 1)).body;
            assert!(draft.contains("not here any more") && !draft.contains("a.bin"));
        }
        for way in ways(&own).into_iter().chain(["/inbox".to_owned()]) {
            let page = open(&way);
            assert!(
                page.code == 200 && !page.body.contains("boss") && !page.body.contains("secret"),
                "{way}: {page:?}"
            );
            assert_eq!(anybody.get(&way).code, 303, "{way}");
        }
        assert!(
            joe.get("/inbox?q=own").body.contains(&own)
                && !joe.get("/inbox?q=boss").body.contains(&own)
        );
        for path in [
            format!("/d/{DOMAIN}/mail"),
            format!("/d/{DOMAIN}/mail/{own}"),
            INBOXES.to_owned(),
            "/account".to_owned(),
        ] {
            assert_eq!(joe.get(&path).code, 303, "{path}");
        }
        let person = format!("{INBOXES}/person");
        let form_of_joe = || admin.get(&format!("{person}?mailbox=joe")).body;
        let save_aliases = |form: &str, aliases: &str| {
            let fields = [
                ("key", between(form, "name=\"key\" value=\"", '"')),
                ("version", between(form, "name=\"version\" value=\"", '"')),
                ("do", "save"),
                ("mailbox", "joe"),
                ("aliases", aliases),
            ];
            admin.send_form(&person, &fields).code
        };
        assert_eq!(save_aliases(&form_of_joe(), "Sales@example.test"), 303);
        assert_eq!(codes(&sales), [200; 7]);
        api.post("/mail", &json!({"how": "hold", "ids": [sales]}));
        assert_eq!(codes(&sales), [404; 7], "on hold");

        // He writes as himself, once, within the account's limit, and forwards only what is his.
        let nonce = "7".repeat(32);
        let write = |to: &str, forwarded: &str| {
            // One draft is for colleagues, and each other recipient has its own.
            let nonce = format!("{:032}", if to.ends_with(DOMAIN) { 0 } else { to.len() });
            let fields = [
                ("nonce", &*nonce),
                ("name", "x\r\nFrom: boss@example.test"),
                ("bcc", to),
                ("subject", "note"),
                ("forwarded", forwarded),
                ("offered0", "a.bin"),
                ("along0", "yes"),
            ];
            fill_in(&joe, "/inbox/write", &fields).code
        };
        assert_eq!(
            [write(KIM, &foreign[0]), write("kim@example", "")],
            [422; 2]
        );
        assert_eq!(write("jos\u{e9}@b\u{fc}cher.test", ""), 303);
        assert_eq!([write(KIM, &own), write(KIM, &own)], [303; 2]);
        assert_eq!(
            write("ann@example.test", &own),
            409,
            "a sent draft has changed"
        );
        let kim = enter(&anybody, KIM, &new_code(&admin, "kim"), 3).expect("a session");
        let list = kim.get("/inbox?q=note").body;
        assert_eq!(list.matches("href=\"/inbox/mail/").count(), 1, "{list}");
        let note = kim
            .get(&format!(
                "/inbox/mail/{}/message.eml",
                between(&list, "href=\"/inbox/mail/", '?')
            ))
            .body;
        assert!(
            note.contains("a.bin") && !note.contains("\nFrom: boss") && !note.contains(KIM),
            "{note}"
        );
        sandbox.must("n1", &["account", "set", NAME, "--send-recipients", "1"]);
        assert_eq!(write("far@away.test", ""), 422);
        assert_eq!(
            joe.send_form("/inbox/write", &[("nonce", &nonce), ("to", KIM)])
                .code,
            403,
            "no key"
        );

        let is_open = |web: &Web| web.get("/inbox").code == 200;
        let form = form_of_joe();
        sandbox.must("n1", &["account", "set", NAME, "--may-read", "no"]);
        assert!(!is_open(&joe));
        assert_eq!(by_account(&own), ([404; 3], [409; 3]), "no right");
        assert_eq!(save_aliases(&form, "sales, joey"), 422);
        sandbox.must("n1", &["account", "set", NAME, "--may-read", "yes"]);
        assert!(!is_open(&joe) && !is_open(&kim), "a link has come back");
        let let_in = |name: &str| {
            let (address, code) = (format!("{name}@{DOMAIN}"), new_code(&admin, name));
            let browser = enter(&anybody, &address, &code, 1).expect("an inbox");
            assert!(is_open(&browser));
            (browser, code)
        };
        let (joe, _) = let_in("joe");
        sandbox.set_up(
            "n1",
            &[
                "plan",
                "add",
                "small",
                "--price",
                "1.00 EUR",
                "--reading",
                "no",
            ],
        );
        sandbox.must("n1", &["domain", "set", DOMAIN, "--plan", "small"]);
        assert!(
            !is_open(&joe)
                && admin
                    .get(INBOXES)
                    .body
                    .contains("Your plan does not include")
        );
        sandbox.must("n1", &["plan", "set", "small", "--reading", "yes"]);
        assert!(!is_open(&joe), "a link has come back");
        let [(joe, code), (kim, _)] = ["joe", "kim"].map(let_in);
        fill_in(&admin, INBOXES, &[("do", "revoke"), ("inbox", "joe")]);
        assert!(!is_open(&joe) && enter(&anybody, JOE, &code, 1).is_none() && is_open(&kim));
        let unused = new_code(&admin, "joe");
        pass(&sandbox, "9h");
        assert!(!is_open(&kim) && enter(&anybody, JOE, &unused, 4).is_none());

        let trace = String::from_utf8_lossy(&sandbox.ask("n1", &["mail", "trace", &own]).stdout)
            .into_owned();
        assert!(
            trace.contains("inbox of joe@example.test") && trace.contains(NAME),
            "{trace}"
        );
        super::colleagues::share_a_group_and_write_to_each_other_by_name(&sandbox);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn hostile_html_and_file_names_stay_inert_in_a_browser() {
    apart(|| {
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        add_account(&sandbox);
        let watcher = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        watcher.set_nonblocking(true).expect("a socket");
        let away = format!("https://{}/", watcher.local_addr().expect("an address"));
        let html = format!(
            "<base href={away}><link rel=preconnect href={away}><meta http-equiv=refresh content=\"0;url={away}\">\
             <style>@import '{away}'; p {{background: url({away})}}</style><p>Harmless words</p>\
             <script>document.write('SCRIPT' + 'RAN')</script><img src={away} onerror=\"document.write('SCRIPT' + 'RAN')\">\
             <iframe src={away}></iframe><svg><image href={away} /></svg><form action={away}><button>Sign in</button></form>"
        );
        let header = "From: \"<script>alert(1)</script>\" <a@far.test>\nSubject: <img src=x onerror=alert(1)>";
        let file = "Content-Type: text/html\nContent-Disposition: inline; filename*=UTF-8''..%2F..%2Fbill%E2%80%AEfdp%0D%0AX%3A%22%3Cb%3E.html";
        let id = post(
            &sandbox,
            &[JOE],
            &with_file(header, &html, file, html.as_bytes()),
        );
        let admin = web(&sandbox, "n1").sign_in(NAME, PASSWORD);
        fill_in(&admin, INBOXES, &[("do", "on")]);

        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let at = portal(&sandbox, "n1");
        let path = format!("/d/{DOMAIN}/mail/{id}");
        sign_in(&page, &at);
        page.go(&format!("{at}{path}"));
        page.expect("<img src=x onerror=alert(1)>");
        assert!(!page.expect_in_frame("Harmless words").contains("SCRIPTRAN"));
        look(&page, "inbox-10-hostile");
        let (name, content) = page.download("bill");
        assert!(
            !name.contains(['/', '\n', '\u{202e}']) && content == html.as_bytes(),
            "{name:?}"
        );
        let head = admin
            .get(&format!("{path}/attachments/1"))
            .head
            .to_lowercase();
        assert!(
            head.contains("application/octet-stream")
                && head.contains("disposition: attachment")
                && !head.contains("\nx:"),
            "{head}"
        );
        assert!(
            admin
                .get(&format!("{path}/html"))
                .head
                .contains("sandbox allow-popups")
        );
        assert_eq!(page.complaints(), [""; 0]);
        assert!(watcher.accept().is_err(), "something was loaded");

        // Reading needs no scripts.
        let plain = browser.open(PHONE, false);
        sign_in(&plain, &at);
        plain.go(&format!("{at}{path}?text=true"));
        plain.expect("Harmless words");
    });
}

/// Opens the link in a request to confirm a private address, and agrees.
pub(crate) fn confirm_address(web: &Web, request: &Received) {
    let link = link_in(request, "confirm it");
    let page = web.get(&link[link.find("/inbox/").expect("a path")..]);
    let [address, code] = ["address", "code"].map(|it| page.field(it).expect("a form"));
    let done = web.submit("/inbox/confirm", &[("address", &address), ("code", &code)]);
    assert!(done.body.contains("is confirmed"), "{done:?}");
}
