//! Reads a file for `domain apply`: the wanted settings of many domains, in TOML, as a table (CSV or a workbook), or as
//! a plain list.
//!
//! `toml.rs`, `csv.rs` and `plain.rs` turn the text into [`Row`]s, and `entry.rs` interprets the keys. Files that the
//! values name are not opened here.

pub(crate) mod csv;
pub(crate) mod entry;
pub(crate) mod plain;
pub(crate) mod toml;

use std::collections::BTreeMap;

use holdfast_mail::Domain;
use holdfast_recipient_files::Unusable;

use crate::output::plain;
use entry::{Entry, plain_key};

/// Only the first mistakes are shown, because one often causes the next.
const MISTAKES_SHOWN: usize = 10;

/// The keys and values of one domain, before they are interpreted.
#[derive(Debug, PartialEq)]
pub(super) struct Row {
    pub(super) line: usize,
    pub(super) fields: Vec<Field>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Field {
    pub(super) key: String,
    /// The line of the key. In a table, that is the row of titles.
    pub(super) key_line: usize,
    pub(super) value: Value,
    pub(super) line: usize,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Text(String),
    List(Vec<String>),
}

impl Value {
    fn is_undecoded(&self) -> bool {
        let texts = match self {
            Self::Text(text) => std::slice::from_ref(text),
            Self::List(texts) => texts,
        };
        texts
            .iter()
            .any(|it| it.contains(char::REPLACEMENT_CHARACTER))
    }
}

/// What is wrong in a line, and what to write there.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) text: String,
}

impl Mistake {
    pub(super) fn new(line: usize, text: impl Into<String>) -> Self {
        Self {
            line,
            text: text.into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Read {
    pub(super) entries: Vec<Entry>,
    /// The titles of the columns that are left out.
    pub(super) own_columns: Vec<String>,
}

/// The text of a file, or of the one sheet that has domains.
fn text_of(file: &[u8]) -> Result<String, String> {
    let texts = holdfast_recipient_files::texts(file).map_err(|why| why.to_string())?;
    let with_line_feeds = |text: String| {
        if text.contains('\r') {
            text.replace("\r\n", "\n").replace('\r', "\n")
        } else {
            text
        }
    };
    let mut texts = Vec::from_iter(texts.into_iter().map(with_line_feeds));
    if texts.len() > 1 {
        let is_domain = |field: &Field| {
            plain_key(&field.key) == "name"
                && matches!(&field.value, Value::Text(name) if name.contains('.') && Domain::parse(name.trim()).is_ok())
        };
        // A sheet with a mistake may be the one that is meant.
        let has_domains = |text: &String| {
            csv::table(text).map_or(true, |table| {
                table
                    .rows
                    .iter()
                    .any(|row| row.fields.iter().any(is_domain))
            })
        };
        texts.retain(|text| csv::title_line(text).is_some() && has_domains(text));
    }
    match <[String; 1]>::try_from(texts) {
        Ok([text]) => Ok(text),
        Err(none) if none.is_empty() => Err(
            "no sheet of the workbook has domains below the title `name` or `domain`".to_owned(),
        ),
        Err(_) => {
            Err("several sheets of the workbook have domains; save the right one as CSV".to_owned())
        }
    }
}

/// Reads a file in TOML, as a table or as a list.
///
/// # Errors
/// The mistakes, each with its line.
pub(super) fn read_all(file: &[u8]) -> Result<Read, String> {
    let text = text_of(file)?;
    let mut own_columns = Vec::new();
    let has_titles = csv::title_line(&text).is_some() && !text.contains("[[domain]]");
    let mut entries = Vec::new();
    let mut mistakes = Vec::new();
    let mut undecoded_line = None;
    let take = |row: Row| {
        let undecoded = row.fields.iter().find(|it| it.value.is_undecoded());
        undecoded_line = undecoded_line.or(undecoded.map(|field| field.line));
        match Entry::from_row(row) {
            Ok(entry) => entries.push(entry),
            Err(more) => mistakes.extend(more),
        }
    };
    let read = if !has_titles && is_toml(&text) {
        toml::rows(&text, take)
    } else if !has_titles && plain::is_plain_list(&text) {
        plain::rows(&text).map(|rows| rows.into_iter().for_each(take))
    } else {
        csv::table(&text).map(|table| {
            own_columns = table.own_columns;
            table.rows.into_iter().for_each(take);
        })
    };
    read.map_err(mistakes_text)?;
    if let Some(line) = undecoded_line {
        return Err(Unusable::NotUtf8 { line }.to_string());
    }
    mistakes.extend(named_twice(&entries));
    match (mistakes.is_empty(), entries.is_empty()) {
        (false, _) => Err(mistakes_text(mistakes)),
        (true, true) => Err("the file names no domain".to_owned()),
        (true, false) => Ok(Read {
            entries,
            own_columns,
        }),
    }
}

#[cfg(test)]
pub(super) fn read(file: &[u8]) -> Result<Vec<Entry>, String> {
    read_all(file).map(|it| it.entries)
}

#[cfg(test)]
pub(crate) fn count_domains(file: &[u8]) -> Result<usize, String> {
    read(file).map(|entries| entries.len())
}

/// Whether the first line with content is a TOML table header or an assignment.
fn is_toml(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| {
        line.starts_with('[') || line.contains('=') && csv::separator_line(line).is_none()
    })
}

fn named_twice(entries: &[Entry]) -> Vec<Mistake> {
    let mut lines: BTreeMap<&Domain, usize> = BTreeMap::new();
    let mut mistakes = Vec::new();
    for entry in entries {
        if let Some(before) = lines.insert(&entry.name, entry.line) {
            let name = entry.name.to_unicode();
            mistakes.push(Mistake::new(
                entry.line,
                format!("{name} is in line {before} already; name each domain once"),
            ));
        }
    }
    mistakes
}

/// One line for each mistake, in the order of the file.
fn mistakes_text(mut mistakes: Vec<Mistake>) -> String {
    mistakes.sort();
    mistakes.dedup();
    let shown = mistakes.iter().take(MISTAKES_SHOWN);
    let mut lines: Vec<String> = shown
        .map(|mistake| format!("line {}: {}", mistake.line, plain(&mistake.text)))
        .collect();
    match mistakes.len().saturating_sub(MISTAKES_SHOWN) {
        0 => {}
        more => lines.push(format!("and {more} more")),
    }
    lines.join("\n       ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOML: &str = r#"
# Customers of the north.
[[domain]]
name = "shop.example"
primary = "mail.shop.example:25"
quota = "10 GB"
ping = true
listed = ["ann", "Bob@shop.example"]

[[domain]]
name = "grün.example"
while-up = "defer"
pickup_acl = ["192.0.2.0/24"]
"#;

    const CSV: &str = "\
Name;Primary;Quota;Ping;Listed;While up;Askers;Remarks
shop.example;mail.shop.example:25;10 GB;TRUE;ann, Bob@shop.example;;;pays by invoice
grün.example;;;;;Defer;192.0.2.0/24
";

    #[test]
    fn a_table_says_the_same_as_toml() {
        let entries = |file: &[u8]| -> Vec<Entry> {
            let mut entries = read(file).unwrap();
            entries.iter_mut().for_each(|entry| entry.line = 0);
            entries
        };
        let expected = entries(TOML.as_bytes());
        assert_eq!(expected.len(), 2);
        assert_eq!(expected[1].name.as_str(), "xn--grn-ioa.example");
        assert_eq!(entries(CSV.as_bytes()), expected);
        let tabs = CSV.replace(", ", " ").replace(';', "\t");
        assert_eq!(entries(tabs.as_bytes()), expected);
        let commas = CSV.replace(", ", " ").replace(';', ",");
        assert_eq!(entries(commas.as_bytes()), expected);
        assert_eq!(entries(format!("sep=;\n{CSV}").as_bytes()), expected);
        // As Excel and PowerShell save it.
        for text in [TOML, CSV] {
            let text = text.replace('\n', "\r\n");
            let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(entries(&[b"\xff\xfe", &wide[..]].concat()), expected);
            assert_eq!(entries(format!("\u{feff}{text}").as_bytes()), expected);
        }
    }

    #[test]
    fn each_mistake_is_named_with_its_line_and_what_to_write() {
        for (file, why) in [
            (
                "[[domain]]\nname = \"a.example\"\nqota = \"1 GB\"\n",
                "line 3: unknown key `qota`; did you mean `quota`?",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nquota = \"lots\"\n",
                "line 3: quota = \"lots\": not a size such as 500MB or 10GB, nor `none`",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nhold = 30d\n",
                "line 3: the value needs quotes; write: hold = \"30d\"",
            ),
            (
                "[[domain]]\nname = \"a.example\"\n\n[[domain]]\nname = \"A.example.\"\n",
                "line 4: a.example is in line 1 already; name each domain once",
            ),
            (
                "[a.example]\nquota = \"1 GB\"\n",
                "line 1: unknown key `a`; begin each domain with [[domain]], and name it below: name = \"example.org\"",
            ),
            (
                "[[domain]]\nquota = \"1 GB\"\n",
                "line 1: the domain has no name; write: name = \"example.org\"",
            ),
            (
                "[[domain]]\nname = \"a.example\"\ntls = \"always\"\n",
                "line 3: tls = \"always\": not one of `auto`, `opportunistic`, `required`, `verified`",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nlisted = [\"ann@b.example\"]\n",
                "line 3: listed: \"ann@b.example\" is neither a name, an address of a.example",
            ),
            (
                "name,hold\na.example,soon\n",
                "line 2: hold = \"soon\": not a time span such as 5d",
            ),
            (
                "name,hodl\na.example,5d\n",
                "line 1: unknown key `hodl`; did you mean `hold`?",
            ),
            (
                "domain;quota\na.example;1 GB;x\n",
                "line 2: the row has more cells than there are titles",
            ),
            (
                "domain;quota\n\n\"a.example\n",
                "line 3: the quote (\") is not closed",
            ),
            (
                "a.example;mail.a.example\n",
                "line 1: no row has the title `name`; begin the table with: name;primary;quota",
            ),
            (
                "NAME\tQUOTA\tQuota\na.example\t1 GB\t2 GB\n",
                "line 1: `quota` is there twice",
            ),
            (
                "name;primary\n#NAME?;mail.a.example\n",
                "line 2: name: the spreadsheet has no value there, but an error (#NAME?)",
            ),
            (
                "Domain,Quota (GB)\na.example,5\n",
                "line 1: unknown key `quota_(gb)`",
            ),
            (
                "Domain,Lifetme\na.example,5d\n",
                "line 1: unknown key `lifetme`",
            ),
            (
                "name;plan \u{1b}[2Jx\na.example;#REF!\n",
                "line 2: plan  [2Jx: the spreadsheet",
            ),
            (
                "name\nShop AG\n",
                "line 2: \"Shop AG\" is not a domain name such as example.org",
            ),
            (
                "name\nGRÜN.example\nxn--grn-ioa.example\n",
                "line 3: grün.example is in line 2 already; name each domain once",
            ),
            (
                "name;quota\na.example;1.000 MB\n",
                "line 2: quota = \"1.000 MB\": the dot in",
            ),
            (
                "name;quota\na.example;500\n",
                "line 2: quota = \"500\": the unit is missing; write \"500 MB\"",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nhold = 2026-12-31\n",
                "line 3: hold = \"2026-12-31\": not a time span such as 5d",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nprimary = \"\"\n",
                "line 3: primary = \"\": there is no value",
            ),
            (
                "[[domain]]\nname = \"a.example\"\nlisted = []\n",
                "line 3: listed: the list is empty; remove the line, or write: recipients = \"any\"",
            ),
            (
                "[[domain]]\nname = \"a.example\"\npickup_acl = []\n",
                "line 3: pickup_acl: the list is empty; write \"nobody\"",
            ),
            ("# nothing yet\n", "the file names no domain"),
            ("", "the file is empty"),
        ] {
            let mistakes_text = read(file.as_bytes()).unwrap_err();
            assert!(mistakes_text.starts_with(why), "{file}\n{mistakes_text}");
        }
    }
    #[test]
    fn a_table_is_understood_whatever_a_spreadsheet_adds() {
        let entries = |file: &str| -> Vec<Entry> {
            let mut entries = read(file.as_bytes()).unwrap();
            entries.iter_mut().for_each(|entry| entry.line = 0);
            entries
        };
        let expected = entries("name;primary\na.example;mx\n");
        for file in [
            "# Customers, north, 2026\n\nNAME;PRIMARY;;\n;;;\nA.example;MX;;\n",
            "\"sep=,\"\n\"Domain\" , \"Primary\"\n\"a.example\" , \"Mx\",\n",
            "Primary\tName\nmx\ta.example.\u{200b}\n# old.example\tmx\n",
        ] {
            assert_eq!(entries(file), expected, "{file}");
        }
        let export = "example.net: 5\" rack, state = 2026\n\nID;Name;Domain;Next due date;Primary\n7;Ann Lee;a.example;#N/A;mx\n";
        assert_eq!(entries(export), expected);
        assert_eq!(
            read_all(export.as_bytes()).unwrap().own_columns,
            ["ID", "Name", "Next due date"]
        );
    }

    #[test]
    fn names_of_people_and_files_stay_as_they_are_written() {
        let file = "[[domain]]\nname = \"a.example\"\nlogin = \"Ann ’“X”\"\nsecret_file = \"North – 1.txt\"\n";
        let entries = read(file.as_bytes()).unwrap();
        let route = &entries[0].route;
        assert_eq!(route.login.as_deref(), Some("Ann ’“X”"));
        assert_eq!(route.secret_file, Some("North – 1.txt".into()));
        // Typographic quotes are replaced only in a file that is invalid with them.
        let curly = read("[[domain]]\nname = “a.example”\n".as_bytes()).unwrap();
        assert_eq!(curly[0].name.as_str(), "a.example");
    }

    #[test]
    fn a_file_may_have_ten_thousand_domains() {
        let row = |number| format!("shop{number}.example;mail.shop{number}.example:25;10 GB\n");
        let rows: String = (0..10_000).map(row).collect();
        let file = format!("name;primary;quota\n{rows}");
        assert_eq!(read(file.as_bytes()).unwrap().len(), 10_000);
        let again = format!("{file}SHOP7.example;;\n");
        let mistakes_text = read(again.as_bytes()).unwrap_err();
        assert_eq!(
            mistakes_text,
            "line 10002: shop7.example is in line 9 already; name each domain once"
        );
    }
}
