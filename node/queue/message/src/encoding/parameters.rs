//! Fields such as Content-Type: a value with parameters (RFC 2045 section 5.1, RFC 2231).

use super::{charset, encoded_words, transfer};

pub(crate) struct Parameters<'a> {
    /// In lower case.
    pub(crate) value: String,
    list: Vec<(&'a [u8], Vec<u8>)>,
}

impl<'a> Parameters<'a> {
    pub(crate) fn read(field: &'a [u8]) -> Self {
        let field = without_comments(field);
        let (value, mut rest) = until(field, |byte| b"; \t(".contains(&byte));
        let mut list = Vec::new();
        while !rest.is_empty() {
            let (name, after) = until(without_comments(rest), |byte| b";=".contains(&byte));
            rest = after.get(1..).unwrap_or_default();
            if after.starts_with(b"=") {
                let value;
                (value, rest) = value_at_start_of(rest.trim_ascii_start());
                list.push((name.trim_ascii(), value));
            }
        }
        Self {
            value: String::from_utf8_lossy(value).to_ascii_lowercase(),
            list,
        }
    }

    pub(crate) fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        self.with_charset(name).map(|(bytes, _)| bytes)
    }

    /// A parameter that is one word, in lower case. Empty if it is missing.
    pub(crate) fn word(&self, name: &str) -> String {
        let bytes = self.bytes(name).unwrap_or_default();
        let (word, _) = until(bytes.trim_ascii(), |byte| b" \t(,".contains(&byte));
        String::from_utf8_lossy(word).to_ascii_lowercase()
    }

    pub(crate) fn text(&self, name: &str, charset_of_message: &str) -> Option<String> {
        let (bytes, label) = self.with_charset(name)?;
        let text = match label {
            Some(label) => charset::decode(&bytes, &label).into_owned(),
            // RFC 2047 allows no encoded words in parameters, but Outlook and Gmail write them.
            None => encoded_words::decode(&charset::decode_field(&bytes, charset_of_message)),
        };
        Some(text).filter(|text| !text.trim().is_empty())
    }

    fn with_charset(&self, name: &str) -> Option<(Vec<u8>, Option<String>)> {
        let mut plain = None;
        let mut sections = Vec::new();
        for (written, value) in &self.list {
            let (base, suffix) = until(written, |byte| byte == b'*');
            if !base.eq_ignore_ascii_case(name.as_bytes()) {
                continue;
            }
            match str::from_utf8(suffix).unwrap_or_default() {
                "" => plain = plain.or(Some(value)),
                suffix => {
                    let number: u32 = suffix.trim_matches('*').parse().unwrap_or(0);
                    sections.push((number, suffix.ends_with('*'), value.as_slice()));
                }
            }
        }
        if sections.is_empty() {
            Some((plain?.clone(), None))
        } else {
            Some(joined(sections))
        }
    }
}

/// Joins the sections of an RFC 2231 parameter, and returns its charset too. Each section has its number, whether it is
/// escaped, and its value.
fn joined(mut sections: Vec<(u32, bool, &[u8])>) -> (Vec<u8>, Option<String>) {
    sections.sort_by_key(|(number, ..)| *number);
    let mut bytes = Vec::new();
    let mut label = None;
    for (_, is_escaped, mut value) in sections {
        if !is_escaped {
            bytes.extend(value);
            continue;
        }
        let pieces: Vec<&[u8]> = value.splitn(3, |byte| *byte == b'\'').collect();
        if let ([charset, _language, rest], true) = (&pieces[..], bytes.is_empty()) {
            label = Some(String::from_utf8_lossy(charset).into_owned());
            value = rest;
        }
        transfer::unescape(value, b'%', &mut bytes);
    }
    (bytes, label)
}

/// The value, and what follows it. Blanks belong to a value without quotes: senders write file names so.
fn value_at_start_of(text: &[u8]) -> (Vec<u8>, &[u8]) {
    let Some(mut rest) = text.strip_prefix(b"\"") else {
        let (value, rest) = until(text, |byte| byte == b';');
        return (value.trim_ascii().to_vec(), rest);
    };
    let mut value = Vec::new();
    loop {
        match rest {
            [] => return (value, rest),
            [b'"', after @ ..] => return (value, after),
            // Any other backslash is of a Windows path, or half of a Japanese character.
            [b'\\', byte @ (b'"' | b'\\'), after @ ..] | [byte, after @ ..] => {
                value.push(*byte);
                rest = after;
            }
        }
    }
}

/// The text from its first word on.
fn without_comments(mut text: &[u8]) -> &[u8] {
    text = text.trim_ascii_start();
    while text.starts_with(b"(") {
        let (_, rest) = until(text, |byte| byte == b')');
        text = rest.get(1..).unwrap_or_default().trim_ascii_start();
    }
    text
}

fn until(text: &[u8], is_end: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    let end = text.iter().position(|byte| is_end(*byte));
    text.split_at(end.unwrap_or(text.len()))
}
