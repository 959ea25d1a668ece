//! The addresses that the nodes deliver mail from, and the name under which they are published.
//!
//! Customers' servers know the nodes by these addresses. One SPF record has them all, so that a customer can name the
//! record instead of each address. A node's addresses are those of its MX name, and those that its connections come from.
//! Every interface shows this one list.
//!
//! When a node comes or goes, these records and servers have to change. The cluster cannot know every such server. It
//! names those that it does know: Microsoft's and Google's, and those that get XCLIENT or PROXY.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::future::{BoxFuture, join_all};
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{ClientInfo, KvError, KvRead};
use holdfast_mail::auth::spf::{self, Sender, Verdict};
use holdfast_mail::checkup::{TxtRecord, spf_records};
use holdfast_net::dns::{Addresses, Resolver};
use tokio::time::timeout;

use super::Product;
use crate::readiness;
use crate::readiness::mx_hosts::{self, DNS_TIME_MAX, MxHost};

/// The first label of the published name.
const LABEL: &str = "nodes";

/// The most dependent domains in a list, and in a sentence. The others are only counted.
const LISTED_MAX: usize = 1_000;
const NAMED_MAX: usize = 10;

/// A node as customers' servers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The name in its greeting.
    pub host: String,
    pub addresses: Vec<IpAddr>,
    /// Why addresses may be missing.
    pub missing: Option<String>,
}

/// The nodes' addresses, and the records that publish them.
#[derive(Clone, Debug)]
pub struct Published {
    /// The name that customers include in SPF records, and enter where a product takes a name.
    pub name: String,
    pub nodes: Vec<NodeAddresses>,
    pub records: Vec<TxtRecord>,
}

impl Published {
    /// The name of the nodes' SPF record. This needs no DNS look-up.
    pub fn name_in(cluster: &Cluster) -> String {
        let members = cluster.members();
        published_name(members.iter().map(|member| member.smtp_name.as_str()))
    }

    /// Asks the nodes and the DNS for the addresses of all nodes.
    pub fn look_up(cluster: &Cluster) -> BoxFuture<'_, Self> {
        Box::pin(async move {
            let nodes = readiness::nodes(cluster).await;
            Self::of_hosts(&mx_hosts::all(cluster, &nodes).await)
        })
    }

    pub(crate) fn of_hosts(hosts: &[MxHost]) -> Self {
        let nodes = Vec::from_iter(hosts.iter().map(NodeAddresses::of_host));
        let name = published_name(nodes.iter().map(|node| node.host.as_str()));
        let addresses: BTreeSet<IpAddr> =
            nodes.iter().flat_map(|it| it.addresses.clone()).collect();
        let addresses: Vec<IpAddr> = addresses.into_iter().collect();
        Self {
            records: spf_records(&name, &addresses),
            name,
            nodes,
        }
    }

    /// All addresses, IPv4 first.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let all = self.nodes.iter().flat_map(|node| &node.addresses);
        let all: BTreeSet<IpAddr> = all.copied().collect();
        all.into_iter().collect()
    }

    /// One sentence for each node whose addresses may be incomplete.
    pub fn gaps(&self) -> Vec<String> {
        let gap = |node: &NodeAddresses| {
            let why = node.missing.as_ref()?;
            Some(format!("{}: {why}", node.host))
        };
        self.nodes.iter().filter_map(gap).collect()
    }

    /// The [`Self::gaps`], and what is wrong with the published SPF record.
    pub async fn warnings(&self, resolver: &Resolver) -> Vec<String> {
        let mut warnings = self.gaps();
        let allowed = spf_allows(resolver, &self.name, &self.addresses()).await;
        warnings.extend(allowed.err().map(|why| why.to_string()));
        warnings
    }
}

/// Why SPF does not pass for a name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoPass {
    #[error("the DNS did not say what the SPF record of {0} allows")]
    Unknown(String),
    #[error("{0} has no SPF record")]
    Missing(String),
    #[error(
        "the SPF record of {0} is invalid, is not the only one, or includes such a record or a missing one"
    )]
    Invalid(String),
    #[error("the SPF record of {0} does not allow {1}")]
    Lacks(String, IpAddr),
}

/// Evaluates SPF for each address, as a receiver does for a bounce from a host that greets with `name`.
pub(crate) async fn spf_allows(
    resolver: &Resolver,
    name: &str,
    addresses: &[IpAddr],
) -> Result<(), NoPass> {
    let mut checks = Vec::new();
    for &client in addresses {
        let sender = Sender {
            client,
            local_part: "",
            domain: name,
            helo: name,
        };
        checks.push(timeout(DNS_TIME_MAX, spf::check(resolver, sender)));
    }
    let verdicts = join_all(checks).await;
    let mut result = Ok(());
    for (verdict, address) in verdicts.into_iter().zip(addresses) {
        let name = name.to_owned();
        match verdict.unwrap_or(Verdict::TempError) {
            Verdict::Pass => {}
            Verdict::TempError => result = Err(NoPass::Unknown(name)),
            Verdict::None => return Err(NoPass::Missing(name)),
            Verdict::PermError => return Err(NoPass::Invalid(name)),
            Verdict::Fail | Verdict::SoftFail | Verdict::Neutral => {
                return Err(NoPass::Lacks(name, *address));
            }
        }
    }
    result
}

impl NodeAddresses {
    fn of_host(host: &MxHost) -> Self {
        let Addresses { known, missing } = &host.in_dns;
        let missing = match missing {
            Some(why) => Some(format!("the DNS did not tell all addresses: {why}")),
            None if known.is_empty() => Some("it has no address in the DNS".to_owned()),
            None if host.sources.is_none() => {
                Some("it does not answer, and may send from other addresses too".to_owned())
            }
            None => None,
        };
        let addresses = BTreeSet::from_iter(known.iter().chain(host.sources.iter().flatten()));
        Self {
            host: host.name.clone(),
            addresses: addresses.into_iter().copied().collect(),
            missing,
        }
    }
}

/// The name for the nodes' addresses: below the domain that the most nodes have. Of several, it is the domain of the
/// oldest node, so that a node of another domain does not change a name that customers use already. `hosts` must begin
/// with the oldest node.
fn published_name<'a>(hosts: impl Iterator<Item = &'a str>) -> String {
    let mut parents: Vec<(&str, usize)> = Vec::new();
    for host in hosts {
        let host = host.trim_end_matches('.');
        let parent = host.split_once('.').map(|(_, parent)| parent);
        // A name with one dot is a domain itself.
        let parent = parent.filter(|parent| parent.contains('.')).unwrap_or(host);
        let known = parents
            .iter_mut()
            .find(|(known, _)| known.eq_ignore_ascii_case(parent));
        match known {
            Some((_, count)) => *count += 1,
            None => parents.push((parent, 1)),
        }
    }
    // `max_by_key` returns the last of equal elements, so the order is reversed.
    match parents.iter().rev().max_by_key(|(_, count)| *count) {
        Some((parent, _)) => format!("{LABEL}.{parent}"),
        None => LABEL.to_owned(),
    }
}

/// Whether the domain's primary certainly has the nodes' addresses in its configuration.
pub fn are_known_to(view: &dyn KvRead, record: &DomainRecord) -> Result<bool, KvError> {
    let route = query::route(view, &record.name)?;
    let is_hosted = !route.by_mx && Product::of_host(&record.primary.host).is_some();
    Ok(is_hosted || matches!(route.client_info, ClientInfo::Xclient | ClientInfo::Proxy))
}

/// A node that joins or leaves, by the name in its greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange<'a> {
    /// A node is invited. Its name is not known yet.
    Invited,
    Joined(&'a str),
    Left(&'a str),
}

/// The domains whose primaries certainly have the nodes' addresses in their configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    pub names: Vec<String>,
    /// The number of domains beyond `LISTED_MAX`.
    pub more: usize,
}

impl Dependents {
    pub fn read(view: &dyn KvRead) -> Result<Self, KvError> {
        let mut dependents = Self::default();
        for record in query::all_domains(view) {
            let record = record?;
            if are_known_to(view, &record)? {
                dependents.add(record.name.as_str());
            }
        }
        Ok(dependents)
    }

    pub fn add(&mut self, domain: &str) {
        match self.names.len() {
            0..LISTED_MAX => self.names.push(domain.to_owned()),
            _ => self.more += 1,
        }
    }

    /// `a.example, b.example and 3 more`. `None`: there are none.
    fn text(&self) -> Option<String> {
        let named = &self.names[..self.names.len().min(NAMED_MAX)];
        let more = self.names.len() - named.len() + self.more;
        match (named.is_empty(), more) {
            (true, _) => None,
            (_, 0) => Some(named.join(", ")),
            _ => Some(format!("{} and {more} more", named.join(", "))),
        }
    }

    /// Which records and servers to change, in which order. `published` is the name of the nodes' SPF record. `None`:
    /// no server is known to need it.
    pub fn notice(&self, change: NodeChange<'_>, published: &str) -> Option<String> {
        let whose = self.text()?;
        let (begin, verb, at) = match change {
            NodeChange::Invited => (
                "the new node will deliver mail from an address that customers' servers do not know yet".to_owned(),
                "add it",
                "to",
            ),
            NodeChange::Joined(host) => (
                format!("{host} delivers mail from an address that customers' servers may not know"),
                "add it",
                "to",
            ),
            NodeChange::Left(host) => (
                format!("{host} delivers no mail any more, and others may get its address"),
                "remove it",
                "from",
            ),
        };
        Some(format!(
            "{begin}: {verb} first {at} the SPF record of {published} (holdfast cluster dns), then {at} the settings of \
             the servers that know the nodes by address (holdfast domain setup): {whose}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(hosts: &[&str]) -> String {
        published_name(hosts.iter().copied())
    }

    #[test]
    fn the_addresses_are_published_below_the_domain_of_most_nodes() {
        assert_eq!(
            name(&["mx1.ours.example", "mx2.ours.example"]),
            "nodes.ours.example"
        );
        let mixed = ["mx1.a.example", "mx1.ours.example", "mx2.ours.example."];
        assert_eq!(name(&mixed), "nodes.ours.example");
        assert_eq!(name(&["mx1.b.example", "mx1.a.example"]), "nodes.b.example");
        let cases = ["mx1.b.example", "mx1.a.example", "mx2.B.example"];
        assert_eq!(name(&cases), "nodes.b.example");
        assert_eq!(name(&["ours.example"]), "nodes.ours.example");
    }

    #[test]
    fn the_list_has_each_address_that_mail_can_leave_from_and_says_what_it_may_lack() {
        let parsed = |text: &str| Vec::from_iter(text.split(' ').filter_map(|it| it.parse().ok()));
        let host = |name: &str, in_dns, sources: Option<&str>| MxHost {
            name: format!("{name}.ours.example"),
            in_dns: Addresses {
                known: parsed(in_dns),
                missing: None,
            },
            sources: sources.map(parsed),
        };
        let published = Published::of_hosts(&[
            host(
                "mx1",
                "192.0.2.1",
                Some("2001:db8::1 192.0.2.101 192.0.2.1"),
            ),
            host("mx2", "", Some("")),
            host("mx3", "192.0.2.3", None),
        ]);
        assert_eq!(
            published.records[0].text,
            "v=spf1 ip4:192.0.2.1 ip4:192.0.2.3 ip4:192.0.2.101 ip6:2001:db8::1 -all"
        );
        let gaps = published.gaps();
        let named = gaps.iter().map(|gap| &gap[..3]);
        assert_eq!(Vec::from_iter(named), ["mx2", "mx3"], "{gaps:?}");
    }

    #[test]
    fn the_record_comes_first_and_long_lists_are_cut() {
        let mut dependents = Dependents::default();
        let notice = |dependents: &Dependents| {
            dependents.notice(NodeChange::Joined("mx3.ours.example"), "nodes.ours.example")
        };
        assert_eq!(notice(&dependents), None);
        for number in 0..LISTED_MAX + 5 {
            dependents.add(&format!("d{number}.example"));
        }
        assert_eq!((dependents.names.len(), dependents.more), (LISTED_MAX, 5));
        let text = notice(&dependents).unwrap();
        let record = text
            .find("add it first to the SPF record of nodes.ours.example")
            .unwrap();
        assert!(record < text.find("d0.example").unwrap(), "{text}");
        assert!(text.ends_with("d9.example and 995 more"), "{text}");
    }
}
