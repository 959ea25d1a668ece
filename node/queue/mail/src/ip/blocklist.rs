//! A DNS blocklist (RFC 5782), written as for Postfix: `zen.example`, or `zen.example=127.0.0.[2..11]`.
//!
//! The zone of a paid list has the subscriber's secret access key as a label. The key is shown nowhere.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use crate::Domain;
use crate::auth::dmarc::registered;

/// Zones whose first label is a key, whatever it looks like.
const WITH_KEY: [&str; 2] = [".dq.", ".mail.abusix."];

/// In other zones, a label of this length is a key, and so is one with this many digits.
const KEY_OCTETS_MIN: usize = 16;
const KEY_DIGITS_MIN: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocklist {
    zone: String,
    name: String,
    /// For each octet of an answer, the values that count. Empty: all listings count.
    codes: Vec<Vec<RangeInclusive<u8>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadBlocklist {
    #[error("is not a host name, such as zen.example")]
    Zone,
    #[error("has no return codes after its `=`, such as 127.0.0.[2..11] or 127.0.0.[2;4]")]
    Codes,
}

impl Blocklist {
    /// Parses a blocklist from the configuration. Braces around a label mark it as a key.
    pub fn parse(text: &str) -> Result<Self, BadBlocklist> {
        let (written, codes) = match text.split_once('=') {
            Some((zone, codes)) => (zone, read_codes(codes.trim()).ok_or(BadBlocklist::Codes)?),
            None => (text, Vec::new()),
        };
        let written = written.trim().trim_end_matches('.').to_lowercase();
        let zone = Domain::parse(&written.replace(['{', '}'], "")).ok();
        let zone = zone
            .filter(|it| !it.is_literal())
            .ok_or(BadBlocklist::Zone)?;
        Ok(Self {
            zone: zone.to_string(),
            name: without_key(&written),
            codes,
        })
    }

    /// The zone without its key, for operators and customers.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The provider's registered domain, for replies to SMTP clients. It never contains a key.
    pub fn provider(&self) -> &str {
        registered(&self.name)
    }

    /// The name to look up: the address in reverse order, and then the zone (sections 2.1 and 2.4).
    pub fn question(&self, address: IpAddr) -> String {
        let parts: Vec<String> = match address {
            IpAddr::V4(ip) => ip.octets().iter().rev().map(u8::to_string).collect(),
            IpAddr::V6(ip) => {
                let digits = format!("{:032x}", ip.to_bits());
                digits.chars().rev().map(String::from).collect()
            }
        };
        format!("{}.{}", parts.join("."), self.zone)
    }

    /// Replaces the zone in `text` with the name that has no key.
    pub fn hide_key(&self, text: &str) -> String {
        text.replace(&self.zone, &self.name)
    }

    /// Whether these A records mean "listed". Without configured codes, only 127.0.0.0/8 except 127.0.0.1 counts: a
    /// list whose domain was sold answers with a public address, and a resolver that blocks the list with 127.0.0.1.
    ///
    /// # Errors
    /// An answer is in 127.255.255.0/24, which by convention means that the list refuses the query.
    pub fn is_listing(&self, answers: &[Ipv4Addr]) -> Result<bool, Ipv4Addr> {
        let is_refusal = |answer: &&Ipv4Addr| answer.octets().starts_with(&[127, 255, 255]);
        let counts = |answer: &Ipv4Addr| {
            if self.codes.is_empty() {
                return answer.is_loopback() && *answer != Ipv4Addr::LOCALHOST;
            }
            let mut octets = answer.octets().into_iter().zip(&self.codes);
            octets.all(|(octet, ranges)| ranges.iter().any(|range| range.contains(&octet)))
        };
        match answers.iter().find(is_refusal) {
            Some(code) => Err(*code),
            None => Ok(answers.iter().any(counts)),
        }
    }
}

fn without_key(zone: &str) -> String {
    let provider = registered(zone);
    let own = zone.strip_suffix(provider).unwrap_or_default();
    let begins_with_key = WITH_KEY.iter().any(|part| zone.contains(part));
    let is_key = |at: usize, label: &str| {
        label.contains('{')
            || at == 0 && begins_with_key
            || label.len() >= KEY_OCTETS_MIN
            || label.bytes().filter(u8::is_ascii_digit).count() >= KEY_DIGITS_MIN
    };
    let labels = own.split_terminator('.').enumerate();
    let shown = labels.filter(|(at, label)| !is_key(*at, label));
    let shown: Vec<&str> = shown.map(|(_, label)| label).chain([provider]).collect();
    shown.join(".")
}

/// Parses the pattern of return codes. Each of its four octets is a number, or numbers and ranges in brackets.
fn read_codes(text: &str) -> Option<Vec<Vec<RangeInclusive<u8>>>> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
            .filter(|it: &RangeInclusive<u8>| !it.is_empty())
    };
    let octet = |text: &str| match text.strip_prefix('[') {
        Some(list) => list.strip_suffix(']')?.split(';').map(range).collect(),
        None => range(text)
            .filter(|it| it.start() == it.end())
            .map(|it| vec![it]),
    };
    let text = text.replace("..", "-");
    let octets: Option<Vec<_>> = text.split('.').map(octet).collect();
    octets.filter(|octets| octets.len() == 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Blocklist {
        Blocklist::parse(text).unwrap()
    }

    #[test]
    fn an_address_is_asked_for_backwards() {
        for (address, name) in [
            ("192.0.2.99", "99.2.0.192"),
            (
                "2001:db8:1:2:3:4:567:89ab",
                "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.8.b.d.0.1.0.0.2",
            ),
        ] {
            let question = list("{key}.zen.example").question(address.parse().unwrap());
            assert_eq!(question, format!("{name}.key.zen.example"));
        }
    }

    #[test]
    fn a_key_is_in_no_name_of_its_list() {
        for (zone, name, provider) in [
            ("zen.example", "zen.example", "zen.example"),
            (
                "dnsbl-1.lists.example",
                "dnsbl-1.lists.example",
                "lists.example",
            ),
            (
                "b.averylongprovidersname.example",
                "b.averylongprovidersname.example",
                "averylongprovidersname.example",
            ),
            (
                "secret.zen.dq.lists.example",
                "zen.dq.lists.example",
                "lists.example",
            ),
            (
                "a1b2c3.bl.lists.example=127.0.0.2",
                "bl.lists.example",
                "lists.example",
            ),
            (
                "bl.{Secret}.lists.example.",
                "bl.lists.example",
                "lists.example",
            ),
        ] {
            assert_eq!((list(zone).name(), list(zone).provider()), (name, provider));
        }
    }

    #[test]
    fn only_answers_of_a_blocklist_count_and_of_those_the_wanted_ones() {
        let narrow = "zen.example=127.0.[0;1].[2..4;9]";
        for (zone, answers, expected) in [
            ("zen.example", &[][..], Some(false)),
            ("zen.example", &["127.0.0.2"], Some(true)),
            ("zen.example", &["127.0.0.1"], Some(false)),
            ("zen.example", &["192.0.2.1"], Some(false)),
            ("zen.example", &["192.0.2.1", "127.0.0.4"], Some(true)),
            ("zen.example", &["127.0.0.2", "127.255.255.252"], None),
            (narrow, &["127.0.0.10"], Some(false)),
            (narrow, &["127.0.0.10", "127.0.1.4"], Some(true)),
            (narrow, &["127.0.0.9"], Some(true)),
            (narrow, &["127.255.255.254"], None),
        ] {
            let parsed: Vec<Ipv4Addr> = answers.iter().map(|ip| ip.parse().unwrap()).collect();
            assert_eq!(list(zone).is_listing(&parsed).ok(), expected, "{answers:?}");
        }
        for codes in [
            "",
            "127.0.0",
            "127.0.0.[4..2]",
            "127.0.0.[2",
            "127.0.0.256",
            "127.0.0.2*3",
        ] {
            let parsed = Blocklist::parse(&format!("zen.example={codes}"));
            assert_eq!(parsed, Err(BadBlocklist::Codes), "{codes}");
        }
    }
}
