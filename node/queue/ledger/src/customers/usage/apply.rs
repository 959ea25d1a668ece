//! Updates the usage together with the mail.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{UpToNow, bill, has_usage, since, sum, up_to_now};
use crate::customers::plan::prices::Prices;
use crate::mail::fate;
use crate::query::DomainRecord;
use crate::{Fate, FateCounts, Kv, KvError, Month, Tx, USAGE_MONTHS, query, row, tables};

/// Rows of usage that one Sweep deletes, so that it does not delay the commands after it.
pub const SWEEP_USAGE_MAX: usize = 1_000;

/// Former owners of a name in one month.
const FORMERS_MAX: usize = 31;

/// The counter of the usage that a message adds to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Movement {
    Accepted,
    Delivered,
    Bounced,
    Discarded,
    /// By an account of the domain, to any recipients.
    Sent,
}

impl Movement {
    /// For a message whose last recipients in a domain have got these fates.
    pub(crate) fn from_fates(fates: &[Fate]) -> Option<Self> {
        let movements = fates.iter().map(|fate| match fate {
            Fate::Delivered => Self::Delivered,
            Fate::Bounced { .. } => Self::Bounced,
            Fate::Dropped { .. } | Fate::Discarded { .. } => Self::Discarded,
        });
        movements.min()
    }
}

/// Starts to count usage, unless it is counted already.
pub(crate) fn begin(kv: &mut dyn Kv, at: Timestamp) -> Result<(), KvError> {
    if since(kv)?.is_none() {
        let since = proto::UsageSinceRow { at_ms: at.0 };
        row::put(kv, tables::USAGE, &since);
    }
    Ok(())
}

/// Counts messages that were added to or removed from a domain, each with its length. `before` and `after` are the
/// stored bytes.
pub(crate) fn count(
    tx: &mut Tx<'_>,
    domain: &Domain,
    (before, after): (u64, u64),
    messages: &[(Movement, u64)],
) -> Result<(), KvError> {
    let Some(mut counted) = up_to_now(tx.kv, domain, before, tx.now)? else {
        return Ok(());
    };
    // Mail to an external domain is not billed. The customer pays for mail to the customer's own domains.
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return Ok(());
    }
    let row = &mut counted.current;
    for (movement, len) in messages {
        let (count, bytes) = match movement {
            Movement::Accepted => (&mut row.accepted_messages, &mut row.accepted_bytes),
            Movement::Delivered => (&mut row.delivered_messages, &mut row.delivered_bytes),
            Movement::Bounced => (&mut row.bounced_messages, &mut row.bounced_bytes),
            Movement::Discarded => (&mut row.discarded_messages, &mut row.discarded_bytes),
            Movement::Sent => (&mut row.sent_messages, &mut row.sent_bytes),
        };
        *count = count.saturating_add(1);
        *bytes = bytes.saturating_add(*len);
    }
    row.peak_bytes = row.peak_bytes.max(after);
    put(tx.kv, domain, &counted);
    Ok(())
}

/// Counts recipients that got a fate.
pub(crate) fn count_fates(
    tx: &mut Tx<'_>,
    domain: &Domain,
    fates: FateCounts,
) -> Result<(), KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return Ok(());
    }
    let stored = query::charged(tx.kv, domain)?.bytes;
    if let Some(mut counted) = up_to_now(tx.kv, domain, stored, tx.now)? {
        let row = &mut counted.current;
        row.fates = Some(fate::sum(row.fates.unwrap_or_default(), fates));
        put(tx.kv, domain, &counted);
    }
    Ok(())
}

/// Changes the plan or the number of steps for billing. A plan that a domain leaves still counts for the current
/// month.
pub(crate) fn set_plan(
    tx: &mut Tx<'_>,
    domain: &Domain,
    plan: &str,
    extra_steps: u32,
) -> Result<(), KvError> {
    let stored = query::charged(tx.kv, domain)?.bytes;
    let Some(mut counted) = up_to_now(tx.kv, domain, stored, tx.now)? else {
        return Ok(());
    };
    let row = &mut counted.current;
    if plan.is_empty() {
        let price = Prices::read(tx.kv, &row.plan, counted.month)?.map(|it| it.last);
        bill::end_period(row, tx.now, price);
    } else {
        bill::begin_period(row, tx.now, plan, extra_steps);
        plan.clone_into(&mut row.plan);
        row.extra_steps = extra_steps;
    }
    put(tx.kv, domain, &counted);
    Ok(())
}

/// The name has just got a record. Mail that already waits for it counts from now on, and not for earlier months.
pub(crate) fn open(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let stored = query::charged(tx.kv, domain)?.bytes;
    if stored > 0 {
        count(tx, domain, (0, stored), &[])?;
    }
    Ok(())
}

/// Stores the usage up to now. Months without a row would otherwise be computed from later settings.
pub(crate) fn catch_up(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let stored = query::charged(tx.kv, domain)?.bytes;
    count(tx, domain, (stored, stored), &[])
}

/// The domain is about to get another reference. The months that have ended keep theirs.
pub(crate) fn keep_reference(
    tx: &mut Tx<'_>,
    domain: &Domain,
    record: &proto::DomainRow,
) -> Result<(), KvError> {
    catch_up(tx, domain)?;
    for month in months_since(Timestamp(record.created_at_ms), tx.now).skip(1) {
        let key = tables::usage(month, domain);
        let mut own: proto::UsageRow = row::get(tx.kv, &key)?.unwrap_or_default();
        let formers = std::mem::take(&mut own.formers);
        if has_usage(&own) && own.final_reference.is_none() {
            own.final_reference = Some(record.reference.clone());
            row::put(tx.kv, &key, &proto::UsageRow { formers, ..own });
        }
    }
    Ok(())
}

/// The months since `first` whose usage is kept, the current one first.
fn months_since(first: Timestamp, now: Timestamp) -> impl Iterator<Item = Month> {
    (0..USAGE_MONTHS)
        .map(move |back| Month::containing(now).back(back))
        .take_while(move |month| *month >= Month::containing(first))
}

/// The domain is about to be removed. Its last months are billed afterwards, and the name's next owner begins at zero.
pub(crate) fn close(tx: &mut Tx<'_>, record: &DomainRecord) -> Result<(), KvError> {
    let domain = &record.name;
    set_plan(tx, domain, "", 0)?;
    for month in months_since(record.created_at, tx.now) {
        let key = tables::usage(month, domain);
        let Some(mut own) = row::get::<proto::UsageRow>(tx.kv, &key)? else {
            continue;
        };
        let mut formers = std::mem::take(&mut own.formers);
        let until_ms = own.until_ms;
        if has_usage(&own) {
            own.reference.clone_from(&record.reference);
            // This limits the row's size: further owners in one month are added to the last line.
            let last = if formers.len() >= FORMERS_MAX {
                formers.pop()
            } else {
                None
            };
            formers.push(last.into_iter().fold(own, sum));
        }
        let new_row = proto::UsageRow {
            formers,
            until_ms,
            ..proto::UsageRow::default()
        };
        row::put(tx.kv, &key, &new_row);
    }
    Ok(())
}

/// Adds up the usage of two names, month by month. In a month that has ended, two bills stay two lines.
pub(crate) fn merge(tx: &mut Tx<'_>, from: &Domain, into: &Domain) -> Result<(), KvError> {
    for back in 0..USAGE_MONTHS {
        let month = Month::containing(tx.now).back(back);
        let old = tables::usage(month, from);
        let Some(mut moved) = row::get::<proto::UsageRow>(tx.kv, &old)? else {
            continue;
        };
        tx.kv.delete(&old);
        let new = tables::usage(month, into);
        let sum = match row::get::<proto::UsageRow>(tx.kv, &new)? {
            Some(mut there) if back > 0 && !there.plan.is_empty() && !moved.plan.is_empty() => {
                there.formers.append(&mut moved.formers);
                there.formers.push(moved);
                there
            }
            Some(there) => sum(there, moved),
            None => moved,
        };
        row::put(tx.kv, &new, &sum);
    }
    Ok(())
}

fn put(kv: &mut dyn Kv, domain: &Domain, counted: &UpToNow) {
    for (month, row) in &counted.closed {
        row::put(kv, &tables::usage(*month, domain), row);
    }
    row::put(kv, &tables::usage(counted.month, domain), &counted.current);
}

/// Deletes old months, which come first. Returns whether there may be more.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<bool, KvError> {
    let first = tables::usage_in(Month(0));
    let is_old = |key: &[u8]| {
        Ok(tables::usage_of(key)?
            .0
            .is_over_long_ago(Month::containing(now)))
    };
    row::delete_while(kv, tables::USAGE, &first, SWEEP_USAGE_MAX, is_old)
}
