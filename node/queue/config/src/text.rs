//! The file as plain text: its encoding, stray characters, and the line of a key.

/// The text of a file, in any Unicode encoding that editors use.
///
/// # Errors
/// The number of the first line that is not Unicode.
pub(super) fn decode(bytes: &[u8]) -> Result<String, usize> {
    let utf16 = |read: fn([u8; 2]) -> u16| {
        let units = bytes.as_chunks().0.iter().copied().map(read);
        char::decode_utf16(units).collect::<Result<String, _>>()
    };
    match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(u16::from_le_bytes).map_err(|_| 1),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(u16::from_be_bytes).map_err(|_| 1),
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let good = &bytes[..error.utf8_error().valid_up_to()];
            1 + good.iter().filter(|byte| **byte == b'\n').count()
        }),
    }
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
    fn a_file_is_read_however_it_was_saved() {
        let text = "name = \"grün\"\n";
        let utf_16 = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(order).collect()
        };
        let little = utf_16(u16::to_le_bytes);
        for bytes in [
            text.as_bytes().to_vec(),
            ["\u{feff}".as_bytes(), text.as_bytes()].concat(),
            [&[0xff, 0xfe], &little[..]].concat(),
            little,
            [&[0xfe, 0xff], &utf_16(u16::to_be_bytes)[..]].concat(),
        ] {
            assert_eq!(tidy(&decode(&bytes).unwrap()), text, "{bytes:?}");
        }
        // Latin-1.
        assert_eq!(decode(b"a = 1\nname = \"gr\xfcn\"\n"), Err(2));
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
