use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::{PlanChange, PolicyChange, Route, level};

use super::*;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

fn hold(name: &str, ms: u64) -> Command {
    Command::SetPolicy {
        domain: domain(name),
        change: PolicyChange {
            lifetime_ms: Some(ms),
            ..PolicyChange::default()
        },
    }
}

fn plan(name: &str, ms: u64) -> Command {
    Command::SetPlan {
        name: name.to_owned(),
        change: PlanChange {
            currency: Some("EUR".to_owned()),
            lifetime_ms: Some(ms),
            ..PlanChange::default()
        },
        must_be_new: false,
        must_exist: false,
    }
}

fn subscribe(name: &str, plan: Option<&str>, follow: bool) -> Command {
    Command::Subscribe {
        domain: domain(name),
        plan: plan.map(str::to_owned),
        extra_steps: None,
        follow,
    }
}

fn pass(state: &mut TestState, ms: u64) {
    state.now = Timestamp(state.now.0 + ms);
}

/// a.example has 30 days from its plan, a message of six days and a new one.
fn outage() -> TestState {
    let mut state = TestState::at_level(level::NEWEST);
    state.enter(plan("long", 30 * DAY));
    state.enter(plan("cheap", 5 * DAY));
    state.add("a.example");
    state.enter(subscribe("a.example", Some("long"), false));
    state.accept("a.example");
    pass(&mut state, 6 * DAY);
    state.accept("a.example");
    state
}

fn of_a(state: &TestState, commands: &[Command]) -> Option<Shortened> {
    let scope = Scope::Domain(domain("a.example"));
    Shortened::by(&state.kv, &scope, commands, state.now).unwrap()
}

fn running(state: &TestState) -> Option<Shortened> {
    Shortened::running(&state.kv, &domain("a.example"), state.now).unwrap()
}

/// What prepares the state, and a change from 30 days to 5.
fn shortenings() -> [(Option<Command>, Command); 5] {
    [
        (None, hold("a.example", 5 * DAY)),
        (None, subscribe("a.example", Some("cheap"), false)),
        (None, subscribe("a.example", Some(""), false)),
        (None, plan("long", 5 * DAY)),
        (
            Some(hold("a.example", 30 * DAY)),
            subscribe("a.example", Some("cheap"), true),
        ),
    ]
}

#[test]
fn every_interface_says_beforehand_what_the_ledger_then_does() {
    for (first, change) in shortenings() {
        let mut state = outage();
        if let Some(first) = first {
            state.enter(first);
        }
        let foreseen = of_a(&state, std::slice::from_ref(&change)).unwrap();
        assert_eq!(
            Vec::from_iter(foreseen.sentences().iter().map(Sentence::to_string)),
            [
                "A queue lifetime of 5 days instead of 30 days affects 2 queued messages.",
                "A one-day grace period keeps 1 message from expiring, until 2027-01-22 08:00 UTC at the latest."
            ]
        );
        assert_eq!(foreseen.refusal(), None);
        assert_eq!(running(&state), None);
        state.enter(change);
        let hosts = &mut query::Hosts::default();
        let counted =
            query::shortened(&state.kv, &domain("a.example"), hosts, state.now, 9).unwrap();
        assert_eq!((counted.messages, counted.in_grace), (2, 1));
        assert_eq!(running(&state), Some(foreseen));
    }
}

#[test]
fn a_grace_is_about_older_mail_until_it_is_undone_or_ended() {
    let mut state = outage();
    assert_eq!(of_a(&state, &[hold("a.example", 0)]), None);
    state.enter(hold("a.example", 60_000));
    pass(&mut state, 20 * HOUR);
    state.accept("a.example");
    let grace = running(&state).unwrap();
    assert_eq!((grace.messages, grace.in_grace, grace.ending), (2, 2, 0));
    assert_eq!(of_a(&state, &[hold("a.example", 30 * DAY)]), None);
    let domain = domain("a.example");
    let ended = of_a(&state, &[Command::EndGrace { domain }]).unwrap();
    assert_eq!(
        ended.sentences()[1].to_string(),
        "Without a grace period, it expires 2 messages within a day. The first expires at once."
    );
    pass(&mut state, 4 * HOUR);
    assert_eq!(running(&state), None);
}

#[test]
fn a_plan_counts_the_domains_that_have_its_lifetime_with_their_hosts() {
    let mut state = outage();
    for name in ["hosts.example", "own.example", "idle.example"] {
        state.add(name);
        state.enter(subscribe(name, Some("long"), false));
    }
    state.add("other.example");
    state.enter(hold("own.example", 30 * DAY));
    state.enter(Command::SetRoute {
        domain: domain("hosts.example"),
        route: Route {
            direct: true,
            ..Route::default()
        },
    });
    for name in [
        "pc1.hosts.example",
        "pc2.hosts.example",
        "own.example",
        "other.example",
    ] {
        state.accept(name);
    }
    let change = [plan("long", 60_000)];
    let by = |scope| {
        Shortened::by(&state.kv, &scope, &change, state.now)
            .unwrap()
            .unwrap()
    };
    assert_eq!(
        by(Scope::Plan("long".to_owned())).sentences()[0].to_string(),
        "A queue lifetime of 1 minute instead of 30 days affects 4 queued messages of 2 domains."
    );
    assert_eq!(by(Scope::Domain(domain("hosts.example"))).messages, 2);
}

#[test]
fn a_long_queue_is_counted_whole() {
    let mut state = outage();
    // More rows than one read returns.
    const MESSAGES: usize = 1_024;
    for _ in 0..MESSAGES {
        state.accept("a.example");
    }
    let found = of_a(&state, &[hold("a.example", HOUR)]).unwrap();
    assert_eq!(found.in_grace, MESSAGES as u64 + 2);
}

#[test]
fn a_host_that_becomes_a_domain_does_not_lose_its_mail_to_the_default_lifetime() {
    let mut state = outage();
    state.enter(Command::SetRoute {
        domain: domain("a.example"),
        route: Route {
            direct: true,
            ..Route::default()
        },
    });
    state.accept("pc.a.example");
    pass(&mut state, 6 * DAY);
    let add = [TestState::new_domain("pc.a.example")];
    let scope = Scope::Domain(domain("pc.a.example"));
    let found = Shortened::by(&state.kv, &scope, &add, state.now);
    let found = found.unwrap().unwrap();
    // The operation refuses a change for which the ledger gives no grace.
    assert_eq!(found.in_grace + found.ending, 1);
    assert_eq!(found.refusal().is_some(), found.in_grace == 0);
}
