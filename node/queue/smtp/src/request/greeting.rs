//! Reads the client's name in HELO or EHLO.
//!
//! Printers and scanners send all kinds of names, and only the trace line depends on the name, so none is rejected. A
//! domain name or an address literal is kept. In any other name, characters with a special meaning are replaced.

use holdfast_mail::Domain;
use holdfast_mail::address::DOMAIN_BYTES_MAX;

/// The name in a form that is safe in a trace line. The argument may have any bytes.
pub(super) fn name(argument: &[u8]) -> String {
    let text = String::from_utf8_lossy(argument);
    let domain = |text: &str| Domain::parse(text).ok().map(|domain| domain.to_string());
    // JavaMail omits `IPv6:`.
    let literal = text.strip_prefix('[').map(|rest| format!("[IPv6:{rest}"));
    domain(&text)
        .or_else(|| domain(&literal?))
        .filter(|name| name.is_ascii())
        .unwrap_or_else(|| replaced(&text))
}

fn replaced(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    text.chars()
        .map(|c| if plain(c) { c } else { '?' })
        .take(DOMAIN_BYTES_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_any_kind_is_one_plain_word() {
        for (given, kept) in [
            (&b"Client.Example"[..], "client.example"),
            (b"WIN_SERVER", "win_server"),
            (b"[192.0.2.1]", "[192.0.2.1]"),
            (b"[IPv6:2001:db8::1]", "[ipv6:2001:db8::1]"),
            (b"[fe80::1]", "[ipv6:fe80::1]"),
            (b"my host", "my?host"),
            (b"Ann's-PC", "Ann?s-PC"),
            (b"PC von J\xc3\xb6rg", "PC?von?J?rg"),
            (b"PC von J\xf6rg", "PC?von?J?rg"),
            (b"x) by mx.example (\x1b[2J", "x??by?mx.example????2J"),
            (b"[127.0.0.1", "?127.0.0.1"),
            (b"host..", "host.."),
        ] {
            assert_eq!(name(given), kept, "{}", given.escape_ascii());
        }
        assert_eq!(name(&[b'x'; 2000]).len(), DOMAIN_BYTES_MAX);
    }
}
