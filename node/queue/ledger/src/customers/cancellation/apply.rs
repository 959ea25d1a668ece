//! CancelDomain, ExpireHeldMail and EndCancellation: a customer leaves, whatever its server does.
//!
//! A cancelled domain is suspended and no longer billed. Its mail has [`CANCELLATION_TIME`] left, also in a pause or on
//! hold. No person looks at the mail then, so it ends by the rules of expiry: forged senders get no bounce, damaged mail
//! stays, and finished mail is kept (`retirement.rs`).

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use super::retirement;
use crate::apply::{Logged, REVIEW_MAX, SWEEP_FINISHED_MAX, refuse};
use crate::customers::usage::apply::Movement;
use crate::customers::{order, usage};
use crate::mail::domain;
use crate::mail::exit::How;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::MessageRows;
use crate::{
    CANCELLATION_TIME, Cause, Effect, Kv, KvError, Refusal, Reply, Seq, State, level, query, row,
    tables,
};

/// An order has no mail, and ends at once.
pub(crate) fn begin(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return order::apply::cancel(kv, domain);
    }
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
    if row.cancelled_ms != 0 {
        return Ok(Reply::Done);
    }
    usage::apply::charge(kv, when, domain, "", 0)?;
    row.cancelled_ms = when.at.0;
    if row.suspended_ms == 0 {
        row.suspended_ms = when.at.0;
    }
    row::put(kv, &key, &row);
    kv.put(&tables::cancelled(domain), &[]);
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

/// The bill goes on from today. The caller stores `row`.
pub(crate) fn take_back(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    row: &mut proto::PolicyRow,
) -> Result<(), KvError> {
    if std::mem::take(&mut row.cancelled_ms) != 0 {
        usage::apply::charge(kv, when, domain, &row.plan, row.extra_steps)?;
        kv.delete(&tables::cancelled(domain));
    }
    Ok(())
}

/// After a restore. A cancellation may have been taken back since the copy was made, so people get its time again.
pub(crate) fn begin_again(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    for domain in query::cancelled(kv)? {
        let key = tables::policy(&domain);
        let mut row: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
        row.cancelled_ms = now.0;
        row::put(kv, &key, &row);
    }
    retirement::keep_all_until(kv, now.plus(CANCELLATION_TIME))
}

pub(crate) fn expire_held_mail(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    ids: &[MessageId],
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if ids.len() > REVIEW_MAX {
        return refuse(Refusal::Malformed);
    }
    if !query::is_cancellation_over(kv, domain, when.at)? {
        return refuse(Refusal::Stale);
    }
    let expired = How::Failed {
        cause: Cause::Expired,
        reason: proto::DsnReason::Expired,
        notify_from: when.at,
    };
    let mut books = Books::open(kv, when, seq, domain)?;
    let mut messages = 0;
    for id in ids {
        if let Some(mut rows) = MessageRows::find(kv, domain, *id)?
            && rows.has(State::OnHold)
            && !rows.is_damaged
        {
            rows.end_all(State::OnHold, &expired);
            rows.put(kv, &mut books, Movement::Returned, effects)?;
            messages += 1;
        }
    }
    books.close(kv)?;
    Ok(Reply::Disposed {
        messages,
        more: false,
    })
}

pub(crate) fn end(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let is_over = query::is_cancellation_over(kv, domain, when.at)?
        && row::exists(kv, &tables::cancelled(domain))?;
    let Some(record) = query::domain(kv, domain)?.filter(|_| is_over) else {
        return refuse(Refusal::Stale);
    };
    if domain::apply::has_open_mail(kv, domain)? {
        return refuse(Refusal::DomainHasMail);
    }
    // Delivered mail keeps no domain. But EndRetirement deletes it in parts, if it is too much for this entry.
    let is_retired = query::level(kv)? >= level::RETIREMENT
        && (query::has_undelivered_mail(kv, domain)?
            || query::finished_counts(kv, domain)?.delivered > SWEEP_FINISHED_MAX as u64);
    if !is_retired {
        return domain::apply::remove(kv, when, domain, effects);
    }
    retirement::begin(kv, when, seq, &record, effects)?;
    Ok(Reply::Done)
}
