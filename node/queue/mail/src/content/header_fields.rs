//! Finds, removes and folds header fields in the raw bytes of a message.

/// The longest field that may be decoded, bytes. The parser needs quadratic time for encoded words (RFC 2047) that
/// begin and never end.
pub const DECODED_BYTES_MAX: usize = 4 << 10;

/// RFC 5322 section 2.1.1.
const LINE_BYTES_MAX: usize = 998;

/// The fields with this name in the header section of `content`. Blanks in a name do not count, as for lenient parsers.
pub fn named<'a>(mut content: &'a [u8], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let fields = std::iter::from_fn(move || content.split_off(..field_length(content)?));
    fields.filter(move |field| {
        let written = field.iter().take_while(|byte| **byte != b':');
        let letters = written.filter(|byte| !byte.is_ascii_whitespace());
        let wanted = name.bytes().map(|byte| byte.to_ascii_lowercase());
        letters.map(u8::to_ascii_lowercase).eq(wanted)
    })
}

/// How often the `h=` of a DKIM signature in `content` lists this name, at most. If the message has fewer such fields,
/// adding one breaks the signature (RFC 6376 section 5.4.2).
pub fn times_signed(content: &[u8], name: &str) -> usize {
    let times = |field: &[u8]| {
        let (_, value) = split(field)?;
        let mut tags = value.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let names = tags.find_map(|tag| {
            tag.strip_prefix(b"h")?
                .trim_ascii_start()
                .strip_prefix(b"=")
        })?;
        let names = names.split(|byte| *byte == b':').map(<[u8]>::trim_ascii);
        Some(
            names
                .filter(|it| it.eq_ignore_ascii_case(name.as_bytes()))
                .count(),
        )
    };
    let signatures = named(content, "DKIM-Signature");
    signatures.filter_map(times).max().unwrap_or(0)
}

/// The name and the value of a field, with its folded lines. `None`: the line has no colon.
pub(crate) fn split(field: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = field.iter().position(|byte| *byte == b':')?;
    Some((field[..colon].trim_ascii_end(), &field[colon + 1..]))
}

/// Removes the unwanted fields from the header section of `content`.
pub(crate) fn remove(content: &mut Vec<u8>, is_unwanted: impl Fn(&[u8]) -> bool) {
    let mut kept = Vec::new();
    let mut at = 0;
    let mut kept_from = 0;
    while let Some(length) = field_length(&content[at..]) {
        let end = at + length;
        if is_unwanted(&content[at..end]) {
            kept.extend_from_slice(&content[kept_from..at]);
            kept_from = end;
        }
        at = end;
    }
    if kept_from > 0 {
        kept.extend_from_slice(&content[kept_from..]);
        *content = kept;
    }
}

/// `content`, with the lines of its header section folded to the length that every server takes. Otherwise a later
/// server would break them, and the signature with them.
pub fn folded(mut content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(content.len());
    while let Some(field) = field_length(content).and_then(|length| content.split_off(..length)) {
        let name = field.iter().position(|byte| *byte == b':');
        let mut kept = name.map_or(field.len(), |colon| colon + 1);
        for line in field.split_inclusive(|byte| *byte == b'\n') {
            fold_line(line, kept, &mut out);
            kept = kept.saturating_sub(line.len());
        }
    }
    out.extend_from_slice(content);
    out
}

/// Folds one line, but never within its first `kept` bytes, and never into a line of only white space.
fn fold_line(line: &[u8], kept: usize, out: &mut Vec<u8>) {
    let is_blank = |at: usize| matches!(line[at], b' ' | b'\t');
    let end = line.trim_ascii_end().len();
    let mut from = 0;
    // One byte is for a blank that begins the line.
    while end - from > LINE_BYTES_MAX - usize::from(from > 0) {
        let word = (from..end).find(|at| !is_blank(*at)).unwrap_or(end);
        let (first, last) = (kept.max(word + 1), from + LINE_BYTES_MAX - 1);
        let candidates = || (first..=last).rev();
        let fold_at = candidates().find(|at| is_blank(*at));
        let fold_at =
            fold_at.or_else(|| candidates().find(|at| matches!(line[at - 1], b',' | b';' | b'>')));
        // As a last resort, fold anywhere between two UTF-8 characters.
        let fold_at = fold_at.or_else(|| candidates().find(|at| line[*at] & 0xc0 != 0x80));
        let Some(at) = fold_at.or(Some(first.max(last))).filter(|at| *at < end) else {
            break;
        };
        out.extend_from_slice(&line[from..at]);
        out.extend_from_slice(if is_blank(at) { b"\r\n" } else { b"\r\n " });
        from = at;
    }
    out.extend_from_slice(&line[from..]);
}

/// The length of the first header field with its folded lines. `None` after the last field.
fn field_length(text: &[u8]) -> Option<usize> {
    let mut length = line_length(text);
    if matches!(text[..length], [] | [b'\n'] | [b'\r', b'\n']) {
        return None;
    }
    while matches!(text.get(length), Some(b' ' | b'\t')) {
        length += line_length(&text[length..]);
    }
    Some(length)
}

fn line_length(text: &[u8]) -> usize {
    let end = text.iter().position(|byte| *byte == b'\n');
    end.map_or(text.len(), |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_of_a_header_is_folded_where_that_changes_least() {
        let body = format!("\r\n{}\r\n", "b".repeat(2_000));
        for (field, at_fold, added) in [
            ("word ".repeat(500), "word\r\n word", "\r\n"),
            ("a@b.example,".repeat(200), "example,\r\n a@", "\r\n "),
            ("<1@b.example>".repeat(200), ">\r\n <", "\r\n "),
            ("ä".repeat(1_000), "ä\r\n ä", "\r\n "),
            ("short".to_owned(), "short", "none"),
        ] {
            let content = format!("X-Long:{field}\r\nTo: a@b.example\r\n{body}");
            let folded = String::from_utf8(folded(content.as_bytes())).unwrap();
            let header = folded.strip_suffix(&body).expect("the body stays");
            assert!(
                header
                    .lines()
                    .all(|it| it.len() <= LINE_BYTES_MAX && !it.trim().is_empty())
            );
            assert!(header.contains(at_fold), "{at_fold:?}");
            let long = header.strip_suffix("\r\nTo: a@b.example\r\n").unwrap();
            assert_eq!(long.replace(added, ""), format!("X-Long:{field}"));
        }
    }

    #[test]
    fn a_fold_makes_no_line_of_blanks_and_cuts_no_name() {
        for line in [
            format!("X: a{}b", " ".repeat(3_000)),
            format!("{}: a", "X".repeat(3_000)),
        ] {
            let content = format!("{line}\r\n\r\n");
            let folded = String::from_utf8(folded(content.as_bytes())).unwrap();
            assert!(folded.trim_end().lines().all(|it| !it.trim().is_empty()));
            assert!(folded.lines().next().unwrap().contains(':'));
        }
    }
}
