//! LDIF, as directories export it (RFC 2849): folded lines, and values in base64.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::records::{self, RECORDS_MAX, Record};
use crate::{Unusable, text};

/// Active Directory's id is no text, so it is kept in base64.
pub(crate) const BINARY_ID: &str = "objectGUID";

/// The entries of a directory, each with those of its values that may have an address; `None`: the text is no LDIF.
pub(crate) fn entries(text: &str) -> Option<Result<Vec<Record<'_>>, Unusable>> {
    let mut lines = unfolded(text).filter(|(_, line)| !line.starts_with('#') && !line.is_empty());
    let is_entry = |line: &str| {
        line.get(..3)
            .is_some_and(|key| key.eq_ignore_ascii_case("dn:"))
    };
    let first = lines.next()?;
    if !first.1.starts_with("version:") && !is_entry(&first.1) {
        return None;
    }
    let mut entries: Vec<Record<'_>> = Vec::new();
    for (number, line) in std::iter::once(first).chain(lines) {
        if is_entry(&line) {
            if entries.len() == RECORDS_MAX {
                return Some(Err(Unusable::TooLong));
            }
            entries.push(Record {
                line: number,
                text: line,
                is_comment: false,
                shown: None,
            });
        } else if let (Some(entry), Some(value)) = (entries.last_mut(), value(&line)) {
            let text = entry.text.to_mut();
            text.push('\n');
            text.push_str(&value);
        }
    }
    (!entries.is_empty()).then_some(Ok(entries))
}

/// The lines with their continuation lines joined, each with its line number.
pub(crate) fn unfolded(text: &str) -> impl Iterator<Item = (usize, Cow<'_, str>)> {
    let mut lines = (1..).zip(records::lines(text)).peekable();
    std::iter::from_fn(move || {
        let (number, first) = lines.next()?;
        let mut line = Cow::Borrowed(first);
        let goes_on = |next: &(usize, &str)| !first.is_empty() && next.1.starts_with(' ');
        while let Some((_, more)) = lines.next_if(goes_on) {
            line.to_mut().push_str(&more[1..]);
        }
        Some((number, line))
    })
}

/// The name of an attribute in lower case, and its value.
pub(crate) fn attribute(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once(':')?;
    let value = match value.strip_prefix(':') {
        Some(encoded) if name.eq_ignore_ascii_case(BINARY_ID) => encoded.trim().to_owned(),
        Some(encoded) => text::clean(&String::from_utf8_lossy(
            &STANDARD.decode(encoded.trim()).ok()?,
        )),
        None => value.trim().to_owned(),
    };
    Some((name.to_ascii_lowercase(), value))
}

/// The attribute's value, if it may be a mail address. A Kerberos principal only looks like one.
fn value(line: &str) -> Option<String> {
    let (name, value) = attribute(line)?;
    (value.contains('@') && !name.starts_with("krb") && name != "serviceprincipalname")
        .then_some(value)
}
