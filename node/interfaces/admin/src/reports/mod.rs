//! Answers of the operators' API in words, for the command line and the console.

pub mod drill;
pub mod trace;

/// A text of a stranger without the characters that [`controls`] names.
#[must_use]
pub fn plain(text: &str) -> String {
    text.chars()
        .map(|c| if controls(c) { ' ' } else { c })
        .collect()
}

/// Control characters, and marks that change the direction of writing: with them, one address could look like
/// another.
#[must_use]
pub fn controls(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
