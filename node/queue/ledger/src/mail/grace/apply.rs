//! Begins and ends the grace after a queue lifetime became shorter (see [`crate::mail::grace`]).

use std::time::Duration;

use holdfast_mail::{Domain, mutant};
use holdfast_proto::ledger as proto;

use crate::customers::plan;
use crate::{Grace, Kv, KvError, Policy, Refusal, Reply, Tx, query, refuse, row, tables};

/// Stores the domain's policy row, and begins a grace period if that shortens the queue lifetime.
pub(crate) fn put_policy(
    tx: &mut Tx<'_>,
    domain: &Domain,
    row: &proto::PolicyRow,
) -> Result<(), KvError> {
    let old = query::policy(tx.kv, domain)?;
    row::put(tx.kv, &tables::policy(domain), row);
    after_change(tx, domain, &old)
}

/// Begins a grace period if the lifetime is now shorter than in `old`. Call it after each change of a policy.
pub(crate) fn after_change(tx: &mut Tx<'_>, domain: &Domain, old: &Policy) -> Result<(), KvError> {
    if !is_enabled() || query::charged(tx.kv, domain)?.messages == 0 {
        return Ok(());
    }
    let new = query::policy(tx.kv, domain)?;
    if let Some(grace) = Grace::after_change(old.grace, (old.lifetime, new.lifetime), tx.now) {
        let key = tables::policy(domain);
        let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
        row.grace = Some(grace.to_row());
        row::put(tx.kv, &key, &row);
    }
    Ok(())
}

/// Updates a plan's grace period. `lifetimes` are the old and the new one.
pub(crate) fn update_plan(
    tx: &Tx<'_>,
    row: &mut proto::PlanRow,
    lifetimes: (Option<Duration>, Option<Duration>),
) -> Result<(), KvError> {
    if is_enabled() && row.domains > 0 {
        let grace = Grace::after_change(row.grace.map(Grace::from_row), lifetimes, tx.now);
        row.grace = grace.map(Grace::to_row);
    }
    Ok(())
}

fn is_enabled() -> bool {
    !mutant("shorter-lifetime-has-no-grace")
}

pub(crate) fn end(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::policy(domain);
    if let Some(mut row) = row::get::<proto::PolicyRow>(tx.kv, &key)? {
        (row.grace, row.grace_ended_ms) = (None, tx.now.0);
        row::put(tx.kv, &key, &row);
        tx.policy_changed(domain);
    }
    Ok(Reply::Done)
}

pub(crate) fn end_of_plan(kv: &mut dyn Kv, name: &str) -> Result<Reply, KvError> {
    let known = plan::plan_row(kv, name)?.filter(|row| row.removed_month == 0);
    let Some(mut row) = known else {
        return refuse(Refusal::UnknownPlan);
    };
    row.grace = None;
    row::put(kv, &tables::plan(name), &row);
    Ok(Reply::Done)
}
