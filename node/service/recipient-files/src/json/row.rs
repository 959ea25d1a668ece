//! A record of JSON as the row of a table: its keys are the titles.

use super::value::Value;
use crate::columns::{self, Cell, is_among, title};

/// The cells of a record in the list that has the key `list`. What is nested in the record belongs to the same row.
pub(super) fn cells(list: &str, record: Value<'_>) -> Vec<Cell> {
    let mut cells = Vec::new();
    add(&title_of_elements(list), record, &mut cells);
    cells
}

fn add(above: &str, value: Value<'_>, cells: &mut Vec<Cell>) {
    if value.is_string() && value.raw != "\"\"" || value.is_scalar() && columns::is_catch_all(above)
    {
        cells.push(Cell {
            title: above.to_owned(),
            text: value.text().trim().to_owned(),
        });
    }
    for element in value.elements() {
        add(&title_of_elements(above), element, cells);
    }
    let fields = Vec::from_iter(
        value
            .fields()
            .map(|(key, value)| (title(&key.text()), value)),
    );
    // In `"aliases": [{"name": "info"}]`, the key above says what the name is.
    let inherits = !fields.is_empty()
        && columns::is_known(above)
        && !fields.iter().any(|(own, _)| columns::is_of_mailbox(own));
    for (own, value) in fields.iter().filter(|(own, _)| !is_secret(own)) {
        let is_vague = inherits && is_among(own, "name value");
        add(if is_vague { above } else { own }, *value, cells);
    }
}

fn title_of_elements(list: &str) -> String {
    match list {
        "mailboxes" | "addresses" | "emailaddresses" => &list[..list.len() - "es".len()],
        "users" | "usernames" | "accounts" | "recipients" | "emails" => {
            &list[..list.len() - "s".len()]
        }
        _ => list,
    }
    .to_owned()
}

pub(super) fn is_secret(title: &str) -> bool {
    title.contains("password") || title.contains("secret")
}
