//! A customer manages the mail of a server that is down, in a browser.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, Secure, Web, Zone, send};
use serde_json::Value;

use crate::{BOB, DOMAIN, JOE, NAME, add_account, apart, portal, sign_in, subjects};

pub(crate) const LAPTOP: (u32, u32) = (1100, 900);
pub(crate) const PHONE: (u32, u32) = (420, 860);

/// A program of the customer that may do everything. Its paths are below the domain's address.
pub(crate) struct Api {
    pub(crate) web: Web,
}

impl Api {
    pub(crate) fn new(sandbox: &Sandbox) -> Self {
        let scopes = "read,deliver,mail,settings";
        let made = sandbox.must("n1", &["account", "token", "add", NAME, "--scope", scopes]);
        let web = Web::new(sandbox.node("n1").portal.expect("a portal"));
        let web = web.with_token(made["token"].as_str().expect("a token"));
        Self { web }
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        let reply = self.web.get(&format!("/api/v1/domains/{DOMAIN}{path}"));
        assert_eq!(reply.code, 200, "{path}: {reply:?}");
        reply.json()
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        self.answer(path, body, 200)
    }

    /// The text of the error.
    pub(crate) fn refuses(&self, path: &str, body: &Value) -> String {
        self.answer(path, body, 422)["error"].to_string()
    }

    fn answer(&self, path: &str, body: &Value, code: u16) -> Value {
        let reply = self
            .web
            .post(&format!("/api/v1/domains/{DOMAIN}{path}"), body);
        assert_eq!(reply.code, code, "{path} {body}: {reply:?}");
        reply.json()
    }

    /// The domain, when this field has this number.
    pub(crate) fn wait_until(&self, field: &str, number: u64) -> Value {
        wait_for(&format!("{number} {field}"), || {
            Some(self.get("")).filter(|domain| domain[field] == number)
        })
    }
}

/// Sends one message to all of these recipients.
pub(crate) fn write(mut session: Secure, recipients: &[&str], subject: &str) {
    session.ask("EHLO mail.sender.test");
    session.ask(&format!("MAIL FROM:<{BOB}>"));
    for to in recipients {
        session.ask(&format!("RCPT TO:<{to}>"));
    }
    session.ask("DATA");
    let reply = session.ask(&format!(
        "From: <{BOB}>\r\nSubject: {subject}\r\n\r\nHello.\r\n."
    ));
    assert!(reply.starts_with("250"), "{reply}");
}

#[test]
#[ignore = "needs ops/test"]
fn a_customer_sees_that_mail_is_safe_decides_about_it_and_watches_it_arrive() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        for subject in ["one", "=?UTF-8?Q?zw=C3=B6lf?=", "three", "four"] {
            let answer = send(sandbox.node("n1").smtp, BOB, JOE, subject);
            assert_eq!(answer.code, 250, "{answer:?}");
        }

        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        page.go(&portal(&sandbox, "n1"));
        page.expect("Sign in");
        page.picture("1-sign-in");
        page.fill("input[name=name]", NAME);
        page.fill("input[name=password]", "a wrong one");
        page.click("form.card button");
        page.expect("Sign-in failed");
        sign_in(&page, &portal(&sandbox, "n1"));
        page.expect("4 messages are queued");
        page.expect("Your server is down");
        page.expect("safe on 3 servers in 3 regions");
        page.expect("This page is live");
        page.picture("2-holding");

        // One message is deleted and restored. Another one is put on hold.
        page.go(&format!("{}/d/{DOMAIN}/mail", portal(&sandbox, "n1")));
        page.expect("zw\u{f6}lf");
        page.picture("3-mail");
        page.click("tbody tr:nth-child(1) input[type=checkbox]");
        page.press("Delete");
        page.expect("1 message deleted");
        page.press("Undo");
        page.expect("1 message restored");
        page.click("tbody tr:nth-child(2) input[type=checkbox]");
        page.press("Put on hold");
        page.expect("1 message on hold");

        // The node is killed. Another node serves the same session.
        page.go(&format!("{}/d/{DOMAIN}", portal(&sandbox, "n1")));
        sandbox.kill("n1");
        let other = portal(&sandbox, "n2");
        page.go(&format!("{other}/d/{DOMAIN}"));
        page.expect("3 messages are queued");
        page.press("Deliver now");
        page.expect("We tried your server");

        // The page shows without a reload that the server is back.
        mailbox.come_up();
        page.expect("1 message is on hold");
        page.picture("4-delivered");
        let received = mailbox.wait_for(3);
        assert_eq!(
            subjects(&received),
            ["one", "=?UTF-8?Q?zw=C3=B6lf?=", "four"]
        );

        page.go(&format!("{other}/d/{DOMAIN}/mail?state=on_hold"));
        page.expect("three");
        page.click("tbody input[type=checkbox]");
        page.press("Release");
        page.expect("1 message will be delivered");
        assert_eq!(mailbox.wait_for(4)[3].subject(), "three");

        page.go(&format!("{other}/d/{DOMAIN}/log"));
        page.expect("1 message released");
        page.expect("1 message put on hold");
        page.picture("5-log");
        assert_eq!(page.complaints(), Vec::<String>::new());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn everything_works_without_scripts_and_on_a_telephone() {
    apart(|| {
        let mailbox = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, mailbox.address());
        add_account(&sandbox);
        let send = |to: &str| send(sandbox.node("n3").smtp, BOB, to, "hello").code;
        assert_eq!(send(JOE), 250);

        let browser = Browser::start();
        let page = browser.open(PHONE, false);
        let at = portal(&sandbox, "n3");
        sign_in(&page, &at);
        page.expect("1 message is queued");
        assert!(!page.text().contains("This page is live"), "scripts ran");
        page.picture("6-telephone");

        // From now on only listed recipients get mail, at every node.
        page.follow("Settings");
        page.expect("All settings");
        page.click(".folded summary");
        page.click(".folded a[href$='/recipients']");
        page.expect("Recipient validation");
        page.fill("textarea[name=add]", "joe\nann@example.test\n");
        page.fill("textarea[name=remove]", "two words");
        page.press("Change");
        page.expect("under Remove, \"two words\" is neither a name");
        assert!(page.read("textarea[name=add]").contains("ann@example.test"));
        page.fill("textarea[name=remove]", "");
        page.press("Change");
        page.expect("joe is above a column of addresses");
        page.press("Change the list");
        page.expect("2 names listed");
        page.expect("The list has no effect yet");
        assert_eq!(send("nobody@example.test"), 250);
        page.press("Accept mail only for the 2 names");
        page.expect("Mail for unlisted recipients");
        assert_eq!(send("missing@example.test"), 451);
        page.click("input[name=unlisted][value=reject]");
        page.press("Save this choice");
        page.expect("who is not listed is rejected with 550");
        page.picture("7-recipients");
        assert_eq!(send("missing@example.test"), 550);
        assert_eq!(send(JOE), 250);

        // A part of a spreadsheet is looked at before it is taken.
        let table = "Name;E-mail\nEve;eve@example.test\nFay;fay@other.test\n";
        page.fill("textarea[name=add]", table);
        page.press("Change");
        page.expect("1 name to add, 0 names to remove, 2 unchanged");
        page.expect("1 line with addresses of other domains: line 3");
        page.picture("7-recipients-preview");
        assert_eq!(send("eve@example.test"), 550);
        page.press("Change the list");
        page.expect("3 names listed");
        assert_eq!(send("eve@example.test"), 250);
        page.fill("textarea[name=add]", "fay@other.test");
        page.press("Change");
        page.expect("the text that you entered has no name or address of example.test");

        page.go(&format!("{at}/d/{DOMAIN}/inboxes"));
        page.press("Turn on inboxes");
        page.expect("Inboxes are on");
        page.fill("textarea[name=names]", "eve");
        page.press("Create links");
        page.expect("The codes are shown only now");
        page.go(&format!("{at}/d/{DOMAIN}/recipients"));
        page.fill("textarea[name=remove]", "eve");
        page.press("Change");
        page.expect("Mail for eve is no longer accepted, but they are still listed under Inboxes");

        page.go(&format!("{at}/d/{DOMAIN}/settings"));
        page.click("select[name=hold] option[value='2592000000']");
        page.press("Save");
        page.expect("Saved.");
        page.picture("8-settings");
        let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
        assert_eq!(shown["policy"]["hold_seconds"], 2_592_000.0, "{shown}");

        // A sign-out counts at every node.
        page.press("Sign out");
        page.expect("Sign in");
        page.go(&format!("{}/d/{DOMAIN}", portal(&sandbox, "n1")));
        page.expect("Password");
    });
}

const NAMES: &str = "n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
example.test. TXT here
";

#[test]
#[ignore = "needs ops/test"]
fn a_customer_copies_the_zone_lines_and_sees_what_is_wrong_with_theirs() {
    apart(|| {
        let mut mailbox = Mailbox::new();
        mailbox.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(NAMES);
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(3, DOMAIN, mailbox.address(), &["--dns", &dns]);
        add_account(&sandbox);
        let browser = Browser::start();
        let page = browser.open(PHONE, false);
        let at = portal(&sandbox, "n2");
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/dns"));
        page.expect("The records for your DNS");
        page.press("Check now");
        page.expect("example.test has no MX record");
        page.expect("What to do: add the records below");
        assert!(!page.text().contains("Copy"), "a button needs scripts");
        page.picture("9-dns-telephone");

        // The page shows the lines of `domain dns`, and they are correct.
        let lines = sandbox.must("n1", &["domain", "dns", DOMAIN]);
        let lines = lines["records"].as_array().expect("lines");
        let lines: Vec<&str> = lines.iter().filter_map(|line| line.as_str()).collect();
        zone.says(&format!("{NAMES}{}", lines.join("\n")));
        let page = browser.open(LAPTOP, true);
        sign_in(&page, &portal(&sandbox, "n3"));
        page.go(&format!("{}/d/{DOMAIN}/dns", portal(&sandbox, "n3")));
        page.press("Check now");
        page.expect("our 3 backup servers come after it");
        page.picture("10-dns");
        assert_eq!(page.complaints(), Vec::<String>::new());

        // The steps for the customer's own server name the nodes' addresses, and a test message arrives there.
        let setup = format!("{}/d/{DOMAIN}/setup?for=postfix", portal(&sandbox, "n3"));
        page.go(&setup);
        page.expect("Let the servers of this backup pass postscreen");
        page.press("Send a test message");
        page.expect("Your server accepted the test message");
        let steps = sandbox.must("n1", &["domain", "setup", DOMAIN, "--for", "google"]);
        let addresses = "192.0.2.1\n192.0.2.2\n192.0.2.3";
        assert_eq!(steps["steps"][1]["paste"], addresses, "{steps}");

        // One page has all settings of a domain that a customer may change.
        page.go(&format!("{}/d/{DOMAIN}/settings", portal(&sandbox, "n3")));
        page.expect("your provider has configured no filter");
        page.click("input[name=up][value=defer]");
        page.click("input[name=senders][value=refuse]");
        page.click("select[name=probe] option[value='900000']");
        page.click("select[name=yes] option[value='604800000']");
        page.click("select[name=no] option[value='3600000']");
        page.press("Save");
        page.expect("Saved.");
        page.picture("11-settings");
        let shown = sandbox.must("n1", &["domain", "show", DOMAIN]);
        let policy = &shown["policy"];
        assert_eq!(policy["probe_seconds"], 900.0, "{shown}");
        assert_eq!(policy["keep_yes_seconds"], 604_800.0, "{shown}");
        assert_eq!(policy["keep_no_seconds"], 3600.0, "{shown}");
        assert_eq!(policy["while_up"], "defer", "{shown}");
        assert_eq!(policy["sender_check"], "refuse", "{shown}");
    });
}
