//! Whether a primary is up, and its past outages.

use holdfast_mail::{Domain, NodeId, Timestamp, Unreached};
use holdfast_proto::ledger as proto;

pub use super::curve::outage_curve;
use crate::migration::mail::untyped_outages;
use crate::query::{counts, not_deleted};
use crate::{KvError, KvRead, Outage, row, tables};

/// Whether a primary is up, according to the cluster's last check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    /// Why it is down. `None`: it is up.
    pub down: Option<String>,
    /// The type of that reason.
    pub how: Unreached,
    /// When it went up or down.
    pub since: Timestamp,
    /// The time of the last check.
    pub at: Timestamp,
    pub node: NodeId,
}

/// `None`: there was no check yet.
pub fn reach(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Reach>, KvError> {
    let row: Option<proto::ReachRow> = row::get(kv, &tables::reach(domain))?;
    Ok(row.map(|row| Reach {
        how: untyped_outages::cause(row.how, &row.why),
        down: (!row.up).then_some(row.why),
        since: Timestamp(row.since_ms),
        at: Timestamp(row.at_ms),
        node: NodeId(row.node),
    }))
}

/// The oldest first. Deleted mail counts as dropped, although the stored outage has it as waiting until it is dropped.
pub fn outages(kv: &dyn KvRead, domain: &Domain) -> Result<Vec<Outage>, KvError> {
    let row: proto::OutagesRow = row::get(kv, &tables::outages(domain))?.unwrap_or_default();
    let mut all: Vec<Outage> = row.outages.iter().map(Outage::from).collect();
    if let Some(running) = all.last_mut().filter(|it| it.until.is_none()) {
        running.waiting = counts(kv, domain)?.messages;
    }
    if all.iter().any(|outage| outage.waiting > 0) {
        let not_deleted = not_deleted(kv, domain)?;
        for outage in &mut all {
            let deleted = outage.waiting.saturating_sub(not_deleted);
            outage.waiting -= deleted;
            outage.dropped += deleted;
        }
    }
    Ok(all)
}

/// The outage that has not ended, if there is one. Its count of waiting mail is not set.
pub fn running_outage(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Outage>, KvError> {
    let row: proto::OutagesRow = row::get(kv, &tables::outages(domain))?.unwrap_or_default();
    Ok(row
        .outages
        .last()
        .filter(|it| it.until_ms == 0)
        .map(Outage::from))
}
