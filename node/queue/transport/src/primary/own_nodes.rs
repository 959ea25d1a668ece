//! The addresses of this cluster's own nodes. Queued mail must never go there, whatever a customer's records say,
//! because it would come back.
//!
//! Before a connection is made, the host is compared with the names and addresses of all members. The DNS is asked
//! for them each time, for each address family separately. If the DNS does not answer, its last answer counts. After
//! a restart there may be none, and then the greeting decides: a node sends nothing to a server that greets as one of
//! our nodes, and closes the connection.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::dns::{Resolver, ascii};
use holdfast_smtp::{PORT, greeting};

use crate::primary::dial::{literal, split};
use holdfast_context::Cluster;

/// How long the look-up of our own names may take. Each delivery waits for it.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(1);

/// Where the nodes of this cluster accept mail, as far as is known now.
pub struct OwnNodes {
    me: NodeId,
    listeners: Vec<NodeListener>,
    /// Their greetings, which are the same on every port.
    greetings: Vec<String>,
}

/// Where one node accepts mail on the port in question.
struct NodeListener {
    node: NodeId,
    names: Vec<String>,
    addresses: Vec<IpAddr>,
    is_wildcard: bool,
}

impl OwnNodes {
    pub async fn at(cluster: &Cluster, resolver: &Resolver, port: u16) -> Self {
        let nodes = cluster.members();
        let known = nodes
            .iter()
            .filter_map(|it| Some((it.id, listener(it, port)?)));
        let listeners = known.map(|(node, known)| look_up(node, known, resolver));
        Self {
            me: cluster.me().id,
            listeners: join_all(listeners).await,
            greetings: nodes.iter().map(|it| greeting(&it.smtp_name)).collect(),
        }
    }

    /// A node of which only the greeting is known.
    #[cfg(test)]
    pub(super) fn greeting_as(name: &str) -> Self {
        Self {
            me: NodeId(1),
            listeners: Vec::new(),
            greetings: vec![greeting(name)],
        }
    }

    /// Whether an address of `host`, which is a name or the address itself, is known to be one of ours.
    pub(crate) fn has_address(&self, address: IpAddr, host: &str) -> bool {
        let address = address.to_canonical();
        self.listeners.iter().any(|listener| {
            listener.addresses.contains(&address)
                || has_name(&listener.names, host)
                // Programs on its machine reach it on loopback.
                || listener.is_wildcard && listener.node == self.me && address.is_loopback()
        })
    }

    pub(crate) fn has_greeting(&self, greeting: &str) -> bool {
        has_name(&self.greetings, greeting)
    }
}

/// Whether `host` is a name of one of our nodes, whatever addresses it has.
pub(super) fn is_name_of_ours(nodes: &[Member], host: &str) -> bool {
    nodes.iter().any(|member| has_name(&names(member), host))
}

pub(super) fn is_greeting_of_ours(nodes: &[Member], text: &str) -> bool {
    let greetings = Vec::from_iter(nodes.iter().map(|it| greeting(&it.smtp_name)));
    has_name(&greetings, text)
}

fn has_name(names: &[String], host: &str) -> bool {
    let host = ascii(host);
    names.iter().any(|name| name.eq_ignore_ascii_case(&host))
}

/// The names in the node's greeting, and those by which senders and other nodes reach it.
fn names(member: &Member) -> Vec<String> {
    let hosts = [&member.smtp_address, &member.cluster_address];
    let hosts = hosts.iter().filter_map(|address| split(address));
    let names = hosts.map(|(host, _)| host).chain([&*member.smtp_name]);
    let mut names: Vec<String> = names.filter(|name| is_name(name)).map(ascii).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn is_name(host: &str) -> bool {
    !host.is_empty() && literal(host).is_none()
}

/// What is known of a listener before the DNS is asked.
#[derive(Debug, Default, PartialEq, Eq)]
struct KnownListener {
    names: Vec<String>,
    addresses: Vec<IpAddr>,
    names_to_resolve: Vec<String>,
    is_wildcard: bool,
}

/// The node's listener on `port`, if it may have one there. Senders use port 25 of the node's name, whatever the node
/// listens on: a router or a proxy in front of it has only that name.
fn listener(member: &Member, port: u16) -> Option<KnownListener> {
    let outside = Some(ascii(&member.smtp_name)).filter(|name| is_name(name));
    let (listens, its_port) = split(&member.smtp_address).unwrap_or_default();
    if its_port != port {
        let names_to_resolve: Vec<String> = outside.filter(|_| port == PORT).into_iter().collect();
        return (!names_to_resolve.is_empty()).then(|| KnownListener {
            names: names_to_resolve.clone(),
            names_to_resolve,
            ..KnownListener::default()
        });
    }
    let inside = split(&member.cluster_address).map_or("", |(host, _)| host);
    let listens = literal(listens);
    let literals = [listens, literal(inside)].into_iter().flatten();
    let names = names(member);
    // If the node has a private address, its other names may not be in the DNS.
    let is_known_outside = listens.is_none_or(|ip| ip.is_unspecified() || is_public(ip));
    let leads = |name: &&String| is_known_outside || outside.as_ref() == Some(*name);
    Some(KnownListener {
        addresses: literals.filter(|ip| !ip.is_unspecified()).collect(),
        names_to_resolve: names.iter().filter(leads).cloned().collect(),
        names,
        is_wildcard: listens.is_some_and(|ip| ip.is_unspecified()),
    })
}

async fn look_up(node: NodeId, known: KnownListener, resolver: &Resolver) -> NodeListener {
    let names = known.names_to_resolve.iter();
    let looking = names.map(|name| resolver.last_known_addresses(name, LOOK_UP_TIME_MAX));
    let found = join_all(looking).await.concat();
    let addresses = known.addresses.iter().chain(&found);
    NodeListener {
        node,
        names: known.names,
        addresses: addresses.map(IpAddr::to_canonical).collect(),
        is_wildcard: known.is_wildcard,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(smtp: &str, cluster: &str) -> Member {
        Member {
            id: NodeId(1),
            name: "oslo".to_owned(),
            region: String::new(),
            cluster_address: cluster.to_owned(),
            smtp_name: "MX1.ours.example".to_owned(),
            smtp_address: smtp.to_owned(),
        }
    }

    #[test]
    fn each_name_of_a_node_is_ours() {
        let named = [member("smtp.ours.example:25", "oslo.ours.example:7400")];
        for host in ["mx1.ours.example", "smtp.OURS.example", "oslo.ours.example"] {
            assert!(is_name_of_ours(&named, host), "{host}");
        }
        for host in ["ours.example", "25", ""] {
            assert!(!is_name_of_ours(&named, host), "{host}");
        }
        // In U-labels, and in the A-labels of MX records.
        let international = [member("mx.bücher.example:25", "192.0.2.1:7400")];
        for host in ["mx.bücher.example", "mx.xn--bcher-kva.example"] {
            assert!(is_name_of_ours(&international, host), "{host}");
        }
        let literal = [member("192.0.2.1:25", "[2001:db8::1]:7400")];
        assert_eq!(names(&literal[0]), ["MX1.ours.example"]);
    }

    /// Behind a router that forwards port 25, a node listens on an address that senders do not know.
    #[test]
    fn where_senders_find_a_node_is_looked_up_whatever_it_listens_on() {
        let inside = "oslo.ours.example:7400";
        let outside = "MX1.ours.example".to_owned();
        let at = |smtp: &str, port| listener(&member(smtp, inside), port);
        let by_name = Some(KnownListener {
            names: vec![outside.clone()],
            names_to_resolve: vec![outside.clone()],
            ..KnownListener::default()
        });
        for smtp in ["10.0.0.1:2525", "0.0.0.0:2525", "192.0.2.1:2525", ""] {
            assert_eq!(at(smtp, 25), by_name, "{smtp}");
            assert_eq!(at(smtp, 24), None, "{smtp}");
        }
        for (smtp, port) in [("10.0.0.1:25", 25), ("10.0.0.1:2525", 2525)] {
            let known = at(smtp, port).unwrap();
            assert_eq!(known.names_to_resolve, [&*outside], "{smtp}");
            assert_eq!(known.names, [&*outside, "oslo.ours.example"], "{smtp}");
            assert_eq!(known.addresses, ["10.0.0.1".parse::<IpAddr>().unwrap()]);
        }
        for smtp in ["0.0.0.0:25", "192.0.2.1:25", "smtp.ours.example:25"] {
            let known = at(smtp, 25).unwrap();
            assert_eq!(known.names_to_resolve, known.names, "{smtp}");
        }
    }

    fn ours(me: u64) -> OwnNodes {
        OwnNodes {
            me: NodeId(me),
            listeners: vec![NodeListener {
                node: NodeId(1),
                names: vec!["mx1.ours.example".to_owned()],
                addresses: vec!["192.0.2.1".parse().unwrap()],
                is_wildcard: true,
            }],
            greetings: vec![greeting("mx1.ours.example")],
        }
    }

    #[test]
    fn an_address_is_ours_by_whatever_name_it_is_found() {
        let has_address =
            |me, address: &str, host: &str| ours(me).has_address(address.parse().unwrap(), host);
        for (address, host) in [
            ("192.0.2.1", "mail.a.example"),
            ("::ffff:192.0.2.1", "mail.a.example"),
            ("192.0.2.1", "192.0.2.1"),
            ("192.0.2.9", "MX1.ours.example"),
            ("127.0.0.1", "mail.a.example"),
        ] {
            assert!(has_address(1, address, host), "{address} {host}");
        }
        assert!(!has_address(1, "192.0.2.9", "mail.a.example"));
        // Another node's loopback is not this machine's.
        assert!(!has_address(2, "127.0.0.1", "mail.a.example"));
    }

    /// A relay on the same machine may have the machine's name, too.
    #[test]
    fn a_node_greets_as_no_other_server_of_its_name_does() {
        for (greeting, is_ours) in [
            ("mx1.ours.example ESMTP Holdfast", true),
            ("MX1.ours.example ESMTP Holdfast", true),
            ("mx1.ours.example ESMTP Postfix", false),
            ("mx1.theirs.example ESMTP Holdfast", false),
            ("mx1.ours.example", false),
            ("", false),
        ] {
            assert_eq!(ours(1).has_greeting(greeting), is_ours, "{greeting}");
        }
    }
}
