//! Selects domains by their primary, so that one command acts on all domains of a server.

use std::fmt;
use std::net::Ipv6Addr;

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Primary, ReadAhead};
use holdfast_mail::Domain;
use holdfast_smtp::PORT;

use super::explain::{BY_MX, primary_text};
use super::names::parse_primary;
use crate::Error;

/// A primary as a person names it. Names are compared, not the addresses that they resolve to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimarySelector {
    /// The domains whose primary is found by their MX records.
    ByMx,
    /// This host, at any port.
    Host(String),
    HostAndPort(Primary),
}

impl PrimarySelector {
    /// Reads every form that sets a primary. Without a port, it selects all ports of the host.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        if text.eq_ignore_ascii_case(BY_MX) {
            return Ok(Self::ByMx);
        }
        let end = text.rsplit_once(':').map(|(_, end)| end);
        let has_port = end.is_some_and(|end| end.parse::<u16>().is_ok());
        if has_port && text.parse::<Ipv6Addr>().is_err() {
            return Ok(Self::HostAndPort(parse_primary(text)?));
        }
        // A host without a dot is a valid primary only with its port.
        let primary = parse_primary(text)
            .or_else(|error| parse_primary(&format!("{text}:{PORT}")).map_err(|_| error))?;
        Ok(Self::Host(primary.host))
    }

    /// Whether it selects this primary. The stored host has no meaning if the primary is found `by_mx`.
    pub fn matches(&self, primary: &Primary, by_mx: bool) -> bool {
        match self {
            Self::ByMx => by_mx,
            Self::Host(host) => !by_mx && is_same_host(host, &primary.host),
            Self::HostAndPort(Primary { host, port }) => {
                !by_mx && *port == primary.port && is_same_host(host, &primary.host)
            }
        }
    }

    /// Whether it selects the primary that a list of domains shows as this text.
    pub fn matches_shown(&self, shown: &str) -> bool {
        match shown {
            BY_MX => *self == Self::ByMx,
            shown => parse_primary(shown).is_ok_and(|primary| self.matches(&primary, false)),
        }
    }

    /// Whether it selects this domain.
    pub fn selects(&self, view: &dyn KvRead, record: &DomainRecord) -> Result<bool, KvError> {
        // Most domains differ in their host, and their route need not be read.
        if *self != Self::ByMx && !self.matches(&record.primary, false) {
            return Ok(false);
        }
        Ok(self.matches(&record.primary, query::route(view, &record.name)?.by_mx))
    }

    /// The selected domains, sorted by name. It fails if there is none, so the list is never empty.
    pub async fn domains(&self, cluster: &Cluster) -> Result<Vec<Domain>, Error> {
        let selector = self.clone();
        let domains = cluster.read_long(move |view| selector.read(view));
        let domains = domains.await?;
        if domains.is_empty() {
            return Err(self.unknown());
        }
        Ok(domains)
    }

    /// Like [`Self::domains`], but the list may be empty. This is a long read.
    pub fn read(&self, view: &dyn KvRead) -> Result<Vec<Domain>, KvError> {
        let view = &ReadAhead::new(view);
        let mut selected = Vec::new();
        for record in query::all_domains(view) {
            let record = record?;
            if self.selects(view, &record)? {
                selected.push(record.name);
            }
        }
        Ok(selected)
    }

    /// The error if it selects nothing.
    pub fn unknown(&self) -> Error {
        Error::not_found(format!("no domain has the primary {self}"))
            .operator_fix("`holdfast domain list` shows each domain's primary")
    }
}

/// A server's name for people. It has the port only if that is not the usual one.
pub fn server_name(primary: &Primary) -> String {
    match primary.port {
        PORT => primary.host.clone(),
        _ => primary_text(primary),
    }
}

/// An old release can have stored a host in U-labels.
fn is_same_host(parsed: &str, stored: &str) -> bool {
    parsed.eq_ignore_ascii_case(stored)
        || !stored.is_ascii() && Domain::parse(stored).is_ok_and(|host| host.as_str() == parsed)
}

impl fmt::Display for PrimarySelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ByMx => f.write_str(BY_MX),
            Self::Host(host) if host.contains(':') => write!(f, "[{host}]"),
            Self::Host(host) => f.write_str(host),
            Self::HostAndPort(primary) => f.write_str(&primary_text(primary)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selects(typed: &str, primary: &str) -> bool {
        let selector = PrimarySelector::parse(typed).unwrap();
        // A node gets the selector as text.
        assert_eq!(
            PrimarySelector::parse(&selector.to_string()).unwrap(),
            selector
        );
        selector.matches_shown(primary)
    }

    #[test]
    fn a_server_is_selected_in_every_spelling() {
        for (typed, primary) in [
            ("mail.example.net", "mail.example.net:25"),
            ("MAIL.Example.NET.", "mail.example.net:2525"),
            ("mail.example.net.:2525", "mail.example.net:2525"),
            ("smtp:[mail.example.net]", "mail.example.net:2525"),
            ("mailhub", "mailhub:25"),
            ("192.0.2.25", "192.0.2.25:2525"),
            ("2001:DB8:0::1", "[2001:db8::1]:2525"),
            ("[2001:db8::1]", "[2001:db8::1]:2525"),
            ("[2001:db8::1]:2525", "[2001:db8::1]:2525"),
            ("mail.GRÜN.example", "mail.xn--grn-ioa.example"),
        ] {
            assert!(selects(typed, primary), "{typed}");
        }
    }

    #[test]
    fn another_server_is_not_selected() {
        for (typed, primary) in [
            ("mail.example.net:25", "mail.example.net:2525"),
            ("example.net", "mail.example.net"),
            ("mail.example.net", "mail.example.network"),
            ("192.0.2.2", "192.0.2.25"),
            ("mx", "mail.example.net"),
        ] {
            assert!(!selects(typed, primary), "{typed}");
        }
        for typed in ["", " ", "*", ":25", "a b", "mail.example.net:0"] {
            assert!(PrimarySelector::parse(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn a_domain_that_follows_its_mx_records_is_not_selected_by_its_stored_host() {
        let stored = parse_primary("mail.example.net").unwrap();
        let selects = |typed| {
            PrimarySelector::parse(typed)
                .unwrap()
                .matches(&stored, true)
        };
        assert!(selects("mx"));
        assert!(!selects("mail.example.net"));
    }
}
