//! Answers of URLs (`answers.txt`), and lists that are cut into pages at random.

use std::collections::BTreeSet;

use holdfast_fuzz::Random;
use holdfast_mail::Domain;
use holdfast_recipient_files::paging::{Field, Gap, List, Next, NoList, Page, Pages, Step};

fn domain() -> Domain {
    Domain::parse("shop.example").unwrap()
}

fn field(text: &str, separator: &str) -> Option<Field> {
    let (name, value) = text.split_once(separator)?;
    Some(Field {
        name: name.to_owned(),
        value: value.to_owned(),
    })
}

/// `server` gets the parameter of a later page, and answers as a line of `answers.txt`.
fn fetch(mut server: impl FnMut(Option<&Field>) -> String) -> Result<List, NoList> {
    let mut answer = server(None);
    let query = answer
        .strip_prefix('?')
        .and_then(|it| it.split(" ~ ").next())
        .unwrap_or_default();
    let mut pages = Pages::new(
        &Vec::from_iter(query.split('&').filter_map(|it| field(it, "="))),
        false,
    );
    for page in 1..100 {
        let (head, body) = answer.split_once(" ~ ").unwrap_or(("", &answer));
        let step = match Page::read(
            body.as_bytes(),
            field(head, ": ").as_slice(),
            &domain(),
            pages.form(),
        ) {
            Ok(read) => pages.add(read),
            Err(why) if page == 1 => return Err(why),
            Err(why) => Step::End(Some(Gap::PageFailed {
                page,
                why: why.to_string(),
            })),
        };
        answer = match step {
            Step::End(gap) => return pages.finish(gap, &domain()),
            Step::Ask(Next::Link(link)) => server(field(&link[1..], "=").as_ref()),
            Step::Ask(Next::Parameter(parameter)) => server(Some(&parameter)),
        };
    }
    pages.finish(Some(Gap::Circle), &domain())
}

/// Each with its verdict.
fn answers() -> impl Iterator<Item = (&'static str, String)> {
    let users = r#"[{"mail": "ann@shop.example"}, {"mail": "bob@shop.example"}, {"mail": "cy@shop.example"}]"#;
    let lines = "ann@shop.example\nbob@shop.example\ncy@shop.example";
    include_str!("answers.txt")
        .split("\n==== ")
        .skip(1)
        .flat_map(move |section| {
            let (verdict, answers) = section.split_once('\n').unwrap();
            let filled = move |line: &str| {
                line.replace("USERS", users)
                    .replace("LINES", lines)
                    .replace("\\n", "\n")
            };
            answers.lines().map(move |it| (verdict, filled(it)))
        })
}

#[test]
fn an_answer_is_whole_only_if_it_is_bare_or_its_known_paging_has_ended() {
    let mut faults = Vec::new();
    for (expected, answer) in answers() {
        let fetched = fetch(|_| answer.clone());
        let verdict = match &fetched {
            Ok(List { gap: None, .. }) => "whole",
            Ok(list) => {
                assert_eq!(list.clone().declared_whole().gap, None, "{answer}");
                if list.gap.as_ref().is_some_and(Gap::is_normal) {
                    "adds"
                } else {
                    "partial"
                }
            }
            Err(_) => "no list",
        };
        if verdict != expected {
            faults.push(format!("expected {expected}: {answer}\n{fetched:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn a_page_whose_people_have_no_address_is_no_error() {
    for pages in [
        [
            r#"{"value": [{"mail": "ann@shop.example"}], "@odata.nextLink": "?at=2"}"#,
            r#"{"value": [{"id": "7", "title": "Scanner"}]}"#,
        ],
        [
            r#"x-next-page: 2 ~ [{"mail": "ann@shop.example"}]"#,
            r#"[{"id": "7", "mail": null}]"#,
        ],
    ] {
        let list = fetch(|asked| pages[usize::from(asked.is_some())].to_owned()).unwrap();
        assert_eq!((list.names.len(), list.gap), (1, None), "{pages:?}");
    }
}

#[test]
fn a_damaged_answer_is_read_or_refused() {
    let words: [&[u8]; 9] = [
        b"\"",
        b"[",
        b"{}",
        b"\\",
        b"</u>",
        b"-1",
        b" 1",
        b"null",
        "é".as_bytes(),
    ];
    let mut random = Random::new(1);
    for (_, answer) in answers() {
        for _ in 0..100 {
            let damaged = random.mutated(answer.as_bytes(), &[], &words);
            let _any = Page::read(&damaged, &[], &domain(), None);
        }
    }
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    assert!(Page::read(deep.as_bytes(), &[], &domain(), None).is_err());
}

/// The parameter that a server understands, its value for the first page, and the answer.
const SHAPES: [(&str, usize, &str); 20] = [
    (
        "startIndex",
        1,
        r#"{"totalResults": TOTAL, "startIndex": HERE, "itemsPerPage": LENGTH, "Resources": USERS}"#,
    ),
    (
        "startIndex",
        1,
        r#"{"totalResults": TOTAL, "Resources": USERS}"#,
    ),
    (
        "offset",
        0,
        r#"?offset=0 ~ {"total_count": TOTAL, "offset": HERE, "limit": SIZE, "entries": USERS}"#,
    ),
    (
        "offset",
        0,
        r#"?offset=0 ~ {"offset": HERE, "more": MORE, "users": USERS}"#,
    ),
    ("first", 0, "?first=0 ~ USERS"),
    (
        "page",
        1,
        r#"{"page": HERE, "total_pages": PAGES, "data": USERS}"#,
    ),
    ("page", 1, r#"{"total_pages": PAGES, "data": USERS}"#),
    (
        "page",
        1,
        r#"{"users": USERS, "meta": {"pagination": {"next_page": NUMBER}}}"#,
    ),
    (
        "page",
        1,
        r#"{"result": USERS, "result_info": {"page": HERE, "per_page": SIZE, "count": LENGTH}}"#,
    ),
    (
        "page",
        0,
        r#"?page=0 ~ {"content": USERS, "number": HERE, "size": SIZE, "totalPages": PAGES}"#,
    ),
    ("page", 1, "x-total-count: TOTAL ~ USERS"),
    ("page", 1, "x-total-count: TOTAL ~ Mail,Seen\nROWS"),
    ("page", 1, "x-next-page: NUMBER ~ USERS"),
    ("pageNo", 1, "?pageNo=1 ~ Mail,Seen\nROWS"),
    (
        "pageToken",
        1,
        r#"{"users": USERS, "nextPageToken": NUMBER}"#,
    ),
    ("cursor", 1, r#"{"Resources": USERS, "nextCursor": NUMBER}"#),
    ("at", 1, r#"{"value": USERS, "@odata.nextLink": LINK}"#),
    (
        "at",
        1,
        r#"{"total": TOTAL, "next": LINK, "results": USERS}"#,
    ),
    (
        "at",
        1,
        r#"{"items": USERS, "links": [{"rel": "next", "href": LINK}]}"#,
    ),
    (
        "at",
        1,
        r#"{"_embedded": {"users": USERS}, "_links": {"next": {"href": LINK}}}"#,
    ),
];

const ERRORS: [&str; 13] = [
    r#"{"users": ["Session expired"], "data": ["Session expired"]}"#,
    r#"{"users": [{"message": "Try again"}], "value": [{"error": "Busy"}]}"#,
    r#"[{"fehler": "kaputt"}]"#,
    r#"["Unauthorized"]"#,
    r#"{"success": false, "users": [], "data": []}"#,
    r#"{"message": "Slow down", "users": [], "data": []}"#,
    r#"{"fehler": "kaputt", "details": []}"#,
    r#"[{"message": "Session expired"}]"#,
    "{}",
    "null",
    "Busy",
    "No database, write to admin@shop.example",
    "<list><oops/></list>",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    IgnoresParameters,
    ErrorPage,
    /// These two show only beside a total.
    SkipsAPage,
    PagesOverlap,
}

#[test]
fn a_list_cut_into_pages_of_any_shape_is_read_whole_or_counts_as_partial() {
    let mut partial = 0;
    for seed in 0..3_000 {
        let mut random = Random::new(seed);
        let (parameter, first, shape) = SHAPES[random.below(SHAPES.len())];
        let total = 3 + random.below(30);
        let size = 3 + random.below(10);
        let host = |is_ours| {
            if is_ours {
                "shop.example"
            } else {
                "other.example"
            }
        };
        let people = Vec::from_iter(
            (0..total).map(|it| format!("p{it}@{}", host(it < 3 || random.below(3) > 0))),
        );
        let faults = [
            Fault::None,
            Fault::IgnoresParameters,
            Fault::ErrorPage,
            Fault::SkipsAPage,
            Fault::PagesOverlap,
        ];
        let fault = faults[random.below(if shape.contains("TOTAL") { 5 } else { 3 })];
        let step = if parameter.starts_with("page") {
            size
        } else {
            1
        };
        let list = fetch(|asked| {
            let asked =
                asked.filter(|it| it.name == parameter && fault != Fault::IgnoresParameters);
            let here = asked.map_or(first, |it| it.value.parse().unwrap());
            let begin = (here - first) * step;
            let has_more = begin + size < total;
            let next = here + size / step;
            let range = match fault {
                _ if begin == 0 => 0..size,
                Fault::ErrorPage if random.below(2) == 0 => {
                    return ERRORS[random.below(ERRORS.len())].to_owned();
                }
                Fault::SkipsAPage => begin + size..begin + 2 * size,
                Fault::PagesOverlap => begin - 1..total.min(begin + size) - 1,
                _ => begin..begin + size,
            };
            let page = Vec::from_iter(range.filter_map(|it| people.get(it)));
            let now = random.draw().to_string();
            let records = |form: &str, between: &str| {
                Vec::from_iter(
                    page.iter()
                        .map(|it| form.replace("MAIL", it).replace("NOW", &now)),
                )
                .join(between)
            };
            let if_more = |text: String| if has_more { text } else { "null".to_owned() };
            let users = records(
                r#"{"mail": "MAIL", "title": "Sales @ Berlin", "seen": "NOW"}"#,
                ",",
            );
            shape
                .replace("TOTAL", &total.to_string())
                .replace("PAGES", &total.div_ceil(size).to_string())
                .replace("SIZE", &size.to_string())
                .replace("LENGTH", &page.len().to_string())
                .replace("HERE", &here.to_string())
                .replace("MORE", &has_more.to_string())
                .replace("NUMBER", &if_more(next.to_string()))
                .replace("LINK", &if_more(format!("\"?at={next}\"")))
                .replace("USERS", &format!("[{users}]"))
                .replace("ROWS", &records("MAIL,NOW", "\n"))
        });
        let story = format!("seed {seed}: {fault:?}, {total} by {size}, {shape}\n{list:?}");
        let list = list.expect(&story);
        let ours = people
            .iter()
            .filter_map(|it| it.strip_suffix("@shop.example"));
        let ours = BTreeSet::from_iter(ours.map(str::to_owned));
        if list.gap.is_none() {
            assert_eq!(list.names, ours, "{story}");
        } else {
            assert!(
                fault != Fault::None && list.names.contains("p0") && list.names.is_subset(&ours),
                "{story}"
            );
            partial += 1;
        }
    }
    assert!(partial > 1_000, "{partial}");
}
