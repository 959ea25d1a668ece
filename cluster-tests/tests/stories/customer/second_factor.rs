//! A customer adds an authenticator to the account. From then on, the password alone is not enough, and neither is
//! a link for a new password. Then nodes fail, and the customer signs out.

use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Web, code};

use super::portal::{LAPTOP, PHONE};
use super::{failing_nodes, forgot_password};
use crate::{DOMAIN, NAME, PASSWORD, add_account, portal, sign_in};

/// The current Unix time, seconds.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// The key in the page's `otpauth:` URI. Without further parameters, an app uses the same defaults as oathtool.
fn scan(page: &Page<'_>) -> String {
    page.expect("Scan this with your authenticator");
    let uri = page.run("return document.querySelector('a[href^=otpauth]').href");
    let uri = uri.as_str().expect("a URI");
    let key = uri.strip_prefix("otpauth://totp/Holdfast:ann%40example.test?secret=");
    let key = key.and_then(|rest| rest.strip_suffix("&issuer=Holdfast"));
    assert_eq!(key, Some(page.read("code.token").as_str()), "{uri}");
    key.expect("a key").to_owned()
}

/// Sets the second factor up, with a mistake in each field. Returns its key.
fn add_authenticator(page: &Page<'_>, other_node: &str) -> String {
    page.press("Set up two-factor authentication");
    let key = scan(page);
    let url = page.url();
    let submit = |code: &str, password: &str| {
        page.fill("input[name=code]", code);
        page.fill("input[name=current]", password);
        page.press("Turn on two-factor authentication");
    };
    for (age, password, why) in [
        (0, "a mistyped password", "password or code is wrong"),
        (600, PASSWORD, "has the key on this page"),
    ] {
        submit(&code(&key, now() - age), password);
        page.expect(why);
        assert!(page.read(".problem").contains(why));
        assert_eq!(scan(page), key);
    }
    page.look("authenticator", [PHONE, LAPTOP]);
    let path = &url[url.find("/account").expect("a path")..];
    page.go(&format!("{other_node}{path}"));
    assert_eq!(scan(page), key);
    submit(&code(&key, now()), PASSWORD);
    page.expect("You need a code when you sign in.");
    key
}

/// A reload neither shows the token again, nor makes another.
fn create_token(page: &Page<'_>) {
    let form = "form[action='/account/tokens']";
    page.fill(&format!("{form} [name=label]"), "monitoring");
    page.fill(&format!("{form} [name=current]"), PASSWORD);
    page.press("Create token");
    page.expect("Your new token");
    page.run("location.reload()");
    wait_for("the page without the token", || {
        let text = page.text();
        (text.contains("Create token") && !text.contains("Your new token")).then_some(())
    });
    assert_eq!(page.text().matches("monitoring").count(), 1);
}

#[test]
#[ignore = "needs root"]
fn an_authenticator_is_added_in_the_browser_and_asked_for_at_every_node_and_for_a_forgotten_password()
 {
    in_its_own_world(|| {
        let (mailbox, mut elsewhere) = (Mailbox::new(), Mailbox::new());
        elsewhere.come_up();
        let relay = ["--relay", &elsewhere.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &relay);
        add_account(&sandbox);
        let browser = Browser::start();
        let page = browser.open((1100, 1300), true);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);
        forgot_password::choose_address(&page, &elsewhere);
        page.go(&format!("{at}/account"));
        page.expect(
            "With codes from an authenticator app, a stolen password is not enough to sign in.",
        );
        create_token(&page);
        let key = add_authenticator(&page, &portal(&sandbox, "n3"));
        page.look("account", [PHONE, LAPTOP]);
        page.follow("Recovery address");
        page.expect("Choose a mailbox that only you read");
        page.expect("Each code works once");

        page.press("Sign out");
        page.expect("You are signed out, in this browser and in all others.");
        let attempt = |node: &str, code: &str| {
            let web = Web::new(sandbox.node(node).portal.expect("a portal"));
            let fields = [("name", NAME), ("password", PASSWORD), ("code", code)];
            web.send_form("/sign-in", &fields)
        };
        assert_eq!(attempt("n2", "").code, 401, "a password alone");
        // This needs another code than the one that was used for the setup, because each code works only once.
        // That of the next step is valid too.
        let shown_for = now() + 30;
        let shown = code(&key, shown_for);
        let admitted = attempt("n3", &shown);
        assert_eq!(admitted.code, 303);
        assert_eq!(
            attempt("n1", &shown).code,
            401,
            "a code that another person has seen"
        );

        let other = Web::new(sandbox.node("n3").portal.expect("a portal"));
        let other = other.with_cookie(admitted.cookie().expect("a session"));
        let next_code = || {
            wait_for("the next code", || {
                (now() / 30 >= shown_for / 30).then_some(())
            });
            code(&key, now() + 30)
        };
        forgot_password::reset(&mut sandbox, &page, &elsewhere, &other, next_code);
        drop(page);
        failing_nodes::stay_and_sign_out(&mut sandbox, &browser);
    });
}
