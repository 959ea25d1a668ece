//! A company of 400 works from its inboxes for two days, on phones. Its people come from its directory, and its
//! administrator sleeps through the first night.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for, wait_for_many};
use holdfast_cluster_tests::story::{
    Browser, Directory, Mailbox, Page, Received, Zone, need_programs, pass,
};
use serde_json::json;

use super::inbox::{link_in, post, web};
use crate::customer::portal::{Api, LAPTOP, PHONE};
use crate::{DOMAIN, add_account, portal, sign_in};

const PEOPLE: usize = 400;
const SALES: &str = "sales@example.test";
const MISTYPED: &str = "tpyo@home.test";
const LINK: &str = "Your inbox at example.test, for when its mail server is down";
const BACK: &str = "The mail server of example.test is back";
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

fn entry(mailbox: &str, name: &str, more: &str) -> String {
    format!(
        "dn: cn={mailbox},dc=example,dc=test\nobjectClass: inetOrgPerson\nobjectClass: extensibleObject\n\
         cn: {mailbox}\nsn: {mailbox}\ndisplayName: {name}\nmail: {mailbox}@{DOMAIN}\n{more}\n"
    )
}

/// All entries but those of the people who have left. The first two people are in sales.
fn entries(left: &[&str]) -> String {
    let mut people = Vec::from_iter((1..=PEOPLE).map(|number| {
        let more = format!(
            "proxyAddresses: smtp:person.{number}@{DOMAIN}\notherMailbox: p{number}@home.test\n"
        );
        entry(&format!("p{number}"), &format!("Person {number}"), &more)
    }));
    people.extend([
        entry("ben", "Ben Berg", "otherMailbox: ben@home.test\n"),
        entry(
            "dora",
            "Dora Dahl",
            "otherMailbox: dora@home.test\nuserAccountControl: 514\n",
        ),
        entry("nora", "Nora Nagel", ""),
        entry("tom", "Tom Thiel", &format!("otherMailbox: {MISTYPED}\n")),
    ]);
    for mailbox in left {
        people.retain(|entry| !entry.starts_with(&format!("dn: cn={mailbox},")));
    }
    format!(
        "{}dn: cn=sales,dc=example,dc=test\nobjectClass: groupOfNames\nobjectClass: extensibleObject\ncn: sales\n\
         mail: {SALES}\nmember: cn=p1,dc=example,dc=test\nmember: cn=p2,dc=example,dc=test\n",
        people.concat()
    )
}

fn set_source(sandbox: &Sandbox, directory: &Directory) {
    let (login, secret) = Directory::LOGIN;
    let file = sandbox.folder().expect("a folder").join("secret");
    std::fs::write(&file, secret).expect("a file");
    let source = ["domain", "source", DOMAIN, &directory.url("ldaps")];
    let trust = ["--private", "--pin", &directory.pin()];
    let login = [
        "--login",
        login,
        "--secret-file",
        file.to_str().expect("a path"),
    ];
    sandbox.must("n1", &[&source[..], &trust, &login].concat());
}

fn wait_for_server(sandbox: &Sandbox, state: &str) {
    wait_for(&format!("a server that is {state}"), || {
        let says = sandbox.must("n1", &["domain", "show", DOMAIN])["says"].to_string();
        says.contains(&format!("has been {state} for"))
            .then_some(())
    });
}

/// Takes the page as a picture on a laptop and a phone, dark and light, and reads it as a customer.
fn look(page: &Page<'_>, name: &str) {
    page.look(&format!("days-{name}"), [LAPTOP, PHONE]);
    let text = page.text().to_lowercase();
    for word in ["node", "quorum", "os error"] {
        assert!(!text.contains(word), "{name} says {word}: {text}");
    }
}

fn mail_for(world: &Mailbox, person: &str, subject: &str) -> Vec<Received> {
    let mut all = world.received();
    all.retain(|it| it.to == [format!("{person}@home.test")] && it.subject() == subject);
    all
}

fn links_for(world: &Mailbox, person: &str) -> Vec<String> {
    let all = mail_for(world, person, LINK);
    all.iter()
        .map(|it| link_in(it, "Open your inbox"))
        .collect()
}

fn open(page: &Page<'_>, at: &str, person: &str, link: &str) {
    assert!(!link.contains(DOMAIN), "{link}");
    page.go(&format!(
        "{at}{}",
        &link[link.find("/inbox/").expect("a path")..]
    ));
    page.expect("Open your inbox");
    page.fill(
        "form[action$=enter] input[name=address]",
        &format!("{person}@{DOMAIN}"),
    );
    page.press("Open my inbox");
    page.expect("Your sign-in link is valid");
}

fn typed(page: &Page<'_>, name: &str) -> String {
    let value = page.run(&format!(
        "return document.querySelector('[name={name}]').value"
    ));
    value.as_str().expect("a text").to_owned()
}

#[test]
#[ignore = "needs root"]
fn a_company_of_400_works_from_its_inboxes_for_two_days() {
    in_its_own_world(|| {
        need_programs(&["slapd"]);
        let mut directory = Directory::start(&entries(&[]));
        let (mut primary, mut world) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        world.come_up();
        world.lacks(MISTYPED);
        let zone = Zone::new(Duration::from_secs(1));
        zone.says("example.test. TXT v=spf1 ip4:192.0.2.1 -all\nn2.holdfast.test. A 192.0.2.2");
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
        set_source(&sandbox, &directory);
        sandbox.must("n1", &["domain", "set", DOMAIN, "--probe", "10s"]);
        Api::new(&sandbox).post("/targets", &json!({"address": "ann@home.test"}));
        admin.go(&link_in(&world.wait_for(1)[0], "To confirm"));
        admin.press("Yes, send notices");
        admin.expect("ann@home.test is notified");
        sign_in(&admin, &n1);

        // The first run prepares the inboxes.
        let table = format!("{n1}/d/{DOMAIN}/inboxes");
        let outages = format!("{n1}/d/{DOMAIN}/outages");
        admin.follow("Prepare webmail for outages");
        admin.expect("we keep a copy of delivered mail for three days");
        admin.press("Turn on inboxes");
        admin.follow("Import users");
        admin.expect("Sync users from the directory");
        look(&admin, "01-source");
        admin.press("Sync users from the directory");
        admin.expect("Users are being synced from your directory");
        admin.reload_until(&table, "404 people");
        admin.reload_until(
            &format!("{n1}/d/{DOMAIN}"),
            "of 404 users have a confirmed private address",
        );
        look(&admin, "01-overview");
        admin.go(&table);
        admin.click("select[name=after] option[value='30']");
        admin.run("document.querySelector('[name=back]').checked = true");
        admin.press("Save choice");
        admin.expect("Your choice is saved");
        admin.follow("Groups");
        admin.follow(SALES);
        admin.click("[name=may_answer]");
        look(&admin, "01-group");
        admin.press("Save");
        admin.expect("Saved");

        admin.go(&table);
        admin.follow("Set up DKIM");
        admin.expect("Allow our servers in your SPF record");
        admin.look("days-01-replies", [LAPTOP, PHONE]);

        // Ben leaves, and only the directory is told.
        directory.replace(&entries(&["ben"]));
        pass(&sandbox, "61m");
        admin.reload_until(&table, "403 people");
        wait_for_server(&sandbox, "up");
        assert_eq!(links_for(&world, "p1"), [""; 0]);

        // The outage begins at night. The links go out while the administrator's notice lies unread.
        primary.go_away();
        post(&sandbox, &[SALES], ENQUIRY);
        post(
            &sandbox,
            &["person.1@example.test"],
            "From: Mia <mia@far.test>\nSubject: Lunch?\n\nAt the harbour.",
        );
        wait_for_server(&sandbox, "down");
        pass(&sandbox, "31m");
        let is_down = |it: &Received| it.subject() == "The mail server of example.test is down";
        let notice = wait_for("the notice", || world.received().into_iter().find(is_down));
        let inboxes = link_in(&notice, "\r\n\r\n");
        assert!(
            inboxes.ends_with("/d/example.test/inboxes"),
            "{}",
            notice.text
        );
        open(
            &first,
            &n2,
            "p1",
            &wait_for("a link", || links_for(&world, "p1").pop()),
        );
        first.expect("Lunch?");
        look(&first, "03-list");
        let is_link = |it: &&Received| it.subject() == LINK;
        let links = || world.received().iter().filter(is_link).count();
        // Two passes come by themselves. The barrier runs the others without their delays.
        wait_for_many(PEOPLE / 5, "links", links);
        sandbox.settle();
        wait_for_many(PEOPLE, "links", links);
        pass(&sandbox, "6h");
        sandbox.settle();
        assert_eq!(links(), PEOPLE);

        // One person, on two devices. The second one also has a colleague's inbox.
        for name in ["unknown", "ben", "dora", "person.1"] {
            second.go(&format!("{n1}/inbox/enter"));
            second.expect("Open your inbox");
            second.fill("input[name=address]", &format!("{name}@{DOMAIN}"));
            second.press("Mail me a link");
            second.expect("a link is on its way there");
        }
        look(&second, "04-sign-in");
        open(
            &second,
            &n1,
            "person.1",
            &wait_for("another link", || links_for(&world, "p1").get(1).cloned()),
        );
        open(&second, &n1, "p2", &links_for(&world, "p2")[0]);
        assert!(!second.text().contains("Lunch?"));
        second.follow("p1@example.test");
        second.expect("Lunch?");

        // In the morning the administrator sees who lacks a link, and adds a missing address.
        admin.reload_until(&format!("{table}?state=bounced"), "Tom Thiel");
        admin.reload_until(&table, "Nora Nagel");
        let count = |state| admin.read(&format!("a[data-state={state}] strong"));
        let states = ["in-use", "mailed", "bounced", "no-address", "disabled"];
        assert_eq!(states.map(count), ["2", "398", "1", "1", "1"]);
        look(&admin, "02-people");
        let [all, rows] = ["body", "tbody"].map(|part| admin.read(part).split_whitespace().count());
        assert!(all - rows < 300, "{} words beside the rows", all - rows);
        admin.click("a[data-state=bounced]");
        admin.follow("Tom Thiel");
        admin.click(".reply summary");
        admin.expect("no such user");
        look(&admin, "02-person");
        admin.go(&table);
        admin.follow("Nora Nagel");
        admin.fill("input[name=private]", "nora@home.test");
        admin.press("Save");
        admin.expect("Saved");

        admin.go(&outages);
        admin.expect("Inbox sign-in links were mailed");
        admin.expect("Pause delivery");
        assert!(admin.read("figure.chart").contains("Messages here"));
        look(&admin, "02-outage");

        // The directory gets the right address of Tom, and loses a person whose inbox is open.
        open(&second, &n1, "p10", &links_for(&world, "p10")[0]);
        directory.replace(&entries(&["ben", "p10"]).replace(MISTYPED, "tom@home.test"));
        pass(&sandbox, "61m");
        admin.reload_until(&table, "402 people");
        second.go(&format!("{n1}/inbox?as=p10@example.test"));
        second.expect("Mail me a link");
        admin.press("Mail 1 link");
        admin.expect("1 link is on the way");
        admin.follow("Mail links to the others");
        admin.press("Mail links to 1 person");
        for person in ["nora", "tom"] {
            wait_for("a link", || links_for(&world, person).pop());
        }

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
        first.expect("Forwarded attachments");
        look(&first, "07-forward");
        first.run("history.back()");
        first.expect("Room 4");
        first.follow("Reply");
        first.expect("Your reply");
        assert_eq!(typed(&first, "from"), SALES);
        assert_eq!(typed(&first, "name"), "Person 1");
        first.fill("textarea[name=text]", "Yes, on Thursday.");
        first.fill("input[name=to]", "vera@buyer\n");
        first.go(&first.url());
        first.expect("This is your unsent draft");
        first.press("Send");
        first.expect("vera@buyer is not a complete address");
        assert_eq!(typed(&first, "text"), "Yes, on Thursday.");
        look(&first, "08-write");
        world.be_busy();
        first.fill("input[name=to]", BUYER);
        first.press("Send");
        first.expect("Your message is on its way");
        assert!(!first.text().contains("Not sent yet"));
        second.reload_until(&format!("{n1}/inbox?as=p2@example.test"), "Answered");

        // The buyer's server defers the reply. Writer, customer and operator all see that.
        wait_for("an attempt", || {
            (world.times_asked(BUYER) > 0).then_some(())
        });
        pass(&sandbox, "1d");
        first.reload_until(&format!("{n2}/inbox"), "Not delivered yet: 1 message");
        first.follow("See the recipients");
        first.expect("vera@buyer.test: Queued for");
        look(&first, "09-late");
        sign_in(&admin, &n1);
        admin.go(&format!("{n1}/d/{DOMAIN}/sent"));
        admin.expect(BUYER);
        admin.whole_picture("days-09-sent-by-all");
        admin.click("tbody a[href*='/sent/']");
        wait_for("its page", || admin.url().contains("/sent/").then_some(()));
        admin.expect("the recipient's server");
        look(&admin, "09-recipients");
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
        wait_for_server(&sandbox, "down");
        sandbox.kill("n2");
        pass(&sandbox, "1d");
        first.reload_until(&format!("{n1}/inbox/sent"), "Late");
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
        second.reload_until(&format!("{n1}/inbox/sent?as=p2@example.test"), "Delivered");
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
        // The dead node may be the one that checks the server. The next one takes over a minute after the last
        // result, so an earlier check must be recorded before the clock moves.
        sandbox.settle();
        pass(&sandbox, "2m");
        wait_for_server(&sandbox, "up");
        pass(&sandbox, "11m");
        for person in ["p1", "p100"] {
            wait_for("the good news", || mail_for(&world, person, BACK).pop());
        }
        assert_eq!(links_for(&world, "p100").len(), 1);
        assert_eq!(mail_for(&world, "p10", BACK), []);
        for address in ["ben@home.test", "dora@home.test"] {
            assert_eq!(world.times_asked(address), 0, "{address}");
        }
        sign_in(&admin, &n1);
        admin.go(&outages);
        admin.expect("All mail was delivered");
        look(&admin, "10-outages");
        admin.go(&table);
        admin.press("Turn off inboxes…");
        admin.expect("links");
        look(&admin, "11-turn-off");
        admin.press("Revoke all links, and turn off inboxes");
        admin.expect("Inboxes are off, and all links were revoked");
        first.go(&format!("{n1}/inbox"));
        first.expect("Your sign-in link has expired or was revoked");
        assert_eq!(web(&sandbox, "n1").get("/inbox").code, 303);
        assert_eq!(
            [admin.complaints(), first.complaints(), second.complaints()].concat(),
            [""; 0]
        );
    });
}
