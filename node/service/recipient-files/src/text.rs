//! Tells text from other files, and normalizes it.

use icu_normalizer::ComposingNormalizerBorrowed;

use crate::{Unusable, records};

/// The magic numbers of formats that are not text, and their descriptions.
const OTHER_FORMATS: [(&[u8], &str); 6] = [
    (b"PK\x03\x04", "a workbook or an archive"),
    (
        b"\xd0\xcf\x11\xe0",
        "an old workbook of Excel (.xls), or one with a password",
    ),
    (b"%PDF", "a PDF"),
    (b"\x1f\x8b", "compressed"),
    (b"{\\rtf", "a document"),
    (b"\x7fELF", "a program"),
];

/// What the file is, if it is one of the formats that people take for text.
pub(crate) fn other_format(file: &[u8]) -> Option<&'static str> {
    let known = OTHER_FORMATS
        .iter()
        .find(|(mark, _)| file.starts_with(mark));
    // Postfix's compiled maps (Berkeley DB) have their magic number at offset 12.
    let is_database = file.get(12..16) == Some(b"\x61\x15\x06\x00");
    known
        .map(|(_, kind)| *kind)
        .or(is_database.then_some("a database (Postfix has the text beside it, without .db)"))
}

/// Fails if one of the `values`, which were read from `text` and would be stored, has bytes that did not decode.
pub(crate) fn check_decoded<'a>(
    mut values: impl Iterator<Item = &'a str>,
    text: &str,
) -> Result<(), Unusable> {
    let Some(value) = values.find(|it| it.contains(char::REPLACEMENT_CHARACTER)) else {
        return Ok(());
    };
    // In a feed, a name has its domain, which the text may not have beside it.
    let value = value
        .split('@')
        .find(|it| it.contains(char::REPLACEMENT_CHARACTER));
    let line_of = |part: &str| records::lines(text).position(|it| it.to_lowercase().contains(part));
    let at = value.and_then(|it| line_of(&it.to_lowercase()));
    let line = 1 + at.or_else(|| line_of("\u{fffd}")).unwrap_or(0);
    Err(Unusable::NotUtf8 { line })
}

/// Removes invisible characters, and normalizes the others (NFC, and ASCII for its look-alikes).
pub fn clean(text: &str) -> String {
    let is_plain = |byte: u8| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~');
    if text.bytes().all(is_plain) {
        return text.to_owned();
    }
    let mut cleaned = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\t' | '\n' | '\r' | ' '..='~' => cleaned.push(letter),
            // Skip an ANSI escape sequence: ESC [ numbers letter.
            '\u{1b}' if letters.next_if_eq(&'[').is_some() => {
                while letters.next_if(|next| matches!(next, ' '..='?')).is_some() {}
                letters.next_if(char::is_ascii_alphabetic);
            }
            // In some scripts, these joiners are part of a word.
            '\u{200c}' | '\u{200d}' => {
                let is_joined = cleaned.ends_with(|before: char| !before.is_ascii())
                    && letters.peek().is_some_and(|next| !next.is_ascii());
                if is_joined {
                    cleaned.push(letter);
                }
            }
            _ if is_invisible(letter) => {}
            _ if letter.is_control() => cleaned.push(' '),
            _ => cleaned.push(to_ascii(letter)),
        }
    }
    let normal = ComposingNormalizerBorrowed::new_nfc();
    normal.normalize(&cleaned).into_owned()
}

/// The ASCII character for a look-alike from a word processor or an Asian keyboard.
fn to_ascii(letter: char) -> char {
    match letter {
        '\u{2018}' | '\u{2019}' | '\u{2bc}' => '\'',
        '\u{2010}'..='\u{2013}' | '\u{2212}' => '-',
        '\u{fe6b}' => '@',
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(letter) - 0xfee0).unwrap_or(letter),
        _ => letter,
    }
}

/// Whether a letter leaves no mark on a screen, and is part of no word: with one in it, a name looks like another.
pub fn is_invisible(letter: char) -> bool {
    matches!(
        letter,
        '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{180b}'..='\u{180e}'
            | '\u{200b}'
            | '\u{200e}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}
