//! Review: does everything with messages that depends on time.
//!
//! Any node may request it at any time, and repeat it. The rows, the domain's policy and the logged time decide. So
//! a changed policy also applies to queued mail, and no node's clock or memory matters.

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::message_rows::{MessageRows, answer};
use super::pending_dsn;
use super::usage::Fate;
use super::{Logged, refuse};
use crate::{Effect, Kv, KvError, Policy, Refusal, Reply, Seq, query, row, tables};

/// Messages that one Review checks, so that it does not delay the commands after it.
pub const REVIEW_MAX: usize = 256;

/// How much later a failure is reported if a node may have been delivering the message when it expired. A primary
/// may take this long to answer its end (RFC 5321 section 4.5.3.2.6). If the primary accepts the message after all,
/// no failure is reported.
const EXPIRY_GRACE: Duration = Duration::from_secs(10 * 60);

pub(super) fn review(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    seqs: &[Seq],
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    // The destination, for the notification. An external domain has no record.
    let host = match query::domain(kv, domain)? {
        Some(record) => record.primary.host,
        None if row::exists(kv, &tables::counts(domain))? => domain.to_string(),
        None => return refuse(Refusal::UnknownDomain),
    };
    if seqs.len() > REVIEW_MAX {
        return refuse(Refusal::Malformed);
    }
    let policy = query::policy(kv, domain)?;
    let lease = query::lease(kv, domain)?;
    let tell_from = match lease {
        Some(lease) if lease.until > when.at => when.at.plus(EXPIRY_GRACE),
        _ => when.at,
    };
    let mut messages = 0;
    for queued in seqs {
        let Some(mut rows) = MessageRows::at(kv, domain, *queued)? else {
            continue;
        };
        let purged = purge(&mut rows, when);
        let received_at = rows.envelope.received_at;
        // Mail on hold does not expire.
        let waits = !rows.queued.recipients.is_empty() || !rows.refused.recipients.is_empty();
        let is_over = policy
            .expires_at(received_at)
            .is_some_and(|end| end <= when.at);
        let fate = if waits && is_over {
            let failed = expire(&mut rows, &host);
            if rows.envelope.may_be_forged() {
                Fate::Discarded
            } else {
                let begun = failed.1;
                let from = if begun { tell_from } else { when.at };
                pending_dsn::add(
                    kv,
                    seq,
                    &rows.envelope,
                    Kind::Failed,
                    failed.0,
                    from,
                    effects,
                )?;
                Fate::Returned
            }
        } else {
            let retried = retry(&mut rows, when, effects);
            let told = tell(kv, when, seq, &mut rows, &policy, effects)?;
            if !purged && !retried && !told {
                continue;
            }
            Fate::Discarded
        };
        rows.put_and_count(kv, when, fate, effects)?;
        messages += 1;
    }
    Ok(Reply::Disposed {
        messages,
        more: false,
    })
}

/// Removes everything from the queue. Returns the recipients, and whether some may be in delivery.
fn expire(rows: &mut MessageRows<'_>, primary: &str) -> (Vec<proto::DsnRecipient>, bool) {
    let queued = std::mem::take(&mut rows.queued);
    let refused = std::mem::take(&mut rows.refused);
    let mut failed = Vec::new();
    for (row, why) in [
        (&queued, proto::DsnReason::Expired),
        (&refused, proto::DsnReason::Refused),
    ] {
        for recipient in &row.recipients {
            let answer = answer(row, *recipient);
            failed.push(proto::DsnRecipient {
                recipient: *recipient,
                why: why.into(),
                reply: answer.reply,
                at_ms: answer.at_ms,
                remote: primary.to_owned(),
            });
        }
    }
    (failed, !queued.recipients.is_empty())
}

/// Drops deleted messages when their time is over.
fn purge(rows: &mut MessageRows<'_>, when: Logged) -> bool {
    let at = rows.suspended.discard_at_ms;
    let due = !rows.suspended.recipients.is_empty() && at != 0 && at <= when.at.0;
    if due {
        rows.suspended.recipients.clear();
    }
    due
}

/// Queues refused mail again when its time has come.
fn retry(rows: &mut MessageRows<'_>, when: Logged, effects: &mut Vec<Effect>) -> bool {
    let at = rows.refused.retry_at_ms;
    let due = !rows.refused.recipients.is_empty() && at != 0 && at <= when.at.0;
    if due {
        rows.requeue(effects);
    }
    due
}

/// Sends one delay notice, if the domain's policy wants it.
fn tell(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    rows: &mut MessageRows<'_>,
    policy: &Policy,
    effects: &mut Vec<Effect>,
) -> Result<bool, KvError> {
    let received_at = rows.envelope.received_at;
    let due = policy
        .delay
        .is_some_and(|delay| received_at.plus(delay) <= when.at);
    if !due || rows.queued.delay_told || rows.queued.recipients.is_empty() {
        return Ok(false);
    }
    rows.queued.delay_told = true;
    if rows.envelope.may_be_forged() {
        return Ok(true);
    }
    let late = rows
        .queued
        .recipients
        .iter()
        .map(|recipient| {
            let answer = answer(&rows.queued, *recipient);
            proto::DsnRecipient {
                recipient: *recipient,
                why: proto::DsnReason::Delayed.into(),
                reply: answer.reply,
                at_ms: answer.at_ms,
                remote: String::new(),
            }
        })
        .collect();
    pending_dsn::add(
        kv,
        seq,
        &rows.envelope,
        Kind::Delayed,
        late,
        when.at,
        effects,
    )?;
    let until = policy.expires_at(received_at).map_or(0, |Timestamp(at)| at);
    let key = tables::pending_dsn(rows.envelope.id, Kind::Delayed);
    if let Some(pending) = row::get::<proto::PendingDsnRow>(kv, &key)? {
        row::put(
            kv,
            &key,
            &proto::PendingDsnRow {
                until_ms: until,
                ..pending
            },
        );
    }
    Ok(true)
}
