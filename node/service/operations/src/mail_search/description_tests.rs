//! An operator finds a message as the customer describes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_fixtures::ledger::{TestState, domain, envelope};
use holdfast_ledger::{Command, Route, level};
use holdfast_mail::{Address, Network, ReversePath, Summary};

use super::*;

/// The recipient, the client and the subject of the messages 1 to 5. An empty subject stands for no summary.
const MESSAGES: [(&str, &str, &str); 5] = [
    ("joe@acme.test", "192.0.2.7", "Invoice 17"),
    ("joe@acme.test.example", "::ffff:192.0.2.200", "Lunch"),
    ("joe@shop.acme.test", "2001:db8::1", "Invoice 18"),
    ("kim@acme.test", "198.51.100.1", "Lunch"),
    ("lee@acme.test", "", ""),
];

fn id(number: u64) -> MessageId {
    MessageId::new(holdfast_mail::Timestamp(1_800_000_000_000), number.into())
}

/// With much `other_mail`, a search begins with a scan for candidates.
fn ledger(other_mail: usize) -> TestState {
    let mut state = TestState::at_level(level::NEWEST);
    for name in ["acme.test", "acme.test.example", "shop.acme.test", "z.test"] {
        state.add(name);
    }
    for (number, (to, client, subject)) in (1..).zip(MESSAGES) {
        let mut message = envelope(id(number), to);
        let sender = format!("bounce{number}@out.mailer.example");
        message.reverse_path = ReversePath::Mailbox(Address::parse(&sender, false).unwrap());
        message.body.len = number;
        message.client = client.to_owned();
        message.summary = (!subject.is_empty()).then(|| {
            Box::new(Summary {
                from_name: "Ann Miller".to_owned(),
                from_address: format!("ann{number}@supplier.example"),
                subject: subject.to_owned(),
                ..Summary::default()
            })
        });
        state.accept_envelope(message);
    }
    for number in (100..).take(other_mail) {
        let mut message = envelope(id(number), "other@z.test");
        message.summary = Some(Box::new(Summary {
            subject: "Offer".to_owned(),
            ..Summary::default()
        }));
        state.accept_envelope(message);
    }
    state
}

fn found(state: &TestState, filter: MailFilter) -> Vec<u64> {
    found_in(state, filter, None)
}

fn found_in(state: &TestState, filter: MailFilter, only: Option<Domain>) -> Vec<u64> {
    let mut walk = Walk::new(Search::for_operator(filter), only);
    let mut numbers = Vec::new();
    while let Some(page) = walk.next(&state.kv, 50).unwrap() {
        numbers.extend(page.iter().map(|row| row.bytes));
    }
    numbers.sort_unstable();
    numbers
}

fn described(typed: &str, identified: &[u64], with_subject: bool) -> MailFilter {
    let identified = identified.iter().copied().map(id).collect();
    MailFilter {
        description: MailDescription::of_operator(typed, with_subject, identified).unwrap(),
        with_subject,
        ..MailFilter::default()
    }
}

#[test]
fn words_find_the_author_for_every_operator_and_the_subject_only_for_an_admin() {
    let many_words = format!("{} lunch", "ann ".repeat(20));
    for state in [ledger(0), ledger(2 * LOOKED_AT_MAX)] {
        for (typed, for_operator, for_admin) in [
            ("Ann Miller <ann1@supplier.example>", &[1][..], &[1][..]),
            ("miller invoice", &[], &[1, 3]),
            ("invoice kim@", &[], &[]),
            ("invoice <kim@acme.test>", &[], &[]),
            ("lunch <kim@acme.test>", &[], &[4]),
            ("From: Annie <ann1@supplier.example>", &[1], &[1]),
            ("From: joe@acme.test", &[], &[]),
            ("To: joe@acme.test", &[1], &[1]),
            (&many_words, &[], &[2, 4]),
            ("lee@acme.test", &[5], &[5]),
            (&id(3).to_string(), &[3], &[3]),
            ("<joe@acme.test>", &[1], &[1]),
        ] {
            let found = |is_admin| found(&state, described(typed, &[], is_admin));
            assert_eq!(found(false), for_operator, "{typed}");
            assert_eq!(found(true), for_admin, "{typed}");
        }
    }
}

#[test]
fn a_message_id_line_finds_only_its_message_and_brackets_find_an_address_too() {
    let state = ledger(0);
    for (typed, identified, expected) in [
        ("Message-ID: <joe@acme.test>", &[4][..], &[4][..]),
        ("Message-ID: <joe@acme.test>", &[], &[]),
        (" <joe@acme.test>", &[4], &[1, 4]),
    ] {
        assert_eq!(MailDescription::message_id(typed), Some("joe@acme.test"));
        assert_eq!(found(&state, described(typed, identified, true)), expected);
    }
    for typed in ["joe@acme.test", "Joe <joe@acme.test>", "<a@b>, <c@d>"] {
        assert_eq!(MailDescription::message_id(typed), None, "{typed}");
    }
}

#[test]
fn only_a_display_name_that_must_match_gets_a_hint() {
    for (typed, has_hint) in [
        (" Annie <ann@a.example> ", true),
        ("From: Annie <ann@a.example>", false),
        ("Message-ID: <ann@a.example>", false),
        ("<ann@a.example>", false),
        ("invoice ann@a.example", false),
    ] {
        let hint = MailDescription::display_name_hint(typed);
        assert_eq!(hint.is_some(), has_hint, "{typed}");
    }
}

#[test]
fn a_text_without_a_word_is_refused_because_it_would_select_all_mail() {
    for typed in [" ", "<>", "\"\",", "Subject:", "Message-ID: <>", "\u{301}"] {
        let description = MailDescription::of_operator(typed, true, BTreeSet::new());
        assert!(description.is_err(), "{typed}");
    }
}

#[test]
fn mail_is_selected_by_its_client_and_by_its_domains() {
    for state in [ledger(0), ledger(2 * LOOKED_AT_MAX)] {
        let any = MailFilter::default;
        for (network, expected) in [
            ("192.0.2.7", &[1][..]),
            ("192.0.2.0/24", &[1, 2]),
            ("2001:db8::/32", &[3]),
            ("0.0.0.0/0", &[1, 2, 4]),
        ] {
            let client = Some(Network::parse(network).unwrap());
            assert_eq!(found(&state, MailFilter { client, ..any() }), expected);
        }
        let names = ["acme.test.example", "shop.acme.test"];
        let domains = Some(Arc::new(names.map(domain).into()));
        assert_eq!(found(&state, MailFilter { domains, ..any() }), [2, 3]);
        let to = "@acme.test".into();
        assert_eq!(found(&state, MailFilter { to, ..any() }), [1, 4, 5]);
        let from = "@mailer.example".into();
        assert_eq!(found(&state, MailFilter { from, ..any() }), [1, 2, 3, 4, 5]);
    }
}

#[test]
fn an_operator_learns_nothing_of_a_subject_from_a_search_or_its_progress() {
    assert!(MailDescription::of_operator("Subject: Offer", false, BTreeSet::new()).is_err());
    let state = ledger(2 * LOOKED_AT_MAX);
    let progress = |typed| {
        let mut walk = Walk::new(Search::for_operator(described(typed, &[], false)), None);
        let mut steps = Vec::new();
        while let Some(page) = walk.next(&state.kv, 50).unwrap() {
            steps.push((page.len(), walk.progress(&state.kv).unwrap()));
        }
        steps
    };
    assert_eq!(progress("offer"), progress("unheard"));
}

#[test]
fn a_selected_domain_includes_the_queues_of_its_hosts() {
    let mut state = ledger(0);
    state.enter(Command::SetRoute {
        domain: domain("acme.test"),
        route: Route {
            direct: true,
            ..Route::default()
        },
    });
    let mut message = envelope(id(6), "prof@pc.acme.test");
    message.body.len = 6;
    state.accept_envelope(message);
    for (only, of_primary, expected) in [
        (Some("acme.test"), &[][..], &[1, 4, 5, 6][..]),
        (Some("pc.acme.test"), &[], &[6]),
        (Some("shop.acme.test"), &[], &[3]),
        (None, &["acme.test", "shop.acme.test"], &[1, 3, 4, 5, 6]),
        (
            Some("acme.test"),
            &["acme.test", "shop.acme.test"],
            &[1, 4, 5, 6],
        ),
        (Some("pc.acme.test"), &["acme.test"], &[6]),
        (Some("acme.test"), &["shop.acme.test"], &[]),
        (Some("shop.acme.test"), &["acme.test"], &[]),
    ] {
        let domains = BTreeSet::from_iter(of_primary.iter().copied().map(domain));
        let filter = MailFilter {
            domains: (!domains.is_empty()).then(|| Arc::new(domains)),
            ..MailFilter::default()
        };
        let (filter, walked) = hosts::add_hosts(&state.kv, filter, only.map(domain)).unwrap();
        assert_eq!(
            found_in(&state, filter, walked),
            expected,
            "{only:?} {of_primary:?}"
        );
    }
}
