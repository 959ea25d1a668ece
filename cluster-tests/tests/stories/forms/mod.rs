//! Every form of the portal, the inbox and the console survives a mistake, a reload, and an old page in a second tab.
//!
//! For a new form, add its page below. The test fails for each POST route and each button that it has not used,
//! and that `LEFT_OUT` does not name.

mod page;
mod sources;
mod walk;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Mailbox, Reply, Web, send, unescaped};

use crate::operator::console::{Operator, switch_on};
use crate::people::inbox::{fill_in, new_code};
use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart};
use page::{Submission, submissions};
use walk::Walk;

/// The pages below `/d/DOMAIN`, in an order in which their forms can succeed.
const OF_DOMAIN: [&str; 20] = [
    "/setup",
    "/dns",
    "/settings",
    "/notices",
    "/people",
    "/signing",
    "",
    "/inboxes",
    "/inboxes/person",
    "/inboxes/unconfirmed",
    "/inboxes/person?mailbox=kim",
    "/inboxes",
    "/inboxes/group",
    "/inboxes/group?address=sales",
    "/inboxes/people",
    "/single-sign-on",
    "/mail?state=refused",
    "/mail?state=bounced",
    "/recipients",
    "/delivery",
];
const OF_ACCOUNT: [&str; 2] = ["/account/recovery", "/account"];
const OF_INBOX: [&str; 3] = ["/inbox", "/inbox/write", "/inbox/leave"];
const PUBLIC: [&str; 3] = ["/sign-in", "/forgot", "/inbox/enter"];
const OF_CONSOLE: [&str; 2] = ["/senders", "/domains/example.test"];

/// The verbs and paths of the forms that remove what other forms need.
const REMOVALS: [&str; 8] = [
    "remove",
    "revoke",
    "ask",
    "ask-end",
    "end",
    "decline",
    "/password",
    "/sign-out",
];

/// The routes and buttons that need a state which takes too long to prepare here. The router holds them to the same
/// rules.
const LEFT_OUT: &[&str] = &[
    // An identity provider.
    "console/mod.rs /sso",
    "console/mod.rs /sso/link",
    "customer/inbox_admin/person.html unbind",
    "customer/settings/issuer.html ask",
    "customer/settings/issuer.html choose",
    "customer/settings/issuer.html remove",
    "customer/settings/issuer.html renew",
    "customer/settings/issuer.html test",
    "single_sign_on/console_link.html link",
    "single_sign_on/console_link.html unlink",
    "single_sign_on/links.html link",
    "single_sign_on/links.html unlink",
    "single_sign_on/mod.rs /account/sso",
    "single_sign_on/mod.rs /sso",
    // A directory, or a list that has lost names.
    "customer/inbox_admin/feed.html ask",
    "customer/inbox_admin/import.html follow",
    "customer/inbox_admin/import.html unfollow",
    "customer/inbox_admin/mod.rs /inboxes/source",
    "customer/settings/recipients.html lost",
    "customer/settings/recipients_preview.html confirm",
    // A link or a code from a message.
    "customer/account/account.html mail",
    "customer/inbox_admin/table.html mail",
    "customer/inbox_admin/unconfirmed.html mail-unconfirmed",
    "customer/mod.rs /join",
    "customer/mod.rs /reset",
    "customer/settings/consent.html confirm",
    "customer/settings/consent.html stop",
    "customer/settings/notices.html test",
    "inbox/mod.rs /inbox/confirm",
    // Hours or days that have passed.
    "customer/mod.rs /grace",
    "customer/overview/live_part.html dismiss",
    "customer/overview/live_part.html redeliver",
    "customer/settings/delivery.html cancel",
    "customer/settings/delivery.html server",
    "customer/settings/signing.html make",
    // Another kind of domain or account.
    "console/mod.rs /download",
    "customer/inbox_admin/mod.rs /inboxes/waiting",
    "customer/inbox_admin/waiting.html keep",
    "customer/mod.rs /orders/{domain}",
    "customer/mod.rs /receive",
    // A drill, which stops a node.
    "console/mod.rs /drills/start",
    "console/mod.rs /drills/stop",
];

fn typed(form: &Submission, field: &str) -> Option<&'static str> {
    let page = form.path().rsplit('/').next().unwrap_or_default();
    Some(match (page, field) {
        (_, "current" | "new" | "password") => PASSWORD,
        ("sign-in" | "forgot", "name") => NAME,
        ("people", "name") => "cy@example.test",
        ("tokens", "name") => "backup",
        ("notices" | "recovery", "address") => "ann@home.test",
        ("person", "mailbox") | ("group", "members") => "kim",
        ("inboxes", "names") => "joe",
        ("person" | "private-address", "private") => "kim@home.test",
        ("group", "address") => "sales",
        ("recipients", "add") => "joe\nkim\nsales",
        ("enter" | "link", "address") => "kim@example.test",
        ("write", "to") | ("senders", "entry") => BOB,
        ("write", "subject" | "text") => "Hello",
        _ => return None,
    })
}

fn of_domain(page: &str) -> String {
    format!("/d/{DOMAIN}{page}")
}

fn walk<'a>(sandbox: &'a Sandbox, nodes: [SocketAddr; 3], cookie: Option<&str>) -> Walk<'a> {
    Walk {
        sandbox,
        nodes,
        cookie: cookie.expect("a session").to_owned(),
        typed,
        sent: BTreeMap::new(),
        faults: Vec::new(),
    }
}

#[test]
#[ignore = "needs ops/test"]
fn every_form_survives_a_mistake_a_reload_and_an_old_page() {
    apart(|| {
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        world.come_up();
        let relay = ["--relay", &world.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &relay);
        let console = switch_on(&mut sandbox, "n1");
        add_account(&sandbox);
        let queue = |subject| {
            let sent = send(sandbox.node("n1").smtp, BOB, "former@example.test", subject);
            assert_eq!(sent.code, 250);
        };
        // The walk may bounce only mail without a sender, which is listed as dropped.
        queue("bounced");
        let bounce = ["mail", "bounce", "--domain", DOMAIN, "--queued", "--yes"];
        sandbox.must("n1", &bounce);
        ["one", "two", "three"].into_iter().for_each(queue);
        primary.has_only(&[JOE]);
        primary.come_up();
        sandbox.must("n1", &["mail", "deliver", "--domain", DOMAIN]);
        let nodes = ["n1", "n2", "n3"].map(|it| sandbox.node(it).portal.expect("a portal"));
        let anyone = Web::new(nodes[0]);

        let signed_in = anyone.send_form("/sign-in", &[("name", NAME), ("password", PASSWORD)]);
        let mut portal = walk(&sandbox, nodes, signed_in.cookie());
        let pages = OF_DOMAIN.map(of_domain);
        portal.visit(&pages, &REMOVALS);
        portal.visit(&OF_ACCOUNT, &REMOVALS);

        let code = new_code(&portal.web(0), "kim");
        let link = [
            ("address", "kim@example.test"),
            ("code", &code),
            ("browser", &"1".repeat(32)),
        ];
        let entered = anyone.send_form("/inbox/enter", &link);
        let mut inbox = walk(&sandbox, nodes, entered.cookie());
        inbox.visit(&OF_INBOX, &[]);
        let mut public = walk(&sandbox, nodes, Some(""));
        public.visit(&PUBLIC, &[]);

        let session = Operator::add(&sandbox, "olga", "admin").session(&Web::new(console));
        let mut console = walk(&sandbox, [console; 3], Some(&session));
        console.visit(&OF_CONSOLE, &["/sign-out"]);
        console.visit(&["/"], &[]);

        let admin = portal.web(2);
        sandbox.settle();
        an_old_page_does_not_end_a_later_pause(&sandbox, &admin);
        a_removed_person_loses_the_account_and_the_page_says_so(&admin);
        a_button_without_ticked_mail_says_so(&admin);
        a_repeated_form_creates_no_links(&admin, &portal.web(0));
        a_notice_address_must_be_complete(&admin);

        // Inboxes are turned off after the pages below them.
        let pages = Vec::from_iter(pages.into_iter().rev());
        portal.visit(&pages, &["ask", "ask-end", "decline", "/sign-out"]);
        portal.visit(&pages, &["/sign-out"]);
        portal.visit(&OF_ACCOUNT, &["/sign-out"]);
        portal.visit(&OF_ACCOUNT, &[]);

        let walks = [portal, inbox, public];
        let faults = walks.iter().chain([&console]).flat_map(|it| &it.faults);
        let sent = Vec::from_iter(walks.iter().flat_map(|it| it.sent.values().cloned()));
        let not_sent = sources::not_sent(&sent, &Vec::from_iter(console.sent.values().cloned()));
        let escaped = not_sent
            .iter()
            .filter(|it| !LEFT_OUT.contains(&it.as_str()));
        let faults = faults
            .cloned()
            .chain(escaped.map(|it| format!("not used: {it}")));
        let faults = Vec::from_iter(faults);
        assert!(faults.is_empty(), "{faults:#?}");
    });
}

fn press(admin: &Web, page: &str, fields: &[(&str, &str)]) -> Reply {
    admin.follow(&fill_in(admin, &of_domain(page), fields))
}

fn an_old_page_does_not_end_a_later_pause(sandbox: &Sandbox, admin: &Web) {
    let until = admin.get(&of_domain("/delivery")).field("until");
    sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "2d"]);
    let ended = press(
        admin,
        "/delivery",
        &[("do", "end"), ("until", &until.expect("a pause"))],
    );
    assert_eq!(ended.code, 422);
    assert!(ended.body.contains("Delivery is paused until"), "{ended:?}");
}

fn a_removed_person_loses_the_account_and_the_page_says_so(admin: &Web) {
    let invitation = [
        ("do", "invite"),
        ("name", "eve@example.test"),
        ("current", PASSWORD),
    ];
    let invited = press(admin, "/people", &invitation).body;
    let (_, link) = invited.split_once("/join?").expect("a link");
    let link = unescaped(link.split('<').next().expect("a link"));
    let joined = admin.send_form(&format!("/join?{link}"), &[("password", PASSWORD)]);
    let eve = admin
        .clone()
        .with_cookie(joined.cookie().expect("a session"));
    assert_eq!(eve.get(&of_domain("")).code, 200);

    press(
        admin,
        "/inboxes/person",
        &[("do", "save"), ("mailbox", "eve")],
    );
    let said = press(
        admin,
        "/inboxes/person",
        &[("do", "remove"), ("mailbox", "eve")],
    )
    .outcome();
    assert!(
        said.contains("account eve@example.test loses its access"),
        "{said}"
    );
    assert_eq!(eve.get(&of_domain("")).code, 303);
}

fn a_repeated_form_creates_no_links(admin: &Web, other_node: &Web) {
    let (tab, person) = (
        of_domain("/inboxes"),
        of_domain("/inboxes/person?mailbox=kim"),
    );
    let send = |web: &Web, page: &str, html: &str, verb: &str| {
        let forms = submissions(page, html);
        let form = forms.iter().find(|it| it.verb() == verb).expect(verb);
        let fields = form.fields.iter().map(|field| match field.name.as_str() {
            "names" => ("names", "kim"),
            name => (name, field.value.as_str()),
        });
        web.clone()
            .on_page(page)
            .send_form(&form.action, &Vec::from_iter(fields))
    };
    for (page, verb) in [(&tab, "make"), (&tab, "file"), (&person, "make")] {
        let html = admin.get(page).body;
        let made = send(admin, page, &html, verb);
        assert!(made.body.contains("code="), "{made:?}");
        let reload = || {
            let refused = send(other_node, page, &html, verb);
            assert_eq!(refused.code, 422);
            assert!(refused.outcome().contains("shown only once"), "{refused:?}");
            refused
        };
        reload();
        let revoked = press(admin, "/inboxes", &[("do", "revoke"), ("inbox", "kim")]);
        assert!(revoked.outcome().contains("were revoked"), "{revoked:?}");
        let refused = reload();
        assert!(!admin.get(&person).body.contains("value=\"revoke\""));

        let made = send(admin, page, &refused.body, verb);
        assert!(made.body.contains("code="), "{made:?}");
    }
}

fn a_notice_address_must_be_complete(admin: &Web) {
    let said = press(admin, "/notices", &[("do", "add"), ("address", "ann@home")]).outcome();
    assert!(
        said.contains("ann@home is not a complete address"),
        "{said}"
    );
}

fn a_button_without_ticked_mail_says_so(admin: &Web) {
    let refused = press(admin, "/mail", &[("do", "delete")]);
    assert_eq!(refused.code, 422);
    assert!(
        refused.outcome().contains("no message was ticked"),
        "{refused:?}"
    );
}
