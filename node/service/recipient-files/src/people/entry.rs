//! Reads tables, LDIF and JSON as entries.

use holdfast_mail::Timestamp;
use serde::{Deserialize, Serialize};

use super::field::{Field, Rank, State};
use crate::columns::{has_part, title};
use crate::table::Titles;
use crate::text::check_decoded;
use crate::{Unusable, addresses, clean, json, ldif, powershell, records, texts};

/// Longer names are cut.
const NAME_CHARS_MAX: usize = 100;

/// A shorter number may only count the rows of a list, and would pass to the next person.
const ID_DIGITS_MIN: usize = 10;

/// Longer ids are cut.
const ID_CHARS_MAX: usize = 128;

/// A row, or an entry of a directory. It has only known fields, and none that is empty.
#[derive(Debug, Serialize, Deserialize)]
pub struct Entry(pub(super) Vec<(Field, String)>);

impl Entry {
    /// `None`: it has no address.
    fn new(fields: impl Iterator<Item = (Field, String)>) -> Option<Self> {
        let fields = Vec::from_iter(fields.filter(|(field, text)| match field {
            Field::Class => has_part(&text.to_lowercase(), "group distributionlist maillist"),
            _ => !text.trim().is_empty(),
        }));
        let has_address = fields.iter().any(|(_, text)| text.contains('@'));
        has_address.then_some(Self(fields))
    }

    /// Takes the name and the value of each attribute.
    pub(crate) fn of_attributes(
        attributes: impl IntoIterator<Item = (String, String)>,
    ) -> Option<Self> {
        Self::new(attributes.into_iter().filter_map(|(name, value)| {
            // Active Directory writes `member;range=0-1499`.
            Some((Field::from_title(&title(name.split(';').next()?))?, value))
        }))
    }

    pub(super) fn values(&self, wanted: Field) -> impl Iterator<Item = &str> {
        let found = self.0.iter().filter(move |(field, _)| *field == wanted);
        found.map(|(_, text)| text.as_str())
    }

    pub(super) fn has(&self, field: Field) -> bool {
        self.values(field).next().is_some()
    }

    /// Whether the entry is a line of two addresses. Only a person can tell that the second is a private one: a table of
    /// forwardings looks the same.
    pub fn is_guessed(&self) -> bool {
        self.has(Field::Untitled)
    }

    pub(super) fn is_group(&self) -> bool {
        self.has(Field::Members)
            || self.has(Field::Class)
            || self
                .values(Field::Mailbox(Rank::Group))
                .any(|it| it.contains('@'))
    }

    pub(super) fn name(&self) -> Option<String> {
        let first = |field| self.values(field).find(|it| !it.contains('@'));
        let parts = [
            Field::DisplayName,
            Field::GivenName,
            Field::Surname,
            Field::Name,
        ];
        let name = match parts.map(first) {
            [Some(whole), ..] => whole.to_owned(),
            [_, Some(given), Some(surname), _] => format!("{given} {surname}"),
            [_, Some(given), _, Some(name)] if !name.contains(given) => format!("{given} {name}"),
            [_, given, surname, name] => name.or(given).or(surname)?.to_owned(),
        };
        let line = Vec::from_iter(name.split_whitespace().take(NAME_CHARS_MAX)).join(" ");
        Some(line.chars().take(NAME_CHARS_MAX).collect())
    }

    /// Of several ids, always the same one.
    pub(super) fn id(&self) -> Option<String> {
        let is_row_number =
            |id: &str| id.len() < ID_DIGITS_MIN && id.bytes().all(|it| it.is_ascii_digit());
        let id = self
            .values(Field::Id)
            .map(str::trim)
            .filter(|it| !is_row_number(it))
            .min()?;
        Some(id.chars().take(ID_CHARS_MAX).collect())
    }

    pub(super) fn is_disabled(&self) -> Option<bool> {
        let states = self.0.iter().filter_map(|(field, text)| match field {
            Field::State(state) => Some(state.is_disabled(text)),
            _ => None,
        });
        states.max()
    }

    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        let times = self.0.iter().filter_map(|(field, text)| match field {
            Field::State(State::Expires(format)) => format.time(text),
            _ => None,
        });
        times.min()
    }

    pub(super) fn has_unreadable_expiry(&self) -> bool {
        self.0.iter().any(|(field, text)| {
            matches!(field, Field::State(State::Expires(_))) && super::expiry::is_unreadable(text)
        })
    }
}

/// The entries of a file, or of one page of a list.
///
/// # Errors
/// The file is neither text nor a workbook, too large, empty, or cut short.
pub fn entries(file: &[u8]) -> Result<Vec<Entry>, Unusable> {
    let mut entries = Vec::new();
    for text in texts(file)? {
        let cleaned = clean(&text);
        if let Some(document) = json::Document::read(&text, &cleaned)? {
            entries.extend(document.attributes().filter_map(Entry::of_attributes));
        } else if ldif::entries(&cleaned).transpose()?.is_some() {
            entries.extend(of_ldif(&cleaned));
        } else {
            entries.extend(of_table(&cleaned)?);
        }
        let fields = entries.iter().flat_map(|entry| &entry.0);
        check_decoded(fields.map(|(_, value)| value.as_str()), &cleaned)?;
    }
    Ok(entries)
}

fn of_ldif(text: &str) -> Vec<Entry> {
    let lines = ldif::unfolded(text).filter(|(_, line)| !line.starts_with('#'));
    let mut attributes = lines
        .filter_map(|(_, line)| ldif::attribute(&line))
        .peekable();
    let mut entries = Vec::new();
    while let Some(first) = attributes.next() {
        let rest = std::iter::from_fn(|| attributes.next_if(|(name, _)| name != "dn"));
        entries.extend(Entry::of_attributes(std::iter::once(first).chain(rest)));
    }
    entries
}

fn of_table(text: &str) -> Result<Vec<Entry>, Unusable> {
    let mut rows = records::parse(text)?;
    powershell::check(&rows)?;
    rows.retain(|it| !it.is_comment);
    let titles = Titles::find(&rows, |word| {
        matches!(
            Field::from_title(word),
            Some(Field::Aliases | Field::Private | Field::Members)
        )
    });
    let is_mailbox = |word: &str| matches!(Field::from_title(word), Some(Field::Mailbox(_)));
    let Some(titles) = titles.or_else(|| Titles::find(&rows, is_mailbox)) else {
        return Ok(rows.iter().filter_map(|it| of_pair(&it.text)).collect());
    };
    let fields = fields(&titles.words);
    let entry = |row| {
        let cells = fields.iter().zip(titles.cells(row));
        Entry::new(cells.filter_map(|(field, cell)| Some(((*field)?, cell))))
    };
    Ok(rows[titles.at + 1..].iter().filter_map(entry).collect())
}

/// In a table of people, the column "Group" has the group that the person belongs to.
fn fields(titles: &[String]) -> Vec<Option<Field>> {
    let mut fields = Vec::from_iter(titles.iter().map(|it| Field::from_title(it)));
    let is_own = |field: &Field| matches!(field, Field::Mailbox(rank) if *rank != Rank::Group);
    if fields.iter().flatten().any(is_own) && !fields.contains(&Some(Field::Members)) {
        for field in fields.iter_mut().flatten() {
            if *field == Field::Mailbox(Rank::Group) {
                *field = Field::Groups;
            }
        }
    }
    fields
}

/// Without titles, only two addresses in a line are understood: a mailbox, and its person's private one.
fn of_pair(line: &str) -> Option<Entry> {
    let all = Vec::from_iter(addresses::all(line).take(3).map(|it| it.to_string()));
    let both = (all.len() == 2).then(|| all.join(" "))?;
    Some(Entry(vec![(Field::Untitled, both)]))
}
