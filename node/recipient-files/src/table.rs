//! Tables with a row of titles, and the names without a domain in them: `local_part,domain`, and Kerio's export.

use holdfast_mail::Domain;

use crate::addresses::{self, Sighting};
use crate::left_out::Why;
use crate::names::{Bare, Named};
use crate::records::Record;

/// `|` is that of the clients of databases.
const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];

/// Rows that may stand above the titles.
const ABOVE_MAX: usize = 10;

/// Cells of a row that are looked at.
const COLUMNS_MAX: usize = 1_000;

/// Titles, as letters and digits in lower case.
const LOCAL_PARTS: [&str; 2] = ["localpart", "localparts"];
const DOMAINS: [&str; 5] = [
    "domain",
    "domainname",
    "domainpart",
    "maildomain",
    "emaildomain",
];
const MAILBOXES: [&str; 15] = [
    "account",
    "address",
    "alias",
    "aliases",
    "email",
    "emailaddress",
    "login",
    "loginname",
    "mail",
    "mailaddress",
    "mailbox",
    "mailname",
    "recipient",
    "user",
    "username",
];
const KERIO: [&str; 2] = ["name", "mailaddress"];
const SECRETS: [&str; 4] = ["password", "passwd", "passwort", "crypt"];

/// The row of titles.
pub(crate) struct Titles {
    /// The place of its record.
    pub(crate) at: usize,
    separator: char,
    pub(crate) words: Vec<String>,
}

impl Titles {
    /// The first row that has several cells, no address, and one of the titles that `is_wanted`.
    pub(crate) fn find(records: &[Record<'_>], is_wanted: impl Fn(&str) -> bool) -> Option<Self> {
        let rows = records.iter().enumerate();
        let rows = rows.filter(|(_, record)| !record.is_comment);
        let mut rows = rows
            .take(ABOVE_MAX + 1)
            .take_while(|(_, record)| !record.text.contains('@'));
        rows.find_map(|(at, record)| {
            let count = |separator: &char| record.text.matches(*separator).count();
            let separator = SEPARATORS.into_iter().max_by_key(count)?;
            let cells = cells(&record.text, separator);
            let words: Vec<String> = cells.iter().map(|cell| word(cell)).collect();
            let is_table = words.iter().filter(|word| !word.is_empty()).count() > 1;
            (is_table && words.iter().any(|word| is_wanted(word))).then_some(Self {
                at,
                separator,
                words,
            })
        })
    }

    pub(crate) fn columns(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<usize> {
        let places = 0..self.words.len();
        places.filter(|at| is_wanted(&self.words[*at])).collect()
    }

    pub(crate) fn cells(&self, row: &Record<'_>) -> Vec<String> {
        cells(&row.text, self.separator)
    }

    fn among(&self, titles: &[&str]) -> Vec<usize> {
        self.columns(|word| titles.contains(&word))
    }

    /// The columns with names. Beside addresses, a column `Alias` or `User` says nothing about mail.
    fn of_names(&self, has_addresses: bool) -> Vec<usize> {
        let (local, kerio) = (self.among(&LOCAL_PARTS), self.among(&KERIO));
        let mailboxes = self.among(&MAILBOXES);
        let has_domain = !self.among(&DOMAINS).is_empty();
        match (has_domain, has_addresses) {
            _ if !local.is_empty() => local,
            _ if kerio.len() == KERIO.len() && !self.among(&["fullname"]).is_empty() => kerio,
            (true, false) if mailboxes.is_empty() => self.among(&["name"]),
            (true, _) | (false, false) => mailboxes,
            (false, true) => Vec::new(),
        }
    }
}

/// The names in a table, by record; `None`: it is another file.
pub(crate) fn of(records: &[Record<'_>], domain: &Domain) -> Option<Bare> {
    let known = [&LOCAL_PARTS[..], &DOMAINS, &MAILBOXES];
    let titles = Titles::find(records, |word| known.iter().any(|all| all.contains(&word)))?;
    let rows = records.iter().enumerate().skip(titles.at + 1);
    let rows = rows.filter(|(_, row)| !row.is_comment);
    let columns = titles.of_names(rows.clone().any(|(_, row)| has_address(row, domain)));
    if columns.is_empty() {
        return unclear_names(&titles, rows, domain);
    }
    let of_domain = titles.among(&DOMAINS).first().copied();
    let mut bare = Bare::new();
    for (at, row) in rows {
        let cells = titles.cells(row);
        let host = of_domain.map(|column| cells.get(column).map_or("", String::as_str));
        match host.map(|host| Domain::parse(host.trim_start_matches('@'))) {
            Some(Ok(host)) if host != *domain && !has_address(row, domain) => {
                bare.push((at, Named::Not(Why::OtherDomain)));
            }
            Some(host) if host.as_ref().ok() != Some(domain) => {}
            _ => {
                let cells = columns.iter().filter_map(|column| cells.get(*column));
                let names = cells.flat_map(|cell| cell.split([',', ';']));
                bare.extend(names.filter_map(|name| Some((at, named(name.trim(), domain)?))));
            }
        }
    }
    Some(bare)
}

/// In a table of forwardings, a name beside an address may be an alias. It is not taken, but the caller learns of it.
fn unclear_names<'r>(
    titles: &Titles,
    rows: impl Iterator<Item = (usize, &'r Record<'r>)>,
    domain: &Domain,
) -> Option<Bare> {
    let is_target = |word: &str| {
        ["forward", "goto", "target", "destination"]
            .iter()
            .any(|it| word.starts_with(it))
    };
    titles.columns(is_target).first()?;
    let column = *titles.among(&MAILBOXES).first()?;
    let has_name = |row: &Record<'_>| {
        titles
            .cells(row)
            .get(column)
            .is_some_and(|it| named(it, domain).is_some())
    };
    Some(
        rows.filter(|(_, row)| has_name(row))
            .map(|(at, _)| (at, Named::Not(Why::NameOnly)))
            .collect(),
    )
}

/// Sentences about a row show it only as far as its password.
pub(crate) fn hide_passwords(records: &mut [Record<'_>]) {
    let is_secret = |word: &str| SECRETS.iter().any(|secret| word.starts_with(secret));
    let Some(titles) = Titles::find(records, is_secret) else {
        return;
    };
    let Some(first) = titles.columns(is_secret).first().copied() else {
        return;
    };
    for row in &mut records[titles.at + 1..] {
        let mut cells = titles.cells(row);
        cells.truncate(first);
        cells.push("…".to_owned());
        row.shown = Some(cells.join(&titles.separator.to_string()));
    }
}

/// A password with an `@` is no address.
fn has_address(row: &Record<'_>, domain: &Domain) -> bool {
    !addresses::of(&row.text, domain).is_empty()
}

/// `None`: there is no name, or an address, which is found wherever it stands.
fn named(name: &str, domain: &Domain) -> Option<Named> {
    if name.is_empty() || name.contains('@') || name == "NULL" {
        return None;
    }
    Some(match addresses::valid(name, domain) {
        Sighting::Ours(name) if name.len() > 1 && name.contains('*') => Named::Not(Why::Pattern),
        Sighting::Ours(name) => Named::Name(name),
        Sighting::Others | Sighting::Odd(_) => Named::Not(Why::Invalid),
    })
}

fn word(title: &str) -> String {
    let letters = title.chars().filter(|letter| letter.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

/// Without their quotes, and the spaces around them.
fn cells(row: &str, separator: char) -> Vec<String> {
    let mut is_quoted = false;
    let cells = row.split(|letter| {
        is_quoted ^= letter == '"';
        letter == separator && !is_quoted
    });
    let bare = |cell: &str| cell.trim().trim_matches('"').trim().to_owned();
    cells.take(COLUMNS_MAX).map(bare).collect()
}
