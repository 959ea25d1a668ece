//! An inbox says what has become of each message, and its search and its pages deny nothing. These steps go on with the
//! story in `customer/mail_list.rs`, whose account is signed in.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Page};
use serde_json::json;

use super::inbox::{enter, fill_in, look, new_code, post, web};
use crate::customer::portal::Api;
use crate::{DOMAIN, JOE, NAME, PASSWORD, portal};

const KIM: &str = "kim@example.test";
/// The server lacks this address of Kim, and this colleague.
const KIM_GONE: &str = "kim+gone@example.test";
const GONE: &str = "gone@example.test";

/// Quill is behind the first 255 bytes of To and Cc, and "lighthouse" is only in the HTML.
fn crew_list() -> String {
    let crew = (1..=13).map(|number| format!("Sailor {number} <sailor{number}@far.test>"));
    format!(
        "From: a@far.test\nTo: {}\nCc: Zacharias Quill <zq@far.test>\nBcc: stowaway@far.test\nSubject: Crew list\n\
         Content-Type: multipart/alternative; boundary=b\n\n--b\n\nSee the HTML.\n\
         --b\nContent-Type: text/html\n\n<p>We meet at the lighthouse.</p>\n--b--",
        Vec::from_iter(crew).join(",\n ")
    )
}

fn contract() -> String {
    let more = "and the terms that go with it\n ".repeat(10);
    format!("From: {GONE}\nSubject: Contract {more}=?utf-8?q?Troms=C3=B8?=\n\nPlease answer.")
}

pub(crate) fn through_an_outage(sandbox: &Sandbox, primary: &mut Mailbox, page: &Page<'_>) {
    let at = portal(sandbox, "n1");
    let inbox = format!("{at}/inbox");
    primary.go_away();
    let admin = web(sandbox, "n1").sign_in(NAME, PASSWORD);
    fill_in(&admin, "/d/example.test/inboxes", &[("do", "on")]);
    let note = |to, subject: &str| {
        let content = format!("From: a@far.test\nSubject: {subject}\n\nHello.");
        post(sandbox, &[to], &content)
    };
    let invoice = note(KIM_GONE, "Invoice");
    post(sandbox, &[KIM], &crew_list());
    for number in 1..=50 {
        note(KIM, &format!("Tide table {number}"));
    }
    post(sandbox, &[KIM_GONE], &contract());

    page.go(&format!("{inbox}/enter"));
    page.fill("form[action$=enter] input[name=address]", KIM);
    page.fill("input[name=code]", &new_code(&admin, "kim"));
    page.press("Open my inbox");
    page.expect("Tide table 50");
    page.reload_until(&inbox, "Not in your mailbox yet: 53 messages.");
    assert_eq!(page.read("tbody .mark"), "Waiting");
    page.follow("Contract");
    page.expect("Not in your mailbox. Queued for");
    page.follow("Reply");
    page.fill("textarea[name=text]", "Agreed.");
    page.press("Send");
    page.expect("Answered");
    let kim = enter(&web(sandbox, "n1"), KIM, &new_code(&admin, "kim"), 1).expect("an inbox");
    let search = || {
        for (words, subject, is_found) in [
            ("quill", "Crew list", true),
            ("zq@far.test", "Crew list", true),
            ("tromso", "Contract and", true),
            ("stowaway", "Crew list", false),
        ] {
            for list in [
                kim.get(&format!("/inbox?q={words}")),
                admin.get(&format!("/d/{DOMAIN}/mail?state=all&q={words}")),
            ] {
                assert_eq!(list.body.contains(subject), is_found, "{words}: {list:?}");
                assert!(!list.body.contains("Tide table"), "{words}: {list:?}");
            }
        }
    };
    search();

    primary.lacks(KIM_GONE);
    primary.lacks(GONE);
    primary.come_up();
    Api::new(sandbox).post("/deliver", &json!({}));
    page.reload_until(&inbox, "Not in your mailbox: 2 messages (2 refused).");
    sandbox.must("n1", &["mail", "bounce", &invoice, "--yes"]);
    page.reload_until(&inbox, "2 messages (1 refused, 1 bounced).");
    assert!(!page.text().contains("All of it is in your mailbox"));
    let answered = page.read("tbody tr:first-child");
    for part in ["Answered", "Refused", "does not know the mailbox"] {
        assert!(answered.contains(part), "{answered}");
    }
    page.reload_until(&inbox, "Not delivered yet: 1 message that you have sent");
    page.follow("Show only this mail");
    page.expect("a person bounced it");
    assert!(!page.text().contains("Tide table"));
    look(page, "outcomes-1-undelivered");
    page.follow("Invoice");
    page.expect("Not in your mailbox. Bounced");
    look(page, "outcomes-2-bounced");
    page.go(&format!("{inbox}/sent"));
    page.expect("gone@example.test: Refused and kept, because your company’s server does not know the mailbox.");

    // The way back from a message, and from an older page.
    page.go(&inbox);
    page.follow("Older mail");
    page.expect("No older mail.");
    look(page, "outcomes-3-last-page");
    page.follow("Crew list");
    page.expect("In your mailbox. Delivered");
    page.click(".back a");
    page.expect("No older mail.");
    page.follow("Newer mail");
    page.expect("Tide table 50");
    for (rest, end) in [("", "No older mail."), ("&q=tide", "No more results.")] {
        let list = kim.get(&format!("/inbox?before=1{rest}")).body;
        assert!(list.contains(end) && list.contains("Newer mail"), "{list}");
    }

    // The ledger has no To and Cc of delivered mail.
    search();
    assert!(kim.get("/inbox?q=lighthouse").body.contains("Crew list"));
    let finds = |path: &str, subject: &str| {
        let list = admin.get(&format!("/d/{DOMAIN}/{path}"));
        assert_eq!(list.code, 200, "{list:?}");
        list.body.contains(subject)
    };
    assert!(finds("mail?state=delivered&q=sailor2", "Crew list"));
    assert!(finds("sent?q=tromso", "Re: Contract") && !finds("sent?q=oslo", "Re: Contract"));

    // One of two recipients gets a message, and its author does not get her copy.
    primary.lacks(KIM);
    let (nonce, to) = ("6".repeat(32), format!("{JOE}, {GONE}"));
    let fields = [("nonce", &*nonce), ("to", &to), ("subject", "Rota")];
    assert_eq!(fill_in(&kim, "/inbox/write", &fields).code, 303);
    page.reload_until(&format!("{inbox}/sent"), "Your own copy: Refused");
    page.reload_until(&format!("{inbox}/sent"), "Partly refused");
    page.follow("Rota");
    page.expect("Your copy is not in your mailbox. Refused");
    look(page, "outcomes-4-sent");

    let unknown = kim.get("/inbox/mail/unknown");
    assert!(unknown.code == 404 && unknown.body.contains("on hold"));

    // To and Cc name other companies' people.
    sandbox.must("n1", &["account", "set", NAME, "--may-read", "no"]);
    wait_for("a search without To and Cc", || {
        (!finds("mail?state=all&q=quill", "Crew list")).then_some(())
    });
    assert!(finds("mail?state=all&q=tromso", "Contract and"));
}
