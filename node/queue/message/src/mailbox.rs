//! Parses address lists, as programs write them (RFC 5322 section 3.4) and as people type them.

use std::fmt;
use std::ops::Range;

use holdfast_mail::Address;

use crate::encoding::encoded_words;
use crate::{line, shown};

/// The most recipients of one message that a person writes. RFC 5321 section 4.5.3.1.8 promises no more.
pub const RECIPIENTS_MAX: usize = 100;

/// A longer name that was typed is cut, bytes. One name can stand for many addresses.
const NAME_BYTES_MAX: usize = 512;

/// The most bytes of the input that an error quotes.
const QUOTE_BYTES_MAX: usize = 100;

/// Either the name or the address may be empty. An address from a message need not be valid.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Mailbox {
    pub name: String,
    pub address: String,
}

/// `Ann Lee <ann@example.com>`. [`mailboxes`] reads it back.
impl fmt::Display for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, address } = self;
        if name.is_empty() {
            return f.write_str(address);
        }
        if name.contains(|c| "()<>[]:;@\\,\"".contains(c)) || name.starts_with('\'') {
            f.write_str(&quoted(name))?
        } else {
            f.write_str(name)?
        }
        if address.is_empty() {
            Ok(())
        } else {
            write!(f, " <{address}>")
        }
    }
}

pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Why a message cannot go to the list that was typed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecipients {
    /// Has the part of the text that is wrong.
    #[error("“{0}” is not an address that mail can be sent to")]
    NotAnAddress(String),
    #[error("it has more than {RECIPIENTS_MAX} recipients")]
    TooMany,
}

/// Reads what a person has typed or pasted. Each address is valid, and its domain is in A-labels.
pub fn mailboxes(typed: &str) -> Result<Vec<Mailbox>, BadRecipients> {
    let mut all = Vec::new();
    for entry in typed_entries(typed) {
        let wrong = || {
            BadRecipients::NotAnAddress(line::cut(&shown(entry.text), QUOTE_BYTES_MAX).to_owned())
        };
        let (name, addresses) = match entry.bracketed {
            Some(_) if !entry.after.trim().is_empty() => return Err(wrong()),
            Some(address) => (entry.name(), vec![address]),
            None if entry.bare.contains('"') => (entry.name(), vec![entry.bare.as_str()]),
            None => {
                let words = entry.bare.split_whitespace();
                (entry.name(), words.take(RECIPIENTS_MAX + 1).collect())
            }
        };
        // A comment that never ends would swallow the recipients after it.
        let is_open = entry.comment.contains('@') && !entry.text.contains(')');
        if addresses.is_empty() || is_open {
            return Err(wrong());
        }
        let name = shown(&name);
        for address in addresses {
            if all.len() == RECIPIENTS_MAX {
                return Err(BadRecipients::TooMany);
            }
            all.push(Mailbox {
                name: line::cut(&name, NAME_BYTES_MAX).trim_end().to_owned(),
                address: sendable(&shown(without_route(address))).ok_or_else(wrong)?,
            });
        }
    }
    Ok(all)
}

/// Where `typed` has a recipient without an address, such as `Ben Berg`. Entries beyond [`RECIPIENTS_MAX`] are ignored.
pub fn bare_names(typed: &str) -> Vec<Range<usize>> {
    typed_entries(typed)
        .take(RECIPIENTS_MAX)
        .filter(|entry| !entry.text.contains(['@', '<']))
        .map(|entry| {
            let name = entry.text.trim();
            let start = name.as_ptr().addr() - typed.as_ptr().addr();
            start..start + name.len()
        })
        .collect()
}

fn typed_entries(typed: &str) -> impl Iterator<Item = Entry<'_>> {
    // Outlook writes `Lee, Ann <…>; Roe, Bob <…>`. Elsewhere the word may be a recipient whose address is missing.
    let has_semicolons = typed.contains(';');
    entries(typed, move |word, address| {
        has_semicolons || address.to_lowercase().contains(&word.to_lowercase())
    })
}

/// The address as a header can have it. An international local part stays as it is (RFC 6532).
pub(crate) fn sendable(address: &str) -> Option<String> {
    let address = Address::parse(address, true).ok()?;
    let is_plain = |byte: u8| !byte.is_ascii_control();
    let is_sendable = address.domain().is_some() && address.as_str().bytes().all(is_plain);
    is_sendable.then(|| address.as_str().to_owned())
}

/// The mailboxes in the value of a header field.
pub(crate) fn in_field(value: &str) -> Vec<Mailbox> {
    let mailbox = |entry: Entry<'_>| {
        let bare = entry.bare.trim();
        let (name, address) = match (entry.bracketed, bare.rsplit_once(' ')) {
            (Some(address), _) => (entry.name(), without_route(address)),
            _ if !bare.contains('@') || bare.ends_with('"') => (unquoted(entry.text), ""),
            (_, Some((name, last))) if last.find('@') > Some(0) && !last.contains('"') => {
                (unquoted(name), last)
            }
            _ => (entry.name(), bare),
        };
        Mailbox {
            name: shown(&encoded_words::decode(&name)),
            address: shown(address),
        }
    };
    let all = entries(value, |_, _| true).map(mailbox);
    all.filter(|it| *it != Mailbox::default()).collect()
}

/// The address in the value of a header field, if no mail program can read another one there: the field has one
/// mailbox, outside any group, and nothing after it.
pub fn only_address(value: &[u8]) -> Option<Address> {
    let value = str::from_utf8(value).ok()?.replace(['\r', '\n'], "");
    let (entry, _) = entry_at_start_of(&value);
    let address = entry.bracketed.unwrap_or(&entry.bare).trim();
    let is_alone = entry.text.len() == value.len() && entry.after.trim().is_empty();
    let is_plain = address.matches('@').count() == 1 && !address.contains(char::is_whitespace);
    Address::parse(address, true)
        .ok()
        .filter(|_| is_alone && is_plain)
}

/// Without `mailto:` or a source route.
fn without_route(address: &str) -> &str {
    let address = address.trim();
    match address.split_once(':') {
        Some((head, rest)) if head.starts_with('@') || head.eq_ignore_ascii_case("mailto") => rest,
        _ => address,
    }
}

/// What stands between two separators.
#[derive(Default)]
struct Entry<'a> {
    text: &'a str,
    /// What is in angle brackets, the text before them, and the text after them without comments.
    bracketed: Option<&'a str>,
    before: &'a str,
    after: String,
    /// The text before any brackets, without comments.
    bare: String,
    comment: &'a str,
}

impl Entry<'_> {
    fn name(&self) -> String {
        match self.before.trim() {
            "" => unquoted(self.comment),
            before => unquoted(before),
        }
    }
}

/// Splits a list. `word, name <address>` is one entry if `is_surname(word, address)`, and otherwise two.
fn entries(
    mut text: &str,
    is_surname: impl Fn(&str, &str) -> bool,
) -> impl Iterator<Item = Entry<'_>> {
    let all = std::iter::from_fn(move || {
        if text.is_empty() {
            return None;
        }
        let (mut entry, mut rest) = entry_at_start_of(text);
        let length = text.len() - rest.len();
        let word = entry.text.trim();
        if !word.is_empty() && !word.contains(['@', '<', '"']) && text[..length].ends_with(',') {
            let (mut next, after) = entry_at_start_of(rest);
            let has_name = !next.before.trim().is_empty() && rest.starts_with(next.before);
            if has_name && next.bracketed.is_some_and(|it| is_surname(word, it)) {
                next.before = &text[..length + next.before.len()];
                (entry, rest) = (next, after);
            }
        }
        text = rest;
        Some(entry)
    });
    all.filter(|it| !it.text.trim().is_empty())
}

/// The entry, and the text after its separator.
fn entry_at_start_of(text: &str) -> (Entry<'_>, &str) {
    let mut entry = Entry::default();
    let mut start = 0;
    let mut at = 0;
    let mut has_address = false;
    while let Some(token) = token_at_start_of(&text[at..]) {
        match token.as_bytes()[0] {
            b',' | b';' | b'\n' | b'\r' => break,
            // The name of a group.
            b':' if !has_address => (entry, start) = (Entry::default(), at + 1),
            b'(' => entry.comment = inside(token, ')'),
            b'<' if entry.bracketed.is_none() => {
                (entry.before, entry.bracketed) = (&text[start..at], Some(inside(token, '>')));
            }
            _ if entry.bracketed.is_some() => entry.after.push_str(token),
            _ => entry.bare.push_str(token),
        }
        has_address |= token.starts_with(['@', '<']);
        at += token.len();
    }
    entry.text = &text[start..at];
    (entry, text.get(at + 1..).unwrap_or_default())
}

/// A quoted string, a comment, what is in angle brackets, or else one character.
fn token_at_start_of(text: &str) -> Option<&str> {
    let first = text.chars().next()?;
    let last = match first {
        '"' => b'"',
        '(' => b')',
        '<' => b'>',
        _ => return Some(&text[..first.len_utf8()]),
    };
    let mut depth = 1;
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' if first == '<' => is_quoted = !is_quoted,
            b'(' if first == '(' => depth += 1,
            _ if byte != last || is_quoted => {}
            _ if depth == 1 => return Some(&text[..=at]),
            _ => depth -= 1,
        }
    }
    Some(text)
}

fn inside(token: &str, last: char) -> &str {
    token[1..].strip_suffix(last).unwrap_or(&token[1..])
}

fn unquoted(name: &str) -> String {
    let name = name.trim();
    let in_apostrophes = name.strip_prefix('\'').and_then(|it| it.strip_suffix('\''));
    let mut text = String::new();
    let mut chars = in_apostrophes.unwrap_or(name).chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.extend(chars.next()),
            '"' => {}
            _ => text.push(c),
        }
    }
    text
}
