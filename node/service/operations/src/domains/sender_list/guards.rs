//! Refuses the entries that would hit nearly everyone's mail, and warns of those that may surprise.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::slice;

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, ListedSender, SenderEntry, query};
use holdfast_mail::auth::dmarc::registered;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Domain, Network, Timestamp};

use super::{SenderAction, SenderChange};
use crate::Error;
use crate::domains::setup::node_addresses::Published;

/// The shortest prefixes of a family of addresses.
struct PrefixLimits {
    accepted: u8,
    without_warning: u8,
}

impl PrefixLimits {
    fn of(network: &Network) -> Self {
        let (accepted, without_warning) = if network.address().is_ipv4() {
            (8, 16)
        } else {
            (16, 32)
        };
        Self {
            accepted,
            without_warning,
        }
    }
}

pub(super) fn refuse_too_wide(sender: &ListedSender) -> Result<(), Error> {
    let why = match sender {
        ListedSender::Domain(domain) if is_public_suffix(domain) => format!(
            "{domain} is a top-level domain or a public suffix, so it includes the mail of unrelated owners"
        ),
        ListedSender::Network(network) if network.prefix() < PrefixLimits::of(network).accepted => {
            let widest = PrefixLimits::of(network).accepted;
            format!(
                "{network} is a large part of the internet, and the widest network of an entry is a /{widest}"
            )
        }
        _ => return Ok(()),
    };
    Err(Error::wrong(why))
}

/// Whether the names directly below the domain can be registered, as below `com` and `co.uk`.
fn is_public_suffix(domain: &Domain) -> bool {
    let below = format!("x.{domain}");
    registered(&below) == below
}

/// Behind a proxy or NAT, every client may have a node's address. The nodes also send bounces and tests to each other.
pub(super) async fn refuse_own_nodes(
    cluster: &Cluster,
    senders: &[ListedSender],
) -> Result<(), Error> {
    if !(senders.iter()).any(|it| matches!(it, ListedSender::Network(_))) {
        return Ok(());
    }
    for (node, address) in node_addresses(cluster).await {
        let has_node = |sender: &&ListedSender| match sender {
            ListedSender::Network(network) => network.contains(address),
            _ => false,
        };
        if let Some(sender) = senders.iter().find(has_node) {
            let why = format!("{sender} includes {address}, an address of the node {node}");
            return Err(Error::wrong(why).unchanged());
        }
    }
    Ok(())
}

/// The addresses that the nodes send from, and those of their listeners, which are known without the DNS.
async fn node_addresses(cluster: &Cluster) -> Vec<(String, IpAddr)> {
    let mut all = Vec::new();
    for member in cluster.members() {
        let listeners = [&member.smtp_address, &member.cluster_address];
        let sockets = listeners.map(|it| it.parse::<SocketAddr>().ok());
        all.extend((sockets.iter().flatten()).map(|it| (member.smtp_name.clone(), it.ip())));
    }
    for node in Published::look_up(cluster).await.nodes {
        all.extend(node.addresses.iter().map(|it| (node.host.clone(), *it)));
    }
    all
}

pub(super) fn warnings(
    view: &dyn KvRead,
    change: &SenderChange,
    now: Timestamp,
) -> Result<Vec<String>, KvError> {
    let changed: HashSet<_> = change.senders.iter().collect();
    let stays_blocked = |entry: &&SenderEntry| {
        !entry.is_allowed && (entry.domain != change.domain || !changed.contains(&entry.sender))
    };
    let mut warnings = Vec::new();
    for sender in &change.senders {
        if change.action == SenderAction::Block {
            warnings.extend(surprise_of_block(view, sender)?);
            continue;
        }
        let (domain, senders) = (change.domain.as_ref(), slice::from_ref(sender));
        let entries = query::covering_sender_entries(view, domain, senders, now)?;
        warnings.extend(entries.iter().find(stays_blocked).map(|block| {
            let (wider, scope) = (&block.sender, block.scope());
            format!("{sender} stays blocked by the entry {wider} for {scope}, because a block always wins")
        }));
    }
    Ok(warnings)
}

fn surprise_of_block(view: &dyn KvRead, sender: &ListedSender) -> Result<Option<String>, KvError> {
    Ok(match sender {
        ListedSender::Domain(domain) if query::domain(view, domain)?.is_some() => Some(format!(
            "{domain} is a domain of this cluster; its users' mail is rejected too, unless they log in"
        )),
        ListedSender::Network(network) if !is_public(network.address()) => Some(format!(
            "{sender} is not public; if a proxy there hides the clients' addresses, all mail is rejected"
        )),
        ListedSender::Network(network)
            if network.prefix() < PrefixLimits::of(network).without_warning =>
        {
            Some(format!(
                "{sender} is so large that it probably has legitimate senders too"
            ))
        }
        _ => None,
    })
}
