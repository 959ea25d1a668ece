use holdfast_fixtures::ledger::TestState;
use holdfast_ledger::level;
use holdfast_mail::address::LOCAL_PART_BYTES_MAX;

use super::*;

fn domain() -> Domain {
    Domain::parse("a.example").unwrap()
}

#[test]
fn a_recipient_is_named_with_or_without_the_domain() {
    for (text, expected) in [("joe", "joe"), ("joe@A.example", "joe"), ("*", "*")] {
        assert_eq!(parse(text, &domain()).unwrap(), expected);
    }
    let long = "a".repeat(LOCAL_PART_BYTES_MAX + 1);
    for text in [
        "joe@b.example",
        "",
        "a b",
        "@a.example",
        "\u{feff}joe",
        &*long,
    ] {
        assert!(parse(text, &domain()).is_err(), "{text}");
    }
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

fn users(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("user{number}")).collect()
}

fn with_40_names() -> TestState {
    let mut state = TestState::at_level(level::NEWEST);
    state.add("a.example");
    replace(&mut state, users(0..40));
    state
}

/// Replaces the list, and checks that the ledger does what was foreseen.
fn replace(state: &mut TestState, add: Vec<String>) -> (u64, u64, u64) {
    let change = Change {
        add: add.clone(),
        clear: true,
        ..Change::default()
    };
    let changed = foresee(&state.kv, &domain(), &change).unwrap();
    state.enter(Command::SetRecipients {
        domain: domain(),
        add,
        remove: Vec::new(),
        clear: true,
    });
    let loss = query::loss(&state.kv, &domain()).unwrap();
    assert_eq!(changed.lost, loss.map_or(0, |loss| loss.names));
    (changed.added, changed.removed, changed.lost)
}

#[test]
fn a_failed_export_loses_names_and_the_next_good_one_leaves_nothing_to_confirm() {
    let failed = [
        names(&["unauthorized"]),
        users(0..3),
        users(40..80),
        Vec::new(),
    ];
    for (bad, lost) in failed.into_iter().zip([40, 37, 40, 40]) {
        let mut state = with_40_names();
        assert_eq!(replace(&mut state, bad.clone()).2, lost);
        assert_eq!(replace(&mut state, bad), (0, 0, lost));
        assert_eq!(replace(&mut state, users(0..40)).2, 0);
    }
    let mut state = with_40_names();
    assert_eq!(
        replace(&mut state, users(20..41)),
        (1, 20, 0),
        "half is not most"
    );
}

#[test]
fn a_second_failed_export_loses_what_the_first_has_left() {
    let mut state = with_40_names();
    assert_eq!(replace(&mut state, users(0..3)), (0, 37, 37));
    assert_eq!(replace(&mut state, names(&["unauthorized"])), (1, 3, 40));
}

#[test]
fn a_change_says_beforehand_that_it_opens_or_closes_the_domain() {
    let mut state = TestState::at_level(level::NEWEST);
    state.add("a.example");
    state.set("a.example", Mode::Listed.change());
    // The names to add and to remove, whether they replace the list, and whether that puts it in force or ends this.
    for (add, remove, clear, is_in_force) in [
        (&["ann"][..], &[][..], false, Some(true)),
        (&["joe"], &["ann"], false, None),
        (&[], &["joe"], false, Some(false)),
        (&["*", "ann"], &[], false, None),
        (&[], &["*"], false, Some(true)),
        (&["*"], &[], false, Some(false)),
        // This looks like a failed export, so `*` is lost and still counts.
        (&["eve"], &[], true, None),
    ] {
        let change = Change {
            add: names(add),
            remove: names(remove),
            clear,
            is_confirmed: false,
        };
        let foreseen = foresee(&state.kv, &domain(), &change).unwrap().new_rule;
        assert_eq!(
            foreseen.map(|rule| rule.list.is_in_force()),
            is_in_force,
            "{change:?}"
        );
        state.enter(Command::SetRecipients {
            domain: domain(),
            add: change.add,
            remove: change.remove,
            clear,
        });
        let policy = query::policy(&state.kv, &domain()).unwrap();
        let rule = RecipientRule::read(&state.kv, &domain(), &policy, state.now).unwrap();
        assert!(foreseen.is_none_or(|foreseen| foreseen == rule), "{rule:?}");
    }
    let confirmation = Change {
        is_confirmed: true,
        ..Change::default()
    };
    let foreseen = foresee(&state.kv, &domain(), &confirmation).unwrap();
    assert!(foreseen.new_rule.unwrap().list.is_in_force());
}

#[test]
fn a_long_change_comes_in_pieces_that_fit_into_a_command() {
    let numbers = |count: usize| -> Vec<String> { (0..count).map(|n| n.to_string()).collect() };
    let max = RECIPIENTS_PER_COMMAND_MAX;
    let pieces = pieces(&numbers(2 * max + 1), &numbers(1));
    let sizes = pieces.iter().map(|(add, remove)| (add.len(), remove.len()));
    assert_eq!(
        sizes.collect::<Vec<_>>(),
        [(max, 0), (max, 0), (1, 0), (0, 1)]
    );
}
