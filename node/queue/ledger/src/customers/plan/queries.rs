//! Plans, and the domains' subscriptions.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::plan_row;
use crate::{KvError, KvRead, Plan, row, tables};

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
            tables::name_of(&key)?,
            &row::decode(&key, &value)?,
        ));
    }
    Ok(plans)
}
