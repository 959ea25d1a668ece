//! Decodes the text of a file, in the encodings that programs save it in.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use icu_normalizer::ComposingNormalizerBorrowed;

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

/// Decodes UTF-8, UTF-16 or Windows-1252.
pub(crate) fn decode(file: &[u8]) -> Cow<'_, str> {
    let (encoding, file) = match Encoding::for_bom(file) {
        Some((encoding, mark)) => (encoding, &file[mark..]),
        None => (guess_encoding(file), file),
    };
    if encoding != UTF_8 {
        return encoding.decode_without_bom_handling(file).0;
    }
    match str::from_utf8(file) {
        Ok(text) => Cow::Borrowed(text),
        // Decode each line by itself, because some files are concatenated from files in different encodings.
        Err(_) => {
            let lines = file.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'));
            let read = |line| match str::from_utf8(line) {
                Ok(line) => Cow::Borrowed(line),
                Err(_) => WINDOWS_1252.decode_without_bom_handling(line).0,
            };
            Cow::Owned(lines.map(read).collect())
        }
    }
}

/// Guesses the encoding of a file without a byte order mark. In UTF-16, each Latin letter has a zero byte on the same
/// side.
fn guess_encoding(file: &[u8]) -> &'static Encoding {
    let sample = &file[..file.len().min(4096)];
    let zeros = |side: usize| {
        sample
            .iter()
            .skip(side)
            .step_by(2)
            .filter(|o| **o == 0)
            .count()
    };
    let (first, second) = (zeros(0), zeros(1));
    let is_many = |zeros: usize| zeros > 2 && zeros * 8 > sample.len();
    match (is_many(first), is_many(second)) {
        (false, true) => UTF_16LE,
        (true, false) => UTF_16BE,
        _ => UTF_8,
    }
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
