//! The beginning of a message's text, as a list shows it.

use crate::{line, shown};

const BYTES_MAX: usize = 160;

/// The first words of `text` on one line, without quotations, signature, rulers and the targets of links.
pub fn first_line(text: &str) -> String {
    let is_quoted = |line: &&str| line.starts_with('>');
    let mut lines = text
        .lines()
        .take_while(|line| *line != "-- ")
        .filter(|line| !line.trim().is_empty())
        .peekable();
    let mut first = String::new();
    while first.len() < BYTES_MAX
        && let Some(line) = lines.next()
    {
        let is_attribution = line.trim_end().ends_with(':') && lines.peek().is_some_and(is_quoted);
        if !is_attribution && !is_quoted(&line) {
            for word in line.split_whitespace().filter(|word| !is_noise(word)) {
                first.extend([word, " "]);
            }
        }
    }
    let first = shown(&first);
    line::cut(&first, BYTES_MAX).trim_end().to_owned()
}

fn is_noise(word: &str) -> bool {
    let is_ruler = word.len() > 2 && word.chars().all(|c| "-_=*#".contains(c));
    // Newsletters pad their first line with invisible characters.
    let is_padding = word.chars().all(|c| "\u{200c}\u{34f}\u{ad}".contains(c));
    is_ruler || is_padding || word.starts_with("<http") || word.starts_with("[cid:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_has_the_writers_own_words() {
        for (text, expected) in [
            ("Dear Ann,\n\nwe accept.\n-- \nBen", "Dear Ann, we accept."),
            ("On Monday, Ann wrote:\n\n> Lunch?\n\nYes.", "Yes."),
            ("We need:\nrope", "We need: rope"),
            (
                "Shop <https://a.example/>\n====\n\u{200c} Sale",
                "Shop Sale",
            ),
            ("a\u{202e}b\u{1b}c", "ab c"),
            ("> quoted", ""),
        ] {
            assert_eq!(first_line(text), expected);
        }
        assert_eq!(first_line(&"\u{20ac}".repeat(999)), "\u{20ac}".repeat(53));
    }
}
