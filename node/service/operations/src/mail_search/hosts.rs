//! Adds the hosts of the selected domains to a selection.
//!
//! A host is a subdomain without a record. Its finished mail is listed with its domain, but it has a queue of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, ReadAhead, query};
use holdfast_mail::Domain;

use super::{BATCH_ROWS, MailFilter};

/// The filter and the domain of a [`super::Walk`] that also finds the open mail of the hosts of `only`, or of the
/// filter's domains.
pub async fn with_hosts(
    cluster: &Cluster,
    filter: MailFilter,
    only: Option<Domain>,
) -> Result<(MailFilter, Option<Domain>), KvError> {
    let read = cluster.read_long(move |view| add_hosts(&ReadAhead::new(view), filter, only));
    read.await
}

pub(super) fn add_hosts(
    view: &dyn KvRead,
    mut filter: MailFilter,
    only: Option<Domain>,
) -> Result<(MailFilter, Option<Domain>), KvError> {
    let mut domains = match (&only, &filter.domains) {
        (Some(only), _) if filter.has_domain(only) => BTreeSet::from([only.clone()]),
        (_, Some(domains)) => BTreeSet::clone(domains),
        (_, None) => BTreeSet::new(),
    };
    let hosts = hosts_with_mail(view, &domains)?;
    if hosts.is_empty() {
        return Ok((filter, only));
    }
    // The set takes the place of a selected domain, because a walk of one domain reads only one queue.
    let only = only.filter(|only| !domains.contains(only));
    domains.extend(hosts);
    filter.domains = Some(Arc::new(domains));
    Ok((filter, only))
}

fn hosts_with_mail(view: &dyn KvRead, domains: &BTreeSet<Domain>) -> Result<Vec<Domain>, KvError> {
    let mut expected = 0;
    for domain in domains {
        expected += query::subdomain_counts(view, domain)?.1;
    }
    let (mut hosts, mut after) = (Vec::new(), None);
    // Few domains have hosts with mail, and then no other queue is read.
    while (hosts.len() as u64) < expected {
        let page = query::domains_with_mail(view, after.as_ref(), BATCH_ROWS)?;
        let Some(last) = page.last() else { break };
        after = Some(last.clone());
        for name in page {
            if query::parent_domain(view, &name)?.is_some_and(|it| domains.contains(&it)) {
                hosts.push(name);
            }
        }
    }
    Ok(hosts)
}
