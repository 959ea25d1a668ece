//! A company of 400 works from its inboxes for two days, on phones.

use std::fmt::Write as _;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for, wait_for_many};
use holdfast_cluster_tests::story::{Browser, Mailbox, Page, Received, Zone, pass};
use serde_json::json;

use super::inbox::{link_in, post, web};
use crate::customer::portal::{Api, PHONE};
use crate::{DOMAIN, add_account, apart, portal, sign_in};

const PEOPLE: usize = 400;
const SALES: &str = "sales@example.test";
const BUYER: &str = "vera@buyer.test";

/// Wider than a phone, with white letters on a picture that is not loaded, and with an invitation.
const ENQUIRY: &str = "From: Vera Lind <vera@buyer.test>\nTo: sales@example.test\nSubject: Forty pallets\n\
    Message-ID: <1@buyer.test>\nMIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=b\n\n\
    --b\nContent-Type: text/html\n\n<table width=640><tr><td background=\"https://buyer.test/top.png\">\
    <h1 style=\"color:#fff\">Lind Trading</h1></table><p>Can you deliver forty pallets of birch by Friday?</p>\n\
    --b\nContent-Type: text/calendar; method=REQUEST\n\nBEGIN:VCALENDAR\nBEGIN:VEVENT\nSUMMARY:Call about the pallets\n\
    DTSTART:20270114T090000Z\nDTEND:20270114T093000Z\nLOCATION:Room 4\nEND:VEVENT\nEND:VCALENDAR\n\
    --b\nContent-Type: message/rfc822\n\nFrom: Ole <ole@buyer.test>\nSubject: Prices of last year\n\n\
    See https://buyer.test/prices for more.\n--b--";

/// As Active Directory exports it. The first two people are in sales.
fn directory() -> String {
    let mut text = String::new();
    for number in 1..=PEOPLE {
        let entry = format!(
            "dn: CN=Person {number},DC=example,DC=test\nmail: p{number}@{DOMAIN}\n\
             proxyAddresses: smtp:person.{number}@{DOMAIN}\notherMailbox: p{number}@home.test\n"
        );
        writeln!(text, "{entry}").expect("room");
    }
    format!(
        "{text}dn: CN=Sales,DC=example,DC=test\nmail: {SALES}\n\
         member: CN=Person 1,DC=example,DC=test\nmember: CN=Person 2,DC=example,DC=test\n"
    )
}

/// Takes the page as a picture, dark and light, and reads it as a customer.
fn look(page: &Page<'_>, name: &str) {
    for (light, is_dark) in [("dark", true), ("light", false)] {
        page.imitate(PHONE, is_dark);
        page.whole_picture(&format!("days-{name}-{light}"));
        assert_eq!(page.barriers(), [""; 0], "{name}, {light}");
    }
    let text = page.text().to_lowercase();
    for word in ["node", "quorum", "os error"] {
        assert!(!text.contains(word), "{name} says {word}: {text}");
    }
}

/// Loads the page until it has the text.
fn reload_until(page: &Page<'_>, url: &str, text: &str) {
    wait_for(text, || {
        page.go(url);
        page.expect("Sign out");
        page.text().contains(text).then_some(())
    });
}

fn links_for(world: &Mailbox, person: &str) -> Vec<String> {
    let is_theirs = |it: &&Received| it.to == [format!("{person}@home.test")];
    let all = world.received();
    all.iter()
        .filter(is_theirs)
        .map(|it| link_in(it, "Open your inbox"))
        .collect()
}

fn open(page: &Page<'_>, at: &str, link: &str) {
    page.go(&format!(
        "{at}{}",
        &link[link.find("/inbox/").expect("a path")..]
    ));
    page.expect("Open your inbox");
    page.press("Open my inbox");
    page.expect("Your link lasts");
}

fn typed(page: &Page<'_>, name: &str) -> String {
    let value = page.run(&format!(
        "return document.querySelector('[name={name}]').value"
    ));
    value.as_str().expect("a text").to_owned()
}

#[test]
fn a_company_of_400_works_from_its_inboxes_for_two_days() {
    apart(|| {
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says("example.test. TXT v=spf1 ip4:192.0.2.1 -all");
        let (relay, dns) = (world.address().to_string(), zone.address().to_string());
        let mut sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            primary.address(),
            &["--relay", &relay, "--dns", &dns],
        );
        add_account(&sandbox);
        let (n1, n2) = (portal(&sandbox, "n1"), portal(&sandbox, "n2"));
        let browser = Browser::start();
        let (admin, first, second) = (
            browser.open(PHONE, true),
            browser.open(PHONE, true),
            browser.open(PHONE, true),
        );
        sandbox.must("n1", &["domain", "set", DOMAIN, "--notify-after", "2s"]);
        Api::of(&sandbox).post("/targets", &json!({"address": "ann@home.test"}));
        admin.go(&link_in(&world.wait_for(1)[0], "To confirm"));
        admin.press("Yes, send notices");
        admin.expect("ann@home.test is told");
        sign_in(&admin, &n1);

        // The outage. Its notice leads to the inboxes.
        primary.go_away();
        post(&sandbox, &[SALES], ENQUIRY);
        post(
            &sandbox,
            &["person.1@example.test"],
            "From: Mia <mia@far.test>\nSubject: Lunch?\n\nAt the harbour.",
        );
        let is_down = |it: &Received| it.subject() == "The mail server of example.test is down";
        let notice = wait_for("the notice", || world.received().into_iter().find(is_down));
        let inboxes = link_in(&notice, "\r\n\r\n");
        assert!(
            inboxes.ends_with("/d/example.test/inboxes"),
            "{}",
            notice.text
        );
        admin.go(&format!("{n1}/d/{DOMAIN}/inboxes"));
        admin.expect("we keep a copy of delivered mail for three days");
        admin.press("Turn on inboxes");
        admin.follow("Add private addresses");
        let file = sandbox.folder().expect("a folder").join("people.ldif");
        std::fs::write(&file, directory()).expect("a file");
        admin.fill("input[type=file]", file.to_str().expect("a path"));
        admin.press("Read the file");
        admin.expect("private addresses 400, aliases 400, groups 1");
        admin.run("const box = document.querySelector('[name=aliases]'); box.value = box.value.replace('p1, p2', '$& (may answer)')");
        look(&admin, "01-people");
        admin.press("Save");
        admin.expect("Private addresses: 400");
        look(&admin, "02-inboxes");
        admin.press("Mail 400 links");
        admin.expect("400 links are on the way");
        let is_link = |it: &&Received| it.subject().starts_with("Your inbox for");
        wait_for_many(PEOPLE, "links", || {
            world.received().iter().filter(is_link).count()
        });
        assert_eq!(world.received().iter().filter(is_link).count(), PEOPLE);

        // One person, on two devices. The second one also has a colleague's inbox.
        open(&first, &n2, &links_for(&world, "p1")[0]);
        first.expect("Lunch?");
        look(&first, "03-list");
        for address in ["nobody@example.test", "p1@example.test"] {
            second.go(&format!("{n1}/inbox/enter"));
            second.expect("Open your inbox");
            second.fill("form[action$=link] input", address);
            second.press("Mail me a link");
            second.expect("a link is on its way there");
        }
        look(&second, "04-sign-in");
        open(
            &second,
            &n1,
            &wait_for("another link", || links_for(&world, "p1").get(1).cloned()),
        );
        open(&second, &n1, &links_for(&world, "p2")[0]);
        assert!(!second.text().contains("Lunch?"));
        second.follow("p1@example.test");
        second.expect("Lunch?");

        // The group's mail is found by a word of its text, and answered.
        first.fill("input[name=q]", "birch\n");
        wait_for("the search", || {
            Some(first.text()).filter(|it| it.contains("Forty") && !it.contains("Lunch?"))
        });
        first.follow("Forty pallets");
        first.expect("Room 4");
        first.expect_in_frame("forty pallets of birch");
        let colour = "const frame = document.querySelector('iframe'); \
            return frame.contentWindow.getComputedStyle(frame.contentDocument.querySelector('h1')).color";
        wait_for("letters that show", || {
            (first.run(colour) != "rgb(255, 255, 255)").then_some(())
        });
        look(&first, "05-message");
        first.follow("Prices of last year");
        first.expect("ole@buyer.test");
        assert_eq!(first.read(".text a"), "https://buyer.test/prices");
        look(&first, "06-attached");
        first.click(".back a");
        first.expect("Room 4");
        first.follow("Forward");
        first.expect("Files that go along");
        look(&first, "07-forward");
        first.run("history.back()");
        first.expect("Room 4");
        first.follow("Reply");
        first.expect("Your answer");
        assert_eq!(typed(&first, "from"), SALES);
        first.fill("textarea[name=text]", "Yes, on Thursday.");
        first.fill("input[name=to]", "vera@buyer\n");
        first.go(&first.url());
        first.expect("This is your unsent draft");
        first.press("Send");
        first.expect("vera@buyer is not a whole address");
        assert_eq!(typed(&first, "text"), "Yes, on Thursday.");
        look(&first, "08-write");
        world.be_busy();
        first.fill("input[name=to]", BUYER);
        first.press("Send");
        first.expect("Your message is on its way");
        assert!(!first.text().contains("Not sent yet"));
        reload_until(
            &second,
            &format!("{n1}/inbox?as=p2@example.test"),
            "Answered",
        );

        // The buyer's server defers the reply. Writer, customer and operator all see that.
        wait_for("an attempt", || {
            (world.times_asked(BUYER) > 0).then_some(())
        });
        pass(&sandbox, "1d");
        reload_until(
            &first,
            &format!("{n2}/inbox"),
            "Not delivered yet: 1 message",
        );
        first.follow("See the recipients");
        first.expect("vera@buyer.test: Queued since");
        look(&first, "09-late");
        for (command, word) in [
            (&["domain", "show", DOMAIN][..], "sent_waiting"),
            (&["events"], "sent_mail_waits"),
        ] {
            wait_for(word, || {
                String::from_utf8_lossy(&sandbox.ask("n1", command).stdout)
                    .contains(word)
                    .then_some(())
            });
        }

        // The server answers for a moment, and a node dies.
        primary.come_up();
        crate::wait_until_queued(&sandbox, "n1", 0);
        primary.go_away();
        sandbox.kill("n2");
        pass(&sandbox, "1d");
        reload_until(&first, &format!("{n1}/inbox/sent"), "Late");
        first.follow("Inbox");
        first.follow("Lunch?");
        first.expect("At the harbour.");

        // The end. Everybody has everything once.
        world.be_ready();
        primary.come_up();
        wait_for("the reply", || {
            drop(sandbox.ask("n1", &["mail", "deliver", "--domain", "buyer.test"]));
            world.received().into_iter().find(|it| it.to == [BUYER])
        });
        reload_until(
            &second,
            &format!("{n1}/inbox/sent?as=p2@example.test"),
            "Delivered",
        );
        look(&second, "10-sent");
        let replies = Vec::from_iter(world.received().into_iter().filter(|it| it.to == [BUYER]));
        assert!(
            matches!(&replies[..], [only] if only.from == SALES && only.text.contains("In-Reply-To: <1@buyer.test>"))
        );
        for subject in ["Forty pallets", "Re: Forty pallets", "Lunch?"] {
            assert_eq!(
                primary
                    .received()
                    .iter()
                    .filter(|it| it.subject() == subject)
                    .count(),
                1,
                "{subject}"
            );
        }
        assert_eq!(links_for(&world, "nobody"), [""; 0]);
        sign_in(&admin, &n1);
        admin.go(&format!("{n1}/d/{DOMAIN}/inboxes"));
        admin.press("Turn off inboxes…");
        admin.expect("links");
        look(&admin, "11-turn-off");
        admin.press("End all links, and turn off inboxes");
        admin.expect("Inboxes are off, and all links have ended");
        first.go(&format!("{n1}/inbox"));
        first.expect("Your link has ended");
        assert_eq!(web(&sandbox, "n1").get("/inbox").code, 303);
        assert_eq!(
            [admin.complaints(), first.complaints(), second.complaints()].concat(),
            [""; 0]
        );
    });
}
