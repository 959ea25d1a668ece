//! Settle: the results of delivery attempts.
//!
//! Results count only with the lease's current epoch. A proposal that is repeated after a lost reply does no harm,
//! because its finished recipients have left the queue. `mail/probation/` and `mail/round/` decide whether a refusal
//! counts.

use std::collections::BTreeMap;

use holdfast_mail::dsn::Kind;
use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, MessageId, NodeId, Unreached, mutant};
use holdfast_proto::ledger as proto;

use super::judge::{self, AttemptJudges, RetryDecision, RoundAgreement};
use crate::mail::exit::EndReason;
use crate::mail::notification::{pending_dsn, report};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer, set_answer, shortened};
use crate::mail::{exit, fate, lease, message, outage};
use crate::{
    AttemptResult, AttemptStatus, Ended, Fate, KvError, Refusal, Reply, Tx, query, refuse,
};

pub(crate) fn record(
    tx: &mut Tx<'_>,
    domain: &Domain,
    node: NodeId,
    epoch: u64,
    outcomes: &[AttemptResult],
) -> Result<Reply, KvError> {
    if lease::apply::held_by(tx.kv, domain, node, epoch)?.is_none() {
        return refuse(Refusal::Fenced);
    }
    let mut books = Books::open(tx, domain)?;
    let running = query::running_outage(tx.kv, domain)?.map(|it| it.how);
    if running == Some(Unreached::Stalled) && outcomes.iter().any(|it| it.verdict.is_delivered()) {
        outage::stall::end_by_delivery(tx, domain)?;
    }
    let is_recorded_down = running.is_some_and(|how| how != Unreached::Stalled);
    let mut judge = AttemptJudges::open(tx.kv, &books, node, outcomes, is_recorded_down)?;
    let mut by_message: BTreeMap<MessageId, Vec<&AttemptResult>> = BTreeMap::new();
    for outcome in outcomes {
        by_message.entry(outcome.message).or_default().push(outcome);
    }
    query::prefetch_queued(tx.kv, domain, by_message.keys().copied())?;
    for (id, outcomes) in by_message {
        if let Some(rows) = MessageRows::find(tx.kv, domain, id)? {
            settle(tx, &mut books, rows, &outcomes, &mut judge)?;
        }
    }
    books.close(tx)?;
    judge.close(tx.kv, domain)?;
    Ok(Reply::Done)
}

/// Applies the results of one message in one domain.
fn settle(
    tx: &mut Tx<'_>,
    books: &mut Books<'_>,
    mut rows: MessageRows<'_>,
    outcomes: &[&AttemptResult],
    judge: &mut AttemptJudges,
) -> Result<(), KvError> {
    let attempts = rows.queued.attempts.saturating_add(1);
    // Delivered recipients: those that end now, and those that had left the queue during the delivery.
    let mut settled = Vec::new();
    let mut late = Vec::new();
    let mut is_answered = false;
    let decision = judge.attempt(books, &mut rows, outcomes);
    for outcome in outcomes {
        let recipient = outcome.recipient;
        let before = answer(&rows.queued, recipient);
        let now = proto::Answer {
            reply: shortened(&outcome.reply),
            at_ms: books.now.0,
            spam: is_spam(outcome, &before),
            awaits_round: false,
            client_named: outcome.is_client_named,
            ..before
        };
        if !rows.queued.recipients.contains(&recipient) {
            if outcome.verdict.is_delivered() {
                late.push(recipient);
                let not_queued = [&rows.on_hold, &rows.deleted];
                if not_queued
                    .iter()
                    .any(|it| it.recipients.contains(&recipient))
                {
                    rows.end(now, EndReason::Delivered);
                    settled.push(recipient);
                    is_answered = true;
                }
            }
            continue;
        }
        is_answered = true;
        let agreement = match outcome.verdict {
            AttemptStatus::RefusedForAll => Some(RoundAgreement::NeedsNoRound),
            _ => decision.refusals,
        };
        let recorded = || Some(answer(&rows.queued, recipient)).filter(|it| it.awaits_round);
        let refusal = match outcome.verdict {
            AttemptStatus::Blocked if decision.keeps_refusals && recorded().is_some() => recorded(),
            AttemptStatus::Deferred
            | AttemptStatus::InDoubt
            | AttemptStatus::Blocked
            | AttemptStatus::Stalled => {
                rows.queued.last_reply.clone_from(&now.reply);
                set_answer(&mut rows.queued, now);
                None
            }
            AttemptStatus::Delivered | AttemptStatus::Relayed => {
                rows.end(now, EndReason::Delivered);
                settled.push(recipient);
                None
            }
            AttemptStatus::Refused
            | AttemptStatus::RefusedAsSpam
            | AttemptStatus::RefusedForAll
            | AttemptStatus::RefusedRecipient => Some(now),
        };
        let Some(mut refusal) = refusal else { continue };
        refusal.awaits_round = agreement.is_none();
        match agreement {
            _ if mutant("refused-mail-is-dropped") => {
                rows.queued.recipients.retain(|it| *it != recipient)
            }
            Some(agreement) => {
                rows.refused.attempts = attempts;
                let refusal = judge::RefusedRecipient {
                    answer: refusal,
                    verdict: outcome.verdict,
                    agreement,
                };
                judge.refused(tx, books, &mut rows, refusal)?;
            }
            None => {
                rows.queued.last_reply.clone_from(&refusal.reply);
                set_answer(&mut rows.queued, refusal);
            }
        }
    }
    let delivered = outcomes.iter().filter(|o| o.verdict.is_delivered());
    let delivered: Vec<u32> = delivered.map(|outcome| outcome.recipient).collect();
    for bounce in rows.bounces.iter().filter(|_| !delivered.is_empty()) {
        report::withdraw(tx, *bounce, rows.envelope.id, &delivered)?;
    }
    let corrected = delivered_after_all(tx, &rows, &late)?;
    settled.extend(&corrected);
    notify_of_relays(tx, books, &rows, outcomes, &settled)?;
    if !is_answered {
        if !corrected.is_empty() {
            books.total += message::close(tx, &rows.envelope, rows.seq)?;
        }
        return Ok(());
    }
    if !rows.queued.recipients.is_empty() {
        rows.queued.attempts = attempts;
        schedule(books, &mut rows, outcomes, &decision);
    }
    if rows.queued.delay_notified {
        pending_dsn::withdraw(tx.kv, &rows.envelope, Kind::Delayed, &delivered)?;
    }
    rows.put(tx, books)
}

/// Whether the recipient counts as refused by a filter. A later deferral does not change that.
fn is_spam(outcome: &AttemptResult, before: &proto::Answer) -> bool {
    let is_final = outcome.verdict.is_refused() || outcome.verdict.is_delivered();
    outcome.verdict == AttemptStatus::RefusedAsSpam
        || outcome.is_by_filter
        || before.spam && !is_final
}

/// Sets the earliest time of the next attempt.
fn schedule(
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
    outcomes: &[&AttemptResult],
    decision: &RetryDecision,
) {
    let has = |verdict| outcomes.iter().any(|outcome| outcome.verdict == verdict);
    let now = books.now;
    if has(AttemptStatus::InDoubt) {
        rows.queued.doubts = rows.queued.doubts.saturating_add(1);
        rows.queued.retry_at_ms = now.plus(retry::doubt_delay(rows.queued.doubts)).0;
    } else if has(AttemptStatus::Blocked) && !decision.keeps_refusals {
        rows.queued.retry_at_ms = now.plus(retry::demand_delay(rows.queued.attempts)).0;
    } else {
        rows.queued.retry_at_ms = decision.retry_at.unwrap_or_default().0;
    }
}

/// These recipients were delivered, and may have ended otherwise meanwhile. Corrects their fates, and withdraws the
/// notification if it is not written yet. Returns the recipients for which anything has changed.
fn delivered_after_all(
    tx: &mut Tx<'_>,
    rows: &MessageRows<'_>,
    late: &[u32],
) -> Result<Vec<u32>, KvError> {
    if late.is_empty() {
        return Ok(Vec::new());
    }
    let mut changed = pending_dsn::withdraw(tx.kv, &rows.envelope, Kind::Failed, late)?;
    let delivered = |to: &Ended| late.contains(&to.recipient).then_some(Fate::Delivered);
    let id = rows.envelope.id;
    changed.extend(exit::revise(tx, id, delivered)?);
    Ok(changed)
}

/// Adds a "relayed" DSN if the sender asked for NOTIFY=SUCCESS and the primary does not support DSN (RFC 3461).
fn notify_of_relays(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    rows: &MessageRows<'_>,
    outcomes: &[&AttemptResult],
    settled: &[u32],
) -> Result<(), KvError> {
    if fate::is_forged(&rows.envelope) {
        return Ok(());
    }
    let now = books.now;
    let is_first_relay = |outcome: &&&AttemptResult| {
        let is_first = answer(&rows.queued, outcome.recipient).before() != proto::State::Delivered;
        outcome.verdict == AttemptStatus::Relayed
            && settled.contains(&outcome.recipient)
            && is_first
    };
    let relayed = outcomes.iter().filter(is_first_relay).map(|outcome| {
        let answer = proto::Answer {
            recipient: outcome.recipient,
            reply: shortened(&outcome.reply),
            at_ms: now.0,
            ..proto::Answer::default()
        };
        pending_dsn::recipient(&answer, proto::DsnReason::Relayed, &books.remote)
    });
    let envelope = &rows.envelope;
    let relayed = relayed.collect();
    pending_dsn::add(tx, books, envelope, Kind::Relayed, relayed, now)
}
