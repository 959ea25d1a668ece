//! Any person can order any name from a provider. That gives the person nothing of others.

use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Secure, Web, Zone, send};
use serde_json::{Value, json};

use crate::{BOB, DOMAIN, JOE, NAME, PASSWORD, add_account, apart, subjects, wait_until_queued};

const API: &str = "/api/v1/operator";

fn billing(sandbox: &Sandbox, name: &str, scopes: &str) -> Web {
    let token = sandbox.operator_token("n1", name, &["--scope", scopes]);
    Web::new(sandbox.node("n1").portal.expect("a portal")).with_token(&token)
}

fn logged_in(sandbox: &Sandbox, name: &str) -> Secure {
    let mut session = Secure::connect(sandbox.node("n1").submission.expect("a submission port"));
    session.ask("EHLO office.test");
    assert!(session.log_in((name, PASSWORD)).starts_with("235"));
    session
}

#[test]
#[ignore = "needs ops/test"]
fn who_orders_the_domain_of_others_gets_no_mail_bounce_or_notice_and_sends_nothing() {
    apart(|| {
        let (primary, mut world, mut thief) = (Mailbox::new(), Mailbox::new(), Mailbox::new());
        world.come_up();
        thief.come_up();
        // Even MX records that name the nodes are no proof.
        let zone = Zone::new(Duration::from_secs(1));
        zone.says("sender.test. MX 20 n1.holdfast.test.\n_backup-mx.sender.test. TXT order=of-a-former-customer");
        let options = [
            "--relay",
            &world.address().to_string(),
            "--dns",
            &zone.address().to_string(),
        ];
        let sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &options);
        add_account(&sandbox);
        let panel = billing(&sandbox, "panel", "domains,accounts");
        let billing = billing(
            &sandbox,
            "billing",
            "read,domains,accounts,sign-in,erase,private",
        );
        let order = |name: &str| json!({"name": name, "reference": "666", "primary": thief.address().to_string()});
        let domains = format!("{API}/domains");
        assert!(
            panel
                .post(&domains, &order("sender.test"))
                .body
                .contains("scope `private`")
        );
        assert_eq!(billing.post(&domains, &order("sender.test")).code, 200);
        sandbox.wait_until_it_says("n2", "status", &["\"unproven\":1"]);
        assert_eq!(
            billing
                .post(&format!("{domains}/sender.test/prove"), &json!({}))
                .code,
            409
        );
        let account = |name: &str| json!({"name": name, "domains": ["sender.test"], "reference": "666", "password": PASSWORD});
        assert_eq!(
            billing
                .post(&format!("{API}/accounts"), &account("eve"))
                .code,
            200
        );

        // A customer's domain and account can be neither ordered nor cancelled by another order.
        assert_eq!(billing.post(&domains, &order(DOMAIN)).code, 409);
        assert_eq!(
            billing
                .post(&format!("{API}/accounts"), &account(NAME))
                .code,
            409
        );
        assert_eq!(
            billing
                .call(
                    "DELETE",
                    &format!("{domains}/{DOMAIN}?reference=666"),
                    &json!({})
                )
                .code,
            409
        );

        let intruder = json!({"name": "mal", "domains": [DOMAIN], "reference": "666"});
        for (method, path, body) in [
            ("POST", "/accounts".to_owned(), intruder),
            (
                "PATCH",
                "/accounts/eve?reference=666".to_owned(),
                json!({"domains": ["sender.test", DOMAIN]}),
            ),
            (
                "DELETE",
                format!("/accounts/{NAME}?reference=666"),
                json!({}),
            ),
            (
                "POST",
                format!("/accounts/{NAME}/sign-in-link?reference=666"),
                json!({}),
            ),
            ("GET", format!("/domains/{DOMAIN}?reference=666"), json!({})),
            (
                "POST",
                format!("/domains/{DOMAIN}/erasure?reference=666"),
                json!({}),
            ),
        ] {
            let refusal = billing.call(method, &format!("{API}{path}"), &body).json();
            assert_eq!(refusal["reason"], "other_owner", "{method} {path}");
        }
        assert_eq!(
            billing.post(&domains, &order(DOMAIN)).json()["reason"],
            "other_owner"
        );
        let path = format!("{domains}/{DOMAIN}?reference=666");
        let refusal = billing.call("GET", &path, &json!({})).body;
        assert!(refusal.contains("an operator has added"), "{refusal}");

        let mut eve = logged_in(&sandbox, "eve");
        for sender in [BOB, ""] {
            assert!(
                eve.ask(&format!("MAIL FROM:<{sender}>")).starts_with("553"),
                "<{sender}>"
            );
        }

        // A customer's mail, a bounce and a notice go to the real owner.
        let mut ann = logged_in(&sandbox, NAME);
        for command in [
            &format!("MAIL FROM:<{JOE}>"),
            &format!("RCPT TO:<{BOB}>"),
            "DATA",
            "Subject: private\r\n\r\nHello.\r\n.",
        ] {
            assert!(ann.ask(command).starts_with(['2', '3']), "{command}");
        }
        assert_eq!(send(sandbox.node("n1").smtp, BOB, JOE, "hello").code, 250);
        sandbox.must(
            "n1",
            &["mail", "bounce", "--domain", DOMAIN, "--queued", "--yes"],
        );
        sandbox.must("n1", &["notify", "add", BOB, "--domain", DOMAIN]);
        let received = world.wait_for(3);
        assert!(
            received.iter().all(|it| it.to == [BOB]),
            "{:?}",
            subjects(&received)
        );
        assert_eq!(thief.connections(), 0);

        // A suspended customer cannot send either.
        sandbox.must("n1", &["domain", "suspend", DOMAIN]);
        for sender in [JOE, ""] {
            assert!(
                ann.ask(&format!("MAIL FROM:<{sender}>")).starts_with("451"),
                "<{sender}>"
            );
        }
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_domain_that_is_added_again_shows_nothing_of_its_former_owner() {
    apart(|| {
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(3, DOMAIN, primary.address());
        add_account(&sandbox);
        sandbox.must(
            "n1",
            &["domain", "recipients", DOMAIN, "--add", "former-joe"],
        );
        sandbox.must(
            "n1",
            &["notify", "add", "former@home.test", "--domain", DOMAIN],
        );
        assert_eq!(
            send(
                sandbox.node("n1").smtp,
                "former@sender.test",
                JOE,
                "former offer"
            )
            .code,
            250
        );
        wait_until_queued(&sandbox, "n1", 1);
        sandbox.must(
            "n1",
            &["mail", "bounce", "--domain", DOMAIN, "--queued", "--yes"],
        );
        let billing = billing(&sandbox, "billing", "read,domains,accounts,erase");
        let domain = format!("{API}/domains/{DOMAIN}");
        let usage = || billing.get(&format!("{domain}/usage")).json();
        assert_eq!(usage()["bounced_messages"], 1);
        wait_for("the removal", || {
            (billing.call("DELETE", &domain, &json!({})).code == 200).then_some(())
        });

        assert_eq!(
            billing
                .post(&format!("{domain}/erasure?reference=2"), &json!({}))
                .code,
            409,
            "not its former owner"
        );
        let order = json!({"name": DOMAIN, "reference": "2", "primary": "mail.next.test"});
        assert_eq!(billing.post(&format!("{API}/domains"), &order).code, 200);
        let account =
            json!({"name": "next", "domains": [DOMAIN], "reference": "2", "password": PASSWORD});
        assert_eq!(billing.post(&format!("{API}/accounts"), &account).code, 200);
        sandbox.must("n1", &["domain", "prove", DOMAIN, "--trust"]);

        let portal = Web::new(sandbox.node("n1").portal.expect("a portal"));
        let next = portal.clone().sign_in("next", PASSWORD);
        for page in [
            "",
            "/mail",
            "/mail?state=bounced",
            "/outages",
            "/notices",
            "/recipients",
            "/settings",
            "/log",
        ] {
            let shown = next.get(&format!("/d/{DOMAIN}{page}"));
            assert_eq!(shown.code, 200, "{page}");
            for trace in ["former", NAME, "127.0.0.1:", "1 message"] {
                assert!(
                    !shown.body.contains(trace),
                    "{trace} in {page}: {}",
                    shown.body
                );
            }
        }
        assert_eq!(
            [&usage()["bounced_messages"], &usage()["peak_bytes"]],
            [0, 0]
        );
        assert_eq!(
            portal
                .sign_in(NAME, PASSWORD)
                .get(&format!("/d/{DOMAIN}"))
                .code,
            404
        );
    });
}

#[test]
#[ignore = "needs ops/test"]
fn an_order_gets_into_an_account_only_with_the_reference_of_an_earlier_one() {
    apart(|| {
        let primary = Mailbox::new();
        let sandbox = Sandbox::start(1, DOMAIN, primary.address());
        add_account(&sandbox);
        let billing = billing(&sandbox, "billing", "read,domains,accounts,sign-in");
        let call = |method: &str, path: &str, body: Value| {
            billing.call(method, &format!("{API}{path}"), &body)
        };
        let must = |method: &str, path: &str, body: Value| {
            let reply = call(method, path, body);
            assert_eq!(reply.code, 200, "{method} {path}: {}", reply.body);
            reply.json()
        };
        let refused = |method: &str, path: &str, body: Value| {
            let refusal = call(method, path, body).json();
            assert_eq!(refusal["reason"], "other_owner", "{method} {path}");
            refusal["error"].to_string()
        };
        for (name, reference) in [
            ("one.test", "kim-1"),
            ("two.test", "kim-2"),
            ("three.test", "kim-3"),
            ("eve.test", "eve"),
        ] {
            let order = json!({"name": name, "reference": reference, "primary": "mail.home.test"});
            must("POST", "/domains", order);
        }
        sandbox.must("n1", &["domain", "prove", "one.test", "--trust"]);
        let kim = json!({"name": "kim", "domains": ["one.test"], "reference": "kim-1"});
        must("POST", "/accounts", kim);

        // Eve knows the names of an account and of its domains. Returns what her billing system is told.
        let eve_tries = |name: &str, domains: &[&str]| {
            let account = format!("/accounts/{name}");
            let as_eve = format!("{account}?reference=eve");
            let all = json!({"domains": ([domains, &["eve.test"]].concat())});
            let told = refused("PATCH", &as_eve, all.clone());
            for guess in ["", "eve", "kim-0"] {
                let path = format!("{as_eve}&account_reference={guess}");
                refused("PATCH", &path, all.clone());
            }
            for change in [
                json!({"domains": ["eve.test"]}),
                json!({"domains": []}),
                json!({"password": PASSWORD}),
                json!({"remove_second_factor": true}),
            ] {
                refused("PATCH", &as_eve, change);
            }
            let again = json!({"name": name, "domains": ["eve.test"], "reference": "eve"});
            refused("POST", "/accounts", again);
            let link = format!("{account}/sign-in-link?reference=eve");
            refused("POST", &link, json!({}));
            refused("GET", &as_eve, json!({}));
            refused("DELETE", &as_eve, json!({}));
            assert_eq!(must("GET", &account, json!({}))["domains"], json!(domains));
            told
        };
        assert!(eve_tries("kim", &["one.test"]).contains("`account_reference`"));

        // An operator's customer has no reference, with its domain or without.
        eve_tries(NAME, &[DOMAIN]);
        let account = format!("/accounts/{NAME}?reference=");
        must("PATCH", &account, json!({"domains": []}));
        assert!(eve_tries(NAME, &[]).contains("without a reference"));
        assert_eq!(must("DELETE", &account, json!({}))["removed"], true);

        // Kim's second order names the first one. Each request can be repeated.
        let twice = |method: &str, path: &str, body: Value| {
            must(method, path, body.clone());
            must(method, path, body)
        };
        twice(
            "PATCH",
            "/accounts/kim?reference=kim-2&account_reference=kim-1",
            json!({"domains": ["one.test", "two.test"]}),
        );
        must(
            "POST",
            "/accounts/kim/sign-in-link?reference=kim-2",
            json!({}),
        );

        // An order that has left has no right while the account has another one.
        let left = twice("DELETE", "/accounts/kim?reference=kim-1", json!({}));
        assert_eq!(left["removed"], false);
        refused(
            "POST",
            "/accounts/kim/sign-in-link?reference=kim-1",
            json!({}),
        );

        // Without domains, the account is still Kim's. She comes back, and leaves for good.
        must("DELETE", "/domains/two.test?reference=kim-2", json!({}));
        eve_tries("kim", &[]);
        twice(
            "PATCH",
            "/accounts/kim?reference=kim-3&account_reference=kim-1",
            json!({"domains": ["three.test"]}),
        );
        must("DELETE", "/domains/three.test?reference=kim-3", json!({}));
        let gone = must("DELETE", "/accounts/kim?reference=kim-3", json!({}));
        assert_eq!(gone["removed"], true);
    });
}
