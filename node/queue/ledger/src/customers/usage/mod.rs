//! Usage: a domain's mail and its price, month by month.
//!
//! A month is a calendar month in UTC, by logged time. Every command that changes the stored mail of a domain first
//! updates its usage to the current time. It adds the stored mail to the month's byte-days, and adds months without
//! a change. So nothing has to run at midnight, and a month without any event gives a correct answer too.

pub(crate) mod apply;
mod bill;
pub(crate) mod queries;

use std::fmt;
use std::str::FromStr;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger::{UsageRow, UsageSinceRow};
use jiff::civil::Date;

use crate::customers::allowance::DAY_MS;
use crate::mail::fate;
use crate::{FateCounts, KvError, KvRead, query, row, tables};
pub use bill::{Bill, PlanDays};

/// Months whose usage is kept, including the current one. So the invoices of two years can be made again.
pub const USAGE_MONTHS: u64 = 24;

/// A calendar month in UTC: the year times 12, and 0 for January.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(pub u64);

impl Month {
    pub fn containing(at: Timestamp) -> Self {
        let civil = at.civil();
        Self(civil.year() as u64 * 12 + civil.month() as u64 - 1)
    }

    /// The first millisecond of the month. The result saturates at the first and the last possible time.
    pub fn start(self) -> Timestamp {
        self.first_date()
            .map_or(Timestamp(u64::MAX), Timestamp::from_date)
    }

    /// `None` after the year 9999.
    fn first_date(self) -> Option<Date> {
        let year = i16::try_from(self.0 / 12).ok()?;
        Date::new(year, (self.0 % 12) as i8 + 1, 1).ok()
    }

    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub fn days(self) -> u32 {
        self.first_date()
            .map_or(0, |date| date.days_in_month() as u32)
    }

    /// Days from the month's beginning.
    pub(crate) fn day_of(self, at: Timestamp) -> u32 {
        let at = at.min(Timestamp::CALENDAR_END);
        u32::try_from(at.0.saturating_sub(self.start().0) / DAY_MS).unwrap_or(u32::MAX)
    }

    #[must_use]
    pub fn back(self, months: u64) -> Self {
        Self(self.0.saturating_sub(months))
    }

    /// Whether the month's usage is no longer kept.
    pub fn is_over_long_ago(self, now: Self) -> bool {
        self.0.saturating_add(USAGE_MONTHS) <= now.0
    }
}

/// `2026-11`
impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0 / 12, self.0 % 12 + 1)
    }
}

/// Reads the format `2026-11`.
impl FromStr for Month {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = "not a month such as 2026-11";
        let number = |digits: &str, len: usize| {
            let plain = digits.len() == len && digits.bytes().all(|byte| byte.is_ascii_digit());
            digits.parse::<u64>().ok().filter(|_| plain)
        };
        let (year, month) = text.split_once('-').ok_or(wrong)?;
        match (number(year, 4), number(month, 2)) {
            (Some(year), Some(month @ 1..=12)) => Ok(Self(year * 12 + month - 1)),
            _ => Err(wrong),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub messages: u64,
    pub bytes: u64,
}

/// One owner of a domain in one month. A message counts in each domain that it has recipients in: as accepted when it
/// arrives or is redelivered, and with its result when its last recipient there is completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    pub domain: Domain,
    /// The billing reference of the order. Empty: an operator has added the domain.
    pub reference: String,
    pub accepted: Amount,
    pub delivered: Amount,
    /// Bounced.
    pub bounced: Amount,
    /// Dropped or discarded.
    pub discarded: Amount,
    /// By the domain's accounts and inboxes.
    pub sent: Amount,
    /// The recipients that got a fate in the month.
    pub fates: FateCounts,
    /// The largest amount of stored mail at one time.
    pub peak_bytes: u64,
    /// The stored bytes, multiplied by days.
    pub byte_days: u64,
    /// `None`: the domain had no plan.
    pub bill: Option<Bill>,
    /// The periods on each plan and price, in order, up to today.
    pub days: Vec<PlanDays>,
}

/// The beginning of the count. `None` before Bootstrap.
pub fn since(kv: &dyn KvRead) -> Result<Option<Timestamp>, KvError> {
    let since: Option<UsageSinceRow> = row::get(kv, tables::USAGE)?;
    Ok(since.map(|since| Timestamp(since.at_ms)))
}

/// A domain's usage up to now.
pub(crate) struct UpToNow {
    /// Months that have ended and were not closed yet, and the months without a change after them.
    pub(crate) closed: Vec<(Month, UsageRow)>,
    pub(crate) month: Month,
    /// The current month.
    pub(crate) current: UsageRow,
}

/// Computes the usage up to `now`, and writes nothing. `None` before Bootstrap. Reads at most [`USAGE_MONTHS`]
/// rows, and only one if there was an event this month.
pub(crate) fn up_to_now(
    kv: &dyn KvRead,
    domain: &Domain,
    stored_bytes: u64,
    now: Timestamp,
) -> Result<Option<UpToNow>, KvError> {
    let Some(since) = since(kv)? else {
        return Ok(None);
    };
    let this = Month::containing(now);
    let mut latest = latest(kv, domain, this)?;
    if let Some((month, mut current)) = latest.take_if(|(month, _)| *month == this) {
        add_storage(&mut current, stored_bytes, now);
        let closed = Vec::new();
        return Ok(Some(UpToNow {
            closed,
            month,
            current,
        }));
    }
    let is_billed = !row::exists(kv, &tables::cancelled(domain))?;
    let (plan, extra_steps) = query::subscription(kv, domain)?
        .filter(|_| is_billed)
        .unwrap_or_default();
    let begun = |at: Timestamp| UsageRow {
        until_ms: at.0,
        plan: plan.clone(),
        extra_steps,
        ..UsageRow::default()
    };
    let (mut month, mut current) = latest.unwrap_or_else(|| {
        let first = Month::containing(since).max(this.back(USAGE_MONTHS - 1));
        (first, begun(since.max(first.start())))
    });
    let mut closed = Vec::new();
    while month < this {
        let end = month.next().start();
        add_storage(&mut current, stored_bytes, end);
        let over = std::mem::replace(&mut current, begun(end));
        if has_usage(&over) {
            closed.push((month, over));
        }
        month = month.next();
    }
    add_storage(&mut current, stored_bytes, now);
    Ok(Some(UpToNow {
        closed,
        month,
        current,
    }))
}

/// The domain's latest row up to `this` month.
fn latest(
    kv: &dyn KvRead,
    domain: &Domain,
    this: Month,
) -> Result<Option<(Month, UsageRow)>, KvError> {
    for back in 0..USAGE_MONTHS {
        let month = this.back(back);
        if let Some(row) = row::get(kv, &tables::usage(month, domain))? {
            return Ok(Some((month, row)));
        }
    }
    Ok(None)
}

/// Adds the stored bytes from the end of the row until `until`.
fn add_storage(row: &mut UsageRow, bytes: u64, until: Timestamp) {
    let ms = until.0.saturating_sub(row.until_ms);
    let stored = u128::from(bytes) * u128::from(ms) + u128::from(row.byte_ms);
    let days = stored / u128::from(DAY_MS);
    let rest = stored % u128::from(DAY_MS);
    row.byte_days = u64::try_from(days).map_or(u64::MAX, |days| row.byte_days.saturating_add(days));
    row.byte_ms = u64::try_from(rest).unwrap_or(0);
    row.until_ms = row.until_ms.max(until.0);
    row.peak_bytes = row.peak_bytes.max(bytes);
}

/// The sum of two domains' months. The peak is the larger of the two.
pub(crate) fn sum(a: UsageRow, b: UsageRow) -> UsageRow {
    let (plan, extra_steps) = if a.plan.is_empty() {
        (b.plan, b.extra_steps)
    } else {
        (a.plan, a.extra_steps)
    };
    let byte_ms = a.byte_ms.saturating_add(b.byte_ms);
    UsageRow {
        accepted_messages: a.accepted_messages.saturating_add(b.accepted_messages),
        accepted_bytes: a.accepted_bytes.saturating_add(b.accepted_bytes),
        delivered_messages: a.delivered_messages.saturating_add(b.delivered_messages),
        delivered_bytes: a.delivered_bytes.saturating_add(b.delivered_bytes),
        bounced_messages: a.bounced_messages.saturating_add(b.bounced_messages),
        bounced_bytes: a.bounced_bytes.saturating_add(b.bounced_bytes),
        discarded_messages: a.discarded_messages.saturating_add(b.discarded_messages),
        discarded_bytes: a.discarded_bytes.saturating_add(b.discarded_bytes),
        sent_messages: a.sent_messages.saturating_add(b.sent_messages),
        sent_bytes: a.sent_bytes.saturating_add(b.sent_bytes),
        peak_bytes: a.peak_bytes.max(b.peak_bytes),
        byte_days: (a.byte_days.saturating_add(b.byte_days)).saturating_add(byte_ms / DAY_MS),
        byte_ms: byte_ms % DAY_MS,
        until_ms: a.until_ms.max(b.until_ms),
        fates: [a.fates, b.fates].into_iter().flatten().reduce(fate::sum),
        plan,
        extra_steps,
        stays: if a.stays.is_empty() { b.stays } else { a.stays },
        reference: a.reference,
        final_reference: a.final_reference,
        formers: [a.formers, b.formers].concat(),
    }
}

/// Whether there was any mail, or there is something to pay.
pub(crate) fn has_usage(row: &UsageRow) -> bool {
    let empty = UsageRow {
        until_ms: row.until_ms,
        ..UsageRow::default()
    };
    *row != empty
}

/// The usage of a name in a month that has begun: of the owners who have left it, and of its present or last one.
pub(crate) fn usage(
    kv: &dyn KvRead,
    domain: &Domain,
    month: Month,
) -> Result<(Vec<Usage>, Option<Usage>), KvError> {
    let record = query::domain(kv, domain)?;
    // Mail that waits for a name without a record is another customer's.
    let stored = if record.is_some() {
        query::charged(kv, domain)?.bytes
    } else {
        0
    };
    // Without a row, only stored mail or a plan gives usage. So an idle domain needs no search of all kept months.
    let is_idle = stored == 0 && query::subscription(kv, domain)?.is_none();
    if is_idle && !row::exists(kv, &tables::usage(month, domain))? {
        return Ok((Vec::new(), None));
    }
    let now = query::now(kv)?;
    let Some(counted) = up_to_now(kv, domain, stored, now)? else {
        return Ok((Vec::new(), None));
    };
    let computed = counted.closed.into_iter().find(|(of, _)| *of == month);
    let mut row = match computed {
        _ if month == counted.month => counted.current,
        Some((_, row)) => row,
        None => row::get(kv, &tables::usage(month, domain))?.unwrap_or_default(),
    };
    let of = |row| usage_of(kv, domain, month, now, row);
    let formers = std::mem::take(&mut row.formers)
        .into_iter()
        .map(of)
        .collect::<Result<_, _>>()?;
    if !has_usage(&row) {
        return Ok((formers, None));
    }
    let record = record.filter(|it| Month::containing(it.created_at) <= month);
    row.reference = record.map(|it| it.reference).unwrap_or_default();
    Ok((formers, Some(of(row)?)))
}

fn usage_of(
    kv: &dyn KvRead,
    domain: &Domain,
    month: Month,
    now: Timestamp,
    row: UsageRow,
) -> Result<Usage, KvError> {
    let amount = |messages, bytes| Amount { messages, bytes };
    Ok(Usage {
        domain: domain.clone(),
        accepted: amount(row.accepted_messages, row.accepted_bytes),
        delivered: amount(row.delivered_messages, row.delivered_bytes),
        bounced: amount(row.bounced_messages, row.bounced_bytes),
        discarded: amount(row.discarded_messages, row.discarded_bytes),
        sent: amount(row.sent_messages, row.sent_bytes),
        fates: row.fates.unwrap_or_default(),
        peak_bytes: row.peak_bytes,
        byte_days: row.byte_days,
        bill: bill::of_month(kv, month, &row)?,
        days: bill::by_day(kv, month, now, &row)?,
        reference: row.final_reference.unwrap_or(row.reference),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_are_those_of_the_calendar() {
        let mut month = Month::containing(Timestamp(0));
        assert_eq!(month.to_string(), "1970-01");
        assert_eq!(month.start(), Timestamp(0));
        // Past three years that are not leap years although they are divisible by four, and one that is.
        while month < Month(2500 * 12) {
            let start = month.start();
            assert_eq!(Month::containing(start), month);
            assert_eq!(
                Month::containing(Timestamp(start.0 - u64::from(start.0 > 0))).0,
                { month.0 - u64::from(start.0 > 0) }
            );
            assert_eq!(start.civil().day(), 1);
            assert_eq!(start.0 % DAY_MS, 0);
            assert_eq!(month.to_string().parse(), Ok(month));
            month = month.next();
        }
    }

    #[test]
    fn a_month_at_the_end_of_time_is_one_too() {
        let last = Month::containing(Timestamp(u64::MAX));
        assert!(last.start() < Timestamp(u64::MAX));
        assert!(last.day_of(Timestamp(u64::MAX)) < last.days());
        assert_eq!(last.next().start(), Timestamp(u64::MAX));
        assert_eq!(Month(u64::MAX).next().start(), Timestamp(u64::MAX));
    }

    #[test]
    fn a_month_is_written_in_one_way() {
        for text in [
            "2026", "2026-13", "2026-00", "26-11", "2026-1", "2026-+1", "-",
        ] {
            assert!(text.parse::<Month>().is_err(), "{text}");
        }
    }

    #[test]
    fn byte_days_lose_nothing_to_rounding() {
        let mut often = UsageRow::default();
        let mut at_once = UsageRow::default();
        for hour in 1..=48 {
            add_storage(&mut often, 1001, Timestamp(hour * DAY_MS / 24));
        }
        add_storage(&mut at_once, 1001, Timestamp(2 * DAY_MS));
        assert_eq!(often, at_once);
        assert_eq!(often.byte_days, 2002);
        let before = often.clone();
        add_storage(&mut often, 1001, Timestamp(0));
        assert_eq!(often, before, "time never goes back");
    }
}
