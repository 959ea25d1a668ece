//! Reads recipients from JSON. An address counts whatever its key, and each list is read as a table.

mod attributes;
mod outline;
mod row;
mod value;

use serde::de::IgnoredAny;

use crate::addresses::Sighting;
use crate::columns::{self, Survey, title};
use crate::names::{self, Bare, Named};
use crate::paging::signs::{Signs, is_empty, is_url};
use crate::records::{RECORDS_MAX, Record};
use crate::wanted::Wanted;
use crate::{RecipientFile, Unusable, recipients};
pub(crate) use outline::Outline;
use value::{Extent, Value};

/// The deepest nesting. Each level scans the text below it again, so this bounds the time.
pub(crate) const DEPTH_MAX: usize = 32;

/// One value, or several in a row.
pub(crate) struct Document<'a> {
    values: Vec<Value<'a>>,
}

impl<'a> Document<'a> {
    /// `None`: the text is no JSON. The raw text is tried first, because cleaning turns a full-width quote into a real
    /// one. The cleaned text helps if a stray character follows the document.
    pub(crate) fn read(text: &'a str, cleaned: &'a str) -> Result<Option<Self>, Unusable> {
        match Self::parse(text)? {
            None => Self::parse(cleaned),
            document => Ok(document),
        }
    }

    fn parse(text: &'a str) -> Result<Option<Self>, Unusable> {
        if !text.trim_start().starts_with(['[', '{']) {
            return Ok(None);
        }
        let mut checked =
            serde_json::Deserializer::from_str(text.trim_end()).into_iter::<IgnoredAny>();
        match checked.find_map(Result::err) {
            Some(error) if error.is_eof() => return Err(Unusable::JsonCutOff),
            Some(_) => return Ok(None),
            None => {}
        }
        let values = Vec::from_iter(value::sequence(text, 1));
        if values
            .iter()
            .any(|it| Extent::measure(it.raw).depth > DEPTH_MAX)
        {
            return Err(Unusable::JsonTooDeep);
        }
        Ok(Some(Self { values }))
    }

    pub(crate) fn outline(&self, signs: &mut Signs) -> Outline<'a> {
        Outline::from_documents(&self.values, signs)
    }

    /// The attributes of each record, by name.
    pub(crate) fn attributes(&self) -> impl Iterator<Item = Vec<(String, String)>> {
        let lists = self.outline(&mut Signs::default()).lists;
        lists.into_values().flatten().map(attributes::flatten)
    }

    /// Whether an API has answered with an error, or with a message in place of `records`.
    pub(crate) fn is_error(&self, records: usize) -> bool {
        let objects = self.values.iter().filter(|it| !outline::is_record(**it));
        objects.flat_map(|it| it.fields()).any(|(key, value)| {
            let is_filled =
                !is_empty(&value.text()) && (value.is_scalar() || value.raw.contains('"'));
            match key.text().as_ref() {
                "error" | "errors" => is_filled,
                "message" => is_filled && records == 0,
                "type" | "status" => value.text() == "error",
                "success" | "ok" => value.raw == "false",
                _ => false,
            }
        })
    }

    /// Whether a file says that it lacks pages.
    pub(crate) fn lacks_pages(&self) -> bool {
        let is_alone = self.values.len() == 1;
        let is_page =
            |value: &&Value<'_>| value.is_object() && (is_alone || !outline::is_record(**value));
        let Some(last) = self.values.last().filter(is_page) else {
            return false;
        };
        let mut signs = Signs::default();
        Outline::from_documents(&[*last], &mut signs);
        let lists = self.outline(&mut Signs::default()).lists;
        let records: usize = lists.values().map(Vec::len).sum();
        signs.next.is_some()
            || signs.more.is_some()
            || signs.total.is_some_and(|it| it.number > records)
            || signs.pages.is_some_and(|it| it.number > self.values.len())
    }

    /// Adds the recipients to `found`. Returns whether each name is from a string that is one whole address.
    pub(crate) fn recipients(
        &self,
        outline: &Outline<'_>,
        wanted: Wanted<'_>,
        found: &mut RecipientFile,
    ) -> Result<bool, Unusable> {
        let mut strings = Strings {
            is_flat: self
                .values
                .iter()
                .all(|it| it.is_array() && !it.raw.contains('{')),
            records: Vec::new(),
        };
        for value in &self.values {
            strings.add("", *value)?;
        }
        let Strings { is_flat, records } = strings;
        let bare = match wanted {
            Wanted::One(domain) if is_flat => names::read(&records, domain),
            _ => Bare::new(),
        };
        let is_ours = |text: &str| {
            wanted
                .find(text)
                .iter()
                .any(|it| matches!(it, Sighting::Ours(_)))
        };
        let mut texts = records.iter().filter_map(|it| it.shown.as_deref());
        let is_plain =
            bare.is_empty() && !texts.any(|it| it.contains(char::is_whitespace) && is_ours(it));
        recipients(&records, bare, wanted, found);
        for (key, list) in outline.lists.iter().chain(&outline.loose) {
            read_table(key, list, wanted, found);
        }
        Ok(is_plain)
    }
}

/// Reads a list as a table, and adds the names that have no domain.
fn read_table(key: &str, list: &[Value<'_>], wanted: Wanted<'_>, found: &mut RecipientFile) {
    let mut survey = Survey::default();
    for record in list {
        survey.add(&row::cells(key, *record), wanted);
    }
    let columns = survey.columns().with_names_among_addresses();
    if columns.is_empty() {
        return;
    }
    for record in list {
        let cells = row::cells(key, *record);
        for (text, named) in columns.read(&cells, wanted) {
            match named {
                Named::Name(name) => drop(found.names.insert(name)),
                Named::Not(why) => found.left_out.add(
                    why,
                    &Record {
                        line: record.line,
                        text: text.into(),
                        is_comment: false,
                        shown: None,
                    },
                ),
                Named::Nothing => {}
            }
        }
    }
}

/// The strings that may have a recipient.
struct Strings {
    /// The document is one list of strings, so a string without `@` is a name.
    is_flat: bool,
    records: Vec<Record<'static>>,
}

impl Strings {
    fn add(&mut self, key: &str, value: Value<'_>) -> Result<(), Unusable> {
        for element in value.elements() {
            self.add(key, element)?;
        }
        for (own, value) in value.fields() {
            self.add("", own)?;
            self.add(&title(&own.text()), value)?;
        }
        let text = value.text();
        if !value.is_string()
            || !self.is_flat && !text.contains('@')
            || row::is_secret(key)
            || is_url(&text) && !text.contains([' ', ','])
        {
            return Ok(());
        }
        if self.records.len() == RECORDS_MAX {
            return Err(Unusable::TooLong);
        }
        // At the beginning of a line, `@shop.example` is a catch-all.
        let line = if self.is_flat
            || columns::may_have_everyone(key) && !text.contains(char::is_whitespace)
        {
            text.to_string()
        } else {
            format!("= {}", text.replace('\n', " "))
        };
        self.records.push(Record {
            line: value.line,
            text: line.into(),
            is_comment: false,
            shown: Some(text.into_owned()),
        });
        Ok(())
    }
}

/// Whether a text that is no valid JSON contains some, for example after a script's warning. JSON in a CSV cell does
/// not count, because its quotes are doubled.
pub(crate) fn is_within(text: &str) -> bool {
    let begins_string = |rest: &str| {
        let inside = rest.trim_start().strip_prefix(['"', '\'']);
        inside.is_some_and(|string| {
            string.starts_with(|letter: char| letter.is_alphanumeric() || "@_$".contains(letter))
        })
    };
    text.split('{').skip(1).any(begins_string)
        || text
            .trim_start()
            .strip_prefix('[')
            .is_some_and(begins_string)
}
