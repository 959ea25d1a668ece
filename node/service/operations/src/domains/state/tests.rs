use std::sync::Arc;

use holdfast_fixtures::ledger::{Counting, TestState, domain};
use holdfast_ledger::{
    AttemptResult, AttemptStatus, ClientInfo, Command, Disposal, PolicyChange, Primary, Reply,
    Route, ServerPlace, Zone, ZoneCheck, level,
};
use holdfast_mail::answer::names_unknown_mailbox;
use holdfast_mail::{
    Address, Authentication, BodyRef, Envelope, MessageId, NodeId, Proof, Recipient, ReversePath,
};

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
        .for_domain(&domain(name))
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
    ledger.observe(NAME, true);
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

fn record_zone(ledger: &mut TestState, zone: Zone) {
    ledger.pass(MINUTE);
    let checks = vec![ZoneCheck {
        domain: domain(NAME),
        zone: Ok(zone),
        members: 0,
    }];
    ledger.enter(Command::RecordZones { checks });
}

fn record_of(ledger: &TestState) -> query::DomainRecord {
    query::domain(&ledger.kv, &domain(NAME)).unwrap().unwrap()
}

#[test]
fn a_server_that_was_the_first_mx_counts_as_listed_only_while_it_is() {
    use {ServerListing as Listing, ServerPlace as Place};
    let mut ledger = protected();
    let record = record_of(&ledger);
    let zone = |place: Place| Zone {
        nodes: vec!["n1.example".to_owned()],
        first_primary: record.primary.host.clone(),
        server_place: place.into(),
        ..Zone::default()
    };
    for (place, listing, expected) in [
        (Place::BeforeNodes, Some(Listing::First), "green:"),
        // The last check was before the upgrade.
        (Place::Unspecified, None, "green:"),
        (
            Place::NotBeforeNodes,
            Some(Listing::BehindNodes),
            "yellow: dns_fault",
        ),
        (Place::Missing, Some(Listing::Missing), "yellow: dns_fault"),
    ] {
        record_zone(&mut ledger, zone(place));
        assert_eq!(Listing::read(&ledger.kv, &record), Ok(listing));
        is(&ledger, expected);
    }
    be_first_mx(&mut ledger);
    is(&ledger, "green:");
    let broken = Zone {
        host_fault: "the MX host old.example has no address".to_owned(),
        ..zone(Place::Missing)
    };
    record_zone(&mut ledger, broken);
    is(&ledger, "yellow: dns_fault");
}

#[test]
fn a_new_server_that_does_not_answer_has_no_outage_without_mail_whatever_the_dns_says_later() {
    let new = || {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add(NAME);
        ledger.observe(NAME, false);
        let fault = "no MX record names a node".to_owned();
        record_zone(
            &mut ledger,
            Zone {
                fault,
                ..Zone::default()
            },
        );
        ledger
    };
    let shown = |ledger: &TestState| {
        let record = record_of(ledger);
        let listed = outages::listed(&ledger.kv, &record).unwrap();
        (
            listed.len(),
            outages::awaits_server(&ledger.kv, &record).unwrap(),
        )
    };
    let mut ledger = new();
    assert_eq!(shown(&ledger), (0, true));
    ledger.observe(NAME, true);
    ledger.pass(DAY);
    ledger.read_zone(NAME, Ok(""));
    assert_eq!(shown(&ledger), (0, false));
    ledger.observe(NAME, false);
    assert_eq!(shown(&ledger), (1, false));

    let mut with_mail = new();
    with_mail.accept(NAME);
    assert_eq!(shown(&with_mail), (1, false));
    let mut protected_meanwhile = new();
    protected_meanwhile.read_zone(NAME, Ok(""));
    assert_eq!(shown(&protected_meanwhile), (0, false));

    for (mut ledger, listed) in [(with_mail, 1), (protected_meanwhile, 0)] {
        ledger.observe(NAME, true);
        for fault in ["", "no MX record names a node", ""] {
            ledger.pass(DAY);
            ledger.read_zone(NAME, Ok(fault));
            assert_eq!(shown(&ledger), (listed, false), "{fault}");
        }
    }
}

#[test]
fn a_node_that_is_cut_off_speaks_only_for_itself() {
    let service = |obstacle| Service {
        obstacle,
        live: Some(Arc::new(["n1.example".to_owned()].into())),
        ..Service::default()
    };
    let seen_from_n1 = |service: Service| {
        [("n1.example", true), ("n2.example", false)]
            .map(|(host, is_this_node)| HostService::judge(&service, host, is_this_node))
    };
    use HostService::{Closed, Open, Unknown};
    assert_eq!(seen_from_n1(service(None)), [Open, Closed]);
    assert_eq!(
        seen_from_n1(service(Some(Obstacle::NoRoom))),
        [Closed, Closed]
    );
    assert_eq!(
        seen_from_n1(service(Some(Obstacle::NoQuorum))),
        [Closed, Unknown]
    );
}

#[test]
fn a_new_domain_primary_or_route_is_not_green_before_the_primary_has_answered() {
    let mut ledger = TestState::at_level(level::NEWEST);
    ledger.add(NAME);
    ledger.read_zone(NAME, Ok(""));
    is(&ledger, "grey: unchecked");
    let new_primary = Command::SetDomain {
        domain: domain(NAME),
        primary: Primary {
            host: "new.example.org".to_owned(),
            port: 25,
        },
        must_be_new: false,
        must_exist: true,
    };
    let new_route = Command::SetRoute {
        domain: domain(NAME),
        route: Route {
            private: true,
            ..Route::default()
        },
    };
    for change in [new_primary, new_route] {
        ledger.observe(NAME, true);
        is(&ledger, "green:");
        ledger.enter(change);
        is(&ledger, "grey: unchecked");
    }
    ledger.observe(NAME, false);
    is(&ledger, "yellow: down");
}

#[test]
fn a_domain_that_fetches_its_mail_is_green_without_a_check_of_its_primary() {
    let mut ledger = TestState::at_level(level::NEWEST);
    ledger.add(NAME);
    ledger.read_zone(NAME, Ok(""));
    let fetches = PolicyChange {
        atrn: Some(true),
        ..PolicyChange::default()
    };
    ledger.set(NAME, fetches);
    is(&ledger, "green:");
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
            Some(Obstacle::NoQuorum),
            live("n2.example"),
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
                    ..Service::default()
                }
            )),
            expected
        );
    }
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
    ledger.settle(NAME, AttemptStatus::Delivered, "250 ok");
    is(&ledger, "green:");
    let progress = state_of(&ledger, NAME).progress.unwrap();
    assert_eq!((progress.delivered, progress.all), (1, 3));

    // The delivery stands still.
    ledger.pass(MINUTE);
    is(&ledger, "yellow: waiting");
    assert_eq!(state_of(&ledger, NAME).progress, None);
    ledger.pass(MINUTE * 15);
    is(&ledger, "red: stalled");
    ledger.settle(NAME, AttemptStatus::Delivered, "250 ok");
    ledger.settle(NAME, AttemptStatus::Delivered, "250 ok");
    is(&ledger, "green:");
}

#[test]
fn deferred_mail_is_a_problem_only_if_it_is_real_and_greylisting_is_over() {
    let mut ledger = protected();
    ledger.accept(NAME);
    is(&ledger, "green:");
    ledger.settle(NAME, AttemptStatus::Deferred, "451 4.7.1 greylisted");
    ledger.pass(MINUTE * 14);
    is(&ledger, "green:");
    be_first_mx(&mut ledger);
    is(&ledger, "green:");
    ledger.pass(MINUTE);
    is(&ledger, "yellow: waiting");
    ledger.settle(
        NAME,
        AttemptStatus::Deferred,
        "530 5.7.0 Must issue a STARTTLS command first",
    );
    is(&ledger, "red: refuses_nodes");
}

fn be_first_mx(ledger: &mut TestState) {
    let change = PolicyChange {
        first_mx: Some(true),
        ..PolicyChange::default()
    };
    ledger.set(NAME, change);
}

#[test]
fn refusals_change_the_colour_only_where_real_mail_flows() {
    let mut ledger = protected();
    let refuse = |ledger: &mut TestState, number| {
        answer(
            ledger,
            &format!("!firm{number}"),
            "joe",
            "550 5.1.1 no such user",
        )
    };
    (0..20).for_each(|number| refuse(&mut ledger, number));
    is(&ledger, "green:");
    be_first_mx(&mut ledger);
    for number in 0..5 {
        is(&ledger, "green:");
        refuse(&mut ledger, number);
    }
    is(&ledger, "yellow: refused");
}

#[test]
fn an_answer_about_a_spammer_does_not_speak_for_the_domain() {
    const NO_PTR: &str = "450 4.7.25 Client host rejected: cannot find your hostname";
    for (client_info, expected) in [
        (ClientInfo::Auto, "red: refuses_nodes"),
        (ClientInfo::Xclient, "green:"),
    ] {
        let mut ledger = protected();
        let route = Route {
            client_info,
            ..Route::default()
        };
        ledger.enter(Command::SetRoute {
            domain: domain(NAME),
            route,
        });
        ledger.observe(NAME, true);
        let envelope = Envelope {
            client: "192.0.2.66".to_owned(),
            ..holdfast_fixtures::ledger::envelope(
                MessageId::new(ledger.now, 1),
                &format!("ann@{NAME}"),
            )
        };
        ledger.enter(Command::Accept { envelope });
        ledger.settle(NAME, AttemptStatus::Deferred, NO_PTR);
        ledger.pass(MINUTE * 60);
        is(&ledger, expected);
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
    ledger.observe(NAME, true);
    ledger.set(
        NAME,
        PolicyChange {
            lifetime_ms: Some(86_400_000),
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
}

#[test]
fn a_domain_whose_quota_is_smaller_than_ordinary_mail_is_not_green() {
    let mut ledger = protected();
    for (bytes, expected) in [
        (500, "red: full"),
        (10_240, "yellow: quota_small"),
        (999_999, "yellow: quota_small"),
        (1_000_000, "green:"),
        (0, "green:"),
    ] {
        let quota = PolicyChange {
            quota_bytes: Some(bytes),
            ..PolicyChange::default()
        };
        ledger.set(NAME, quota);
        is(&ledger, expected);
    }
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
            lifetime_ms: Some(86_400_000),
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
    assert_eq!(
        fix(Audience::Customer),
        "Add the records from the DNS page."
    );
}

#[test]
fn the_cost_of_a_state_does_not_grow_with_the_queue() {
    let rows_read = |messages| {
        let mut ledger = protected();
        (0..messages).for_each(|_| ledger.accept(NAME));
        let view = Counting::new(&ledger.kv);
        States::new(&view, &Service::default(), ledger.now)
            .for_domain(&domain(NAME))
            .unwrap();
        view.rows.get()
    };
    assert_eq!(rows_read(4_000), rows_read(2_000));
}

/// A new message comes, and the primary gives this answer to it. A sender with `!` is authenticated.
pub(crate) fn answer(ledger: &mut TestState, from: &str, to: &str, reply: &str) {
    ledger.pass(Duration::from_secs(1));
    let message = MessageId::new(ledger.now, 1);
    let address = |text: String| Address::parse(&text, false).unwrap();
    let body = BodyRef {
        id: message,
        len: 1,
        digest: [0; 32],
    };
    let mut envelope = Envelope::new(body, vec![Recipient::new(address(format!("{to}@{NAME}")))]);
    envelope.reverse_path = ReversePath::Mailbox(address(format!(
        "info@{}.example",
        from.trim_start_matches('!')
    )));
    envelope.authentication = Some(Authentication {
        proof: if from.starts_with('!') {
            Proof::Authenticated
        } else {
            Proof::Unknown
        },
        results: "n1.example; spf=checked".to_owned(),
        spam_status: None,
        relies_on_spf: false,
    });
    ledger.enter(Command::Accept { envelope });
    let node = NodeId(1);
    let acquire = Command::AcquireLease {
        domain: domain(NAME),
        node,
        ttl_ms: 10_000,
    };
    let Reply::Lease { epoch, .. } = ledger.enter(acquire) else {
        panic!("there is one node");
    };
    let verdict = if reply.starts_with('2') {
        AttemptStatus::Delivered
    } else if names_unknown_mailbox(reply) {
        AttemptStatus::RefusedForAll
    } else {
        AttemptStatus::Deferred
    };
    let outcomes = vec![AttemptResult {
        message,
        recipient: 0,
        verdict,
        reply: reply.to_owned(),
        is_by_filter: false,
        is_client_named: false,
    }];
    ledger.enter(Command::Settle {
        domain: domain(NAME),
        node,
        epoch,
        outcomes,
    });
}

const NO_DOMAIN: &str = "450 4.1.8 Sender address rejected: Domain not found";
const NO_USER: &str = "450 4.1.1 User unknown";
const NO_REASON: &str = "451 4.3.0 Heute nicht";

#[test]
fn answers_about_single_messages_raise_no_alarm_not_even_before_the_expiry() {
    for (reply, sender, messages) in [
        (NO_DOMAIN, "spam", 1_100),
        (NO_USER, "!spam", 200),
        ("451 Could not verify the sender", "spam", 200),
        ("452 4.2.2 Over quota", "!spam", 200),
        ("450 4.7.1 SPF: temporary error", "!spam", 1),
        ("550 5.7.1 rejected by DMARC policy", "spam", 200),
        (NO_REASON, "spam", 200),
        (NO_REASON, "!spam", 2),
    ] {
        let mut ledger = protected();
        for number in 0..messages {
            answer(
                &mut ledger,
                &format!("{sender}{number}"),
                &format!("u{number}"),
                reply,
            );
        }
        ledger.pass(DAY * 4 + MINUTE);
        ledger.read_zone(NAME, Ok(""));
        let state = state_of(&ledger, NAME);
        assert_eq!(
            (&*words(&state), state.oldest_at_risk),
            ("green:", None),
            "{reply}"
        );
    }
}

#[test]
fn a_server_that_takes_the_mail_behind_the_deferred_is_not_stalled_whatever_its_words() {
    let mut ledger = protected();
    (0..20).for_each(|number| answer(&mut ledger, &format!("!spam{number}"), "joe", NO_REASON));
    ledger.pass(MINUTE * 20);
    is(&ledger, "red: stalled");
    answer(&mut ledger, "vera", "joe", "250 ok");
    ledger.pass(MINUTE * 20);
    is(&ledger, "green:");
}

#[test]
fn a_server_that_defers_everything_is_noticed_behind_spam_whatever_its_words() {
    let people = ["ann", "bob", "eve"];
    for (reply, messages, is_first_mx) in [
        ("452 4.3.1 No space", 1, false),
        (NO_REASON, 3, false),
        (NO_DOMAIN, 3, false),
        ("450 4.2.0 Greylisted", 3, false),
        (NO_USER, 3, true),
        ("452 4.2.2 Over quota", 3, true),
    ] {
        let mut ledger = protected();
        if is_first_mx {
            be_first_mx(&mut ledger);
        }
        (0..200).for_each(|_| answer(&mut ledger, "spam", "ann", NO_DOMAIN));
        for name in &people[..messages] {
            answer(&mut ledger, &format!("!{name}"), name, reply);
        }
        ledger.pass(MINUTE * 20);
        assert_eq!(words(&state_of(&ledger, NAME)), "red: stalled", "{reply}");
    }
}
