//! Dispose: manual changes to mail by an operator or a customer. Each change adds an entry to the audit.

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use super::message_rows::{MessageRows, answer};
use super::pending_dsn;
use super::usage::Fate;
use super::{Logged, audit, refuse};
use crate::row::unreadable;
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, query, row, tables, wire};

/// Messages that one Dispose may change, so that it does not delay the commands after it.
pub const DISPOSE_MAX: usize = 256;

/// How long a deleted message can be restored.
pub const UNDELETE_TIME: Duration = Duration::from_secs(24 * 3600);

/// A manual change to mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// Try refused mail again, as if it had just arrived.
    Requeue,
    /// Drop the mail. The sender is not notified.
    Discard,
    /// Return the mail to its senders.
    Bounce,
    /// Put the mail on hold: it is neither delivered nor returned until it is released.
    Hold,
    /// Deliver mail that was on hold.
    Release,
    /// Keep the mail back from delivery, and drop it after [`UNDELETE_TIME`]. The sender is not notified.
    Delete,
    /// Take Delete back.
    Undelete,
}

impl Disposal {
    /// The word in the audit.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Requeue => "requeue",
            Self::Discard => "discard",
            Self::Bounce => "bounce",
            Self::Hold => "hold",
            Self::Release => "release",
            Self::Delete => "delete",
            Self::Undelete => "undelete",
        }
    }
}

/// The requested change, and the user who requested it.
pub(super) struct Order<'a> {
    pub(super) how: Disposal,
    pub(super) messages: &'a [MessageId],
    pub(super) queued: bool,
    pub(super) by: &'a str,
}

pub(super) fn dispose(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    order: &Order<'_>,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let is_known =
        row::exists(kv, &tables::domain(domain))? || row::exists(kv, &tables::counts(domain))?;
    if !is_known {
        return refuse(Refusal::UnknownDomain);
    }
    if order.messages.len() > DISPOSE_MAX
        || order.queued && !matches!(order.how, Disposal::Discard | Disposal::Bounce)
    {
        return refuse(Refusal::Malformed);
    }
    let (messages, more) = if order.messages.is_empty() {
        all(kv, domain, order)?
    } else {
        (order.messages.to_vec(), false)
    };
    let mut done = Vec::new();
    for id in messages {
        let Some(mut rows) = MessageRows::find(kv, domain, id)? else {
            continue;
        };
        if !concerns(order, &rows) {
            continue;
        }
        match order.how {
            Disposal::Hold => {
                rows.suspend();
                rows.suspended.on_hold = true;
            }
            Disposal::Delete => {
                rows.suspend();
                rows.suspended.discard_at_ms = when.at.plus(UNDELETE_TIME).0;
            }
            // The message was on hold before it was deleted.
            Disposal::Undelete if rows.suspended.on_hold => rows.suspended.discard_at_ms = 0,
            Disposal::Release | Disposal::Undelete => rows.release(effects),
            Disposal::Requeue => {
                // A new beginning: earlier refusals no longer count.
                for answer in &mut rows.refused.answers {
                    answer.refusals = 0;
                    answer.first_refused_ms = 0;
                }
                rows.requeue(effects);
            }
            Disposal::Discard => {
                take(&mut rows, order.queued);
            }
            Disposal::Bounce => {
                let remote = query::domain(kv, domain)?.map_or(String::new(), |d| d.primary.host);
                let returned = take(&mut rows, order.queued)
                    .into_iter()
                    .map(|(answer, was_refused)| dsn_recipient(answer, was_refused, &remote))
                    .collect();
                pending_dsn::add(
                    kv,
                    seq,
                    &rows.envelope,
                    Kind::Failed,
                    returned,
                    when.at,
                    effects,
                )?;
            }
        }
        let fate = match order.how {
            Disposal::Bounce => Fate::Returned,
            _ => Fate::Discarded,
        };
        rows.put_and_count(kv, when, fate, effects)?;
        done.push(id);
    }
    if !done.is_empty() {
        note(kv, when, seq, domain, order, &done)?;
    }
    Ok(Reply::Disposed {
        messages: done.len() as u64,
        more,
    })
}

/// Whether the order applies to any part of the message.
fn concerns(order: &Order<'_>, rows: &MessageRows<'_>) -> bool {
    let [queued, refused, suspended] =
        [&rows.queued, &rows.refused, &rows.suspended].map(|row| !row.recipients.is_empty());
    let is_deleted = rows.suspended.discard_at_ms != 0;
    match order.how {
        Disposal::Requeue => refused,
        Disposal::Discard | Disposal::Bounce => refused || order.queued && (queued || suspended),
        Disposal::Hold => queued || refused,
        Disposal::Release => suspended && !is_deleted,
        Disposal::Delete => queued || refused || suspended && !is_deleted,
        Disposal::Undelete => suspended && is_deleted,
    }
}

/// The first messages of the domain to which the order applies.
fn all(kv: &dyn Kv, domain: &Domain, order: &Order<'_>) -> Result<(Vec<MessageId>, bool), KvError> {
    let tables: &[&[u8]] = match order.how {
        Disposal::Requeue => &[tables::REFUSED],
        Disposal::Discard | Disposal::Bounce if !order.queued => &[tables::REFUSED],
        Disposal::Hold => &[tables::REFUSED, tables::QUEUED],
        Disposal::Discard | Disposal::Bounce | Disposal::Delete => {
            &[tables::REFUSED, tables::QUEUED, tables::SUSPENDED]
        }
        Disposal::Release | Disposal::Undelete => &[tables::SUSPENDED],
    };
    let mut found = Vec::new();
    for table in tables {
        let mut after = Vec::new();
        // Messages with another state are skipped, so there may be more after them.
        while found.len() < DISPOSE_MAX {
            let page = kv.scan(&tables::of_domain(table, domain), &after, DISPOSE_MAX)?;
            for (key, value) in &page {
                let queued: proto::QueueRow = row::decode(key, value)?;
                let deleted = queued.discard_at_ms != 0;
                let passed_over = *table == tables::SUSPENDED
                    && match order.how {
                        Disposal::Release | Disposal::Delete => deleted,
                        Disposal::Undelete => !deleted,
                        _ => false,
                    };
                let id = wire::message_id(&queued.message).map_err(|e| unreadable(key, e))?;
                if !passed_over && !found.contains(&id) {
                    found.push(id);
                }
            }
            match page.into_iter().nth(DISPOSE_MAX - 1) {
                Some((last, _)) => after = tables::after(last),
                None => break,
            }
        }
    }
    let more = found.len() >= DISPOSE_MAX;
    found.truncate(DISPOSE_MAX);
    Ok((found, more))
}

/// Removes the recipients from their rows. Returns each one's last answer, and whether it was refused.
fn take(rows: &mut MessageRows<'_>, queued: bool) -> Vec<(proto::Answer, bool)> {
    let refused = std::mem::take(&mut rows.refused);
    let mut taken: Vec<_> = refused
        .recipients
        .iter()
        .map(|recipient| (answer(&refused, *recipient), true))
        .collect();
    if queued {
        for row in [&mut rows.queued, &mut rows.suspended] {
            let row = std::mem::take(row);
            taken.extend(row.recipients.iter().map(|r| (answer(&row, *r), false)));
        }
    }
    taken
}

fn dsn_recipient(answer: proto::Answer, was_refused: bool, remote: &str) -> proto::DsnRecipient {
    proto::DsnRecipient {
        recipient: answer.recipient,
        why: if was_refused {
            proto::DsnReason::Refused
        } else {
            proto::DsnReason::Returned
        }
        .into(),
        reply: answer.reply,
        at_ms: answer.at_ms,
        remote: remote.to_owned(),
    }
}

fn note(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    order: &Order<'_>,
    done: &[MessageId],
) -> Result<(), KvError> {
    let entry = proto::AuditRow {
        at_ms: when.at.0,
        by: order.by.to_owned(),
        what: order.how.word().to_owned(),
        domain: domain.to_string(),
        messages: done.len() as u64,
        ids: done
            .iter()
            .map(|id| id.to_bytes().to_vec().into())
            .collect(),
        from: String::new(),
    };
    audit::note(kv, audit::DECISIONS, seq, &entry)
}
