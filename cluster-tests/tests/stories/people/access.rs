//! A mistyped private address opens no inbox, and a password reset ends what a thief has made.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Hook, Mailbox, Web};

use super::inbox::{between, confirm_address, enter, fill_in, link_in, look, web};
use crate::customer::portal::LAPTOP;
use crate::{DOMAIN, NAME, PASSWORD, add_account, apart, portal, sign_in};

const INBOXES: &str = "/d/example.test/inboxes";
const UNCONFIRMED: &str = "/d/example.test/inboxes/unconfirmed";
const BEN: &str = "ben@example.test";

/// Ben's private address is mistyped, and Carl's account has expired.
const PEOPLE: &str = "Email,Private email,accountExpires
anna@example.test,anna@home.test,0
ben@example.test,bem@home.test,0
carl@example.test,carl@home.test,133801632000000000
dora@example.test,dora@home.test,9223372036854775807";

/// Waits for the next links, which must go to these private addresses. Returns their codes.
fn next_links<const N: usize>(world: &Mailbox, earlier: usize, names: [&str; N]) -> [String; N] {
    let mails = world.wait_for(earlier + N).split_off(earlier);
    assert_eq!(mails.len(), N, "{mails:?}");
    names.map(|name| {
        let mail = mails
            .iter()
            .find(|it| it.to == [format!("{name}@home.test")]);
        between(&link_in(mail.expect(name), "Open your inbox"), "code=", '&').to_owned()
    })
}

#[test]
#[ignore = "needs ops/test"]
fn links_go_by_themselves_only_to_confirmed_addresses_and_end_with_a_reset() {
    apart(|| {
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        let relay = world.address().to_string();
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &["--relay", &relay]);
        add_account(&sandbox);
        let visitor = web(&sandbox, "n1");
        let admin = visitor.clone().sign_in(NAME, PASSWORD);
        fill_in(&admin, INBOXES, &[("do", "on")]);

        // Each user is asked once, at the work mailbox. Only Anna answers.
        for _ in 0..2 {
            admin.import_people(DOMAIN, PEOPLE).expect("saved people");
        }
        sandbox.wait_until_empty();
        let mut requests = primary.wait_for(3);
        requests.sort_by_key(|it| it.to.clone());
        let asked = Vec::from_iter(requests.iter().flat_map(|it| it.to.clone()));
        assert_eq!(asked, ["anna@example.test", BEN, "dora@example.test"]);
        let browser = Browser::start();
        let (page, at) = (browser.open(LAPTOP, true), portal(&sandbox, "n1"));
        let link = link_in(&requests[0], "confirm it");
        page.go(&format!(
            "{at}{}",
            &link[link.find("/inbox/").expect("a path")..]
        ));
        page.expect("anna@home.test");
        look(&page, "confirm-address");
        assert!(admin.get(INBOXES).body.contains("0 of 3 private addresses"));
        confirm_address(&visitor, &requests[0]);
        assert!(admin.get(INBOXES).body.contains("1 of 3 private addresses"));

        sandbox.must("n1", &["domain", "pause", DOMAIN, "--for", "1h"]);
        visitor.send_form("/inbox/link", &[("address", BEN)]);
        fill_in(&admin, INBOXES, &[("do", "mail"), ("hours", "0")]);
        let [of_anna] = next_links(&world, 0, ["anna"]);
        let anna = enter(&visitor, "anna@example.test", &of_anna, 1).expect("an inbox");

        // The administrator mails the other links anyway. The stranger's fourth guess is right, and too late.
        sign_in(&page, &at);
        page.go(&format!("{at}{UNCONFIRMED}"));
        page.expect("bem@home.test");
        look(&page, "unconfirmed-addresses");
        page.press("Mail links to 2 people");
        let [of_ben, of_dora] = next_links(&world, 1, ["bem", "dora"]);
        for guess in ["bem@example.test", "b.em@example.test", "bem", BEN] {
            assert!(enter(&visitor, guess, &of_ben, 2).is_none(), "{guess}");
        }
        // Dora mistypes twice, and then confirms from her inbox.
        for guess in ["dore@example.test", "dora@example.tset"] {
            assert!(enter(&visitor, guess, &of_dora, 3).is_none());
        }
        let dora = enter(&visitor, "dora@example.test", &of_dora, 3).expect("an inbox");
        let key = dora.get("/inbox").field("key").expect("a form");
        dora.send_form(
            "/inbox/private-address",
            &[("key", &key), ("private", "dora@home.test")],
        );
        assert!(admin.get(INBOXES).body.contains("2 of 3 private addresses"));

        reset_the_password(&sandbox, &[anna, dora]);
        sign_in(&page, &at);
        page.go(&format!("{at}/account"));
        page.expect("The token \"smart host\" has ended");
        look(&page, "after-reset");
        page.press("Mail new links");
        let [of_anna, _] = next_links(&world, 3, ["anna", "dora"]);
        assert!(enter(&visitor, "anna@example.test", &of_anna, 4).is_some());
        assert_eq!(page.complaints(), [""; 0]);
    });
}

fn reset_the_password(sandbox: &Sandbox, inboxes: &[Web]) {
    let hook = Hook::at(std::net::Ipv4Addr::LOCALHOST.into());
    let url = hook.url("/");
    sandbox.must(
        "n1",
        &[
            "notify",
            "add",
            &url,
            "--domain",
            DOMAIN,
            "--private-addresses",
            "allow",
        ],
    );
    let add = [
        "account",
        "token",
        "add",
        NAME,
        "--scope",
        "read,send",
        "--label",
        "smart host",
    ];
    let token = sandbox.must("n1", &add)["token"].clone();
    let program = web(sandbox, "n1").with_token(token.as_str().expect("a token"));
    assert_eq!(program.get("/api/v1/domains").code, 200);

    let file = sandbox.folder().expect("a folder").join("password");
    std::fs::write(&file, PASSWORD).expect("a file");
    let reset = [
        "account",
        "password",
        NAME,
        "--password-file",
        file.to_str().expect("a path"),
    ];
    let said = sandbox.must("n1", &reset)["effects"].to_string();
    assert!(
        said.contains("smart host") && said.contains("have ended: anna, dora."),
        "{said}"
    );
    assert_eq!(program.get("/api/v1/domains").code, 401);
    for inbox in inboxes {
        assert_eq!(inbox.get("/inbox").code, 303);
    }
    wait_for("the notice about the token", || {
        let mut notices = hook.requests("/").into_iter();
        notices.find(|it| it.json()["type"] == "account.tokens_ended")
    });
}
