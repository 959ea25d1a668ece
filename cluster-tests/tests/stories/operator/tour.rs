//! A newcomer follows the README. Its pictures are from here.

use std::process::Command;

use holdfast_cluster_tests::harness::{Sandbox, node_binary};
use holdfast_cluster_tests::story::{Browser, Mailbox, Tour, Web};

use crate::customer::portal::{LAPTOP, PHONE};
use crate::{DOMAIN, NAME, add_account, apart};

#[test]
#[ignore = "needs ops/test"]
fn a_newcomer_reads_and_answers_mail_in_an_outage_and_sees_it_arrive() {
    apart(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let tour = Tour::start(folder.path());
        let started = tour.next("dev");
        let link = |name: &str| started["links"][name].as_str().expect("a link");
        let browser = Browser::start();

        let phone = browser.open(PHONE, true);
        phone.go(link("inbox"));
        phone.expect("Twelve cargo bikes for March");
        assert!(!phone.text().contains("Is my bike ready?"), "that is Ben's");
        phone.picture("tour-inbox");
        for (name, subject, shown) in [
            (
                "invitation",
                "Invitation: Year-end review",
                "4 Bridge Street",
            ),
            ("invoice", "Invoice 2041", "Invoice 2041.pdf"),
            ("forged", "Urgent: confirm", "forged"),
            ("newsletter", "This week", "Trade Wheels"),
            (
                "thread",
                "Re: Twelve cargo bikes",
                "our board meets at four",
            ),
        ] {
            phone.go(link("inbox"));
            phone.follow(subject);
            phone.expect(shown);
            phone.picture(&format!("tour-{name}"));
        }
        phone.follow("Reply");
        assert!(!phone.text().contains("fail"), "{}", phone.text());
        phone.fill("textarea[name=text]", "Yes, the first of March.");
        phone.press("Send");
        let reply = tour.next("dev.arrival");
        assert_eq!(
            (&reply["at"], &reply["to"]),
            (&"world".into(), &"maria@citycouriers.example".into())
        );

        let laptop = browser.open(LAPTOP, true);
        laptop.go(link("portal"));
        laptop.expect("Your server is down");
        laptop.expect("Where senders deliver your mail");
        laptop.picture("tour-portal");
        laptop.follow("Inboxes");
        laptop.expect("Ben Okafor");
        laptop.picture("tour-people");
        laptop.follow("Outages");
        laptop.expect("We kept and delivered 84 messages. Delivery took");
        laptop.expect("All mail was delivered");
        laptop.whole_picture("tour-outages");
        laptop.go(link("portal"));
        laptop.expect("Your server is down");
        let console = browser.open(LAPTOP, true);
        console.go(link("console"));
        console.expect("riverside.example");
        console.picture("tour-console");

        // Without the key, a link is no page.
        let stranger = browser.open(LAPTOP, true);
        for name in ["inbox", "portal", "console"] {
            stranger.go(&link(name).replace("/sandbox/", "/sandbox/0"));
            assert!(
                stranger.url().contains("/sandbox/0"),
                "{name}: {}",
                stranger.text()
            );
        }

        let switched = Command::new(node_binary())
            .args(["dev", "primary", "up", "--dir"])
            .arg(folder.path())
            .output();
        assert!(switched.expect("the binary runs").status.success());
        assert_eq!(tour.next("dev.primary")["up"], true);
        // With Ann's own copy of her reply.
        for _ in 0..13 {
            assert_eq!(tour.next("dev.arrival")["at"], "primary");
        }
        laptop.expect("All delivered");
        laptop.expect("Outages of your server");
        laptop.whole_picture("tour-protected");

        // The links outlast a restart, and no message comes again.
        drop(tour);
        let tour = Tour::start(folder.path());
        assert_eq!(tour.next("dev")["links"], started["links"]);
        stranger.go(link("portal"));
        stranger.expect("All delivered");
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_node_without_the_key_has_no_link_that_signs_in() {
    apart(|| {
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        add_account(&sandbox);
        let web = Web::new(sandbox.node("n1").portal.expect("a portal"));
        for key in ["", "None", "0123456789abcdef"] {
            for end in ["", "/inbox"] {
                let path = format!("/sandbox/{key}/{NAME}{end}");
                assert_eq!(web.get(&path).code, 404, "{path}");
            }
        }
    });
}
