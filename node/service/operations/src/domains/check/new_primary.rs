//! What the DNS says about a primary when it is set.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, Primary, query};
use holdfast_mail::Domain;
use holdfast_mail::checkup::{Host, is_null};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::routing::route::Exchanger;
use holdfast_net::dns::{Exchangers, ascii};
use holdfast_transport::primary::dial::literal;
use holdfast_transport::primary::hosts;
use tokio::time::timeout;

use super::allow_private;
use crate::domains::change::Change;
use crate::domains::names::{parse, parse_primary};

const DNS_TIME_MAX: Duration = Duration::from_secs(5);

/// The time for a domain's MX records and their addresses together.
const MX_TIME_MAX: Duration = Duration::from_secs(15);

/// Whether the primary is a node of this cluster. Without a primary, the hosts in the domain's MX records are checked.
/// If the DNS does not answer, the result is false: each delivery checks it again.
pub async fn leads_to_us(cluster: &Cluster, domain: &Domain, primary: Option<&Primary>) -> bool {
    let resolver = cluster.resolver();
    let looked = timeout(DNS_TIME_MAX, async {
        match primary {
            Some(Primary { host, port }) => {
                hosts::leads_to_us(cluster, resolver, host, *port).await
            }
            None => hosts::exchangers_lead_to_us(cluster, resolver, domain).await,
        }
    });
    looked.await.unwrap_or(false)
}

/// Warns if the change names a primary without an address that mail may go to. That is no error, because records can
/// be added later. There is no warning if the DNS does not answer, or if the change is wrong anyway.
pub fn primary_warning<'a>(cluster: &'a Cluster, change: &Change) -> BoxFuture<'a, Option<String>> {
    let (name, private) = (change.name.clone(), change.route.private);
    let primary = parse_primary(&change.primary).ok();
    Box::pin(async move {
        let host = primary?.host;
        if literal(&host).is_some() {
            return None;
        }
        let domain = parse(cluster, &name).ok()?;
        let route = query::route(&cluster.view(), &domain).ok()?;
        let allows_private = private.unwrap_or(route.private);
        let found = timeout(DNS_TIME_MAX, cluster.resolver().addresses(&host)).await;
        match found.ok()? {
            Err(error) if error.kind() == ErrorKind::NotFound => Some(format!(
                "{host} has no address in the DNS, so mail stays queued. If the name is wrong: holdfast domain set {name} \
                 --primary HOST"
            )),
            Ok(addresses) if !allows_private && !addresses.iter().copied().any(is_public) => {
                Some(format!(
                    "{host} has only private addresses, so mail stays queued. If they are right: {}",
                    allow_private(&domain)
                ))
            }
            _ => None,
        }
    })
}

/// What the MX records of a domain say about the server that declares it in a feed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FedZone {
    /// That server or a node is a first MX.
    Agrees,
    /// These hosts are the first MX, and a node comes after them.
    ListsNode {
        first: String,
    },
    Unrelated,
}

/// # Errors
/// The DNS does not say.
pub(crate) async fn fed_zone(
    cluster: &Cluster,
    domain: &Domain,
    primary: &Primary,
) -> Result<FedZone, String> {
    in_time(async {
        let (first, others) = first_and_others(exchangers(cluster, domain).await?);
        let nodes = node_names(cluster);
        let ours = [&nodes[..], &[ascii(&primary.host)]].concat();
        Ok(if leads_to(cluster, &first, &ours).await? {
            FedZone::Agrees
        } else if leads_to(cluster, &others, &nodes).await? {
            let first = Vec::from_iter(first.into_iter().map(|mx| mx.host)).join(" and ");
            FedZone::ListsNode { first }
        } else {
            FedZone::Unrelated
        })
    })
    .await
}

/// # Errors
/// The DNS does not say.
pub(crate) async fn is_first_mx(
    cluster: &Cluster,
    domain: &Domain,
    primary: &Primary,
) -> Result<bool, String> {
    in_time(async {
        let (first, _) = first_and_others(exchangers(cluster, domain).await?);
        leads_to(cluster, &first, &[ascii(&primary.host)]).await
    })
    .await
}

async fn in_time<T>(look_up: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let answer = timeout(MX_TIME_MAX, look_up).await;
    answer.unwrap_or_else(|_| Err("the DNS does not answer in time".to_owned()))
}

fn first_and_others(records: Vec<Exchanger>) -> (Vec<Exchanger>, Vec<Exchanger>) {
    let best = records.iter().map(|mx| mx.preference).min();
    (records.into_iter()).partition(|mx| Some(mx.preference) == best)
}

fn node_names(cluster: &Cluster) -> Vec<String> {
    let members = cluster.members().into_iter();
    members.map(|it| ascii(&it.smtp_name)).collect()
}

/// Whether one of the domain's MX records leads to a node. If the DNS does not say, the last check of the zone counts.
pub async fn names_a_node(cluster: &Cluster, domain: &Domain) -> Result<bool, KvError> {
    let comparing = async {
        leads_to(
            cluster,
            &exchangers(cluster, domain).await?,
            &node_names(cluster),
        )
        .await
    };
    if let Ok(Ok(is_named)) = timeout(DNS_TIME_MAX, comparing).await {
        return Ok(is_named);
    }
    let zone = query::zone(&cluster.view(), domain)?.and_then(|it| it.zone);
    Ok(zone.is_some_and(|it| !it.nodes.is_empty()))
}

async fn exchangers(cluster: &Cluster, domain: &Domain) -> Result<Vec<Exchanger>, String> {
    let found = cluster.resolver().exchangers(domain.as_str()).await;
    let Exchangers::Mx(mut records) = found.map_err(|error| error.to_string())? else {
        return Ok(Vec::new());
    };
    records.retain(|mx| !is_null(&mx.host));
    Ok(records)
}

/// Whether one of the records leads to one of `ours`, by name or by address.
async fn leads_to(
    cluster: &Cluster,
    records: &[Exchanger],
    ours: &[String],
) -> Result<bool, String> {
    if records.is_empty() {
        return Ok(false);
    }
    let resolver = cluster.resolver();
    let theirs = Vec::from_iter(records.iter().map(|mx| mx.host.clone()));
    if theirs
        .iter()
        .any(|mx| ours.iter().any(|it| it.eq_ignore_ascii_case(mx)))
    {
        return Ok(true);
    }
    let look_up = async |name: &String| match literal(name) {
        Some(address) => Host {
            addresses: vec![address],
            ..Host::default()
        },
        None => super::host(cluster, resolver, name).await,
    };
    let (theirs, ours) = tokio::join!(
        join_all(theirs.iter().map(&look_up)),
        join_all(ours.iter().map(&look_up))
    );
    let is_ours = |address| ours.iter().any(|host| host.addresses.contains(address));
    if theirs.iter().flat_map(|host| &host.addresses).any(is_ours) {
        return Ok(true);
    }
    let unknown = theirs
        .iter()
        .chain(&ours)
        .find_map(|host| host.unknown.clone());
    unknown.map_or(Ok(false), Err)
}
