//! Whether mail can come at all, and whether the nodes have the filters that domains rely on.

use holdfast_context::Cluster;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{Filter, KvError, KvRead, query};
use holdfast_mail::Timestamp;
use holdfast_mail::readable::{count, count_is};

use super::Subject::{Domains, Filters};
use super::{Finding, Node};
use crate::domains::mx_coverage::MxCoverage;
use crate::domains::state::{Kind, Service, States};

const ADD_FILTERS: &str =
    "set filters.rspamd or filters.blocklists in the configuration file of each node";

const PUBLISH: &str = "publish the records of: holdfast domain dns DOMAIN";

/// The most domains that a finding names.
const NAMED_MAX: usize = 5;

/// Numbers of domains.
#[derive(Default)]
struct Census {
    all: u64,
    /// Their MX records name a node.
    with_mx: u64,
    unprotected: u64,
    unchecked: u64,
    /// Their MX records name one node, and should name more.
    with_one_node: u64,
    /// Their MX records lack some of their hosts.
    incomplete: u64,
    first_incomplete: Vec<String>,
    filtered: u64,
    /// Their primary answers, and refuses or defers their real mail.
    undelivered: u64,
}

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    let (service, now) = (cluster.service(), cluster.time());
    let census = match cluster
        .read_long(move |view| Census::read(view, &service, now))
        .await
    {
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
    fn read(view: &dyn KvRead, service: &Service, now: Timestamp) -> Result<Self, KvError> {
        let mut census = Self::default();
        let mut states = States::new(view, service, now);
        let members = query::members(view)?;
        for record in query::all_domains(view) {
            let name = record?.name;
            if name.as_str() == DRILL_DOMAIN {
                continue;
            }
            census.all += 1;
            census.filtered += u64::from(query::policy(view, &name)?.filter != Filter::Off);
            if query::counts(view, &name)?.messages > 0 {
                census.undelivered += u64::from(states.for_domain(&name)?.has(|kind| {
                    matches!(
                        kind,
                        Kind::Refused { is_retried: true }
                            | Kind::RefusesNodes { .. }
                            | Kind::Stalled { .. }
                    )
                }));
            }
            match query::zone(view, &name)?.and_then(|record| record.zone) {
                Some(zone) => {
                    let mx = MxCoverage::read(view, &name, &members, &zone.nodes)?;
                    if mx.is_partial() {
                        census.incomplete += 1;
                        census.with_one_node += u64::from(mx.listed.len() == 1);
                        if census.first_incomplete.len() < NAMED_MAX {
                            census.first_incomplete.push(name.to_unicode().into());
                        }
                    }
                    census.with_mx += u64::from(!zone.nodes.is_empty());
                    census.unprotected += u64::from(!zone.fault.is_empty());
                }
                None => census.unchecked += 1,
            }
        }
        Ok(census)
    }

    /// What some zones lack is no fault of the cluster: they are their owners'. What all lack is.
    fn protection(&self) -> Finding {
        if self.all == 0 {
            let fix = "holdfast domain add DOMAIN --primary HOST";
            return Domains.fault("", "no domain is protected yet", fix);
        }
        let all = count(self.all, "domain");
        let mut found = format!("{all}, {} not protected", self.unprotected);
        if self.unchecked > 0 {
            found = format!("{found}, {} not checked", self.unchecked);
        }
        if self.undelivered > 0 {
            found = format!(
                "{found}, {} whose primary does not accept its mail",
                self.undelivered
            );
        }
        if self.incomplete > 0 {
            found = format!("{found}, {} with MX records missing", self.incomplete);
        }
        let is_usable = self.with_mx > self.with_one_node;
        let finding = if is_usable && self.unprotected + self.undelivered > 0 {
            Domains.advice("", found, "see which, and why: holdfast domain list")
        } else if is_usable && self.incomplete > 0 {
            Domains.advice("", found, PUBLISH)
        } else if is_usable {
            Domains.good("", found)
        } else if self.with_one_node > 0 {
            Domains.fault("", found, PUBLISH)
        } else if self.unchecked > 0 {
            let not_tried = Domains.not_tried("", found);
            not_tried.to_try("holdfast domain check DOMAIN")
        } else {
            let found = format!("{found}: no MX record names a node, so no mail can come");
            Domains.fault("", found, PUBLISH)
        };
        Finding {
            examples: self.first_incomplete.clone(),
            ..finding
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_with_domains_is_ready_only_if_one_of_them_names_a_node() {
        for (with_mx, unprotected, unchecked, expected) in [
            (0, 0, 0, "fault domains: no domain is protected yet"),
            (1, 0, 0, "good domains: 1 domain, 0 not protected"),
            (1, 9, 0, "advice domains: 10 domains, 9 not protected"),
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
                ..Census::default()
            };
            let line = census.protection().to_string();
            assert!(line.starts_with(expected), "{line}");
        }
    }

    #[test]
    fn a_primary_that_refuses_real_mail_is_a_warning() {
        let census = Census {
            all: 1,
            with_mx: 1,
            undelivered: 1,
            ..Census::default()
        };
        let line = census.protection().to_string();
        let expected =
            "advice domains: 1 domain, 0 not protected, 1 whose primary does not accept its mail";
        assert!(line.starts_with(expected), "{line}");
    }

    #[test]
    fn zones_with_one_node_are_counted_and_are_a_fault_if_no_zone_is_better() {
        for (with_mx, verdict) in [(2, "advice"), (1, "fault")] {
            let census = Census {
                all: with_mx,
                with_mx,
                with_one_node: 1,
                incomplete: 1,
                first_incomplete: vec!["a.example".into()],
                ..Census::default()
            };
            let finding = census.protection();
            assert_eq!(finding.verdict.word(), verdict);
            assert!(finding.found.ends_with("1 with MX records missing"));
            assert_eq!(finding.examples, ["a.example"]);
        }
    }
}
