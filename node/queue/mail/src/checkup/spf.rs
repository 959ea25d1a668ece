//! The SPF record (RFC 7208) that names the addresses of the cluster's nodes.

use std::fmt;
use std::net::IpAddr;

/// The longest string in a TXT record, bytes (RFC 1035 section 3.3). Several strings of one record are read as one,
/// without spaces between them (RFC 7208 section 3.3).
const STRING_BYTES_MAX: usize = 255;

/// The longest text of one record, bytes. With more, an answer may not fit into a UDP packet (RFC 7208 section 3.4).
const TEXT_BYTES_MAX: usize = 450;

const BEGIN: &str = "v=spf1";
const END: &str = " -all";

/// A TXT record. It is displayed as a line for a zone, in the format of BIND.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxtRecord {
    /// Without a dot at the end.
    pub name: String,
    pub text: String,
}

impl fmt::Display for TxtRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. TXT", self.name)?;
        let mut rest = self.text.as_str();
        while !rest.is_empty() {
            let end = rest.floor_char_boundary(STRING_BYTES_MAX);
            write!(f, " \"{}\"", &rest[..end])?;
            rest = &rest[end..];
        }
        Ok(())
    }
}

/// The records that publish `addresses` under `name`. If they do not fit into one record, the record of `name`
/// includes others. Without addresses there is none, because it would forbid all mail.
pub fn spf_records(name: &str, addresses: &[IpAddr]) -> Vec<TxtRecord> {
    let mut texts: Vec<String> = Vec::new();
    for address in addresses {
        let family = if address.is_ipv4() { "ip4" } else { "ip6" };
        let term = format!(" {family}:{address}");
        match texts.last_mut() {
            Some(text) if text.len() + term.len() + END.len() <= TEXT_BYTES_MAX => {
                text.push_str(&term);
            }
            _ => texts.push(format!("{BEGIN}{term}")),
        }
    }
    let record = |name: String, text: String| TxtRecord {
        name,
        text: text + END,
    };
    if texts.len() <= 1 {
        let only = texts.into_iter();
        return only.map(|text| record(name.to_owned(), text)).collect();
    }
    let includes: String = (1..=texts.len())
        .map(|number| format!(" include:{number}.{name}"))
        .collect();
    let first = record(name.to_owned(), format!("{BEGIN}{includes}"));
    let parts = (1..).zip(texts);
    let parts = parts.map(|(number, text)| record(format!("{number}.{name}"), text));
    std::iter::once(first).chain(parts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "nodes.ours.example";

    fn addresses(count: u8) -> Vec<IpAddr> {
        let pair = |n: u8| [format!("192.0.2.{n}"), format!("2001:db8:1:2:3:4:5:{n}")];
        let all = (1..=count).flat_map(pair);
        all.map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn a_cluster_of_usual_size_has_one_record() {
        let records = spf_records(NAME, &addresses(1));
        let lines: Vec<String> = records.iter().map(ToString::to_string).collect();
        assert_eq!(
            lines,
            ["nodes.ours.example. TXT \"v=spf1 ip4:192.0.2.1 ip6:2001:db8:1:2:3:4:5:1 -all\""]
        );
        assert!(spf_records(NAME, &[]).is_empty());
    }

    #[test]
    fn what_is_too_long_for_a_string_or_a_record_is_divided() {
        let records = spf_records(NAME, &addresses(7));
        assert_eq!(records.len(), 1);
        let line = records[0].to_string();
        let strings: Vec<&str> = line.split('"').skip(1).step_by(2).collect();
        assert_eq!(strings.len(), 2, "{line}");
        assert!(strings.iter().all(|it| it.len() <= STRING_BYTES_MAX));
        assert_eq!(strings.concat(), records[0].text);

        let records = spf_records(NAME, &addresses(20));
        assert_eq!(
            records[0].text,
            "v=spf1 include:1.nodes.ours.example include:2.nodes.ours.example -all"
        );
        assert_eq!(records.len(), 3);
        assert!(records.iter().all(|it| it.text.len() <= TEXT_BYTES_MAX));
        let named = records.iter().map(|it| it.text.matches(" ip").count());
        assert_eq!(named.sum::<usize>(), 40);
    }
}
