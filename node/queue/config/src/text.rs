//! The file as plain text: bytes that did not decode, stray characters, and the line of a key.

/// The first line with bytes that did not decode, unless only comments have them. UTF-16 without a byte order mark
/// shows as NUL.
pub(super) fn undecoded_line(text: &str) -> Option<usize> {
    let is_undecoded = |text: &str| text.contains([char::REPLACEMENT_CHARACTER, '\0']);
    let values = tidy(text).parse::<toml::Table>();
    if !is_undecoded(text) || values.is_ok_and(|it| !is_undecoded(&it.to_string())) {
        return None;
    }
    let is_wrong = |line: &str| is_undecoded(line) && !line.trim_start().starts_with('#');
    text.lines().position(is_wrong).map(|at| at + 1)
}

/// Replaces the invisible characters and curly quotes that editors and web pages add. The number of lines stays the
/// same.
pub(super) fn tidy(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    text.chars()
        .map(|c| match c {
            '\u{a0}' => ' ',
            '\r' => '\n',
            '“' | '”' | '„' => '"',
            c => c,
        })
        .collect()
}

/// A line of the text, counted from 1.
pub(super) fn line(text: &str, number: usize) -> &str {
    text.lines()
        .nth(number.saturating_sub(1))
        .unwrap_or_default()
}

/// The name in a line such as `[smtp]`.
fn header(line: &str) -> Option<&str> {
    let (name, _) = line.trim().strip_prefix('[')?.split_once(']')?;
    Some(name.trim())
}

/// The tables that have a line of their own. Keys with dots need none.
pub(super) fn tables(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(header)
}

pub(super) fn has_table(text: &str, table: &str) -> bool {
    tables(text).any(|it| it == table)
}

/// The table that a line belongs to. Empty for the lines before the first table.
pub(super) fn table_at(text: &str, number: usize) -> &str {
    let headers = text.lines().take(number).filter_map(header);
    headers.last().unwrap_or_default()
}

/// The number of the line that sets a key such as `limits.connections_max`, in either notation.
pub(super) fn line_of_key(text: &str, key: &str) -> Option<usize> {
    let mut table = "";
    for (at, line) in text.lines().enumerate() {
        table = header(line).unwrap_or(table);
        let written = line.split_once('=').map(|(left, _)| left.trim());
        if written.is_some_and(|it| full_key(table, it) == key) {
            return Some(at + 1);
        }
    }
    None
}

pub(super) fn full_key(table: &str, key: &str) -> String {
    match table {
        "" => key.to_owned(),
        table => format!("{table}.{key}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_did_not_decode_is_a_mistake() {
        let comments = "# gr\u{fffd}n\na = 1 # gr\u{fffd}n\n";
        assert_eq!(undecoded_line(comments), None);
        assert_eq!(
            undecoded_line("# \u{fffd}\nname = \"#gr\u{fffd}n\"\n"),
            Some(2)
        );
        assert_eq!(undecoded_line("a\0=\0"), Some(1));
    }

    #[test]
    fn stray_characters_are_replaced() {
        assert_eq!(tidy("a\u{a0}=\u{a0}“b”\r\nc\rd"), "a = \"b\"\nc\nd");
    }

    #[test]
    fn a_key_is_found_in_its_table() {
        let text = "listen = 1\n[smtp]\nname = 2\n[admin]\nlisten = 3\n";
        assert_eq!(line_of_key(text, "listen"), Some(1));
        assert_eq!(line_of_key(text, "admin.listen"), Some(5));
        assert_eq!(line_of_key(text, "smtp.listen"), None);
        assert_eq!(line_of_key("name = 1\nsmtp.name = 2", "smtp.name"), Some(2));
        assert_eq!(table_at(text, 3), "smtp");
        assert_eq!(table_at(text, 1), "");
    }
}
