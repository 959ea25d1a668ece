//! Asks the DNS whether a client is a domain's own server: one of its mail exchangers, or the host with its name.

use std::net::IpAddr;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_mail::Domain;
use holdfast_net::dns::{Exchangers, Resolver};
use tokio::time::{Instant, timeout_at};

use super::evidence::MethodResult;

/// Mail exchangers whose addresses are looked up. SPF has the same limit (RFC 7208 section 4.6.4).
const EXCHANGERS_MAX: usize = 10;

pub(super) async fn ask(
    resolver: &Resolver,
    domain: &Domain,
    client: IpAddr,
    deadline: Instant,
) -> MethodResult {
    let asked = timeout_at(deadline, look_up(resolver, domain.as_str(), client));
    asked.await.unwrap_or(MethodResult::DnsFailed)
}

async fn look_up(resolver: &Resolver, domain: &str, client: IpAddr) -> MethodResult {
    let (mut exchangers, mut says) = match resolver.exchangers(domain).await {
        Ok(Exchangers::NoDomain) => return MethodResult::No,
        Ok(Exchangers::Mx(exchangers)) => (exchangers, MethodResult::No),
        Ok(Exchangers::Implicit) => (Vec::new(), MethodResult::No),
        Err(_) => (Vec::new(), MethodResult::DnsFailed),
    };
    exchangers.sort_by_key(|it| it.preference);
    let hosts = exchangers.iter().map(|it| it.host.as_str());
    // A null MX (RFC 7505) names no host.
    let hosts = hosts.filter(|host| !host.is_empty()).take(EXCHANGERS_MAX);
    let mut answers = FuturesUnordered::new();
    for host in hosts.chain([domain]) {
        answers.push(resolver.look_up(host));
    }
    while let Some(addresses) = answers.next().await {
        if addresses.known.contains(&client) {
            return MethodResult::Yes;
        }
        let is_of_its_family = |known: &IpAddr| known.is_ipv4() == client.is_ipv4();
        if addresses.missing.is_some() && !addresses.known.iter().any(is_of_its_family) {
            says = MethodResult::DnsFailed;
        }
    }
    says
}
