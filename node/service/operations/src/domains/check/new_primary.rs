//! What the DNS says about a primary when it is set.

use std::io::ErrorKind;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Primary, query};
use holdfast_mail::Domain;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_transport::primary::dial::literal;
use holdfast_transport::primary::hosts;
use tokio::time::timeout;

use super::allow_private;
use crate::domains::change::Change;
use crate::domains::names::{parse, parse_primary};

const DNS_TIME_MAX: Duration = Duration::from_secs(5);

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
