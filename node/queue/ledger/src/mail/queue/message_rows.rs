//! A message in one domain: which recipients are queued, refused, on hold or deleted. The counts always match.
//!
//! A command finds the rows, moves recipients between them or ends them, and writes the rows. Ended recipients go
//! through `mail/exit.rs`.

use std::collections::BTreeSet;
use std::mem;

use holdfast_mail::{Domain, Envelope, MessageId, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::books::Books;
use super::counts::Change;
use crate::customers::allowance;
use crate::customers::submission::sent;
use crate::customers::usage::apply::Movement;
use crate::mail::exit::{self, EndReason, Ending};
use crate::mail::message::{self, damage};
use crate::migration::mail::deleted_on_hold;
use crate::query::envelope_of;
use crate::row::unreadable;
use crate::{
    Effect, GRACE_TIME, KvError, KvRead, REPLY_TEXT_BYTES_MAX, Seq, State, Tx, row, tables, wire,
};

/// A row without recipients is not stored.
pub(crate) struct MessageRows<'a> {
    domain: &'a Domain,
    pub(crate) seq: Seq,
    /// The position of the command that redelivered the message. Each of the message's rows stores it.
    reopened: Option<Seq>,
    pub(crate) envelope: Envelope,
    pub(crate) queued: proto::QueueRow,
    pub(crate) refused: proto::QueueRow,
    pub(crate) on_hold: proto::QueueRow,
    pub(crate) deleted: proto::QueueRow,
    endings: Vec<Ending>,
    /// What each recipient takes of the quota.
    recipient_bytes: u64,
    /// The customer's domain that has submitted the message, if any.
    sender: Option<Domain>,
    pub(crate) is_damaged: bool,
    /// The bounces about the message that may still wait.
    pub(crate) bounces: Vec<Seq>,
    /// Which of the [`keys`] had a row.
    was_stored: [bool; 4],
    /// What the message added to the domain's counts.
    was_counted: Change,
}

impl<'a> MessageRows<'a> {
    /// `None` if the message is unknown.
    pub(crate) fn find(
        kv: &dyn KvRead,
        domain: &'a Domain,
        id: MessageId,
    ) -> Result<Option<Self>, KvError> {
        let key = tables::message(id);
        let Some(message) = row::get::<proto::MessageRow>(kv, &key)? else {
            return Ok(None);
        };
        let seq = Seq(message.seq);
        let recipient_bytes = message.recipient_bytes;
        let is_damaged = message.damaged;
        let sender = allowance::apply::domain_in(&message.sent_by);
        let bounces = message.bounces.iter().copied().map(Seq).collect();
        let envelope = envelope_of(&key, message)?;
        // A recipient is in one row at most, and usually all are in the first.
        let mut stored = <[Option<proto::QueueRow>; 4]>::default();
        let mut found = 0;
        for (row, key) in stored.iter_mut().zip(keys(domain, seq)) {
            if found < envelope.recipients.len() {
                *row = row::get(kv, &key)?;
                found += row.as_ref().map_or(0, |row| row.recipients.len());
            }
        }
        let was_stored = stored.each_ref().map(Option::is_some);
        let reopened = stored.iter().flatten().map(|row| row.reopened_seq).max();
        let [queued, refused, mut on_hold, mut deleted] = stored.map(Option::unwrap_or_default);
        deleted_on_hold::separate(&mut on_hold, &mut deleted);
        let mut rows = Self {
            domain,
            seq,
            reopened: reopened.filter(|it| *it != 0).map(Seq),
            recipient_bytes,
            sender,
            is_damaged,
            bounces,
            envelope,
            queued,
            refused,
            on_hold,
            deleted,
            endings: Vec::new(),
            was_stored,
            was_counted: Change::default(),
        };
        rows.was_counted = rows.counted();
        Ok(Some(rows))
    }

    /// Finds a message by its position in the queue. `None` if there is no row.
    pub(crate) fn at(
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

    /// `None` for a finished state.
    fn row(&mut self, state: State) -> Option<&mut proto::QueueRow> {
        match state {
            State::Queued => Some(&mut self.queued),
            State::Refused => Some(&mut self.refused),
            State::OnHold => Some(&mut self.on_hold),
            State::Deleted => Some(&mut self.deleted),
            State::Delivered | State::Bounced | State::Dropped | State::Discarded => None,
        }
    }

    pub(crate) fn has(&mut self, state: State) -> bool {
        self.row(state).is_some_and(|it| !it.recipients.is_empty())
    }

    /// When the queued and the refused recipients expire. `None`: never.
    pub(crate) fn expires_at(&self, books: &Books<'_>) -> Option<Timestamp> {
        let kept_until = self.queued.kept_until_ms.max(self.refused.kept_until_ms);
        let end = books.policy.expires_at(self.envelope.received_at)?;
        Some(end.max(Timestamp(kept_until)))
    }

    /// Takes the recipients in a state out of their row. The caller puts them into another one.
    pub(crate) fn take(&mut self, state: State) -> proto::QueueRow {
        self.row(state).map(mem::take).unwrap_or_default()
    }

    pub(crate) fn end_all(&mut self, state: State, how: &EndReason) {
        let row = self.take(state);
        for recipient in &row.recipients {
            self.end(answer(&row, *recipient), how.clone());
        }
    }

    /// Ends the recipient of this answer, in whichever row it is.
    pub(crate) fn end(&mut self, answer: proto::Answer, how: EndReason) {
        for state in State::OPEN {
            if let Some(row) = self.row(state) {
                row.recipients.retain(|it| *it != answer.recipient);
            }
        }
        self.endings.push(Ending { answer, how });
    }

    /// Keeps a queued recipient that was refused for another attempt.
    pub(crate) fn refuse(&mut self, answer: proto::Answer, retry_at: Option<Timestamp>) {
        self.queued.recipients.retain(|it| *it != answer.recipient);
        self.refused.last_reply.clone_from(&answer.reply);
        self.refused.recipients.push(answer.recipient);
        self.refused.recipients.sort_unstable();
        set_answer(&mut self.refused, answer);
        self.refused.round = self.queued.round;
        self.refused.delay_notified |= self.queued.delay_notified;
        self.refused.kept_until_ms = self.refused.kept_until_ms.max(self.queued.kept_until_ms);
        let retry_at = retry_at.unwrap_or_default().0;
        // Recipients that were refused together are tried again together, so the latest time counts.
        self.refused.retry_at_ms = self.refused.retry_at_ms.max(retry_at);
    }

    /// Puts recipients into the queue, at the old position of their message.
    pub(crate) fn queue(&mut self, from: proto::QueueRow, effects: &mut Vec<Effect>) {
        if from.recipients.is_empty() {
            return;
        }
        join(&mut self.queued, from);
        effects.push(Effect::Requeued {
            domain: self.domain.clone(),
        });
    }

    /// Queues recipients that were on hold or deleted.
    pub(crate) fn release(
        &mut self,
        books: &Books<'_>,
        mut from: proto::QueueRow,
        effects: &mut Vec<Effect>,
    ) {
        from.round = None;
        // The message's lifetime may have ended meanwhile, and it must not expire before it is tried.
        let time = (books.policy.lifetime).map_or(GRACE_TIME, |it| it.min(GRACE_TIME));
        from.kept_until_ms = from.kept_until_ms.max(books.now.plus(time).0);
        self.queue(from, effects);
    }

    /// What the message adds to the domain's counts.
    fn counted(&self) -> Change {
        let rows = [&self.queued, &self.refused, &self.on_hold, &self.deleted];
        let recipients: usize = rows.iter().map(|row| row.recipients.len()).sum();
        if recipients == 0 {
            return Change::default();
        }
        let is_all_deleted = recipients == self.deleted.recipients.len();
        Change::one_message(self.envelope.body.len)
            .and_pending((!self.queued.recipients.is_empty()).into())
            .and_envelopes(self.recipient_bytes, recipients)
            .and_own(self.sender.as_ref() == Some(self.domain))
            .and_deleted(is_all_deleted && self.deleted.is_outside_quota)
    }

    /// Writes the rows, and enters the change into the books.
    pub(crate) fn put(mut self, tx: &mut Tx<'_>, books: &mut Books<'_>) -> Result<(), KvError> {
        let is_damaged = self.is_damaged && !mutant("damaged-mail-is-not-held");
        let held = is_damaged.then(|| damage::hold(&mut self));
        let seq = self.seq;
        let counted = self.counted();
        let fates = exit::end(tx, books, seq, &self.envelope, &self.endings)?;
        let [was_queued, ..] = self.was_stored;
        if was_queued == self.queued.recipients.is_empty() {
            books.in_domain += Change::default().and_queue_at(seq);
        }
        let [was_here, is_here] = [self.was_counted, counted].map(|it| it != Change::default());
        if is_here && !was_here {
            self.reopened = Some(tx.seq);
        }
        let rows = [self.queued, self.refused, self.on_hold, self.deleted];
        let keys = keys(self.domain, seq).into_iter().zip(self.was_stored);
        for ((key, was_stored), mut row) in keys.zip(rows) {
            if !row.recipients.is_empty() {
                row.message = self.envelope.id.to_bytes().to_vec().into();
                row.reopened_seq = self.reopened.map_or(0, |it| it.0);
                let recipients = &row.recipients;
                let answers = &mut row.answers;
                answers.retain(|answer| recipients.contains(&answer.recipient));
                row::put(tx.kv, &key, &row);
            } else if was_stored {
                tx.kv.delete(&key);
            }
        }
        books.in_domain += counted;
        books.in_domain += -self.was_counted;
        match &self.sender {
            Some(sender) if was_here && !is_here => sent::unindex(tx.kv, sender, seq, self.domain),
            Some(sender) if is_here && !was_here => sent::index(tx.kv, sender, seq, self.domain)?,
            _ => {}
        }
        let len = self.envelope.body.len;
        if was_here && !is_here {
            let movement = Movement::from_fates(&fates).unwrap_or(Movement::Discarded);
            books.messages.push((movement, len));
            books.left.push((self.reopened.unwrap_or(seq), movement));
            let close = if domains(&self.envelope).into_iter().eq([self.domain]) {
                message::close_unqueued
            } else {
                message::close
            };
            let total = close(tx, &self.envelope, seq)?;
            books.total += total;
            if mutant("counts-freed-twice") {
                books.total += total;
            }
        } else if is_here && !was_here {
            books.messages.push((Movement::Accepted, len));
            books.total += message::reopen(tx.kv, &self.envelope)?;
        }
        match held {
            Some(held) => damage::update_index(tx, self.envelope.id, held),
            None => Ok(()),
        }
    }
}

/// The keys of a message in one domain: queued, refused, on hold, deleted.
pub(crate) fn keys(domain: &Domain, seq: Seq) -> [Vec<u8>; 4] {
    tables::QUEUES.map(|table| tables::in_queue(table, domain, seq))
}

/// Moves the recipients of `from`, with their last answers, to `to`.
pub(crate) fn join(to: &mut proto::QueueRow, from: proto::QueueRow) {
    to.recipients.extend(from.recipients);
    to.recipients.sort_unstable();
    to.attempts = to.attempts.max(from.attempts);
    to.round = to.round.or(from.round);
    to.delay_notified |= from.delay_notified;
    to.kept_until_ms = to.kept_until_ms.max(from.kept_until_ms);
    if to.last_reply.is_empty() {
        to.last_reply = from.last_reply;
    }
    for answer in from.answers {
        set_answer(to, answer);
    }
}

/// The domains of a message, each once.
pub(crate) fn domains(envelope: &Envelope) -> BTreeSet<&Domain> {
    let recipients = envelope.recipients.iter();
    recipients
        .filter_map(|recipient| recipient.address.domain())
        .collect()
}

/// The domains whose queues have the message.
pub(crate) fn in_queue(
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

pub(crate) fn answer(queued: &proto::QueueRow, recipient: u32) -> proto::Answer {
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

pub(crate) fn set_answer(queued: &mut proto::QueueRow, answer: proto::Answer) {
    queued
        .answers
        .retain(|old| old.recipient != answer.recipient);
    queued.answers.push(answer);
    queued
        .answers
        .sort_unstable_by_key(|answer| answer.recipient);
}

/// Truncates the text to [`REPLY_TEXT_BYTES_MAX`], at a character boundary.
pub(crate) fn shortened(reply: &str) -> String {
    reply[..reply.floor_char_boundary(REPLY_TEXT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reply_is_cut_between_characters() {
        assert_eq!(shortened("250 ok"), "250 ok");
        let long = format!("{}é", "x".repeat(REPLY_TEXT_BYTES_MAX - 1));
        assert_eq!(shortened(&long), "x".repeat(REPLY_TEXT_BYTES_MAX - 1));
    }
}
