//! Sanitizes the file names of attachments, for file systems and for header fields.

use crate::{line, shown};

/// File systems allow 255 bytes, and browsers add a number.
const NAME_BYTES_MAX: usize = 200;
const EXTENSION_BYTES_MAX: usize = 16;

/// The name without anything that means a folder, a device or a hidden file. Never empty.
pub(crate) fn safe(name: &str) -> String {
    let name = shown(name).replace(|c| "/\\:*?\"<>|".contains(c), "_");
    let is_padding = |c: char| c == '.' || c.is_whitespace();
    let name = name.trim_matches(is_padding);
    if name.is_empty() {
        return "attachment".to_owned();
    }
    let dot = name.rfind('.');
    let dot = dot.filter(|dot| name.len() - dot <= EXTENSION_BYTES_MAX);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let stem = line::cut(stem, NAME_BYTES_MAX - extension.len());
    let name = [stem, extension].concat();
    let name = name.trim_end_matches(is_padding);
    if is_device(name) {
        safe(&format!("_{name}"))
    } else {
        name.to_owned()
    }
}

/// Whether Windows reserves this name for a device.
fn is_device(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end();
    matches!(
        stem.to_ascii_lowercase().as_bytes(),
        b"con"
            | b"prn"
            | b"aux"
            | b"nul"
            | [b'c', b'o', b'm', b'0'..=b'9']
            | [b'l', b'p', b't', b'0'..=b'9']
    )
}

/// The file name for a part that has none.
pub(crate) fn of_type(media_type: &str) -> &'static str {
    match media_type {
        "text/calendar" => "invitation.ics",
        "text/vcard" | "text/x-vcard" => "contact.vcf",
        "text/html" => "attachment.html",
        "text/csv" => "attachment.csv",
        "text/rfc822-headers" => "header.txt",
        "message/delivery-status" | "message/disposition-notification" => "report.txt",
        "image/png" => "picture.png",
        "image/jpeg" => "picture.jpg",
        "image/gif" => "picture.gif",
        "image/webp" => "picture.webp",
        "application/pdf" => "attachment.pdf",
        "application/zip" => "attachment.zip",
        "application/ms-tnef" => "winmail.dat",
        _ if media_type.starts_with("text/") => "attachment.txt",
        _ => "attachment.bin",
    }
}

/// The HTTP Content-Disposition value for a download with this file name (RFC 6266).
pub fn content_disposition(name: &str) -> String {
    let name = safe(name);
    let escaped: String = name.chars().map(escaped).collect();
    let plain = ascii(&name);
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{escaped}")
}

/// A safe name, for programs that know only ASCII. Some of them decode `%`, or end the name at `;`.
fn ascii(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii() || c == '%' || c == ';', "_")
}

/// Percent-encodes a character (RFC 2231, RFC 8187).
pub(crate) fn escaped(c: char) -> String {
    if c.is_ascii_alphanumeric() || "-._".contains(c) {
        return c.into();
    }
    let text = c.to_string();
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
