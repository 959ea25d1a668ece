use holdfast_ledger::Source;
use holdfast_ledger::customers::inbox::{Entry, INBOXES_MAX, is_sound};
use holdfast_mail::Domain;
use holdfast_recipient_files::paging::Gap;
use holdfast_recipient_files::people;

use super::feed::fed;
use super::identity::Directory;
use super::merge::{Import, Origin};
use super::roster::{Access, Lineage};
use super::typed::Domains;
use super::upload::unusable_facts;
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
    import_from(Directory::from_source(&Source::default()), file)
}

fn import_from(directory: Directory, file: &str) -> Import {
    let domains = domains();
    let file = file.replace("@@", "@a.example");
    Import::checked(
        people::read(file.as_bytes(), &domains.own, &domains.all).unwrap(),
        directory,
        &domains,
    )
}

fn uploaded(before: &Roster, file: &str, removes_missing: bool) -> Roster {
    let import = import_from(Directory::FILES, file);
    import.merged(
        &import.identified(before),
        Origin::Upload { removes_missing },
        &domains(),
    )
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
fn a_note_names_only_the_fault_that_the_row_has() {
    assert_eq!(
        unusable_facts(&import("Email,Private\nann@@,a@home.example\ncy@@,ann@@")),
        [
            "A private address is left out unless it is a single address outside your domains. Check the private \
          address of cy."
        ]
    );
}

#[test]
fn a_file_replaces_the_facts_that_it_has_and_leaves_the_others() {
    let cases: [(&str, bool, &[&str]); 9] = [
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
            &[
                "ann a@home.example (ben) (sales)",
                "ben b@home.example b.lind (sales)",
                "cy",
            ],
        ),
        (
            "Name,Email,Aliases\nAnn,ann@@,ben@@",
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
        (
            "Email,Members\nann@@,\nsales@@,ann@@;ben@@",
            true,
            &[ANN, BEN, "cy"],
        ),
    ];
    for (file, removes_missing, expected) in cases {
        let after = uploaded(&staff(), file, removes_missing);
        assert_eq!(lines(&after), expected, "{file}");
        assert_eq!(uploaded(&after, file, removes_missing), after, "{file}");
    }
}

#[test]
fn a_leaver_takes_along_only_the_recipients_that_no_other_person_has() {
    let after = uploaded(&staff(), "Name,Email,Aliases\nCy,cy@@,ben@@", true);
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
    before.0.get_mut("ann").unwrap().private.is_waiting = true;
    let mut after = before.clone();
    let form = GroupForm {
        address: "Sales@a.example".to_owned(),
        members: "Ann Berg <ann@a.example>; cy".to_owned(),
        may_answer: true,
    };
    after.set_group(&form, &domains()).unwrap();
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

/// The people after a fetch, as the ledger then has them, and the entries that lead there.
fn fetched(before: &Roster, directory: &str, rows: &str) -> (Roster, Vec<Entry>) {
    let source = Source {
        url: directory.to_owned(),
        ..Source::default()
    };
    let file = format!("Id,Name,Email,Enabled\n{rows}");
    let import = import_from(Directory::from_source(&source), &file);
    let mut after = fed(before, &import, None, u64::MAX, &domains()).0;
    let entries = after.changes_from(before);
    after
        .0
        .values_mut()
        .for_each(|it| it.lineage = Lineage::Same);
    (after, entries)
}

/// Ann and Ben have typed private addresses, and Cy reads Ann's mailbox.
fn staff_with_ids() -> Roster {
    let mut staff = uploaded(
        &Roster::default(),
        "Email,Private\nann@@,a@home.example\nben@@,b@home.example\ncy@@,",
        true,
    );
    let cy = staff.0.get_mut("cy").unwrap();
    cy.addresses.insert("ann".to_owned(), Access::group(false));
    fetched(
        &staff,
        "first",
        "a1,Ann,ann@@,yes\nb1,Ben,ben@@,yes\nc1,Cy,cy@@,yes",
    )
    .0
}

#[test]
fn a_person_is_known_by_the_id_of_the_same_directory() {
    const B: &str = "ben b@home.example";
    let cases: [(&str, &str, &[&str], &str); 7] = [
        ("first", "a2,Ann,ann@@,yes", &["ann", B, "cy"], "new ann"),
        (
            "first",
            "a1,Ann,ann@@,no",
            &["ann a@home.example disabled", B, "cy (ann)"],
            "",
        ),
        (
            "first",
            "a1,Ann,berg@@,yes",
            &[B, "berg a@home.example", "cy (berg)"],
            "berg was ann",
        ),
        (
            "first",
            "a1,Ann,berg@@,yes\na2,Al,ann@@,yes",
            &["ann", B, "berg a@home.example", "cy (berg)"],
            "new ann, berg was ann",
        ),
        (
            "second",
            "a2,Ann,ann@@,yes",
            &["ann a@home.example", B, "cy (ann)"],
            "",
        ),
        // The number of a row is no id.
        (
            "first",
            "7,Ann,ann@@,yes",
            &["ann a@home.example", B, "cy (ann)"],
            "",
        ),
        (
            "first",
            "c1,Ann,ann@@,yes",
            &["ann a@home.example", B, "cy (ann)"],
            "",
        ),
    ];
    for (directory, rows, expected, lineages) in cases {
        let all = format!("{rows}\nb1,Ben,ben@@,yes\nc1,Cy,cy@@,yes");
        let (after, entries) = fetched(&staff_with_ids(), directory, &all);
        assert_eq!(lines(&after), expected, "{rows}");
        let told = entries
            .iter()
            .filter_map(|it| match it.renamed_from.as_str() {
                "" => it.is_successor.then(|| format!("new {}", it.name)),
                former => Some(format!("{} was {former}", it.name)),
            });
        assert_eq!(Vec::from_iter(told).join(", "), lineages, "{rows}");
        assert_eq!(fetched(&after, directory, &all).1, [], "{rows}");
    }
}

#[test]
fn a_directory_that_was_built_anew_is_matched_by_mailbox() {
    let rows = "a2,Ann,ann@@,yes\nb2,Ben,ben@@,yes\nc2,Cy,cy@@,yes";
    let (after, _) = fetched(&staff_with_ids(), "first", rows);
    assert_eq!(lines(&after), lines(&staff_with_ids()));
    let (after, _) = fetched(&after, "first", &rows.replace("a2", "a3"));
    assert_eq!(lines(&after)[0], "ann");
}

#[test]
fn without_an_id_a_typed_private_address_ends_with_its_person() {
    let disabled = uploaded(&staff(), "Email,Enabled\nann@@,no", false);
    assert_eq!(lines(&disabled)[0], "ann a.berg (sales) disabled");
    // An earlier version has kept the address.
    let mut stored = staff();
    stored.0.get_mut("ann").unwrap().is_disabled = true;
    assert_eq!(
        lines(&uploaded(&stored, "Email,Enabled\nann@@,yes", false))[0],
        "ann a.berg (sales)"
    );
    assert_eq!(
        lines(&fetched(&stored, "first", "a2,Al,ann@@,no").0)[0],
        "ann (sales) disabled"
    );
}

#[test]
fn an_upload_asks_about_another_name_and_a_successor_gets_no_old_address() {
    let mut people = uploaded(
        &staff(),
        "Name,Email\nAnn Berg,ann@@\nBen Lind,ben@@",
        false,
    );
    let file = "Name,Email,Private\n\"Berg, ann\",ann@@,a@home.example\nBea New,ben@@,b@home.example\nCy,cy@@,";
    let import = import_from(Directory::FILES, file);
    let asked = Vec::from_iter(
        import
            .name_changes(&people)
            .into_iter()
            .map(|it| it.mailbox),
    );
    assert_eq!(asked, ["ben"]);
    people.give_to_successors(&asked);
    let after = import.merged(
        &people,
        Origin::Upload {
            removes_missing: true,
        },
        &domains(),
    );
    assert_eq!(lines(&after), [ANN, "ben", "cy"]);
    // The company has not corrected its file.
    assert_eq!(lines(&uploaded(&after, file, true)), [ANN, "ben", "cy"]);
    let corrected = uploaded(&after, &file.replace("b@home", "bea@home"), true);
    assert_eq!(corrected.0["ben"].private.address, "bea@home.example");
}

#[test]
fn a_new_id_with_another_name_gets_no_old_private_address() {
    let file = |id, name| format!("Id,Name,Email,Private\n{id},{name},ann@@,a@home.example");
    let before = uploaded(&Roster::default(), &file("a1", "Ann Berg"), true);
    for (name, expected) in [("Ann Berg", "ann a@home.example"), ("Ann New", "ann")] {
        let once = uploaded(&before, &file("a2", name), true);
        let twice = uploaded(&once, &file("a2", name), true);
        assert_eq!([lines(&once), lines(&twice)], [[expected], [expected]]);
    }
}

#[test]
fn mailboxes_are_read_as_people_type_them_and_only_of_the_own_domain() {
    let domain = Domain::parse("example.org").unwrap();
    let read = |text| super::typed_mailboxes(&domain, text, 5);
    let text = "Joe\r\n\r\nKim Lee <KIM@Example.org>; sales, joe,postmaster";
    assert_eq!(read(text).unwrap(), ["joe", "kim", "sales", "postmaster"]);
    for text in [
        "eve@other.org",
        "joe@pc.example.org",
        "*",
        "\"a b\"",
        "anna smith",
        "a,b,c,d,e,f",
    ] {
        assert!(read(text).is_err(), "{text}");
    }
}
