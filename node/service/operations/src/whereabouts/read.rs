//! Reads from the ledger why each recipient of a message is where it is.

use std::collections::BTreeMap;

use holdfast_ledger::query::{self, Leaving};
use holdfast_ledger::{KvError, KvRead, Seq, State, Stop};
use holdfast_mail::answer::Subject;
use holdfast_mail::printable::plain;
use holdfast_mail::released::down_reason;
use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};

use super::{Meaning, Message, Reason, Recipient, Schedule};
use crate::mail_search::{self, Listed};

/// `None`: the message is neither open nor listed as finished.
pub fn of(view: &dyn KvRead, id: MessageId, now: Timestamp) -> Result<Option<Message>, KvError> {
    let mut recipients = BTreeMap::new();
    let mut head = None;
    for (domain, mail) in query::finished_message(view, id)? {
        let is_external = query::is_external(view, &domain)?;
        for ended in &mail.recipients {
            let to = Recipient {
                is_external,
                content: Some(mail.content),
                ..Recipient::of_ended(ended)
            };
            recipients.insert(to.index, to);
        }
        head = Some((mail.reverse_path, mail.received_at, mail.len));
    }
    for (domain, mail) in mail_search::places(view, id)? {
        let open = open(view, &domain, &mail, now)?;
        recipients.extend(open.into_iter().map(|to| (to.index, to)));
    }
    if let Some((seq, envelope)) = query::message(view, id)? {
        add_unlisted(view, seq, &envelope, &mut recipients)?;
        let sender = envelope.reverse_path.as_str().to_owned();
        head = Some((sender, envelope.received_at, envelope.body.len));
    }
    Ok(head.map(|(sender, received_at, bytes)| Message {
        id,
        sender,
        received_at,
        bytes,
        recipients: recipients.into_values().collect(),
    }))
}

/// The recipients of one open row.
fn open(
    view: &dyn KvRead,
    domain: &Domain,
    mail: &Listed,
    now: Timestamp,
) -> Result<Vec<Recipient>, KvError> {
    let row = &mail.row;
    let policy = query::policy(view, domain)?;
    let is_external = query::is_external(view, domain)?;
    let common = common_reason(view, domain, mail, now)?;
    let untried = match common {
        None if row.last_reply.is_empty() => untried_reason(view, domain)?,
        _ => Reason::Untried,
    };
    let replies = query::replies(view, domain, (mail.state, row.seq))?;
    let silences = BTreeMap::from_iter(mail.unnotified.iter().cloned());
    let schedule = Schedule {
        since: mail.envelope.received_at,
        retry_at: row.retry_at,
        expires_at: mail.expires_at(&policy),
        awaits_other_node: row.round.is_open()
            && !row.round.next(&query::on_duty(view)?, now).may_end,
        may_be_fetched: policy.atrn,
        silence: None,
    };
    let recipient = |&index: &u32| {
        let address = mail
            .envelope
            .recipients
            .get(index as usize)?
            .address
            .to_string();
        let own = replies.get(&index).unwrap_or(&row.last_reply);
        let (reason, reply) = match &common {
            Some((reason, reply)) => (*reason, reply),
            None if mail.state == State::Refused => (Reason::Refused(Meaning::of(own)), own),
            None if own.is_empty() => (untried, own),
            None => match Meaning::of(own) {
                Meaning::Unreached(_) if row.doubts > 0 => (Reason::InDoubt, own),
                meaning => (Reason::Deferred(meaning), own),
            },
        };
        let silence = silences.get(&address).copied();
        Some(Recipient {
            index,
            address,
            state: Some(mail.state),
            domain: Some(domain.clone()),
            reason,
            reply: plain(reply),
            is_external,
            schedule: Schedule {
                silence,
                ..schedule
            },
            ..Recipient::default()
        })
    };
    Ok(row.pending.iter().filter_map(recipient).collect())
}

/// What keeps all recipients of the row, whatever the server has last replied. It comes with its technical text.
fn common_reason(
    view: &dyn KvRead,
    domain: &Domain,
    mail: &Listed,
    now: Timestamp,
) -> Result<Option<(Reason, String)>, KvError> {
    let reason = match (mail.state, mail.row.discard_at) {
        (State::Refused, _) => return Ok(None),
        (State::Deleted, Some(until)) => Reason::Deleted { until },
        (State::OnHold, _) if query::is_damaged(view, mail.row.message)? => Reason::Damaged,
        (State::OnHold, _) => Reason::OnHold,
        _ => match query::may_leave(view, domain, now)? {
            Leaving::Stopped(Stop::Paused(pause)) => Reason::Paused { until: pause.until },
            Leaving::Rehearsal => Reason::Rehearsal,
            Leaving::NotSignedIn => Reason::NotSignedIn,
            Leaving::Cleared(_) => {
                let reach = query::reach(view, domain)?;
                return Ok(
                    reach.and_then(|it| Some((Reason::Down(it.how), down_reason(&it.down?).cause)))
                );
            }
        },
    };
    Ok(Some((reason, String::new())))
}

/// A server that defers all mail gets only the oldest message. That reply then also explains the others.
fn untried_reason(view: &dyn KvRead, domain: &Domain) -> Result<Reason, KvError> {
    let oldest = query::queued(view, domain, None, 1)?.pop();
    let reply = oldest.map(|row| row.last_reply).unwrap_or_default();
    Ok(match Subject::of_recorded(&reply, false) {
        Some(subject) if subject.concerns_all_mail() => Reason::Deferred(Meaning::of(&reply)),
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
                    reply => Reason::Deferred(Meaning::of(reply)),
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
