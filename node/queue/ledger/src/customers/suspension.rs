//! Suspend: a domain gets no new mail for a time, and its queued mail does not expire.
//!
//! Queued mail is still delivered, because the cluster has accepted it. When the suspension ends, the lifetime of the
//! mail that is left restarts.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{cancellation, order};
use crate::{KvError, Policy, Reply, Tx, row, tables};

pub(crate) fn set(tx: &mut Tx<'_>, domain: &Domain, suspended: bool) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return order::apply::amend(tx.kv, domain, |order| {
            order.suspended = order.suspended.or(Some(tx.now)).filter(|_| suspended);
        });
    }
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    match (row.suspended_ms, suspended) {
        (0, true) => row.suspended_ms = tx.now.0,
        (1.., false) => {
            cancellation::apply::undo(tx, domain, &mut row)?;
            (row.suspended_ms, row.resumed_ms) = (0, tx.now.0);
        }
        _ => return Ok(Reply::Done),
    }
    row::put(tx.kv, &key, &row);
    tx.policy_changed(domain);
    Ok(Reply::Done)
}

/// A host has got a record of its own. For its queued mail, a suspension or pause of its parent has ended.
pub(crate) fn leave_parent(tx: &mut Tx<'_>, host: &Domain, of_parent: &Policy) {
    let resumed_ms = if of_parent.is_expiry_stopped() {
        tx.now.0
    } else {
        of_parent.resumed_at.0
    };
    if resumed_ms > 0 {
        let row = proto::PolicyRow {
            resumed_ms,
            ..proto::PolicyRow::default()
        };
        row::put(tx.kv, &tables::policy(host), &row);
    }
}
