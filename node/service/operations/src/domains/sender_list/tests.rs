use holdfast_fixtures::ledger::{Counting, TestState, domain};
use holdfast_mail::{Address, ReversePath};

use super::SenderAction::{Allow, Block, Remove};
use super::*;

const HOUR: Duration = Duration::from_secs(3600);
const CLIENT: &str = "203.0.113.1";

fn two_domains() -> TestState {
    let mut state = TestState::at_level(level::NEWEST);
    state.add("a.example");
    state.add("b.example");
    state
}

/// `scope`: a domain, or `all`.
fn wanted(action: SenderAction, senders: &str, scope: &str) -> SenderChange {
    let senders = Vec::from_iter(senders.split(' ').map(str::to_owned));
    SenderChange {
        action,
        senders: parse_all(&senders).unwrap(),
        domain: (scope != "all").then(|| domain(scope)),
        until: None,
        existing: 0,
        warnings: Vec::new(),
    }
}

/// Returns the warnings.
fn apply(state: &mut TestState, change: SenderChange) -> Vec<String> {
    let change = change.plan(&state.kv, state.now).unwrap();
    for command in change.commands() {
        state.enter(command);
    }
    change.warnings
}

fn decision(view: &dyn KvRead, now: Timestamp, client: &str, from: &str, to: &str) -> String {
    let from = Address::parse(from, true).map_or(ReversePath::Null, ReversePath::Mailbox);
    let client = client.parse().unwrap();
    match query::deciding_sender_entry(view, &domain(to), client, &from, now).unwrap() {
        Some(entry) if entry.is_allowed => format!("allow {}", entry.sender),
        Some(entry) => format!("block {}", entry.sender),
        None => "none".to_owned(),
    }
}

fn listed(state: &TestState, search: &SenderSearch) -> Vec<String> {
    let entries = search.page(&state.kv, None, usize::MAX, state.now).unwrap();
    Vec::from_iter(entries.iter().map(|it| it.sender.to_string()))
}

fn many(number: u64) -> String {
    let sender = |n: u64| match n % 3 {
        0 => format!("u{n}@flood.example"),
        1 => format!("d{n}.example"),
        _ => format!("198.18.{}.{}", n >> 8, n & 255),
    };
    Vec::from_iter((0..number).map(sender)).join(" ")
}

#[test]
fn pasted_forms_become_one_entry() {
    for (typed, entry) in [
        ("Ann@Spam.Example", "ann@spam.example"),
        ("Ann Lee <ann@spam.example>", "ann@spam.example"),
        ("Return-Path: <\"ann\"@spam.example>", "ann@spam.example"),
        ("@spam.example", "spam.example"),
        (".spam.example", "spam.example"),
        (" SPAM.example. ", "spam.example"),
        ("grün.example", "xn--grn-ioa.example"),
        ("192.0.2.7/32", "192.0.2.7"),
        ("unknown[192.0.2.7]", "192.0.2.7"),
        ("::ffff:192.0.2.7", "192.0.2.7"),
        ("[IPv6:2001:DB8:0::1]", "2001:db8::1"),
        ("[2001:db8::]/32", "2001:db8::/32"),
    ] {
        assert_eq!(typed::parse(typed).unwrap().to_string(), entry, "{typed}");
    }
}

#[test]
fn patterns_and_slips_are_refused_with_their_reason() {
    for (typed, reason) in [
        ("*@spam.example", "pattern"),
        ("*.spam.example", "pattern"),
        ("/^spam/", "pattern"),
        ("\"^a\"@spam.example", "pattern"),
        (".+@spam.example", "pattern"),
        ("spam\\.example", "pattern"),
        ("<>", "null sender"),
        ("", "is not an address"),
        ("ann@", "is not an address"),
        ("192.0.2", "is not an address"),
        ("192.0.2.256", "is not an address"),
        ("::ffff:0:0/96", "is not an address"),
        ("a@x.example, b@x.example", "is not an address"),
        ("192.0.2.7/8", "bits after the prefix"),
        ("0.0.0.0/0", "part of the internet"),
        ("128.0.0.0/1", "part of the internet"),
        ("2000::/3", "part of the internet"),
        ("com", "top-level"),
        ("@co.uk", "public suffix"),
    ] {
        let checked = typed::parse(typed).and_then(|it| guards::refuse_too_wide(&it));
        let why = checked.expect_err(typed).why;
        assert!(why.contains(reason), "{typed}: {why}");
    }
    guards::refuse_too_wide(&typed::parse("spam.co.uk").unwrap()).unwrap();
}

#[test]
fn whatever_is_accepted_is_stored_and_can_be_removed_by_its_listed_text() {
    let pieces = "|a|Ü|B.example|192.0.2.0|2001:db8::|/24|@|.|\"|<|>|[|]| |\0".split('|');
    let mut texts = vec![String::new()];
    for _ in 0..4 {
        let longer = |text: &String| Vec::from_iter(pieces.clone().map(|it| format!("{text}{it}")));
        texts = texts.iter().flat_map(longer).collect();
    }
    for text in texts {
        if let Ok(sender) = typed::parse(&text) {
            let listed = sender.to_string();
            let stored = ListedSender::from_stored(&listed);
            assert_eq!(stored.as_ref(), Some(&sender), "{text:?}");
            assert_eq!(typed::parse(&listed).ok(), Some(sender), "{text:?}");
        }
    }
}

#[test]
fn an_entry_covers_its_sender_and_its_domain_and_a_block_always_wins() {
    let mut state = two_domains();
    let blocked = "eve@x.example spam.example 192.0.2.0/24 2001:db8:1::/48";
    apply(&mut state, wanted(Block, blocked, "all"));
    apply(&mut state, wanted(Block, "news.example", "a.example"));
    let allowed = "ann@spam.example x.example 198.51.100.7";
    let warnings = apply(&mut state, wanted(Allow, allowed, "a.example"));
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].starts_with("ann@spam.example stays blocked by the entry spam.example"));
    let entries = query::sender_entries(&state.kv, None, state.now).map(Result::unwrap);
    let in_vain = entries.filter(|entry| is_overridden(&state.kv, entry, state.now).unwrap());
    let in_vain = Vec::from_iter(in_vain.map(|entry| entry.sender.to_string()));
    assert_eq!(in_vain, ["ann@spam.example"]);
    let cases = "\
        203.0.113.1 \"EVE\"@X.example b.example: block eve@x.example
        203.0.113.1 eve@x.example a.example: block eve@x.example
        203.0.113.1 steve@x.example b.example: none
        203.0.113.1 steve@x.example a.example: allow x.example
        203.0.113.1 a@deep.below.spam.example b.example: block spam.example
        203.0.113.1 ann@spam.example a.example: block spam.example
        203.0.113.1 a@nospam.example b.example: none
        203.0.113.1 a@spam.example.org b.example: none
        203.0.113.1 a@news.example a.example: block news.example
        203.0.113.1 a@news.example b.example: none
        203.0.113.1 <> a.example: none
        192.0.2.255 <> a.example: block 192.0.2.0/24
        ::ffff:192.0.2.1 steve@x.example a.example: block 192.0.2.0/24
        192.0.3.0 <> a.example: none
        2001:db8:1:2::3 <> b.example: block 2001:db8:1::/48
        2001:db8:2::3 <> b.example: none
        198.51.100.7 steve@x.example a.example: allow 198.51.100.7
        198.51.100.7 eve@x.example a.example: block eve@x.example";
    for case in cases.lines() {
        let (mail, expected) = case.trim().split_once(": ").unwrap();
        let words = Vec::from_iter(mail.split(' '));
        let decided = decision(&state.kv, state.now, words[0], words[1], words[2]);
        assert_eq!(decided, expected, "{mail}");
    }
}

#[test]
fn a_new_entry_replaces_the_old_one_and_a_removal_names_what_it_did_not_find() {
    let mut state = two_domains();
    apply(&mut state, wanted(Block, "x.example y.example", "all"));
    assert!(apply(&mut state, wanted(Allow, "x.example", "all")).is_empty());
    let decided = decision(&state.kv, state.now, CLIENT, "a@x.example", "a.example");
    assert_eq!(decided, "allow x.example");
    let elsewhere = wanted(Remove, "y.example", "a.example").plan(&state.kv, state.now);
    assert_eq!(elsewhere.unwrap_err().kind, crate::Kind::NotFound);
    assert_eq!(
        apply(&mut state, wanted(Remove, "y.example z.example", "all")),
        ["the list for all domains has no entry for z.example"]
    );
    assert_eq!(listed(&state, &SenderSearch::default()), ["x.example"]);
}

#[test]
fn an_expired_entry_stops_counting_at_once_and_sweeps_remove_it() {
    let mut state = two_domains();
    let change = SenderChange {
        until: Some(state.now.plus(HOUR)),
        ..wanted(Block, &many(5_000), "all")
    };
    apply(&mut state, change);
    apply(&mut state, wanted(Block, "stays.example", "all"));
    let of =
        |state: &TestState| decision(&state.kv, state.now, CLIENT, "a@d1.example", "a.example");
    state.enter(Command::Sweep);
    assert_eq!(of(&state), "block d1.example");
    state.pass(HOUR);
    assert_eq!(of(&state), "none");
    assert_eq!(listed(&state, &SenderSearch::default()), ["stays.example"]);
    for _ in 0..4 {
        state.enter(Command::Sweep);
    }
    assert_eq!(query::sender_entry_count(&state.kv, None), Ok(1));
}

#[test]
fn a_look_up_reads_a_few_rows_however_long_the_list_is() {
    let mut state = two_domains();
    let reads = |state: &TestState| {
        let view = Counting::new(&state.kv);
        let from = format!("a@{}example", "x.".repeat(100));
        assert_eq!(
            decision(&view, state.now, CLIENT, &from, "a.example"),
            "none"
        );
        view.calls.get()
    };
    assert_eq!(reads(&state), 2);
    let change = wanted(Block, &many(10_000), "all");
    assert_eq!(change.commands().count(), 5);
    apply(&mut state, change);
    assert_eq!(reads(&state), 6);
}

#[test]
fn a_full_list_refuses_the_whole_change_and_still_takes_replacements() {
    let mut state = two_domains();
    apply(&mut state, wanted(Block, &many(SENDER_ENTRIES_MAX), "all"));
    let refused = wanted(Block, "d1.example new.example", "all").plan(&state.kv, state.now);
    assert_eq!(refused.unwrap_err().reason, Some(Refusal::SenderListFull));
    apply(&mut state, wanted(Allow, "d1.example", "all"));
    apply(&mut state, wanted(Block, "new.example", "a.example"));
}

#[test]
fn a_domain_has_its_own_entries_and_those_for_all_and_takes_its_own_with_it() {
    let mut state = two_domains();
    for (sender, scope) in [
        ("x.example", "all"),
        ("y.example", "a.example"),
        ("z.example", "b.example"),
    ] {
        apply(&mut state, wanted(Block, sender, scope));
    }
    let of_a = SenderSearch {
        domain: Some(domain("a.example")),
        text: String::new(),
    };
    assert_eq!(listed(&state, &of_a), ["x.example", "y.example"]);
    let domain = domain("a.example");
    state.enter(Command::RemoveDomain { domain });
    state.add("a.example");
    assert_eq!(listed(&state, &of_a), ["x.example"]);
}

#[test]
fn the_list_needs_a_finalized_upgrade() {
    let state = TestState::at_level(level::PREVIOUS);
    let refused = wanted(Block, "x.example", "all").plan(&state.kv, state.now);
    let advice = refused.unwrap_err().for_operators().text();
    assert!(advice.contains("finalize-upgrade"), "{advice}");
}
