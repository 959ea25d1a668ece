//! Writes the `Received` field (the trace line, RFC 5321 section 4.4), and counts hops to detect mail loops.

use std::net::IpAddr;

use crate::{Domain, MessageId, Timestamp};

#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The argument of HELO or EHLO. It has no control characters.
    pub helo: &'a str,
    /// The client's address, without port.
    pub client: &'a str,
    /// The client's name in the DNS, if that leads back to its address.
    pub client_name: Option<&'a str>,
    /// This host, as its banner names it.
    pub by: &'a str,
    /// `SMTP`, `ESMTP`, `ESMTPS`, `UTF8SMTP`, … of the IANA "Mail Transmission Types".
    pub with: &'a str,
    pub id: MessageId,
    pub at: Timestamp,
    /// Only for a message with one recipient, because several would learn of each other (RFC 5321 section 7.6).
    pub only_recipient: Option<&'a str>,
}

/// The `Received` line, folded, each line ending with CRLF.
///
/// A primary behind a backup MX takes the sender's address from this line: Microsoft 365 with enhanced filtering,
/// Google Workspace with an inbound gateway, rspamd with `external_relay`. The form
/// `from HELO (NAME [ADDRESS]) by` is Postfix's. SpamAssassin scores mail if the name is missing (`RDNS_NONE`).
pub fn received(a: &Arrival<'_>) -> String {
    let literal = match a.client.parse().map(|client: IpAddr| client.to_canonical()) {
        // An IPv4-mapped address is written as IPv4, because SPF would fail for the mapped form.
        Ok(IpAddr::V4(client)) => format!("[{client}]"),
        Ok(IpAddr::V6(client)) => format!("[IPv6:{client}]"),
        Err(_) => format!("[{}]", a.client),
    };
    let recipient = a
        .only_recipient
        // The trace line alone must not make the message need SMTPUTF8.
        .filter(|r| r.is_ascii())
        .map(|r| format!("\r\n\tfor <{r}>"))
        .unwrap_or_default();
    let name = a
        .client_name
        .map(|name| format!("{name} "))
        .unwrap_or_default();
    format!(
        "Received: from {} ({name}{literal})\r\n\tby {} with {} id {}{recipient};\r\n\t{}\r\n",
        a.helo,
        a.by,
        a.with,
        a.id,
        a.at.rfc5322()
    )
}

/// Counts the `Received` fields in a message's header section, and those whose `by` host is one of `ours`: the two
/// signs of a mail loop (RFC 5321 section 6.3).
///
/// The cluster writes no `Return-Path` line. The final delivery system does that (RFC 5321 section 4.4).
pub fn hops(header: &[u8], ours: &[Domain]) -> Hops {
    let mut hops = Hops::default();
    let mut field: Option<Vec<u8>> = None;
    let mut finish = |field: Option<Vec<u8>>| {
        let Some(field) = field else { return };
        hops.received += 1;
        let text = String::from_utf8_lossy(&field).to_ascii_lowercase();
        let mut words = text.split_ascii_whitespace();
        while let Some(word) = words.next() {
            if word == "by" {
                let host = words
                    .next()
                    .unwrap_or_default()
                    .trim_end_matches([';', '.']);
                if ours.iter().any(|name| name.as_str() == host) {
                    hops.ours += 1;
                }
                break;
            }
        }
    };
    for line in header.split(|b| *b == b'\n') {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.is_empty() {
            break;
        }
        if line[0] == b' ' || line[0] == b'\t' {
            if let Some(field) = &mut field {
                field.extend_from_slice(line);
            }
            continue;
        }
        finish(field.take());
        const NAME: &[u8] = b"received:";
        if line.len() >= NAME.len() && line[..NAME.len()].eq_ignore_ascii_case(NAME) {
            field = Some(line.to_vec());
        }
    }
    finish(field.take());
    hops
}

/// How many times mail servers received a message, and how many of them were nodes of this cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hops {
    pub received: usize,
    pub ours: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival<'a>(helo: &'a str, client: &'a str) -> Arrival<'a> {
        Arrival {
            client_name: None,
            helo,
            client,
            by: "mx1.holdfast.example",
            with: "ESMTPS",
            id: MessageId::new(Timestamp(1), 2),
            at: Timestamp(1_709_210_096_789),
            only_recipient: Some("joe@example.org"),
        }
    }

    /// As rspamd reads it (`received.cxx`): the address is in the comment behind the client's name.
    #[test]
    fn the_verified_name_stands_before_the_address() {
        let named = Arrival {
            client_name: Some("out.firm.example"),
            ..arrival("mx.firm.example", "192.0.2.7")
        };
        assert!(
            received(&named)
                .starts_with("Received: from mx.firm.example (out.firm.example [192.0.2.7])\r\n")
        );
    }

    #[test]
    fn a_primary_finds_the_clients_address_in_our_line() {
        for (helo, client, found) in [
            ("client.example", "192.0.2.7", "[192.0.2.7]"),
            ("client.example", "::ffff:192.0.2.7", "[192.0.2.7]"),
            ("[203.0.113.9]", "192.0.2.7", "[192.0.2.7]"),
            ("client.example", "2001:db8::7", "[IPv6:2001:db8::7]"),
        ] {
            let line = received(&arrival(helo, client));
            let begin =
                format!("Received: from {helo} ({found})\r\n\tby mx1.holdfast.example with ");
            assert!(line.starts_with(&begin), "{line}");
        }
    }

    #[test]
    fn our_own_line_is_counted_when_it_comes_back() {
        let line = received(&arrival("client.example", "192.0.2.7"));
        assert!(line.lines().all(|line| line.len() <= 78), "{line}");
        let ours = [Domain::parse("mx1.holdfast.example").unwrap()];
        let header =
            format!("{line}Received: from a by b\r\nSubject: x\r\n\r\nReceived: by body\r\n");
        assert_eq!(
            hops(header.as_bytes(), &ours),
            Hops {
                received: 2,
                ours: 1
            }
        );
    }
}
