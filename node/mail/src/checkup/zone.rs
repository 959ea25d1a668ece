//! The lines that a customer adds to a domain's zone.

use std::fmt::Write as _;
use std::net::IpAddr;

use super::Leaves;
use crate::Domain;

/// The preferences of the customer's own server and of this cluster's hosts. The gap leaves room for another server of
/// the customer.
pub(super) const PREFERENCE_OF_PRIMARY: u16 = 10;
const PREFERENCE_OF_OURS: u16 = 20;

/// What a domain's zone should contain.
#[derive(Clone, Copy, Debug)]
pub struct Zone<'a> {
    pub domain: &'a Domain,
    /// The name or address of the domain's own server. `None`: the MX records name it already.
    pub primary: Option<&'a str>,
    pub leaves: Leaves,
    /// The names of nodes for the MX records, the best first.
    pub ours: &'a [String],
    /// The names of all nodes, because any of them may send mail that the customer submits.
    pub senders: &'a [String],
}

impl Zone<'_> {
    /// The lines to add, in the format of BIND, with comments.
    #[must_use]
    pub fn lines(&self) -> String {
        let Self {
            domain,
            ours,
            senders,
            ..
        } = self;
        let mut text = self.primary_lines();
        // Writing to a string does not fail.
        let mut line = |line: String| {
            let _infallible = writeln!(text, "{line}");
        };
        for name in *ours {
            line(format!("{domain}. MX {PREFERENCE_OF_OURS} {name}."));
        }
        let hosts: String = senders.iter().map(|name| format!(" a:{name}")).collect();
        line(
            "; SPF (RFC 7208): nodes send in its name only what you hand in to be sent; if you do:"
                .to_owned(),
        );
        line(format!(";   {domain}. TXT \"v=spf1 mx{hosts} ~all\""));
        line("; its own server must know the nodes, or it refuses their mail, slows it down or takes it for spam: the".to_owned());
        line("; steps are in `domain setup` and in the portal".to_owned());
        line("; MTA-STS: if you publish a policy, name them in it:".to_owned());
        for name in *ours {
            line(format!(";   mx: {name}"));
        }
        line("; TLSA: none is needed in this zone; those of these nodes are in theirs".to_owned());
        text
    }

    /// The records of the domain's own server, unless it has none that senders can connect to.
    fn primary_lines(&self) -> String {
        let domain = self.domain;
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
                "; mail for {domain}: first to its own server, and to these while it is away"
            )],
        };
        let server = match self.primary.map(|host| (host, host.parse::<IpAddr>())) {
            None => vec![format!(
                "; its own server stays as it is, with a number below {PREFERENCE_OF_OURS}"
            )],
            Some((host, Ok(address))) => {
                let kind = if address.is_ipv4() { "A" } else { "AAAA" };
                vec![
                    format!(
                        "; its own server has the address {host}: give it a name, here mail.{domain}"
                    ),
                    format!("mail.{domain}. {kind} {address}"),
                    format!("{domain}. MX {PREFERENCE_OF_PRIMARY} mail.{domain}."),
                ]
            }
            Some((host, Err(_))) => vec![format!(
                "{domain}. MX {PREFERENCE_OF_PRIMARY} {}.",
                host.trim_end_matches('.')
            )],
        };
        match self.leaves {
            Leaves::SignedIn => {}
            Leaves::Delivered => lines.extend(server),
            Leaves::DeliveredOrFetched | Leaves::SignedInAtHost => {
                lines
                    .push("; if senders can connect to its own server, it comes first:".to_owned());
                lines.extend(server.iter().map(|line| format!(";   {line}")));
            }
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_lines_name_the_customers_server_first() {
        let domain = Domain::parse("a.example").unwrap();
        let ours = ["mx1.ours.example".to_owned(), "mx2.ours.example".to_owned()];
        let zone = Zone {
            domain: &domain,
            primary: Some("mail.a.example"),
            leaves: Leaves::Delivered,
            ours: &ours,
            senders: &ours,
        };
        let records = |zone: Zone<'_>| -> Vec<String> {
            let text = zone.lines();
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
        // Any node sends submitted mail, also one that is no MX host of the domain.
        let text = Zone {
            ours: &ours[..1],
            ..zone
        }
        .lines();
        let spf = ";   a.example. TXT \"v=spf1 mx a:mx1.ours.example a:mx2.ours.example ~all\"\n";
        assert!(text.contains(spf), "{text}");
    }
}
