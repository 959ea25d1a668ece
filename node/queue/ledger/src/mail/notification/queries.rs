//! Notifications to senders.

use holdfast_mail::dsn::{Kind, Why};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_proto::ledger as proto;

pub use super::receivers::{authenticated_original, bounce_answers, refused_bounces};
use crate::query::time;
use crate::row::unreadable;
use crate::{KvError, KvRead, Seq, row, tables, wire};

/// A pending notification that no node has written yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingDsn {
    pub about: MessageId,
    pub kind: Kind,
    pub version: u64,
    /// The earliest time to write it.
    pub not_before: Timestamp,
    /// For a delay notice: until when the message is tried. `None`: no end.
    pub until: Option<Timestamp>,
    pub recipients: Vec<DsnRecipient>,
    /// The sender's address has reached its hourly limit. This one is written together with the others that wait.
    pub is_merged: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DsnRecipient {
    /// The index in the envelope's recipients.
    pub recipient: u32,
    pub why: Why,
    pub reply: String,
    pub last_attempt: Option<Timestamp>,
    /// The primary's host.
    pub remote: String,
}

/// A queued notification to an external domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedDsn {
    pub seq: Seq,
    pub message: MessageId,
    pub attempts: u32,
    pub last_reply: String,
    pub next_at: Timestamp,
    pub expires_at: Timestamp,
}

/// Pending notifications, by the message that they are about.
pub fn pending_dsns(
    kv: &dyn KvRead,
    after: Option<(MessageId, Kind)>,
    limit: usize,
) -> Result<Vec<PendingDsn>, KvError> {
    let from = after.map_or_else(Vec::new, |(about, kind)| {
        tables::after(tables::pending_dsn(about, kind))
    });
    row::list(kv, tables::PENDING_DSNS, &from, limit, pending_dsn_from)
}

pub fn pending_dsn(
    kv: &dyn KvRead,
    about: MessageId,
    kind: Kind,
) -> Result<Option<PendingDsn>, KvError> {
    let key = tables::pending_dsn(about, kind);
    let row = kv.get(&key)?;
    row.map(|value| pending_dsn_from(&key, &value)).transpose()
}

fn pending_dsn_from(key: &[u8], value: &[u8]) -> Result<PendingDsn, KvError> {
    let (about, kind) = tables::pending_dsn_about(key)?;
    let row: proto::PendingDsnRow = row::decode(key, value)?;
    Ok(PendingDsn {
        about,
        kind,
        version: row.version,
        not_before: Timestamp(row.not_before_ms),
        until: time(row.until_ms),
        is_merged: row.merged,
        recipients: row
            .recipients
            .into_iter()
            .map(|pending| dsn_recipient(key, pending))
            .collect::<Result<_, _>>()?,
    })
}

fn dsn_recipient(key: &[u8], pending: proto::DsnRecipient) -> Result<DsnRecipient, KvError> {
    Ok(DsnRecipient {
        recipient: pending.recipient,
        why: match proto::DsnReason::try_from(pending.why) {
            Ok(proto::DsnReason::Refused) => Why::Refused,
            Ok(proto::DsnReason::Expired) => Why::Expired,
            Ok(proto::DsnReason::BouncedByHand) => Why::Returned,
            Ok(proto::DsnReason::Delayed) => Why::Delayed,
            Ok(proto::DsnReason::Relayed) => Why::Relayed,
            _ => return Err(unreadable(key, "it does not say why")),
        },
        reply: pending.reply,
        last_attempt: time(pending.at_ms),
        remote: pending.remote,
    })
}

/// Queued notifications to external domains, in the order in which they were written.
pub fn reports(
    kv: &dyn KvRead,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<QueuedDsn>, KvError> {
    let from = after.map_or_else(Vec::new, |seq| tables::after(tables::report(seq)));
    row::list(kv, tables::REPORTS, &from, limit, |key, value| {
        let row: proto::ReportRow = row::decode(key, value)?;
        Ok(QueuedDsn {
            seq: tables::seq_of(key)?,
            message: wire::message_id(&row.message).map_err(|e| unreadable(key, e))?,
            attempts: row.attempts,
            last_reply: row.last_reply,
            next_at: Timestamp(row.next_at_ms),
            expires_at: Timestamp(row.give_up_at_ms),
        })
    })
}
