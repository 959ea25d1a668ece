//! Decodes transfer encodings (RFC 2045 section 6). Invalid input is decoded as far as possible, and is no error.

use std::borrow::Cow;

use encodify::base64::LENIENT;
use encodify::hex::decode_pair;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Transfer {
    Plain,
    Base64,
    QuotedPrintable,
    Uuencode,
}

impl Transfer {
    pub(crate) fn named(name: &str) -> Self {
        match name {
            "base64" => Self::Base64,
            "quoted-printable" => Self::QuotedPrintable,
            "x-uuencode" | "uuencode" | "x-uue" => Self::Uuencode,
            _ => Self::Plain,
        }
    }

    pub(crate) fn decode(self, encoded: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Plain => encoded.into(),
            Self::Base64 => base64(encoded).into(),
            Self::QuotedPrintable => quoted_printable(encoded).into(),
            Self::Uuencode => uuencode(encoded).map_or(encoded.into(), Cow::Owned),
        }
    }
}

pub(crate) fn base64(encoded: &[u8]) -> Vec<u8> {
    let without_foreign = || {
        let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        // Text after the padding is ignored. It is often the footer of a mailing list.
        let end = memchr::memchr(b'=', encoded).unwrap_or(encoded.len());
        let digits: Vec<u8> = encoded[..end].iter().copied().filter(is_digit).collect();
        LENIENT.decode(&digits)
    };
    LENIENT
        .decode(encoded)
        .or_else(|_| without_foreign())
        .unwrap_or_default()
}

fn quoted_printable(encoded: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(encoded.len());
    for line in encoded.split_inclusive(|byte| *byte == b'\n') {
        let text = line.trim_ascii_end();
        unescape(text.strip_suffix(b"=").unwrap_or(text), b'=', &mut bytes);
        if !text.ends_with(b"=") {
            bytes.extend(&line[without_line_end(line).len()..]);
        }
    }
    bytes
}

/// Appends the text, with a byte for each `mark` that two hexadecimal digits follow.
pub(crate) fn unescape(mut text: &[u8], mark: u8, bytes: &mut Vec<u8>) {
    while let Some(at) = memchr::memchr(mark, text) {
        bytes.extend(&text[..at]);
        let byte = match text[at + 1..] {
            [high, low, ..] => decode_pair(high, low),
            _ => None,
        };
        bytes.push(byte.unwrap_or(mark));
        text = &text[at + if byte.is_some() { 3 } else { 1 }..];
    }
    bytes.extend(text);
}

/// `None`: the line `begin` is missing.
fn uuencode(encoded: &[u8]) -> Option<Vec<u8>> {
    let lines = encoded.split_inclusive(|byte| *byte == b'\n');
    let mut lines = lines.map(without_line_end);
    lines.find(|line| line.starts_with(b"begin "))?;
    let mut bytes = Vec::new();
    for line in lines.take_while(|line| line.trim_ascii_end() != b"end") {
        let digit = |at: usize| line.get(at).map_or(0, |it| it.wrapping_sub(b' ') & 63);
        // Trailing spaces can be lost in transit. Still, the output of a line is never longer than the line.
        let length = usize::from(digit(0)).min(line.len());
        bytes.extend((0..length).map(|nth| {
            let at = 1 + nth / 3 * 4 + nth % 3;
            let shift = nth % 3 * 2;
            digit(at) << (2 + shift) | digit(at + 1) >> (4 - shift)
        }));
    }
    Some(bytes)
}

pub(crate) fn without_line_end(line: &[u8]) -> &[u8] {
    let text = line.strip_suffix(b"\n");
    text.map_or(line, |text| text.strip_suffix(b"\r").unwrap_or(text))
}
