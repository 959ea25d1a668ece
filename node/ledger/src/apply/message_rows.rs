//! A message in one domain: which recipients are queued, refused, on hold or deleted. The counts always match.
//!
//! A command finds the rows, moves recipients between them, and writes them. The message is dropped when nothing
//! refers to it any more.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Envelope, MessageId, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::counts::{self, Change};
use super::tombstone::{self, Tombstone};
use super::usage::Fate;
use super::{Logged, REPLY_TEXT_OCTETS_MAX};
use crate::query::envelope_of;
use crate::row::{self, unreadable};
use crate::{Effect, Kv, KvError, KvRead, Seq, tables, wire};

pub(super) struct MessageRows<'a> {
    domain: &'a Domain,
    pub(super) seq: Seq,
    pub(super) envelope: Envelope,
    /// Without recipients there is no row.
    pub(super) queued: proto::QueueRow,
    /// Without recipients there is no row.
    pub(super) refused: proto::QueueRow,
    /// Without recipients there is no row.
    pub(super) suspended: proto::QueueRow,
    was_queued: bool,
    was_refused: bool,
    was_suspended: bool,
}

/// The amounts to subtract from the counts.
#[derive(Default)]
pub(super) struct Left {
    pub(super) domain: Change,
    pub(super) cluster: Change,
}

impl<'a> MessageRows<'a> {
    /// `None` if the message is unknown.
    pub(super) fn find(
        kv: &dyn KvRead,
        domain: &'a Domain,
        id: MessageId,
    ) -> Result<Option<Self>, KvError> {
        let key = tables::message(id);
        let Some(message) = row::get::<proto::MessageRow>(kv, &key)? else {
            return Ok(None);
        };
        let seq = Seq(message.seq);
        let queued: Option<proto::QueueRow> = row::get(kv, &tables::queued(domain, seq))?;
        let refused: Option<proto::QueueRow> = row::get(kv, &tables::refused(domain, seq))?;
        let suspended: Option<proto::QueueRow> = row::get(kv, &tables::suspended(domain, seq))?;
        Ok(Some(Self {
            domain,
            seq,
            envelope: envelope_of(&key, message)?,
            was_queued: queued.is_some(),
            was_refused: refused.is_some(),
            was_suspended: suspended.is_some(),
            queued: queued.unwrap_or_default(),
            refused: refused.unwrap_or_default(),
            suspended: suspended.unwrap_or_default(),
        }))
    }

    /// Finds a message by its position in the queue. `None` if there is no row.
    pub(super) fn at(
        kv: &dyn KvRead,
        domain: &'a Domain,
        seq: Seq,
    ) -> Result<Option<Self>, KvError> {
        for key in keys(domain, seq) {
            if let Some(queued) = row::get::<proto::QueueRow>(kv, &key)? {
                let id = wire::message_id(&queued.message).map_err(|e| unreadable(&key, e))?;
                return Self::find(kv, domain, id);
            }
        }
        Ok(None)
    }

    /// Keeps a refused recipient for another attempt.
    pub(super) fn refuse(&mut self, answer: proto::Answer, retry_at: Option<Timestamp>) {
        self.refused.last_reply.clone_from(&answer.reply);
        self.refused.recipients.push(answer.recipient);
        self.refused.recipients.sort_unstable();
        set_answer(&mut self.refused, answer);
        self.refused.delay_told |= self.queued.delay_told;
        let retry_at = retry_at.unwrap_or_default().0;
        // Recipients that were refused together are tried again together, so the latest time counts.
        self.refused.retry_at_ms = self.refused.retry_at_ms.max(retry_at);
    }

    /// Moves refused recipients back into the queue.
    pub(super) fn requeue(&mut self, effects: &mut Vec<Effect>) {
        let refused = std::mem::take(&mut self.refused);
        self.queue(refused, effects);
    }

    /// Moves recipients that are on hold or deleted back into the queue.
    pub(super) fn release(&mut self, effects: &mut Vec<Effect>) {
        let suspended = std::mem::take(&mut self.suspended);
        self.queue(suspended, effects);
    }

    /// Moves all recipients out of the queue, for hold or delete.
    pub(super) fn suspend(&mut self) {
        for from in [&mut self.queued, &mut self.refused] {
            join(&mut self.suspended, std::mem::take(from));
        }
    }

    fn queue(&mut self, from: proto::QueueRow, effects: &mut Vec<Effect>) {
        if from.recipients.is_empty() {
            return;
        }
        join(&mut self.queued, from);
        effects.push(Effect::Requeued {
            domain: self.domain.clone(),
        });
    }

    /// Writes the rows. The caller subtracts the returned amounts from the counts, so that a verb for many messages
    /// does this only once.
    pub(super) fn put(
        mut self,
        kv: &mut dyn Kv,
        when: Logged,
        effects: &mut Vec<Effect>,
    ) -> Result<Left, KvError> {
        let id = self.envelope.id;
        let domain = self.domain;
        let is_queued = !self.queued.recipients.is_empty();
        let was = [self.was_queued, self.was_refused, self.was_suspended];
        let mut is_kept = false;
        let queues = [&mut self.queued, &mut self.refused, &mut self.suspended];
        for ((key, queued), was) in keys(domain, self.seq).into_iter().zip(queues).zip(was) {
            if !queued.recipients.is_empty() {
                is_kept = true;
                queued.message = id.to_bytes().to_vec().into();
                let (recipients, answers) = (&queued.recipients, &mut queued.answers);
                answers.retain(|answer| recipients.contains(&answer.recipient));
                row::put(kv, &key, queued);
            } else if was {
                kv.delete(&key);
            }
        }
        let message = Change::one_message(self.envelope.body.len);
        let pending = i64::from(self.was_queued) - i64::from(is_queued);
        let mut left = Left::default();
        if was.contains(&true) && !is_kept {
            left.domain = message;
            if let_go(kv, when, &self.envelope, self.seq, effects)? {
                left.cluster = message;
            }
        }
        left.domain = left.domain.and_pending(pending);
        Ok(left)
    }

    /// Writes the rows and the counts, for a verb with only this message. `fate` is what the message counts as if
    /// it is completed.
    pub(super) fn put_and_count(
        self,
        kv: &mut dyn Kv,
        when: Logged,
        fate: Fate,
        effects: &mut Vec<Effect>,
    ) -> Result<(), KvError> {
        let domain = self.domain;
        let left = self.put(kv, when, effects)?;
        let (mut in_domain, mut total) = (Change::default(), Change::default());
        in_domain.take(left.domain);
        total.take(left.cluster);
        let went = left.domain.message().map(|len| (fate, len));
        counts::change_domain(kv, when, domain, in_domain, went.as_slice())?;
        counts::change(kv, tables::TOTAL, total)
    }
}

/// The keys of a message in one domain: queued, refused, on hold or deleted.
pub(super) fn keys(domain: &Domain, seq: Seq) -> [Vec<u8>; 3] {
    [tables::queued, tables::refused, tables::suspended].map(|key| key(domain, seq))
}

/// Moves the recipients of `from`, with their last answers, to `to`.
pub(super) fn join(to: &mut proto::QueueRow, from: proto::QueueRow) {
    to.recipients.extend(from.recipients);
    to.recipients.sort_unstable();
    to.attempts = to.attempts.max(from.attempts);
    to.delay_told |= from.delay_told;
    if to.last_reply.is_empty() {
        to.last_reply = from.last_reply;
    }
    for answer in from.answers {
        set_answer(to, answer);
    }
}

/// The domains of a message, each once.
pub(super) fn domains(envelope: &Envelope) -> BTreeSet<&Domain> {
    let recipients = envelope.recipients.iter();
    recipients
        .filter_map(|recipient| recipient.address.domain())
        .collect()
}

/// The domains whose queues have the message.
pub(super) fn in_queue(
    kv: &dyn KvRead,
    envelope: &Envelope,
    seq: Seq,
) -> Result<Vec<Domain>, KvError> {
    let mut queued = Vec::new();
    for domain in domains(envelope) {
        for key in keys(domain, seq) {
            if row::exists(kv, &key)? {
                queued.push(domain.clone());
                break;
            }
        }
    }
    Ok(queued)
}

/// Drops a message if nothing refers to it any more. Returns whether it was dropped.
pub(super) fn let_go(
    kv: &mut dyn Kv,
    when: Logged,
    envelope: &Envelope,
    seq: Seq,
    effects: &mut Vec<Effect>,
) -> Result<bool, KvError> {
    let id = envelope.id;
    if !in_queue(kv, envelope, seq)?.is_empty() {
        return Ok(false);
    }
    if !kv.scan(&tables::pending_dsns_of(id), &[], 1)?.is_empty() {
        return Ok(false);
    }
    kv.delete(&tables::message(id));
    if !mutant("delivered-mail-leaves-no-tombstone") {
        tombstone::put(kv, when, id, &Tombstone::Completed { seq });
    }
    effects.push(Effect::BodyReleased { body: id });
    Ok(true)
}

/// The last answer for a recipient.
pub(super) fn answer(queued: &proto::QueueRow, recipient: u32) -> proto::Answer {
    queued
        .answers
        .iter()
        .find(|answer| answer.recipient == recipient)
        .cloned()
        .unwrap_or(proto::Answer {
            recipient,
            reply: queued.last_reply.clone(),
            ..proto::Answer::default()
        })
}

pub(super) fn set_answer(queued: &mut proto::QueueRow, answer: proto::Answer) {
    queued
        .answers
        .retain(|old| old.recipient != answer.recipient);
    queued.answers.push(answer);
    queued
        .answers
        .sort_unstable_by_key(|answer| answer.recipient);
}

/// The text, cut between two characters.
pub(super) fn shortened(reply: &str) -> String {
    let mut end = reply.len().min(REPLY_TEXT_OCTETS_MAX);
    while !reply.is_char_boundary(end) {
        end -= 1;
    }
    reply[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reply_is_cut_between_characters() {
        assert_eq!(shortened("250 ok"), "250 ok");
        let long = format!("{}é", "x".repeat(REPLY_TEXT_OCTETS_MAX - 1));
        assert_eq!(shortened(&long), "x".repeat(REPLY_TEXT_OCTETS_MAX - 1));
    }
}
