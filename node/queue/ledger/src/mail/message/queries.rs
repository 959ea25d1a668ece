//! Single messages.

use holdfast_mail::{BodyRef, Envelope, MessageId, NodeId, Summary, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::accept::fingerprints::{Bucket, last_attempt_id};
use crate::row::unreadable;
use crate::{KvError, KvRead, Seq, row, tables, wire};

/// `None` if the cluster does not keep the content. A finished message may still have it: see [`is_open`].
pub fn envelope(kv: &dyn KvRead, message: MessageId) -> Result<Option<Envelope>, KvError> {
    Ok(self::message(kv, message)?.map(|(_, envelope)| envelope))
}

/// The message with its position in the queues.
pub fn message(kv: &dyn KvRead, message: MessageId) -> Result<Option<(Seq, Envelope)>, KvError> {
    let key = tables::message(message);
    match row::get::<proto::MessageRow>(kv, &key)? {
        Some(row) => Ok(Some((Seq(row.seq), envelope_of(&key, row)?))),
        None => Ok(None),
    }
}

/// The texts of an envelope that a search compares.
pub struct EnvelopeTexts {
    pub summary: Option<Box<Summary>>,
    /// The recipients and the sender.
    pub addresses: Vec<String>,
}

/// This is quicker than [`envelope`], because it parses no address.
pub fn envelope_texts(
    kv: &dyn KvRead,
    message: MessageId,
) -> Result<Option<EnvelopeTexts>, KvError> {
    let row: Option<proto::MessageRow> = row::get(kv, &tables::message(message))?;
    Ok(row.and_then(|row| row.envelope).map(|envelope| {
        let recipients = envelope.recipients.into_iter().map(|to| to.address);
        EnvelopeTexts {
            summary: envelope.summary.map(wire::summary_from),
            addresses: recipients.chain([envelope.reverse_path]).collect(),
        }
    }))
}

/// What a search of all open mail compares.
pub struct EnvelopeHead {
    pub id: MessageId,
    pub reverse_path: String,
    pub recipients: Vec<String>,
    pub len: u64,
    pub received_at: Timestamp,
    pub client: String,
    pub summary: Option<Box<Summary>>,
}

/// Some fields of a `MessageRow`, its `Envelope` and a `Recipient`. Decoding them skips the others.
#[derive(prost::Message)]
struct HeadOfRow {
    #[prost(message, required, tag = "2")]
    envelope: HeadOfEnvelope,
    #[prost(bool, tag = "4")]
    finished: bool,
}

#[derive(prost::Message)]
struct HeadOfEnvelope {
    #[prost(string, tag = "2")]
    reverse_path: String,
    #[prost(message, repeated, tag = "3")]
    recipients: Vec<HeadOfRecipient>,
    #[prost(uint64, tag = "4")]
    body_len: u64,
    #[prost(uint64, tag = "6")]
    received_at_ms: u64,
    #[prost(string, tag = "12")]
    client: String,
    #[prost(message, optional, tag = "15")]
    summary: Option<proto::Summary>,
}

#[derive(prost::Message)]
struct HeadOfRecipient {
    #[prost(string, tag = "1")]
    address: String,
}

/// The open ones among the next messages, by id, and the id after which more may follow. It reads up to `limit`
/// messages, and fewer if they are large.
pub fn envelope_heads(
    kv: &dyn KvRead,
    after: Option<MessageId>,
    limit: usize,
) -> Result<(Vec<EnvelopeHead>, Option<MessageId>), KvError> {
    let first = || tables::MESSAGES.to_vec();
    let from = after.map_or_else(first, |id| tables::after(tables::message(id)));
    let part = kv.scan_part(&from, &tables::after_prefix(tables::MESSAGES), limit)?;
    let mut heads = Vec::with_capacity(part.rows.len());
    for (key, value) in &part.rows {
        let HeadOfRow { envelope, finished } = row::decode(key, value)?;
        if !finished {
            let recipients = envelope.recipients.into_iter();
            heads.push(EnvelopeHead {
                id: tables::id_of(key)?,
                reverse_path: envelope.reverse_path,
                recipients: recipients.map(|to| to.address).collect(),
                len: envelope.body_len,
                received_at: Timestamp(envelope.received_at_ms),
                client: envelope.client,
                summary: envelope.summary.map(wire::summary_from),
            });
        }
    }
    let last = part.rows.last().filter(|_| !part.is_all);
    Ok((heads, last.map(|(key, _)| tables::id_of(key)).transpose()?))
}

/// The stored size of a message's envelope. A command that changes the message reads about this much.
pub fn envelope_bytes(kv: &dyn KvRead, message: MessageId) -> Result<usize, KvError> {
    Ok(kv
        .get(&tables::message(message))?
        .map_or(0, |row| row.len()))
}

/// The recipients that have ended without a delivery. `None`: only mail that a customer has sent has this record.
pub fn undelivered_of_sent(
    kv: &dyn KvRead,
    message: MessageId,
) -> Result<Option<Vec<u32>>, KvError> {
    let row: Option<proto::MessageRow> = row::get(kv, &tables::message(message))?;
    Ok(row
        .filter(|row| !row.sent_by.is_empty())
        .map(|row| row.undelivered))
}

/// Whether a recipient of the message is not finished, or a notification about it is pending.
pub fn is_open(kv: &dyn KvRead, message: MessageId) -> Result<bool, KvError> {
    let row: Option<proto::MessageRow> = row::get(kv, &tables::message(message))?;
    Ok(row.is_some_and(|row| !row.finished))
}

/// Whether the message is marked as damaged: no node that answered could read its body.
pub fn is_damaged(kv: &dyn KvRead, message: MessageId) -> Result<bool, KvError> {
    let row: Option<proto::MessageRow> = row::get(kv, &tables::message(message))?;
    Ok(row.is_some_and(|row| row.damaged))
}

/// Whether the message is damaged, and a person has ended all its recipients. Its envelope stays for some time.
pub fn is_damaged_and_finished(kv: &dyn KvRead, message: MessageId) -> Result<bool, KvError> {
    Ok(is_damaged(kv, message)? && !row::exists(kv, &tables::damaged(message))?)
}

/// The damaged messages that have open recipients, by id, each with the time since which it is listed.
pub fn damaged(
    kv: &dyn KvRead,
    after: Option<MessageId>,
    limit: usize,
) -> Result<Vec<(MessageId, Timestamp)>, KvError> {
    let from = after.map_or_else(Vec::new, |id| tables::after(tables::damaged(id)));
    let read = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let row: proto::DamagedRow = row::decode(key, value)?;
        Ok((tables::id_of(key)?, Timestamp(row.since_ms)))
    };
    let rows = kv.scan(tables::DAMAGED, &from, limit)?;
    rows.iter().map(read).collect()
}

/// Whether the message was cancelled within the last [`crate::TOMBSTONE_KEPT`].
pub fn is_cancelled(kv: &dyn KvRead, message: MessageId) -> Result<bool, KvError> {
    let tombstone: Option<proto::TombstoneRow> = row::get(kv, &tables::tombstone(message))?;
    Ok(tombstone.is_some_and(|tombstone| {
        matches!(tombstone.why, Some(proto::tombstone_row::Why::Cancelled(_)))
    }))
}

/// When the message was cancelled or completed, if its tombstone still exists (`mail/accept/tombstone.rs`).
pub fn marked_at(kv: &dyn KvRead, message: MessageId) -> Result<Option<Timestamp>, KvError> {
    let tombstone: Option<proto::TombstoneRow> = row::get(kv, &tables::tombstone(message))?;
    Ok(tombstone.map(|tombstone| Timestamp(tombstone.at_ms)))
}

/// Every body that a message refers to, by id.
pub fn bodies(
    kv: &dyn KvRead,
    after: Option<MessageId>,
    limit: usize,
) -> Result<Vec<BodyRef>, KvError> {
    let from = after.map_or_else(Vec::new, |id| tables::after(tables::message(id)));
    row::stream(kv, tables::MESSAGES.to_vec(), from, limit)
        .map(|stored| {
            let (key, value) = stored?;
            Ok(envelope_of(&key, row::decode(&key, &value)?)?.body)
        })
        .collect()
}

/// The body that one row of the state refers to. `None` for rows of other tables. For readers of a snapshot, which
/// have rows but no store.
pub fn body_of_row(key: &[u8], value: &[u8]) -> Result<Option<BodyRef>, KvError> {
    if !key.starts_with(tables::MESSAGES) {
        return Ok(None);
    }
    Ok(Some(envelope_of(key, row::decode(key, value)?)?.body))
}

pub(crate) fn envelope_of(key: &[u8], row: proto::MessageRow) -> Result<Envelope, KvError> {
    wire::present("envelope", row.envelope)
        .and_then(wire::envelope_from)
        .map_err(|error| unreadable(key, error))
}

/// The last messages whose senders this node answers, with their fingerprints. A repeated message has its own id here.
pub fn taken_by(kv: &dyn KvRead, node: NodeId) -> Result<Vec<([u8; 16], MessageId)>, KvError> {
    let mut taken = Vec::new();
    for (key, value) in kv.scan(tables::FINGERPRINTS, &[], usize::MAX)? {
        let row = row::decode(&key, &value)?;
        let Bucket { key, records } = Bucket::new(key, Some(row));
        for record in records.iter().filter(|it| it.node == node.0) {
            let fingerprint = wire::exactly("fingerprint", &record.fingerprint);
            let message = wire::message_id(last_attempt_id(record));
            taken.push((
                fingerprint.map_err(|error| unreadable(&key, error))?,
                message.map_err(|error| unreadable(&key, error))?,
            ));
        }
    }
    Ok(taken)
}

/// A sender's last attempt to hand over a message with a given fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastAttempt {
    /// The message that was accepted, perhaps in an earlier attempt.
    pub message: MessageId,
    /// The id that the message had then.
    pub attempt: MessageId,
    /// The node that answers the sender.
    pub node: NodeId,
    /// That node has said that the sender might have missed the `250`. Such a sender sends the message again.
    pub is_unanswered: bool,
}

/// `None` if no message with this fingerprint is known.
pub fn last_attempt(
    kv: &dyn KvRead,
    fingerprint: &[u8; 16],
) -> Result<Option<LastAttempt>, KvError> {
    let bucket = Bucket::read(kv, fingerprint)?;
    let Some(record) = bucket.get(fingerprint) else {
        return Ok(None);
    };
    let id = |bytes: &[u8]| wire::message_id(bytes).map_err(|error| unreadable(&bucket.key, error));
    Ok(Some(LastAttempt {
        message: id(&record.message)?,
        attempt: id(last_attempt_id(&record))?,
        node: NodeId(record.node),
        is_unanswered: record.heard != i32::from(proto::Heard::Yes),
    }))
}
