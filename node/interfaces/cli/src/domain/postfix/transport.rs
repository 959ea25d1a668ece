//! Where Postfix delivers to: `transport:nexthop` (transport(5)).

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_mail::Domain;

use super::Postfix;
use super::main_cf::items;
use super::report::Report;
use super::table::Maps;

const SMTP: u16 = 25;
/// Postfix's lmtp_tcp_port.
const LMTP: u16 = 24;

/// Service names that a next hop can have instead of a port number.
const SERVICES: [(&str, u16); 5] = [
    ("smtp", SMTP),
    ("lmtp", LMTP),
    ("submission", 587),
    ("submissions", 465),
    ("smtps", 465),
];

/// `transport_maps`, and the default for domains that they do not have.
pub(super) struct Transports {
    pub(super) table: BTreeMap<String, String>,
    /// `relay_transport`. `None`: a table could not be read, so the default may not apply.
    usual: Option<String>,
    /// Whether `shop.example` stands for its subdomains too, instead of `.shop.example`.
    is_parent_enough: bool,
}

impl Transports {
    pub(super) fn of(postfix: &Postfix<'_>, report: &mut Report) -> Self {
        let parameters = &postfix.parameters;
        let mut maps = Maps::of(postfix, "transport_maps");
        maps.unread.extend(parameters.unresolved("relay_transport"));
        for unread in &maps.unread {
            report.problem(format!("{unread}. Primaries may be missing or wrong."));
        }
        let usual = parameters.value("relay_transport");
        Self {
            // Reversed, so that the first entry of a key wins, as in Postfix.
            table: maps.entries.into_iter().rev().collect(),
            usual: maps.unread.is_empty().then_some(usual),
            is_parent_enough: parameters.has("parent_domain_matches_subdomains", "transport_maps"),
        }
    }

    /// Looks up `transport:nexthop` for the domain, its parents and `*`, or uses `relay_transport`. `None`: the entry
    /// may be in a table that cannot be read.
    pub(super) fn of_domain(&self, domain: &Domain) -> Option<&str> {
        let of = |name: &str| {
            let dots = name.match_indices('.');
            let above = dots.map(|(at, _)| &name[at + usize::from(self.is_parent_enough)..]);
            let mut patterns = std::iter::once(name).chain(above);
            patterns.find_map(|pattern| self.table.get(pattern))
        };
        // Tables may have an international name in either form.
        let found = of(domain.as_str()).or_else(|| of(&domain.to_unicode()));
        let found = found.or_else(|| self.table.get("*"));
        // An empty transport and next hop select the default.
        let found = found.filter(|it| !matches!(it.as_str(), "" | ":"));
        found.or(self.usual.as_ref()).map(String::as_str)
    }
}

/// Whether this transport rejects, defers or discards all mail.
pub(super) fn is_dead_end(text: &str) -> bool {
    let transport = text.split(':').next().unwrap_or_default();
    matches!(transport.trim(), "error" | "retry" | "discard")
}

#[derive(Debug, PartialEq)]
pub(super) struct Destination {
    pub(super) next_hop: NextHop,
    pub(super) lmtp: bool,
    /// Says which part of the transport is not imported.
    pub(super) note: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(super) enum NextHop {
    /// The hosts that the MX records of the recipient's domain name.
    ByMx,
    /// `host:port`.
    Server(String),
}

/// Parses `transport:nexthop`. The error says why the mail goes to no server.
pub(super) fn destination(text: &str, domain: &str) -> Result<Destination, String> {
    let (transport, next_hops) = text.split_once(':').unwrap_or((text, ""));
    let transport = transport.trim();
    let lmtp = transport == "lmtp";
    match transport {
        _ if is_dead_end(text) => {
            return Err(format!("Postfix takes none of its mail (`{transport}:`)"));
        }
        "local" | "virtual" => {
            return Err(format!("Postfix delivers its mail itself (`{transport}:`)"));
        }
        _ => {}
    }
    let next_hops = items(next_hops);
    let first = next_hops.first().map_or("", String::as_str);
    let is_known = ["", "smtp", "relay", "lmtp"].contains(&transport);
    let note = match (is_known, next_hops.len() > 1) {
        (false, _) => Some(format!("`{transport}:` is taken for SMTP")),
        (true, true) => Some(format!("only the first server of `{text}` is taken over")),
        (true, false) => None,
    };
    Ok(Destination {
        next_hop: next_hop(first, domain, lmtp)?,
        lmtp,
        note,
    })
}

/// `[host]:port`, `host:port`, `[host]`, `host`. Without brackets, Postfix looks the host's MX records up.
fn next_hop(text: &str, domain: &str, lmtp: bool) -> Result<NextHop, String> {
    if text.starts_with("unix:") {
        return Err(format!(
            "Postfix delivers its mail to a local socket (`{text}`)"
        ));
    }
    let text = text.strip_prefix("inet:").unwrap_or(text);
    if text.is_empty() {
        return Ok(NextHop::ByMx);
    }
    let (host, port) = match text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        Some((host, port)) => (host, port.strip_prefix(':')),
        None => match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    let usual = if lmtp { LMTP } else { SMTP };
    let port = match port {
        None => usual,
        Some(port) => {
            let named = SERVICES.iter().find(|(name, _)| *name == port);
            let number = named.map(|(_, number)| *number).or(port.parse().ok());
            number.ok_or_else(|| format!("`{text}` has no port that is known here"))?
        }
    };
    if !text.starts_with('[') && host.eq_ignore_ascii_case(domain) && port == SMTP {
        return Ok(NextHop::ByMx);
    }
    let host = host.to_lowercase();
    let host = host.strip_prefix("ipv6:").unwrap_or(&host);
    let address = host.parse::<IpAddr>();
    if host == "localhost" || address.as_ref().is_ok_and(IpAddr::is_loopback) {
        return Err(format!(
            "Postfix delivers its mail to a program on the same machine (`{text}`)"
        ));
    }
    match address {
        Ok(IpAddr::V6(address)) => Ok(NextHop::Server(format!("[{address}]:{port}"))),
        Ok(IpAddr::V4(address)) => Ok(NextHop::Server(format!("{address}:{port}"))),
        Err(_) if Domain::parse(host).is_ok() => Ok(NextHop::Server(format!("{host}:{port}"))),
        Err(_) => Err(format!("`{text}` names no server")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_a_server_and_its_port() {
        for (text, server) in [
            ("smtp:[mail.a.example]", "mail.a.example:25"),
            ("smtp:[mail.a.example]:2525", "mail.a.example:2525"),
            ("relay:mail.a.example:submission", "mail.a.example:587"),
            (":[192.0.2.25]", "192.0.2.25:25"),
            ("smtp:[ipv6:2001:db8::1]:26", "[2001:db8::1]:26"),
            ("smtp:[2001:db8::1]", "[2001:db8::1]:25"),
            ("lmtp:inet:store.a.example", "store.a.example:24"),
            ("lmtp:[store.a.example]:2003", "store.a.example:2003"),
            ("slow:[Mail.A.example]", "mail.a.example:25"),
            ("smtp:[one.a.example], [two.a.example]", "one.a.example:25"),
        ] {
            let found = destination(text, "a.example").unwrap();
            assert_eq!(found.next_hop, NextHop::Server(server.to_owned()), "{text}");
            assert_eq!(found.lmtp, text.starts_with("lmtp:"));
            let has_note = text.starts_with("slow:") || text.contains(", ");
            assert_eq!(found.note.is_some(), has_note, "{text}");
        }
        for text in ["relay", "smtp:", "smtp:a.example", "smtp:A.example:25"] {
            let found = destination(text, "a.example").unwrap();
            assert_eq!(found.next_hop, NextHop::ByMx, "{text}");
        }
        for text in [
            "error:no",
            "local:",
            "lmtp:unix:/run/lmtp",
            "smtp:[127.0.0.1]:10024",
            "lmtp:[::1]",
            "smtp:localhost:2525",
            "smtp:[a]:noport",
        ] {
            assert!(destination(text, "a.example").is_err(), "{text}");
        }
    }
}
