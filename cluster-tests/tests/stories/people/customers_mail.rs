//! What a customer submits and what a person writes in an inbox passes the same checks.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, apart};
use holdfast_cluster_tests::story::{Mailbox, Secure, Zone, pass_midnight};

use super::inbox::{between, enter, fill_in, new_code, post, web};
use crate::{DOMAIN, JOE, NAME, PASSWORD, add_account};

const FRIEND: &str = "friend@far.test";
const OTHER: &str = "other.test";

fn logged_in(sandbox: &Sandbox) -> Secure {
    let mut session = Secure::connect(sandbox.node("n1").submission.expect("a port"));
    session.ask("EHLO office.example.test");
    assert!(session.log_in((NAME, PASSWORD)).starts_with("235"));
    session
}

/// Returns the answer to the content.
fn submit(session: &mut Secure, from: &str, to: &str, header: &str) -> String {
    for command in [
        format!("MAIL FROM:<{from}>"),
        format!("RCPT TO:<{to}>"),
        "DATA".to_owned(),
    ] {
        let reply = session.ask(&command);
        assert!(reply.starts_with(['2', '3']), "{command}: {reply}");
    }
    session.ask(&format!("{header}\r\n\r\nHello.\r\n."))
}

#[test]
#[ignore = "needs ops/test"]
fn a_submitted_header_has_no_blind_copies_no_long_lines_and_no_false_author() {
    apart(|| {
        let mut world = Mailbox::new();
        let mut theirs = Mailbox::new();
        let zone = Zone::new(Duration::from_secs(1));
        world.come_up();
        theirs.come_up();
        zone.says("_dmarc.other.test. TXT v=DMARC1; p=reject");
        let options = [
            "--relay",
            &world.address().to_string(),
            "--dns",
            &zone.address().to_string(),
        ];
        let sandbox = Sandbox::start_with(1, DOMAIN, Mailbox::new().address(), &options);
        add_account(&sandbox);
        sandbox.set_up(
            "n1",
            &[
                "domain",
                "add",
                OTHER,
                "--primary",
                &theirs.address().to_string(),
            ],
        );
        let mut session = logged_in(&sandbox);

        let header = format!(
            "From: {JOE}\r\nBcc: counsel@law.test\r\nReferences: {}",
            "<1@far.test>".repeat(300)
        );
        assert!(submit(&mut session, JOE, FRIEND, &header).starts_with("250"));
        let sent = world.wait_for(1).remove(0).text;
        assert!(
            !sent.contains("counsel") && sent.lines().all(|line| line.len() <= 998),
            "{sent}"
        );
        assert_eq!(sent.matches("<1@far.test>").count(), 300);

        let node = between(&sent, "by ", ' ');
        let provider = node.split_once('.').expect("a host name").1;
        for (from, author) in [
            (JOE, format!("Service <no-reply@{node}>")),
            (
                JOE,
                format!("{JOE}, <no-reply@(x){}.>", node.to_uppercase()),
            ),
            (JOE, format!("{JOE}\r\nFrom: no-reply@{node}")),
            ("", format!("billing@{provider}")),
        ] {
            let reply = submit(&mut session, from, FRIEND, &format!("From: {author}"));
            assert!(
                reply.starts_with("550 5.7.1 the From field names"),
                "{author}: {reply}"
            );
        }

        // It may be forwarded mail, so it is judged as a stranger's.
        let (boss, accounts) = (format!("From: boss@{OTHER}"), format!("accounts@{OTHER}"));
        assert!(submit(&mut session, JOE, &accounts, &boss).starts_with("250"));
        assert!(submit(&mut session, JOE, &accounts, &format!("From: {JOE}")).starts_with("250"));
        let got = theirs.wait_for(2);
        assert!(
            got[0].text.contains("dmarc=fail") && !got[1].text.contains("dmarc="),
            "{got:?}"
        );
        sandbox.must("n1", &["domain", "set", OTHER, "--sender-check", "refuse"]);
        assert!(submit(&mut session, JOE, &accounts, &boss).starts_with("550"));

        // A suspended domain does not write through the account's other one.
        sandbox.must(
            "n1",
            &[
                "account", "set", NAME, "--domain", DOMAIN, "--domain", OTHER,
            ],
        );
        sandbox.must("n1", &["domain", "suspend", OTHER]);
        assert!(submit(&mut logged_in(&sandbox), "", FRIEND, &boss).starts_with("451"));
    });
}

#[test]
#[ignore = "needs ops/test"]
fn mail_from_an_inbox_passes_no_quota_and_takes_none_from_incoming_mail() {
    apart(|| {
        let away = Mailbox::new().address();
        let sandbox = Sandbox::start_with(1, DOMAIN, away, &["--relay", &away.to_string()]);
        pass_midnight(&sandbox);
        add_account(&sandbox);
        sandbox.set_up(
            "n1",
            &[
                "domain",
                "add",
                OTHER,
                "--primary",
                &away.to_string(),
                "--quota",
                "10kB",
            ],
        );
        sandbox.must(
            "n1",
            &[
                "domain",
                "set",
                DOMAIN,
                "--quota",
                "50kB",
                "--send-recipients",
                "2",
            ],
        );
        let admin = web(&sandbox, "n1").sign_in(NAME, PASSWORD);
        fill_in(&admin, &format!("/d/{DOMAIN}/inboxes"), &[("do", "on")]);
        let joe = enter(&web(&sandbox, "n1"), JOE, &new_code(&admin, "joe"), 1).expect("an inbox");
        let write = |to: &str, bytes: usize| {
            let form = joe.follow(&joe.get("/inbox/write")).body;
            let nonce = between(&form, "name=\"nonce\" value=\"", '"');
            fill_in(
                &joe,
                "/inbox/write",
                &[
                    ("nonce", nonce),
                    ("to", to),
                    ("text", &"word ".repeat(bytes / 5)),
                ],
            )
        };

        assert!(
            write(&format!("kim@{OTHER}"), 20_000)
                .body
                .contains("its domain has no room for it")
        );
        let newsletter = write("a@far.test, b@far.test, c@far.test", 10).body;
        assert!(newsletter.contains("you may send to 2 "), "{newsletter}");
        let mut session = logged_in(&sandbox);
        session.ask(&format!("MAIL FROM:<{JOE}>"));
        assert_eq!(
            ["a@far.invalid", "a@far.test", "b@far.test", FRIEND, JOE]
                .map(|to| session.ask(&format!("RCPT TO:<{to}>"))[..3].to_owned()),
            ["550", "250", "250", "452", "250"]
        );
        // A long list does not end the session before the accepted recipients have the message.
        for number in 0..310 {
            let reply = session.ask(&format!("RCPT TO:<r{number}@far.test>"));
            assert!(reply.starts_with("452"), "{reply}");
        }
        session.ask("QUIT");
        assert_eq!(
            [FRIEND, FRIEND, FRIEND].map(|to| write(to, 10).code),
            [303, 303, 422]
        );
        assert_eq!(
            [0; 3].map(|_| write(&format!("kim@{DOMAIN}"), 30_000).code),
            [303, 303, 422]
        );
        post(
            &sandbox,
            &[JOE],
            &format!("Subject: for Joe\n\n{}", "word\n".repeat(7_000)),
        );
        let overview = admin.get(&format!("/d/{DOMAIN}")).body;
        assert!(
            overview.contains("nearly as much as it may")
                && overview.contains("Sent mail that waits"),
            "{overview}"
        );
        assert_eq!(
            sandbox.must("n1", &["usage", "--domain", DOMAIN])["sent"]["messages"],
            4
        );
    });
}
