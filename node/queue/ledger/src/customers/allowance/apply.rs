//! Counts what a domain uses of its limits (see [`crate::customers::allowance`] and [`super::mailing`]).
//!
//! A count never goes below zero, and that is no error: mail may have arrived before the counting began.

use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger::{AllowanceRow, MessageRow};

use super::mailing::{Mailbox, Mailing, Purpose};
use super::{Allowance, BOUNCES_PER_HOUR, DAY_MS, HOUR_MS};
use crate::{Kv, KvError, Refusal, row, tables};

/// Changes the domain's counts. Does nothing and returns `None` if the domain is not configured.
pub(crate) fn change<T>(
    kv: &mut dyn Kv,
    domain: &Domain,
    change: impl FnOnce(&mut AllowanceRow) -> T,
) -> Result<Option<T>, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return Ok(None);
    }
    let Allowance(old) = Allowance::read(kv, domain)?;
    let mut new = old;
    let result = change(&mut new);
    if new == old {
        return Ok(Some(result));
    }
    if new == AllowanceRow::default() {
        kv.delete(&tables::allowance(domain));
    } else {
        row::put(kv, &tables::allowance(domain), &new);
    }
    Ok(Some(result))
}

/// Adds a message that the domain has sent or bounced to its counts, or subtracts it when `is_open` is false.
pub(crate) fn count_open(
    kv: &mut dyn Kv,
    message: &MessageRow,
    is_open: bool,
) -> Result<(), KvError> {
    let len = message.envelope.as_ref().map_or(0, |it| it.body_len);
    let count = |bytes: &mut u64| {
        *bytes = if is_open {
            bytes.saturating_add(len)
        } else {
            bytes.saturating_sub(len)
        };
    };
    if let Some(domain) = domain_in(&message.sent_by) {
        change(kv, &domain, |row| count(&mut row.sent_bytes))?;
    }
    if let Some(domain) = domain_in(&message.bounced_by) {
        change(kv, &domain, |row| {
            count(&mut row.bounce_bytes);
            if row.bounce_bytes == 0 {
                // No bounce waits any more, so the send times that withdrawn bounces had reserved are free again.
                row.last_bounce_ms = 0;
            }
        })?;
    }
    Ok(())
}

/// Counts an action that causes notices. Returns false, and changes nothing, if the daily limit is reached.
pub(crate) fn count_action(
    kv: &mut dyn Kv,
    domain: &Domain,
    now: Timestamp,
) -> Result<bool, KvError> {
    if Allowance::read(kv, domain)?.is_at_action_limit(now) {
        return Ok(false);
    }
    let today = now.0 / DAY_MS;
    change(kv, domain, |row| {
        let before = if row.act_day == today { row.acts } else { 0 };
        (row.act_day, row.acts) = (today, before + 1);
    })?;
    Ok(true)
}

/// Counts one message to each address. If one of them is not allowed, returns the reason and changes nothing.
pub(crate) fn count_mails(
    kv: &mut dyn Kv,
    domain: &Domain,
    now: Timestamp,
    purpose: Purpose,
    addresses: &[String],
) -> Result<Option<Refusal>, KvError> {
    let mut mailing = Mailing::new(kv, domain, purpose, now)?;
    for address in addresses {
        let Ok(address) = Address::from_stored(address) else {
            return Ok(Some(Refusal::Malformed));
        };
        if let Err(refusal) = mailing.add(kv, Mailbox::from_address(&address))? {
            return Ok(Some(refusal));
        }
    }
    let today = mailing.of_domain.link_day;
    forget_earlier_days(kv, domain, today, addresses.len())?;
    for (mailbox, counts) in &mailing.of_mailboxes {
        row::put(kv, &tables::mailed(domain, today, mailbox.0), counts);
    }
    change(kv, domain, |row| *row = mailing.of_domain)?;
    Ok(None)
}

pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    kv.delete(&tables::allowance(domain));
    row::delete_all(kv, &tables::of_domain(tables::MAILED, domain))
}

/// A day can leave thousands of rows. Each command deletes only some, but more than the `added` ones.
fn forget_earlier_days(
    kv: &mut dyn Kv,
    domain: &Domain,
    today: u64,
    added: usize,
) -> Result<(), KvError> {
    const MORE: usize = 100;
    let prefix = tables::of_domain(tables::MAILED, domain);
    let first_of_today = tables::mailed(domain, today, 0);
    let is_old = |key: &[u8]| Ok(key < first_of_today.as_slice());
    row::delete_while(kv, &prefix, &[], added + MORE, is_old).map(drop)
}

/// Counts a notification to an unauthenticated sender. Returns whether it is within the hourly limit.
pub(crate) fn count_bounce(
    kv: &mut dyn Kv,
    domain: &Domain,
    now: Timestamp,
) -> Result<bool, KvError> {
    let hour = now.0 / HOUR_MS;
    let is_within = change(kv, domain, |row| {
        let before = if row.bounce_hour == hour {
            row.bounces
        } else {
            0
        };
        (row.bounce_hour, row.bounces) = (hour, BOUNCES_PER_HOUR.min(before + 1));
        before < BOUNCES_PER_HOUR
    })?;
    Ok(is_within.unwrap_or(true))
}

/// Reserves the next send time for a notification that is over the hourly limit.
pub(crate) fn reserve_bounce_time(
    kv: &mut dyn Kv,
    domain: &Domain,
    now: Timestamp,
) -> Result<Timestamp, KvError> {
    let send_at = change(kv, domain, |row| {
        let last = row.last_bounce_ms.max(now.0);
        row.last_bounce_ms = last.saturating_add(HOUR_MS / u64::from(BOUNCES_PER_HOUR));
        Timestamp(row.last_bounce_ms)
    })?;
    Ok(send_at.unwrap_or(now))
}

/// The domain in a field of a row. `None`: the field is empty.
pub(crate) fn domain_in(name: &str) -> Option<Domain> {
    Some(name)
        .filter(|it| !it.is_empty())
        .and_then(|it| Domain::from_stored(it).ok())
}
