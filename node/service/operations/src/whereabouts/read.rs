//! Reads from the ledger the state of each recipient of a message, and the reason for that state.

use std::collections::BTreeMap;

use holdfast_ledger::query::{self, Leaving};
use holdfast_ledger::{KvError, KvRead, Seq, State, Stop};
use holdfast_mail::answer::Subject;
use holdfast_mail::own_sentences::down_reason;
use holdfast_mail::printable::plain;
use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};

use super::{FailedTries, Meaning, Message, Reason, Recipient, Schedule};
use crate::mail_search::{MailRow, Rights, RowRecipient, Search};

/// Finds the recipients of a message, in all domains. A customer gets only those of mail that it has sent, and blind
/// copies only with the right to see them.
///
/// Returns `None` if the ledger no longer knows the message.
pub fn locate(
    view: &dyn KvRead,
    rights: &Rights,
    id: MessageId,
    now: Timestamp,
) -> Result<Option<Message>, KvError> {
    let mut recipients = BTreeMap::new();
    let mut head = None;
    for row in Search::all(Rights::operator()).message_rows(view, id)? {
        for to in row.whereabouts(view, now)? {
            recipients.entry(to.index).or_insert(to);
        }
        head = Some((row.seq, row.sender, row.received_at, row.bytes));
    }
    if let Some((seq, envelope)) = query::message(view, id)? {
        add_unlisted(view, seq, &envelope, &mut recipients)?;
        let sender = envelope.reverse_path.as_str().to_owned();
        head = Some((seq, sender, envelope.received_at, envelope.body.len));
    }
    let Some((seq, sender, received_at, bytes)) = head else {
        return Ok(None);
    };
    if let Some(visible) = rights.visible_recipients(view, id, seq)? {
        recipients.retain(|index, _| visible.contains(index));
    }
    if !rights.shows_replies_to_sent(view, id)? {
        recipients.values_mut().for_each(|to| to.reply.clear());
    }
    Ok(Some(Message {
        id,
        sender,
        received_at,
        bytes,
        recipients: recipients.into_values().collect(),
    }))
}

/// Says in a few words, for operators, why none of a domain's queued mail is delivered. The text is empty if no reason
/// is known.
pub fn why_queued(
    view: &dyn KvRead,
    domain: &Domain,
    tried: &FailedTries,
    now: Timestamp,
) -> Result<String, KvError> {
    Ok(match obstacle(view, domain, now)? {
        Some((reason, text)) => reason.stop().map_or(text, str::to_owned),
        None => tried.why.clone(),
    })
}

/// What keeps all queued mail of a domain from being delivered, such as a pause or an outage.
pub fn why_all_mail_waits(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<Reason>, KvError> {
    Ok(obstacle(view, domain, now)?.map(|(reason, _)| reason))
}

impl MailRow {
    /// Why each recipient of the row is in its state. Only [`locate`] returns the recipient of a notification.
    pub fn whereabouts(
        &self,
        view: &dyn KvRead,
        now: Timestamp,
    ) -> Result<Vec<Recipient>, KvError> {
        let is_external = query::is_external(view, &self.domain)?;
        let Some(entry) = self.queue_entry() else {
            let finished = |ended| Recipient {
                is_external,
                content: self.content(),
                ..Recipient::of_ended(ended)
            };
            return Ok(self.fates().map(finished).collect());
        };
        let domain = &self.domain;
        let policy = query::policy(view, domain)?;
        let common = match (self.state, entry.discard_at) {
            (State::Refused, _) => None,
            (State::Deleted, Some(until)) => Some((Reason::Deleted { until }, String::new())),
            (State::OnHold, _) if query::is_damaged(view, self.id)? => {
                Some((Reason::Damaged, String::new()))
            }
            (State::OnHold, _) => Some((Reason::OnHold, String::new())),
            _ => obstacle(view, domain, now)?,
        };
        let untried = match common {
            None if entry.last_reply.is_empty() => untried_reason(view, domain)?,
            _ => Reason::Untried,
        };
        let replies = query::replies(view, domain, (self.state, self.seq))?;
        let schedule = Schedule {
            is_in_transfer: false,
            since: self.received_at,
            retry_at: entry.retry_at,
            expires_at: self.expires_at(&policy),
            awaits_other_node: entry.round.is_open()
                && !entry.round.next(&query::on_duty(view)?, now).may_end,
            may_be_fetched: policy.atrn,
            silence: None,
        };
        let recipient = |to: &RowRecipient| {
            let own = replies.get(&to.index).unwrap_or(&entry.last_reply);
            let (reason, reply) = match &common {
                Some((reason, reply)) => (*reason, reply),
                None if self.state == State::Refused => {
                    (Reason::Refused(Meaning::classify(own)), own)
                }
                None if own.is_empty() => (untried, own),
                None => match Meaning::classify(own) {
                    Meaning::Unreached(_) if entry.doubts > 0 => (Reason::InDoubt, own),
                    meaning => (Reason::Deferred(meaning), own),
                },
            };
            Recipient {
                index: to.index,
                address: to.address.clone(),
                state: Some(self.state),
                domain: Some(domain.clone()),
                reason,
                reply: plain(if self.shows_replies { reply } else { "" }),
                is_external,
                schedule: Schedule {
                    silence: to.silence,
                    ..schedule
                },
                ..Recipient::default()
            }
        };
        Ok(self.recipients.iter().map(recipient).collect())
    }
}

/// Returns what blocks the delivery of all queued mail of a domain, such as a pause or an outage, with its technical
/// text. It takes precedence over the server's last reply to a message.
fn obstacle(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<(Reason, String)>, KvError> {
    let reason = match query::may_leave(view, domain, now)? {
        Leaving::Stopped(Stop::Paused(pause)) => Reason::Paused { until: pause.until },
        Leaving::Stopped(Stop::Moved { .. }) => Reason::Moved,
        Leaving::Rehearsal => Reason::Rehearsal,
        Leaving::NotSignedIn => Reason::NotSignedIn,
        Leaving::Cleared(_) => {
            let reach = query::reach(view, domain)?;
            return Ok(
                reach.and_then(|it| Some((Reason::Down(it.how), down_reason(&it.down?).cause)))
            );
        }
    };
    Ok(Some((reason, String::new())))
}

/// A server that defers all mail gets only the oldest message. That reply then also explains the others.
fn untried_reason(view: &dyn KvRead, domain: &Domain) -> Result<Reason, KvError> {
    let oldest = query::queued(view, domain, None, 1)?.pop();
    let reply = oldest.map(|row| row.last_reply).unwrap_or_default();
    Ok(match Subject::of_recorded(&reply, false) {
        Some(subject) if subject.concerns_all_mail() => Reason::Deferred(Meaning::classify(&reply)),
        _ => Reason::Untried,
    })
}

/// Adds the recipients that no list of a domain has: that of a notification, and those that have ended.
fn add_unlisted(
    view: &dyn KvRead,
    seq: Seq,
    envelope: &Envelope,
    recipients: &mut BTreeMap<u32, Recipient>,
) -> Result<(), KvError> {
    if recipients.len() == envelope.recipients.len() {
        return Ok(());
    }
    let notification = query::reports(view, seq.0.checked_sub(1).map(Seq), 1)?.pop();
    let notification = notification.filter(|report| report.message == envelope.id);
    let undelivered = query::undelivered_of_sent(view, envelope.id)?;
    for (index, to) in (0..).zip(&envelope.recipients) {
        let mut unlisted = Recipient {
            index,
            address: to.address.to_string(),
            ..Recipient::default()
        };
        match (&notification, &undelivered) {
            (Some(report), _) => {
                unlisted.state = Some(State::Queued);
                unlisted.reason = match report.last_reply.as_str() {
                    "" => Reason::Untried,
                    reply => Reason::Deferred(Meaning::classify(reply)),
                };
                unlisted.reply = plain(&report.last_reply);
                unlisted.is_external = true;
                unlisted.schedule.since = envelope.received_at;
                unlisted.schedule.retry_at = Some(report.next_at);
                unlisted.schedule.expires_at = Some(report.expires_at);
            }
            (None, Some(failed)) if failed.contains(&index) => {
                unlisted.reason = Reason::Undelivered
            }
            (None, Some(_)) => {
                unlisted.state = Some(State::Delivered);
                unlisted.reason = Reason::Delivered;
            }
            (None, None) => {}
        }
        recipients.entry(index).or_insert(unlisted);
    }
    Ok(())
}
