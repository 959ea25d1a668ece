//! A primary that connects to this node is up, so the delivery of its queued mail starts (RFC 5321 section 4.5.4.2).

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, query};
use holdfast_mail::Domain;
use holdfast_net::dns::{Addresses, Resolver};
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::dial::NoSession;
use holdfast_transport::primary::hosts;

/// How often the addresses of primaries are looked up. Most answers come from the resolver's cache.
const LOOK_UP_EVERY: Duration = Duration::from_secs(15);

/// How long one look-up may take. A name server that does not answer must not delay the others.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(5);

const LOOK_UPS_AT_ONCE: usize = 16;

/// Domains with queued mail whose primaries are recognised by address. Other domains wait for the next probe.
const DOMAINS_MAX: usize = 2_000;

/// The domains with queued mail, by the address of their primary.
#[derive(Clone, Default)]
pub(super) struct Primaries(Arc<ArcSwap<HashMap<IpAddr, Vec<Domain>>>>);

impl Primaries {
    pub(super) fn at(&self, client: IpAddr) -> Vec<Domain> {
        let known = self.0.load();
        known
            .get(&client.to_canonical())
            .cloned()
            .unwrap_or_default()
    }

    /// Refreshes the addresses until the task is aborted.
    pub(super) async fn keep(self, cluster: Cluster, resolver: Resolver) {
        let mut every = tokio::time::interval(LOOK_UP_EVERY);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut ticker = Ticker::for_task("addresses of primaries");
        loop {
            ticker.after(every.tick()).await;
            match look_up(&cluster, &resolver, &self.0.load_full()).await {
                Ok(known) => self.0.store(Arc::new(known)),
                Err(error) => tracing::error!("{error}"),
            }
        }
    }
}

/// The current addresses. If the DNS does not answer for a domain, its addresses in `before` stay.
async fn look_up(
    cluster: &Cluster,
    resolver: &Resolver,
    before: &HashMap<IpAddr, Vec<Domain>>,
) -> Result<HashMap<IpAddr, Vec<Domain>>, KvError> {
    let view = cluster.view();
    let mut primaries = Vec::new();
    for domain in query::queued_domains(&view, None, DOMAINS_MAX)? {
        if let Some(record) = query::domain(&view, &domain)? {
            let by_mx = query::route(&view, &domain)?.by_mx;
            primaries.push((domain, (!by_mx).then_some(record.primary.host)));
        }
    }
    let mut found = futures::stream::iter(primaries)
        .map(async |(domain, host)| {
            let looking = addresses(cluster, resolver, &domain, host);
            let found = tokio::time::timeout(LOOK_UP_TIME_MAX, looking).await;
            let mut found = found.unwrap_or_else(|late| Addresses::unknown(&late));
            if found.missing.is_some() {
                let of_domain = before
                    .iter()
                    .filter(|(_, domains)| domains.contains(&domain));
                found.known.extend(of_domain.map(|(address, _)| *address));
            }
            (domain, found.known)
        })
        .buffer_unordered(LOOK_UPS_AT_ONCE);
    let mut known: HashMap<IpAddr, Vec<Domain>> = HashMap::new();
    while let Some((domain, addresses)) = found.next().await {
        // If a name has no address, delivery reports that.
        for address in addresses.into_iter().filter(|it| names_one_host(*it)) {
            let domains = known.entry(address.to_canonical()).or_default();
            if !domains.contains(&domain) {
                domains.push(domain.clone());
            }
        }
    }
    Ok(known)
}

/// The addresses of the host, or of the mail exchangers that the MX records name before this cluster.
async fn addresses(
    cluster: &Cluster,
    resolver: &Resolver,
    domain: &Domain,
    host: Option<String>,
) -> Addresses {
    if let Some(host) = host {
        return resolver.look_up(&host).await;
    }
    // The order does not matter.
    let hosts = match hosts::exchangers(cluster, resolver, domain, 0).await {
        Ok(hosts) => hosts,
        Err(why @ NoSession::NotNow(_)) => return Addresses::unknown(&why),
        // The DNS says that there is none.
        Err(_) => Vec::new(),
    };
    let mut all = Addresses::default();
    for host in hosts {
        all.known.extend(host.addresses.known);
        all.missing = all.missing.or(host.addresses.missing);
    }
    all
}

/// Whether the address belongs to one host. Every program on this machine connects from these two addresses.
fn names_one_host(address: IpAddr) -> bool {
    address != Ipv4Addr::LOCALHOST && address != Ipv6Addr::LOCALHOST
}
