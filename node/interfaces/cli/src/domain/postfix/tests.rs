//! Realistic configurations (`examples.txt`), and random ones.

use std::collections::BTreeMap;

use holdfast_fuzz::Random;
use holdfast_mail::routing::route::Exchanger;

use super::report::Report;
use super::table::Entries;
use super::*;
use crate::domain::{KeyValue, Keys, as_toml, count_domains};

const EXAMPLES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/domain/postfix/examples.txt"
);

/// The pieces of which random configurations are made.
const WORDS: [&str; 41] = [
    "relayhost = ",
    "smtpd_restriction_classes = smtpd_recipient_restrictions",
    "relay unix - - n - - lmtp ",
    "virtual_alias_maps = ",
    "smtpd_recipient_restrictions = ",
    "myorigin = ",
    "check_recipient_access ",
    "warn_if_reject ",
    "${{a} <level {",
    "unionmap:{",
    "smtp inet n - n - - smtpd ",
    "-o ",
    "é",
    "relay_domains = ",
    "transport_maps = ",
    "relay_recipient_maps = ",
    "parent_domain_matches_subdomains = ",
    "recipient_delimiter = ",
    "maximal_queue_lifetime = ",
    "mydestination = ",
    "a.example",
    "$relay_domains",
    "${mydestination?{a}:{b}}",
    "${relay_domains",
    "$$",
    "{",
    "}",
    "!",
    "/file",
    "!/file",
    "hash:/file",
    "inline:{a.example=smtp:[b.example]:26}",
    "pcre:/file",
    "ann@a.example ",
    "@a.example OK",
    ".a.example :",
    "* smtp:[::1]",
    "lmtp:unix:x",
    "\n",
    "\n ",
    "\n#",
];

struct Example<'a> {
    name: &'a str,
    files: Files<'a>,
    gives: &'a str,
}

fn examples(text: &str) -> Vec<Example<'_>> {
    let examples = text.split("\n==== ").skip(1);
    let examples = examples.map(|example| {
        let mut parts = example.split("\n== ");
        let name = parts.next().unwrap();
        let mut files: BTreeMap<&str, &str> =
            parts.filter_map(|part| part.split_once('\n')).collect();
        let gives = files.remove("gives").expect("what it gives").trim_end();
        Example { name, files, gives }
    });
    examples.collect()
}

/// The texts of files by name. A file with the name of a table is that table's export.
pub(super) type Files<'a> = BTreeMap<&'a str, &'a str>;

impl Tables for Files<'_> {
    fn text(&self, file: &str) -> Result<String, String> {
        let text = self.get(file).ok_or("no such file")?;
        Ok((*text).to_owned())
    }

    fn listed(&self, table: &str) -> Option<Result<Entries, String>> {
        self.get(table).map(|text| table::exported(text))
    }
}

fn exchangers(files: &Files<'_>, name: &str) -> Result<Exchangers, String> {
    let mut lines = files.get("DNS").ok_or("no answer")?.lines();
    let Some(records) = lines.find_map(|line| line.strip_prefix(name)) else {
        return Ok(Exchangers::NoDomain);
    };
    let words: Vec<&str> = records.split_whitespace().collect();
    let all = words.chunks(2).map(|record| Exchanger {
        preference: record[0].parse().unwrap(),
        host: record[1].to_owned(),
    });
    Ok(match records {
        "" => Exchangers::Implicit,
        _ => Exchangers::Mx(all.collect()),
    })
}

fn found(files: &Files<'_>) -> (Vec<Keys>, Report) {
    relay::protected(&Postfix {
        parameters: Parameters::parse(files["main.cf"]),
        services: master_cf::services(&files.text("master.cf").unwrap_or_default()),
        exchangers: Box::new(|name: &str| exchangers(files, name)),
        tables: files,
    })
}

/// The printed file, followed by the report with `! ` before each line.
fn rendered(files: &Files<'_>) -> String {
    let (domains, report) = found(files);
    let lines = report.lines().map(|line| format!("! {line}\n"));
    domains.iter().map(as_toml).chain(lines).collect()
}

#[test]
fn the_files_that_people_have_are_understood() {
    let text = std::fs::read_to_string(EXAMPLES).unwrap();
    let examples = examples(&text);
    assert!(examples.len() > 5);
    let wrong = examples
        .iter()
        .filter_map(|Example { name, files, gives }| {
            let given = rendered(files);
            (given.trim_end() != *gives).then(|| format!("==== {name}\n{given}\n"))
        });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "these give something else:\n{wrong}");
}

#[test]
fn what_is_found_can_be_applied_whatever_the_files_have() {
    for seed in 0..4_000 {
        let mut random = Random::new(seed);
        let mut text = |begin: &str| -> String {
            let mut text = begin.to_owned();
            for _ in 0..random.below(30) {
                text.push_str(random.pick(&WORDS).copied().unwrap_or_default());
                text.push_str(if random.below(2) == 0 { " " } else { "" });
            }
            text
        };
        let (main_cf, file) = (text("relay_domains = a.example, "), text(""));
        let files = Files::from([
            ("main.cf", &main_cf[..]),
            ("master.cf", &file),
            ("/file", &file),
        ]);
        let (domains, _) = found(&files);
        let toml: String = domains.iter().map(as_toml).collect();
        if !toml.is_empty() {
            let read = count_domains(toml.as_bytes());
            assert_eq!(read, Ok(domains.len()), "{seed}\n{main_cf}\n{toml}");
        }
    }
}

#[test]
fn no_key_of_a_table_is_left_out_in_silence() {
    let maps = [
        "relay_recipient_maps",
        "virtual_alias_maps",
        "canonical_maps",
        "recipient_canonical_maps",
    ];
    let hosts = ["a.example", "b.example", "pc.a.example", "x.pc.b.example"];
    let mut without_problem = 0;
    for seed in 0..2_000 {
        let mut random = Random::new(seed);
        let mut main_cf = "relay_domains = a.example b.example\nmyorigin = b.example\n".to_owned();
        let mut accepted = Vec::new();
        for parameter in maps {
            let mut entries = String::new();
            for _ in 0..random.below(4) {
                let (local, host) = (format!("u{}", random.below(9)), hosts[random.below(4)]);
                let key = match random.below(6) {
                    0 => format!("@{host}"),
                    1 if host == "b.example" => local.clone(),
                    _ => format!("{local}@{host}"),
                };
                let is_rewritten = random.below(9) == 0;
                let value = if is_rewritten { "x@c.example" } else { &key };
                entries.push_str(&format!("{key}={value},"));
                accepted.push((local, host));
            }
            main_cf.push_str(&format!("{parameter} = inline:{{{entries}}}\n"));
        }
        let (domains, report) = found(&Files::from([("main.cf", &main_cf[..])]));
        for (local, host) in accepted {
            let name = KeyValue::Text(host.to_owned());
            let keys = domains.iter().find(|keys| keys["name"] == name);
            let is_taken = keys.is_some_and(|keys| match keys.get("listed") {
                Some(KeyValue::List(listed)) => listed.contains(&local),
                _ => true,
            });
            assert!(is_taken, "{seed}: {local}@{host}\n{main_cf}");
        }
        without_problem += usize::from(report.problems() == 0);
    }
    assert!(without_problem > 500, "{without_problem}");
}

#[test]
fn references_and_tables_within_each_other_have_an_end() {
    let deep = |begin: &str| format!("{}{}", begin.repeat(5_000), "}".repeat(5_000));
    for value in [deep("${myorigin?"), deep("unionmap:{")] {
        let main_cf = format!("myorigin = a.example\nrelay_domains = {value}");
        let (_, report) = found(&Files::from([("main.cf", &main_cf[..])]));
        assert_eq!(report.problems(), 1);
    }
}
