//! The list of a domain's sent mail: writer, recipients, subject, and which recipients have failed.
//!
//! The list outlives the envelopes, and no delivery depends on it. A recipient that is neither open nor failed is
//! delivered, so the usual delivery writes nothing here. The removal of a domain leaves its rows to Sweep, and the
//! queries hide them from the name's next owner.

use std::time::Duration;

use holdfast_mail::{Domain, Envelope, MessageId, Notify, Timestamp};
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::row::unreadable;
use crate::{BATCH_BYTES, Ended, Fate, Kv, KvError, KvRead, Seq, Tx, query, row, tables, wire};

/// Sent mail expires after five days. Its failure is then listed for five more.
pub const SENT_LISTED_FOR: Duration = Duration::from_secs(10 * 24 * 3600);

/// The size of one domain's list, which is enough for about 15,000 messages. Beyond it, the oldest are evicted.
const LIST_BYTES_MAX: u64 = 8 << 20;

const REPLY_BYTES_MAX: usize = 250;

/// Each recipient counts as if it had failed, so that a failure needs no room.
const FAILURE_BYTES: usize = REPLY_BYTES_MAX + 50;

/// The messages that one command takes off the lists.
const REMOVED_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentMail {
    pub seq: Seq,
    pub message: MessageId,
    pub sent_at: Timestamp,
    /// Empty: `<>`.
    pub reverse_path: String,
    /// An inbox or an account. `None`: the cluster has written to a private address, usually with a link.
    pub written_by: Option<String>,
    pub subject: String,
    /// Each address with its index in the envelope. The writer's own copy is left out.
    pub recipients: Vec<(u32, String)>,
    /// The sorted indices of the recipients that are known to be in To or Cc.
    pub disclosed: Vec<u32>,
    /// Without their addresses.
    pub failed: Vec<Ended>,
}

/// Whether the recipient with this index is known to be in To or Cc.
pub fn is_disclosed(envelope: &Envelope, index: usize) -> bool {
    match (
        &envelope.writer,
        &envelope.summary,
        envelope.recipients.get(index),
    ) {
        (Some(writer), ..) => index < writer.disclosed as usize,
        (None, Some(summary), Some(to)) => summary
            .to
            .split([' ', ',', '<', '>'])
            .any(|word| word.eq_ignore_ascii_case(to.address.as_str())),
        _ => false,
    }
}

/// Whether the recipient with this index is the copy that an inbox adds for the sender.
pub fn is_senders_copy(envelope: &Envelope, index: usize) -> bool {
    envelope.recipients.get(index).is_some_and(|to| {
        to.address.as_str() == envelope.reverse_path.as_str()
            && to.notify == Some(Notify::default())
    })
}

/// The positions for [`sent_mail`] before `before`, the newest first.
pub fn sent_positions(
    kv: &dyn KvRead,
    domain: &Domain,
    before: Seq,
    limit: usize,
) -> Result<Vec<Seq>, KvError> {
    let first = Seq(list_of(kv, domain)?.first_seq);
    if before <= first {
        return Ok(Vec::new());
    }
    let [from, before] = [first, before].map(|seq| tables::in_sent_list(domain, seq));
    let keys = kv.last_keys(&from, &before, limit)?;
    keys.iter().map(|key| tables::seq_of(key)).collect()
}

/// The message at this position, if the present owner of the domain has sent it.
pub fn sent_mail(kv: &dyn KvRead, domain: &Domain, seq: Seq) -> Result<Option<SentMail>, KvError> {
    let key = tables::sent_mail(seq);
    let stored: Option<proto::SentMailRow> = row::get(kv, &key)?;
    let Some(stored) = stored.filter(|it| it.domain == domain.as_str()) else {
        return Ok(None);
    };
    let sent_at = Timestamp(stored.sent_at_ms);
    if query::domain(kv, domain)?.is_none_or(|record| sent_at < record.created_at) {
        return Ok(None);
    }
    let failed: Result<Vec<Ended>, _> = stored.failed.into_iter().map(Ended::from_row).collect();
    let recipients = (0..).zip(stored.addresses);
    Ok(Some(SentMail {
        seq,
        message: wire::message_id(&stored.message).map_err(|why| unreadable(&key, why))?,
        sent_at,
        reverse_path: stored.reverse_path,
        written_by: Some(stored.written_by).filter(|name| !name.is_empty()),
        subject: stored.subject,
        recipients: recipients.filter(|(_, to)| !to.is_empty()).collect(),
        disclosed: stored.disclosed,
        failed: failed.map_err(|why| unreadable(&key, why))?,
    }))
}

/// Lists the message that this command accepts.
pub(crate) fn add(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    envelope: &Envelope,
) -> Result<(), KvError> {
    let written_by = match &envelope.writer {
        _ if envelope.is_from_a_node() => "",
        Some(writer) => writer.inbox.as_str(),
        None => account,
    };
    let subject = envelope.summary.as_ref().map(|it| it.subject.clone());
    let mut mail = proto::SentMailRow {
        domain: domain.to_string(),
        message: envelope.id.to_bytes().to_vec().into(),
        sent_at_ms: tx.now.0,
        reverse_path: envelope.reverse_path.as_str().to_owned(),
        written_by: written_by.to_owned(),
        subject: subject.unwrap_or_default(),
        ..proto::SentMailRow::default()
    };
    for (index, to) in envelope.recipients.iter().enumerate() {
        let is_copy = envelope.writer.is_some() && is_senders_copy(envelope, index);
        let address = if is_copy { "" } else { to.address.as_str() };
        mail.addresses.push(address.to_owned());
        if is_disclosed(envelope, index) {
            mail.disclosed.push(index as u32);
        }
    }
    mail.bytes = (mail.encoded_len() + FAILURE_BYTES * mail.addresses.len()) as u64;
    make_room(tx.kv, domain, mail.bytes)?;
    let mut list = list_of(tx.kv, domain)?;
    if list.bytes == 0 {
        list.first_seq = tx.seq.0;
    }
    list.bytes += mail.bytes;
    row::put(tx.kv, &tables::of_domain(tables::SENT_LISTS, domain), &list);
    tx.kv.put(&tables::in_sent_list(domain, tx.seq), &[]);
    row::put(tx.kv, &tables::sent_mail(tx.seq), &mail);
    Ok(())
}

fn make_room(kv: &mut dyn Kv, domain: &Domain, bytes: u64) -> Result<(), KvError> {
    let prefix = tables::of_domain(tables::SENT_LISTS, domain);
    for _ in 0..REMOVED_MAX {
        let list = list_of(kv, domain)?;
        if list.bytes + bytes <= LIST_BYTES_MAX {
            break;
        }
        let from = tables::in_sent_list(domain, Seq(list.first_seq));
        let Some((oldest, _)) = kv.scan(&prefix, &from, 1)?.pop() else {
            break;
        };
        let key = tables::sent_mail(tables::seq_of(&oldest)?);
        let mail: Option<proto::SentMailRow> = row::get(kv, &key)?;
        let mail = mail.ok_or_else(|| unreadable(&key, "a list has it"))?;
        remove(kv, &key, &mail)?;
    }
    Ok(())
}

/// Records the fates of recipients, if the message at `seq` is listed. A delivery removes an earlier failure.
pub(crate) fn record(
    kv: &mut dyn Kv,
    seq: Seq,
    message: MessageId,
    ended: impl Iterator<Item = Ended>,
) -> Result<(), KvError> {
    let key = tables::sent_mail(seq);
    let mail: Option<proto::SentMailRow> = row::get(kv, &key)?;
    let Some(mut mail) = mail.filter(|it| it.message[..] == message.to_bytes()[..]) else {
        return Ok(());
    };
    let mut is_changed = false;
    for mut to in ended {
        let before = mail.failed.len();
        mail.failed.retain(|it| it.recipient != to.recipient);
        is_changed |= mail.failed.len() < before;
        if to.fate != Fate::Delivered && !to.fate.is_expired_redelivery() {
            let end = to.reply.floor_char_boundary(REPLY_BYTES_MAX);
            to.reply.truncate(end);
            mail.failed.push(proto::Ended {
                address: String::new(),
                // The person may belong to another customer.
                by: String::new(),
                ..to.to_row()
            });
            is_changed = true;
        }
    }
    if is_changed {
        row::put(kv, &key, &mail);
    }
    Ok(())
}

/// Returns whether there may be more to sweep.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<bool, KvError> {
    let mut from = Vec::new();
    let mut bytes = 0;
    for _ in 0..REMOVED_MAX {
        let Some((key, value)) = kv.scan(tables::SENT_MAIL, &from, 1)?.pop() else {
            return Ok(false);
        };
        let mail: proto::SentMailRow = row::decode(&key, &value)?;
        if now < Timestamp(mail.sent_at_ms).plus(SENT_LISTED_FOR) {
            return Ok(false);
        }
        remove(kv, &key, &mail)?;
        from = tables::after(key);
        bytes += value.len();
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    Ok(true)
}

/// Removes the oldest message of its domain's list.
pub(crate) fn remove(
    kv: &mut dyn Kv,
    key: &[u8],
    mail: &proto::SentMailRow,
) -> Result<(), KvError> {
    let domain = wire::domain(&mail.domain).map_err(|why| unreadable(key, why))?;
    let seq = tables::seq_of(key)?;
    kv.delete(key);
    kv.delete(&tables::in_sent_list(&domain, seq));
    let list = proto::SentListRow {
        bytes: list_of(kv, &domain)?.bytes.saturating_sub(mail.bytes),
        first_seq: seq.0 + 1,
    };
    let of_list = tables::of_domain(tables::SENT_LISTS, &domain);
    if list.bytes == 0 {
        kv.delete(&of_list);
    } else {
        row::put(kv, &of_list, &list);
    }
    Ok(())
}

/// The oldest message on the domain's list.
pub(crate) fn oldest(kv: &dyn KvRead, domain: &Domain) -> Result<Option<MessageId>, KvError> {
    let prefix = tables::of_domain(tables::SENT_LISTS, domain);
    let from = tables::in_sent_list(domain, Seq(list_of(kv, domain)?.first_seq));
    let Some((key, _)) = kv.scan(&prefix, &from, 1)?.pop() else {
        return Ok(None);
    };
    Ok(sent_mail(kv, domain, tables::seq_of(&key)?)?.map(|mail| mail.message))
}

fn list_of(kv: &dyn KvRead, domain: &Domain) -> Result<proto::SentListRow, KvError> {
    Ok(row::get(kv, &tables::of_domain(tables::SENT_LISTS, domain))?.unwrap_or_default())
}
