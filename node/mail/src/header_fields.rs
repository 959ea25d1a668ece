//! Header fields in the bytes of a message.

/// The longest field that may be decoded, octets. The parser needs quadratic time for encoded words (RFC 2047) that
/// begin and never end.
pub const DECODED_OCTETS_MAX: usize = 4 << 10;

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

/// How many fields with this name a DKIM signature of `content` covers at most. If the message has fewer, a further
/// one breaks the signature too (RFC 6376 section 5.4.2).
#[must_use]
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
mod tests {}
