//! A customer's life from the order to the erasure, as a provider's billing system drives it.

use std::process::Command;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, apart, free_port, in_its_own_world, wait_for};
use holdfast_cluster_tests::story::{
    ApiTools, Browser, Directory, Mailbox, Web, Zone, need_programs, pass, send,
};

use serde_json::{Value, json};

use super::console::{Operator, switch_on};
use crate::customer::portal::{LAPTOP, PHONE};
use crate::{BOB, DOMAIN, subjects};

const SCRIPT: &str = include_str!("billing_system.py");

const ZONE: &str = "shop.test. MX 10 mail.shop.test.
mail.shop.test. A 192.0.2.25
n1.holdfast.test. A 192.0.2.1
n2.holdfast.test. A 192.0.2.2
n3.holdfast.test. A 192.0.2.3
";

const PEOPLE: &str = "dn: cn=ann,dc=example,dc=test
objectClass: inetOrgPerson
cn: ann
sn: Lee
mail: ann@shop.test
";

#[test]
#[ignore = "needs root"]
fn a_billing_system_orders_suspends_cancels_and_erases_a_customer() {
    in_its_own_world(|| {
        need_programs(&["slapd"]);
        let mut primary = Mailbox::new();
        let other = Mailbox::new();
        let directory = Directory::start(PEOPLE);
        primary.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(ZONE);
        let mut sandbox = Sandbox::start_with(
            3,
            DOMAIN,
            other.address(),
            &["--dns", &zone.address().to_string()],
        );
        let console = switch_on(&mut sandbox, "n3");
        let scopes = [
            "--scope",
            "read,domains,plans,accounts,sign-in,erase,private",
        ];
        let token = sandbox.operator_token("n1", "billing", &scopes);
        let portal = sandbox.node("n2").portal.expect("a portal");
        let tools = ApiTools::at(portal);
        tools.generate_client();
        let billing = |step: &[&str]| tools.python(SCRIPT, &[&[token.as_str()], step].concat());
        let mail = |to: &str, subject: &str| send(sandbox.node("n1").smtp, BOB, to, subject).code;

        let browser = Browser::start();
        let screen = browser.open(LAPTOP, true);
        Operator::add(&sandbox, "olga", "viewer").sign_in(&screen, console);
        let console_shows = |state: &str| {
            wait_for(&format!("{state} in the console"), || {
                screen.go(&format!("https://{console}/domains?state={state}"));
                screen.expect("Domains");
                screen.text().contains("shop.test").then_some(())
            });
        };

        // The order is not protected, and no sender is sent away for good.
        let (login, secret) = Directory::LOGIN;
        let ordered = billing(&[
            "order",
            &primary.address().to_string(),
            &directory.url("ldap"),
            login,
            secret,
            &directory.pin(),
        ]);
        assert_eq!(
            (&ordered["state"], &ordered["settings"]["lifetime"]),
            (&"unproven".into(), &"2d".into())
        );
        assert_eq!(mail("ann@shop.test", "early"), 451);
        console_shows("unproven");

        // The panel's link signs the customer in, once. The portal says what to do.
        let link = billing(&["link"])["url"]
            .as_str()
            .expect("a link")
            .to_owned();
        let (_, code) = link.split_once("code=").expect("a code");
        let phone = browser.open(PHONE, true);
        phone.go(&link);
        phone.expect("First prove that the domain is yours");
        phone.press("Check now");
        phone.expect("has no TXT record");
        phone.picture("order-1-unproven");
        assert_eq!(phone.barriers(), [""; 0]);
        assert!(
            Web::new(portal)
                .send_form("/enter", &[("code", code)])
                .cookie()
                .is_none()
        );

        // The cluster finds the proof by itself, and then the MX record.
        let proof = |field: &str| {
            ordered["proof"][field]
                .as_str()
                .expect("a proof")
                .to_owned()
        };
        assert!(phone.text().contains(&proof("text")));
        zone.says(&format!("{ZONE}{}. TXT {}", proof("name"), proof("text")));
        console_shows("unprotected");
        assert_eq!(billing(&["red"])["domains"][0]["name"], "shop.test");
        assert!(
            billing(&["zone"])["text"]
                .to_string()
                .contains("n1.holdfast.test")
        );
        zone.says(&format!("{ZONE}shop.test. MX 20 n1.holdfast.test."));
        pass(&sandbox, "10m");
        console_shows("protected");

        // An outage. The recipients are those of the directory.
        primary.go_away();
        wait_for("the list", || {
            billing(&["read"])["source"]["fetched_at"]
                .is_string()
                .then_some(())
        });
        assert_eq!(
            [
                mail("ann@shop.test", "the offer"),
                mail("nobody@shop.test", "spam")
            ],
            [250, 451]
        );
        console_shows("down");

        // The customer does not pay. Its mail outlasts its lifetime, and has a new one afterwards.
        let month = sandbox.must("n1", &["usage", "--domain", "shop.test"])["month"]
            .as_str()
            .expect("a month")
            .to_owned();
        assert_eq!(billing(&["suspend"])["state"], "suspended");
        console_shows("suspended");
        assert_eq!(mail("ann@shop.test", "unpaid"), 451);
        pass(&sandbox, "3d");
        sandbox.settle();
        assert_eq!(billing(&["resume"])["open_messages"], 1);
        sandbox.settle();
        assert_eq!(mail("ann@shop.test", "paid"), 250);
        primary.come_up();
        sandbox.must("n1", &["mail", "deliver", "--domain", "shop.test"]);
        assert_eq!(subjects(&primary.wait_for(2)), ["the offer", "paid"]);
        sandbox.wait_until_empty();

        // The end. The bill and the audit stay.
        let story = || {
            String::from_utf8_lossy(
                &sandbox
                    .ask(
                        "n1",
                        &["mail", "trace", "--to", "ann@shop.test", "--since", "10d"],
                    )
                    .stdout,
            )
            .into_owned()
        };
        assert!(story().contains(BOB), "{}", story());
        let audit = String::from_utf8_lossy(&sandbox.ask("n1", &["audit"]).stdout).into_owned();
        for what in [
            "plan basic",
            "ordered as",
            "account ann@shop.test: added",
            "link made",
            "suspended",
            "resumed",
        ] {
            assert!(
                audit
                    .lines()
                    .any(|line| line.contains(what) && line.contains("token billing")),
                "{what}: {audit}"
            );
        }
        assert_eq!(billing(&["cancel"])["removed"], false, "the second time");
        billing(&["erase"]);
        wait_for("the erasure", || {
            pass(&sandbox, "20m");
            (billing(&["erasure"])["is_complete"] == true).then_some(())
        });
        let left = story();
        assert!(
            left.lines().all(|line| line.contains("trace-end")) && !left.is_empty(),
            "{left}"
        );
        assert!(
            !String::from_utf8_lossy(&sandbox.ask("n1", &["account", "list"]).stdout)
                .contains("ann@")
        );
        let bills = billing(&["bills", &month]);
        let bill = bills["usage"]
            .as_array()
            .expect("bills")
            .iter()
            .find(|it| it["domain"] == "shop.test");
        assert_eq!(bill.expect("its bill")["amount"], 500);
    });
}

/// Lets time pass until noon on the first day of the next month. Returns that month.
fn next_month(sandbox: &Sandbox) -> String {
    let now = sandbox.must(
        "n1",
        &[
            "domain",
            "add",
            &format!("clock{}.test", free_port()),
            "--primary",
            "192.0.2.25:25",
        ],
    );
    let now: u64 = date(now["created_at"].as_str().expect("a time"), "+%s")
        .parse()
        .expect("seconds");
    let month = date(
        &format!("{}-01 next month", date(&format!("@{now}"), "+%Y-%m")),
        "+%Y-%m",
    );
    let noon: u64 = date(&format!("{month}-01 12:00"), "+%s")
        .parse()
        .expect("seconds");
    pass(sandbox, &format!("{}s", noon - now));
    sandbox.settle();
    month
}

fn date(when: &str, format: &str) -> String {
    let ran = Command::new("date")
        .args(["-u", "-d", when, format])
        .output()
        .expect("it runs");
    String::from_utf8_lossy(&ran.stdout).trim().to_owned()
}

#[test]
#[ignore = "needs ops/test"]
fn a_customer_with_two_domains_stops_paying_and_the_name_gets_a_new_owner() {
    apart(|| {
        let (primary, mut senders) = (Mailbox::new(), Mailbox::new());
        senders.come_up();
        let zone = Zone::new(Duration::from_secs(1));
        zone.says(ZONE);
        let (dns, relay) = (zone.address().to_string(), senders.address().to_string());
        let sandbox = Sandbox::start_with(
            1,
            DOMAIN,
            primary.address(),
            &["--dns", &dns, "--relay", &relay],
        );
        let scopes = [
            "--scope",
            "read,domains,plans,accounts,private,notices,recipients,tls,signing",
        ];
        let token = sandbox.operator_token("n1", "billing", &scopes);
        let tools = ApiTools::at(sandbox.node("n1").portal.expect("a portal"));
        tools.generate_client();
        let billing = |step: &[&str]| tools.python(SCRIPT, &[&[token.as_str()], step].concat());
        let mail = |to: &str, subject: &str| send(sandbox.node("n1").smtp, BOB, to, subject).code;
        let days = |time: &str| {
            pass(&sandbox, time);
            sandbox.settle();
        };
        let publish = |proof: &Value| {
            zone.says(&format!(
                "{ZONE}{}",
                proof["line"].as_str().expect("a line")
            ))
        };

        // The first month: ten days on the large plan, and the rest on the small one.
        let first = next_month(&sandbox);
        let ordered = billing(&["first order", &primary.address().to_string()]);
        assert_eq!(ordered["settings"]["keep-delivered"], "2d");
        publish(&ordered["proof"]);
        wait_for("the proof", || {
            billing(&["read"])["proof"].is_null().then_some(())
        });
        let records = billing(&["first steps"])["records"].clone();
        assert!(
            records
                .as_array()
                .expect("records")
                .iter()
                .any(|it| it["type"] == "MX" && it["value"] == "n1.holdfast.test"),
            "{records}"
        );
        assert_eq!(
            billing(&["hand over", DOMAIN])["domains"][0]["name"],
            DOMAIN
        );
        days("10d");
        assert_eq!(
            billing(&["change plan", "basic"])["settings"]["keep-delivered"],
            "none"
        );

        // The second month: the server is gone, and the bill is not paid.
        let second = next_month(&sandbox);
        assert_eq!(mail("ann@shop.test", "on hold"), 250);
        let queued = sandbox.must("n1", &["mail", "list", "--domain", "shop.test"]);
        sandbox.must(
            "n1",
            &["mail", "hold", queued["id"].as_str().expect("an id")],
        );
        assert_eq!(
            [mail("ann@shop.test", "queued"), mail("bo@shop.test", "")],
            [250, 451]
        );
        billing(&["stop"]);
        days("9d");
        assert_eq!(
            billing(&["leave"]),
            json!({"is_complete": false, "open_messages": 2})
        );
        days("23h");
        assert_eq!(
            (mail("ann@shop.test", "late"), senders.received().len()),
            (451, 0)
        );
        assert_eq!(billing(&["read"])["state"], "cancelled");
        assert_eq!(
            billing(&["other order", "1", "large"])["reason"],
            "other_owner"
        );
        days("2h");
        wait_for("the end", || {
            (billing(&["leave"])["is_complete"] == true).then_some(())
        });
        wait_for("the bounces", || {
            days("11m");
            let text = String::from_iter(senders.received().into_iter().map(|it| it.text));
            (text.contains("Subject: queued") && text.contains("Subject: on hold")).then_some(())
        });

        // A stranger orders the name. Its owner takes it with the DNS.
        assert_eq!(
            billing(&["other order", "stranger", "basic"])["state"],
            "unproven"
        );
        assert_eq!(
            billing(&["other order", "4713", "large"])["reason"],
            "other_owner"
        );
        publish(&billing(&["claim", "4713"]));
        wait_for("the new owner", || {
            (billing(&["other order", "4713", "large"])["reference"] == "4713").then_some(())
        });
        // The order waits for the end of the former customer's mail.
        let order = billing(&["read"]);
        assert!(order.to_string().contains("former customer"), "{order}");
        let purge = [
            "mail",
            "purge",
            "--domain",
            "shop.test",
            "--finished",
            "--yes",
        ];
        assert_eq!(sandbox.must("n1", &purge)["messages"], 2);
        wait_for("the start of the contract", || {
            drop(sandbox.ask("n1", &["domain", "check", "shop.test"]));
            (billing(&["read"])["state"] != "unproven").then_some(())
        });
        next_month(&sandbox);

        let lines = |month: &str| {
            let bills = billing(&["bills", month]);
            let line = |it: &Value| {
                let stays = it["days_on_plans"].as_array().expect("days").iter();
                let stays = stays.map(|it| {
                    format!(
                        " {} from {} for {}",
                        it["plan"], it["first_day"], it["days"]
                    )
                });
                format!(
                    "{} {}:{}",
                    it["reference"],
                    it["amount"],
                    String::from_iter(stays)
                )
                .replace('"', "")
            };
            (
                bills["days_in_month"].as_u64().expect("days"),
                Vec::from_iter(bills["usage"].as_array().expect("lines").iter().map(line)),
            )
        };
        let (all, bills) = lines(&first);
        assert_eq!(
            bills,
            [
                format!("4712 500: basic from 1 for {all}"),
                format!(
                    "4711 500: large from 1 for 10 basic from 11 for {}",
                    all - 10
                )
            ]
        );
        let (all, bills) = lines(&second);
        let expected = [
            format!("4712 500: basic from 1 for {all}"),
            "4711 500: basic from 1 for 10".to_owned(),
            format!("4713 5000: large from 11 for {}", all - 10),
        ];
        assert_eq!(bills, expected);
        assert_eq!(billing(&["bill", &second, "4711"])["accepted_messages"], 2);
        assert_eq!(billing(&["bill", &second, "4713"])["accepted_messages"], 0);
    });
}
