use holdfast_cluster_proto::TraceReply;
use holdfast_context::history::about;
use holdfast_fixtures::ledger::TestState;
use holdfast_ledger::level;

use super::*;

fn seen(node: &str, found: Vec<TraceEvent>) -> NodeHistory {
    NodeHistory {
        node: node.to_owned(),
        reply: Ok(TraceReply {
            found,
            lost: 2,
            ..TraceReply::default()
        }),
    }
}

fn at(at_ms: u64, kind: &str) -> TraceEvent {
    TraceEvent {
        at_ms,
        ..about(kind, MessageId(7))
    }
}

#[test]
fn an_end_appears_once_although_several_nodes_have_it() {
    let fate = |at_ms, kind: &str, fate: &str, to: &[&str]| TraceEvent {
        fate: fate.to_owned(),
        to: to.iter().map(|to| (*to).to_owned()).collect(),
        ..at(at_ms, kind)
    };
    let bounced = fate(5, "expired", "bounced", &["a", "b"]);
    let answer = fate(8, "delivered", "", &["a"]);
    let mut timeline = Timeline::default();
    timeline.add(vec![
        seen("n1", vec![bounced.clone()]),
        seen("n2", vec![bounced, answer]),
    ]);
    // a and b were redelivered. The node that delivered to b does not answer, and no node has noted the end of c.
    timeline.ledger_fates = vec![
        fate(9, "delivered", "delivered", &["a", "b"]),
        fate(5, "expired", "bounced", &["c"]),
    ];
    let timeline = timeline.into_reply(Timestamp(10)).story;
    let words = |it: &report::Traced| format!("{}|{}|{}", it.node, it.kind, it.to.join(" "));
    assert_eq!(
        timeline.iter().map(words).collect::<Vec<_>>(),
        [
            "|expired|a b",
            "|expired|c",
            "n2|delivered|a",
            "|delivered|b"
        ]
    );
}

#[test]
fn a_story_is_in_the_order_of_time_says_nothing_twice_and_names_who_is_silent() {
    let silent = || NodeHistory {
        node: "n3".to_owned(),
        reply: Err("no answer in time".to_owned()),
    };
    let mut timeline = Timeline::default();
    timeline.add(vec![
        seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
        seen("n2", vec![at(4, "delivered")]),
        silent(),
    ]);
    assert_eq!(timeline.messages(), BTreeSet::from([MessageId(7)]));
    // The second search, by id, finds the same events.
    timeline.add(vec![
        seen("n1", vec![at(1, "accepted"), at(9, "completed")]),
        seen("n2", vec![]),
        silent(),
    ]);
    assert_eq!(timeline.outages_request(), None, "there is no recipient");
    timeline.seen[0].1.to = vec!["a@example.org".to_owned()];
    let outages = timeline.outages_request().unwrap();
    assert_eq!(outages.domains, ["example.org"]);
    assert_eq!((outages.since_ms, outages.until_ms), (1, 9));
    timeline.seen[0].1.to.clear();
    let by_hand = report::Traced {
        at_ms: 3,
        kind: "release".to_owned(),
        ..report::Traced::default()
    };
    timeline.actions = vec![by_hand];
    let reply = timeline.into_reply(Timestamp(10));
    let words: Vec<(u64, &str, &str)> = reply
        .story
        .iter()
        .map(|event| (event.at_ms, event.node.as_str(), event.kind.as_str()))
        .collect();
    assert_eq!(
        words,
        [
            (1, "n1", "accepted"),
            (3, "", "release"),
            (4, "n2", "delivered"),
            (9, "n1", "completed"),
        ]
    );
    assert_eq!(reply.silent.len(), 1);
    assert_eq!(reply.lost, 4, "once for each node");
}

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const DAY_MS: u64 = 24 * 3600 * 1000;

fn to(typed: &str, since_ms: u64) -> TraceSelection {
    let request = report::MailTraceRequest {
        to: typed.to_owned(),
        since_ms,
        ..report::MailTraceRequest::default()
    };
    TraceSelection::new(&request, NOW).unwrap()
}

#[test]
fn a_domain_has_its_hosts_but_no_other_customer_also_at_a_node_that_searches_for_a_part() {
    let mut state = TestState::at_level(level::NEWEST);
    for name in ["acme.test", "shop.acme.test", "acme.test.example"] {
        state.add(name);
    }
    let all = [
        "joe@acme.test",
        "mojoe@acme.test",
        "prof@pc.acme.test",
        "ann@shop.acme.test",
        "boss@acme.test.example",
    ];
    for (typed, expected) in [
        ("@acme.test", &all[..3]),
        ("acme.test", &all[..3]),
        ("<joe@acme.test>", &all[..1]),
        ("To: Joe <JOE@acme.test>", &all[..1]),
        ("joe@", &all[..2]),
    ] {
        let selection = to(typed, 0);
        let event = |to: &&str| TraceEvent {
            to: vec![(*to).to_owned()],
            ..at(1, "accepted")
        };
        for is_old_node in [false, true] {
            let events = all.iter().map(event).filter(|event| {
                if is_old_node {
                    event.to[0].contains(&selection.asked.to.to_lowercase())
                } else {
                    history::is_asked_for(&selection.asked, event)
                }
            });
            let mut timeline = Timeline::default();
            timeline.add(vec![seen("n1", events.collect())]);
            let found = timeline.only_selected(&state.kv, &selection).unwrap().seen;
            assert_eq!(
                Vec::from_iter(found.iter().map(|(_, it)| it.to[0].as_str())),
                expected,
                "{typed}"
            );
        }
    }
}

#[test]
fn an_answer_names_the_nodes_that_no_longer_keep_the_period() {
    let state = TestState::at_level(level::NEWEST);
    let notes = |since_ms| {
        let answer = |node: &str, since_ms, kept_since_ms| NodeHistory {
            node: node.to_owned(),
            reply: Ok(TraceReply {
                since_ms,
                kept_since_ms,
                ..TraceReply::default()
            }),
        };
        let mut timeline = Timeline::default();
        timeline.add(vec![
            // This node is quiet, so its first file is young.
            answer("n1", NOW.0, NOW.0 - 30 * DAY_MS),
            answer("n2", 0, NOW.0 - 30 * DAY_MS + 5),
            answer("old", NOW.0 - 2 * DAY_MS, 0),
        ]);
        let timeline = timeline.only_selected(&state.kv, &to("joe@", since_ms));
        gaps(&timeline.unwrap().into_reply(NOW), "")
    };
    assert!(notes(DAY_MS).is_empty());
    assert_eq!(
        notes(7 * DAY_MS),
        ["the history before 2027-01-13 08:00 UTC is not kept on old"]
    );
    assert_eq!(
        notes(0)[0],
        "the history before 2026-12-16 08:00 UTC is not kept on n1, n2"
    );
}

#[test]
fn mail_is_kept_or_refused_for_a_recipient_and_delivered_to_one() {
    let said = ["kept", "rejected", "delivered"].map(|kind| {
        let event = holdfast_report_proto::Traced {
            kind: kind.to_owned(),
            to: vec!["joe@a.test".to_owned()],
            ..Default::default()
        };
        words(&event, "")
    });
    let expected = [
        "kept for joe@a.test",
        "refused for joe@a.test",
        "delivered to joe@a.test",
    ];
    assert_eq!(said, expected);
}
