//! The inbox knows the company's people. These steps go on with a story in `inbox.rs`, whose server is down.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::Web;

use super::inbox::{between, enter, fill_in, new_code, post, web};
use crate::{DOMAIN, NAME, PASSWORD};

pub(super) fn share_a_group_and_write_to_each_other_by_name(sandbox: &Sandbox) {
    let both = [
        "account",
        "set",
        NAME,
        "--domain",
        DOMAIN,
        "--domain",
        "other.test",
    ];
    sandbox.must("n1", &both);
    let anybody = web(sandbox, "n1");
    let admin = anybody.clone().sign_in(NAME, PASSWORD);
    fill_in(&admin, "/d/other.test/inboxes", &[("do", "on")]);
    let save = |page: &str, fields: &[(&str, &str)]| {
        let fields = [fields, &[("do", "save")]].concat();
        let saved = fill_in(&admin, &format!("/d/{DOMAIN}/inboxes/{page}"), &fields);
        assert_eq!(saved.code, 303, "{}", saved.body);
    };
    for (mailbox, name, aliases) in [
        ("aberg", "Anna Berg", "anna.berg, hr@other.test"),
        ("broe", "Ben Roe", ""),
        ("clee", "Cy Lee", ""),
    ] {
        save(
            "person",
            &[("mailbox", mailbox), ("name", name), ("aliases", aliases)],
        );
    }
    save(
        "group",
        &[
            ("address", "desk"),
            ("members", "aberg, Ben Roe"),
            ("may_answer", "yes"),
        ],
    );

    let inboxes = format!("/d/{DOMAIN}/inboxes");
    let make = [("do", "make"), ("names", "broe, left"), ("hours", "8")];
    let asked = fill_in(&admin, &inboxes, &make).body;
    assert!(asked.contains("Not in your list of people: left."));
    let code = new_code(&admin, "anna.berg");
    assert!(admin.get(&inboxes).body.contains("Link handed out"));
    assert!(enter(&anybody, "desk@example.test", &code, 1).is_none());
    let anna = enter(&anybody, "Anna.Berg@example.test", &code, 1).expect("a session");
    let ben = enter(&anybody, "broe@example.test", &new_code(&admin, "broe"), 2);
    only_the_writer_sees_a_blind_copy(&anna, &ben.expect("a session"));

    a_reply_to_all_keeps_the_group(sandbox, &anna);

    let forged = "From: Bank <a@bank.test>, b@far.test\nSubject: Urgent\n\nDear Anna,\n\npay now.";
    let id = post(sandbox, &["hr@other.test"], forged);
    let list = wait_for("the first line", || {
        Some(anna.get("/inbox").body).filter(|it| it.contains("Dear Anna, pay now."))
    });
    assert!(list.contains("May be forged"), "{list}");
    let book = anna.get("/inbox/addresses").body;
    assert!(
        book.contains("Ben Roe <broe@example.test>") && !book.contains("bank"),
        "{book}"
    );

    // The domain that owns the mail learns who has read it.
    assert_eq!(anna.get(&format!("/inbox/mail/{id}")).code, 200);
    wait_for("the entry in the history", || {
        let trace = sandbox.ask("n1", &["mail", "trace", &id]).stdout;
        String::from_utf8_lossy(&trace)
            .contains("inbox of aberg")
            .then_some(())
    });
    let history = admin.get("/d/other.test/inboxes/history").body;
    for entry in ["inbox of aberg@example.test", "Urgent", "the first lines"] {
        assert!(history.contains(entry), "{entry}: {history}");
    }
    an_account_sees_sent_mail_within_its_rights(sandbox, &admin);
}

fn a_reply_to_all_keeps_the_group(sandbox: &Sandbox, anna: &Web) {
    let own = "aberg@example.test, anna.berg+x@example.test, hr@other.test";
    for (header, kept) in [
        ("To: desk@example.test".to_owned(), "desk@example.test"),
        (
            format!("To: {own}\nCc: Desk@example.test, bob@far.test"),
            "Desk@example.test, bob@far.test",
        ),
    ] {
        let content = format!("From: vera@far.test\n{header}\nSubject: All\n\nHello.");
        let id = post(sandbox, &["desk@example.test"], &content);
        let page = anna.get(&format!("/inbox/mail/{id}")).body;
        assert!(page.contains("Reply to all"), "{page}");
        let form = anna.follow(&anna.get(&format!("/inbox/write?all={id}")));
        let typed = ["to", "cc"].map(|name| form.field(name).expect(name));
        assert_eq!(typed, ["vera@far.test", kept]);
    }
}

fn only_the_writer_sees_a_blind_copy(anna: &Web, ben: &Web) {
    let nonce = "8".repeat(32);
    let fields = [
        ("nonce", &*nonce),
        ("from", "desk@example.test"),
        ("to", "Cy Lee"),
        ("bcc", "counsel@example.test"),
        ("subject", "Terms"),
    ];
    let sent = fill_in(anna, "/inbox/write", &fields);
    assert_eq!(sent.code, 303, "{}", sent.body);
    let list = anna.get("/inbox/sent").body;
    let id = between(&list, "href=\"/inbox/mail/", '"');
    let message = format!("/inbox/mail/{id}");
    assert!(list.contains("counsel@") && anna.get(&message).body.contains("counsel@"));
    assert!(!list.contains("mark queued"), "mail to colleagues: {list}");
    let page = ben.get(&message).body;
    assert!(
        page.contains("Anna Berg") && page.contains("Written by"),
        "{page}"
    );
    for path in [
        "/inbox/sent".to_owned(),
        format!("/inbox/write?all={id}"),
        format!("{message}/message.eml"),
        message,
    ] {
        let page = ben.follow(&ben.get(&path)).body;
        assert!(
            page.contains("clee@") && !page.contains("counsel"),
            "{path}: {page}"
        );
    }
    assert!(!ben.get("/inbox/sent?q=counsel").body.contains(id));
}

fn an_account_sees_sent_mail_within_its_rights(sandbox: &Sandbox, admin: &Web) {
    let sent = format!("/d/{DOMAIN}/sent");
    let get = |rest: &str| admin.get(&format!("{sent}{rest}")).body;
    let found = get("?q=counsel");
    let position = between(&found, &format!("href=\"{sent}/"), '?');
    let message = format!("/{position}");
    assert!(get(&message).contains("counsel@"));
    assert_eq!(admin.get(&format!("/d/other.test/sent{message}")).code, 404);
    assert!(!get("?show=failed").contains("Terms"));

    sandbox.must("n1", &["account", "set", NAME, "--may-read", "no"]);
    let received = |rest: &str| admin.get(&format!("/d/{DOMAIN}/mail{rest}")).body;
    let list = received("?state=all&q=Terms");
    let id = between(&list, &format!("href=\"/d/{DOMAIN}/mail/"), '?');
    let copy = received(&format!("/{id}"));
    assert!(copy.contains("an undisclosed recipient"), "{copy}");
    assert!(!received("?state=all&q=counsel").contains("Terms"));
    for page in [get(""), get(&message), list, copy] {
        assert!(
            page.contains("clee@") && !page.contains("counsel"),
            "{page}"
        );
    }
    assert!(!get("?q=counsel").contains("Terms"));
}
