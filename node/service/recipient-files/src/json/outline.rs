//! Separates the records of a JSON document from the metadata around them.

use std::collections::BTreeMap;

use super::row;
use super::value::Value;
use crate::addresses;
use crate::columns::{self, is_among, title};
use crate::paging::signs::{Signs, is_about_pages, is_url};
use crate::paging::tally::Tally;

/// Longer keys are cut, because the key of a list is read again for each element.
const KEY_BYTES_MAX: usize = 200;

/// The objects whose fields are about the list. The document itself is one too.
const METADATA: &str = "meta metadata paging pagination links resultinfo page d";

/// The keys of secondary lists, which the paging is not about.
const SIDE_LISTS: &str = "included includes schemas links messages";

#[derive(Default)]
pub(crate) struct Outline<'a> {
    /// The records, by the key of their list as a title. A list at the top has an empty one.
    pub(super) lists: BTreeMap<String, Vec<Value<'a>>>,
    /// Names that are in no list, by their title: a catch-all, or the keys of a map of aliases.
    pub(super) loose: BTreeMap<String, Vec<Value<'a>>>,
    /// The document has nothing but its records.
    pub(crate) is_bare: bool,
}

impl<'a> Outline<'a> {
    pub(super) fn from_documents(documents: &[Value<'a>], signs: &mut Signs) -> Self {
        let mut outline = Self {
            is_bare: true,
            ..Self::default()
        };
        match documents {
            [only] if only.is_object() => outline.object("", *only, signs),
            [only] => outline.list("", only.elements(), signs),
            _ => outline.list("", documents.iter().copied(), signs),
        }
        outline
    }

    /// The key of the longest list with addresses.
    pub(crate) fn main_list(&self) -> Option<String> {
        let keys = self.lists.keys().filter(|key| !is_among(key, SIDE_LISTS));
        let size = |key: &&String| self.tally(key).map(|it| (it.hashes.len(), it.records));
        keys.max_by_key(size).cloned()
    }

    /// Whether the list has sentences in place of records. A bare array has no key that shows it to be the list, so
    /// there each record needs a field for an address.
    pub(crate) fn has_only_messages(&self, key: &str) -> bool {
        let is_message = |it: &Value<'_>| {
            !is_record(*it)
                && (self.is_bare || !it.is_object() || field(*it, "message error").is_some())
        };
        self.lists
            .get(key)
            .is_some_and(|list| list.iter().all(is_message))
    }

    pub(crate) fn tally(&self, key: &str) -> Option<Tally> {
        let mut tally = Tally::default();
        for record in self.lists.get(key)? {
            let cells = row::cells(key, *record);
            let is_sentence = record.is_string() && record.text().contains(' ');
            let is_name =
                |title: &str| !is_sentence && (columns::is_of_mailbox(title) || title == "name");
            let is_word = |text: &str| record.is_string() && key.is_empty() && !text.contains(' ');
            let identity = cells
                .iter()
                .filter(|it| it.text.contains('@') || is_name(&it.title) || is_word(&it.text));
            tally.add(identity.map(|it| it.text.as_str()));
        }
        Some(tally)
    }

    fn object(&mut self, name: &str, object: Value<'a>, signs: &mut Signs) {
        self.is_bare = false;
        let list = title(name);
        // A link is `{"rel": "next", "href": …}`, or `"next": {"href": …}`.
        let is_next = list == "next" || field(object, "rel").is_some_and(|it| it.text() == "next");
        if let Some(target) = field(object, "href url").filter(|_| is_next) {
            signs.note("next link", &target.text());
        }
        let is_map = is_map_of_records(object);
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
            } else if !value.is_scalar() {
                self.nested(own, value, signs);
            } else if list.is_empty() || is_among(&list, METADATA) {
                signs.note(own, &value.text());
            }
        }
    }

    fn nested(&mut self, name: &str, value: Value<'a>, signs: &mut Signs) {
        if value.is_object() {
            self.object(name, value, signs);
        } else {
            self.list(name, value.elements(), signs);
        }
    }

    fn list(&mut self, name: &str, elements: impl Iterator<Item = Value<'a>>, signs: &mut Signs) {
        let key = title(name);
        let elements = Vec::from_iter(elements);
        let is_list = |value: &Value<'_>| value.elements().any(Value::is_object);
        let has_lists = elements.iter().any(is_list);
        let is_alone =
            matches!(elements[..], [only] if key.is_empty() || field(only, "count size").is_some());
        let mut records = Vec::new();
        for element in elements {
            if is_list(&element) {
                self.list(name, element.elements(), signs);
            } else if has_lists {
                // The element is metadata, like the total in `[[…], 250]`.
                self.object("", element, signs);
            } else if is_wrapper(element, is_alone) {
                self.object(name, element, signs);
            } else {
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
        is_about_pages(&key)
            || key == "rel"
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
