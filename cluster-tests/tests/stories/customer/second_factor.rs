//! A customer adds an authenticator to the account. From then on, the password alone is not enough.

use std::time::{SystemTime, UNIX_EPOCH};

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Browser, Mailbox, Web, code};

use crate::{DOMAIN, NAME, PASSWORD, add_account, apart, portal, sign_in};

/// The current Unix time, seconds.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

#[test]
fn an_authenticator_is_added_in_the_browser_and_asked_for_at_every_node() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let browser = Browser::start();
        let page = browser.open((1100, 1300), true);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);
        page.go(&format!("{at}/account"));
        page.expect("With codes, a stolen password is not enough to sign in.");
        page.press("Set up codes");
        page.expect("Scan this with your authenticator");
        page.picture("12-authenticator");
        let key = page.read("form[action='/account/codes'] code.token");
        // The first code proves that the authenticator has the key.
        let form = "form[action='/account/codes']";
        page.fill(&format!("{form} input[name=code]"), &code(&key, now()));
        page.fill(&format!("{form} input[name=current]"), PASSWORD);
        page.press("Switch codes on");
        page.expect("You need a code when you sign in.");

        page.press("Sign out");
        page.expect("Sign in");
        let attempt = |node: &str, code: &str| {
            let web = Web::new(sandbox.node(node).portal.expect("a portal"));
            let fields = [("name", NAME), ("password", PASSWORD), ("code", code)];
            web.send_form("/sign-in", &fields).code
        };
        assert_eq!(attempt("n2", ""), 401, "a password alone");
        // This needs another code than the one that was used for the setup, because each code works only once.
        // That of the next step is valid too.
        let shown = code(&key, now() + 30);
        assert_eq!(attempt("n3", &shown), 303);
        assert_eq!(
            attempt("n1", &shown),
            401,
            "a code that another person has seen"
        );
    });
}
