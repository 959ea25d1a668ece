//! Recommends a domain's DNS records, and merges the findings of all nodes about its present ones.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use holdfast_context::Cluster;
use holdfast_ledger::KvError;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::Domain;
use holdfast_mail::checkup::{Finding, Preferences, Record, Zone, hosts_wanted, is_null};
use holdfast_mail::routing::route::Exchanger;
use holdfast_net::dns::{Exchangers, ascii};
use holdfast_transport::primary::health;
use tokio::time::timeout;

use super::node_locator::NodeLocator;
use crate::acme::TlsaRecords;
use crate::domains::mx_coverage::advised_mx_hosts;
use crate::domains::setup::node_addresses::Published;
use crate::watch::zones;

/// How long [`advice`] waits for the domain's present records.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

/// The fix for a check whose result was not stored.
pub const CHECK_AGAIN: &str = "check again in a minute";

/// The findings of all nodes, the worst first, each with the names of the nodes.
pub struct ZoneFindings {
    pub findings: BTreeMap<Finding, Vec<String>>,
    /// Nodes that could not check, and why.
    pub silent: Vec<(String, String)>,
}

/// What a domain's zone should say.
pub struct Advice {
    pub records: Vec<Record>,
    /// Those of the records that the zone lacks, or may lack.
    missing: Vec<Record>,
    /// The MX records that the customer must remove.
    pub in_the_way: Vec<Exchanger>,
    /// Whether the present MX records could be read.
    pub is_read: bool,
    /// Whether the nodes are the domain's first mail exchangers.
    pub is_first: bool,
    /// The advice as the lines of a zone file, with optional records in comments.
    pub text: String,
    /// The same for readers who have no command line.
    pub text_without_commands: String,
    /// The comments that `text` begins with: what is in the way, or that the zone cannot be read.
    notes: String,
}

impl Advice {
    /// What is left to change in the zone, as lines of a zone file. Empty: nothing.
    pub fn changes(&self) -> String {
        let records = self.missing.iter().map(|record| format!("{record}\n"));
        [self.notes.clone()].into_iter().chain(records).collect()
    }
}

/// The advice for the domain's zone, with this number of nodes. 0: the number in the plan.
pub fn advice<'a>(
    cluster: &'a Cluster,
    record: &'a DomainRecord,
    hosts: u32,
) -> BoxFuture<'a, Result<Advice, KvError>> {
    Box::pin(async move {
        let domain = &record.name;
        let texts = timeout(LOOK_UP_TIME_MAX, cluster.resolver().texts(domain.as_str()));
        let (now, texts, locator) = tokio::join!(
            present_records(cluster, domain),
            texts,
            NodeLocator::new(cluster)
        );
        let behind = join_all(now.iter().flatten().map(|mx| locator.behind(&mx.host))).await;
        let texts = texts.ok().and_then(Result::ok);
        let view = cluster.view();
        let count = hosts_wanted(match hosts {
            0 => query::mx_hosts(&view, domain)?,
            count => count,
        });
        let members = cluster.members();
        let senders: Vec<String> = members.iter().map(|it| it.smtp_name.clone()).collect();
        let policy = query::policy(&view, domain)?;
        // After a move, or behind a filtering service, the first MX is right, and the primary must not get a record.
        let checked = query::zone(&view, domain)?.and_then(|it| it.zone);
        let has_other_first = !policy.first_mx
            && checked.is_some_and(|it| !it.first_mx.is_empty() && it.first_primary.is_empty());
        let by_mx = query::route(&view, domain)?.by_mx
            || has_other_first
            || query::moved_to(&view, record)?.is_some();
        let primary = Domain::parse(&record.primary.host).map(|host| host.to_string());
        let primary = primary.as_deref().unwrap_or(&record.primary.host);
        let former = query::former_names(&view)?;
        let is_among = |names: &[String], mx: &Exchanger| {
            (names.iter()).any(|name| ascii(name).eq_ignore_ascii_case(&mx.host))
        };
        let mut named = Vec::new();
        let mut in_the_way = Vec::new();
        let mut others = Vec::new();
        // The nodes that the zone lists through other names than their own.
        let mut reached = Vec::new();
        for (mx, nodes) in now.iter().flatten().cloned().zip(behind) {
            if is_among(&senders, &mx) {
                named.push(mx);
            } else if is_null(&mx.host) || is_among(&former, &mx) && (by_mx || mx.host != primary) {
                in_the_way.push(mx);
            } else if !nodes.names.is_empty() && (by_mx || mx.host != primary) {
                reached.extend(nodes.names);
                named.push(mx);
            } else {
                others.push(mx);
            }
        }
        let hosts = Vec::from_iter(named.iter().map(|mx| mx.host.clone()));
        let ours = advised_mx_hosts(domain, &members, &hosts, &reached, count);
        let our_best = named.iter().map(|mx| mx.preference).min();
        let primary = (!by_mx).then_some(primary);
        let zone = Zone {
            domain: &domain.own_name(),
            primary,
            leaves: health::leaves(&policy),
            preferences: if policy.first_mx && !by_mx {
                Preferences::before(&others, our_best)
            } else {
                Preferences::behind(&others, primary, our_best)
            },
            ours: &ours,
            nodes: &Published::name_in(cluster),
            texts: texts.as_deref(),
        };
        let Preferences { primary, ours: at } = zone.preferences;
        let is_missing = |record: &Record| {
            let is_it = |mx: &Exchanger| ascii(&record.value).eq_ignore_ascii_case(&mx.host);
            if ours.contains(&record.value) {
                our_best != Some(at) || !named.iter().any(is_it)
            } else {
                // The zone may know the customer's server by another name.
                others.is_empty()
            }
        };
        let missing = zone.records().into_iter().filter(is_missing).collect();
        in_the_way.extend(named.into_iter().filter(|_| our_best != Some(at)));
        let outranks_us = |mx: &Exchanger| primary.is_none() && mx.preference <= at;
        in_the_way.extend(others.into_iter().filter(outranks_us));
        let remove = |Exchanger { preference, host }: &Exchanger| {
            let host = host.trim_end_matches('.');
            format!("; remove this record: {domain}. MX {preference} {host}.\n")
        };
        let notes: String = match now {
            Some(_) => in_the_way.iter().map(remove).collect(),
            None => {
                "; the zone cannot be read now: compare the numbers with those of its MX records\n"
                    .to_owned()
            }
        };
        // The TLSA records follow the last line of `Zone::lines`, which says that they belong in the nodes' zones.
        let further = query::acme(&view)?.map_or(Vec::new(), |acme| acme.directory.mx_names);
        let tlsa = TlsaRecords::read(&view, &certified(&ours, &[senders, further].concat()))?;
        let next = tlsa.next.map(|(_, lines)| lines).unwrap_or_default();
        let tlsa = tlsa.now.iter().chain(&next);
        let tlsa: String = tlsa.map(|line| format!(";   {line}\n")).collect();
        let text = |names_commands| format!("{notes}{}{tlsa}", zone.lines(names_commands));
        Ok(Advice {
            records: zone.records(),
            missing,
            in_the_way,
            is_read: now.is_some(),
            is_first: primary.is_none(),
            text: text(true),
            text_without_commands: text(false),
            notes,
        })
    })
}

/// The hosts that the certificate is for. A change of its key names only their TLSA records, so the record of any other
/// host would become wrong unnoticed.
fn certified(hosts: &[String], names: &[String]) -> Vec<String> {
    let is_named =
        |host: &&String| (names.iter()).any(|name| ascii(name).eq_ignore_ascii_case(&ascii(host)));
    hosts.iter().filter(is_named).cloned().collect()
}

/// The domain's MX records. `None`: the DNS does not answer.
async fn present_records(cluster: &Cluster, domain: &Domain) -> Option<Vec<Exchanger>> {
    let found = timeout(
        LOOK_UP_TIME_MAX,
        cluster.resolver().exchangers(domain.as_str()),
    );
    match found.await.ok()?.ok()? {
        Exchangers::Mx(records) => Some(records),
        Exchangers::Implicit | Exchangers::NoDomain => Some(Vec::new()),
    }
}

/// Has every node check the domain, and brings its state up to date.
pub fn check<'a>(cluster: &'a Cluster, domain: &'a Domain) -> BoxFuture<'a, ZoneFindings> {
    Box::pin(async move {
        let mut findings: BTreeMap<Finding, Vec<String>> = BTreeMap::new();
        let mut silent = Vec::new();
        let (all, (relay_answer, stored)) = tokio::join!(
            super::all_nodes::check_everywhere(cluster, domain),
            zones::check_now(cluster, domain)
        );
        for (node, found) in all {
            match found {
                Ok(found) => {
                    for finding in found {
                        findings.entry(finding).or_default().push(node.clone());
                    }
                }
                Err(why) => silent.push((node, why)),
            }
        }
        if let Some(denial) = relay_answer.finding() {
            findings.insert(denial, vec![cluster.me().name.clone()]);
        }
        // The next periodic check may be hours away.
        if let Err(why) = stored {
            let what = format!(
                "this result was not stored, so the domain's state is still the old one: {why}"
            );
            let nodes = vec![cluster.me().name.clone()];
            findings.insert(Finding::warning(what, CHECK_AGAIN), nodes);
        }
        ZoneFindings { findings, silent }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_mx_name_gets_a_tlsa_record_only_if_the_certificate_is_for_it() {
        let hosts = ["mx1.example", "Backup.old.example"].map(String::from);
        assert_eq!(certified(&hosts, &hosts[..1]), hosts[..1]);
        let names = ["backup.old.example", "mx1.example"].map(String::from);
        assert_eq!(certified(&hosts, &names), hosts);
    }
}
