//! A customer adds an authenticator to the account. From then on, the password alone is not enough, and neither is
//! a link for a new password.

use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Web, code};

use super::forgot_password;
use crate::{DOMAIN, NAME, PASSWORD, add_account, apart, portal, sign_in};

/// The current Unix time, seconds.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

#[test]
#[ignore = "needs ops/test"]
fn an_authenticator_is_added_in_the_browser_and_asked_for_at_every_node_and_for_a_forgotten_password()
 {
    apart(|| {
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
        page.press("Set up two-factor authentication");
        page.expect("Scan this with your authenticator");
        page.picture("12-authenticator");
        let key = page.read("form[action='/account/codes'] code.token");
        // The first code proves that the authenticator has the key.
        let form = "form[action='/account/codes']";
        page.fill(&format!("{form} input[name=code]"), &code(&key, now()));
        page.fill(&format!("{form} input[name=current]"), PASSWORD);
        page.press("Turn on two-factor authentication");
        page.expect("You need a code when you sign in.");

        page.press("Sign out");
        page.expect("Sign in");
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
    });
}
