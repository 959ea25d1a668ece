//! Begins and ends the grace after a queue lifetime became shorter (see [`crate::mail::grace`]).

use std::time::Duration;

use holdfast_mail::{Domain, mutant};
use holdfast_proto::ledger as proto;

use crate::apply::{Logged, refuse};
use crate::customers::plan;
use crate::{Effect, Grace, Kv, KvError, Policy, Refusal, Reply, level, query, row, tables};

/// Stores the domain's own settings and its plan.
pub(crate) fn put_policy(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    row: &proto::PolicyRow,
) -> Result<(), KvError> {
    let old = query::policy(kv, domain)?;
    row::put(kv, &tables::policy(domain), row);
    after_change(kv, when, domain, &old)
}

/// The domain's policy was `old` before this command. Every change of a domain's queue lifetime passes here.
pub(crate) fn after_change(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    old: &Policy,
) -> Result<(), KvError> {
    if !is_given(kv)? || query::charged(kv, domain)?.messages == 0 {
        return Ok(());
    }
    let new = query::policy(kv, domain)?;
    if let Some(grace) = Grace::after_change(old.grace, (old.hold, new.hold), when.at) {
        let key = tables::policy(domain);
        let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
        row.grace = Some(grace.to_row());
        row::put(kv, &key, &row);
    }
    Ok(())
}

/// Changes the grace in the row of a plan whose lifetime changes from the first to the second.
pub(crate) fn of_plan(
    kv: &dyn Kv,
    when: Logged,
    row: &mut proto::PlanRow,
    lifetimes: (Option<Duration>, Option<Duration>),
) -> Result<(), KvError> {
    if is_given(kv)? && row.domains > 0 {
        let grace = Grace::after_change(row.grace.map(Grace::from_row), lifetimes, when.at);
        row.grace = grace.map(Grace::to_row);
    }
    Ok(())
}

fn is_given(kv: &dyn Kv) -> Result<bool, KvError> {
    Ok(query::level(kv)? >= level::GRACE && !mutant("shorter-lifetime-has-no-grace"))
}

pub(crate) fn end(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::policy(domain);
    if let Some(mut row) = row::get::<proto::PolicyRow>(kv, &key)? {
        (row.grace, row.grace_ended_ms) = (None, when.at.0);
        row::put(kv, &key, &row);
        effects.push(Effect::PolicyChanged {
            domain: domain.clone(),
        });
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
