//! Review: the timers of messages. It expires mail, retries refused mail, ends deleted mail, and adds delay notices.
//!
//! Any node may request it at any time, and repeat it. The rows, the domain's policy and the logged time decide. So
//! a changed policy also applies to queued mail, and no node's clock or memory matters.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::books::Books;
use super::message_rows::{MessageRows, answer};
use crate::mail::exit::EndReason;
use crate::mail::notification::pending_dsn;
use crate::mail::{fate, probation, round};
use crate::{
    Cause, Effect, KvError, Probation, Refusal, Reply, Seq, State, Tx, query, refuse, row, tables,
};

/// Messages that one Review checks, so that it does not delay the commands after it.
pub const REVIEW_MAX: usize = 256;

/// How much later a failure is reported if a node may have been delivering the message when it expired. A primary may
/// take this long to answer the final dot (RFC 5321 section 4.5.3.2.6). If the primary accepts the message after all,
/// no failure is reported.
const EXPIRY_GRACE: Duration = Duration::from_secs(10 * 60);

pub(crate) fn review(
    tx: &mut Tx<'_>,
    domain: &Domain,
    seqs: &[Seq],
    routine: &[Seq],
) -> Result<Reply, KvError> {
    let has_record = row::exists(tx.kv, &tables::domain(domain))?;
    if !has_record && !row::exists(tx.kv, &tables::counts(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if seqs.len().max(routine.len()) > REVIEW_MAX {
        return refuse(Refusal::Malformed);
    }
    let mut books = Books::open(tx, domain)?;
    if !has_record {
        books.remote = domain.to_string();
    }
    let is_leased = query::lease(tx.kv, domain)?.is_some_and(|lease| lease.until > tx.now);
    let refused_cause = if books.policy.probation == Probation::Endless {
        Cause::Expired
    } else {
        Cause::Refused
    };
    let mut messages = 0;
    for queued in seqs {
        let Some(mut rows) = MessageRows::at(tx.kv, domain, *queued)? else {
            continue;
        };
        let purged = end_deleted(&mut rows, tx.now);
        if has_expired(&books, &mut rows) {
            if !round::apply::before_expiry(tx, &books, &mut rows)? {
                let is_routine = routine.contains(queued);
                expire(&books, &mut rows, is_leased, refused_cause, is_routine);
            }
        } else {
            let retried = retry(&books, &mut rows, tx.effects);
            let notified = send_delay_notice(tx, &books, &mut rows)?;
            if !purged && !retried && !notified {
                continue;
            }
        }
        rows.put(tx, &mut books)?;
        messages += 1;
    }
    books.close(tx)?;
    Ok(Reply::Disposed {
        messages,
        more: false,
    })
}

/// Whether the lifetime of queued or refused recipients is over. Mail on hold does not expire.
fn has_expired(books: &Books<'_>, rows: &mut MessageRows<'_>) -> bool {
    let waits = rows.has(State::Queued) || rows.has(State::Refused);
    waits && rows.expires_at(books).is_some_and(|end| end <= books.now)
}

/// `refused_cause` is for refused recipients. Their end is an ordinary refusal, unless people were asked to look at them.
/// `is_routine` is for queued recipients.
fn expire(
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
    is_leased: bool,
    refused_cause: Cause,
    is_routine: bool,
) {
    let now = books.now;
    let is_queued = rows.has(State::Queued);
    let notify_from = if is_queued && is_leased {
        now.plus(EXPIRY_GRACE)
    } else {
        now
    };
    if refused_cause == Cause::Refused {
        // Their last round has waited in vain for a node.
        let in_round = Vec::from_iter(
            rows.queued
                .answers
                .iter()
                .filter(|it| it.awaits_round)
                .cloned(),
        );
        for answer in in_round {
            rows.refuse(answer, None);
        }
    }
    for (state, cause, reason) in [
        (State::Queued, Cause::Expired, proto::DsnReason::Expired),
        (State::Refused, refused_cause, proto::DsnReason::Refused),
    ] {
        let how = EndReason::Failed {
            cause,
            reason,
            notify_from,
            is_routine: is_routine && state == State::Queued,
        };
        rows.end_all(state, &how);
    }
}

/// Ends deleted recipients when their time is over.
fn end_deleted(rows: &mut MessageRows<'_>, now: Timestamp) -> bool {
    let due = rows.has(State::Deleted) && rows.deleted.discard_at_ms <= now.0;
    if due {
        let by = rows.deleted.deleted_by.clone();
        rows.end_all(State::Deleted, &EndReason::Deleted { by });
    }
    due
}

/// Queues refused mail again when its time has come.
fn retry(books: &Books<'_>, rows: &mut MessageRows<'_>, effects: &mut Vec<Effect>) -> bool {
    let at = query::time(rows.refused.retry_at_ms);
    let due = rows.has(State::Refused)
        && probation::is_due_for_retry(books.policy.probation, at, books.now);
    if due {
        let refused = rows.take(State::Refused);
        rows.queue(refused, effects);
    }
    due
}

/// Sends one delay notice, if the domain's policy wants it.
fn send_delay_notice(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
) -> Result<bool, KvError> {
    let now = books.now;
    let received_at = rows.envelope.received_at;
    let delay = query::delay_notice(tx.kv, books.domain, &books.policy)?;
    let due = delay.is_some_and(|delay| received_at.plus(delay) <= now);
    let ends_soon = rows.queued.round.is_some_and(|round| round.is_last);
    if !due || rows.queued.delay_notified || ends_soon || !rows.has(State::Queued) {
        return Ok(false);
    }
    rows.queued.delay_notified = true;
    if fate::is_forged(&rows.envelope) {
        return Ok(true);
    }
    let late = Vec::from_iter(
        rows.queued
            .recipients
            .iter()
            .map(|it| answer(&rows.queued, *it)),
    );
    pending_dsn::add_delayed(tx, books, &rows.envelope, &late, rows.expires_at(books))?;
    Ok(true)
}
