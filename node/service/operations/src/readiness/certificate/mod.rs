//! Whether senders and browsers accept the nodes' certificates, and whether the next order can succeed.

mod ports;
mod presented;

use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, Acme};

use super::{Finding, Node, Subject};

const SHOW: &str = "holdfast cluster acme show";

pub(super) async fn check(cluster: &Cluster, nodes: &[Node]) -> Vec<Finding> {
    let read = query::acme(&cluster.view());
    let acme = match read {
        Ok(acme) => acme,
        Err(error) => {
            let subjects = [Subject::Certificate, Subject::Tlsa, Subject::Portal];
            return subjects
                .map(|it| it.not_tried("", error.to_string()))
                .into();
        }
    };
    let acme = acme.as_ref();
    let presented = join_all(nodes.iter().map(|it| presented::check(cluster, it, acme)));
    let (presented, challenges, portals) = tokio::join!(
        presented,
        ports::challenges(cluster, nodes, acme),
        ports::portals(cluster, nodes, acme)
    );
    let mut findings: Vec<Finding> = presented.into_iter().flatten().collect();
    findings.extend(acme.and_then(failed_order));
    findings.extend(acme.and_then(|it| missing_mx_names(cluster, it)));
    findings.extend(challenges);
    findings.extend(portals);
    findings
}

fn failed_order(acme: &Acme) -> Option<Finding> {
    let failures = acme.tries - u32::from(acme.is_under_way());
    let found = "the last order of the certificate has failed";
    (failures > 0).then(|| Subject::Certificate.fault("order", found, SHOW))
}

/// An order that leaves a name out does not count as failed.
fn missing_mx_names(cluster: &Cluster, acme: &Acme) -> Option<Finding> {
    const OF: &str = "MX names";
    acme.left_out.as_ref()?;
    let certified = match query::ordered(&cluster.view()) {
        Ok(ordered) => ordered?.0.names,
        Err(error) => return Some(Subject::Certificate.not_tried(OF, error.to_string())),
    };
    let mut missing = acme.directory.mx_names.clone();
    missing.retain(|name| !certified.contains(name));
    let found = format!("the certificate lacks the name {}", missing.join(", "));
    (!missing.is_empty()).then(|| Subject::Certificate.fault(OF, found, SHOW))
}
