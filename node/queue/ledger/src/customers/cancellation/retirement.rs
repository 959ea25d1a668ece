//! A domain is *retired* when its cancellation has ended, and it still has undelivered finished mail.
//!
//! It has no record. So it is gone for senders, bills, accounts and orders, like a removed domain, and none of them needs
//! a rule for it. But its finished mail stays for the usual time, and its rows are set aside, so that an operator can
//! bring it back. A new record for the name purges both.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::apply::{Logged, SWEEP_FINISHED_MAX, refuse};
use crate::customers::usage::{Month, USAGE_MONTHS};
use crate::customers::{account, plan, suspension, usage};
use crate::mail::probation::health;
use crate::mail::queue::counts;
use crate::mail::{domain, finished};
use crate::query::DomainRecord;
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, query, row, tables};

/// The domain must be cancelled, and have no open mail.
pub(crate) fn begin(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    record: &DomainRecord,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    let name = &record.name;
    let (plan, _) = query::subscription(kv, name)?.unwrap_or_default();
    let retired = proto::RetiredRow {
        since_ms: when.at.0,
        seq: seq.0,
        accounts: account::apply::with_domain(kv, name)?,
        plan,
        keep_finished_ms: query::policy(kv, name)?.keep_finished.as_millis() as u64,
        kept_until_ms: 0,
    };
    row::put(kv, &tables::retired(name), &retired);
    // The removal closes the owner's line in the bills. A domain that comes back goes on with the line as it is now.
    usage::apply::charge(kv, when, name, "", 0)?;
    let months = (0..USAGE_MONTHS).map(|back| tables::usage(Month::of(when.at).back(back), name));
    let settings = tables::SETTINGS
        .iter()
        .filter(|table| !tables::NOT_REVIVED.contains(table));
    let settings = settings.map(|table| tables::of_domain(table, name));
    for prefix in settings.chain(months).chain([tables::cancelled(name)]) {
        for (key, value) in kv.scan(&prefix, &[], usize::MAX)? {
            kv.put(&tables::set_aside(name, &key), &value);
        }
    }
    domain::apply::forget(kv, when, record, effects)
}

pub(crate) fn revive(
    kv: &mut dyn Kv,
    when: Logged,
    name: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let Some(retired) = query::retired(kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    if query::is_erasing(kv, name)? {
        return refuse(Refusal::Erasing);
    }
    if query::order(kv, name)?.is_some() {
        return refuse(Refusal::NotProven);
    }
    if !retired.plan.is_empty() && query::plan(kv, &retired.plan)?.is_none() {
        return refuse(Refusal::UnknownPlan);
    }
    // Other customers have sent that mail to the name while it was an external domain.
    let of_others = query::finished(kv, name, Some(retired.seq), usize::MAX)?;
    finished::apply::purge(kv, when, name, &of_others, effects)?;
    let prefix = tables::set_aside(name, &[]);
    for (key, value) in kv.scan(&prefix, &[], usize::MAX)? {
        kv.put(&key[prefix.len()..], &value);
    }
    forget(kv, name)?;
    kv.delete(&tables::former_owner(name));
    counts::leave_parent(kv, when, name)?;
    plan::apply::join(kv, &retired.plan)?;
    account::apply::give_back(kv, &retired)?;
    health::restart(kv, when, name)?;
    effects.push(Effect::DomainChanged {
        domain: name.clone(),
    });
    suspension::set(kv, when, name, false, effects)
}

pub(crate) fn end(
    kv: &mut dyn Kv,
    when: Logged,
    name: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !query::is_retirement_over(kv, name, when.at)? {
        return refuse(Refusal::Stale);
    }
    purge_part(kv, when, name, effects)
}

/// Deletes the oldest finished mail. The domain goes with the last of it.
pub(crate) fn purge_part(
    kv: &mut dyn Kv,
    when: Logged,
    name: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let Some(retired) = query::retired(kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    let mut oldest = query::finished(kv, name, None, SWEEP_FINISHED_MAX)?;
    oldest.retain(|mail| retired.owns(mail.seq));
    finished::apply::purge(kv, when, name, &oldest, effects)?;
    let more = oldest.len() == SWEEP_FINISHED_MAX;
    if !more {
        forget(kv, name)?;
    }
    Ok(Reply::Swept { more })
}

/// The name is no longer retired. The caller sees to its finished mail.
pub(crate) fn forget(kv: &mut dyn Kv, name: &Domain) -> Result<(), KvError> {
    if row::exists(kv, &tables::retired(name))? {
        kv.delete(&tables::retired(name));
        for (key, _) in kv.scan(&tables::set_aside(name, &[]), &[], usize::MAX)? {
            kv.delete(&key);
        }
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
