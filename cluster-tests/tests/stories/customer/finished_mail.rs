//! Mail that has ended is listed for its customer, who can have it delivered again.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{Browser, Lent, Mailbox, Secure, Zone, pass, send};
use serde_json::{Value, json};

use super::portal::{Api, LAPTOP, PHONE, write};
use crate::{BOB, DOMAIN, JOE, add_account, apart, portal, sign_in, subjects};

/// A public address from which the sender's domain sends no mail.
const FORWARDER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9));

const SENDERS_ZONE: &str = "sender.test. TXT v=spf1 ip4:203.0.113.7 -all\n";

#[test]
#[ignore = "needs root"]
fn mail_that_expired_without_a_notice_is_a_problem_until_the_customer_decides() {
    in_its_own_world(|| {
        let forwarder = Lent::new(FORWARDER);
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(SENDERS_ZONE);
        let mut mailbox = Mailbox::new();
        let dns = zone.address().to_string();
        let sandbox = Sandbox::start_with(1, DOMAIN, mailbox.address(), &["--dns", &dns]);
        add_account(&sandbox);
        let api = Api::new(&sandbox);
        for subject in ["Your offer of Monday", "<b>Cheap</b> watches"] {
            let session = Secure::connect_from(forwarder.address(), sandbox.node("n1").smtp);
            write(session, &[JOE], subject);
        }

        // The customer can know it beforehand.
        let queued = api.get("/mail");
        let unnotified = json!([{"to": JOE, "why": "forged"}]);
        assert_eq!(queued["mail"][0]["not_notified"], unnotified, "{queued}");
        let browser = Browser::start();
        let at = portal(&sandbox, "n1");
        let page = browser.open(LAPTOP, true);
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/mail"));
        page.expect("the sender will not be notified: the sender address looks forged");
        page.look("12-not-told", [PHONE, LAPTOP]);

        pass(&sandbox, "121h");
        let domain = api.wait_until("missed", 2);
        assert_eq!(
            (&domain["dropped"], &domain["queued"]),
            (&json!(2), &json!(0))
        );
        assert_eq!(api.get("/mail")["mail"], json!([]), "only on request");
        let found = api.get("/mail?state=dropped&missed=true&q=offer");
        assert_eq!(found["mail"].as_array().map(Vec::len), Some(1), "{found}");
        let (mail, to) = (&found["mail"][0], &found["mail"][0]["recipients"][0]);
        assert_eq!(mail["can_redeliver"], true, "{mail}");
        assert_eq!(
            [&to["fate"], &to["cause"], &to["why"]],
            ["dropped", "expired", "forged"]
        );

        let phone = browser.open(PHONE, false);
        for (page, name) in [(&page, "laptop"), (&phone, "phone")] {
            sign_in(page, &at);
            page.expect("2 messages expired, and no sender was notified");
            page.picture(&format!("13-missed-{name}"));
            page.click(".notice.bad a");
            page.expect("<b>Cheap</b> watches");
            page.expect("kept for 7 days");
            page.picture(&format!("14-dropped-{name}"));
        }
        page.click("tbody tr:nth-child(2) input[type=checkbox]");
        page.press("Deliver again");
        page.expect("1 message is queued again");

        phone.go(&format!("{at}/d/{DOMAIN}"));
        phone.expect("1 message expired, and no sender was notified");
        phone.press("Dismiss");
        phone.expect("1 message dismissed");
        phone.picture("15-dismissed");
        assert_eq!(api.get("")["missed"], 0);

        // Dismissing ends only the alarm. The server has never seen that message, so it gets it too.
        mailbox.come_up();
        assert_eq!(
            subjects(&mailbox.wait_for(2)),
            ["Your offer of Monday", "<b>Cheap</b> watches"]
        );
        api.wait_until("dropped", 0);
        assert_eq!(page.complaints(), Vec::<String>::new());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn after_a_restore_delivered_mail_comes_again_and_only_for_its_own_customer() {
    const OTHER: &str = "other.test";
    apart(|| {
        let (mut mailbox, mut others) = (Mailbox::new(), Mailbox::new());
        mailbox.come_up();
        others.come_up();
        let sandbox = Sandbox::start(1, DOMAIN, mailbox.address());
        let smtp = sandbox.node("n1").smtp;
        let theirs = others.address().to_string();
        sandbox.set_up("n1", &["domain", "add", OTHER, "--primary", &theirs]);
        for domain in [DOMAIN, OTHER] {
            sandbox.must("n1", &["domain", "set", domain, "--keep-delivered", "3d"]);
        }
        add_account(&sandbox);
        let api = Api::new(&sandbox);
        assert_eq!(send(smtp, BOB, JOE, "in the backup").code, 250);
        api.wait_until("delivered", 1);
        pass(&sandbox, "1h");
        write(Secure::connect(smtp), &[JOE, "eve@other.test"], "for both");
        assert_eq!(send(smtp, BOB, "eve@other.test", "private").code, 250);
        api.wait_until("delivered", 2);
        let private = wait_for("the other customer's copies", || {
            let listed = sandbox.ask("n1", &["mail", "list", "--delivered", "--domain", OTHER]);
            let mut lines =
                serde_json::Deserializer::from_slice(&listed.stdout).into_iter::<Value>();
            Some(lines.nth(1)?.expect("JSON")["id"].clone())
        });

        // Nothing of the other customer is shown or changed.
        let listed = api.get("/mail?state=delivered");
        assert!(!listed.to_string().contains(OTHER), "{listed}");
        let order = json!({"how": "redeliver", "state": "delivered", "ids": [private]});
        assert_eq!(api.post("/mail", &order)["messages"], 0);
        let foreign = format!("/api/v1/domains/{OTHER}/mail");
        assert_eq!(api.web.get(&format!("{foreign}?state=delivered")).code, 404);
        assert_eq!(api.web.post(&foreign, &order).code, 404);

        // Delivered mail comes again only if its state is named.
        let both = &listed["mail"][1];
        let order = json!({"how": "redeliver", "ids": [both["id"]]});
        assert_eq!(api.post("/mail", &order)["messages"], 0);
        let since = both["received_at"].as_str().expect("a time");
        let order = json!({"how": "redeliver", "state": "delivered", "since": since});
        assert_eq!(api.post("/mail", &order)["messages"], 1);
        assert_eq!(mailbox.wait_for(3)[2].subject(), "for both");
        api.wait_until("delivered", 2);

        let browser = Browser::start();
        let at = portal(&sandbox, "n1");
        let (phone, page) = (browser.open(PHONE, false), browser.open(LAPTOP, true));
        for page in [&phone, &page] {
            sign_in(page, &at);
            page.expect("All delivered");
            page.go(&format!("{at}/d/{DOMAIN}/mail?state=delivered"));
            page.expect("is kept for 3 days");
        }
        phone.expect("Time zone: UTC");
        page.look("16-delivered", [PHONE, LAPTOP]);
        // Keys are typed in the order of the browser's language: month, day, year, time.
        page.fill("input[name=since]", "01012020\t1200A");
        page.press("Deliver all again since then");
        // The form and the question use the same clock.
        page.expect("delivered since Wed 1 Jan 2020, 00:00");
        page.expect("Time zone: Europe/Berlin");
        page.picture("17-deliver-again");
        assert_eq!(mailbox.received().len(), 3, "nothing comes before the yes");
        page.press("Deliver 2 messages again");
        page.expect("2 messages are queued again");
        let again = mailbox.wait_for(5);
        assert_eq!(subjects(&again[3..]), ["in the backup", "for both"]);
        api.wait_until("delivered", 2);
        assert_eq!(others.received().len(), 2);
    });
}
