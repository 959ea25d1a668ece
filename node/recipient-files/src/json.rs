//! JSON, as panels and directories serve it. Each text with an `@` is a record, whatever its key.
//!
//! `serde_json` checks the document and reads each text. No tree is built: that would take 16 times the file's size.

use serde::de::IgnoredAny;

use crate::Unusable;
use crate::records::{RECORDS_MAX, Record};

/// A list that is not whole says so in a field of the document, or of an object in it.
const PAGING_DEPTH_MAX: usize = 2;

/// Where a list goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// A URL, which may be relative.
    Link(String),
    /// The value for the parameter `pageToken`, as Google has it.
    Token(String),
    /// The field with this name says that there is more, but not where.
    Unknown(String),
}

#[derive(Default)]
pub(crate) struct Document {
    pub(crate) records: Vec<Record<'static>>,
    pub(crate) next: Option<Next>,
    /// It has a field `error`.
    pub(crate) is_error: bool,
    /// It is one list of texts, so a text without `@` is a name.
    pub(crate) is_flat: bool,
}

/// `None`: the text is not JSON, with one or more documents.
pub(crate) fn read(text: &str) -> Result<Option<Document>, Unusable> {
    if !text.trim_start().starts_with(['[', '{']) {
        return Ok(None);
    }
    match serde_json::Deserializer::from_str(text.trim_end())
        .into_iter::<IgnoredAny>()
        .find_map(Result::err)
    {
        Some(error) if error.is_eof() => Err(Unusable::JsonCutOff),
        Some(_) => Ok(None),
        None => walk(text).map(Some),
    }
}

/// The text is valid JSON.
fn walk(text: &str) -> Result<Document, Unusable> {
    let is_flat = text.trim_start().starts_with('[') && !text.contains('{');
    let mut document = Document {
        is_flat,
        ..Document::default()
    };
    let (mut rest, mut line, mut open, mut key) = (text, 1, Vec::new(), String::new());
    while let Some(at) = rest.find(['"', '[', '{', ']', '}', '\n', '\r']) {
        let mut after = &rest[at + 1..];
        match rest.as_bytes()[at] {
            b'\r' if after.starts_with('\n') => {}
            b'\n' | b'\r' => line += 1,
            bracket @ (b'[' | b'{') => open.push(bracket),
            b']' | b'}' => drop(open.pop()),
            _ => {
                let end = at + 1 + literal_length(after);
                // Only half of a surrogate pair fails here.
                let value: String = serde_json::from_str(&rest[at..end])
                    .unwrap_or_else(|_| rest[at..end].to_owned());
                after = &rest[end..];
                let is_on_top = open.len() <= PAGING_DEPTH_MAX && !open.contains(&b'[');
                if let Some(behind) = after.trim_start().strip_prefix(':') {
                    key = String::from_iter(value.chars().filter(char::is_ascii_alphanumeric))
                        .to_ascii_lowercase();
                    if is_on_top {
                        document.field(&key, behind.trim_start(), open.len());
                    }
                } else if is_on_top && let Some(next) = next(&key, &value) {
                    document.next = Some(next);
                    rest = after;
                    continue;
                } else if key.contains("password") || key.contains("secret") {
                    rest = after;
                    continue;
                }
                document.text(line, value)?;
            }
        }
        rest = after;
    }
    Ok(document)
}

/// With the closing quote.
fn literal_length(text: &str) -> usize {
    let mut is_escaped = false;
    let end = text.bytes().position(|octet| {
        let is_end = octet == b'"' && !is_escaped;
        is_escaped = octet == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 1)
}

/// `key`: its letters and digits, in lower case.
fn next(key: &str, value: &str) -> Option<Next> {
    match key {
        "nextpagetoken" if !value.is_empty() => Some(Next::Token(value.to_owned())),
        "odatanextlink" | "nextlink" | "nexturl" | "nextpageurl" if !value.is_empty() => {
            Some(Next::Link(value.to_owned()))
        }
        // Otherwise it is a cursor.
        "next" | "nextpage" if value.contains(['/', '?']) => Some(Next::Link(value.to_owned())),
        _ => None,
    }
}

impl Document {
    /// `value` is the rest of the file.
    fn field(&mut self, key: &str, value: &str, depth: usize) {
        if ["null", "false", "\"\"", "0", "[]", "{}"]
            .iter()
            .any(|it| value.starts_with(it))
        {
            return;
        }
        self.is_error |= depth == 1 && matches!(key, "error" | "errors");
        let says_more = [
            "next",
            "nextpage",
            "nextcursor",
            "nexttoken",
            "nextoffset",
            "nextmarker",
            "hasmore",
            "hasnext",
            "hasnextpage",
            "istruncated",
        ];
        if says_more.contains(&key) {
            self.next
                .get_or_insert_with(|| Next::Unknown(key.to_owned()));
        }
    }

    fn text(&mut self, line: usize, value: String) -> Result<(), Unusable> {
        if !self.is_flat && !value.contains('@') {
            return Ok(());
        }
        if self.records.len() == RECORDS_MAX {
            return Err(Unusable::TooLong);
        }
        // `@shop.example` alone in a line would stand for everyone.
        let text = if self.is_flat {
            value.clone()
        } else {
            format!("= {}", value.replace('\n', " "))
        };
        self.records.push(Record {
            line,
            text: text.into(),
            is_comment: false,
            shown: Some(value),
        });
        Ok(())
    }
}
