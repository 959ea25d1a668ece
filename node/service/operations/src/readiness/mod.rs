//! Whether the cluster is ready for customers: `holdfast doctor --cluster`, and the daily check. No check sends mail,
//! and what a check cannot test never counts as good. Only the faults of the daily check are stored and cause notices.
//!
//! Each subject has its file. `setup.rs` asks the nodes for their settings, and `remarks.rs` stores the faults of the
//! daily check, for notices and `holdfast events`. Links and spare nodes are judged in `reports/src/readiness.rs`, from the cluster's status.

mod certificate;
mod domains;
mod finding;
pub mod inbound;
pub(crate) mod mx_hosts;
pub mod names;
mod port_25;
mod postmaster;
mod records;
mod remarks;
mod setup;
pub mod spf;

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Primary, query};
use tokio::time::timeout;

pub use domains::filter_warning;
pub use finding::{Finding, Subject, Verdict};
pub use records::{notices, record_backup};
pub use remarks::run;
pub(crate) use setup::this_node;
pub use setup::{Node, Setup, ThisNode, nodes};

use crate::Error;

/// How long each check may take. They run side by side.
const CHECK_TIME_MAX: Duration = Duration::from_secs(40);

/// Lets this node take part in checks, its own and those of other nodes.
pub fn answer_others(cluster: &Cluster, this: ThisNode) {
    setup::answer_others(cluster, this);
    inbound::answer_others(cluster);
    mx_hosts::answer_others(cluster);
    port_25::answer_others(cluster);
}

/// Runs all checks. It stores no finding, so a check that a person runs makes no notice. `server` is where the outgoing port 25 is tried, instead of at
/// customers' primaries.
pub fn check<'a>(
    cluster: &'a Cluster,
    server: Option<&'a Primary>,
) -> BoxFuture<'a, Result<Vec<Finding>, Error>> {
    Box::pin(async move {
        use Subject::{
            Address, Backup, Certificate, Domains, Drill, Inbound, Notices, Port25, Postmaster,
            Ptr, Quota, Spf, Tlsa,
        };
        let obstacle = if query::is_rehearsal(&cluster.view())? {
            Some(REHEARSAL)
        } else {
            (!cluster.is_current()).then_some(BEHIND)
        };
        let of_dns = obstacle.or((!setup::has_zone(cluster)).then_some(SANDBOX));
        let nodes = nodes(cluster).await;
        let found = tokio::join!(
            attempt(
                &[Inbound],
                obstacle,
                inbound::check(cluster, &nodes, server).boxed()
            ),
            attempt(
                &[Port25],
                obstacle,
                port_25::check(cluster, &nodes, server).boxed()
            ),
            attempt(
                &[Address, Ptr],
                of_dns,
                names::check(cluster, &nodes).boxed()
            ),
            attempt(&[Spf], of_dns, spf::check(cluster, &nodes).boxed()),
            attempt(
                &[Certificate, Tlsa],
                of_dns,
                certificate::check(cluster, &nodes).boxed()
            ),
            attempt(
                &[Postmaster],
                obstacle,
                postmaster::check(cluster, &nodes).boxed()
            ),
            attempt(
                &[Notices, Quota, Backup, Drill],
                obstacle,
                records::check(cluster).boxed()
            ),
            attempt(
                &[Domains],
                obstacle,
                domains::check(cluster, &nodes).boxed()
            ),
        );
        let mut findings = <[Vec<Finding>; 8]>::from(found).concat();
        findings.sort_by_key(|it| it.subject);
        if obstacle.is_none()
            && let Err(error) = remarks::begin_in_playground(cluster).await
        {
            tracing::warn!(%error, "the daily readiness checks of this sandbox may not begin");
        }
        Ok(findings)
    })
}

/// Why a check cannot run, and what to do.
type Obstacle = (&'static str, &'static str);

const REHEARSAL: Obstacle = (
    "a rehearsal of a restore runs no checks",
    "check the real cluster",
);
const BEHIND: Obstacle = (
    "this node may not have the cluster's newest state",
    "see `holdfast status`, or ask another node",
);
const SANDBOX: Obstacle = (
    "the names of a sandbox are in no public zone",
    "set dns.servers",
);
const TOO_SLOW: Obstacle = (
    "the check timed out",
    "check whether the name servers answer: holdfast doctor",
);

/// The findings of `check`, or else one for each of its subjects that says why there are none.
async fn attempt(
    subjects: &[Subject],
    obstacle: Option<Obstacle>,
    check: BoxFuture<'_, Vec<Finding>>,
) -> Vec<Finding> {
    let (why, fix) = match obstacle {
        Some(obstacle) => obstacle,
        None => match timeout(CHECK_TIME_MAX, check).await {
            Ok(findings) => return findings,
            Err(_) => TOO_SLOW,
        },
    };
    let not_tried = |subject: &Subject| subject.not_tried("", why).to_try(fix);
    subjects.iter().map(not_tried).collect()
}
