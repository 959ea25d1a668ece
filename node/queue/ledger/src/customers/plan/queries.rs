//! Plans, and what domains have used.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::plan_row;
use crate::query::domains;
use crate::{KvError, KvRead, Month, Plan, Usage, row, tables};

/// The domain's plan, and its steps of extra quota.
pub fn subscription(kv: &dyn KvRead, domain: &Domain) -> Result<Option<(String, u32)>, KvError> {
    let row: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    Ok(row
        .filter(|row| !row.plan.is_empty())
        .map(|row| (row.plan, row.extra_steps)))
}

pub fn plan(kv: &dyn KvRead, name: &str) -> Result<Option<Plan>, KvError> {
    Ok(plan_row(kv, name)?.and_then(|row| Plan::from_row(name, &row)))
}

/// The number of the cluster's hosts that the domain's plan wants in the zone. 0: the plan does not say.
pub fn mx_hosts(kv: &dyn KvRead, domain: &Domain) -> Result<u32, KvError> {
    let Some((name, _)) = subscription(kv, domain)? else {
        return Ok(0);
    };
    Ok(plan(kv, &name)?.map_or(0, |plan| plan.mx_hosts))
}

/// All plans that are not removed, by name. There are at most [`crate::PLANS_MAX`].
pub fn plans(kv: &dyn KvRead) -> Result<Vec<Plan>, KvError> {
    let mut plans = Vec::new();
    for (key, value) in kv.scan(tables::PLANS, &[], usize::MAX)? {
        plans.extend(Plan::from_row(
            tables::plan_of(&key)?,
            &row::decode(&key, &value)?,
        ));
    }
    Ok(plans)
}

/// The beginning of the usage count. `None`: it has not begun.
pub fn usage_since(kv: &dyn KvRead) -> Result<Option<Timestamp>, KvError> {
    crate::customers::usage::since(kv)
}

/// A line for each owner of the name in a month that has begun, unless there was no mail and there is nothing to pay.
pub fn usage(kv: &dyn KvRead, domain: &Domain, month: Month) -> Result<Vec<Usage>, KvError> {
    let (mut all, last) = crate::customers::usage::usage(kv, domain, month)?;
    all.extend(last);
    Ok(all)
}

/// That of the present owner. Customers see only this.
pub fn own_usage(kv: &dyn KvRead, domain: &Domain, month: Month) -> Result<Option<Usage>, KvError> {
    let Some(row) = row::get::<proto::DomainRow>(kv, &tables::domain(domain))? else {
        return Ok(None);
    };
    let first = Month::of(Timestamp(row.created_at_ms));
    let all = crate::customers::usage::usage(kv, domain, month)?
        .1
        .filter(|_| month >= first);
    Ok(match row.former_usage.filter(|_| month == first) {
        Some(former) => all.map(|all| all.without(&former)),
        None => all,
    })
}

/// The domains that may have usage in the month, by name, including removed ones.
pub fn used_domains(
    kv: &dyn KvRead,
    month: Month,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<Domain>, KvError> {
    let mut found = BTreeSet::new();
    for record in domains(kv, after, limit)? {
        found.insert(record.name);
    }
    let from = after.map_or_else(Vec::new, |domain| {
        tables::after(tables::usage(month, domain))
    });
    for (key, _) in kv.scan(&tables::usage_in(month), &from, limit)? {
        found.insert(tables::usage_of(&key)?.1);
    }
    Ok(found.into_iter().take(limit).collect())
}
