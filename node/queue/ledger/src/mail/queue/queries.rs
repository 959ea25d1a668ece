//! Queued mail, and refused mail that is kept.

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::accept::quota;
use crate::mail::domain::host;
use crate::mail::round::Round;
use crate::migration::mail::deleted_on_hold;
use crate::query::{page_start, time};
use crate::row::unreadable;
use crate::{Cause, KvError, KvRead, Policy, Refusal, Seq, Silence, State, row, tables, wire};

/// An amount of open mail: queued, refused, on hold or deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub messages: u64,
    pub bytes: u64,
}

/// What the counts of a domain say about its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenMail {
    pub domain: Domain,
    pub queued: u64,
    /// The position of the oldest open message, if it is queued and the counts tell that.
    pub oldest: Option<Seq>,
}

/// A message in one domain's queue, on its refused list, or on hold or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    pub seq: Seq,
    pub message: MessageId,
    /// The recipients that this row is about, as indices in the envelope.
    pub pending: Vec<u32>,
    /// How many attempts the primary has answered.
    pub attempts: u32,
    /// The primary's last answer for these recipients. Empty before the first attempt.
    pub last_reply: String,
    /// For refused mail: the next automatic attempt. For queued mail: the earliest time of the next attempt.
    pub retry_at: Option<Timestamp>,
    /// Attempts that may have delivered the message, because the connection broke before the answer.
    pub doubts: u32,
    /// Whether the sender got a delay notice, or will get it.
    pub delay_notified: bool,
    /// Whether the message is on hold until an operator or customer releases it.
    pub on_hold: bool,
    /// When a deleted message is dropped.
    pub discard_at: Option<Timestamp>,
    /// The message was released or redelivered, and does not expire before this time.
    pub kept_until: Option<Timestamp>,
    pub round: Round,
    /// The last answer for each recipient is a refusal. If the row is queued, that is only for another try.
    pub is_refused: bool,
    /// The primary has refused each recipient at some time. Its last answer may be a deferral.
    pub was_refused: bool,
    /// The primary knew the original client when it last answered.
    pub was_client_named: bool,
    /// The finished message was queued again.
    pub is_redelivered: bool,
    /// When the primary first answered. `None`: it has not, or the time is unknown.
    pub first_answered_at: Option<Timestamp>,
    /// The reply code and status of that answer, such as `450 4.1.8`.
    pub first_codes: String,
}

impl QueueEntry {
    /// When the message expires, if it is queued or refused. `None`: never.
    pub fn expires_at(&self, policy: &Policy, received_at: Timestamp) -> Option<Timestamp> {
        let end = policy.expires_at(received_at)?;
        Some(end.max(self.kept_until.unwrap_or_default()))
    }
}

/// The domain's open messages.
pub fn counts(kv: &dyn KvRead, domain: &Domain) -> Result<Counts, KvError> {
    counts_at(kv, &tables::counts(domain))
}

/// The domain's open messages without the deleted ones. The counts know only those deleted messages that have left the
/// quota, so the others are included.
pub fn not_deleted(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let row: proto::CountsRow = row::get(kv, &tables::counts(domain))?.unwrap_or_default();
    Ok(row.messages.saturating_sub(row.deleted_messages))
}

/// What the domain uses of its quota: the content of [`charged`], and large envelopes. Deleted mail, and what it has
/// sent to itself, do not count.
pub fn quota_used(kv: &dyn KvRead, domain: &Domain) -> Result<Counts, KvError> {
    let mut used = Counts::default();
    for row in charged_rows(kv, domain)? {
        let messages =
            (row.messages.saturating_sub(row.own_messages)).saturating_sub(row.deleted_messages);
        let bytes = (row.bytes.saturating_add(row.envelope_bytes))
            .saturating_sub(row.own_bytes)
            .saturating_sub(row.deleted_bytes);
        used.messages = used.messages.saturating_add(messages);
        used.bytes = used.bytes.saturating_add(bytes);
    }
    Ok(used)
}

/// The bytes of deleted mail that [`quota_used`] leaves out.
pub(crate) fn deleted_bytes(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let [own, hosts] = charged_rows(kv, domain)?;
    Ok(own.deleted_bytes.saturating_add(hosts.deleted_bytes))
}

/// The counts of the domain that pays for this one, and those of its hosts.
fn charged_rows(kv: &dyn KvRead, domain: &Domain) -> Result<[proto::CountsRow; 2], KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let domain = parent.as_ref().unwrap_or(domain);
    let read = |key: Vec<u8>| row::get(kv, &key).map(Option::unwrap_or_default);
    Ok([
        read(tables::counts(domain))?,
        read(tables::subdomain_counts(domain))?,
    ])
}

/// Why a message of `len` bytes for only this domain would not be accepted now.
pub fn quota_refusal(
    kv: &dyn KvRead,
    domain: &Domain,
    len: u64,
) -> Result<Option<Refusal>, KvError> {
    quota::refusal(kv, [(domain, len)].into_iter())
}

/// The mail that the domain pays for: its own, and that of its hosts.
pub fn charged(kv: &dyn KvRead, domain: &Domain) -> Result<Counts, KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let domain = parent.as_ref().unwrap_or(domain);
    let own = counts(kv, domain)?;
    let (hosts, _) = host::subdomain_counts(kv, domain)?;
    Ok(Counts {
        messages: own.messages.saturating_add(hosts.messages),
        bytes: own.bytes.saturating_add(hosts.bytes),
    })
}

/// All open messages. A message with recipients in two domains counts once here, because its body is stored once. It
/// also counts in each domain.
pub fn total(kv: &dyn KvRead) -> Result<Counts, KvError> {
    counts_at(kv, tables::TOTAL)
}

/// [`total`] without the messages that [`not_deleted`] leaves out. While there are any, this reads one row for each
/// domain with mail, and a message for several domains may count in each.
pub fn total_not_deleted(kv: &dyn KvRead) -> Result<Counts, KvError> {
    let total = total(kv)?;
    if total.messages == 0 || kv.scan(tables::DELETED, &[], 1)?.is_empty() {
        return Ok(total);
    }
    let sum = sum_of_domains(kv)?;
    // Only the total has the notifications, and only the sum is right if the deleted mail is for several domains.
    let without = |total: u64, sum: u64, deleted| total.max(sum).saturating_sub(deleted).min(total);
    Ok(Counts {
        messages: without(total.messages, sum.messages, sum.deleted_messages),
        bytes: without(total.bytes, sum.bytes, sum.deleted_bytes),
    })
}

/// All open messages, each once for each of its domains. Reads one row for each domain with mail.
pub fn messages_in_all_domains(kv: &dyn KvRead) -> Result<u64, KvError> {
    Ok(sum_of_domains(kv)?.messages)
}

fn sum_of_domains(kv: &dyn KvRead) -> Result<proto::CountsRow, KvError> {
    let mut sum = proto::CountsRow::default();
    for found in row::stream(kv, tables::COUNTS.to_vec(), Vec::new(), usize::MAX) {
        let (key, value) = found?;
        let row: proto::CountsRow = row::decode(&key, &value)?;
        sum.messages += row.messages;
        sum.bytes = sum.bytes.saturating_add(row.bytes);
        sum.deleted_messages += row.deleted_messages;
        sum.deleted_bytes = sum.deleted_bytes.saturating_add(row.deleted_bytes);
    }
    Ok(sum)
}

/// The number of messages with anything to deliver to the domain.
pub fn pending(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let counts: Option<proto::CountsRow> = row::get(kv, &tables::counts(domain))?;
    Ok(counts.map_or(0, |counts| counts.pending))
}

/// The domains with anything to deliver, by name.
pub fn queued_domains(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<Domain>, KvError> {
    /// Rows that are read at once.
    const PAGE: usize = 256;
    let mut found = Vec::new();
    let mut from = page_start(tables::COUNTS, after);
    loop {
        let page = kv.scan(tables::COUNTS, &from, PAGE)?;
        for (key, value) in &page {
            if found.len() == limit {
                return Ok(found);
            }
            let counts: proto::CountsRow = row::decode(key, value)?;
            if counts.pending > 0 {
                found.push(tables::domain_of(key)?);
            }
        }
        match page.into_iter().nth(PAGE - 1) {
            Some((last, _)) => from = tables::after(last),
            None => return Ok(found),
        }
    }
}

/// The domains with any mail, by name.
pub fn domains_with_mail(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<Domain>, KvError> {
    let from = page_start(tables::COUNTS, after);
    row::list(kv, tables::COUNTS, &from, limit, |key, _| {
        tables::domain_of(key)
    })
}

/// The domains with any mail, by name. Reads one row for each.
pub fn open_mail(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<OpenMail>, KvError> {
    let from = page_start(tables::COUNTS, after);
    row::list(kv, tables::COUNTS, &from, limit, |key, value| {
        let row: proto::CountsRow = row::decode(key, value)?;
        let is_known = row.first_queued != 0 && row.pending == row.messages;
        Ok(OpenMail {
            domain: tables::domain_of(key)?,
            queued: row.pending,
            oldest: is_known.then_some(Seq(row.first_queued)),
        })
    })
}

/// The domain's queued messages in the order of acceptance.
pub fn queued(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<QueueEntry>, KvError> {
    // A scan from the start of the queue would step over the deleted rows of all mail that was delivered lately.
    let counts: proto::CountsRow = row::get(kv, &tables::counts(domain))?.unwrap_or_default();
    if counts.pending == 0 {
        return Ok(Vec::new());
    }
    let before_first = counts.first_queued.checked_sub(1).map(Seq);
    queue(kv, tables::QUEUED, domain, after.max(before_first), limit)
}

pub fn queued_at(
    kv: &dyn KvRead,
    domain: &Domain,
    seq: Seq,
) -> Result<Option<QueueEntry>, KvError> {
    let key = tables::queued(domain, seq);
    kv.get(&key)?.map(|value| entry(&key, &value)).transpose()
}

/// The first field of a `MessageRow`. Decoding it skips the envelope.
#[derive(prost::Message)]
struct MessagePosition {
    #[prost(uint64, tag = "1")]
    seq: u64,
}

/// Tells the store that these messages, and their rows in the domain's queue, are read next.
pub fn prefetch_queued(
    kv: &dyn KvRead,
    domain: &Domain,
    messages: impl IntoIterator<Item = MessageId>,
) -> Result<(), KvError> {
    let keys: Vec<Vec<u8>> = messages.into_iter().map(tables::message).collect();
    kv.prefetch(keys.clone());
    let mut queued = Vec::with_capacity(keys.len());
    for key in keys {
        let message: Option<MessagePosition> = row::get(kv, &key)?;
        queued.extend(message.map(|it| tables::queued(domain, Seq(it.seq))));
    }
    kv.prefetch(queued);
    Ok(())
}

/// The messages that the domain's primary refused and that are kept, in the order of acceptance.
pub fn refused(kv: &dyn KvRead, domain: &Domain, limit: usize) -> Result<Vec<QueueEntry>, KvError> {
    refused_after(kv, domain, None, limit)
}

pub fn refused_after(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<QueueEntry>, KvError> {
    queue(kv, tables::REFUSED, domain, after, limit)
}

/// The messages that are kept from delivery, those on hold and the deleted ones, in the order of acceptance.
/// `limit` counts messages, and a message with recipients in both states has two entries.
pub fn on_hold(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<QueueEntry>, KvError> {
    let mut rows = queue(kv, tables::ON_HOLD, domain, after, limit)?;
    rows.extend(queue(kv, tables::DELETED, domain, after, limit)?);
    rows.sort_by_key(|row| row.seq);
    let messages = rows.chunk_by(|a, b| a.seq == b.seq).take(limit);
    rows.truncate(messages.map(<[_]>::len).sum());
    Ok(rows)
}

/// The domain's oldest message on hold.
pub fn oldest_on_hold(kv: &dyn KvRead, domain: &Domain) -> Result<Option<QueueEntry>, KvError> {
    deleted_on_hold::first_on_hold(|limit| queue(kv, tables::ON_HOLD, domain, None, limit))
}

/// The last reply for each recipient of a queued or refused row that has got one.
pub fn replies(
    kv: &dyn KvRead,
    domain: &Domain,
    (state, seq): (State, Seq),
) -> Result<BTreeMap<u32, String>, KvError> {
    let table = match state {
        State::Queued => tables::QUEUED,
        State::Refused => tables::REFUSED,
        _ => return Ok(BTreeMap::new()),
    };
    let key = tables::in_queue(table, domain, seq);
    let row: proto::QueueRow = row::get(kv, &key)?.unwrap_or_default();
    Ok(row
        .answers
        .into_iter()
        .map(|it| (it.recipient, it.reply))
        .collect())
}

/// The recipients of an open row whose sender will not be notified if they expire, or if their refusal counts.
pub fn unnotified(
    kv: &dyn KvRead,
    domain: &Domain,
    (state, seq): (State, Seq),
    envelope: &Envelope,
) -> Result<Vec<(u32, Silence)>, KvError> {
    let table = match state {
        State::Queued => tables::QUEUED,
        State::Refused => tables::REFUSED,
        State::OnHold => tables::ON_HOLD,
        _ => return Ok(Vec::new()),
    };
    let key = tables::in_queue(table, domain, seq);
    let row: proto::QueueRow = row::get(kv, &key)?.unwrap_or_default();
    let answers: BTreeMap<u32, _> = row.answers.iter().map(|it| (it.recipient, it)).collect();
    let silence = |&to: &u32| {
        let why = match answers.get(&to) {
            Some(answer) => Silence::after(envelope, answer, Cause::Expired),
            None => Silence::for_recipient(envelope, to, Cause::Expired, false),
        };
        Some((to, why?))
    };
    Ok(row.recipients.iter().filter_map(silence).collect())
}

fn queue(
    kv: &dyn KvRead,
    table: &[u8],
    domain: &Domain,
    after: Option<Seq>,
    limit: usize,
) -> Result<Vec<QueueEntry>, KvError> {
    let from = after.map_or_else(Vec::new, |seq| {
        tables::after(tables::in_queue(table, domain, seq))
    });
    row::list(kv, &tables::of_domain(table, domain), &from, limit, entry)
}

pub(crate) fn entry(key: &[u8], value: &[u8]) -> Result<QueueEntry, KvError> {
    let row: proto::QueueRow = row::decode(key, value)?;
    let is_refusal =
        |it: &proto::Answer| it.awaits_round || it.refusals > 0 && it.reply.starts_with('5');
    let has_all_answers = row.answers.len() == row.recipients.len();
    Ok(QueueEntry {
        is_refused: has_all_answers && row.answers.iter().all(is_refusal),
        was_refused: has_all_answers && row.answers.iter().all(|it| it.first_refused_ms != 0),
        first_answered_at: row
            .answers
            .iter()
            .filter_map(|it| time(it.first_answered_ms))
            .min(),
        first_codes: row
            .answers
            .last()
            .map(|it| it.first_codes.clone())
            .unwrap_or_default(),
        was_client_named: row.answers.iter().any(|it| it.client_named),
        is_redelivered: row.reopened_seq != 0,
        seq: tables::seq_of(key)?,
        message: wire::message_id(&row.message).map_err(|e| unreadable(key, e))?,
        round: Round::from_row(&row),
        pending: row.recipients,
        attempts: row.attempts,
        last_reply: row.last_reply,
        retry_at: time(row.retry_at_ms),
        doubts: row.doubts,
        delay_notified: row.delay_notified,
        on_hold: row.on_hold,
        discard_at: time(row.discard_at_ms),
        kept_until: time(row.kept_until_ms),
    })
}

fn counts_at(kv: &dyn KvRead, key: &[u8]) -> Result<Counts, KvError> {
    let row: proto::CountsRow = row::get(kv, key)?.unwrap_or_default();
    Ok(Counts {
        messages: row.messages,
        bytes: row.bytes,
    })
}
