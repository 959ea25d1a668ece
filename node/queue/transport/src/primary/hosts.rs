//! Resolves the hosts for a delivery: a configured host, or the MX hosts that rank before this cluster.
//!
//! Names are looked up each time, so that a changed address is used at once.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use holdfast_ledger::{KvError, query};
use holdfast_mail::Domain;
use holdfast_mail::routing::route;
use holdfast_net::dns::{Addresses, Exchangers, Resolver, ascii};
use holdfast_smtp::PORT;
use tokio::time::timeout;

use super::dial::{NoSession, literal};
use super::own_nodes::{self, OwnNodes};
use holdfast_context::Cluster;

/// If there are this many mail exchangers with an address, worse ones are not looked up.
const EXCHANGERS_ENOUGH: usize = 8;

/// How long the look-up of a mail exchanger may take if a better one has an address.
const SPARE_LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Host {
    /// A host name, or an IP address as text.
    pub name: String,
    /// Hosts of equal preference have the same rank. The best is 0.
    pub rank: usize,
    pub addresses: Addresses,
}

impl Host {
    pub async fn named(resolver: &Resolver, name: &str) -> Self {
        let address = literal(name).map(|it| it.to_string());
        Self {
            name: name.to_owned(),
            rank: 0,
            addresses: resolver.look_up(address.as_deref().unwrap_or(name)).await,
        }
    }

    /// Its first address that is a node of this cluster.
    fn own_address(&self, ours: &OwnNodes) -> Option<IpAddr> {
        let mut addresses = self.addresses.known.iter().copied();
        addresses.find(|ip| ours.has_address(*ip, &self.name))
    }
}

/// The hosts that accept a domain's mail, the best first. They end before the first preference that a node of this
/// cluster has, by its name or by an address: such hosts may send the mail back (RFC 5321 section 5.1). For a
/// customer's domain they also end before a former name of a node. `draw` shuffles hosts of equal preference.
pub fn exchangers<'a>(
    cluster: &'a Cluster,
    resolver: &'a Resolver,
    domain: &'a Domain,
    draw: u32,
) -> BoxFuture<'a, Result<Vec<Host>, NoSession>> {
    Box::pin(async move {
        let ranks = names_by_preference(resolver, domain, draw).await?;
        let nodes = cluster.members();
        let ours = OwnNodes::at(cluster, resolver, PORT).await;
        let former = former_names(cluster, domain)?;
        let mut better: Vec<Host> = Vec::new();
        for (rank, names) in ranks.iter().enumerate() {
            let usable = better.iter().filter(|it| !it.addresses.known.is_empty());
            let wait_max = match usable.count() {
                0 => Duration::MAX,
                1..EXCHANGERS_ENOUGH => SPARE_LOOK_UP_TIME_MAX,
                _ => break,
            };
            let looping = if names
                .iter()
                .any(|it| own_nodes::is_name_of_ours(&nodes, it))
            {
                NoSession::Loop
            } else if let Some(host) = names.iter().find(|it| former.contains(it)) {
                NoSession::FormerNode(host.clone())
            } else {
                let equals =
                    join_all(names.iter().map(|it| look_up(resolver, it, rank, wait_max))).await;
                let own = |host: &Host| Some((host.name.clone(), host.own_address(&ours)?));
                let Some((host, ip)) = equals.iter().find_map(own) else {
                    better.extend(equals);
                    continue;
                };
                let address = SocketAddr::new(ip, PORT);
                NoSession::Ourselves { host, address }
            };
            return if rank == 0 { Err(looping) } else { Ok(better) };
        }
        Ok(better)
    })
}

/// The former names of nodes. They must get no mail of a customer, because a stranger may own them now. For an external
/// domain the list is empty.
fn former_names(cluster: &Cluster, domain: &Domain) -> Result<Vec<String>, NoSession> {
    let view = cluster.view();
    let unreadable = |error: KvError| NoSession::NotNow(error.to_string());
    let former = query::former_names(&view).map_err(unreadable)?;
    if former.is_empty() || query::is_external(&view, domain).map_err(unreadable)? {
        return Ok(Vec::new());
    }
    Ok(former.iter().map(|name| ascii(name)).collect())
}

async fn names_by_preference(
    resolver: &Resolver,
    domain: &Domain,
    draw: u32,
) -> Result<Vec<Vec<String>>, NoSession> {
    if domain.is_literal() {
        let inside = domain.as_str().trim_matches(['[', ']']);
        let address = inside.strip_prefix("ipv6:").unwrap_or(inside);
        return Ok(vec![vec![address.to_owned()]]);
    }
    match resolver.exchangers(domain.as_str()).await {
        Ok(Exchangers::NoDomain) => Err(NoSession::NoDomain(domain.clone())),
        Ok(Exchangers::Implicit) => Ok(vec![vec![domain.to_string()]]),
        Ok(Exchangers::Mx(exchangers)) => Ok(route::by_preference(exchangers, draw)?),
        Err(error) => Err(NoSession::NotNow(format!(
            "the mail exchangers of {domain} cannot be found out now: {error}"
        ))),
    }
}

async fn look_up(resolver: &Resolver, name: &str, rank: usize, wait_max: Duration) -> Host {
    let found = timeout(wait_max, resolver.look_up(name)).await;
    Host {
        name: name.to_owned(),
        rank,
        addresses: found.unwrap_or_else(|_| Addresses::unknown(&"no answer in time")),
    }
}

/// The hosts that accept mail for a subdomain: its MX hosts that rank before ours, or else the host with its name.
/// Customers' hosts name this cluster as their mail exchanger.
pub(crate) async fn of_subdomain(
    cluster: &Cluster,
    resolver: &Resolver,
    host: &Domain,
    draw: u32,
) -> Result<Vec<Host>, NoSession> {
    match exchangers(cluster, resolver, host, draw).await {
        Err(why) if why.is_loop() && former_names(cluster, host)?.contains(&host.to_string()) => {
            Err(NoSession::FormerNode(host.to_string()))
        }
        Err(why) if why.is_loop() => Ok(vec![Host::named(resolver, host.as_str()).await]),
        other => other,
    }
}

/// Whether mail for this primary would come back to this cluster, as far as the DNS says now. A domain may be set up
/// before its records.
pub fn leads_to_us<'a>(
    cluster: &'a Cluster,
    resolver: &'a Resolver,
    host: &'a str,
    port: u16,
) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        if own_nodes::is_name_of_ours(&cluster.members(), host) {
            return true;
        }
        let ours = OwnNodes::at(cluster, resolver, port).await;
        Host::named(resolver, host)
            .await
            .own_address(&ours)
            .is_some()
    })
}

/// Whether mail would come back to this cluster if the domain's MX records named its primary.
pub async fn exchangers_lead_to_us(
    cluster: &Cluster,
    resolver: &Resolver,
    domain: &Domain,
) -> bool {
    let found = exchangers(cluster, resolver, domain, 0).await;
    found.is_err_and(|why| why.is_loop())
}
