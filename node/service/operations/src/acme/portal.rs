//! A node's file can give the portal another name. The leader collects the names from all nodes and enters them in the
//! ledger, so that the certificate does not change with the leader.

use std::collections::BTreeSet;

use holdfast_context::Cluster;
use holdfast_ledger::members::acme::{ACME_NAME_BYTES_MAX, ACME_NAMES_MAX, AcmeChange};
use url::Url;

use super::{Plan, enter};
use crate::readiness;

pub(super) async fn record_names(cluster: &Cluster, plan: &Plan) {
    let nodes = readiness::nodes(cluster).await;
    let urls: Vec<&str> = nodes
        .iter()
        .filter_map(|it| it.setup.as_ref().ok()?.portal_url.as_deref())
        .collect();
    // A node that is away may be the one whose file has a name.
    let is_complete = !plan.awaits_nodes && nodes.iter().all(|it| it.setup.is_ok());
    let known = plan.acme.portal_names.as_slice();
    let names = names(&urls, if is_complete { &[] } else { known }, &plan.names);
    if names != known
        && let Err(why) = enter(cluster, AcmeChange::PortalNames(names)).await
    {
        tracing::warn!("the portal's name could not be stored for the certificate: {why}");
    }
}

/// The hosts of `urls` and the names in `kept`, sorted, without the nodes' own names and without IP addresses.
fn names(urls: &[&str], kept: &[String], of_nodes: &[String]) -> Vec<String> {
    let hosts = urls.iter().filter_map(|url| {
        let url = Url::parse(url).ok()?;
        Some(url.domain()?.trim_end_matches('.').to_owned())
    });
    let all: BTreeSet<String> = hosts.chain(kept.iter().cloned()).collect();
    all.into_iter()
        .filter(|it| !of_nodes.contains(it) && (1..=ACME_NAME_BYTES_MAX).contains(&it.len()))
        .take(ACME_NAMES_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_of_the_portal_counts_once_unless_it_is_a_node_or_an_address() {
        let urls = [
            "https://Portal.Example:8443",
            "https://portal.example.",
            "https://mx1.example",
            "https://192.0.2.1",
            "https://[2001:db8::1]",
        ];
        let found = names(
            &urls,
            &["away.example".to_owned()],
            &["mx1.example".to_owned()],
        );
        assert_eq!(found, ["away.example", "portal.example"]);
    }
}
