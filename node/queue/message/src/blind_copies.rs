//! Removes the Bcc fields of a message.

use holdfast_mail::content::header_fields;

/// The header section, or the beginning of a message that has all of it, without Bcc and Resent-Bcc.
pub fn without_blind_copies(header: &[u8]) -> Vec<u8> {
    without(&without(header, "Bcc"), "Resent-Bcc")
}

fn without(content: &[u8], name: &str) -> Vec<u8> {
    let mut kept = Vec::with_capacity(content.len());
    let mut from = 0;
    for field in header_fields::named(content, name) {
        let start = field.as_ptr().addr() - content.as_ptr().addr();
        kept.extend(&content[from..start]);
        from = start + field.len();
    }
    kept.extend(&content[from..]);
    kept
}
