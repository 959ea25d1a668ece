//! Separates the records of a JSON document from the metadata around them.

use std::collections::BTreeMap;

use super::row;
use super::value::Value;
use crate::addresses;
use crate::columns::{self, is_among, title};
use crate::paging::meaning::{Meaning, is_of_lists_only, is_other_topic};
use crate::paging::signs::{Signs, is_empty, is_url};
use crate::paging::tally::Tally;

/// Longer keys are cut, because the key of a list is read again for each element.
const KEY_BYTES_MAX: usize = 200;

/// The keys of a link that is an object.
const RELATIONS: &str = "rel relation";
const TARGETS: &str = "href url uri link";

/// The keys of secondary lists, which the paging is not about.
const SIDE_LISTS: &str = "included includes schemas links messages";

#[derive(Default)]
pub(crate) struct Outline<'a> {
    /// The records, by the key of their list as a title. A list at the top has an empty one.
    pub(super) lists: BTreeMap<String, Vec<Value<'a>>>,
    /// Names that are in no list, by their title: a catch-all, or the keys of a map of aliases.
    pub(super) loose: BTreeMap<String, Vec<Value<'a>>>,
}

impl<'a> Outline<'a> {
    pub(super) fn from_documents(documents: &[Value<'a>], signs: &mut Signs) -> Self {
        let mut outline = Self::default();
        match documents {
            [only] if only.is_object() => outline.object("", *only, signs),
            [only] => outline.list("", only.elements(), signs),
            _ => outline.list("", documents.iter().copied(), signs),
        }
        outline
    }

    /// The key of the longest list with addresses. If there are several, `signs` learns what their total means.
    pub(crate) fn main_list(&self, signs: &mut Signs) -> Option<String> {
        let keys = self.lists.keys().filter(|key| !is_among(key, SIDE_LISTS));
        let tallies = Vec::from_iter(keys.filter_map(|key| Some((key, self.tally(key)?))));
        let with_addresses = tallies.iter().filter(|(_, tally)| !tally.hashes.is_empty());
        let lengths = Vec::from_iter(with_addresses.map(|(_, tally)| tally.records));
        if lengths.len() > 1 {
            signs.share_among(&lengths);
        }
        let longest = tallies
            .iter()
            .max_by_key(|(_, tally)| (tally.hashes.len(), tally.records));
        longest.map(|(key, _)| (*key).clone())
    }

    pub(crate) fn tally(&self, key: &str) -> Option<Tally> {
        let mut tally = Tally::default();
        for record in self.lists.get(key)? {
            let cells = row::cells(key, *record);
            let is_name = |title: &str| columns::is_of_mailbox(title) || title == "name";
            let is_word = |text: &str| record.is_string() && key.is_empty() && !text.contains(' ');
            let identity = cells
                .iter()
                .filter(|it| it.text.contains('@') || is_name(&it.title) || is_word(&it.text));
            tally.add(identity.map(|it| it.text.as_str()));
        }
        Some(tally)
    }

    /// Whether the list has sentences instead of records: `[{"message": "Try again"}]`. A list at the top has no key
    /// that shows it to be the right one, so there the records must show it.
    pub(crate) fn has_only_messages(&self, key: &str) -> bool {
        let is_message = |record: &Value<'_>| {
            let mut meanings = record
                .fields()
                .map(|(key, _)| Meaning::classify(&key.text()));
            !record.is_object()
                || key.is_empty() && !is_record(*record)
                || meanings
                    .any(|it| matches!(it, Meaning::Message | Meaning::Error | Meaning::Success))
        };
        self.lists
            .get(key)
            .is_some_and(|list| !list.is_empty() && list.iter().all(is_message))
    }

    fn object(&mut self, name: &str, object: Value<'a>, signs: &mut Signs) {
        if let Some(relation) = field(object, RELATIONS) {
            let target = field(object, TARGETS).map_or("true".into(), Value::text);
            signs.note_link(&relation.text(), &target);
        }
        let list = title(name);
        let is_map = is_map_of_records(object);
        let counts_others = is_other_topic(name);
        for (key, value) in object.fields() {
            let own = key.text();
            let own = &own[..own.floor_char_boundary(KEY_BYTES_MAX)];
            if columns::is_of_aliases(&list)
                && (has_address(value) || value.elements().any(has_address))
            {
                self.loose.entry(list.clone()).or_default().push(key);
            }
            if columns::is_catch_all(&title(own)) && value.is_scalar() {
                self.loose.entry(title(own)).or_default().push(value);
            }
            // OData writes `members@odata.count`.
            if has_address(key) && !own.contains("@odata.") {
                self.lists.entry(list.clone()).or_default().push(key);
                self.loose.entry(list.clone()).or_default().push(value);
            } else if is_map {
                self.lists.entry(list.clone()).or_default().push(value);
            } else if list == "pages" && is_among(own, "total count") {
                signs.note(name, &value.text());
            } else if is_among(&list, "paging pagination pager pageinfo") && value.is_scalar() {
                signs.note_within_paging(own, &value.text());
            } else if !(counts_others && value.is_scalar()) {
                self.field(own, value, signs);
            }
        }
    }

    fn field(&mut self, name: &str, value: Value<'a>, signs: &mut Signs) {
        if value.is_scalar() {
            return signs.note(name, &value.text());
        }
        let is_about_paging = |(key, _): (Value<'_>, _)| {
            matches!(
                Meaning::classify(&key.text()),
                Meaning::Next | Meaning::Cursor
            )
        };
        let meaning = Meaning::classify(name);
        match (meaning, field(value, TARGETS).filter(|it| is_filled(*it))) {
            (Meaning::Next | Meaning::Previous | Meaning::Last, Some(target)) => {
                signs.note_filled(name);
                signs.note_link(name, &target.text());
            }
            (Meaning::Cursor, _) if value.fields().any(is_about_paging) => {
                self.object(name, value, signs)
            }
            (Meaning::Next | Meaning::Cursor | Meaning::Error, _) if is_filled(value) => {
                signs.note_filled(name)
            }
            (Meaning::Next | Meaning::Cursor | Meaning::Error, _) => signs.note(name, ""),
            (Meaning::Message | Meaning::Pages, _)
                if value.is_array() && value.elements().all(Value::is_scalar) =>
            {
                value.elements().for_each(|it| signs.note(name, &it.text()));
            }
            _ if value.is_object() => self.object(name, value, signs),
            _ => self.list(name, value.elements(), signs),
        }
    }

    fn list(&mut self, name: &str, elements: impl Iterator<Item = Value<'a>>, signs: &mut Signs) {
        let key = title(name);
        let elements = Vec::from_iter(elements);
        let is_list = |value: &Value<'_>| value.elements().any(Value::is_object);
        let has_lists = elements.iter().any(is_list);
        let is_about_paging = is_among(&key, "meta metadata paging pagination");
        let is_alone =
            matches!(elements[..], [only] if key.is_empty() || field(only, "count size").is_some());
        let mut records = Vec::new();
        for element in elements {
            if is_list(&element) {
                self.list(name, element.elements(), signs);
            } else if has_lists || is_about_paging {
                // The element is metadata, like the total in `[[…], 250]`.
                self.field("element", element, signs);
            } else if is_wrapper(element, is_alone) {
                self.object(name, element, signs);
            } else {
                if key == "links"
                    && element
                        .fields()
                        .any(|(_, it)| it.text().eq_ignore_ascii_case("next"))
                {
                    signs.note_link(
                        "next",
                        &field(element, TARGETS).map_or("true".into(), Value::text),
                    );
                }
                records.push(element);
            }
        }
        self.lists.entry(key).or_default().append(&mut records);
    }
}

/// The scalar that has one of these keys.
fn field<'a>(object: Value<'a>, keys: &str) -> Option<Value<'a>> {
    let mut scalars = object.fields().filter(|(_, value)| value.is_scalar());
    scalars
        .find(|(key, _)| is_among(&title(&key.text()), keys))
        .map(|(_, value)| value)
}

fn is_filled(value: Value<'_>) -> bool {
    value.is_scalar() && !is_empty(&value.text())
        || value.elements().any(is_filled)
        || value.fields().any(|(_, value)| is_filled(value))
}

fn has_address(value: Value<'_>) -> bool {
    let text = value.text();
    value.is_string() && !is_url(&text) && addresses::all(&text).next().is_some()
}

pub(super) fn is_record(object: Value<'_>) -> bool {
    let mut scalars = object.fields().filter(|(_, value)| value.is_scalar());
    scalars.any(|(key, value)| columns::is_of_mailbox(&title(&key.text())) || has_address(value))
}

/// Whether an element of a list is a link, or a page with a list of its own.
fn is_wrapper(element: Value<'_>, is_alone: bool) -> bool {
    let shows_it = |(key, value): (Value<'_>, Value<'_>)| {
        let key = title(&key.text());
        is_of_lists_only(&key)
            || is_among(&key, RELATIONS)
            || is_alone && value.elements().any(is_record) && !key.contains("mail")
    };
    !is_record(element) && element.fields().any(shows_it)
}

/// `{"17": {"mail": …}, "18": {"mail": …}}`, or `{"ann": "ann@…", "bob": "bob@…"}`.
fn is_map_of_records(object: Value<'_>) -> bool {
    let values = || object.fields().map(|(_, value)| value);
    let mut first_keys = values().map(|value| value.fields().next().map(|(key, _)| key.raw));
    let Some(first) = first_keys.next() else {
        return false;
    };
    let is_numbered = object
        .fields()
        .all(|(key, _)| key.text().parse::<u64>().is_ok());
    (is_numbered || values().nth(1).is_some())
        && first_keys.all(|key| key == first)
        && values().all(|value| is_record(value) || has_address(value))
}
