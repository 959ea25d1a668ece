//! Compares the output that a page shows with what the program has printed.
//!
//! The words must be the same. White space does not count, and figures, units, plurals and the roles of nodes may differ.
//! The word `…` stands for any number of words, and a word that ends in `…` for one word.

/// What may follow a figure, and change with it.
const UNITS: [&str; 11] = [
    "B", "kB", "MB", "GB", "TB", "ms", "s", "second", "seconds", "minute", "minutes",
];

/// An id has at least so many characters.
const ID_LENGTH: usize = 8;

struct Word<'a> {
    text: &'a str,
    /// What is the same in each run.
    shape: String,
}

/// Returns each id and shortened word of the page with the printed one, or `None` if the outputs differ.
pub(super) fn compare(shown: &str, printed: &str) -> Option<Vec<(String, String)>> {
    let (shown, printed) = (words(shown), words(printed));
    let parts = Vec::from_iter(shown.split(|word| word.text == "…"));
    let mut rest = &printed[..];
    let mut ids = Vec::new();
    for (number, part) in parts.iter().enumerate() {
        let latest = rest.len().checked_sub(part.len())?;
        let from = if number + 1 == parts.len() { latest } else { 0 };
        let to = if number == 0 { 0 } else { latest };
        let pairs = |start: usize| part.iter().zip(&rest[start..]);
        let start = (from..=to).find(|start| pairs(*start).all(fits))?;
        ids.extend(pairs(start).filter_map(id));
        rest = &rest[start + part.len()..];
    }
    Some(ids)
}

fn fits((shown, printed): (&Word<'_>, &Word<'_>)) -> bool {
    shown.text.ends_with('…') || shown.shape == printed.shape
}

fn id((shown, printed): (&Word<'_>, &Word<'_>)) -> Option<(String, String)> {
    let bare = |word: &Word<'_>| {
        word.text
            .trim_matches(|c| "\"(),.:;".contains(c))
            .to_owned()
    };
    let text = bare(shown);
    let is_id =
        text.len() >= ID_LENGTH && text.chars().all(char::is_alphanumeric) && is_figure(&text);
    (is_id || text.ends_with('…')).then(|| (text, bare(printed)))
}

fn words(text: &str) -> Vec<Word<'_>> {
    Vec::from_iter(text.split_whitespace().map(|text| {
        let shape = shape(text);
        Word { text, shape }
    }))
}

fn shape(word: &str) -> String {
    let is_sign = |c: char| !c.is_alphanumeric();
    let mut shape = String::new();
    for piece in word.split_inclusive(is_sign) {
        let letters = piece.trim_end_matches(is_sign);
        shape += match letters {
            _ if is_figure(letters) => "#",
            _ if UNITS.contains(&letters) => "unit",
            "voter" => "leader",
            _ => letters.trim_end_matches('s'),
        };
        shape += &piece[letters.len()..];
    }
    shape.replace("#,#", "#").replace("#.#", "#")
}

fn is_figure(letters: &str) -> bool {
    letters.contains(|c: char| c.is_ascii_digit())
        || letters.len() >= ID_LENGTH && letters.chars().all(|c| c.is_ascii_hexdigit())
}

#[test]
#[ignore = "needs ops/test"]
fn figures_and_white_space_may_differ_but_no_word() {
    for (shown, printed, is_same) in [
        ("mx1  leader  2 ms", "mx3 voter\n1.5 s", true),
        ("1 message, 900 B.", "2 messages, 1.8 kB.", true),
        ("a … d …", "a b c d", true),
        ("… b", "b a b", true),
        ("… canaries 5", "after 0.1s canaries 7", true),
        ("Healthy.", "Degraded.", false),
        ("3 queued", "3 bounced", false),
        ("a b", "a b c", false),
        ("b …", "a b", false),
        ("… b", "a b c", false),
        ("a … a", "a", false),
        ("", "error", false),
    ] {
        assert_eq!(compare(shown, printed).is_some(), is_same, "{shown}");
    }
}

#[test]
#[ignore = "needs ops/test"]
fn ids_and_shortened_words_are_paired_with_the_printed_ones() {
    let ids = compare("mx1 has 01K5ABCD: to…", "mx2 has 01M7EFGH: token").expect("the same");
    let ids = Vec::from_iter(ids.iter().map(|(shown, real)| format!("{shown} {real}")));
    assert_eq!(ids, ["01K5ABCD 01M7EFGH", "to… token"]);
}
