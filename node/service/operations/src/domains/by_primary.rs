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
    /// This host, at any port. It can be the configured primary or the first MX.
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

    /// Whether it selects a domain with this server, as [`query::domain_server`] gives it.
    pub fn matches(&self, server: Option<&Primary>, by_mx: bool) -> bool {
        match self {
            Self::ByMx => by_mx,
            Self::Host(host) => server.is_some_and(|it| is_same_host(host, &it.host)),
            Self::HostAndPort(Primary { host, port }) => {
                server.is_some_and(|it| *port == it.port && is_same_host(host, &it.host))
            }
        }
    }

    /// Whether it selects a domain for which a list has these texts. `mx_server` is empty if it is not known.
    pub fn matches_shown(&self, primary: &str, mx_server: &str) -> bool {
        let by_mx = primary == BY_MX;
        let server = parse_primary(if by_mx { mx_server } else { primary });
        self.matches(server.ok().as_ref(), by_mx)
    }

    /// Whether it selects this domain.
    pub fn selects(&self, view: &dyn KvRead, record: &DomainRecord) -> Result<bool, KvError> {
        let server = query::domain_server(view, record)?.map(|server| server.primary);
        Ok(self.matches(server.as_ref(), query::route(view, &record.name)?.by_mx))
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
    use holdfast_fixtures::ledger::TestState;
    use holdfast_ledger::level;

    use super::*;

    fn selects(typed: &str, primary: &str) -> bool {
        let selector = PrimarySelector::parse(typed).unwrap();
        // A node gets the selector as text.
        assert_eq!(
            PrimarySelector::parse(&selector.to_string()).unwrap(),
            selector
        );
        selector.matches_shown(primary, "")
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
    fn a_domain_that_follows_its_mx_records_is_selected_by_its_first_mx_and_by_mx() {
        let mut state = TestState::at_level(level::NEWEST);
        for name in [
            "named.example",
            "one.example",
            "two.example",
            "unchecked.example",
            "wrong.example",
        ] {
            state.add(name);
        }
        state.follow_mx("one.example", &["mail.example"]);
        state.follow_mx("two.example", &["a.mail.example", "mail.example"]);
        state.follow_mx("unchecked.example", &[]);
        state.follow_mx("wrong.example", &["$(id).example"]);
        let selected = |selector: PrimarySelector| {
            let domains = selector.read(&state.kv).unwrap();
            Vec::from_iter(domains.iter().map(Domain::as_str)).join(" ")
        };
        for (typed, expected) in [
            ("mail.example", "named.example one.example"),
            ("mail.example:25", "named.example one.example"),
            ("mail.example:2525", ""),
            ("a.mail.example", "two.example"),
            (
                "mx",
                "one.example two.example unchecked.example wrong.example",
            ),
        ] {
            assert_eq!(selected(PrimarySelector::parse(typed).unwrap()), expected);
        }
        assert_eq!(selected(PrimarySelector::Host("$(id).example".into())), "");
    }

    #[test]
    fn the_command_line_keeps_the_domains_that_a_node_has_selected_by_their_first_mx() {
        let [host, mx] = ["mail.example:25", "mx"].map(|it| PrimarySelector::parse(it).unwrap());
        assert!(host.matches_shown("mx", "mail.example:25"));
        assert!(!host.matches_shown("mx", "other.example:25"));
        assert!(!host.matches_shown("mx", ""));
        assert!(mx.matches_shown("mx", "mail.example:25") && mx.matches_shown("mx", ""));
    }
}
