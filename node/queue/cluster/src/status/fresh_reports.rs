//! Reports on which a node may be stopped. An ordinary report rests on a self-test that is up to half a minute old, on
//! a new connection that is up to a minute old, and counts a link as good until probes have failed for some seconds. Here
//! the nodes repeat all three tests before they answer.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, join, join_all};
use holdfast_cluster_proto as wire;
use holdfast_mail::{NodeId, mutant};

use crate::acceptor::self_test::NEW_TEST_TIME_MAX;
use crate::links::new_connections;
use crate::links::probe::try_link;
use crate::{NodeReport, Replica};

impl Replica {
    /// Asks every member for its status, after a new self-test and new probes of its links. `leaving` is not tested, and
    /// no node waits for it. This takes some round trips if all is well, and else some seconds.
    pub fn fresh_reports(&self, leaving: Option<NodeId>) -> BoxFuture<'_, Vec<NodeReport>> {
        Box::pin(async move {
            let reports = self.reports().await;
            if mutant("drain-trusts-old-reports") {
                return reports;
            }
            let is_tested = |it: &NodeReport| it.status.is_ok() && Some(it.member.id) != leaving;
            let tested = reports.iter().filter(|it| is_tested(it));
            let request = &wire::MemberStatusRequest {
                tests_anew: true,
                test_links: tested.map(|it| it.member.id.0).collect(),
                ..wire::MemberStatusRequest::default()
            };
            let tests = reports.iter().filter(|it| is_tested(it));
            let tests =
                join_all(tests.map(|it| self.request_report(it.member.clone(), request))).await;
            // The tests end at different times, and the nodes' logs can only be compared at one moment.
            let is_tried = |member: NodeId| tests.iter().find(|it| it.member.id == member);
            let again = reports.into_iter().map(|first| async move {
                match is_tried(first.member.id) {
                    Some(test) => with_results(self.report_again(first).await, test),
                    None if first.status.is_ok() => self.report_again(first).await,
                    None => first,
                }
            });
            let mut reports = join_all(again).await;
            name_processes(&mut reports);
            reports
        })
    }

    async fn report_again(&self, report: NodeReport) -> NodeReport {
        let request = wire::MemberStatusRequest::default();
        self.request_report(report.member, &request).await
    }

    /// This node's status, after the tests that the request asks for.
    pub(crate) async fn tested_status(
        &self,
        request: &wire::MemberStatusRequest,
    ) -> wire::MemberStatus {
        if !request.tests_anew {
            return self.status_for(request);
        }
        let me = self.me().id.0;
        let table = self.link_table();
        let seems_good = |to: &u64| *to != me && table.lack(me, *to).is_none();
        let links = request.test_links.iter().copied().filter(seems_good);
        let links = links.map(|to| async move {
            let probing = try_link(self, to, NEW_TEST_TIME_MAX);
            let (lack, ()) = join(probing, new_connections::test(self, to)).await;
            Some(wire::BrokenLink {
                to,
                lack: lack?.into(),
                process: 0,
            })
        });
        let (self_test, broken) = Box::pin(join(self.test_anew(), join_all(links))).await;
        let mut status = self.status_for(request);
        status.self_test = Some(self_test);
        if let Some(row) = status.link_rows.first_mut() {
            row.broken.extend(broken.into_iter().flatten());
        }
        status
    }
}

/// A report with the self-test and the broken links of `test`.
fn with_results(mut report: NodeReport, test: &NodeReport) -> NodeReport {
    match (&mut report.status, &test.status) {
        (Ok(status), Ok(tested)) => status.self_test.clone_from(&tested.self_test),
        (status, Err(why)) => *status = Err(why.clone()),
        (Err(_), Ok(_)) => {}
    }
    if let (Some(row), Some(tested)) = (&mut report.links, &test.links) {
        row.broken.extend(&tested.broken);
    }
    report
}

/// The table of links ignores a fault from before a node's restart, which it knows by the process. These faults are new,
/// also if their reporter has never reached that process.
fn name_processes(reports: &mut [NodeReport]) {
    let rows = reports.iter().flat_map(|report| &report.links);
    let processes = BTreeMap::from_iter(rows.map(|row| (row.node, row.process)));
    let rows = reports.iter_mut().flat_map(|report| &mut report.links);
    for link in rows.flat_map(|row| &mut row.broken) {
        link.process = processes.get(&link.to).copied().unwrap_or_default();
    }
}
