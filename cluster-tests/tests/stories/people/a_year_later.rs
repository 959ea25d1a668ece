//! A company prepares its inboxes, and then a year passes. After each event, an outage works for all its people and
//! for no one else, or the company has been told what to do. The seed chooses the order of the events.

mod company;

use holdfast_cluster_tests::harness::in_its_own_world;
use holdfast_cluster_tests::random::{Random, seed};
use holdfast_cluster_tests::story::{Browser, Page};

use super::inbox::{enter, fill_in, look, new_code};
use crate::customer::portal::LAPTOP;
use crate::{DOMAIN, PASSWORD, portal};
use company::{Company, INBOXES, ISSUER, Private, User};

type Event = fn(&mut Company, &Page<'_>);

const EVENTS: [(&str, Event); 9] = [
    ("a successor", a_leavers_address_goes_to_a_new_employee),
    ("renames", people_are_renamed),
    ("a new administrator", the_administrator_leaves),
    ("a new secret of the source", the_sources_secret_expires),
    ("a fault of the directory", the_directory_loses_most_people),
    ("a new secret of the issuer", the_issuers_secret_expires),
    ("five quiet months", no_one_signs_in_for_five_months),
    (
        "a forgotten password",
        the_administrator_guesses_at_the_password,
    ),
    ("files", a_second_domain_gets_an_export_of_users),
];

/// Each event is told once, and nothing else is.
const NOTICES: [&str; 6] = [
    "people.addresses_wait",
    "issuer.removed",
    "recipients.fetch_failed",
    "people.fetch_failed",
    "issuer.failed",
    "issuer.unused",
];

#[test]
#[ignore = "only ops/soak runs it: it takes 5 minutes; needs root"]
fn what_a_company_has_prepared_still_works_or_the_company_is_told() {
    in_its_own_world(|| {
        let mut company = Company::start(vec![
            User::new("dora", "dora", Private::InDirectory),
            User::new("anna", "anna", Private::Typed),
            User::new("ben", "ben", Private::InDirectory),
            User::new("carla", "carla", Private::Typed),
            User {
                is_revoked: true,
                ..User::new("emil", "emil", Private::InDirectory)
            },
        ]);
        company.prepare();
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let mut events = EVENTS;
        Random::new(seed()).shuffle(&mut events);
        for (name, event) in events {
            eprintln!("{name}");
            company.pass("24d");
            event(&mut company, &page);
            company.has_an_outage(name);
        }
        assert_eq!(
            NOTICES.map(|it| (it, company.notices(it))),
            NOTICES.map(|it| (it, 1))
        );
    });
}

fn open(company: &Company, page: &Page<'_>, account: &str, path: &str) {
    let at = portal(&company.sandbox, "n1");
    page.go(&format!("{at}/sign-in"));
    page.fill("input[name=name]", account);
    page.fill("input[name=password]", PASSWORD);
    page.click("form.card button");
    page.expect("Current settings");
    page.go(&format!("{at}{path}"));
}

fn a_leavers_address_goes_to_a_new_employee(company: &mut Company, _: &Page<'_>) {
    let code = new_code(&company.signed_in(), "carla");
    let successor = User::new("carla-2", "carla", Private::None);
    let leaver = std::mem::replace(company.user("carla"), successor);
    company.leavers.push(leaver);
    company.fetch();
    assert!(enter(&company.web(), "carla@example.test", &code, 1).is_none());
}

/// Anna's old address goes to a new employee at once.
fn people_are_renamed(company: &mut Company, _: &Page<'_>) {
    let admin = company.signed_in();
    let [used, unused] = [(); 2].map(|()| new_code(&admin, "anna"));
    let phone = enter(&company.web(), "anna@example.test", &used, 1).expect("an inbox");
    company.user("anna").mailbox = "anna.berg";
    company.user("emil").mailbox = "emil.old";
    company
        .users
        .push(User::new("anna-2", "anna", Private::InDirectory));
    company.fetch();
    let laptop = enter(&company.web(), "anna@example.test", &unused, 2).expect("an inbox");
    for browser in [phone, laptop] {
        assert!(
            browser
                .get("/inbox")
                .body
                .contains("anna.berg@example.test")
        );
    }
    // An automatic link goes only to a person who has none in use.
    company.pass("1d");
}

fn the_administrator_leaves(company: &mut Company, page: &Page<'_>) {
    let seen = new_code(&company.signed_in(), "dora");
    company.add_account("successor", DOMAIN);
    let said = company.must(&["account", "remove", company.admin, "--yes"])["effects"].to_string();
    for words in [
        "are revoked",
        "Automatic sign-in links stay on",
        "Single sign-on is off",
        "--keep-private-addresses",
    ] {
        assert!(said.contains(words), "{said}");
    }
    company.admin = "successor";
    assert!(enter(&company.web(), "dora@example.test", &seen, 1).is_none());
    company.is_told("people.addresses_wait", "check the addresses and keep them");
    assert!(!company.are_inboxes_done());
    open(company, page, company.admin, &format!("{INBOXES}/waiting"));
    page.expect("anna@home.test");
    look(page, "addresses-wait");
    page.press("Keep all these addresses");
    page.expect("get sign-in links again");
    company.choose_issuer();
}

fn the_sources_secret_expires(company: &mut Company, _: &Page<'_>) {
    company.graph.renew_secret("second");
    company.is_told("recipients.fetch_failed", "invalid_client");
    company.set_source("second");
    company.user("ben").is_enabled = false;
    company.fetch();
}

fn the_directory_loses_most_people(company: &mut Company, _: &Page<'_>) {
    let others = company.users.split_off(1);
    company.fetch();
    company.is_told("people.fetch_failed", "Check your directory");
    company.users.extend(others);
    company.fetch();
}

fn the_issuers_secret_expires(company: &mut Company, page: &Page<'_>) {
    // A stranger's sign-in ends with a token that names no one.
    let stranger = User::new("", "eve", Private::None);
    assert!(
        company
            .by_issuer(&stranger)
            .body
            .contains("cannot be trusted")
    );
    company.pass("2d");
    company.pass("20m");
    assert_eq!(company.notices("issuer.failed"), 0);

    company.issuer_secret = "second";
    company.issuer.renew_secret(company.issuer_secret);
    company.pass("1d");
    company.is_told("issuer.failed", "enter a new secret");
    assert!(!company.are_inboxes_done());
    open(company, page, company.admin, ISSUER);
    page.expect("Single sign-on does not work");
    look(page, "sso-failed");
    company.change_issuer(&[("do", "renew"), ("secret", company.issuer_secret)]);
}

fn no_one_signs_in_for_five_months(company: &mut Company, _: &Page<'_>) {
    company.pass("125d");
    company.pass("20m");
    assert_eq!(company.notices("issuer.unused"), 0);
    company.pass("1d");
    company.is_told("issuer.unused", "test the sign-in");
    company.test_issuer();
    assert!(
        !company
            .must(&["domain", "show", DOMAIN])
            .to_string()
            .contains("issuer_unused")
    );
}

/// `customer/forgot_password.rs` has the way by mail, with a second factor.
fn the_administrator_guesses_at_the_password(company: &mut Company, _: &Page<'_>) {
    let (web, name) = (company.web(), company.admin);
    let attempt = |password| {
        web.send_form("/sign-in", &[("name", name), ("password", password)])
            .code
    };
    std::thread::scope(|scope| {
        for guess in ["one", "two", "three", "four", "five"] {
            scope.spawn(move || attempt(guess));
        }
    });
    assert_eq!(attempt(PASSWORD), 401);
    company.must(&[
        "account",
        "password",
        name,
        "--password-file",
        &company.file(PASSWORD),
    ]);
}

fn a_second_domain_gets_an_export_of_users(company: &mut Company, page: &Page<'_>) {
    const SHOP: &str = "shop.test";
    let primary = company.must(&["domain", "show", DOMAIN])["primary"].clone();
    company.must(&[
        "domain",
        "add",
        SHOP,
        "--primary",
        primary.as_str().expect("a primary"),
    ]);
    company.add_account("shop", SHOP);
    let admin = company.web().sign_in("shop", PASSWORD);
    let inboxes = format!("/d/{SHOP}/inboxes");
    fill_in(&admin, &inboxes, &[("do", "on")]);
    let import = |file: &str| admin.import_people(SHOP, file).expect("saved people");
    let has = |text: &str| admin.get(&inboxes).body.contains(text);
    import(
        "Email,Name,Private\nkim@shop.test,Kim Lee,k@home.test\nlou@shop.test,Lou Roe,l@home.test",
    );
    import("Primary Email,Alias\nkim@shop.test,lee@shop.test");
    assert!(has("l@home.test"));
    // The question whether Lou Newcomer is Lou Roe gets no yes.
    import("Email,Name\nkim@shop.test,Kim Lee\nlou@shop.test,Lou Newcomer");
    assert!(has("k@home.test") && !has("l@home.test"));

    open(company, page, "shop", &format!("/d/{SHOP}/recipients"));
    page.press("Accept mail only for the 3 names");
    page.expect("Mail for unlisted recipients");
    look(page, "recipients-unlisted");
    assert_eq!(company.answer_to("info@shop.test"), 451);
    page.click("input[name=unlisted][value=reject]");
    page.press("Save this choice");
    page.expect("who is not listed is rejected with 550");
    assert_eq!(company.answer_to("info@shop.test"), 550);

    let search = format!(
        "{}/d/{SHOP}/mail?state=all&q=info",
        portal(&company.sandbox, "n1")
    );
    page.reload_until(&search, "info@shop.test is not a recipient");
    look(page, "rejected-mail");
    let of_other_domain = company
        .signed_in()
        .get(&format!("/d/{DOMAIN}/mail?state=all&q=info"));
    assert!(
        !of_other_domain.body.contains("info@"),
        "{of_other_domain:?}"
    );
}
