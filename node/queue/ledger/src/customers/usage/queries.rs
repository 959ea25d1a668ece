//! What domains have used, month by month.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::usage;
use crate::query::domains;
use crate::{KvError, KvRead, Month, Usage, migration, row, tables};

/// A line for each owner of the name in a month that has begun, unless there was no mail and there is nothing to pay.
pub fn usage(kv: &dyn KvRead, domain: &Domain, month: Month) -> Result<Vec<Usage>, KvError> {
    let (mut all, last) = usage::usage(kv, domain, month)?;
    all.extend(last);
    Ok(all)
}

/// The usage of the domain's present owner. Customers see only this.
pub fn own_usage(kv: &dyn KvRead, domain: &Domain, month: Month) -> Result<Option<Usage>, KvError> {
    let Some(row) = row::get::<proto::DomainRow>(kv, &tables::domain(domain))? else {
        return Ok(None);
    };
    let first = Month::containing(Timestamp(row.created_at_ms));
    let own = usage::usage(kv, domain, month)?
        .1
        .filter(|_| month >= first);
    Ok(own.map(|own| migration::customers::usage::without_former_owner(own, &row, month)))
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
