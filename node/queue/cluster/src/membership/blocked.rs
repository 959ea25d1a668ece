//! Which outside mail servers refuse a node or cannot be reached by it, according to the reports of all nodes.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdfast_cluster_proto::Blocked;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;

use super::Fitness;
use crate::NodeReport;

/// One entry for each member and server, the newest first. A customer's server that takes mail from no node is left
/// out: that is no fault of a node, and the state of the domain says it.
pub fn blocked(view: &dyn KvRead, reports: &[NodeReport]) -> Result<Vec<Blocked>, KvError> {
    merged(reports, |destination| {
        match Domain::from_stored(destination) {
            Ok(domain) => Ok(query::domain(view, &domain)?.is_some()),
            Err(_) => Ok(false),
        }
    })
}

fn merged(
    reports: &[NodeReport],
    is_customer: impl Fn(&str) -> Result<bool, KvError>,
) -> Result<Vec<Blocked>, KvError> {
    let answered = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let mut all: Vec<&Blocked> = answered.flat_map(|status| &status.blocked).collect();
    all.retain(|it| reports.iter().any(|report| report.member.id.0 == it.node));
    // Of two reports about the same block, the older one says when the block began.
    all.sort_by_key(|it| it.since_ms);
    let mut known = BTreeSet::new();
    all.retain(|it| known.insert((it.node, it.destination.clone())));
    let delivering: Vec<u64> = Fitness::of_all(reports)
        .filter(|(_, fitness)| fitness.is_current())
        .filter(|(report, _)| report.status.as_ref().is_ok_and(|it| !it.drained))
        .map(|(report, _)| report.member.id.0)
        .collect();
    let mut list = Vec::new();
    for one in all {
        let is_blocked = |node: &u64| known.contains(&(*node, one.destination.clone()));
        if !delivering.iter().all(is_blocked) || !is_customer(&one.destination)? {
            list.push(one.clone());
        }
    }
    list.sort_by_key(|it| Reverse(it.since_ms));
    Ok(list)
}

#[cfg(test)]
mod tests {
    use super::super::health::tests::reports;
    use super::*;

    #[test]
    fn a_block_is_named_once_unless_a_customers_server_refuses_every_node() {
        // Each entry is the reporter, the blocked node and the server.
        for (nodes, entries, expected) in [
            ("well well well", "2:2:customer", "2:customer"),
            ("well well well", "1:2:other 2:2:other", "2:other"),
            ("well well well", "1:9:other", ""),
            (
                "well well well",
                "1:1:customer 2:2:customer",
                "2:customer 1:customer",
            ),
            (
                "well well well",
                "1:1:customer 2:2:customer 3:3:customer",
                "",
            ),
            ("well well full", "1:1:customer 2:2:customer", ""),
            ("well", "1:1:other", "1:other"),
        ] {
            let mut reports = reports(nodes);
            for (since_ms, entry) in (1..).zip(entries.split(' ')) {
                let parts: Vec<&str> = entry.split(':').collect();
                let reporter = &mut reports[parts[0].parse::<usize>().unwrap() - 1];
                reporter.status.as_mut().unwrap().blocked.push(Blocked {
                    node: parts[1].parse().unwrap(),
                    destination: parts[2].to_owned(),
                    since_ms,
                    ..Blocked::default()
                });
            }
            let found = merged(&reports, |it| Ok(it == "customer")).unwrap();
            let found = found
                .iter()
                .map(|it| format!("{}:{}", it.node, it.destination));
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{entries}");
        }
    }
}
