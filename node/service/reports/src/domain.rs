//! One domain, as operators see it.

use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, Outage};
use holdfast_mail::Sentence;
use holdfast_operations::Error;
use holdfast_operations::domains::contract::retired;
use holdfast_operations::domains::explain::{self, Units};
use holdfast_operations::domains::names::record;
use holdfast_operations::domains::state::{Audience, outages};
use holdfast_operations::domains::summary::{Stage, Summary};

/// The domain's settings and state. For a retired domain (its cancellation has ended), the error explains that.
pub async fn summary(cluster: &Cluster, name: &str) -> Result<Summary, Error> {
    let summary = Summary::load(cluster, name).await;
    summary.map_err(|error| retired::explain(cluster, name, error))
}

/// What happens to the domain's mail now, and why.
pub fn sentences(
    view: &dyn KvRead,
    summary: &Summary,
    units: Units,
) -> Result<Vec<Sentence>, KvError> {
    let order = &summary.reference;
    Ok(match &summary.stage {
        Stage::Proven(record) => explain::sentences(view, record, Audience::Operator, units)?,
        Stage::Ordered(_) => vec![format!("A billing system has ordered it as {order:?}.").into()],
    })
}

/// The outages of the domain's primary, the newest first.
pub fn outages(cluster: &Cluster, name: &str) -> Result<Vec<Outage>, Error> {
    let all = outages::listed(&cluster.view(), &record(cluster, name)?)?;
    Ok(all.into_iter().rev().collect())
}
