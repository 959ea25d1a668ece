//! A domain is *retired* when its cancellation has ended, and it still has undelivered finished mail.
//!
//! A retired domain has no record. So it is gone for senders, bills, accounts and orders, like a removed domain, and
//! none of them needs a rule for it. But its finished mail stays for the usual time, and its settings are archived, so
//! that an operator can bring it back. A new record for the name purges both.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::{account, plan, suspension, usage};
use crate::mail::probation::health;
use crate::mail::queue::counts;
use crate::mail::{domain, finished};
use crate::query::DomainRecord;
use crate::{
    DISPOSE_MAX, Kv, KvError, Month, Refusal, Reply, Tx, USAGE_MONTHS, query, refuse, row, tables,
};

/// The domain must be cancelled, and have no open mail.
pub(crate) fn begin(tx: &mut Tx<'_>, record: &DomainRecord) -> Result<(), KvError> {
    let name = &record.name;
    let (plan, _) = query::subscription(tx.kv, name)?.unwrap_or_default();
    let retired = proto::RetiredRow {
        since_ms: tx.now.0,
        seq: tx.seq.0,
        accounts: account::apply::with_domain(tx.kv, name)?,
        plan,
        keep_finished_ms: query::policy(tx.kv, name)?.keep_finished.as_millis() as u64,
        kept_until_ms: 0,
    };
    row::put(tx.kv, &tables::retired(name), &retired);
    // The removal closes the owner's usage rows. They are saved first, so that a revived domain continues them.
    usage::apply::set_plan(tx, name, "", 0)?;
    let months =
        (0..USAGE_MONTHS).map(|back| tables::usage(Month::containing(tx.now).back(back), name));
    let settings = tables::SETTINGS
        .iter()
        .filter(|table| !tables::NOT_REVIVED.contains(table));
    let settings = settings.map(|table| tables::of_domain(table, name));
    for prefix in settings.chain(months).chain([tables::cancelled(name)]) {
        for (key, value) in tx.kv.scan(&prefix, &[], usize::MAX)? {
            tx.kv.put(&tables::set_aside(name, &key), &value);
        }
    }
    domain::apply::forget(tx, record)
}

pub(crate) fn revive(tx: &mut Tx<'_>, name: &Domain) -> Result<Reply, KvError> {
    let Some(retired) = query::retired(tx.kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    if query::is_erasing(tx.kv, name)? {
        return refuse(Refusal::Erasing);
    }
    if query::order(tx.kv, name)?.is_some() {
        return refuse(Refusal::NotProven);
    }
    if !retired.plan.is_empty() && query::plan(tx.kv, &retired.plan)?.is_none() {
        return refuse(Refusal::UnknownPlan);
    }
    // Other customers have sent that mail to the name while it was an external domain.
    let of_others = query::finished(tx.kv, name, Some(retired.seq), usize::MAX)?;
    finished::apply::purge(tx, name, &of_others)?;
    let prefix = tables::set_aside(name, &[]);
    for (key, value) in tx.kv.scan(&prefix, &[], usize::MAX)? {
        tx.kv.put(&key[prefix.len()..], &value);
    }
    forget(tx.kv, name)?;
    tx.kv.delete(&tables::former_owner(name));
    counts::leave_parent(tx, name)?;
    usage::apply::open(tx, name)?;
    plan::apply::join(tx.kv, &retired.plan)?;
    account::apply::restore_domain(tx.kv, &retired)?;
    health::restart(tx, name)?;
    tx.domain_changed(name);
    suspension::set(tx, name, false)
}

pub(crate) fn end(tx: &mut Tx<'_>, name: &Domain) -> Result<Reply, KvError> {
    if !query::is_retirement_over(tx.kv, name, tx.now)? {
        return refuse(Refusal::Stale);
    }
    purge_part(tx, name)
}

/// Deletes the oldest finished mail. The step that deletes the last of it also deletes the domain.
pub(crate) fn purge_part(tx: &mut Tx<'_>, name: &Domain) -> Result<Reply, KvError> {
    let Some(retired) = query::retired(tx.kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    let mut oldest = query::finished_batch(tx.kv, name, None, DISPOSE_MAX)?;
    oldest.retain(|mail| retired.owns(mail.seq));
    finished::apply::purge(tx, name, &oldest)?;
    let next = query::finished(tx.kv, name, oldest.last().map(|mail| mail.seq), 1)?;
    let more = next.iter().any(|mail| retired.owns(mail.seq));
    if !more {
        forget(tx.kv, name)?;
    }
    Ok(Reply::Swept { more })
}

/// The name is no longer retired. The caller handles its finished mail.
pub(crate) fn forget(kv: &mut dyn Kv, name: &Domain) -> Result<(), KvError> {
    if row::exists(kv, &tables::retired(name))? {
        kv.delete(&tables::retired(name));
        row::delete_all(kv, &tables::set_aside(name, &[]))?;
    }
    Ok(())
}

/// No retired domain ends by itself before this time.
pub(crate) fn keep_all_until(kv: &mut dyn Kv, until: Timestamp) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::RETIRED, &[], usize::MAX)? {
        let mut retired: proto::RetiredRow = row::decode(&key, &value)?;
        retired.kept_until_ms = until.0;
        row::put(kv, &key, &retired);
    }
    Ok(())
}
