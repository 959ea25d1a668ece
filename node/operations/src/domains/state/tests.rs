use std::sync::Arc;

use holdfast_fixtures::ledger::{Counting, TestState, domain};
use holdfast_ledger::{Command, Disposal, PolicyChange, Route, Verdict};

use super::*;

/// In a cluster whose one node takes mail.
pub(crate) fn state_of(ledger: &TestState, name: &str) -> DomainState {
    let live = Some(Arc::new(["n1.example".to_owned()].into()));
    state_with(
        ledger,
        name,
        &Service {
            live,
            ..Service::default()
        },
    )
}

fn state_with(ledger: &TestState, name: &str, service: &Service) -> DomainState {
    States::new(&ledger.kv, service, ledger.now)
        .of(&domain(name))
        .unwrap()
}

const NAME: &str = "example.org";
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

fn protected() -> TestState {
    let mut ledger = TestState::at_level(level::NEWEST);
    ledger.add(NAME);
    ledger.read_zone(NAME, Ok(""));
    ledger.observe(NAME, true);
    ledger
}

/// `yellow: down quota_high`
fn words(state: &DomainState) -> String {
    let words = state
        .problems
        .iter()
        .map(|it| format!(" {}", it.kind.word()));
    words.fold(format!("{}:", state.colour().word()), |all, word| {
        all + &word
    })
}

#[track_caller]
fn is(ledger: &TestState, expected: &str) {
    assert_eq!(words(&state_of(ledger, NAME)), expected);
}

#[test]
fn a_domain_is_green_only_while_its_zone_is_known_to_name_a_node() {
    let mut ledger = TestState::at_level(level::NEWEST);
    ledger.add(NAME);
    is(&ledger, "grey: unchecked");
    ledger.read_zone(NAME, Err("timeout"));
    is(&ledger, "grey: unchecked");
    ledger.read_zone(NAME, Ok("no MX record names a node"));
    is(&ledger, "red: unprotected");
    ledger.read_zone(NAME, Ok(""));
    is(&ledger, "green:");
    // One check that fails changes nothing. Days of them do.
    ledger.pass(DAY);
    ledger.read_zone(NAME, Err("timeout"));
    is(&ledger, "green:");
    ledger.pass(DAY * 3);
    is(&ledger, "grey: unchecked");
}

#[test]
fn no_domain_is_green_while_the_cluster_or_its_nodes_take_no_mail() {
    let ledger = protected();
    let live = |name: &str| Some(Arc::new([name.to_owned()].into()));
    for (obstacle, live, expected) in [
        (None, live("n1.example"), "green:"),
        (None, live("n2.example"), "red: unprotected"),
        (None, None, "grey: unchecked"),
        (
            Some(Obstacle::NoQuorum),
            live("n1.example"),
            "red: not_accepting",
        ),
        (
            Some(Obstacle::NoRoom),
            live("n1.example"),
            "red: not_accepting",
        ),
    ] {
        assert_eq!(
            words(&state_with(
                &ledger,
                NAME,
                &Service {
                    obstacle,
                    live,
                    disk_share: None
                }
            )),
            expected
        );
    }
}

#[test]
fn before_the_upgrade_is_finalized_no_zone_is_known() {
    let mut ledger = TestState::at_level(level::EVENTS - 1);
    ledger.add(NAME);
    let state = state_of(&ledger, NAME);
    assert!(
        state.problems[0]
            .kind
            .what(ledger.now)
            .contains("finalized"),
        "{state:?}"
    );
}

#[test]
fn an_outage_is_yellow_and_its_delivery_is_green_while_mail_moves() {
    let mut ledger = protected();
    ledger.observe(NAME, false);
    is(&ledger, "yellow: down");
    (0..3).for_each(|_| ledger.accept(NAME));
    ledger.pass(MINUTE * 600);
    is(&ledger, "yellow: down");
    ledger.observe(NAME, true);
    is(&ledger, "yellow: waiting");
    ledger.settle(NAME, Verdict::Delivered, "250 ok");
    is(&ledger, "green:");
    let progress = state_of(&ledger, NAME).progress.unwrap();
    assert_eq!((progress.delivered, progress.all), (1, 3));

    // The delivery stands still.
    ledger.pass(MINUTE);
    is(&ledger, "yellow: waiting");
    assert_eq!(state_of(&ledger, NAME).progress, None);
    ledger.pass(MINUTE * 15);
    is(&ledger, "red: stalled");
    ledger.settle(NAME, Verdict::Delivered, "250 ok");
    ledger.settle(NAME, Verdict::Delivered, "250 ok");
    is(&ledger, "green:");
}

#[test]
fn mail_on_its_way_is_no_problem_but_deferred_mail_is() {
    let mut ledger = protected();
    ledger.accept(NAME);
    is(&ledger, "green:");
    ledger.settle(NAME, Verdict::Deferred, "451 4.7.1 greylisted");
    is(&ledger, "yellow: waiting");
    ledger.settle(
        NAME,
        Verdict::Deferred,
        "530 5.7.0 Must issue a STARTTLS command first",
    );
    is(&ledger, "red: refuses_nodes");
}

#[test]
fn refusals_change_the_colour_only_if_the_primary_accepts_too_little() {
    let mut ledger = protected();
    ledger.accept(NAME);
    ledger.settle(NAME, Verdict::Refused, "550 5.1.1 no such user");
    is(&ledger, "yellow: refused");
    for _ in 0..2 {
        ledger.accept(NAME);
        ledger.settle(NAME, Verdict::Delivered, "250 ok");
    }
    is(&ledger, "green:");

    // What it accepted long ago does not make up for refusing everything now.
    for _ in 0..20 {
        ledger.accept(NAME);
        ledger.settle(NAME, Verdict::Delivered, "250 ok");
    }
    ledger.pass(MINUTE * 60);
    for refusals in 1..=REFUSED_IN_A_ROW {
        ledger.accept(NAME);
        ledger.settle(NAME, Verdict::Refused, "550 5.1.1 no such user");
        is(
            &ledger,
            if refusals < REFUSED_IN_A_ROW {
                "green:"
            } else {
                "yellow: refused"
            },
        );
    }
}

#[test]
fn a_server_that_cannot_be_asked_and_has_confirmed_no_recipient_turns_all_senders_away() {
    for (atrn, expected) in [
        (false, "red: recipients_unknown down"),
        (true, "red: recipients_unknown"),
    ] {
        let mut ledger = protected();
        ledger.set(
            NAME,
            PolicyChange {
                verify: Some(true),
                atrn: Some(atrn),
                ..PolicyChange::default()
            },
        );
        is(&ledger, "green:");
        ledger.observe(NAME, false);
        is(&ledger, expected);
    }
}

#[test]
fn the_mail_of_a_host_below_the_domain_counts_too() {
    let mut ledger = protected();
    let route = Route {
        direct: true,
        ..Route::default()
    };
    ledger.enter(Command::SetRoute {
        domain: domain(NAME),
        route,
    });
    ledger.set(
        NAME,
        PolicyChange {
            hold_ms: Some(86_400_000),
            ..PolicyChange::default()
        },
    );
    ledger.accept("pc.example.org");
    ledger.pass(MINUTE);
    is(&ledger, "yellow: waiting");
    ledger.pass(MINUTE * 23 * 60);
    is(&ledger, "red: expiring waiting");
}

#[test]
fn a_quota_is_a_problem_from_80_percent_on_and_if_no_usual_message_fits() {
    let mut ledger = protected();
    ledger.observe(NAME, false);
    ledger.set(
        NAME,
        PolicyChange {
            quota_messages: Some(5),
            ..PolicyChange::default()
        },
    );
    for expected in [
        "yellow: down",
        "yellow: down",
        "yellow: down",
        "yellow: down quota_high",
        "red: full down",
    ] {
        ledger.accept(NAME);
        is(&ledger, expected);
    }
    let mut ledger = protected();
    ledger.set(
        NAME,
        PolicyChange {
            quota_bytes: Some(500),
            ..PolicyChange::default()
        },
    );
    is(&ledger, "red: full");
}

#[test]
fn mail_that_needs_a_person_keeps_the_domain_from_being_green() {
    let mut ledger = protected();
    ledger.accept(NAME);
    let message = query::queued(&ledger.kv, &domain(NAME), None, 1).unwrap()[0].message;
    ledger.enter(Command::Dispose {
        domain: domain(NAME),
        how: Disposal::Hold,
        queued: false,
        messages: vec![message],
        by: "ann".to_owned(),
        states: Vec::new(),
    });
    is(&ledger, "yellow: on_hold");

    let mut ledger = protected();
    ledger.set(
        NAME,
        PolicyChange {
            hold_ms: Some(86_400_000),
            ..PolicyChange::default()
        },
    );
    ledger.observe(NAME, false);
    ledger.accept(NAME);
    ledger.pass(MINUTE * 23 * 60);
    is(&ledger, "red: expiring down");
}

#[test]
fn a_state_matches_its_colour_and_each_of_its_problems() {
    let mut ledger = protected();
    assert!(
        ["green", PROTECTED]
            .iter()
            .all(|word| state_of(&ledger, NAME).matches(word))
    );
    ledger.observe(NAME, false);
    ledger.read_zone(NAME, Ok("no MX record names a node"));
    let state = state_of(&ledger, NAME);
    let words = [
        "green",
        "yellow",
        "red",
        PROTECTED,
        "unprotected",
        "down",
        "full",
    ];
    let matching: Vec<&str> = words
        .into_iter()
        .filter(|word| state.matches(word))
        .collect();
    assert_eq!(matching, ["red", "unprotected", "down"]);
}

#[test]
fn customers_are_not_sent_to_a_command_line() {
    let mut ledger = protected();
    ledger.read_zone(NAME, Ok("no MX record names a node"));
    let kind = &state_of(&ledger, NAME).problems[0].kind;
    let fix = |audience| kind.fix(&domain(NAME), audience);
    assert_eq!(
        fix(Audience::Operator),
        "Add the lines of `holdfast domain dns example.org`."
    );
    assert_eq!(fix(Audience::Customer), "Add the records on the page DNS.");
}

#[test]
fn the_cost_of_a_state_does_not_grow_with_the_queue() {
    let rows_read = |messages| {
        let mut ledger = protected();
        (0..messages).for_each(|_| ledger.accept(NAME));
        let view = Counting::new(&ledger.kv);
        States::new(&view, &Service::default(), ledger.now)
            .of(&domain(NAME))
            .unwrap();
        view.rows.get()
    };
    assert_eq!(rows_read(4_000), rows_read(2_000));
}
