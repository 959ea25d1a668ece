//! An operator retries refused mail in the console, and puts a message on hold while a node is transferring it.

use holdfast_cluster_tests::harness::{Sandbox, wait_for};
use holdfast_cluster_tests::story::{Mailbox, Web, send};

use super::console::{Operator, form_key, switch_on};
use crate::{BOB, DOMAIN, JOE, apart, subjects};

#[test]
#[ignore = "needs ops/test"]
fn refused_mail_is_retried_in_the_console_and_a_hold_says_when_it_comes_too_late() {
    apart(|| {
        let mut primary = Mailbox::new();
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &[]);
        let console = Web::new(switch_on(&mut sandbox, "n1"));
        let cookie = Operator::add(&sandbox, "olga", "operator").session(&console);
        let olga = console.with_cookie(&cookie);
        let key = form_key(&olga);
        let queue = |subject| {
            let sent = send(sandbox.node("n2").smtp, BOB, JOE, subject);
            let id = sent.text.split_whitespace().nth(3);
            id.expect("an id").to_owned()
        };
        let press = |verb: &str, id: &str, done: &str| {
            let fields = [("key", key.as_str()), ("name", DOMAIN), ("id", id)];
            let reply = olga.submit(&format!("/actions/{verb}"), &fields);
            assert!(reply.outcome().contains(done), "{reply:?}");
        };
        let expect = |path: &str, text: &str| {
            wait_for(text, || olga.get(path).body.contains(text).then_some(()));
        };
        let page_of = |id: &str| format!("/trace?id={id}");

        let [first, second] = ["first", "second"].map(queue);
        primary.has_only(&[]);
        primary.come_up();
        expect(&page_of(&first), "\"/actions/retry\"");
        expect(&page_of(&second), "\"/actions/retry\"");
        primary.has_only(&[JOE]);
        press("deliver", "", "No mail of the domain was waiting");
        press("retry", &first, "The message was queued again");
        assert_eq!(subjects(&primary.wait_for(1)), ["first"]);
        expect(&format!("/domains/{DOMAIN}"), "Retry refused mail");
        press("retry-all", "", "The refused mail of the domain was queued");
        assert_eq!(subjects(&primary.wait_for(2)), ["first", "second"]);

        primary.stall_after(0);
        let third = queue("third");
        primary.wait_until_stalled();
        expect(&page_of(&third), "being transferred");
        press("hold", &third, "its transfer had already begun");
        expect(&page_of(&third), "so it may still arrive");
        let deleted = sandbox.must("n3", &["mail", "delete", &third]);
        assert_eq!(deleted["in_transfer"][0], third.as_str(), "{deleted}");
        primary.go_on();
        wait_for("the end of the transfer", || {
            let page = olga.get(&page_of(&third)).body;
            (!page.contains("may still arrive")).then_some(())
        });
    });
}
