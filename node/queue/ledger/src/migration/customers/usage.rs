//! Below level 7, a removed domain left its usage in the row of the month, and not among the row's `formers`.
//!
//! If the name gets a new owner in that month, both owners share one line of the bill. The new record then keeps the
//! former owner's part in `former_usage`, so that the new owner does not see it. No rewrite can remove that field,
//! because two lines would change the bill. It is read for as long as the month's usage is kept.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger::{DomainRow, UsageRow};

use crate::customers::usage::has_usage;
use crate::{Amount, FateCounts, KvError, Month, Tx, Usage, row, tables};

/// The `former_usage` for a name that is about to get a record.
pub(crate) fn of_former_owner(tx: &Tx<'_>, domain: &Domain) -> Result<Option<UsageRow>, KvError> {
    let key = tables::usage(Month::containing(tx.now), domain);
    Ok(row::get(tx.kv, &key)?.and_then(|stored| own_part(&stored)))
}

/// Subtracts the record's `former_usage`, if it is of this month.
pub(crate) fn without_former_owner(all: Usage, record: &DomainRow, month: Month) -> Usage {
    let is_first = month == Month::containing(Timestamp(record.created_at_ms));
    let Some(old) = record.former_usage.as_ref().filter(|_| is_first) else {
        return all;
    };
    let less = |all: Amount, messages, bytes| Amount {
        messages: all.messages.saturating_sub(messages),
        bytes: all.bytes.saturating_sub(bytes),
    };
    let accepted = less(all.accepted, old.accepted_messages, old.accepted_bytes);
    let theirs = old.fates.unwrap_or_default();
    Usage {
        accepted,
        delivered: less(all.delivered, old.delivered_messages, old.delivered_bytes),
        bounced: less(all.bounced, old.bounced_messages, old.bounced_bytes),
        discarded: less(all.discarded, old.discarded_messages, old.discarded_bytes),
        sent: less(all.sent, old.sent_messages, old.sent_bytes),
        fates: FateCounts {
            delivered: all.fates.delivered.saturating_sub(theirs.delivered),
            bounced: all.fates.bounced.saturating_sub(theirs.bounced),
            dropped: all.fates.dropped.saturating_sub(theirs.dropped),
            discarded: all.fates.discarded.saturating_sub(theirs.discarded),
            missed: all.fates.missed.saturating_sub(theirs.missed),
            reopened: all.fates.reopened.saturating_sub(theirs.reopened),
        },
        peak_bytes: all.peak_bytes.min(accepted.bytes),
        byte_days: all.byte_days.saturating_sub(old.byte_days),
        ..all
    }
}

/// Moves this month's usage of a name without a record to `formers`. Earlier months cannot get a new owner.
pub(super) fn close_for_former_owner(
    tx: &mut Tx<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<(), KvError> {
    if !key.starts_with(&tables::usage_in(Month::containing(tx.now))) {
        return Ok(());
    }
    let (_, domain) = tables::usage_of(key)?;
    let mut stored: UsageRow = row::decode(key, value)?;
    if let Some(own) = own_part(&stored)
        && !row::exists(tx.kv, &tables::domain(&domain))?
    {
        stored.formers.push(own);
        let closed = UsageRow {
            formers: stored.formers,
            until_ms: stored.until_ms,
            ..UsageRow::default()
        };
        row::put(tx.kv, key, &closed);
    }
    Ok(())
}

fn own_part(stored: &UsageRow) -> Option<UsageRow> {
    let own = UsageRow {
        formers: Vec::new(),
        ..stored.clone()
    };
    has_usage(&own).then_some(own)
}
