//! Decodes text in the charsets that mail uses, also if the label is wrong or missing.

use std::borrow::Cow;

use encoding_rs::{Encoding, ISO_2022_JP, UTF_8, WINDOWS_1252};
use mail_parser::decoders::charsets::charset_decoder;

/// `label` is the charset that the sender has named, or is empty.
pub(crate) fn decode<'a>(bytes: &'a [u8], label: &str) -> Cow<'a, str> {
    // Programs write "us-ascii" on any text.
    if label.is_empty() || label.eq_ignore_ascii_case("us-ascii") {
        return guess(bytes);
    }
    match encoding(label) {
        Some(known) if known == UTF_8 => guess(bytes),
        Some(known) if !label.eq_ignore_ascii_case("utf-16") => known.decode(bytes).0,
        // Without a byte order mark, UTF-16 is big-endian in mail (RFC 2781), but not from Windows.
        Some(known) if bytes.first() != Some(&0) => known.decode(bytes).0,
        Some(_) => encoding_rs::UTF_16BE.decode(bytes).0,
        None => {
            // Bounces call it `unicode-1-1-utf-7`.
            let is_utf7 = label.to_ascii_lowercase().ends_with("utf-7");
            match charset_decoder(if is_utf7 { b"utf-7" } else { label.as_bytes() }) {
                Some(decoder) => decoder(bytes).into(),
                None => guess(bytes),
            }
        }
    }
}

/// Decodes the raw bytes of a header field. They should be UTF-8, but are often in the charset of the message's text.
pub(crate) fn decode_field<'a>(bytes: &'a [u8], of_message: &str) -> Cow<'a, str> {
    let is_japanese = bytes.contains(&0x1b) && encoding(of_message) == Some(ISO_2022_JP);
    if let Some(text) = str::from_utf8(bytes).ok().filter(|_| !is_japanese) {
        return text.into();
    }
    encoding(of_message)
        .filter(|it| it.is_ascii_compatible() || is_japanese)
        .and_then(|it| it.decode_without_bom_handling_and_without_replacement(bytes))
        .unwrap_or_else(|| guess(bytes))
}

fn encoding(label: &str) -> Option<&'static Encoding> {
    // Windows' names, which browsers do not know.
    let lower = label.to_ascii_lowercase();
    let page = ["cp", "ms", "windows-", "x-windows-"]
        .iter()
        .find_map(|it| lower.strip_prefix(it));
    let label = match page {
        Some("932") => "shift_jis",
        Some("936") => "gbk",
        Some("949") => "euc-kr",
        Some("950") => "big5",
        Some("874") => "windows-874",
        Some("65001") => "utf-8",
        _ => label,
    };
    Encoding::for_label_no_replacement(label.as_bytes())
}

/// UTF-8 where it is valid, and windows-1252 elsewhere.
fn guess(bytes: &[u8]) -> Cow<'_, str> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    if let Ok(text) = str::from_utf8(bytes) {
        return text.into();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.push_str(&WINDOWS_1252.decode_without_bom_handling(chunk.invalid()).0);
    }
    text.into()
}
