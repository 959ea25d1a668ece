//! An operator without Prometheus hears of a dead node, and of nothing that is planned.

use std::net::Ipv4Addr;
use std::time::Duration;

use holdfast_cluster_tests::harness::{Sandbox, wait_for, within};
use holdfast_cluster_tests::story::{Hook, Mailbox, pass};

use crate::customer::notices::{add_hook, behind};
use crate::{DOMAIN, JOE, apart};

const ONCALL: &str = "oncall@home.test";

#[test]
#[ignore = "needs ops/test"]
fn a_dead_node_is_told_once_then_weekly_and_at_its_end() {
    apart(|| {
        let (mut primary, mut elsewhere) = (Mailbox::new(), Mailbox::new());
        primary.come_up();
        elsewhere.come_up();
        let relay = ["--relay", &elsewhere.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &relay);
        sandbox.set_up("n1", &["notify", "add", ONCALL]);
        let code = behind(&elsewhere.wait_for(1)[0], "Your code: ");
        sandbox.set_up("n1", &["notify", "confirm", ONCALL, &code]);
        let hook = Hook::at(Ipv4Addr::LOCALHOST.into());
        add_hook(&sandbox, &hook, "/chat", "chat");
        add_hook(&sandbox, &hook, "/json", "json");
        let mut told = 1;
        let mut after = |sandbox: &Sandbox, time: &str, expected: &[&str]| {
            sandbox.settle();
            pass(sandbox, time);
            sandbox.settle();
            let new = elsewhere.wait_for(told + expected.len()).split_off(told);
            let subjects = Vec::from_iter(new.iter().map(|it| it.subject()));
            assert_eq!(subjects.len(), expected.len(), "after {time}: {subjects:?}");
            for (subject, begins) in subjects.iter().zip(expected) {
                assert!(subject.starts_with(begins), "after {time}: {subject}");
            }
            told += new.len();
        };

        sandbox.kill("n3");
        after(&sandbox, "5m", &[]);
        after(&sandbox, "6m", &["Holdfast fault: n3 does not answer"]);
        sandbox.set_up("n1", &["cluster", "transfer-leader"]);
        after(&sandbox, "6d", &[]);
        after(&sandbox, "25h", &["Holdfast reminder: n3"]);
        sandbox.restart("n3");
        sandbox.wait_until_healthy();
        after(&sandbox, "31m", &["Holdfast resolved: n3"]);

        sandbox.must("n1", &["node", "drain", "n2"]);
        sandbox.kill("n2");
        after(&sandbox, "23h", &[]);
        after(&sandbox, "2h", &["Holdfast fault: n2"]);

        hook.wait_for("/chat", "HoldfastNodeDown");
        assert!(hook.requests("/json").is_empty());
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_time_without_a_quorum_is_told_once_and_stays_in_the_audit() {
    apart(|| {
        const WORDS: &str = "no mail was accepted from 20";
        let (primary, mut elsewhere) = (Mailbox::new(), Mailbox::new());
        elsewhere.come_up();
        let relay = ["--relay", &elsewhere.address().to_string()];
        let mut sandbox = Sandbox::start_with(3, DOMAIN, primary.address(), &relay);
        sandbox.set_up("n1", &["notify", "add", ONCALL]);
        let code = behind(&elsewhere.wait_for(1)[0], "Your code: ");
        sandbox.set_up("n1", &["notify", "confirm", ONCALL, &code]);
        let expect_told = |sandbox: &Sandbox, times: usize| {
            let notices = || {
                let mail = elsewhere.received();
                mail.iter()
                    .filter(|it| it.subject().contains(WORDS))
                    .count()
            };
            wait_for("the notice", || (notices() >= times).then_some(()));
            sandbox.settle();
            assert_eq!(notices(), times);
            let audit = sandbox.ask("n1", &["audit"]).stdout;
            let audit = String::from_utf8_lossy(&audit);
            assert_eq!(audit.matches(WORDS).count(), times, "{audit}");
        };

        pass(&sandbox, "12m");
        expect_told(&sandbox, 0);

        for name in sandbox.names() {
            sandbox.kill(&name);
        }
        pass(&sandbox, "12m");
        for name in sandbox.names() {
            sandbox.restart(&name);
        }
        sandbox.wait_until_healthy();
        expect_told(&sandbox, 1);

        // Neither a new leader nor the end of the stored alarm repeats the notice.
        sandbox.set_up("n1", &["cluster", "transfer-leader"]);
        pass(&sandbox, "1h");
        expect_told(&sandbox, 1);
    });
}

#[test]
#[ignore = "needs ops/test"]
fn a_silent_node_is_named_and_without_a_quorum_no_node_leaves() {
    apart(|| {
        let primary = Mailbox::new();
        let mut sandbox = Sandbox::start(3, DOMAIN, primary.address());
        let said = |sandbox: &Sandbox, command: &[&str]| {
            let ran = sandbox.ask("n1", command);
            String::from_utf8([ran.stdout, ran.stderr].concat()).expect("text")
        };
        sandbox.pause("n3");
        let trace = within(Duration::from_secs(5), || {
            said(&sandbox, &["mail", "trace", "--to", JOE])
        });
        assert!(
            trace.contains("n3") && trace.contains("no answer within"),
            "{trace}"
        );

        sandbox.kill("n2");
        let refusal = said(&sandbox, &["cluster", "leave", "n2"]);
        assert!(refusal.contains("HoldfastNoQuorum"), "{refusal}");
        sandbox.resume("n3");
        sandbox.restart("n2");
        sandbox.wait_until_healthy();
        sandbox.settle();
        let status = sandbox.status_of("n1").expect("a status");
        assert_eq!(status["nodes"].as_array().map(Vec::len), Some(3));
    });
}
