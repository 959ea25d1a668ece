use holdfast_ledger::members::drill::DrillVerdict;
use holdfast_ledger::{Grace, query};
use holdfast_operations::domains::state::backlog::Expiring;
use holdfast_operations::domains::state::{Kind, Problem};

use super::*;
use crate::faults::cluster::STALLED;
use crate::faults::node::{
    BEHIND, CERTIFICATE_LATE, CLOCK_WRONG, DISK_FILLING, DISK_FULL, DRAINED, NodeFault, SILENT,
};

impl ClusterState {
    fn with(mut self, fault: &'static ClusterFault) -> Self {
        self.faults
            .push((fault, (fault.text)(&report::StatusReply::default())));
        self
    }

    fn with_node(mut self, name: &str, faults: &[&'static NodeFault]) -> Self {
        let status = report::NodeStatus {
            name: name.into(),
            error: "no answer within 2 s".into(),
            ..Default::default()
        };
        let faults = faults.iter().map(|it| (*it, it.text(&status, &[])));
        self.nodes.get_mut(name).unwrap().faults = faults.collect();
        self
    }
}

fn state() -> ClusterState {
    let node = || Node {
        is_voter: true,
        version: "0.1.0".into(),
        ..Node::default()
    };
    let names = ["n1", "n2", "n3"].map(str::to_owned);
    ClusterState {
        at: Timestamp(1000),
        leader: "n1".into(),
        term: 1,
        level: 1,
        nodes: names.into_iter().map(|name| (name, node())).collect(),
        published: "nodes.ours.example".into(),
        domains: BTreeMap::from([("example.org".to_owned(), Domain::default())]),
        ..ClusterState::default()
    }
}

fn example(state: &mut ClusterState) -> &mut Domain {
    state.domains.get_mut("example.org").unwrap()
}

fn kinds(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let events = differences(before, after);
    events.into_iter().map(|event| event.kind).collect()
}

#[test]
fn what_stays_as_it_is_is_not_told() {
    let mut later = state();
    later.at = Timestamp(2000);
    assert!(kinds(&state(), &later).is_empty());
    assert!(kinds(&later.healthy_baseline(), &later).is_empty());
}

#[test]
fn a_node_that_dies_and_comes_back_is_reported_once_each_way() {
    let mut down = state().with(&NO_SPARE).with_node("n1", &[&SILENT]);
    // Its version is not known either.
    down.nodes.get_mut("n1").unwrap().version = String::new();
    (down.leader, down.term) = ("n2".into(), 2);
    let events = differences(&state(), &down);
    let said: Vec<(&str, &str, &str)> = events
        .iter()
        .map(|event| (&*event.kind, &*event.text, &*event.alert))
        .collect();
    assert_eq!(
        said,
        [
            ("leader", "n2 leads (term 2)", ""),
            (
                "no_tolerance",
                down.text_of(&NO_SPARE).unwrap(),
                "HoldfastNoFailureTolerance"
            ),
            (
                "node_unreachable",
                "n1 does not answer: no answer within 2 s",
                "HoldfastNodeDown"
            ),
        ]
    );
    let mut back = state();
    (back.leader, back.term) = ("n2".into(), 2);
    assert_eq!(kinds(&down, &back), ["tolerance", "node_reachable"]);
    // The first pass reports what is not well.
    assert_eq!(
        kinds(&down.healthy_baseline(), &down),
        ["no_tolerance", "node_unreachable"]
    );
}

#[test]
fn a_disk_that_fills_and_a_clock_that_is_wrong_are_reported_with_their_pages() {
    let bad = state().with_node("n2", &[&DISK_FULL, &DISK_FILLING, &CLOCK_WRONG]);
    let events = differences(&state(), &bad);
    let alerts: Vec<&str> = events.iter().map(|event| event.alert.as_str()).collect();
    assert_eq!(
        alerts,
        [
            "HoldfastDiskFull",
            "HoldfastDiskFilling",
            "HoldfastClockWrong"
        ]
    );
    assert!(events.iter().all(|event| event.node == "n2" && !event.good));
    assert_eq!(
        kinds(&bad, &state()),
        ["accepts", "disk_free", "clock_right"]
    );
}

#[test]
fn a_domains_outage_is_reported_from_its_beginning_to_its_end() {
    let mut down = state();
    let domain = example(&mut down);
    let why = "connection refused".into();
    domain.problems.push(problem(
        400,
        Kind::Down {
            how: holdfast_mail::Unreached::Refused,
            why,
        },
    ));
    let events = differences(&state(), &down);
    assert_eq!(events[0].at_ms, 400, "when the cluster found it so");
    assert_eq!(events[0].domain, "example.org");
    let mut queued = down.clone();
    let domain = example(&mut queued);
    (domain.queued, domain.messages) = (Some(Timestamp(500)), 3);
    domain
        .problems
        .push(problem(0, Kind::Full { for_good: false }));
    assert_eq!(kinds(&down, &queued), ["mail_held", "quota_full"]);
    let mut long = queued.clone();
    example(&mut long).is_queued_long = true;
    let alerts = |before: &ClusterState| -> Vec<(String, String)> {
        let events = differences(before, &long).into_iter();
        let queued = events.filter(|event| event.kind.starts_with("mail_held"));
        queued.map(|event| (event.kind, event.alert)).collect()
    };
    let with = |kind: &str| vec![(kind.to_owned(), "HoldfastMailHeldLong".to_owned())];
    assert_eq!(alerts(&queued), with("mail_held_long"));
    assert_eq!(alerts(&long.healthy_baseline()), with("mail_held"));
    assert!(alerts(&long).is_empty());
    let mut refused = state();
    example(&mut refused)
        .problems
        .push(problem(0, Kind::Refused { is_retried: false }));
    assert_eq!(
        kinds(&queued, &refused),
        ["primary_up", "mail_drained", "quota_free", "mail_refused"]
    );
    assert_eq!(kinds(&refused, &state()), ["mail_refused_no_more"]);
}

#[test]
fn a_primary_that_does_not_learn_the_clients_of_its_mail_is_reported_once_each_way() {
    let mut unknown = state();
    let domain = example(&mut unknown);
    domain.client_unknown = Some("it does not offer XCLIENT".into());
    let events = differences(&state(), &unknown);
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(events[0].kind, "client_unknown");
    assert!(events[0].text.contains("it does not offer XCLIENT") && !events[0].good);
    assert_eq!(kinds(&unknown, &state()), ["client_known"]);
}

#[test]
fn mail_that_bounces_is_reported_before_and_after_and_never_as_delivered() {
    let mut waits = state();
    let domain = example(&mut waits);
    (domain.queued, domain.messages) = (Some(Timestamp(500)), 2);
    let mut soon = waits.clone();
    example(&mut soon).problems.push(expiring(2, 0));
    let events = differences(&waits, &soon);
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(events[0].alert, "HoldfastMailGivenBackSoon");
    assert!(events[0].text.ends_with("--lifetime 35d`"), "{events:?}");
    let text = "2 messages of example.org queued: the first expires in 1h unless";
    assert!(
        events[0].text.starts_with(text) && !events[0].good,
        "{events:?}"
    );
    let mut over = state();
    example(&mut over).bounced = 2;
    let events = differences(&soon, &over);
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(
        events[0].text,
        "2 messages of example.org bounced: the queue lifetime expired"
    );
    assert!(!events[0].good);
    // The first pass reports it too.
    assert_eq!(kinds(&over.healthy_baseline(), &over), ["mail_given_back"]);
}

fn with_domain(domain: Domain) -> ClusterState {
    ClusterState {
        domains: BTreeMap::from([("example.org".to_owned(), domain)]),
        ..state()
    }
}

fn problem(since: u64, kind: Kind) -> Problem {
    let since = Some(Timestamp(since));
    Problem { since, kind }
}

fn expiring(messages: u64, unnotified: u64) -> Problem {
    let soon = Expiring {
        messages,
        unnotified,
        first: Timestamp(1000 + 3_600_000),
        age: Duration::from_secs(30 * 86_400),
    };
    problem(0, Kind::Expiring(soon))
}

fn waiting() -> Domain {
    Domain {
        queued: Some(Timestamp(500)),
        messages: 3,
        ..Domain::default()
    }
}

#[test]
fn the_warning_before_mail_expires_says_for_how_many_no_sender_is_notified() {
    let soon = with_domain(Domain {
        problems: vec![expiring(1_000, 2)],
        ..waiting()
    });
    let text = &differences(&with_domain(waiting()), &soon)[0].text;
    assert!(text.starts_with("1,000 messages or more of"), "{text}");
    assert!(text.contains("for 2 of them, no sender is notified"));
}

#[test]
fn an_empty_queue_is_no_good_news_if_mail_ended_without_delivery() {
    let waits = with_domain(waiting());
    let after = |before: &ClusterState, domain, seen| {
        let mut state = with_domain(domain);
        state.count_undelivered(before, &ByDomain::from([("example.org".to_owned(), seen)]));
        state
    };
    let delivered = after(&waits, Domain::default(), 0);
    assert_eq!(kinds(&waits, &delivered), ["mail_drained"]);
    // The list of finished mail is as long as before, so only the effects tell it.
    let dropped = after(&waits, Domain::default(), 3);
    let events = differences(&waits, &dropped);
    assert_eq!((events.len(), &events[0].kind[..]), (1, "mail_undelivered"));
    assert!(!events[0].good && events[0].text.contains("3 messages finished undelivered"));
    // The effect was missed, and the rest of the mail is delivered some passes later.
    let listed = |domain| Domain {
        listed_undelivered: 1,
        ..domain
    };
    let partly = after(&waits, listed(waiting()), 0);
    let empty = after(&partly, listed(Domain::default()), 0);
    assert_eq!(kinds(&partly, &empty), ["mail_undelivered"]);
    // The next outage has its own result.
    let again = after(&empty, listed(waiting()), 0);
    let over = after(&again, listed(Domain::default()), 0);
    assert_eq!(kinds(&again, &over), ["mail_drained"]);
}

#[test]
fn mail_that_expired_without_a_notification_is_a_problem_until_a_person_has_seen_all_of_it() {
    let with = |messages| ClusterState {
        missed: ByDomain::from([("external.example".to_owned(), messages)]),
        ..state()
    };
    let events = differences(&with(2).healthy_baseline(), &with(2));
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(events[0].alert, "HoldfastMailMissed");
    assert_eq!(events[0].domain, "external.example");
    assert!(!events[0].good && events[0].text.starts_with("2 messages of"));
    assert_eq!(kinds(&with(2), &with(3)), ["mail_missed"]);
    assert!(kinds(&with(3), &with(3)).is_empty() && kinds(&with(3), &with(1)).is_empty());
    assert_eq!(kinds(&with(1), &state()), ["mail_missed_no_more"]);
}

#[test]
fn each_mistaken_change_is_reported_with_how_to_undo_and_to_confirm_it() {
    let mistaken = |at| {
        let shorter = Kind::Shortened {
            grace: Grace {
                since: Timestamp(at),
                lifetime: Some(Duration::from_secs(30 * 86_400)),
            },
            lifetime: Duration::from_secs(60),
            mail: query::Shortened {
                messages: 5,
                in_grace: 4,
            },
        };
        let loss = Kind::LostRecipients { names: 1_999 };
        with_domain(Domain {
            problems: vec![problem(at, loss), problem(at, shorter)],
            ..Domain::default()
        })
    };
    let first = mistaken(1000);
    let events = differences(&first.healthy_baseline(), &first);
    let says = [
        &[
            "to 1m",
            "5 messages",
            "4 of them will expire in 1d",
            "--lifetime 30d",
            "--expire-now",
        ][..],
        &["1999 lost names", "--lost", "--confirm-removal"],
    ];
    assert_eq!(events.len(), 2, "{events:?}");
    for (event, parts) in events.iter().zip(says) {
        assert!(!event.good && !event.alert.is_empty(), "{event:?}");
        assert!(parts.iter().all(|it| event.text.contains(it)), "{event:?}");
    }
    let both = ["lifetime_shortened", "recipients_lost"];
    assert_eq!(kinds(&first, &mistaken(2000)), both);
    let over = ["lifetime_grace_over", "recipients_lost_no_more"];
    assert_eq!(kinds(&first, &state()), over);
}

#[test]
fn lost_copies_are_reported_from_the_first_one_to_the_damaged_message() {
    let with = |fewest, unreadable: &[&str], damaged: &[&str]| ClusterState {
        faults: Vec::from_iter(unreadable.first().map(|_| (&STALLED, String::new()))),
        copies: Copies {
            fetching: Vec::new(),
            fewest,
            unreadable: unreadable.iter().map(|id| (*id).to_owned()).collect(),
            damaged: damaged.iter().map(|id| (*id).to_owned()).collect(),
        },
        ..state()
    };
    let mut before = state();
    for (after, expected) in [
        (with(Some(2), &[], &[]), "copies_missing"),
        (with(Some(2), &[], &[]), ""),
        (
            with(Some(0), &["A"], &[]),
            "stalled copies_missing message_unreadable",
        ),
        (with(Some(1), &[], &["A"]), "commits message_damaged"),
        (state(), "copies_complete no_message_damaged"),
    ] {
        assert_eq!(kinds(&before, &after).join(" "), expected);
        before = after;
    }
}

#[test]
fn mail_on_hold_is_not_forgotten() {
    let held = with_domain(Domain {
        problems: vec![problem(0, Kind::OnHold)],
        ..Domain::default()
    });
    assert_eq!(kinds(&held.healthy_baseline(), &held), ["mail_on_hold"]);
    assert_eq!(kinds(&held, &state()), ["mail_on_hold_no_more"]);
}

/// The node that bounced the mail does not answer for a moment.
#[test]
fn mail_that_bounced_is_reported_once() {
    let mut first = state();
    let domain = example(&mut first);
    (domain.bounced, domain.client_unknown) = (5, Some("it does not offer XCLIENT".into()));
    let mut silent = state().with_node("n2", &[&SILENT]);
    silent.keep_reports_of_silent_nodes(&first);
    assert_eq!(kinds(&first, &silent), ["node_unreachable"]);
    assert_eq!(kinds(&silent, &first), ["node_reachable"]);
    // The node was restarted, and counts from zero.
    let mut restarted = state();
    restarted.keep_reports_of_silent_nodes(&silent);
    assert_eq!(restarted.domains["example.org"].bounced, 0);

    // A bounce long after the earlier ones is counted alone.
    let domain = example(&mut first);
    domain.has_bounced_long_ago = true;
    let all_well = first.healthy_baseline();
    assert_eq!(kinds(&all_well, &first), ["client_unknown"]);
    let mut later = first.clone();
    example(&mut later).bounced = 6;
    let events = differences(&first, &later);
    assert!(events[0].text.starts_with("1 message of"), "{events:?}");
}

#[test]
fn a_node_that_a_server_refuses_is_named_with_that_server() {
    let well = report::NodeStatus {
        role: "voter".into(),
        version: "0.1.0".into(),
        reachable: true,
        current: true,
        ..report::NodeStatus::default()
    };
    let mut nodes = [well.clone(), well];
    nodes[1].name = "n2".into();
    nodes[1].blocked.push(report::BlockedAt {
        destination: "example.org".into(),
        why: "554 listed".into(),
        is_refused: true,
        since_ms: 1,
    });
    let mut listed = state();
    listed
        .nodes
        .insert("n2".into(), Node::from_status(&nodes[1], &nodes));
    let events = differences(&listed.healthy_baseline(), &listed);
    let [event] = &events[..] else {
        panic!("{events:?}");
    };
    assert_eq!((&*event.node, &*event.alert), ("n2", "HoldfastNodeBlocked"));
    let says = "n2 is refused by example.org (554 listed); the other nodes try meanwhile. To do: ";
    assert!(event.text.starts_with(says), "{event:?}");
    assert_eq!(kinds(&listed, &state()), ["node_unblocked"]);
}

#[test]
fn maintenance_is_reported_when_it_begins_and_when_it_is_over() {
    let other = state().with_node("n3", &[&DRAINED, &BEHIND, &CERTIFICATE_LATE]);
    let events = differences(&state(), &other);
    let alerts: Vec<&str> = events.iter().map(|event| event.alert.as_str()).collect();
    assert_eq!(
        alerts,
        [
            "HoldfastDrained",
            "HoldfastApplyLag",
            "HoldfastCertificateNotRenewed"
        ]
    );
    assert!(events.iter().all(|event| event.node == "n3" && !event.good));
    assert_eq!(
        kinds(&other, &state()),
        ["node_undrained", "node_level", "certificate_renewed"]
    );
    // It was stopped after it was drained, and is still known to be drained.
    let mut stopped = state().with_node("n3", &[&SILENT, &DRAINED]);
    assert_eq!(
        kinds(&stopped.healthy_baseline(), &stopped),
        ["node_unreachable", "node_drained"]
    );
    // Its other faults end only when it is seen without them.
    stopped.keep_reports_of_silent_nodes(&other);
    assert_eq!(kinds(&other, &stopped), ["node_unreachable"]);
    assert_eq!(kinds(&stopped, &state()).len(), 4);

    let at = |level, next_level| ClusterState {
        level,
        next_level,
        ..state()
    };
    let (old, ready, done) = (at(2, None), at(2, Some(3)), at(3, None));
    assert_eq!(kinds(&old, &ready), ["level_to_finalize"]);
    assert_eq!(kinds(&ready, &done), ["level"]);

    let with = |authority| ClusterState {
        authority,
        ..state()
    };
    let (begun, moved) = (with(CaRotation::InProgress), with(CaRotation::AwaitsFinish));
    assert_eq!(kinds(&state(), &begun), ["authority_rotates"]);
    assert_eq!(kinds(&begun, &moved), ["authority_may_go"]);
    assert_eq!(kinds(&moved, &state()), ["authority_rotated"]);
}

#[test]
fn a_drill_is_reported_when_it_begins_and_with_its_result() {
    let with = |verdict: Option<DrillVerdict>| {
        let drill = Drill {
            kind: "node-loss".into(),
            at: Timestamp(700),
            what: "node-loss of n2".into(),
            ended: verdict.map(|verdict| (verdict, "every test message arrived, once".into())),
            under_way: verdict.is_none(),
        };
        ClusterState {
            drills: BTreeMap::from([("01J".to_owned(), drill)]),
            ..state()
        }
    };
    let on = with(None);
    assert_eq!(kinds(&state(), &on), ["drill_begun"]);
    // The first pass reports it too, because other faults may be simulated.
    assert_eq!(kinds(&on.healthy_baseline(), &on), ["drill_begun"]);
    for (verdict, alert, good) in [
        (DrillVerdict::Passed, "", true),
        (DrillVerdict::Failed, "HoldfastDrillFailed", false),
        (DrillVerdict::Stopped, "", true),
    ] {
        let over = with(Some(verdict));
        let events = differences(&on, &over);
        assert_eq!(events.len(), 1, "{events:?}");
        assert_eq!(events[0].kind, "drill_ended");
        assert_eq!((events[0].alert.as_str(), events[0].good), (alert, good));
        assert!(kinds(&over, &over).is_empty());
        // The first pass reports a failed drill until one of its kind passes.
        let events = differences(&over.healthy_baseline(), &over);
        let events: Vec<_> = events
            .iter()
            .map(|it| (it.kind.as_str(), it.at_ms))
            .collect();
        if good {
            assert!(events.is_empty())
        } else {
            assert_eq!(events, [("drill_ended", 700)])
        }
    }
    let mut again = with(Some(DrillVerdict::Failed));
    let after = |verdict| with(Some(verdict)).drills["01J"].clone();
    let stopped = after(DrillVerdict::Stopped);
    again.drills.insert("01K".into(), stopped);
    assert_eq!(kinds(&again.healthy_baseline(), &again), ["drill_ended"]);
    let passed = after(DrillVerdict::Passed);
    again.drills.insert("01L".into(), passed);
    assert!(kinds(&again.healthy_baseline(), &again).is_empty());
}

#[test]
fn nodes_and_domains_that_come_and_go_are_told() {
    let mut other = state();
    let node = other.nodes.remove("n3").unwrap();
    other.nodes.insert(
        "n4".into(),
        Node {
            is_voter: false,
            ..node
        },
    );
    other.domains.clear();
    other
        .domains
        .insert("example.net".into(), Domain::default());
    assert_eq!(
        kinds(&state(), &other),
        ["node_joined", "node_left", "domain_added", "domain_removed"]
    );
    let mut voter = other.clone().with(&NO_QUORUM).with(&NO_SPARE);
    voter.nodes.get_mut("n4").unwrap().is_voter = true;
    assert_eq!(kinds(&other, &voter), ["quorum_lost", "node_voter"]);
    assert_eq!(
        kinds(
            &voter,
            &ClusterState {
                faults: voter.faults[1..].to_vec(),
                ..voter.clone()
            }
        ),
        ["quorum"]
    );
}

#[test]
fn customers_whose_servers_know_the_nodes_by_address_are_named_when_a_node_comes_or_goes() {
    let with = |hosts: &[&str], has_allowlist| {
        let mut state = state();
        state.nodes = hosts
            .iter()
            .map(|host| {
                let node = Node {
                    smtp_name: (*host).to_owned(),
                    ..Node::default()
                };
                ((*host).to_owned(), node)
            })
            .collect();
        example(&mut state).has_allowlist = has_allowlist;
        state
    };
    let two = ["mx1.ours.example", "mx2.ours.example"];
    let before = with(&two, true);
    let after = with(&[two[0], "mx3.ours.example"], true);
    assert_eq!(
        kinds(&before, &after),
        [
            "node_joined",
            "node_left",
            "node_addresses",
            "node_addresses"
        ]
    );
    let events = differences(&before, &after);
    let events = events.iter().filter(|event| event.kind == "node_addresses");
    for (event, host) in events.zip(["mx3.ours.example", "mx2.ours.example"]) {
        for word in [host, "nodes.ours.example", "example.org"] {
            assert!(event.text.contains(word), "{word}: {event:?}");
        }
        assert!(!event.good);
    }
    let unaware = with(&two[..1], false);
    assert_eq!(kinds(&with(&two, false), &unaware), ["node_left"]);
}

#[test]
fn damaged_mail_that_delays_a_cancellation_raises_an_alert_until_the_domain_is_retired() {
    let name = holdfast_mail::Domain::parse("example.org").unwrap();
    let (mut delayed, mut retired) = (state(), state());
    delayed.cancellations.delayed.insert(name.clone());
    retired.cancellations.retired.insert(name);
    let first = differences(&delayed.healthy_baseline(), &delayed).remove(0);
    assert_eq!(
        [first.kind, first.alert],
        ["cancellation_delayed", "HoldfastMailDamaged"]
    );
    assert_eq!(
        kinds(&delayed, &retired),
        ["cancellation_delayed_no_more", "domain_retired"]
    );
}

#[test]
fn an_event_has_the_colour_of_its_fault_or_of_the_domains_problem() {
    let mut bad = state().with(&STALLED).with_node("n1", &[&SILENT]);
    bad = bad.with_node("n2", &[&BEHIND]);
    example(&mut bad).problems = vec![problem(1, Kind::QuotaTiny), problem(1, Kind::OnHold)];
    bad.missed.insert("example.org".to_owned(), 1);
    let events = differences(&state(), &bad);
    let colours = BTreeMap::from_iter(events.iter().map(|it| (&*it.kind, &*it.colour)));
    let missed = Kind::WORDS.into_iter().find(|(word, _)| *word == "missed");
    let expected = [
        ("stalled", "red"),
        ("node_unreachable", "red"),
        ("node_behind", "yellow"),
        ("quota_tiny", "red"),
        ("mail_on_hold", "yellow"),
        ("mail_missed", missed.unwrap().1.word()),
    ];
    assert_eq!(colours, expected.into());
    let ends = differences(&bad, &state());
    assert!(ends.iter().all(|it| it.colour == "green"), "{ends:?}");
}
