//! A message from an inbox is sent once, and no text is lost. These steps go on with a story in `inbox.rs`.

use std::thread;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Page};

use super::inbox::{enter, look, new_code, post, web};
use crate::{JOE, NAME, PASSWORD, portal};

const VERA: &str = "vera@buyer.test";
const SEND_AS_NEW: &str = "Send as a new message";

const QUESTION: &str = "From: Vera <vera@buyer.test>\nTo: joe@example.test\nSubject: Pallets\nMessage-ID: <2@buyer.test>\n\
    Cc: Ole Olsen <ole@buyer.test>, Mia Berg <mia@buyer.test>, Zacharias Quill <quill@buyer.test>\n\
    Content-Type: text/html\n\n\
    <a href=\"mailto:shop+eu@buyer.test?cc=ole@buyer.test&amp;subject=Q%26A&amp;body=Two%20pallets\">Order here</a>";

/// Posts the form as Send does, and drops the answer.
const LOSE_THE_ANSWER: &str = "const form = document.querySelector('form.write');
    form.addEventListener('submit', (event) => event.preventDefault(), {once: true});
    form.requestSubmit();
    return fetch(form.action, {method: 'POST', body: new FormData(form), redirect: 'manual'}).then(() => null)";

/// `joe` has his inbox open on n3, and the server of his domain is down.
pub(super) fn are_sent_once_and_never_lost(sandbox: &mut Sandbox, joe: &Page<'_>, world: &Mailbox) {
    let site = portal(sandbox, "n3");
    each_draft_has_its_own_place_and_knows_that_it_was_sent(&site, joe);
    a_lost_answer_makes_no_duplicate_and_drops_no_change(&site, &portal(sandbox, "n1"), joe);
    a_reply_outlives_its_original(sandbox, &site, joe);
    signing_out_closes_the_draft_in_another_tab(sandbox, &site, joe);
    send_answers_soon_when_the_other_nodes_freeze(sandbox);

    let for_vera = || Vec::from_iter(world.received().into_iter().filter(|it| it.to == [VERA]));
    let wanted = ["Quick", "Lost", "Lost, changed", "Re: Pallets", "Frozen"];
    let all = wait_for("the mail for Vera", || {
        Some(for_vera()).filter(|all| {
            wanted
                .iter()
                .all(|it| all.iter().any(|m| m.subject() == *it))
        })
    });
    assert_eq!(all.len(), wanted.len(), "{all:?}");
    let in_thread = all.iter().filter(|it| it.text.contains("<2@buyer.test>"));
    assert_eq!(in_thread.count(), 1);
    open(joe, &format!("{site}/inbox"), "Write");
}

fn open(page: &Page<'_>, url: &str, text: &str) {
    page.go(url);
    loaded(page, text);
}

/// Waits until the page shows the text, and its script has run.
fn loaded(page: &Page<'_>, text: &str) {
    page.expect(text);
    wait_for("the page's script", || {
        (page.run("return document.readyState") == "complete").then_some(())
    });
}

fn typed(page: &Page<'_>, name: &str) -> String {
    let script = format!("return document.querySelector('[name={name}]').value");
    page.run(&script).as_str().expect("a text").to_owned()
}

/// Begins a message, and returns the URL of its draft.
fn write(site: &str, page: &Page<'_>, subject: &str) -> String {
    open(page, &format!("{site}/inbox/write"), "New message");
    assert_eq!(typed(page, "subject"), "", "another draft is in the way");
    page.fill("input[name=to]", VERA);
    page.fill("input[name=subject]", subject);
    page.url()
}

fn each_draft_has_its_own_place_and_knows_that_it_was_sent(site: &str, joe: &Page<'_>) {
    let letter = write(site, joe, "Long letter");
    joe.fill("textarea[name=text]", "Dear Vera,\nthank you.");
    write(site, joe, "Quick");
    joe.press("Send");
    loaded(joe, "Not sent yet: Long letter");
    let listed = joe.read("[data-drafts]");
    assert!(!listed.contains("Quick"));
    assert!(
        listed.contains(VERA) && listed.contains("Dear Vera,"),
        "{listed}"
    );
    joe.run("history.back()");
    loaded(joe, "This message was already sent");
    let shown = joe.read("form.write");
    assert!(
        !shown.contains("Subject") && !shown.contains(SEND_AS_NEW),
        "{shown}"
    );
    look(joe, "inbox-draft-back");
    open(joe, &letter, "This is your unsent draft");
    assert_eq!(typed(joe, "subject"), "Long letter");

    // Release 0.6.0 has stored a draft under the URL of the empty form.
    joe.run(&format!(
        "const draft = {{nonce: '6'.repeat(32), first_try: '', subject: 'Old', text: 'Kept'}};
        localStorage.setItem('drafts of {JOE}', JSON.stringify({{'/inbox/write': draft, name: 'Joe'}}))"
    ));
    open(joe, &format!("{site}/inbox"), "Not sent yet: Old");
    joe.follow("Continue writing");
    loaded(joe, "This is your unsent draft");
    assert_eq!(typed(joe, "text"), "Kept");
    joe.press("Discard draft");
    loaded(joe, "Search");
    assert_eq!(joe.read("[data-drafts]"), "");
}

fn a_lost_answer_makes_no_duplicate_and_drops_no_change(site: &str, other: &str, joe: &Page<'_>) {
    let draft = write(site, joe, "Lost");
    joe.run(LOSE_THE_ANSWER);
    joe.fill("input[name=subject]", "Lost, changed");
    joe.press("Send");
    loaded(joe, "Nothing was sent this time");
    assert_eq!(typed(joe, "subject"), "Lost, changed");
    look(joe, "inbox-draft-changed");
    let list = format!("{site}/inbox");
    open(joe, &list, "Sent without your last changes: Lost, changed");
    open(joe, &draft.replace(site, other), "was already sent");

    open(joe, &draft, "was already sent");
    assert_eq!(typed(joe, "subject"), "Lost, changed");
    assert_eq!(joe.read(".go button"), SEND_AS_NEW);
    joe.run(LOSE_THE_ANSWER);
    open(
        joe,
        &format!("{site}/inbox/sent"),
        "Already sent: Lost, changed",
    );
    assert!(!joe.text().contains("Not sent yet"));
    look(joe, "inbox-draft-sent");
    joe.press("Discard draft");
}

fn a_reply_outlives_its_original(sandbox: &Sandbox, site: &str, joe: &Page<'_>) {
    let id = post(sandbox, &[JOE], QUESTION);
    joe.reload_until(&format!("{site}/inbox"), "Pallets");
    joe.follow("Pallets");
    joe.expect_in_frame("Order here");
    let link = joe.run("return document.querySelector('iframe').contentDocument.links[0].href");
    open(joe, link.as_str().expect("a link"), "New message");
    assert_eq!(
        ["to", "cc", "subject", "text"].map(|name| typed(joe, name)),
        ["shop+eu@buyer.test", "ole@buyer.test", "Q&A", "Two pallets"]
    );

    open(joe, &format!("{site}/inbox/write?all={id}"), "Your reply");
    joe.expect("<quill@buyer.test>");
    look(joe, "inbox-draft-to-all");
    joe.fill("input[name=cc]", "");
    joe.fill("textarea[name=text]", "On Thursday.");
    open(
        joe,
        &format!("{site}/inbox/write?all={id}"),
        "Not sent yet: Re: Pallets",
    );
    sandbox.must("n3", &["mail", "hold", &id]);
    open(joe, &format!("{site}/inbox"), "Not sent yet: Re: Pallets");
    joe.follow("Continue writing");
    loaded(joe, "The original message is not here any more");
    assert_eq!(typed(joe, "text"), "On Thursday.");
    look(joe, "inbox-draft-without-original");
    joe.press("Send");
    joe.expect("Your message is on its way");
}

/// Kim uses the browser in which Joe stays signed in.
fn signing_out_closes_the_draft_in_another_tab(sandbox: &Sandbox, site: &str, page: &Page<'_>) {
    let admin = web(sandbox, "n3").sign_in(NAME, PASSWORD);
    let entrance = format!("{site}/inbox/enter?address=kim@example.test");
    open(page, &entrance, "Open your inbox");
    page.fill("input[name=code]", &new_code(&admin, "kim"));
    page.press("Open my inbox");
    page.expect("Your sign-in link is valid");
    let form = format!("{site}/inbox/write?as=kim@example.test");
    open(page, &form, "New message");
    page.fill("input[name=subject]", "Private");
    page.run(
        "const tab = window.open('/inbox/leave?as=kim@example.test', 'second');
        const timer = setInterval(() => {
            const button = tab.document.querySelector('main button.danger');
            if (button) { clearInterval(timer); button.click(); }
        }, 100)",
    );
    loaded(page, "Open your inbox");
    let stored = page.run("return localStorage.getItem('drafts of kim@example.test')");
    assert!(stored.is_null(), "{stored}");
    page.run("window.open('', 'second').close()");
}

fn send_answers_soon_when_the_other_nodes_freeze(sandbox: &mut Sandbox) {
    let anybody = web(sandbox, "n3");
    let admin = anybody.clone().sign_in(NAME, PASSWORD);
    let kim = enter(&anybody, "kim@example.test", &new_code(&admin, "kim"), 1).expect("an inbox");
    let form = kim.follow(&kim.get("/inbox/write"));
    let [key, nonce] = ["key", "nonce"].map(|name| form.field(name).expect(name));
    let fields = [
        ("key", &*key),
        ("nonce", &nonce),
        ("to", VERA),
        ("subject", "Frozen"),
    ];
    let others = ["n1", "n2"];
    for node in others {
        sandbox.pause(node);
    }
    let pressed = Instant::now();
    // All three attempts wait for the quorum, and only one may be accepted.
    let answers = thread::scope(|scope| {
        let attempts = [(); 3].map(|()| scope.spawn(|| kim.send_form("/inbox/write", &fields)));
        attempts.map(|it| it.join().expect("an answer"))
    });
    assert!(pressed.elapsed() < Duration::from_secs(30));
    for answer in answers {
        assert!(
            answer.body.contains("press Send again") && answer.body.contains("Frozen"),
            "{answer:?}"
        );
    }
    for node in others {
        sandbox.resume(node);
    }
    sandbox.wait_until_healthy();
    wait_for("the message to be sent", || {
        (kim.send_form("/inbox/write", &fields).code == 303).then_some(())
    });
    let sent = kim.get("/inbox/sent").body;
    assert_eq!(sent.matches("href=\"/inbox/mail/").count(), 1, "{sent}");
}
