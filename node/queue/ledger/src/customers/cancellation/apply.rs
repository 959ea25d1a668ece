//! CancelDomain, ExpireHeldMail and EndCancellation: a customer leaves, whatever its server does.
//!
//! A cancelled domain is suspended and no longer billed. Its mail has [`CANCELLATION_TIME`] left, also in a pause or on
//! hold. No person looks at the mail then, so it ends by the rules of expiry: forged senders get no bounce, damaged
//! mail stays, and finished mail is kept (`retirement.rs`).

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use super::retirement;
use crate::customers::{issuer, order, usage};
use crate::mail::domain;
use crate::mail::exit::EndReason;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::MessageRows;
use crate::{
    CANCELLATION_TIME, Cause, Kv, KvError, REVIEW_MAX, Refusal, Reply, SWEEP_FINISHED_MAX, State,
    Tx, query, refuse, row, tables,
};

/// Cancels a domain. An unproven order has no mail, so it is removed at once.
pub(crate) fn begin(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return order::apply::cancel(tx.kv, domain);
    }
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    if row.cancelled_ms != 0 {
        return Ok(Reply::Done);
    }
    usage::apply::set_plan(tx, domain, "", 0)?;
    row.cancelled_ms = tx.now.0;
    if row.suspended_ms == 0 {
        row.suspended_ms = tx.now.0;
    }
    row::put(tx.kv, &key, &row);
    tx.kv.put(&tables::cancelled(domain), &[]);
    issuer::apply::review(tx, [domain])?;
    tx.policy_changed(domain);
    Ok(Reply::Done)
}

/// Undoes a cancellation: billing resumes today. The caller stores `row`.
pub(crate) fn undo(
    tx: &mut Tx<'_>,
    domain: &Domain,
    row: &mut proto::PolicyRow,
) -> Result<(), KvError> {
    if std::mem::take(&mut row.cancelled_ms) != 0 {
        usage::apply::set_plan(tx, domain, &row.plan, row.extra_steps)?;
        tx.kv.delete(&tables::cancelled(domain));
    }
    Ok(())
}

/// Restarts the waiting time of all cancellations after a restore, because some may have been undone since the backup.
pub(crate) fn restart_all(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    for domain in query::cancelled(kv)? {
        let key = tables::policy(&domain);
        let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
        row.cancelled_ms = now.0;
        row::put(kv, &key, &row);
    }
    retirement::keep_all_until(kv, now.plus(CANCELLATION_TIME))
}

pub(crate) fn expire_held_mail(
    tx: &mut Tx<'_>,
    domain: &Domain,
    ids: &[MessageId],
) -> Result<Reply, KvError> {
    if ids.len() > REVIEW_MAX {
        return refuse(Refusal::Malformed);
    }
    if !query::is_cancellation_over(tx.kv, domain, tx.now)? {
        return refuse(Refusal::Stale);
    }
    let expired = EndReason::Failed {
        cause: Cause::Expired,
        reason: proto::DsnReason::Expired,
        notify_from: tx.now,
        is_routine: false,
    };
    let mut books = Books::open(tx, domain)?;
    let mut messages = 0;
    for id in ids {
        if let Some(mut rows) = MessageRows::find(tx.kv, domain, *id)?
            && rows.has(State::OnHold)
            && !rows.is_damaged
        {
            rows.end_all(State::OnHold, &expired);
            rows.put(tx, &mut books)?;
            messages += 1;
        }
    }
    books.close(tx)?;
    Ok(Reply::Disposed {
        messages,
        more: false,
    })
}

pub(crate) fn end(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    let is_over = query::is_cancellation_over(tx.kv, domain, tx.now)?
        && row::exists(tx.kv, &tables::cancelled(domain))?;
    let Some(record) = query::domain(tx.kv, domain)?.filter(|_| is_over) else {
        return refuse(Refusal::Stale);
    };
    if domain::apply::has_open_mail(tx.kv, domain)? {
        return refuse(Refusal::DomainHasMail);
    }
    // Delivered mail alone is no reason to retire a domain, unless there is too much of it to delete in one entry.
    // EndRetirement then deletes it in parts.
    let must_retire = query::has_undelivered_mail(tx.kv, domain)?
        || query::finished_counts(tx.kv, domain)?.delivered > SWEEP_FINISHED_MAX as u64;
    if !must_retire {
        return domain::apply::remove(tx, domain);
    }
    retirement::begin(tx, &record)?;
    Ok(Reply::Done)
}
