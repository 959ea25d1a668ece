//! Reads the values of settings as people type them, and writes them in the same form.

use holdfast_config::notation;
use holdfast_mail::readable::exact_bytes;

/// Reads a size in bytes; `none` is zero.
pub fn parse_size(text: &str) -> Result<u64, String> {
    if text == "none" {
        return Ok(0);
    }
    if has_three_decimals(text) {
        return Err(format!(
            "the dot in `{text}` may separate thousands; write the number without it, such as 1500MB"
        ));
    }
    match notation::bytes(text) {
        None => Err("not a size such as 500MB or 10GB, nor `none`".to_owned()),
        Some(0) => Err("must be above 0, or `none` for no limit".to_owned()),
        Some(bytes) => Ok(bytes),
    }
}

/// In many countries, a point before three digits separates thousands.
fn has_three_decimals(text: &str) -> bool {
    let decimals = text.split_once('.').map(|(_, decimals)| decimals);
    decimals.is_some_and(|text| text.bytes().take_while(u8::is_ascii_digit).count() == 3)
}

/// `1.5 GB`, exact to the byte; zero is `none`. [`parse_size`] reads it back, so it has two decimals at most.
pub fn size(bytes: u64) -> String {
    if bytes == 0 {
        "none".to_owned()
    } else {
        exact_bytes(bytes)
    }
}

pub(super) fn parse_count(text: &str) -> Result<u64, String> {
    if text == "none" {
        return Ok(0);
    }
    let number = text.parse::<u64>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "not a number above 0 such as 1500, nor `none`".to_owned())
}

pub(super) fn parse_character(text: &str) -> Result<u32, String> {
    let mut letters = text.chars();
    match (text, letters.next(), letters.next()) {
        ("none", ..) => Ok(0),
        (_, Some(c), None) if c.is_ascii_punctuation() && c != '@' && c != '"' => Ok(u32::from(c)),
        _ => Err("not one character such as + or -, nor `none`".to_owned()),
    }
}

pub(super) fn character(code: u32) -> Option<char> {
    char::from_u32(code).filter(|c| *c != '\0')
}

pub(super) fn one_of(words: &'static [&'static str], text: &str) -> Result<&'static str, String> {
    let known = words.iter().copied().find(|word| *word == text);
    known.ok_or_else(|| {
        let words: Vec<_> = words.iter().map(|word| format!("`{word}`")).collect();
        format!("not one of {}", words.join(", "))
    })
}
