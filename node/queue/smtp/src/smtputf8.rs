//! Checks whether a message needs SMTPUTF8 (RFC 6531): if an address or the header section is not ASCII. The
//! content may have any bytes without it.

use std::borrow::Cow;

use holdfast_mail::Address;

/// The address in ASCII. `None` if its local part is not ASCII, because a local part cannot be converted. A domain
/// can always be written in ASCII (RFC 6531 section 3.2).
pub fn ascii(address: &Address) -> Option<Cow<'_, str>> {
    if address.as_str().is_ascii() {
        return Some(address.as_str().into());
    }
    let domain = idna::domain_to_ascii(address.domain()?.as_str()).ok()?;
    let local = address.local();
    local.is_ascii().then(|| format!("{local}@{domain}").into())
}

/// Whether the header section at the beginning of a message is ASCII. `None`: it is ASCII so far, but not complete.
pub fn has_ascii_header(message: &[u8]) -> Option<bool> {
    let mut section = 0;
    for line in message.split_inclusive(|byte| *byte == b'\n') {
        if line == b"\r\n" {
            return Some(message[..section].is_ascii());
        }
        section += line.len();
    }
    (!message.is_ascii()).then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_part_has_no_ascii_form() {
        for (address, form) in [
            ("joe@b.example", Some("joe@b.example")),
            ("joe@Bücher.example", Some("joe@xn--bcher-kva.example")),
            ("jürgen@b.example", None),
            ("jürgen@bücher.example", None),
            ("postmaster", Some("postmaster")),
        ] {
            let address = Address::parse(address, true).unwrap();
            assert_eq!(ascii(&address).as_deref(), form, "{address}");
        }
    }

    #[test]
    fn a_header_section_ends_before_the_content() {
        for (message, is_ascii) in [
            (&b""[..], None),
            (b"Subject: x\r\n", None),
            (b"Subject: x\r\n\r", None),
            ("Subject: ü".as_bytes(), Some(false)),
            ("Subject: x\r\n\r\nü\r\n".as_bytes(), Some(true)),
            ("Subject: ü\r\n\r\nx\r\n".as_bytes(), Some(false)),
            ("\r\nü\r\n\r\n".as_bytes(), Some(true)),
        ] {
            assert_eq!(
                has_ascii_header(message),
                is_ascii,
                "{}",
                message.escape_ascii()
            );
        }
    }
}
