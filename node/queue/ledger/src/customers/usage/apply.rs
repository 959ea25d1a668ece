//! Updates the usage together with the mail.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Month, USAGE_MONTHS, UpToNow, begin_stay, is_worth_a_row, since, sum, up_to_now};
use crate::apply::Logged;
use crate::mail::fate;
use crate::query::DomainRecord;
use crate::{Fate, FateCounts, Kv, KvError, level, query, row, tables};

/// Rows of usage that one Sweep deletes, so that it does not delay the commands after it.
pub const SWEEP_USAGE_MAX: usize = 1_000;

/// Former owners of a name in one month.
const FORMERS_MAX: usize = 31;

/// What a message counts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Movement {
    Accepted,
    Delivered,
    Returned,
    Discarded,
    /// By an account of the domain, to any recipients.
    Sent,
}

impl Movement {
    /// For a message whose last recipients in a domain have got these fates.
    pub(crate) fn of(fates: &[Fate]) -> Option<Self> {
        let movements = fates.iter().map(|fate| match fate {
            Fate::Delivered => Self::Delivered,
            Fate::Bounced { .. } => Self::Returned,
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
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    (before, after): (u64, u64),
    messages: &[(Movement, u64)],
) -> Result<(), KvError> {
    let Some(mut counted) = up_to_now(kv, domain, before, when.at)? else {
        return Ok(());
    };
    // Mail to an external domain is not billed. The customer pays for mail to the customer's own domains.
    if !row::exists(kv, &tables::domain(domain))? {
        return Ok(());
    }
    let row = &mut counted.current;
    for (movement, len) in messages {
        let (count, bytes) = match movement {
            Movement::Accepted => (&mut row.accepted_messages, &mut row.accepted_bytes),
            Movement::Delivered => (&mut row.delivered_messages, &mut row.delivered_bytes),
            Movement::Returned => (&mut row.returned_messages, &mut row.returned_bytes),
            Movement::Discarded => (&mut row.discarded_messages, &mut row.discarded_bytes),
            Movement::Sent => (&mut row.sent_messages, &mut row.sent_bytes),
        };
        *count = count.saturating_add(1);
        *bytes = bytes.saturating_add(*len);
    }
    row.peak_bytes = row.peak_bytes.max(after);
    put(kv, domain, &counted);
    Ok(())
}

/// Counts recipients that got a fate.
pub(crate) fn count_fates(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    fates: FateCounts,
) -> Result<(), KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return Ok(());
    }
    let stored = query::charged(kv, domain)?.bytes;
    if let Some(mut counted) = up_to_now(kv, domain, stored, when.at)? {
        let row = &mut counted.current;
        row.fates = Some(fate::sum(row.fates.unwrap_or_default(), fates));
        put(kv, domain, &counted);
    }
    Ok(())
}

/// Changes the plan or the number of steps for billing. A plan that a domain leaves still counts for the current
/// month.
pub(crate) fn charge(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    plan: &str,
    extra_steps: u32,
) -> Result<(), KvError> {
    let stored = query::charged(kv, domain)?.bytes;
    let Some(mut counted) = up_to_now(kv, domain, stored, when.at)? else {
        return Ok(());
    };
    if query::level(kv)? >= level::CUSTOMER_LIFE {
        begin_stay(&mut counted.current, when.at, plan, extra_steps);
    }
    if !plan.is_empty() {
        plan.clone_into(&mut counted.current.plan);
        counted.current.extra_steps = extra_steps;
    }
    put(kv, domain, &counted);
    Ok(())
}

/// The domain is about to be removed. Its last months are billed afterwards, and the name's next owner begins at zero.
pub(crate) fn close(kv: &mut dyn Kv, when: Logged, record: &DomainRecord) -> Result<(), KvError> {
    let domain = &record.name;
    if query::level(kv)? < level::CUSTOMER_LIFE {
        return match query::subscription(kv, domain)? {
            Some((plan, extra_steps)) => charge(kv, when, domain, &plan, extra_steps),
            None => Ok(()),
        };
    }
    charge(kv, when, domain, "", 0)?;
    let this = Month::of(when.at);
    for month in (0..USAGE_MONTHS)
        .map(|back| this.back(back))
        .take_while(|it| *it >= Month::of(record.created_at))
    {
        let key = tables::usage(month, domain);
        let Some(mut own) = row::get::<proto::UsageRow>(kv, &key)? else {
            continue;
        };
        let (mut formers, until_ms) = (std::mem::take(&mut own.formers), own.until_ms);
        if is_worth_a_row(&own) {
            own.reference.clone_from(&record.reference);
            // A name that changes hands so often is not invoiced by the order.
            let last = if formers.len() >= FORMERS_MAX {
                formers.pop()
            } else {
                None
            };
            formers.push(last.into_iter().fold(own, sum));
        }
        row::put(
            kv,
            &key,
            &proto::UsageRow {
                formers,
                until_ms,
                ..proto::UsageRow::default()
            },
        );
    }
    Ok(())
}

/// What a name that has no record has used in this month, if its owner has left below level 7.
pub(crate) fn of_former_owner(
    kv: &dyn Kv,
    when: Logged,
    domain: &Domain,
) -> Result<Option<proto::UsageRow>, KvError> {
    let level = query::level(kv)?;
    if level < level::PROVIDERS {
        return Ok(None);
    }
    let row: Option<proto::UsageRow> = row::get(kv, &tables::usage(Month::of(when.at), domain))?;
    let own = row.map(|it| proto::UsageRow {
        formers: Vec::new(),
        ..it
    });
    Ok(own.filter(|it| level < level::CUSTOMER_LIFE || is_worth_a_row(it)))
}

/// Adds up the usage of two names, month by month.
pub(crate) fn merge(
    kv: &mut dyn Kv,
    when: Logged,
    from: &Domain,
    into: &Domain,
) -> Result<(), KvError> {
    for back in 0..USAGE_MONTHS {
        let month = Month::of(when.at).back(back);
        let old = tables::usage(month, from);
        let Some(moved) = row::get::<proto::UsageRow>(kv, &old)? else {
            continue;
        };
        kv.delete(&old);
        let new = tables::usage(month, into);
        let sum = match row::get::<proto::UsageRow>(kv, &new)? {
            Some(there) => sum(there, moved),
            None => moved,
        };
        row::put(kv, &new, &sum);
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
    let rows = kv.scan(tables::USAGE, &first, SWEEP_USAGE_MAX)?;
    let mut gone = 0;
    for (key, _) in rows {
        let (month, _) = tables::usage_of(&key)?;
        if !month.is_over_long_ago(Month::of(now)) {
            break;
        }
        kv.delete(&key);
        gone += 1;
    }
    Ok(gone == SWEEP_USAGE_MAX)
}
