//! Reads the names of domains, servers and keys that people type.

use holdfast_config::notation;
use holdfast_context::Cluster;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Primary, Refusal};
use holdfast_mail::Domain;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_smtp::PORT;
use holdfast_transport::primary::dial::literal;

use super::check::leads_to_us;
use super::explain::{BY_MX, primary_text};
use crate::Error;

/// Parses a domain, and returns it in the spelling under which the ledger stores it.
pub fn parse(cluster: &Cluster, text: &str) -> Result<Domain, Error> {
    let domain = Domain::parse(text)
        .ok()
        .filter(|domain| !domain.is_literal());
    let domain = domain.ok_or_else(|| {
        Error::wrong(format!("{text:?} is not a domain name such as example.org"))
    })?;
    Ok(names::stored(&cluster.view(), &domain)?)
}

pub fn record(cluster: &Cluster, name: &str) -> Result<DomainRecord, Error> {
    let domain = parse(cluster, name)?;
    let view = cluster.view();
    if query::order(&view, &domain)?.is_some() {
        return Err(Refusal::NotProven.into());
    }
    query::domain(&view, &domain)?.ok_or_else(|| Refusal::UnknownDomain.into())
}

/// Like [`record`]. But if the domain is not found, catches up with the leader and looks again.
pub async fn current_record(cluster: &Cluster, name: &str) -> Result<DomainRecord, Error> {
    if let Ok(record) = record(cluster, name) {
        return Ok(record);
    }
    if !cluster.read_barrier().await {
        // This node may know no leader yet.
        cluster.catch_up().await;
    }
    record(cluster, name)
}

/// Reads `host:port`, with an IPv6 address in brackets. The default port is 25. Postfix's `smtp:[host]:port` is
/// allowed too.
pub fn parse_primary(text: &str) -> Result<Primary, Error> {
    let wrong = || {
        Error::wrong(format!(
            "{text:?} is not a server, such as mail.example.org, mail.example.org:25 or [2001:db8::1]:25"
        ))
    };
    let text = text.trim().trim_start_matches("smtp:");
    let unbracketed = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let text = &match unbracketed {
        // In Postfix, brackets mean that no MX record is looked up.
        Some((host, port)) if host.parse::<std::net::Ipv6Addr>().is_err() => {
            format!("{host}{port}")
        }
        _ => text.to_owned(),
    };
    // A single word is more likely a typing error than a server.
    if !text.contains(['.', ':']) {
        return Err(wrong());
    }
    let text = &notation::with_port(text, PORT);
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port
        .parse()
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(wrong)?;
    let literal = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host = match literal {
        Some(inside) => inside
            .parse::<std::net::Ipv6Addr>()
            .map_err(|_| wrong())?
            .to_string(),
        None => Domain::parse(host)
            .ok()
            .filter(|_| !host.contains('['))
            .ok_or_else(wrong)?
            .to_string(),
    };
    Ok(Primary { host, port })
}

/// The primary that an operator has typed, and whether it is found by MX records.
pub(super) async fn checked_primary(
    cluster: &Cluster,
    domain: &Domain,
    text: &str,
) -> Result<(Primary, bool), Error> {
    let by_mx = text == BY_MX;
    let primary = if by_mx {
        let host = domain.to_string();
        Primary { host, port: PORT }
    } else {
        parse_primary(text)?
    };
    // A primary that is a node of this cluster would cause a mail loop.
    let named = (!by_mx).then_some(&primary);
    if leads_to_us(cluster, domain, named).await {
        return Err(Error::wrong(if by_mx {
            format!(
                "the MX records of {domain} name no server before our nodes, present or former: mail would \
                 loop, or go to a stranger. Give the customer's own server the smallest number, or name it with --primary"
            )
        } else {
            format!(
                "{} is a node of this cluster: mail would loop. Name the customer's own server",
                primary_text(&primary)
            )
        }));
    }
    Ok((primary, by_mx))
}

/// Whether a primary is a private IP literal. Host names are checked when a node connects.
pub fn is_private_primary(text: &str) -> bool {
    parse_primary(text).is_ok_and(|primary| literal(&primary.host).is_some_and(|ip| !is_public(ip)))
}

pub fn pinned_key(text: &str) -> Result<[u8; 32], Error> {
    fingerprint(text).ok_or_else(|| {
        Error::wrong(format!(
            "{text:?} is not the SHA-256 of a public key, 64 hexadecimal digits"
        ))
    })
}

/// Reads a fingerprint, with or without the colons that openssl writes.
fn fingerprint(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> = text
        .chars()
        .filter(|c| *c != ':')
        .map(|c| c.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
        .collect::<Option<_>>()?;
    let bytes: Vec<u8> = digits
        .chunks(2)
        .map(|two| two[0] << 4 | two[two.len() - 1])
        .collect();
    bytes.try_into().ok().filter(|_| digits.len() == 64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_is_a_host_and_a_port() {
        for text in ["mail.example.org:25", "127.0.0.1:2600", "[2001:db8::1]:25"] {
            assert_eq!(primary_text(&parse_primary(text).unwrap()), text);
        }
        for (text, full) in [
            ("mail.example.org", "mail.example.org:25"),
            ("[mail.example.org]", "mail.example.org:25"),
            ("[mail.example.org]:2525", "mail.example.org:2525"),
            ("smtp:[mail.example.org]:25", "mail.example.org:25"),
            ("192.0.2.25", "192.0.2.25:25"),
            ("smtp:[192.0.2.25]:2525", "192.0.2.25:2525"),
            ("2001:db8::1", "[2001:db8::1]:25"),
            ("[2001:db8::1]", "[2001:db8::1]:25"),
        ] {
            assert_eq!(primary_text(&parse_primary(text).unwrap()), full, "{text}");
        }
        for text in [
            "",
            "nonsense",
            "mail.example.org:0",
            ":25",
            "a b:25",
            "[::1:25",
            "2001:db8::1:25",
            "2001:db8::1:25:99999",
        ] {
            assert!(parse_primary(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_fingerprint_is_read_with_or_without_colons() {
        let plain = "ab".repeat(32);
        let colons = vec!["AB"; 32].join(":");
        assert_eq!(fingerprint(&plain), Some([0xab; 32]));
        assert_eq!(fingerprint(&colons), Some([0xab; 32]));
        for wrong in ["", "ab", &plain[1..], &"zz".repeat(32)] {
            assert_eq!(fingerprint(wrong), None, "{wrong}");
        }
    }
}
