//! The parts of the story in `second_factor.rs` in which the customer forgets the password.

use std::fs;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Page, Web};

use super::notices::behind;
use super::portal::{LAPTOP, PHONE};
use crate::{JOE, NAME, PASSWORD, portal};

const FORMER: &str = "ann@former.test";
const HOME: &str = "ann@home.test";
const NEW_PASSWORD: &str = "a password for the next year";

fn web(sandbox: &Sandbox, node: &str) -> Web {
    Web::new(sandbox.node(node).portal.expect("a portal"))
}

/// Begins at the overview. `elsewhere` gets three mails.
pub(super) fn choose_address(page: &Page<'_>, elsewhere: &Mailbox) {
    page.expect("Add a recovery address");
    page.follow("Add a recovery address");
    page.expect("You have no recovery address");
    let url = page.url();
    let propose = |address: &str, password: &str| {
        page.go(&url);
        page.expect("Send a code");
        page.fill("input[name=address]", address);
        page.fill("input[name=current]", password);
        page.press("Send a code");
    };
    for (address, password) in [(JOE, PASSWORD), (HOME, "not her password")] {
        propose(address, password);
        page.expect("Nothing was changed");
        let typed = page.run("return document.querySelector('[name=address]').value");
        assert_eq!(typed, address);
    }
    for (earlier, address) in [FORMER, HOME].into_iter().enumerate() {
        propose(address, PASSWORD);
        page.expect(&format!("We are sending a code to {address}"));
        let mail = elsewhere.wait_for(earlier + 1).remove(earlier);
        assert_eq!(mail.to, [address]);
        if address == HOME {
            page.look("recovery-address", [PHONE, LAPTOP]);
        }
        page.fill("input[name=mailed]", &behind(&mail, "Your code: "));
        page.press("Confirm");
        page.expect(&format!("we send a link to {address}"));
    }
    let told = elsewhere.wait_for(3).remove(2);
    assert_eq!(told.to, [FORMER]);
    assert!(told.text.contains("This is no longer the recovery address"));
}

/// Begins at the sign-in page. `other` is a session of the account, and `next_code` returns an unused code.
pub(super) fn reset(
    sandbox: &mut Sandbox,
    page: &Page<'_>,
    elsewhere: &Mailbox,
    other: &Web,
    next_code: impl Fn() -> String,
) {
    // She first tries the passwords that she remembers, which locks her network out.
    let guesser = web(sandbox, "n1");
    std::thread::scope(|scope| {
        for guess in ["one", "two", "three", "four", "five"] {
            let fields = [("name", NAME), ("password", guess)];
            let guesser = &guesser;
            scope.spawn(move || assert_eq!(guesser.send_form("/sign-in", &fields).code, 401));
        }
    });
    page.follow("Forgot password?");
    page.expect("Send me a link");
    page.look("forgot-password", [PHONE, LAPTOP]);
    page.fill("input[name=name]", NAME);
    page.press("Send me a link");
    page.expect("Check your mail");
    assert!(
        page.url().ends_with("?asked=true"),
        "a reload would ask again"
    );
    let mail = elsewhere.wait_for(4).remove(3);
    assert!(mail.to == [HOME] && mail.from.is_empty(), "{mail:?}");
    let secret = behind(&mail, "/reset?link=");
    let link = format!("/reset?link={secret}");

    // A stranger learns no name, fills no mailbox, and does not end her link.
    let stranger = web(sandbox, "n2");
    let ask = |name: &str| {
        let reply = stranger.send_form("/forgot", &[("name", name)]);
        let location = reply.head.lines().find(|it| it.starts_with("location"));
        (reply.code, format!("{location:?} {}", reply.body))
    };
    let unknown = ask("eve@example.test");
    assert_eq!(unknown.0, 303);
    for _ in 0..30 {
        assert_eq!(ask(NAME), unknown);
    }
    assert!((0..30).any(|_| ask(NAME).1.contains("too many requests")));
    let later = behind(&elsewhere.wait_for(6).remove(5), "/reset?link=");

    // The link alone changes nothing, and a node on which resets are off does not know it.
    assert_eq!(
        stranger.send_form(&link, &[("new", NEW_PASSWORD)]).code,
        401
    );
    turn_off(sandbox, "n2");
    assert_eq!(stranger.get(&link).code, 404);
    assert_eq!(ask(NAME).0, 404);
    assert_eq!(other.get("/account").code, 200);

    page.go(&format!("{}{link}", portal(sandbox, "n3")));
    page.expect("Choose a new password");
    page.look("new-password", [PHONE, LAPTOP]);
    page.fill("input[name=new]", NEW_PASSWORD);
    page.fill("input[name=code]", &next_code());
    page.press("Set the password");
    page.expect("Your new password is set");
    page.expect(&format!("A link to {HOME} can set a new password"));
    page.expect("You need a code when you sign in.");
    assert_eq!(other.get("/account").code, 303);
    for ended in [&secret, &later] {
        assert_eq!(other.get(&format!("/reset?link={ended}")).code, 410);
    }
    assert_eq!(elsewhere.wait_for(6).len(), 6);
    for node in sandbox.names() {
        assert!(!sandbox.log(&node).contains(&secret));
    }

    sandbox.must("n3", &["account", "set", NAME, "--without-second-factor"]);
    let again = web(sandbox, "n3").sign_in(NAME, NEW_PASSWORD);
    assert!(again.get("/account/recovery").body.contains(HOME));
    sandbox.must("n3", &["account", "password", NAME]);
    assert_eq!(
        sandbox.must("n3", &["account", "list"])["has_recovery_address"],
        false
    );
}

fn turn_off(sandbox: &mut Sandbox, node: &str) {
    let file = sandbox.node(node).config.clone();
    let text = fs::read_to_string(&file).expect("its file");
    let text = text.replace("[portal]\n", "[portal]\npassword_reset = false\n");
    fs::write(file, text).expect("its file");
    sandbox.terminate(node);
    sandbox.restart(node);
    sandbox.wait_until_healthy();
    wait_for("the page without a form", || {
        let text = web(sandbox, node).get("/forgot").body;
        text.contains("Ask your provider for a new password")
            .then_some(())
    });
}
