//! A customer finds mail as in a mail program, and acts on all that a search finds.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Browser, Mailbox, pass};
use serde_json::json;

use super::portal::{Api, LAPTOP};
use crate::people::inbox::{look, post};
use crate::people::outcomes;
use crate::{DOMAIN, JOE, add_account, apart, portal, sign_in};

#[test]
#[ignore = "needs ops/test"]
fn a_search_finds_by_name_selects_all_its_pages_and_knows_what_was_delivered_meanwhile() {
    apart(|| {
        let mut primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        add_account(&sandbox);
        let mail = |from: &str, subject: &str| {
            post(
                &sandbox,
                &[JOE],
                &format!("From: {from}\nSubject: {subject}\n\nHello."),
            )
        };
        mail(
            "Riverside Shipyard <orders@shipyard.test>",
            "Your offer for the ferry",
        );
        for number in 1..=55 {
            mail(
                "Daily Deals <news@deals.test>",
                &format!("Cheap watches, issue {number}"),
            );
        }
        mail(
            "Mia Berg <mia@far.test>",
            "A subject that is much too long for one line of a telephone, and goes on and on",
        );

        let api = Api::new(&sandbox);
        let browser = Browser::start();
        let page = browser.open(LAPTOP, true);
        let at = portal(&sandbox, "n1");
        sign_in(&page, &at);
        page.go(&format!("{at}/d/{DOMAIN}/mail"));
        page.expect("Older mail");
        assert_eq!(page.read("tbody tr:first-child .from"), "Mia Berg");
        page.reload_until(
            &page.url(),
            "this mail is queued, because your server refuses",
        );
        assert_eq!(page.text().matches("refuses connections").count(), 1);
        look(&page, "list-1");
        page.follow("Older mail");
        page.expect("No older mail.");
        page.follow("Your offer");
        page.click(".back a");
        page.follow("Newer mail");
        page.expect("Mia Berg");

        // Mail that comes after the question is not deleted.
        page.fill("input[type=search]", "WATCHES daily\n");
        page.expect("All found queued mail");
        page.click("input[name=all]");
        page.press("Delete");
        page.expect("Delete 55 messages?");
        mail(
            "Daily Deals <news@deals.test>",
            "Cheap watches, the last issue",
        );
        page.press("Delete 55 messages");
        page.expect("55 messages deleted");
        assert!(page.url().contains("&q=%57"), "the search stays");
        assert_eq!(
            (&api.get("")["queued"], &api.get("")["deleted"]),
            (&json!(3), &json!(55))
        );

        pass(&sandbox, "5m");
        primary.come_up();
        api.post("/deliver", &json!({}));
        api.wait_until("delivered", 3);
        page.fill("input[type=search]", "ferry riverside\n");
        wait_for("the offer", || {
            page.text().contains("Your offer").then_some(())
        });
        assert_eq!(page.read("tbody .mark"), "Delivered");
        look(&page, "list-2-found");
        page.follow("Your offer");
        page.expect("This message is on your mail server");
        look(&page, "list-3-delivered");
        let found = api.get("/mail?state=delivered&q=shipyard+offer");
        assert_eq!(
            found["mail"][0]["author_name"], "Riverside Shipyard",
            "{found}"
        );
        outcomes::through_an_outage(&sandbox, &mut primary, &page);
        assert_eq!(page.complaints(), [""; 0]);
    });
}
