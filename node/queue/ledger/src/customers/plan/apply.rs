//! SetPlan, RemovePlan and Subscribe: the plans, and which domain has which plan.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::{inbox, issuer, plan, usage};
use crate::mail::grace;
use crate::{
    EXTRA_STEPS_MAX, Kv, KvError, Month, PLANS_MAX, Plan, PlanChange, Refusal, Reply, Tx,
    USAGE_MONTHS, query, refuse, row, tables,
};

pub(crate) struct Subscription<'a> {
    /// Empty: removes the plan. `None`: no change.
    pub(crate) plan: Option<&'a str>,
    /// `None`: no change, but 0 for a new plan.
    pub(crate) extra_steps: Option<u32>,
    /// Removes the domain's own settings that the plan also has.
    pub(crate) follow: bool,
}

pub(crate) fn set(
    tx: &mut Tx<'_>,
    name: &str,
    change: &PlanChange,
    must_be_new: bool,
    must_exist: bool,
) -> Result<Reply, KvError> {
    if !plan::is_name(name) {
        return refuse(Refusal::Malformed);
    }
    let known = plan::plan_row(tx.kv, name)?;
    let is_new_row = known.is_none();
    let mut row = known.unwrap_or_default();
    let in_force = match row.terms.last() {
        Some(last) if row.removed_month == 0 => Some(last.plan.clone().unwrap_or_default()),
        _ => None,
    };
    let was_forbidden = in_force
        .as_ref()
        .is_some_and(|it| it.inboxes == Some(false));
    match in_force {
        Some(_) if must_be_new => return refuse(Refusal::PlanExists),
        None if must_exist => return refuse(Refusal::UnknownPlan),
        _ => {}
    }
    let Some(new) = plan::changed_terms(in_force.clone().unwrap_or_default(), change) else {
        return refuse(Refusal::Malformed);
    };
    if in_force.as_ref() == Some(&new) {
        return Ok(Reply::Done);
    }
    if is_new_row && tx.kv.scan(tables::PLANS, &[], PLANS_MAX)?.len() == PLANS_MAX {
        return refuse(Refusal::TooManyPlans);
    }
    if let Some(old) = &in_force {
        let lifetimes = (plan::lifetime(old), plan::lifetime(&new));
        grace::apply::update_plan(tx, &mut row, lifetimes)?;
    }
    let month = Month::containing(tx.now);
    let earlier_prices = plan::prices::before_today(&row, tx.now, &new);
    // A month keeps only its last terms.
    row.terms.retain(|terms| terms.from_month < month.0);
    row.terms.push(proto::PlanTerms {
        from_month: month.0,
        plan: Some(new),
        earlier_prices,
    });
    // Only the months that can still be billed are needed.
    let first = month.back(USAGE_MONTHS - 1).0;
    let older = row.terms.iter().filter(|terms| terms.from_month <= first);
    let unneeded = older.count().saturating_sub(1);
    row.terms.drain(..unneeded);
    row.removed_month = 0;
    row::put(tx.kv, &tables::plan(name), &row);
    if in_force.is_some() && change.inboxes == Some(false) {
        issuer::apply::review_all(tx)?;
    }
    if was_forbidden && change.inboxes == Some(true) {
        inbox::keys::end_after_ban_of_plan(tx, name)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn remove(tx: &mut Tx<'_>, name: &str) -> Result<Reply, KvError> {
    let known = plan::plan_row(tx.kv, name)?.filter(|row| row.removed_month == 0);
    let Some(mut row) = known else {
        return refuse(Refusal::UnknownPlan);
    };
    if row.domains > 0 {
        return refuse(Refusal::PlanInUse);
    }
    // Domains that had the plan until recently must still be billed for it.
    row.removed_month = Month::containing(tx.now).0;
    row::put(tx.kv, &tables::plan(name), &row);
    Ok(Reply::Done)
}

/// Deletes removed plans that no bill needs any more.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::PLANS, &[], PLANS_MAX)? {
        let row: proto::PlanRow = row::decode(&key, &value)?;
        if row.removed_month != 0
            && Month(row.removed_month).is_over_long_ago(Month::containing(now))
        {
            kv.delete(&key);
        }
    }
    Ok(())
}

pub(crate) fn subscribe(
    tx: &mut Tx<'_>,
    domain: &Domain,
    asked: &Subscription<'_>,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::policy(domain);
    let old: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let name = asked.plan.unwrap_or(&old.plan);
    let is_another = name != old.plan;
    let kept = if is_another { 0 } else { old.extra_steps };
    let extra_steps = asked.extra_steps.unwrap_or(kept);
    if extra_steps > EXTRA_STEPS_MAX {
        return refuse(Refusal::Malformed);
    }
    let asks_for_steps = asked.extra_steps.is_some_and(|steps| steps > 0);
    if name.is_empty() {
        if asks_for_steps {
            return refuse(Refusal::NoSteps);
        }
    } else {
        let row = plan::plan_row(tx.kv, name)?;
        match row.and_then(|row| Plan::from_row(name, &row)) {
            None => return refuse(Refusal::UnknownPlan),
            Some(plan) if plan.step_bytes == 0 && asks_for_steps => {
                return refuse(Refusal::NoSteps);
            }
            Some(_) => {}
        }
    }
    let followed = query::plan(tx.kv, name)?;
    let new = proto::PolicyRow {
        policy: if asked.follow {
            old.policy.map(|own| plan::follow(own, followed.as_ref()))
        } else {
            old.policy
        },
        plan: name.to_owned(),
        extra_steps,
        ..old
    };
    if new == old {
        return Ok(Reply::Done);
    }
    if old.cancelled_ms == 0 {
        usage::apply::set_plan(tx, domain, name, extra_steps)?;
    }
    if is_another {
        leave(tx.kv, &old.plan)?;
        join(tx.kv, name)?;
    }
    if query::policy(tx.kv, domain)?.inboxes == inbox::Reading::Forbidden {
        inbox::keys::end_after_ban(tx, domain)?;
    }
    grace::apply::put_policy(tx, domain, &new)?;
    issuer::apply::review(tx, [domain])?;
    tx.policy_changed(domain);
    Ok(Reply::Done)
}

/// Removes the domain from the plan. The empty name means no plan.
pub(crate) fn leave(kv: &mut dyn Kv, name: &str) -> Result<(), KvError> {
    count(kv, name, |domains| domains.checked_sub(1))
}

pub(crate) fn join(kv: &mut dyn Kv, name: &str) -> Result<(), KvError> {
    count(kv, name, |domains| domains.checked_add(1))
}

fn count(kv: &mut dyn Kv, name: &str, change: impl Fn(u64) -> Option<u64>) -> Result<(), KvError> {
    let key = tables::plan(name);
    if let Some(mut row) = row::get::<proto::PlanRow>(kv, &key)? {
        row.domains = change(row.domains)
            .ok_or_else(|| row::unreadable(&key, "more domains leave it than were on it"))?;
        row::put(kv, &key, &row);
    }
    Ok(())
}
