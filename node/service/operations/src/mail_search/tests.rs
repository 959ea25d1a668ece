use holdfast_fixtures::ledger::TestState;
use holdfast_ledger::customers::account::AccountChange;
use holdfast_ledger::customers::inbox::Inbox;
use holdfast_ledger::{
    AttemptStatus, Batch, Command, Disposal, MemoryKv, Primary, apply_batch, level,
};
use holdfast_mail::{Address, BodyRef, Recipient, ReversePath, Summary, Timestamp};

use super::*;

/// More than the rows read at once.
const MESSAGES: u64 = 3 * BATCH_ROWS as u64 + 7;

fn domain() -> Domain {
    Domain::parse("example.org").unwrap()
}

fn id(n: u64) -> MessageId {
    MessageId::new(Timestamp(n), u128::from(n))
}

fn envelope(n: u64) -> Envelope {
    let address = |text: String| Address::parse(&text, false).unwrap();
    let body = BodyRef {
        id: id(n),
        len: n,
        digest: [0; 32],
    };
    let to = address(format!("to{}@example.org", n % 2));
    Envelope {
        reverse_path: ReversePath::Mailbox(address(format!("From{n}@sender.example"))),
        ..Envelope::new(body, vec![Recipient::new(to)])
    }
}

/// Message n was received at n and is n bytes long; of ten, one is on hold and one deleted.
fn ledger() -> MemoryKv {
    let dispose = |how, n| Command::Dispose {
        domain: domain(),
        how,
        messages: vec![id(n)],
        queued: false,
        by: String::new(),
        states: Vec::new(),
    };
    let mut commands = vec![
        holdfast_fixtures::ledger::bootstrap(level::NEWEST),
        Command::SetDomain {
            domain: domain(),
            primary: Primary {
                host: "mx.example".to_owned(),
                port: 25,
            },
            must_be_new: true,
            must_exist: false,
        },
    ];
    for n in 1..=MESSAGES {
        commands.push(Command::Accept {
            envelope: envelope(n),
        });
        match n % 10 {
            3 => commands.push(dispose(Disposal::Hold, n)),
            7 => commands.push(dispose(Disposal::Delete, n)),
            _ => {}
        }
    }
    let mut kv = MemoryKv::new();
    for (index, command) in (1..).zip(commands) {
        let batch = Batch {
            at: Timestamp(MESSAGES + index),
            commands: vec![command],
        };
        apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
    }
    kv
}

/// The lengths, page by page, which are the messages' numbers.
fn all(kv: &MemoryKv, filter: &MailFilter, limit: usize) -> Vec<(State, u64)> {
    let search = Search::new(Rights::operator(), filter.clone());
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = search.oldest(kv, &domain(), after, limit).unwrap();
        assert!(page.rows.len() <= limit);
        found.extend(page.rows.iter().map(|row| (row.state, row.bytes)));
        after = page.next;
        if after.is_none() {
            return found;
        }
    }
}

fn state_of(n: u64) -> State {
    match n % 10 {
        3 => State::OnHold,
        7 => State::Deleted,
        _ => State::Queued,
    }
}

#[test]
fn pages_of_any_size_show_every_message_once_and_in_order() {
    let kv = ledger();
    let expected: Vec<_> = (1..=MESSAGES).map(|n| (state_of(n), n)).collect();
    for limit in [1, 10, BATCH_ROWS - 1, BATCH_ROWS, BATCH_ROWS + 1, 5000] {
        assert_eq!(
            all(&kv, &MailFilter::default(), limit),
            expected,
            "{limit} a page"
        );
    }
}

#[test]
fn only_what_is_wanted_is_shown() {
    let kv = ledger();
    let expect = |filter: MailFilter, is: &dyn Fn(u64) -> bool| {
        let expected: Vec<_> = (1..=MESSAGES)
            .filter(|n| is(*n))
            .map(|n| (state_of(n), n))
            .collect();
        assert!(!expected.is_empty());
        assert_eq!(all(&kv, &filter, 50), expected, "{filter:?}");
    };
    let any = MailFilter::default;
    let states = vec![State::OnHold];
    expect(MailFilter { states, ..any() }, &|n| n % 10 == 3);
    let states = vec![State::Deleted, State::Queued];
    expect(MailFilter { states, ..any() }, &|n| n % 10 != 3);
    let from = "from77".into();
    expect(MailFilter { from, ..any() }, &|n| {
        n.to_string().starts_with("77")
    });
    let to = "TO1@".into();
    expect(MailFilter { to, ..any() }, &|n| n % 2 == 1);
    let larger_than = 700;
    expect(
        MailFilter {
            larger_than,
            ..any()
        },
        &|n| n >= 700,
    );
}

fn walked(kv: &MemoryKv, filter: MailFilter, only: Option<&str>) -> Vec<(String, u64)> {
    let only = only.map(|name| Domain::parse(name).unwrap());
    let mut walk = Walk::new(Search::new(Rights::operator(), filter), only);
    let mut found = Vec::new();
    while let Some(page) = walk.next(kv, 50).unwrap() {
        assert!(page.len() <= 50);
        found.extend(page.iter().map(|row| (row.domain.to_string(), row.bytes)));
    }
    found
}

#[test]
fn a_walk_finds_the_mail_of_every_domain_once_also_of_one_without_a_record() {
    let mut kv = ledger();
    let add = Command::OfAccount {
        name: "ann".to_owned(),
        change: AccountChange::Add {
            password: String::new(),
            domains: vec![domain()],
        },
    };
    let mut envelope = envelope(MESSAGES + 1);
    let to = |text: &str| Recipient::new(Address::parse(text, false).unwrap());
    envelope.recipients = vec![to("a@zzz.example"), to("b@example.org")];
    envelope.reverse_path = ReversePath::Mailbox(Address::parse("ann@example.org", false).unwrap());
    let both = envelope.id;
    let submit = Command::Submit {
        account: "ann".to_owned(),
        envelope,
    };
    for (index, command) in (MESSAGES * 3..).zip([add, submit]) {
        let batch = Batch {
            at: Timestamp(MESSAGES * 3),
            commands: vec![command],
        };
        apply_batch(&mut kv, index, &batch, &mut Vec::new()).unwrap();
    }
    let mut expected: Vec<(String, u64)> = (1..=MESSAGES + 1)
        .map(|n| ("example.org".to_owned(), n))
        .collect();
    expected.push(("zzz.example".to_owned(), MESSAGES + 1));
    assert_eq!(walked(&kv, MailFilter::default(), None), expected);
    let of_one = walked(&kv, MailFilter::default(), Some("zzz.example"));
    assert_eq!(of_one, expected[expected.len() - 1..]);
    let small = MailFilter {
        smaller_than: Some(3),
        ..MailFilter::default()
    };
    assert_eq!(walked(&kv, small, None), expected[..2]);
    let new = MailFilter {
        received_after: Some(Timestamp(MESSAGES * 3)),
        ..MailFilter::default()
    };
    assert_eq!(walked(&kv, new, None), expected[expected.len() - 2..]);

    let rows = Search::open_for_operator().message_rows(&kv, both).unwrap();
    let domains = Vec::from_iter(rows.iter().map(|row| row.domain.as_str()));
    assert_eq!(domains, ["example.org", "zzz.example"]);
    assert!(rows.iter().all(|row| row.recipients.len() == 1));
}

#[test]
fn what_a_reader_may_not_see_neither_shows_nor_matches() {
    let mut state = TestState::at_level(level::NEWEST);
    state.add("example.org");
    state.add("other.example");
    let id = MessageId::new(state.now, 1);
    let mut envelope = holdfast_fixtures::ledger::envelope(id, "joe@example.org");
    let others = ["kim@example.org", "lee@other.example"].map(|to| Address::parse(to, false));
    envelope
        .recipients
        .extend(others.map(|to| Recipient::new(to.unwrap())));
    envelope.summary = Some(Box::new(Summary {
        subject: "Offer".to_owned(),
        ..Summary::default()
    }));
    state.accept_envelope(envelope);
    state.settle(
        "example.org",
        AttemptStatus::Deferred,
        "450 4.2.0 kim is busy",
    );
    let inbox = Rights::inbox(&domain(), &Inbox::new("joe", Vec::new()));
    for (rights, visible) in [
        (Rights::operator(), "joe@ kim@ lee@ busy"),
        (Rights::admin(), "joe@ kim@ lee@ Offer busy"),
        (Rights::reading_account(&domain()), "joe@ kim@ Offer busy"),
        (inbox, "joe@ Offer"),
    ] {
        let rows = Search::all(rights.clone()).message_rows(&state.kv, id);
        let shown = format!("{:?}", rows.unwrap());
        for part in ["joe@", "kim@", "lee@", "Offer", "busy"] {
            assert_eq!(
                shown.contains(part),
                visible.contains(part),
                "{part}: {shown}"
            );
            let to = MailFilter {
                to: part.into(),
                ..MailFilter::default()
            };
            let reply = MailFilter {
                reply: part.to_owned(),
                ..MailFilter::default()
            };
            let searches = [
                Search::new(rights.clone(), to),
                Search::new(rights.clone(), reply),
                Search::all(rights.clone()).with_words(part),
            ];
            let finds = |search: &Search| !search.message_rows(&state.kv, id).unwrap().is_empty();
            assert_eq!(
                searches.iter().any(finds),
                visible.contains(part),
                "{part}: {rights:?}"
            );
        }
    }
}
