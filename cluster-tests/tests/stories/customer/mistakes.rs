//! A customer's mistakes in the portal and in the API cost no mail.

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Secure, offer, pass, send};
use serde_json::{Value, json};

use super::portal::{Api, LAPTOP, PHONE, write};
use crate::{BOB, DOMAIN, JOE, add_account, apart, portal, sign_in, subjects};

const FORMER: &str = "former@example.test";
const ONE_DAY: &str = "select[name=hold] option[value='86400000']";

/// A message that the server has refused for one recipient, and deferred for another. Returns its id.
fn refused_and_queued(sandbox: &Sandbox, api: &Api, mailbox: &mut Mailbox) -> Value {
    mailbox.has_only(&[JOE]);
    mailbox.be_busy();
    mailbox.come_up();
    write(
        Secure::connect(sandbox.node("n1").smtp),
        &[FORMER, JOE],
        "An offer",
    );
    assert_eq!(api.wait_until("refused", 1)["queued"], 1);
    api.get("/mail?state=refused")["mail"][0]["id"].clone()
}

fn recipients(api: &Api, state: &str) -> Value {
    api.get(&format!("/mail?state={state}"))["mail"][0]["to"].clone()
}

/// `name0` and the next ones.
fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("name{n}")).collect()
}

#[test]
#[ignore = "needs ops/test"]
fn an_action_on_a_row_spares_the_recipients_that_the_row_does_not_show() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let api = Api::new(&sandbox);
        let id = refused_and_queued(&sandbox, &api, &mut mailbox);
        let browser = Browser::start();
        let page = browser.open(PHONE, false);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);

        let press_in = |state: &str, button: &str| {
            page.go(&format!("{at}/d/{DOMAIN}/mail?state={state}"));
            page.click("tbody input[type=checkbox]");
            page.press(button);
        };
        press_in("refused", "Bounce");
        page.expect("Bounce 1 message?");
        page.expect("An offer");
        page.expect(&format!("to {FORMER}"));
        page.picture("18-bounce-phone");
        assert_eq!(api.get("")["refused"], 1, "nothing bounces before the yes");
        page.press("Bounce 1 message");
        page.expect("1 message bounced");
        assert_eq!(recipients(&api, "queued"), json!([JOE]));
        assert_eq!(api.get("")["refused"], 0);

        // It comes back, is refused again, and is deleted.
        let order = json!({"how": "redeliver", "ids": [id]});
        assert_eq!(api.post("/mail", &order)["messages"], 1);
        api.wait_until("refused", 1);
        press_in("refused", "Delete");
        page.expect("1 message deleted");
        assert_eq!(recipients(&api, "deleted"), json!([FORMER]));
        assert_eq!(recipients(&api, "queued"), json!([JOE]));

        // To undo this would delete the message for both.
        press_in("deleted", "Restore");
        page.expect("1 message restored");
        assert!(!page.text().contains("Undo"));

        api.wait_until("refused", 1);
        let order = json!({"how": "hold", "ids": [id], "state": "refused"});
        assert_eq!(api.post("/mail", &order)["messages"], 1);
        assert_eq!(recipients(&api, "on_hold"), json!([FORMER]));
        mailbox.be_ready();
        api.post("/deliver", &json!({}));
        assert_eq!(subjects(&mailbox.wait_for(1)), ["An offer"]);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn an_open_tab_undoes_nothing_and_a_shorter_lifetime_has_a_day_of_grace() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let api = Api::new(&sandbox);
        for subject in ["one", "two", "three"] {
            assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, subject).code, 250);
        }
        pass(&sandbox, "2d");
        let browser = Browser::start();
        let page = browser.open(LAPTOP, false);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);

        page.go(&format!("{at}/d/{DOMAIN}/settings"));
        sandbox.must("n1", &["domain", "set", DOMAIN, "--lifetime", "30d"]);
        sandbox.must("n1", &["domain", "pickup-acl", DOMAIN, "192.0.2.0/24"]);
        page.click("select[name=probe] option[value='900000']");
        page.press("Save");
        page.expect("Saved.");
        let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
        assert_eq!(shown["policy"]["probe_seconds"], 900.0, "{shown}");
        assert_eq!(shown["policy"]["hold_seconds"], 2_592_000.0, "{shown}");
        assert_eq!(page.read("textarea[name=networks]"), "192.0.2.0/24");

        page.go(&format!("{at}/d/{DOMAIN}/recipients"));
        api.post("/recipients", &json!({"add": ["joe"], "mode": "listed"}));
        page.press("Save");
        page.expect("Nothing was changed");
        assert_eq!(api.get("/recipients")["mode"], "listed");

        page.go(&format!("{at}/d/{DOMAIN}/settings"));
        page.click(ONE_DAY);
        page.press("Save");
        page.expect("affects 3 queued messages");
        page.expect("A one-day grace period keeps 3 messages");
        page.picture("19-grace-settings");
        page.go(&format!("{at}/d/{DOMAIN}"));
        page.expect("A one-day grace period keeps 3 messages");
        page.picture("20-grace-overview");
        let domain = api.get("");
        assert_eq!(
            (&domain["queued"], &domain["grace"]["in_grace"]),
            (&json!(3), &json!(3))
        );
        assert!(
            api.refuses("/grace/end", &json!({"id": 1}))
                .contains("Look at it again")
        );

        page.click("a[href$='/grace']");
        page.expect("End the grace period now?");
        page.picture("21-grace-question");
        page.press("End the grace period");
        page.expect("The grace period has ended");
        let domain = api.wait_until("queued", 0);
        assert_eq!(domain["fates"]["bounced"], 3, "{domain}");
        page.go(&format!("{at}/d/{DOMAIN}"));
        page.expect("3 messages");
        assert!(!page.text().contains("All delivered"));

        // A program ends a grace too.
        sandbox.must("n1", &["domain", "set", DOMAIN, "--lifetime", "30d"]);
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "four").code, 250);
        pass(&sandbox, "2h");
        sandbox.must("n1", &["domain", "set", DOMAIN, "--lifetime", "1h"]);
        let grace = json!({"id": api.get("")["grace"]["id"]});
        assert_eq!(api.post("/grace/end", &grace)["in_grace"], 1);
        api.wait_until("queued", 0);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_program_that_slips_is_refused_and_lost_names_wait_for_a_person() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let api = Api::new(&sandbox);
        let answer = |to: &str| offer(sandbox.node("n1").smtp, BOB, to, 100).code;
        let whole = json!({"add": names(30), "mode": "listed"});
        assert_eq!(api.post("/recipients", &whole)["added"], 30);
        let same = json!({"add": ["name0", "NAME0", "new"], "remove": ["nobody"]});
        let counts = json!({"added": 1, "removed": 0, "lost": 0});
        assert_eq!(api.post("/recipients", &same), counts);

        let domain = format!("/domains/{DOMAIN}");
        let lists =
            ["", "/mail", "/recipients", "/recipients/lost"].map(|it| format!("{domain}{it}"));
        for path in lists
            .iter()
            .map(String::as_str)
            .chain(["/domains", "/addresses"])
        {
            let refused = api.web.get(&format!("/api/v1{path}?colour=red"));
            assert!(
                refused.code == 422 && refused.body.contains("colour"),
                "{refused:?}"
            );
        }
        for path in [
            "/deliver",
            "/mail",
            "/grace/end",
            "/recipients",
            "/recipients/confirm",
        ] {
            let unknown = json!({"colour": "red"});
            assert!(api.refuses(path, &unknown).contains("colour"), "{path}");
            let with_query = format!("{path}?dry_run=true");
            assert!(
                api.refuses(&with_query, &json!({})).contains("dry_run"),
                "{path}"
            );
        }

        let failed_export = json!({"clear": true, "add": ["name0"]});
        let counts = json!({"added": 0, "removed": 30, "lost": 30});
        assert_eq!(api.post("/recipients", &failed_export), counts);
        assert_eq!((answer("name7@example.test"), answer(FORMER)), (250, 451));
        let lost = api.get("/recipients/lost?limit=2");
        assert_eq!(lost["recipients"], json!(["name1", "name10"]), "{lost}");
        api.refuses("/recipients/confirm", &json!({"id": 1}));
        let seen = json!({"id": api.get("")["lost_recipients"]["id"]});
        assert_eq!(api.post("/recipients/confirm", &seen)["confirmed"], 30);
        assert_eq!(answer("name7@example.test"), 451);

        // The same in the portal.
        api.post("/recipients", &whole);
        let browser = Browser::start();
        let page = browser.open(PHONE, false);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/recipients"));
        page.fill("textarea[name=add]", "name0");
        page.click("input[name=replace]");
        page.press("Change");
        page.expect("stays accepted until you confirm");
        page.picture("22-collapse-phone");
        page.press("Change the list");
        page.expect("29 names lost");
        page.picture("23-lost-phone");
        assert_eq!(answer("name7@example.test"), 250);
        page.go(&format!("{at}/d/{DOMAIN}"));
        page.click(".notice a");
        page.press("Confirm the removal of 29 names");
        page.expect("Confirmed.");
        assert_eq!(answer("name7@example.test"), 451);

        let page = browser.open(PHONE, true);
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/recipients"));
        a_list_takes_or_loses_effect_only_after_a_question(&page, &api, || answer(FORMER));
    });
}

/// The list has only `name0`. `unlisted` gives the reply of port 25 for another name.
fn a_list_takes_or_loses_effect_only_after_a_question(
    page: &Page<'_>,
    api: &Api,
    unlisted: impl Fn() -> u16,
) {
    let change = |field: &str, names: &str, expected: &str| {
        page.fill(&format!("textarea[name={field}]"), names);
        page.press("Change");
        page.expect(expected);
    };
    change("remove", "name0", "the list no longer has an effect");
    assert_eq!(unlisted(), 451);
    page.press("Change the list");
    page.expect("The list has no effect: it is empty");
    page.click("input[name=unlisted][value=reject]");
    page.press("Save this choice");
    page.expect("Saved, but the list has no effect yet");
    assert_eq!(unlisted(), 250);

    change("add", "name0", "With this change the list takes effect");
    page.expect("who is not listed is rejected with 550");
    page.look("recipients-closing", [LAPTOP, PHONE]);
    page.press("Change the list");
    page.expect("1 name listed");
    assert_eq!(unlisted(), 550);

    change("add", "*", "the list no longer has an effect");
    page.press("Change the list");
    page.expect("The list has no effect: it has the entry *");
    page.look("recipients-wildcard", [LAPTOP, PHONE]);
    assert_eq!(unlisted(), 250);

    page.fill("textarea[name=remove]", "New1");
    change("add", "new1", "new1 would be both added and removed");
    page.fill("textarea[name=remove]", "");
    change("add", "new1\nbob@other.test\nJohn Smith", "1 name to add");
    page.expect("line 3 (\"John Smith\") is neither a name nor an address");
    page.follow("Cancel");
    page.expect("Recipient validation");

    // An old preview does not remove a name that it has not shown.
    page.click("input[name=replace]");
    change("add", "ann", "1 name to add, 2 names to remove");
    api.post("/recipients", &json!({"add": ["late"]}));
    page.press("Change the list");
    page.expect("1 name to add, 3 names to remove");
}
