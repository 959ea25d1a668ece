//! CancelDomain and EndCancellation: a customer leaves, whatever its server does.
//!
//! A cancelled domain is suspended and no longer billed. Its mail has [`CANCELLATION_TIME`] left, also in a pause.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{Logged, domain, order, refuse, usage};
use crate::{CANCELLATION_TIME, Effect, Kv, KvError, Refusal, Reply, query, row, tables};

/// An order has no mail, and ends at once.
pub(super) fn begin(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return order::cancel(kv, domain);
    }
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
    if row.cancelled_ms != 0 {
        return Ok(Reply::Done);
    }
    usage::charge(kv, when, domain, "", 0)?;
    row.cancelled_ms = when.at.0;
    if row.suspended_ms == 0 {
        row.suspended_ms = when.at.0;
    }
    row::put(kv, &key, &row);
    kv.put(&tables::cancelled(domain), &[]);
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

/// The bill goes on from today. The caller stores `row`.
pub(super) fn take_back(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    row: &mut proto::PolicyRow,
) -> Result<(), KvError> {
    if std::mem::take(&mut row.cancelled_ms) != 0 {
        usage::charge(kv, when, domain, &row.plan, row.extra_steps)?;
        kv.delete(&tables::cancelled(domain));
    }
    Ok(())
}

pub(super) fn end(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let is_over = query::policy(kv, domain)?
        .cancelled
        .is_some_and(|at| at.plus(CANCELLATION_TIME) <= when.at);
    if !is_over || !row::exists(kv, &tables::cancelled(domain))? {
        return refuse(Refusal::Stale);
    }
    domain::remove(kv, when, domain, effects)
}
