//! Adds the domains and the mail that only another surviving node has.
//!
//! The other node's log may be a prefix of this one. But after a disk was rolled back, it may also have entries that
//! this log never had, and the rows do not show which is the case. So only what is known to have ended here is left
//! out.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Domain, Envelope, MessageId, ReversePath, Timestamp};
use holdfast_proto::ledger as proto;

use super::{dispose, survivor};
use crate::mail::accept::tombstone;
use crate::mail::queue::message_rows::domains;
use crate::{DISPOSE_MAX, Disposal, Kv, KvError, KvRead, Logged, Seq, Tx, query, row, tables};

/// The last reply of copied mail that may have been delivered already. Operators filter by its first word.
const IN_DOUBT: &str = "older-copy: the newest copy has delivered this message, or never had it";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeCounts {
    /// Messages that were unknown.
    pub taken: u64,
    /// Those of them that were put on hold, because they are so old that they may be delivered and forgotten.
    pub in_doubt: u64,
    /// Old messages that were left out, because their customer has gone since.
    pub refused: u64,
}

/// Adds the domains of another survivor that were never removed here, and returns their names. Without its domain, a
/// message would count as mail to an external server.
pub fn take_domains(
    kv: &mut dyn Kv,
    when: Logged,
    other: &dyn KvRead,
) -> Result<Vec<Domain>, KvError> {
    let mut taken = Vec::new();
    for record in query::domains(other, None, usize::MAX)? {
        let name = &record.name;
        let is_known = query::domain(kv, name)?.is_some()
            || query::former_owner(kv, name)?.is_some()
            || is_erased_since(kv, name, record.created_at)?;
        // The accounts of another customer's order must not get this domain.
        let is_anothers = query::reference(kv, name)?.is_some_and(|it| it != record.reference);
        if !is_known && !is_anothers && !query::is_erasing(other, name)? {
            let effects = &mut Vec::new();
            survivor::copy_domain(&mut Tx::new(kv, when, effects), &record, other)?;
            taken.push(record.name);
        }
    }
    Ok(taken)
}

/// Adds the messages of another survivor, by their ids, with the recipients that are left there. Messages that are
/// known, delivered or cancelled here stay unchanged.
pub fn take_messages(
    kv: &mut dyn Kv,
    when: &mut Logged,
    other: &dyn KvRead,
) -> Result<MergeCounts, KvError> {
    let mut taken = MergeCounts::default();
    let known_until = query::now(kv)?;
    let mut old: BTreeMap<Domain, Vec<_>> = BTreeMap::new();
    for body in query::all_bodies(other) {
        let body = body?;
        let Some((was, envelope)) = query::message(other, body.id)? else {
            continue;
        };
        if query::message(kv, body.id)?.is_some()
            || query::marked_at(kv, body.id)?.is_some()
            || !query::finished_message(kv, body.id)?.is_empty()
        {
            continue;
        }
        // The message may have been delivered, and its tombstone removed. This uses logged time, as tombstones do.
        // By the wall clock, all mail would be too old if the new cluster is founded a day later.
        let is_old = tombstone::is_stale(body.id, known_until);
        if is_old && has_customer_gone(kv, other, &envelope)? {
            taken.refused += 1;
            continue;
        }
        when.step();
        let seq = when.seq();
        let effects = &mut Vec::new();
        survivor::copy_message(&mut Tx::new(kv, *when, effects), &envelope, other, was)?;
        taken.taken += 1;
        for domain in domains(&envelope) {
            if is_old && would_be_tried(kv, domain, seq)? {
                old.entry(domain.clone()).or_default().push((body.id, seq));
            }
        }
    }
    taken.in_doubt = hold_in_doubt(kv, when, &old)?;
    Ok(taken)
}

fn is_erased_since(kv: &dyn KvRead, domain: &Domain, since: Timestamp) -> Result<bool, KvError> {
    Ok(query::erasure(kv, domain)?.is_some_and(|it| it.began_at >= since))
}

/// Whether the sender's domain was erased here, or a recipient's domain was removed, erased or given to another
/// customer.
fn has_customer_gone(
    kv: &dyn KvRead,
    other: &dyn KvRead,
    envelope: &Envelope,
) -> Result<bool, KvError> {
    let since = envelope.id.at();
    if let ReversePath::Mailbox(sender) = &envelope.reverse_path
        && let Some(domain) = sender.domain()
        && is_erased_since(kv, domain, since)?
    {
        return Ok(true);
    }
    for domain in domains(envelope) {
        let Some(there) = query::accepting_domain(other, domain)? else {
            continue;
        };
        let here = query::domain(kv, &there.name)?;
        if here.is_none_or(|it| it.reference != there.reference)
            || is_erased_since(kv, &there.name, since)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn would_be_tried(kv: &dyn KvRead, domain: &Domain, seq: Seq) -> Result<bool, KvError> {
    let is_in = |table| row::exists(kv, &tables::in_queue(table, domain, seq));
    Ok(is_in(tables::QUEUED)? || is_in(tables::REFUSED)?)
}

/// Puts messages on hold that may have been delivered already. Returns their number.
fn hold_in_doubt(
    kv: &mut dyn Kv,
    when: &mut Logged,
    mail: &BTreeMap<Domain, Vec<(MessageId, Seq)>>,
) -> Result<u64, KvError> {
    let mut all = BTreeSet::new();
    for (domain, messages) in mail {
        let ids: Vec<MessageId> = messages.iter().map(|(id, _)| *id).collect();
        for ids in ids.chunks(DISPOSE_MAX) {
            dispose(kv, when, domain, Disposal::Hold, ids, "a recovery")?;
        }
        for (id, seq) in messages {
            let key = tables::in_queue(tables::ON_HOLD, domain, *seq);
            if let Some(held) = row::get(kv, &key)? {
                let last_reply = IN_DOUBT.to_owned();
                row::put(kv, &key, &proto::QueueRow { last_reply, ..held });
                all.insert(id);
            }
        }
    }
    Ok(all.len() as u64)
}
