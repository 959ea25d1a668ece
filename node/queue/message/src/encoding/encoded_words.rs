//! Encoded words in header fields (RFC 2047).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{charset, transfer};
use crate::line;

/// With its frame and the name of a field, a word of so many bytes fits a line of 76.
const WORD_BYTES_MAX: usize = 39;

/// Bounds the cost of look-ups of a charset's name. A valid name has 40 bytes at most (RFC 2978 section 2.3).
const LABEL_BYTES_MAX: usize = 64;

/// Decodes the encoded words. Adjacent ones are decoded together, because senders split multi-byte characters.
pub(crate) fn decode(mut text: &str) -> String {
    let mut decoded = String::with_capacity(text.len());
    let mut label = "";
    let mut bytes = Vec::new();
    while let Some(at) = text.find("=?") {
        let word = Word::at_start_of(&text[at + 2..]);
        let is_neighbour = word.is_some() && !label.is_empty() && text[..at].trim().is_empty();
        let continues = |word: &Word<'_>| {
            // Each word of ISO-2022-JP is whole, and two escapes in a row are an error.
            word.label.eq_ignore_ascii_case(label) && !word.bytes.starts_with(b"\x1b")
        };
        if !(is_neighbour && word.as_ref().is_some_and(continues)) {
            decoded.push_str(&charset::decode(&bytes, label));
            bytes.clear();
        }
        if !is_neighbour {
            decoded.push_str(&text[..at]);
        }
        (label, text) = match word {
            Some(word) => {
                bytes.extend(word.bytes);
                (word.label, word.rest)
            }
            None => {
                decoded.push('=');
                ("", &text[at + 1..])
            }
        };
    }
    decoded + &*charset::decode(&bytes, label) + text
}

struct Word<'a> {
    label: &'a str,
    bytes: Vec<u8>,
    rest: &'a str,
}

impl<'a> Word<'a> {
    /// Looks no further than three question marks, so that words without an end take linear time.
    fn at_start_of(text: &'a str) -> Option<Self> {
        let mut pieces = text.splitn(4, '?');
        let (label, method, data) = (pieces.next()?, pieces.next()?, pieces.next()?);
        let rest = pieces.next()?.strip_prefix('=')?;
        let is_label = |it: &&str| (1..=LABEL_BYTES_MAX).contains(&it.len());
        let mut label = label.split('*').next().filter(is_label)?;
        let bytes;
        match method {
            "b" | "B" => bytes = transfer::base64(data.as_bytes()),
            "q" | "Q" if data.is_ascii() => bytes = unescaped(data),
            "q" | "Q" => (bytes, label) = (with_raw_letters(data, label).into_bytes(), "utf-8"),
            _ => return None,
        }
        Some(Self { label, bytes, rest })
    }
}

fn unescaped(data: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    transfer::unescape(data.replace('_', " ").as_bytes(), b'=', &mut bytes);
    bytes
}

/// Some programs leave raw 8-bit characters in a Q-encoded word. They were decoded with the field already.
fn with_raw_letters(data: &str, label: &str) -> String {
    let mut text = String::new();
    for piece in data.split_inclusive(|c: char| !c.is_ascii()) {
        let escaped = piece.trim_end_matches(|c: char| !c.is_ascii());
        text.push_str(&charset::decode(&unescaped(escaped), label));
        text.push_str(&piece[escaped.len()..]);
    }
    text
}

/// Writes a text as encoded words, each short enough for one line.
pub fn encode(mut text: &str) -> Vec<String> {
    let mut words = Vec::new();
    while !text.is_empty() {
        let piece = line::cut(text, WORD_BYTES_MAX);
        words.push(format!("=?utf-8?B?{}?=", BASE64_STANDARD.encode(piece)));
        text = &text[piece.len()..];
    }
    words
}
