//! The lines that a customer adds to a domain's zone.

use std::fmt;
use std::net::IpAddr;

use super::{Leaves, same};
use crate::Domain;
use crate::auth::spf;
use crate::routing::route::Exchanger;

/// The preferences of the customer's own server and of this cluster's hosts. The gap leaves room for another server of
/// the customer.
pub(super) const PREFERENCE_OF_PRIMARY: u16 = 10;
const PREFERENCE_OF_OURS: u16 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Preferences {
    /// `None`: the nodes are first, and the domain's own server needs no record.
    pub primary: Option<u16>,
    pub ours: u16,
}

impl Preferences {
    /// Gives the nodes a worse preference than all `others`, the MX records that name no node. `ours` is the best
    /// preference that a node has in the zone now. It stays if it is worse than the primary's.
    pub fn behind(others: &[Exchanger], primary: Option<&str>, ours: Option<u16>) -> Self {
        let numbers = || others.iter().map(|mx| mx.preference);
        let named = others
            .iter()
            .find(|mx| primary.is_some_and(|it| same(it, &mx.host)));
        let best = named.map(|mx| mx.preference).or(numbers().min());
        let primary = best.unwrap_or(PREFERENCE_OF_PRIMARY);
        let gap = PREFERENCE_OF_OURS - PREFERENCE_OF_PRIMARY;
        let last = numbers().max().unwrap_or(primary).saturating_add(gap);
        Self {
            primary: Some(primary),
            ours: (ours.filter(|ours| *ours > primary)).unwrap_or(last.max(PREFERENCE_OF_OURS)),
        }
    }

    /// Gives the nodes a better preference than all `others`, unless one of those has 0.
    pub fn before(others: &[Exchanger], ours: Option<u16>) -> Self {
        let best = others.iter().map(|mx| mx.preference).min();
        let is_before = |ours: &u16| best.is_none_or(|best| *ours < best);
        let usual = [ours, Some(PREFERENCE_OF_PRIMARY)]
            .into_iter()
            .flatten()
            .find(is_before);
        Self {
            primary: None,
            ours: usual.or(best.map(|best| best / 2)).unwrap_or_default(),
        }
    }
}

/// What a domain's zone should contain.
#[derive(Clone, Copy, Debug)]
pub struct Zone<'a> {
    pub domain: &'a Domain,
    /// The name or address of the domain's own server. `None`: the MX records name it already.
    pub primary: Option<&'a str>,
    pub leaves: Leaves,
    pub preferences: Preferences,
    /// The names of nodes for the MX records, the best first.
    pub ours: &'a [String],
    /// The name of the SPF record that allows all nodes. Any of them may send mail that the customer submits.
    pub nodes: &'a str,
    /// The domain's present TXT records. `None`: the DNS does not answer.
    pub texts: Option<&'a [String]>,
}

/// A record of a zone. It is displayed as a line of a zone file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Without a dot at the end, like `value`.
    pub name: String,
    pub kind: &'static str,
    /// Only an MX record has one.
    pub preference: Option<u16>,
    pub value: String,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name, kind, value, ..
        } = self;
        match self.preference {
            Some(preference) => write!(f, "{name}. {kind} {preference} {value}."),
            None => write!(f, "{name}. {kind} {value}"),
        }
    }
}

impl Zone<'_> {
    /// The records of [`Self::lines`] that are not in comments.
    pub fn records(&self) -> Vec<Record> {
        let mut records = match self.leaves {
            Leaves::Delivered => self.server_records(),
            _ => Vec::new(),
        };
        records.extend(self.node_records());
        records
    }

    fn mx(&self, preference: u16, host: &str) -> Record {
        Record {
            name: self.domain.to_string(),
            kind: "MX",
            preference: Some(preference),
            value: host.trim_end_matches('.').to_owned(),
        }
    }

    fn node_records(&self) -> impl Iterator<Item = Record> {
        self.ours
            .iter()
            .map(|name| self.mx(self.preferences.ours, name))
    }

    /// The records for the primary. An MX record cannot name an IP address, so such a primary gets a host name.
    fn server_records(&self) -> Vec<Record> {
        let (Some(host), Some(preference)) = (self.primary, self.preferences.primary) else {
            return Vec::new();
        };
        let Ok(address) = host.parse::<IpAddr>() else {
            return vec![self.mx(preference, host)];
        };
        let name = format!("mail.{}", self.domain);
        let mx = self.mx(preference, &name);
        let address = Record {
            name,
            kind: if address.is_ipv4() { "A" } else { "AAAA" },
            preference: None,
            value: address.to_string(),
        };
        vec![address, mx]
    }

    /// The lines to add, in the format of BIND. `names_commands`: the comments may refer to the command line.
    pub fn lines(&self, names_commands: bool) -> String {
        let mut text = self.primary_lines();
        let mut line = |line: String| text.push_str(&(line + "\n"));
        for record in self.node_records() {
            line(record.to_string());
        }
        line(
            "; SPF: needed only if the domain also sends its own mail through these hosts:"
                .to_owned(),
        );
        line(format!(";   {}", self.spf_advice()));
        line("; its own server must trust these hosts, or it refuses their mail, slows it down or takes it for spam: the".to_owned());
        let command = names_commands.then_some("in `domain setup` and ");
        let command = command.unwrap_or_default();
        line(format!("; steps are {command}in the portal"));
        line("; MTA-STS: if you publish a policy, add these lines:".to_owned());
        for name in self.ours {
            line(format!(";   mx: {name}"));
        }
        line("; TLSA: this zone needs no record for these hosts".to_owned());
        text
    }

    /// A whole record is only for a zone that certainly has none: a second one makes both invalid (RFC 7208 section 4.5).
    fn spf_advice(&self) -> String {
        let include = format!("include:{}", self.nodes);
        let texts = self.texts.unwrap_or_default();
        let records = Vec::from_iter(texts.iter().filter(|text| spf::is_record(text)));
        let is_ours = |term: &str| term.trim_matches(['+', '.']).eq_ignore_ascii_case(&include);
        match records[..] {
            [] if self.texts.is_some() => {
                let primary = self.primary_in_spf();
                format!("{}. TXT \"v=spf1 mx{primary} {include} ~all\"", self.domain)
            }
            [only] if only.split(' ').any(is_ours) => format!("keep {include} in your SPF record"),
            _ => format!(
                "add {include} to your SPF record, after v=spf1; a domain must have only one"
            ),
        }
    }

    /// The SPF term for a primary without an MX record, which the term `mx` does not cover. Otherwise empty.
    fn primary_in_spf(&self) -> String {
        let Some(host) = self.primary.filter(|_| self.preferences.primary.is_none()) else {
            return String::new();
        };
        match host.parse() {
            Ok(IpAddr::V4(address)) => format!(" ip4:{address}"),
            Ok(IpAddr::V6(address)) => format!(" ip6:{address}"),
            Err(_) => format!(" a:{}", host.trim_end_matches('.')),
        }
    }

    /// The records of the domain's own server, unless it has none that senders can connect to.
    fn primary_lines(&self) -> String {
        let domain = self.domain;
        let ours = self.preferences.ours;
        if self.preferences.primary.is_none() {
            return format!(
                "; mail for {domain}: to these, and on to its own server, which needs no MX record\n\
                 ; if your SPF record allows that server only by `mx`, name it there first\n"
            );
        }
        let mut lines = match self.leaves {
            Leaves::SignedIn => vec![
                format!("; mail for {domain}: to these, until the customer signs in to receive it"),
                "; name no server of its own: its address may belong to another customer tomorrow"
                    .to_owned(),
            ],
            Leaves::DeliveredOrFetched => vec![format!(
                "; mail for {domain}: to these, until the customer fetches it"
            )],
            Leaves::SignedInAtHost => vec![format!(
                "; mail for {domain}: to these, and on to its own server while the customer is signed in"
            )],
            Leaves::Delivered => vec![format!(
                "; mail for {domain}: first to its own server, and to these hosts while that is down"
            )],
        };
        let note = match self.primary {
            None => Some(format!(
                "; its own server stays as it is, with a number below {ours}"
            )),
            Some(host) if host.parse::<IpAddr>().is_ok() => Some(format!(
                "; its own server has the address {host}: give it a name, here mail.{domain}"
            )),
            Some(_) => None,
        };
        let records = self.server_records();
        let server = note
            .into_iter()
            .chain(records.iter().map(Record::to_string));
        match self.leaves {
            Leaves::SignedIn => {}
            Leaves::Delivered => lines.extend(server),
            Leaves::DeliveredOrFetched | Leaves::SignedInAtHost => {
                lines
                    .push("; if senders can connect to its own server, it comes first:".to_owned());
                lines.extend(server.map(|line| format!(";   {line}")));
            }
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_fit_the_records_that_the_zone_has() {
        let others = |numbers: &[u16]| -> Vec<Exchanger> {
            let record = |preference: &u16| Exchanger {
                preference: *preference,
                host: format!("mx{preference}.a.example"),
            };
            numbers.iter().map(record).collect()
        };
        for (numbers, ours, behind, before) in [
            (&[][..], None, 20, 10),
            (&[0], None, 20, 0),
            (&[10], None, 20, 5),
            (&[50], None, 60, 10),
            (&[10, 20], None, 30, 5),
            (&[10], Some(15), 15, 5),
            (&[50], Some(20), 60, 20),
            (&[u16::MAX], None, u16::MAX, 10),
        ] {
            let others = others(numbers);
            let found = [
                Preferences::behind(&others, None, ours),
                Preferences::before(&others, ours),
            ];
            assert_eq!(
                found.map(|it| it.ours),
                [behind, before],
                "{numbers:?} {ours:?}"
            );
        }
        let named = Preferences::behind(&others(&[5, 50]), Some("MX50.a.example."), None);
        assert_eq!((named.primary, named.ours), (Some(50), 60));
    }

    #[test]
    fn zone_lines_name_the_customers_server_first() {
        let domain = Domain::parse("a.example").unwrap();
        let ours = ["mx1.ours.example".to_owned(), "mx2.ours.example".to_owned()];
        let zone = Zone {
            domain: &domain,
            primary: Some("mail.a.example"),
            leaves: Leaves::Delivered,
            preferences: Preferences::behind(&[], None, None),
            ours: &ours,
            nodes: "nodes.ours.example",
            texts: Some(&[]),
        };
        let records = |zone: Zone<'_>| -> Vec<String> {
            let text = zone.lines(true);
            let lines = text.lines().filter(|line| !line.starts_with(';'));
            lines.map(str::to_owned).collect()
        };
        assert_eq!(
            records(zone),
            [
                "a.example. MX 10 mail.a.example.",
                "a.example. MX 20 mx1.ours.example.",
                "a.example. MX 20 mx2.ours.example.",
            ]
        );
        assert_eq!(
            records(Zone {
                primary: Some("192.0.2.1"),
                ..zone
            })[..2],
            [
                "mail.a.example. A 192.0.2.1",
                "a.example. MX 10 mail.a.example."
            ]
        );
        // Senders cannot connect to the servers of customers who fetch their mail.
        for leaves in [
            Leaves::SignedIn,
            Leaves::DeliveredOrFetched,
            Leaves::SignedInAtHost,
        ] {
            assert_eq!(
                records(Zone { leaves, ..zone }),
                [
                    "a.example. MX 20 mx1.ours.example.",
                    "a.example. MX 20 mx2.ours.example.",
                ]
            );
        }
        let first = Zone {
            preferences: Preferences::before(&[], None),
            ..zone
        };
        assert_eq!(records(first)[0], "a.example. MX 10 mx1.ours.example.");
        assert!(
            first
                .lines(true)
                .contains("v=spf1 mx a:mail.a.example include:nodes.ours.example ~all")
        );
        for (present, advice) in [
            (
                Some("verification=1"),
                "a.example. TXT \"v=spf1 mx include:nodes.",
            ),
            (Some("V=SPF1 mx -all"), "add include:nodes.ours.example "),
            (
                Some("v=spf1 include:nodes.ours.example -all"),
                "keep include:",
            ),
            (None, "add include:nodes.ours.example "),
        ] {
            let texts = present.map(|text| vec![text.to_owned()]);
            let texts = texts.as_deref();
            let found = Zone { texts, ..zone }.spf_advice();
            assert!(found.starts_with(advice), "{found}");
        }
    }
}
