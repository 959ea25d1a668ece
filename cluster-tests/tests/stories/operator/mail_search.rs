//! The help desk finds a message by its Message-ID or its subject, at the command line and in the console.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, send};

use super::console::{Operator, SUBJECT, switch_on};
use crate::{BOB, DOMAIN, JOE, apart};

const PASTED: &str = "Message-ID: <offer-7@sender.test>";

#[test]
#[ignore = "needs ops/test"]
fn a_described_message_is_found_at_any_node_and_only_admins_see_its_subject() {
    apart(|| {
        let primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        let console = Web::new(switch_on(&mut sandbox, "n1"));
        for header in ["Lunch".to_owned(), format!("{SUBJECT}\r\n{PASTED}")] {
            assert_eq!(send(sandbox.node("n2").smtp, BOB, JOE, &header).code, 250);
        }

        for typed in [PASTED, "<offer-7@sender.test>", "merger"] {
            let search = ["mail", "list", "--search", typed];
            let found = wait_for(typed, || {
                let found = sandbox.must("n1", &search);
                found.is_object().then_some(found)
            });
            assert_eq!(found["subject"], SUBJECT);
            assert_eq!(found["author"], BOB);
        }
        let held = sandbox.must("n1", &["mail", "hold", "--search", PASTED, "--yes"]);
        assert_eq!(held["messages"], 1);

        let on_hold = sandbox.must("n1", &["mail", "list", "--on-hold"]);
        let id = on_hold["id"].as_str().expect("an id");

        for (name, role, sees_subjects) in [("olga", "operator", false), ("ada", "admin", true)] {
            let session = Operator::add(&sandbox, name, role).session(&console);
            let web = console.clone().with_cookie(&session);
            let page = |typed| web.get(&format!("/domains/{DOMAIN}/mail?q={typed}")).body;
            let by_sender = page("bob%40sender.test");
            assert_eq!(by_sender.matches("/trace?id=").count(), 2, "{by_sender}");
            let one = web.get(&format!("/trace?id={id}")).body;
            assert_eq!(one.contains(SUBJECT), sees_subjects, "{role}");
            assert_eq!(by_sender.contains(SUBJECT), sees_subjects, "{role}");
            let by_subject = page("merger");
            assert_eq!(by_subject.contains("/trace?id="), sees_subjects, "{role}");
            let has_note = by_subject.contains("Subjects are not searched");
            assert_eq!(has_note, !sees_subjects, "{role}");
            assert_eq!(one.contains("<span>Admin</span>"), role == "admin");

            let trace = |query: &str| web.follow(&web.get(&format!("/trace?{query}"))).body;
            let by_header = trace("words=%3Coffer-7%40sender.test%3E");
            assert!(by_header.contains("Where the message is"), "{by_header}");
            let by_id = trace("id=offer-7%40sender.test&words=bob");
            assert!(by_id.contains("the words were not used"), "{by_id}");
            let by_words = trace("id=unknown%40sender.test&words=bob");
            assert_eq!(by_words.matches("/trace?id=").count(), 2, "{by_words}");
        }

        // Without the history of the node that accepted the message, the headers of queued mail are read.
        sandbox.kill("n2");
        let ran = sandbox.ask("n1", &["mail", "list", "--search", PASTED]);
        let listed = String::from_utf8_lossy(&ran.stdout);
        assert!(
            listed.contains(SUBJECT) && !listed.contains("Lunch"),
            "{listed}"
        );
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(said.contains("n2 did not answer"), "{said}");
    });
}
