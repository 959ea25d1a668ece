//! Checks the addresses of the nodes' names and of the portal's, and the PTR records of the nodes' addresses.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures::future::{join, join_all};
use holdfast_context::Cluster;
use holdfast_net::dns::{Addresses, Resolver};
use tokio::time::timeout;
use url::Url;

use super::Subject::{Address, Ptr};
use super::mx_hosts::{self, DNS_TIME_MAX, MxHost, addresses_of, plain, without_loopback};
use super::{Finding, Node};

const CHECK_DNS: &str = "try again; if the error stays, check the name servers and /etc/hosts";

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    let hosts = mx_hosts::all(cluster, nodes).await;
    of_all(cluster.resolver(), nodes, &hosts).await
}

async fn of_all(dns: &Resolver, nodes: &[Node], hosts: &[MxHost]) -> Vec<Finding> {
    let mut portals = BTreeSet::from_iter(nodes.iter().filter_map(portal_name));
    portals.retain(|name| hosts.iter().all(|it| it.name != *name));
    let of_hosts = join_all(hosts.iter().map(|it| of_host(dns, it)));
    let of_portals = join_all(portals.iter().map(|it| of_portal(dns, it)));
    let (of_hosts, of_portals) = join(of_hosts, of_portals).await;
    [of_hosts.concat(), of_portals].concat()
}

fn portal_name(node: &Node) -> Option<String> {
    let url = node.setup.as_ref().ok()?.portal_url.as_ref()?;
    Url::parse(url).ok()?.domain().map(plain)
}

async fn of_portal(dns: &Resolver, name: &str) -> Finding {
    let fix = format!(
        "add the nodes' addresses for {name} to the DNS: the links in notices have this name"
    );
    judge_addresses(name, &addresses_of(dns, name).await, fix)
}

/// Checks one `smtp.name`. This needs no cluster.
pub async fn of_node(dns: &Resolver, name: &str) -> Vec<Finding> {
    let name = plain(name);
    let host = MxHost {
        in_dns: without_loopback(addresses_of(dns, &name).await),
        name,
        sources: None,
    };
    of_host(dns, &host).await
}

async fn of_host(dns: &Resolver, host: &MxHost) -> Vec<Finding> {
    let (name, found) = (&host.name, &host.in_dns);
    let fix = format!(
        "add the node's address for {name} to the DNS: customers' MX records have this name"
    );
    let mut findings = vec![judge_addresses(name, found, fix)];
    if found.known.is_empty() || found.missing.is_some() {
        let why =
            format!("the addresses of {name} are not known, so neither are their PTR records");
        findings.push(
            Ptr.not_tried(name, why)
                .to_try(format!("first correct the address of {name}")),
        );
        return findings;
    }
    findings.extend(join_all(found.known.iter().map(|it| of_pointer(dns, name, *it))).await);
    for source in host.sources.iter().flatten() {
        if !found.known.contains(source) {
            findings.push(of_other_source(dns, name, *source).await);
        }
    }
    findings
}

fn judge_addresses(name: &str, found: &Addresses, fix: String) -> Finding {
    if let Some(why) = &found.missing {
        let why = format!("the DNS did not tell all addresses of {name}: {why}");
        return Address.not_tried(name, why).to_try(CHECK_DNS);
    }
    if found.known.is_empty() {
        return Address.fault(name, format!("{name} has no address in the DNS"), fix);
    }
    let all = Vec::from_iter(found.known.iter().map(IpAddr::to_string));
    Address.good(name, format!("{name} leads to {}", all.join(", ")))
}

async fn pointers(dns: &Resolver, address: IpAddr) -> Result<Vec<String>, String> {
    let unread = format!("the PTR record of {address} cannot be read");
    match timeout(DNS_TIME_MAX, dns.pointers(address)).await {
        Ok(names) => names.map_err(|error| format!("{unread}: {error}")),
        Err(_) => Err(format!("{unread}: the DNS does not answer")),
    }
}

async fn of_pointer(dns: &Resolver, name: &str, address: IpAddr) -> Finding {
    let names = match pointers(dns, address).await {
        Ok(names) => names,
        Err(why) => return Ptr.not_tried(name, why).to_try(CHECK_DNS),
    };
    if names.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Ptr.good(name, format!("{name} and {address} lead to each other"));
    }
    let back = match names.first() {
        Some(other) => format!("its PTR record says {other}"),
        None => "it has no PTR record".to_owned(),
    };
    Ptr.fault(
        name,
        format!("{name} has the address {address}, but {back}"),
        format!("ask the hosting provider to set the PTR record of {address} to {name}: many servers refuse mail without it"),
    )
}

/// Mail leaves from an address that the node's name lacks. Often the machine has IPv6, and the zone does not. Behind a
/// load balancer it is intended, and the address has a name of its own.
async fn of_other_source(dns: &Resolver, name: &str, source: IpAddr) -> Finding {
    let leaves = format!("mail of {name} leaves from {source}");
    let names = match pointers(dns, source).await {
        Ok(names) => names,
        Err(why) => return Address.not_tried(name, why).to_try(CHECK_DNS),
    };
    if let Some(other) = names.first() {
        let found = addresses_of(dns, other).await;
        if found.known.contains(&source) {
            return Address.good(name, format!("{leaves}, which has the name {other}"));
        }
        if let Some(why) = found.missing {
            let why = format!("{leaves}, whose name {other} cannot be checked: {why}");
            return Address.not_tried(name, why).to_try(CHECK_DNS);
        }
    }
    let kind = if source.is_ipv4() { "A" } else { "AAAA" };
    Address.fault(
        name,
        format!("{leaves}, which is no address of that name"),
        format!("ask the hosting provider for a PTR record, and publish: {name}. {kind} {source}"),
    )
}
