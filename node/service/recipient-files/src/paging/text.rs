//! Counts the records of a plain-text response, and reads signs from its other lines: `total: 250`, `# page 1 of 3`.

use std::collections::BTreeSet;

use super::meaning::{Meaning, is_of_lists_only};
use super::signs::{Signs, number};
use super::tally::Tally;
use crate::records::Record;
use crate::table::SEPARATORS;

/// `titles`: the first line of the first page. `names`: the recipients in these lines.
pub(super) fn outline(
    lines: &[Record<'_>],
    titles: &str,
    names: &BTreeSet<String>,
    signs: &mut Signs,
) -> Tally {
    let mut tally = Tally::default();
    let columns = separators(titles);
    for line in lines {
        let text = line.text.trim();
        let first_word = text.split([':', ' ', '\t']).next().unwrap_or_default();
        let is_row = text != titles && columns > 0 && separators(text) >= columns;
        if !line.is_comment
            && (text.contains('@') || is_row || names.contains(&first_word.to_lowercase()))
        {
            tally.add_text(text);
        } else {
            note(text, signs);
        }
    }
    tally
}

/// Whether the line has an address, and as many cells as the titles.
pub(super) fn is_row_below(titles: &str, line: &str) -> bool {
    let columns = separators(titles);
    line.contains('@')
        && columns > 0
        && separators(line) == columns
        && !line.contains(", ")
        && !line.contains("; ")
}

fn separators(line: &str) -> usize {
    line.matches(SEPARATORS).count()
}

fn note(line: &str, signs: &mut Signs) {
    if let Some((name, value)) = line.split_once([':', '='])
        && is_of_lists_only(name)
    {
        let value = value.split_whitespace().next().unwrap_or_default();
        signs.note(
            name.trim_matches(['#', ' ']),
            value.trim_matches(['"', '\'']),
        );
    }
    let line = line.to_lowercase();
    if let Some((before, after)) = line.split_once(" of ")
        && before.ends_with(|letter: char| letter.is_ascii_digit())
        && let Some(all) = after
            .split([' ', ')', '.'])
            .next()
            .filter(|it| number(it).is_some())
    {
        let meaning = if before.contains("page") {
            Meaning::Pages
        } else {
            Meaning::Total
        };
        signs.note_as(meaning, &line, all);
    }
}
