//! The records that bounces and notices need, and whether the DNS has them: for `cluster dns` and `doctor`.
//!
//! All mail that the cluster writes has the null sender and no signature. So a receiver evaluates SPF for the name in
//! EHLO (RFC 7208 section 2.4): that of the node that sends, or of its relay. DMARC compares that name with the one in
//! From: that of the node that wrote the mail. A brand changes only the display name. Other mail keeps its sender, and a
//! customer who sends through the nodes includes their common record.

use futures::future::BoxFuture;
use futures::future::{join_all, join3};
use holdfast_context::Cluster;
use holdfast_mail::Domain;
use holdfast_mail::auth::dmarc::{Method, Policy, Request};
use holdfast_mail::auth::spf;
use holdfast_mail::checkup::TxtRecord;
use holdfast_net::dns::Resolver;
use tokio::time::timeout;

use super::Subject::Spf;
use super::mx_hosts::{self, DNS_TIME_MAX, MxHost, addresses_of, plain};
use super::{Finding, Node};
use crate::domains::setup::node_addresses::{NoPass, NodeAddresses, Published, spf_allows};

const CHECK_DNS: &str = "check the zone and its name servers, then: holdfast cluster dns";

pub struct Records {
    /// With all records to publish.
    pub published: Published,
    pub findings: Vec<Finding>,
}

/// A finding, and the record that it is about.
type SpfResult = (Finding, Option<TxtRecord>);

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    records(cluster, nodes).await.findings
}

/// Lists and checks the records of every name under which mail leaves.
pub fn records<'a>(cluster: &'a Cluster, nodes: &'a [Node]) -> BoxFuture<'a, Records> {
    Box::pin(async move {
        let hosts = mx_hosts::all(cluster, nodes).await;
        of_hosts(cluster.resolver(), nodes, &hosts).await
    })
}

pub(super) async fn of_hosts(dns: &Resolver, nodes: &[Node], hosts: &[MxHost]) -> Records {
    let mut published = Published::of_hosts(hosts);
    let mut relays = Vec::from_iter(nodes.iter().filter_map(relay_host));
    relays.sort_unstable();
    relays.dedup();
    let names = &published.nodes;
    let (own, dmarc, relayed) = join3(
        join_all(names.iter().map(|it| of_node(dns, it, &published.name))),
        join_all(
            names
                .iter()
                .map(|it| of_dmarc(dns, &it.host, names, !relays.is_empty())),
        ),
        join_all(relays.iter().map(|it| of_relay(dns, it))),
    )
    .await;
    let common = NodeAddresses {
        host: published.name.clone(),
        addresses: published.addresses(),
        missing: published.gaps().pop(),
    };
    let fix = "publish the lines of: holdfast cluster dns".to_owned();
    let mut findings = vec![evaluate(dns, &common, fix).await];
    for node in nodes {
        if let Err(why) = &node.setup {
            let name = &node.member.name;
            let why =
                format!("the relay and the outgoing addresses of {name} are not known: {why}");
            findings.push(Spf.not_tried("", why).to_try(format!("start {name}")));
        }
    }
    for (finding, record) in own.into_iter().chain(dmarc.into_iter().flatten()) {
        // Nodes can share a name.
        if !findings.contains(&finding) {
            findings.push(finding);
        }
        let record = record.filter(|new| published.records.iter().all(|it| it.name != new.name));
        published.records.extend(record);
    }
    findings.extend(relayed);
    Records {
        published,
        findings,
    }
}

fn relay_host(node: &Node) -> Option<String> {
    let (host, _port) = node.setup.as_ref().ok()?.relay.as_ref()?.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

async fn evaluate(dns: &Resolver, sender: &NodeAddresses, fix: String) -> Finding {
    let name = &sender.host;
    match (
        spf_allows(dns, name, &sender.addresses).await,
        &sender.missing,
    ) {
        (Err(why @ NoPass::Unknown(_)), _) => {
            Spf.not_tried(name, why.to_string()).to_try(CHECK_DNS)
        }
        (Err(why), _) => Spf.fault(name, why.to_string(), fix),
        (Ok(()), Some(why)) => {
            let why = format!("the addresses for the SPF record of {name} are not known: {why}");
            Spf.not_tried(name, why).to_try(CHECK_DNS)
        }
        (Ok(()), None) => Spf.good(
            name,
            format!("the SPF record of {name} allows each address"),
        ),
    }
}

/// A name that has a record keeps its terms, because other servers may send under it.
async fn of_node(dns: &Resolver, node: &NodeAddresses, common: &str) -> SpfResult {
    let terms = format!("a include:{common}");
    // If the DNS does not answer, the evaluation says so.
    let texts = timeout(DNS_TIME_MAX, dns.texts(&node.host)).await;
    let texts = texts.ok().and_then(Result::ok).unwrap_or_default();
    let record = TxtRecord {
        name: node.host.clone(),
        text: spf::amended(&texts, &terms).unwrap_or_else(|| format!("v=spf1 {terms} -all")),
    };
    let fix = format!(
        "publish the lines of `holdfast cluster dns`, with only this SPF record for the name: {record}"
    );
    let finding = evaluate(dns, node, fix).await;
    (finding, (!node.addresses.is_empty()).then_some(record))
}

/// Any node can send what `writer` wrote. `None`: that mail passes DMARC, or the name has no policy.
async fn of_dmarc(
    dns: &Resolver,
    writer: &str,
    nodes: &[NodeAddresses],
    is_relayed: bool,
) -> Option<SpfResult> {
    let from = Domain::parse(writer).ok()?;
    let name = format!("_dmarc.{writer}");
    let Ok(Ok(policy)) = timeout(DNS_TIME_MAX, Policy::discover(dns, &from)).await else {
        let why = format!("the DNS did not say whether {writer} has a DMARC policy");
        return Some((Spf.not_tried(name, why).to_try(CHECK_DNS), None));
    };
    let policy = policy?;
    let aligns = |node: &NodeAddresses| {
        Domain::parse(&node.host).is_ok_and(|it| policy.aligns(Method::Spf, &it))
    };
    if !is_relayed && nodes.iter().all(aligns) {
        return None;
    }
    let record = TxtRecord {
        name: name.clone(),
        text: "v=DMARC1; p=none".to_owned(),
    };
    let sender = if is_relayed {
        "the relay"
    } else {
        "another node"
    };
    let finding = if policy.request == Request::None {
        Spf.good(
            name,
            format!("the DMARC policy of {writer} lets {sender} send its bounces"),
        )
    } else {
        let found = format!("bounces of {writer} fail its DMARC policy when {sender} sends them");
        Spf.fault(name, found, format!("publish: {record}"))
    };
    Some((finding, Some(record)))
}

/// A relay may send under another name than it listens at. So a missing record is not known to be a fault.
async fn of_relay(dns: &Resolver, host: &str) -> Finding {
    let found = addresses_of(dns, host).await;
    let is_known = found.missing.is_none() && !found.known.is_empty();
    if is_known && spf_allows(dns, &plain(host), &found.known).await.is_ok() {
        return Spf.good(
            host,
            format!("the SPF record of the relay {host} allows its addresses"),
        );
    }
    Spf.not_tried(host, format!("receivers check SPF for the name that the relay {host} greets with, which only its owner knows"))
}
