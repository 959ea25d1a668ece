//! Suspend: a domain gets no new mail for a time, and its queued mail does not expire.
//!
//! Queued mail is still delivered, because the cluster has answered for it. When the suspension ends, the lifetime of
//! the mail that is left begins again.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{cancellation, order};
use crate::apply::Logged;
use crate::{Effect, Kv, KvError, Policy, Reply, row, tables};

pub(crate) fn set(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    suspended: bool,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return order::apply::amend(kv, domain, |order| {
            order.suspended = order.suspended.or(Some(when.at)).filter(|_| suspended);
        });
    }
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
    match (row.suspended_ms, suspended) {
        (0, true) => row.suspended_ms = when.at.0,
        (1.., false) => {
            cancellation::apply::take_back(kv, when, domain, &mut row)?;
            (row.suspended_ms, row.resumed_ms) = (0, when.at.0);
        }
        _ => return Ok(Reply::Done),
    }
    row::put(kv, &key, &row);
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

/// A host has got a record of its own. For its queued mail, a suspension or pause of its parent has ended.
pub(crate) fn leave_parent(kv: &mut dyn Kv, when: Logged, host: &Domain, of_parent: &Policy) {
    let resumed_ms = if of_parent.is_expiry_stopped() {
        when.at.0
    } else {
        of_parent.resumed_at.0
    };
    if resumed_ms > 0 {
        let row = proto::PolicyRow {
            resumed_ms,
            ..proto::PolicyRow::default()
        };
        row::put(kv, &tables::policy(host), &row);
    }
}
