//! The domains whose MX records lead to a node that is about to stop or leave.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::{StreamExt, stream};
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, Member, query};
use holdfast_mail::readable::count;
use holdfast_mail::{Domain, NodeId};
use holdfast_net::dns::{Exchangers, Resolver, ascii};
use tokio::time::{Instant, timeout_at};

use crate::Error;
use crate::domains::check::node_locator::{NodeLocator, NodesBehind};

/// The most concurrent DNS queries, and how long an operator waits for all of them.
const LOOK_UPS_MAX: usize = 64;
const TIME_MAX: Duration = Duration::from_secs(15);

/// If the resolver does not answer within this time, no domain is looked up.
const RESOLVER_TIME_MAX: Duration = Duration::from_secs(2);

/// How many domains are read at a time, and how many the reply names.
const PAGE: usize = 1024;
const NAMED_MAX: usize = 20;

#[derive(Clone, Debug, Default)]
pub struct NameUse {
    pub smtp_name: String,
    /// Another node that accepts mail has the same name. Nothing is counted then.
    pub is_taken_over: bool,
    pub domains: u64,
    /// The number of domains that list no other node that accepts mail. `first_alone` names the first of them.
    pub alone: u64,
    pub first_alone: Vec<String>,
    /// The domains whose MX records are not known.
    pub unknown: u64,
}

/// Where the MX records come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Zones {
    /// The records are looked up in the DNS. If it does not answer in time, the last stored check is used.
    LookedUp,
    /// The records come from the last stored checks. This is for a page, which must not wait for the DNS.
    Stored,
}

impl NameUse {
    /// Counts the domains whose MX records lead to `node`.
    pub fn find(
        cluster: &Cluster,
        node: NodeId,
        zones: Zones,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let member = cluster
                .members()
                .into_iter()
                .find(|member| member.id == node);
            let member = member.ok_or_else(|| Error::not_found("the node has left"))?;
            Ok(find(cluster, &member, zones).await?)
        })
    }

    /// Names the domains that would lose their last node.
    pub fn last_node_warning(&self) -> Option<String> {
        let more = self.alone > self.first_alone.len() as u64;
        (self.alone > 0).then(|| {
            format!(
                "without it, no node accepts mail for {}: {}{}",
                count(self.alone, "domain"),
                self.first_alone.join(", "),
                if more { ", …" } else { "" }
            )
        })
    }

    pub fn lines(&self) -> Vec<String> {
        let name = &self.smtp_name;
        if self.is_taken_over {
            return vec![format!(
                "another node has the name {name} too; its A and AAAA records must point to that node"
            )];
        }
        let mut lines = Vec::new();
        if self.domains > 0 {
            lines.push(format!(
                "the MX records of {} lead to {name}",
                count(self.domains, "domain")
            ));
        }
        lines.extend(
            self.last_node_warning()
                .map(|text| format!("warning: {text}")),
        );
        if self.unknown > 0 {
            lines.push(format!(
                "warning: the DNS did not say in time whether {name} is in the MX records of {}",
                count(self.unknown, "domain")
            ));
        }
        lines
    }
}

async fn find(cluster: &Cluster, node: &Member, zones: Zones) -> Result<NameUse, KvError> {
    let mut found = NameUse {
        smtp_name: name_of(node),
        ..NameUse::default()
    };
    let resolver = cluster.resolver();
    let (others, has_dns) = tokio::join!(crate::domains::check::in_service(cluster), async {
        zones == Zones::LookedUp && resolver.answers(RESOLVER_TIME_MAX).await
    });
    let others: Vec<Member> = others.into_iter().filter(|it| it.id != node.id).collect();
    found.is_taken_over = (others.iter()).any(|other| name_of(other) == found.smtp_name);
    if found.is_taken_over {
        return Ok(found);
    }
    let other_names = Vec::from_iter(others.iter().map(name_of));
    let locator = match has_dns {
        true => Some(NodeLocator::new(cluster).await),
        false => None,
    };
    let (locator, until) = (locator.as_ref(), Instant::now() + TIME_MAX);
    let look_up = |domain: Domain| async move {
        let Some(locator) = locator.filter(|_| Instant::now() < until) else {
            return (domain, None);
        };
        let nodes = timeout_at(until, nodes_of(resolver, locator, &domain)).await;
        (domain, nodes.ok().flatten())
    };
    let mut after = None;
    loop {
        let page = query::domains(&cluster.view(), after.as_ref(), PAGE)?;
        let page: Vec<Domain> = page.into_iter().map(|record| record.name).collect();
        let Some(last) = page.last() else {
            return Ok(found);
        };
        after = Some(last.clone());
        let mut answers = stream::iter(page).map(look_up).buffered(LOOK_UPS_MAX);
        while let Some((domain, looked_up)) = answers.next().await {
            let is_complete = looked_up.as_ref().is_some_and(|it| it.is_complete);
            let mut nodes = looked_up.map(|it| it.names);
            if !is_complete
                && let Some(zone) = query::zone(&cluster.view(), &domain)?.and_then(|it| it.zone)
            {
                nodes.get_or_insert_default().extend(zone.nodes);
            }
            match nodes {
                Some(nodes) if nodes.contains(&found.smtp_name) => {
                    found.domains += 1;
                    if !nodes.iter().any(|it| other_names.contains(it)) {
                        found.alone += 1;
                        if found.first_alone.len() < NAMED_MAX {
                            found.first_alone.push(domain.to_string());
                        }
                    }
                }
                Some(_) => {}
                None => found.unknown += 1,
            }
        }
        tokio::task::yield_now().await;
    }
}

/// The node's name as an MX record has it.
fn name_of(node: &Member) -> String {
    ascii(&node.smtp_name).to_ascii_lowercase()
}

/// The nodes behind all MX hosts of a domain. `None`: its MX records cannot be read.
async fn nodes_of(
    resolver: &Resolver,
    locator: &NodeLocator<'_>,
    domain: &Domain,
) -> Option<NodesBehind> {
    let records = match resolver.exchangers(domain.as_str()).await.ok()? {
        Exchangers::Mx(records) => records,
        Exchangers::Implicit | Exchangers::NoDomain => Vec::new(),
    };
    let all = join_all(records.iter().map(|mx| locator.behind(&mx.host))).await;
    Some(NodesBehind {
        is_complete: all.iter().all(|it| it.is_complete),
        names: all.into_iter().flat_map(|it| it.names).collect(),
    })
}
