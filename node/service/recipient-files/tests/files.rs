//! Files as people have them (`files.txt`), and files made at random.

use std::collections::BTreeSet;

use holdfast_fuzz::Random;
use holdfast_mail::Domain;
use holdfast_recipient_files::feed::Feed;
use holdfast_recipient_files::{FILE_BYTES_MAX, RecipientFile, Unusable, people, read};

fn domain() -> Domain {
    Domain::parse("shop.example").unwrap()
}

/// How programs save a text.
const ENCODINGS: [&str; 6] = [
    "UTF-8",
    "UTF-8 with a mark",
    "UTF-16LE with a mark",
    "UTF-16BE with a mark",
    "Windows-1252",
    "UTF-8 with a NUL at the end",
];

const LINE_ENDS: [&str; 3] = ["\n", "\r\n", "\r"];

/// The text as a file; `None`: the encoding lacks a letter.
fn saved(text: &str, encoding: &str) -> Option<Vec<u8>> {
    let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let marked = |mark: &[u8], text: Vec<u8>| [mark, &text].concat();
    Some(match encoding {
        "UTF-8" => text.as_bytes().to_vec(),
        "UTF-8 with a mark" => marked(b"\xef\xbb\xbf", text.as_bytes().to_vec()),
        "UTF-8 with a NUL at the end" => [text.as_bytes(), b"\0"].concat(),
        "UTF-16LE with a mark" => marked(b"\xff\xfe", wide(u16::to_le_bytes)),
        "UTF-16BE with a mark" => marked(b"\xfe\xff", wide(u16::to_be_bytes)),
        "UTF-16LE" => wide(u16::to_le_bytes),
        "Windows-1252" => {
            let (file, _, has_lost) = encoding_rs::WINDOWS_1252.encode(text);
            return (!has_lost).then(|| file.into_owned());
        }
        _ => panic!("{encoding}"),
    })
}

/// Whether a file with other letters than ASCII was refused for its encoding. That is right if it has no other result.
fn is_excused(result: &str, text: &str, encoding: &str) -> bool {
    encoding == "Windows-1252" && !text.is_ascii() && result.contains("save the file as UTF-8")
}

#[test]
fn bytes_that_do_not_decode_matter_only_in_what_would_be_stored() {
    let old = |text| saved(text, "Windows-1252").unwrap();
    let not_utf8 = |line| Some(Unusable::NotUtf8 { line });
    let export = old("Name;Straße;Mail\nJürgen Müller;Weg 1;jm@shop.example\n");
    assert_eq!(
        rendered(&read(&export, &domain())),
        "takes jm\nleaves no_address 1\n"
    );
    assert_eq!(people::read(&export, &domain(), &[]).err(), not_utf8(2));
    for text in [
        "# Grüße\nann@shop.example\nJürgen@shop.example",
        "# Grüße\nann\némile",
    ] {
        assert_eq!(read(&old(text), &domain()).err(), not_utf8(3), "{text}");
    }
    let idn = Domain::parse("müller.example").unwrap();
    assert_eq!(
        read(&old("a@b.example\nann@müller.example"), &idn).err(),
        not_utf8(2)
    );
    for text in [
        "a.example\njürgen@a.example",
        "a.example\nmüller.example\nann@a.example",
    ] {
        assert_eq!(Feed::read(&old(text)).err(), not_utf8(2), "{text}");
    }
    assert!(read(b"A\0B,ann@shop.example", &domain()).is_ok());
    let without_mark = saved("ann\nbob", "UTF-16LE").unwrap();
    assert_eq!(read(&without_mark, &domain()).err(), not_utf8(1));
}

/// `<U+200B>` as that letter.
fn letters(text: &str) -> String {
    let mut parts = text.split("<U+");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (code, rest) = part.split_once('>').expect("an end");
        let letter = u32::from_str_radix(code, 16).ok().and_then(char::from_u32);
        out.push(letter.expect("a letter"));
        out.push_str(rest);
    }
    out
}

/// What was read, as the examples say it.
fn rendered(read: &Result<RecipientFile, Unusable>) -> String {
    let found = match read {
        Ok(found) => found,
        Err(why) => return format!("refuses {why}\n"),
    };
    let names: Vec<&str> = found.names.iter().map(String::as_str).collect();
    let mut rendered = format!("takes {}\n", names.join(" "));
    for (why, lines) in found.left_out.iter() {
        let mut numbers = String::new();
        for number in &lines.numbers {
            numbers.push_str(&format!(" {number}"));
        }
        rendered.push_str(&format!("leaves {}{numbers}\n", why.word()));
    }
    rendered
}

#[test]
fn exports_say_whose_the_addresses_are() {
    let others = [Domain::parse("shop.test").unwrap()];
    for example in include_str!("people.txt").split("\n==== ").skip(1) {
        let (name, rest) = example.split_once('\n').unwrap();
        let (expected, text) = rest.split_once("\n----\n").unwrap();
        for (encoding, end) in ENCODINGS
            .into_iter()
            .flat_map(|it| LINE_ENDS.map(|end| (it, end)))
        {
            let file = saved(&text.replace('\n', end), encoding).unwrap();
            let lines = match people::read(&file, &domain(), &others) {
                Ok(people) => {
                    let persons = people.persons.into_iter().map(|(mailbox, person)| {
                        let name = person.name.map(|it| format!("({it})"));
                        let state =
                            (person.is_disabled == Some(true)).then(|| "disabled".to_owned());
                        let facts = [Some(mailbox), name, person.private, state];
                        format!(
                            "person {}",
                            Vec::from_iter(facts.into_iter().flatten()).join(" ")
                        )
                    });
                    let aliases = people.aliases.into_iter().map(|(name, behind)| {
                        let kind = if people.groups.contains(&name) {
                            "group"
                        } else {
                            "alias"
                        };
                        behind
                            .iter()
                            .fold(format!("{kind} {name}"), |line, it| line + " " + it)
                    });
                    let incomplete = people.incomplete.into_iter().flat_map(|(fact, names)| {
                        names
                            .into_iter()
                            .map(move |it| format!("incomplete {it} {fact:?}"))
                    });
                    persons.chain(aliases).chain(incomplete).collect()
                }
                Err(why) => vec![format!("refuses {why}")],
            };
            let found = lines.join("\n");
            if !is_excused(&found, text, encoding) {
                assert_eq!(found, expected, "{name}, {encoding}, {end:?}");
            }
        }
    }
}

#[test]
fn files_as_people_have_them() {
    let examples = include_str!("files.txt");
    let examples: Vec<_> = examples.split("\n==== ").skip(1).collect();
    assert!(examples.len() > 40, "the examples are missing");
    let mut faults = Vec::new();
    for example in examples {
        let (head, file) = example.split_once("\n----\n").expect(example);
        let (name, expected) = head.split_once('\n').expect(example);
        let file = letters(file);
        let (domain, expected) = match expected.strip_prefix("domain ") {
            Some(rest) => {
                let (domain, expected) = rest.split_once('\n').expect(example);
                (Domain::parse(&letters(domain)).unwrap(), expected)
            }
            None => (domain(), expected),
        };
        for encoding in ENCODINGS {
            for end in LINE_ENDS {
                let Some(bytes) = saved(&file.replace('\n', end), encoding) else {
                    continue;
                };
                let rendered = rendered(&read(&bytes, &domain));
                let is_right = match expected.strip_prefix("refuses ") {
                    Some(part) => rendered.starts_with("refuses ") && rendered.contains(part),
                    None => rendered.trim_end() == expected,
                };
                if !is_right && !is_excused(&rendered, &file, encoding) {
                    faults.push(format!("{name} ({encoding}, {end:?})\n{rendered}"));
                    break;
                }
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn no_password_is_taken_or_shown() {
    for file in [
        "anna:$6$SECRET$SECRET:19000::::::\nbad..name(:$6$SECRET:19000::::::",
        "root:$y$SECRET:19000:0:99999:7:::\nanna:SECRET:19000:0:99999:7:::",
        "anna:SECRET:1:1::/home/shop/mail/other.example/anna:/home/shop",
        "anna@other.example:{PLAIN}SECRET::::::",
        "#anna@shop.example:$1$SECRET",
        "local_part,password,domain\nanna,SECRET,other.example\nbob,SECRET,shop.example",
        "Name;Password;FullName;MailAddress\n;SECRET;Nobody;\nanna;SECRET;Anna;anna",
    ] {
        let all = format!("{:?}", read(file.as_bytes(), &domain()));
        assert!(!all.to_uppercase().contains("SECRET"), "{all}");
    }
}

#[test]
fn the_local_parts_of_a_table_are_taken_in_whichever_column_they_stand() {
    for seed in 0..2_000 {
        let mut random = Random::new(seed);
        let separator = [",", ";", "\t", " | "][random.below(4)];
        let name = ["local_part", "Username", "Mailbox"][random.below(3)];
        let turn = random.below(4);
        let row = |mut cells: [&str; 4]| {
            cells.rotate_left(turn);
            cells.join(separator) + "\n"
        };
        let mut text = row([name, "Full name", "domain", "password"]);
        let mut names = BTreeSet::new();
        for at in 0..1 + random.below(20) {
            let local = format!("u.{}", random.below(99));
            let is_ours = at == 0 || random.below(3) > 0;
            let host = if is_ours {
                "Shop.example"
            } else {
                "other.example"
            };
            let secret = ["p@ss", "$6$a$b", ""][random.below(3)];
            text.push_str(&row([&local, "\"Berg, A; B\"", host, secret]));
            names.extend(is_ours.then_some(local));
        }
        let found = read(text.as_bytes(), &domain()).map(|found| found.names);
        assert_eq!(found, Ok(names), "seed {seed}\n{text}");
    }
}

/// A random table or list, with the addresses that are in it.
fn made_up(random: &mut Random) -> (String, BTreeSet<String>) {
    let pick =
        |random: &mut Random, from: &[&str]| random.pick(from).copied().unwrap_or("").to_owned();
    let separator = pick(random, &[",", ";", "\t", ", "]);
    let end = pick(random, &LINE_ENDS);
    let quote = pick(random, &["", "\""]);
    let form = random.below(5);
    let columns = 1 + random.below(4);
    let mut names = BTreeSet::new();
    let mut text = pick(
        random,
        &["", "#TYPE Made.Up", "E-Mail", "Recipients of the shop"],
    ) + &end;
    for _ in 0..1 + random.below(30) {
        let mut cells = Vec::new();
        for column in 0..columns {
            let name = format!(
                "{}{}",
                pick(random, &["anna", "Bob.", "o'", "x-", "r+d", "4"]),
                random.below(99)
            );
            let has_address = column == 0 || random.below(4) == 0;
            let host = match random.below(5) {
                0 => "other.example",
                1 => "Shop.EXAMPLE",
                _ => "shop.example",
            };
            if has_address && host != "other.example" {
                names.insert(name.to_lowercase());
            }
            let cell = match (has_address, form) {
                (false, _) => pick(random, &["", "Oslo", "two words", "17", "a \u{e9}"]),
                (_, 0) => format!("Anna Berg <{name}@{host}>"),
                (_, 1) => format!("SMTP:{name}@{host}"),
                (_, 2) => format!(" {name}@{host} "),
                _ => format!("{name}@{host}"),
            };
            cells.push(format!("{quote}{cell}{quote}"));
        }
        text.push_str(&cells.join(&separator));
        text.push_str(&end);
        if random.below(9) == 0 {
            text.push_str(&end);
        }
    }
    (text, names)
}

#[test]
fn all_addresses_of_the_domain_are_taken_and_no_others_whatever_the_file_looks_like() {
    let mut taken = 0;
    for seed in 0..4_000 {
        let mut random = Random::new(seed);
        let (text, names) = made_up(&mut random);
        let encoding = ENCODINGS[random.below(ENCODINGS.len())];
        let file = saved(&text, encoding).expect("its letters are in all");
        let found = match read(&file, &domain()) {
            Ok(found) => found.names,
            Err(Unusable::NoRecipient { .. }) => BTreeSet::new(),
            Err(why) => panic!("seed {seed}: {why}\n{text}"),
        };
        assert_eq!(found, names, "seed {seed}, {encoding}\n{text}");
        taken += names.len();
    }
    assert!(taken > 50_000, "{taken}");
}

#[test]
fn damaged_files_are_read_or_refused_and_what_is_taken_can_be_listed() {
    for seed in 0..20_000 {
        let mut random = Random::new(seed);
        let (text, _) = made_up(&mut random);
        let words: [&[u8]; 9] = [
            b"\"",
            b"@",
            b"*",
            b"@shop.example",
            b"dn: x\n",
            b" ",
            b"\0",
            b"\xff",
            b"=",
        ];
        let file = random.mutated(text.as_bytes(), &[], &words);
        let Ok(found) = read(&file, &domain()) else {
            continue;
        };
        for name in found.names {
            let address = holdfast_mail::Address::parse(&format!("{name}@shop.example"), true);
            assert!(
                address.is_ok() && name == name.to_lowercase(),
                "seed {seed}: {name:?}"
            );
        }
    }
}

#[test]
fn what_is_no_text_or_too_large_is_refused_at_once() {
    let too_large = vec![b'a'; FILE_BYTES_MAX + 1];
    for (file, why) in [
        (&too_large[..], "the file is larger than 32 MiB"),
        (
            b"PK\x03\x04\x14",
            "the file is an archive, or a damaged workbook",
        ),
        (b"%PDF-1.7", "the file is a PDF"),
        (b"", "the file is empty"),
    ] {
        let refused = read(file, &domain()).unwrap_err().to_string();
        assert!(refused.starts_with(why), "{refused}");
    }
}

/// Quadratic work on any of these would take hours.
#[test]
#[ignore = "only ops/soak runs it: it has a stopwatch"]
fn the_worst_files_cost_no_more_than_their_size() {
    let begun = std::time::Instant::now();
    for piece in [
        "@",
        "a@",
        "\"",
        "\"@",
        "\"\n",
        "a\"\n\n",
        " @shop.example",
        "a@shop.example",
        "=",
        "é",
        "ü@é",
        "dn:\n",
        "dn: a\n b\n",
        "\"a\"@shop.example",
        ",",
        "a:b\n",
        "\u{1b}[",
        "#",
        "\r",
        "{a",
        " {a@...x\n",
        "user,domain\n",
        "a:$6$:1\n",
        "$a",
    ] {
        let file = piece.repeat(1_000_000 / piece.len());
        let _any = read(file.as_bytes(), &domain());
    }
    assert!(begun.elapsed().as_secs() < 60, "{:?}", begun.elapsed());
}

#[test]
fn a_directorys_id_is_read_and_the_number_of_a_row_is_not() {
    let ldif = "dn: cn=a\ncn: A\nmail: anna@shop.example\n";
    for (file, id) in [
        (format!("{ldif}entryUUID: 5f0c-1"), Some("5f0c-1")),
        (format!("{ldif}objectGUID:: /v8AAQ=="), Some("/v8AAQ==")),
        (
            "Object Id,Name,Email\n5f0c-1,A,anna@shop.example".to_owned(),
            Some("5f0c-1"),
        ),
        ("Id,Name,Email\n17,A,anna@shop.example".to_owned(), None),
        (
            r#"[{"id": 17, "name": "A", "email": "anna@shop.example"}]"#.to_owned(),
            None,
        ),
        (
            r#"[{"id": "17", "displayName": "A", "userName": "anna@shop.example"}]"#.to_owned(),
            Some("scim 17"),
        ),
    ] {
        let people = people::read(file.as_bytes(), &domain(), &[]).unwrap();
        assert_eq!(people.persons["anna"].id.as_deref(), id, "{file}");
    }
}

fn rendered_feed(read: Result<Feed, Unusable>) -> String {
    let feed = match read {
        Ok(feed) => feed,
        Err(why) => return format!("refuses {why}"),
    };
    let lists = feed.domains().map(|domain| {
        let names = feed.names(domain).into_iter();
        names.fold(format!("{domain}:"), |line, name| line + " " + name)
    });
    let left_out = feed.left_out.iter().map(|(why, lines)| {
        let numbers = lines.numbers.iter();
        numbers.fold(format!("leaves {}", why.word()), |line, it| {
            format!("{line} {it}")
        })
    });
    Vec::from_iter(lists.chain(left_out)).join("\n")
}

#[test]
fn a_feed_gives_each_declared_domain_its_names_however_it_is_saved() {
    for example in include_str!("feeds.txt").split("\n==== ").skip(1) {
        let (name, rest) = example.split_once('\n').unwrap();
        let (expected, text) = rest.split_once("\n----\n").unwrap();
        for encoding in ENCODINGS {
            for end in LINE_ENDS {
                let file = saved(&text.replace('\n', end), encoding).unwrap();
                let found = rendered_feed(Feed::read(&file));
                if !is_excused(&found, text, encoding) {
                    assert_eq!(found, expected, "{name}: {encoding}, {end:?}");
                }
            }
        }
    }
}

#[test]
fn a_feed_of_mixed_parts_in_any_order_has_exactly_the_addresses_of_its_declared_domains() {
    for seed in 0..500 {
        let mut random = Random::new(seed);
        let declared = 1 + random.below(5);
        let mut parts = Vec::from_iter((0..declared).map(|it| format!("d{it}.example\n")));
        let mut expected = vec![BTreeSet::new(); declared];
        for _ in 0..random.below(30) {
            let (of, local) = (random.below(7), format!("u.{}", random.below(50)));
            let domain = format!("d{of}.example");
            let part = match random.below(7) {
                0 => format!("{local}@{domain}\n"),
                1 => format!("{local}@{domain}\tboss@outside.example\n"),
                2 => format!("\"A, B\";{}@{domain}\r\n", local.to_uppercase()),
                3 => format!("[\"{local}@{domain}\"]"),
                4 => format!("[{{\"local_part\": \"{local}\",\n\"domain\":\n\"{domain}\"\n}}]"),
                5 => format!("{{\"items\": [{{\"email\": \"{local}@{domain}\"}}]}}\n"),
                _ => format!("local_part|domain\n{local}|{domain}\n"),
            };
            parts.insert(random.below(parts.len() + 1), part);
            expected.get_mut(of).map(|names| names.insert(local));
        }
        let text = parts.concat();
        let feed = Feed::read(text.as_bytes()).unwrap();
        let names = |domain| BTreeSet::from_iter(feed.names(domain).into_iter().map(str::to_owned));
        assert_eq!(
            Vec::from_iter(feed.domains().map(names)),
            expected,
            "{seed}\n{text}"
        );
    }
}
