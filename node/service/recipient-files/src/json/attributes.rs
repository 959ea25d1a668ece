//! A record of JSON as the attributes of a directory's entry: SCIM (RFC 7643), Microsoft Graph, Google's Directory API.
//!
//! Unknown objects in a record are skipped. They may describe another person, such as the manager.

use super::value::Value;
use crate::columns::title;

/// The name and the value of each attribute.
pub(super) fn flatten(record: Value<'_>) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let field = |name: &str| record.fields().find(|(key, _)| key.text() == name);
    if let Some((_, id)) = field("id").filter(|(_, id)| id.is_scalar() && id.raw != "null") {
        // In SCIM, even a short number is never used again (RFC 7643 section 3.1).
        let scheme = field("userName").map_or("", |_| "scim ");
        all.push(("objectid".to_owned(), format!("{scheme}{}", id.text())));
    }
    let mut add = |name: &str, value: Value<'_>| {
        if value.is_scalar() && value.raw != "null" {
            all.push((name.to_owned(), value.text().into_owned()));
        }
    };
    for (key, value) in record.fields() {
        let key = title(&key.text());
        for value in std::iter::once(value).chain(value.elements()) {
            add(if key == "id" { "uid" } else { &key }, value);
            for (name, inner) in nested(&key, value) {
                add(name, inner);
            }
        }
    }
    all
}

/// The attributes in an object that has the key `above`.
fn nested<'a>(above: &str, object: Value<'a>) -> Vec<(&'static str, Value<'a>)> {
    let says = |name: &str, text: &str| {
        object
            .fields()
            .any(|(key, value)| key.text() == name && value.text() == text)
    };
    let is_primary = says("primary", "true");
    let is_private = says("type", "home") || says("type", "other") && !is_primary;
    let attributes = object.fields().filter_map(|(key, value)| {
        let name = match (above, title(&key.text()).as_str()) {
            ("name", "formatted" | "fullname") => "name",
            ("name", "givenname") => "givenname",
            ("name", "familyname") => "surname",
            ("emails", "value" | "address") if is_private => "private",
            ("emails", "value" | "address") if is_primary => "primaryemail",
            // Google's further addresses are contact details, and no aliases.
            ("emails", "value") => "mail",
            ("members", "value" | "email" | "mail") => "member",
            _ => return None,
        };
        Some((name, value))
    });
    attributes.collect()
}
