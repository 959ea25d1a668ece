use holdfast_ledger::customers::inbox::{INBOXES_MAX, is_sound};
use holdfast_mail::Domain;
use holdfast_recipient_files::paging::Gap;
use holdfast_recipient_files::people;

use super::feed::fed;
use super::merge::{Import, Origin};
use super::typed::Domains;
use super::{GroupForm, PersonForm, Roster};

const STAFF: &str = "Email,Private,Aliases,Groups\nann@@,a@home.example,a.berg@@,sales@@\nben@@,b@home.example,b.lind@@,sales@@\ncy@@,,,";
const ANN: &str = "ann a@home.example a.berg (sales)";
const BEN: &str = "ben b@home.example b.lind (sales)";

/// The inboxes of the second domain are off.
fn domains() -> Domains {
    let [own, other] = ["a.example", "b.example"].map(|it| Domain::parse(it).unwrap());
    Domains {
        all: vec![own.clone(), other],
        readable: vec![own.clone()],
        own,
    }
}

/// `@@` stands for `@a.example`.
fn import(file: &str) -> Import {
    let domains = domains();
    let file = file.replace("@@", "@a.example");
    Import::checked(
        people::read(file.as_bytes(), &domains.own, &domains.all).unwrap(),
        &domains,
    )
}

fn uploaded(before: &Roster, file: &str, removes_missing: bool) -> Roster {
    import(file).merged(before, Origin::Upload { removes_missing }, &domains())
}

fn staff() -> Roster {
    uploaded(&Roster::default(), STAFF, true)
}

/// An address in brackets is one that the person only reads.
fn lines(roster: &Roster) -> Vec<String> {
    let entries = roster.changes_from(&Roster::default());
    assert!(entries.iter().all(is_sound));
    Vec::from_iter(entries.into_iter().map(|entry| {
        let mut words = vec![entry.name, entry.private];
        words.extend(entry.aliases.into_iter().map(|it| {
            if entry.writes_as.contains(&it) {
                it
            } else {
                format!("({it})")
            }
        }));
        words.extend(entry.is_disabled.then(|| "disabled".to_owned()));
        words.retain(|it| !it.is_empty());
        words.join(" ")
    }))
}

#[test]
fn a_file_replaces_the_facts_that_it_has_and_leaves_the_others() {
    let cases: [(&str, bool, &[&str]); 8] = [
        (STAFF, true, &[ANN, BEN, "cy"]),
        ("Name,Email\nAnn,ann@@\nCy,cy@@", true, &[ANN, "cy"]),
        (
            "Email,Groups\ndi@@,sales@@",
            false,
            &[ANN, BEN, "cy", "di (sales)"],
        ),
        (
            "Email,Private\nann@@,\ncy@@,c@home.example",
            true,
            &["ann a.berg (sales)", "cy c@home.example"],
        ),
        (
            "Email,Aliases\nann@@,ben@@ ann@b.example",
            true,
            &["ann a@home.example ben (sales)"],
        ),
        (
            "Name,Email\nAnn,ann@@\nAl,a.berg@@",
            true,
            &["a.berg", "ann a@home.example (sales)"],
        ),
        (
            "Group,Members\nsales@@,a.berg@@;cy@@",
            true,
            &[ANN, "ben b@home.example b.lind", "cy (sales)"],
        ),
        ("Email,Members\nann@@,\nsales@@,ann@@;ben@@", true, &[ANN]),
    ];
    for (file, removes_missing, expected) in cases {
        let after = uploaded(&staff(), file, removes_missing);
        assert_eq!(lines(&after), expected, "{file}");
        assert_eq!(uploaded(&after, file, removes_missing), after, "{file}");
    }
}

#[test]
fn a_leaver_takes_along_only_the_recipients_that_no_other_person_has() {
    let after = uploaded(&staff(), "Email,Aliases\ncy@@,ben@@", true);
    assert_eq!(
        Vec::from_iter(after.names_left_from(&staff())),
        ["a.berg", "ann", "b.lind"]
    );
}

#[test]
fn a_source_removes_people_only_from_a_whole_list_with_half_of_them() {
    let (two, one) = (
        "Email,Enabled\nann@@,yes\ncy@@,no",
        "Email,Enabled\ncy@@,no",
    );
    for (file, gap, may_remove, people, missing) in [
        (two, None, 0, 2, None),
        (two, Some(Gap::Circle), 9, 3, Some(0)),
        (one, None, 1, 3, Some(2)),
        (one, None, 2, 1, None),
    ] {
        let (after, shortfall) = fed(&staff(), &import(file), gap, may_remove, &domains());
        assert_eq!(
            (after.0.len(), shortfall.map(|it| it.missing)),
            (people, missing)
        );
        assert!(after.0["cy"].is_disabled);
    }
}

#[test]
fn a_source_clears_only_the_private_addresses_that_it_gave() {
    let feed = |before: &Roster, private: &str| {
        let file = format!("Name,Email,Private\nAnn,ann@@,\nCy,cy@@,{private}");
        fed(before, &import(&file), None, 0, &domains()).0
    };
    let first = feed(&staff(), "c@home.example");
    assert_eq!(
        lines(&first),
        ["ann a@home.example (sales)", "cy c@home.example"]
    );
    assert_eq!(
        lines(&feed(&first, "")),
        ["ann a@home.example (sales)", "cy"]
    );
}

#[test]
fn a_source_that_hides_most_private_addresses_ends_no_link() {
    let feed = |before: &Roster, shown: usize| {
        let private = |at| if at < shown { "p@home.example" } else { "" };
        let rows = String::from_iter((0..20).map(|at| format!("\nP,p{at}@@,{}", private(at))));
        fed(
            before,
            &import(&format!("Name,Email,Private{rows}")),
            None,
            0,
            &domains(),
        )
        .0
    };
    let all = feed(&Roster::default(), 20);
    assert_eq!(
        [9, 10].map(|shown| feed(&all, shown).changes_from(&all).len()),
        [0, 10]
    );
}

#[test]
fn a_list_that_does_not_fit_is_known_before_any_command_and_still_removes_a_leaver() {
    let rows = String::from_iter((1..INBOXES_MAX).map(|it| format!("P,p{it}@@\n")));
    let import = import(&format!("Name,Email\nAnn,ann@@\nCy,cy@@\n{rows}"));
    let mut after = import.merged(&staff(), Origin::WholeSource, &domains());
    assert_eq!(
        after.misfit().unwrap(),
        "the domain would have 10,001 people, and at most 10,000 fit"
    );
    after.0.remove("p1");
    assert_eq!(after.misfit(), None);
    let (after, shortfall) = fed(&staff(), &import, None, 0, &domains());
    assert_eq!(lines(&after), ["ann a@home.example (sales)", "cy"]);
    assert!(shortfall.unwrap().why.contains("10,001"));
}

#[test]
fn a_group_keeps_its_right_to_answer_and_revives_no_private_address() {
    let mut before = staff();
    before.0.get_mut("ann").unwrap().private.is_lapsed = true;
    let mut after = before.clone();
    let form = GroupForm {
        address: "Sales@a.example".to_owned(),
        members: "Ann Berg <ann@a.example>; cy".to_owned(),
        may_answer: true,
    };
    after.set_group(&form, &domains(), true).unwrap();
    assert!(!after.changes_from(&before)[0].confirms_private);
    let after = uploaded(&after, STAFF, true);
    assert!(after.changes_from(&before)[0].confirms_private);
    assert_eq!(lines(&after)[1], "ben b@home.example b.lind sales");
}

#[test]
fn a_form_names_what_is_wrong_and_an_untouched_one_changes_nothing() {
    let mut roster = staff();
    roster
        .set_person(&staff().form("ann").unwrap(), &domains())
        .unwrap();
    assert_eq!(roster, staff());
    for (mailbox, private, aliases, why) in [
        ("ann", "", "", "already"),
        ("a.berg", "", "", "is an alias of ann"),
        ("di@c.example", "", "", "is not a mailbox of a.example"),
        ("di", "di@b.example", "", "is in your own domain"),
        ("di", "di@home", "", "is not an address"),
        ("di", "", "b.lind", "is an alias of ben"),
        ("di", "", "ben", "belongs under groups"),
        ("di", "", "di@c.example", "one of your domains"),
    ] {
        let [mailbox, private, aliases] = [mailbox, private, aliases].map(str::to_owned);
        let form = PersonForm {
            is_new: true,
            mailbox,
            private,
            aliases,
            ..PersonForm::default()
        };
        let error = staff().set_person(&form, &domains()).unwrap_err();
        assert!(error.why.contains(why), "{error}");
    }
}

#[test]
fn a_link_for_an_alias_is_its_owners_and_other_names_are_strangers() {
    let typed = ["b.lind", "ann", "a.berg", "sales", "left"].map(str::to_owned);
    let mailboxes = staff().mailboxes_of(&typed);
    assert_eq!(mailboxes, ["ben", "ann", "sales", "left"]);
    assert_eq!(staff().strangers(&mailboxes), ["sales", "left"]);
    assert!(Roster::default().strangers(&mailboxes).is_empty());
}

#[test]
fn a_member_is_named_by_an_address_or_by_a_name_that_one_person_has() {
    let members = |name_of_cy: &str, text: &str| {
        let mut roster = staff();
        roster.0.get_mut("ben").unwrap().name = "Ben Cole".to_owned();
        roster.0.get_mut("cy").unwrap().name = name_of_cy.to_owned();
        let found = roster.members(&domains().own, text).ok();
        found.map(|all| Vec::from_iter(all).join(" "))
    };
    assert_eq!(members("", "a.berg, ben  COLE,").unwrap(), "ann ben");
    assert_eq!(members("Ann", "Ann").unwrap(), "ann");
    assert_eq!(members("Ben Cole", "Ben Cole"), None);
}
