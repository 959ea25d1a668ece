//! A leaver's address goes to a new employee while mail for the leaver waits.

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Mailbox, pass, send};

use super::inbox::{enter, fill_in, new_code, web};
use crate::{BOB, DOMAIN, NAME, PASSWORD, add_account, apart};

#[test]
#[ignore = "needs ops/test"]
fn a_successor_reads_only_the_mail_that_came_after_the_change() {
    apart(|| {
        let (primary, relay) = (Mailbox::new(), Mailbox::new());
        let options = ["--relay", &relay.address().to_string()];
        let sandbox = Sandbox::start_with(1, DOMAIN, primary.address(), &options);
        add_account(&sandbox);
        let admin = web(&sandbox, "n1").sign_in(NAME, PASSWORD);
        fill_in(&admin, "/d/example.test/inboxes", &[("do", "on")]);
        let import = |name: &str| {
            let table = format!("Email,Name\nkim@{DOMAIN},Kim Lee\nlou@{DOMAIN},{name}");
            admin.import_people(DOMAIN, &table).expect("saved people");
        };
        let write_to_both = |subject: &str| {
            for name in ["kim", "lou"] {
                let to = format!("{name}@{DOMAIN}");
                assert_eq!(send(sandbox.node("n1").smtp, BOB, &to, subject).code, 250);
            }
        };
        let open = |name: &str| {
            let (address, code) = (format!("{name}@{DOMAIN}"), new_code(&admin, name));
            enter(&web(&sandbox, "n1"), &address, &code, 1).expect("an inbox")
        };
        import("Lou Roe");
        write_to_both("Your contract");
        let (leaver, nonce) = (open("lou"), "5".repeat(32));
        let fields = [("nonce", &*nonce), ("to", BOB), ("subject", "My notice")];
        assert_eq!(fill_in(&leaver, "/inbox/write", &fields).code, 303);
        pass(&sandbox, "5h");
        let list = leaver.get("/inbox").body;
        assert!(list.contains("Not delivered yet: 1 message"), "{list}");
        import("Lou Newcomer");
        write_to_both("Lunch on Friday");
        sandbox.settle();

        for (name, sees_earlier_mail) in [("kim", true), ("lou", false)] {
            let list = open(name).get("/inbox").body;
            assert!(!list.contains("Not delivered yet"), "{list}");
            assert!(list.contains("Lunch on Friday"), "{list}");
            assert_eq!(list.contains("Your contract"), sees_earlier_mail, "{list}");
        }
    });
}
