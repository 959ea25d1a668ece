//! Whether mail can come at all, and whether the nodes have the filters that domains rely on.

use holdfast_context::Cluster;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{Filter, KvError, KvRead, query};
use holdfast_mail::readable::{count, count_is};

use super::Subject::{Domains, Filters};
use super::{Finding, Node};
use crate::domains;

const ADD_FILTERS: &str = "set filters.rspamd or filters.blocklists in the file of each node";

/// Numbers of domains.
#[derive(Default)]
struct Census {
    all: u64,
    /// Their MX records name a node.
    with_mx: u64,
    unprotected: u64,
    unchecked: u64,
    filtered: u64,
}

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    let census = match cluster.read_long(Census::read).await {
        Ok(census) => census,
        Err(error) => return vec![Domains.not_tried("", error.to_string())],
    };
    let unfiltered = without_filters(nodes)
        .filter(|_| census.filtered > 0)
        .map(|names| {
            let found = format!(
                "{} set to be filtered, but there is no filter on {names}",
                count_is(census.filtered, "domain")
            );
            Filters.fault("", found, ADD_FILTERS)
        });
    [census.protection()]
        .into_iter()
        .chain(unfiltered)
        .collect()
}

/// The warning for an operator who turns on a domain's filter, if a node has none.
pub async fn filter_warning(cluster: &Cluster) -> Option<String> {
    let names = without_filters(&Box::pin(super::nodes(cluster)).await)?;
    Some(format!(
        "there is no filter on {names}, so no mail is suspected there: {ADD_FILTERS}"
    ))
}

fn without_filters(nodes: &[Node]) -> Option<String> {
    let has_none = |node: &&Node| {
        node.setup
            .as_ref()
            .is_ok_and(|it| it.has_filters == Some(false))
    };
    let names = Vec::from_iter(
        nodes
            .iter()
            .filter(has_none)
            .map(|it| it.member.name.as_str()),
    );
    (!names.is_empty()).then(|| names.join(", "))
}

impl Census {
    fn read(view: &dyn KvRead) -> Result<Self, KvError> {
        let mut census = Self::default();
        for record in domains::all(view) {
            let name = record?.name;
            if name.as_str() == DRILL_DOMAIN {
                continue;
            }
            census.all += 1;
            census.filtered += u64::from(query::policy(view, &name)?.filter != Filter::Off);
            match query::zone(view, &name)?.and_then(|record| record.zone) {
                Some(zone) => {
                    census.with_mx += u64::from(!zone.nodes.is_empty());
                    census.unprotected += u64::from(!zone.fault.is_empty());
                }
                None => census.unchecked += 1,
            }
        }
        Ok(census)
    }

    /// Some unprotected domains are no fault of the cluster: their zones are their owners'.
    fn protection(&self) -> Finding {
        let all = count(self.all, "domain");
        let mut found = format!("{all}, {} not protected", self.unprotected);
        if self.unchecked > 0 {
            found = format!("{found}, {} not checked", self.unchecked);
        }
        if self.with_mx > 0 || self.all == 0 {
            Domains.good("", found)
        } else if self.unchecked > 0 {
            Domains
                .not_tried("", found)
                .to_try("holdfast domain check DOMAIN")
        } else {
            let found = format!("{found}: no MX record names a node, so no mail can come");
            Domains.fault(
                "",
                found,
                "publish the records of: holdfast domain dns DOMAIN",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_domains_is_ready_only_if_one_of_them_names_a_node() {
        for (with_mx, unprotected, unchecked, expected) in [
            (0, 0, 0, "good domains: 0 domains, 0 not protected"),
            (1, 9, 0, "good domains: 10 domains, 9 not protected"),
            (0, 1, 0, "fault domains: 1 domain, 1 not protected: no MX"),
            (
                0,
                1,
                1,
                "not_tried domains: 2 domains, 1 not protected, 1 not checked",
            ),
        ] {
            let all = with_mx + unprotected + unchecked;
            let census = Census {
                all,
                with_mx,
                unprotected,
                unchecked,
                filtered: 0,
            };
            let line = census.protection().to_string();
            assert!(line.starts_with(expected), "{line}");
        }
    }
}
