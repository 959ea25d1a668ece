//! The delivery status of a message that was sent from one of an inbox's addresses.
//!
//! All who share the address see the message. Only the inbox that wrote it sees its blind copies.

use std::collections::BTreeSet;

use holdfast_ledger::query::{self, SENT_LATE_AFTER, is_disclosed};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::{Address, Envelope, MessageId, ReversePath, Timestamp};
use holdfast_message::shown;
use holdfast_operations::mail_search::{MailRow, Rights};
use holdfast_operations::whereabouts::Reader;

use super::Visitor;
use crate::domain_status::copies::Copies;
use crate::reading::arrival::Arrival;
use crate::reading::progress::{self, Recipient, State};

/// How many of a domain's oldest outgoing messages [`late`] examines.
const WAITING_MAX: usize = 500;

/// The parameter `show` of a message that is in both lists, and was opened from the list of sent mail.
pub(crate) const FROM_SENT: &str = "sent";

pub(crate) struct Sent {
    /// The recipients that this inbox may see.
    pub(crate) recipients: Vec<Recipient>,
    /// The colleague who wrote the message. Empty: this inbox did, or the writer is not known.
    pub(crate) written_by: String,
    /// The message was also addressed to this inbox, apart from the sender's copy.
    pub(crate) is_received: bool,
}

/// The envelope's sender, if it was authenticated and is an address of the inbox. A From field proves nothing.
fn own_sender<'e>(visitor: &Visitor, envelope: &'e Envelope) -> Option<&'e Address> {
    let ReversePath::Mailbox(sender) = &envelope.reverse_path else {
        return None;
    };
    let has_copy = envelope
        .recipients
        .iter()
        .any(|to| to.address.as_str().eq_ignore_ascii_case(sender.as_str()));
    (envelope.account.is_some() && has_copy && visitor.is_named(sender)).then_some(sender)
}

/// The envelope of the row, if the inbox has sent the message.
fn own_envelope(
    view: &dyn KvRead,
    visitor: &Visitor,
    row: &MailRow,
) -> Result<Option<Envelope>, KvError> {
    if !Address::from_stored(&row.sender).is_ok_and(|it| visitor.is_named(&it)) {
        return Ok(None);
    }
    Ok(query::envelope(view, row.id)?.filter(|it| own_sender(visitor, it).is_some()))
}

fn is_received(view: &dyn KvRead, visitor: &Visitor, envelope: &Envelope) -> Result<bool, KvError> {
    for (index, to) in envelope.recipients.iter().enumerate() {
        if !query::is_senders_copy(envelope, index) && visitor.gets(view, &to.address)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the row is only the sender's copy, and so is not in the list of received mail.
pub(super) fn is_only_sent(
    view: &dyn KvRead,
    visitor: &Visitor,
    row: &MailRow,
) -> Result<bool, KvError> {
    match own_envelope(view, visitor, row)? {
        Some(envelope) => Ok(!is_received(view, visitor, &envelope)?),
        None => Ok(false),
    }
}

impl Sent {
    /// `None`: the inbox has only received the message.
    pub(crate) fn read(
        view: &dyn KvRead,
        copies: &Copies,
        visitor: &Visitor,
        row: &MailRow,
        now: Timestamp,
    ) -> Result<Option<Self>, KvError> {
        let Some(envelope) = &own_envelope(view, visitor, row)? else {
            return Ok(None);
        };
        let rights = Rights::inbox(&visitor.domain, &visitor.inbox);
        let is_own = rights.has_written(envelope);
        let colleague = envelope.writer.as_ref().filter(|_| !is_own);
        let mut sent = Self {
            recipients: Vec::new(),
            written_by: colleague.map_or_else(String::new, |it| shown(&it.inbox.to_unicode())),
            is_received: is_received(view, visitor, envelope)?,
        };
        for found in &copies.whereabouts(view, &rights, envelope.id, now)? {
            let index = found.index as usize;
            let to = envelope.recipients.get(index);
            let Some(to) = to.filter(|_| !query::is_senders_copy(envelope, index)) else {
                continue;
            };
            let is_colleague = visitor
                .domains()
                .any(|(domain, _)| to.address.domain() == Some(domain));
            let sent_at = envelope.received_at;
            let reader = if is_colleague {
                Reader::Employee
            } else {
                Reader::Sender
            };
            let mut recipient =
                Recipient::from_whereabouts(found, is_colleague, reader, sent_at, now);
            match recipient.state {
                State::WithColleague => {
                    recipient.says =
                        "Sent. It waits here for your company\u{2019}s server.".to_owned();
                    recipient.next =
                        "A colleague who has an inbox here can read it now.".to_owned();
                }
                State::Late | State::Refused => recipient.next.push_str(" If it is urgent, call."),
                State::Delivered | State::Waiting | State::Failed => {}
            }
            recipient.is_blind = envelope.writer.is_some() && !is_disclosed(envelope, index);
            // A server's reply can name any of its recipients.
            if !is_own {
                recipient.answer.clear();
            }
            sent.recipients.push(recipient);
        }
        Ok(Some(sent))
    }

    /// `None`: this inbox sees no recipient.
    pub(crate) fn state(&self) -> Option<State> {
        progress::worst(&self.recipients)
    }

    /// Whether the arrival is that of the sender's copy, and is worth a sentence beside the recipients.
    pub(crate) fn shows_copy(&self, arrival: &Arrival) -> bool {
        !self.is_received && arrival.is_trouble
    }

    pub(crate) fn label(&self) -> &'static str {
        progress::label(&self.recipients)
    }

    /// Whether a recipient does not have the message although it should, and no bounce has said so yet.
    pub(super) fn is_late(&self) -> bool {
        let is_late = |to: &Recipient| matches!(to.state, State::Late | State::Refused);
        self.recipients.iter().any(is_late)
    }

    pub(super) fn has_failed_blind_copy(&self) -> bool {
        self.recipients
            .iter()
            .any(|it| it.is_blind && it.state == State::Failed)
    }

    pub(crate) fn to(&self) -> String {
        progress::names(&self.recipients)
    }
}

/// The inbox's messages to external domains that are queued for longer than [`SENT_LATE_AFTER`].
pub(super) fn late(
    view: &dyn KvRead,
    visitor: &Visitor,
    now: Timestamp,
) -> Result<BTreeSet<MessageId>, KvError> {
    let rights = Rights::inbox(&visitor.domain, &visitor.inbox);
    let mut ids = BTreeSet::new();
    for (domain, inbox) in visitor.domains() {
        for waiting in query::waiting_outside(view, domain, WAITING_MAX)? {
            let envelope = &waiting.envelope;
            if now.since(envelope.received_at) < SENT_LATE_AFTER {
                break;
            }
            let is_own = rights.has_written(envelope);
            let is_shown = |index: usize| {
                envelope.recipients[index].address.domain() == Some(&waiting.to)
                    && (is_own || is_disclosed(envelope, index))
            };
            if let Some(sender) = own_sender(visitor, envelope)
                && (0..envelope.recipients.len()).any(is_shown)
                && query::address_held_since(view, domain, inbox, sender.local())?
                    <= envelope.id.at()
            {
                ids.insert(envelope.id);
            }
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::customers::inbox::Inbox;
    use holdfast_mail::{BodyRef, Domain, MessageId, Summary, Writer};

    use super::*;

    #[test]
    fn only_the_writer_sees_a_blind_copy_also_in_mail_that_names_no_writer() {
        let address = |name: &str| Address::parse(&format!("{name}@a.test"), false).unwrap();
        let body = BodyRef {
            id: MessageId(1),
            len: 0,
            digest: [0; 32],
        };
        let recipients = ["joann", "ann"].map(|name| holdfast_mail::Recipient::new(address(name)));
        for (sender, writer, reader, sees_blind_copy) in [
            ("sales", Some("ben"), "ben", true),
            ("sales", Some("ben"), "kim", false),
            ("kim", Some("ben"), "kim", false),
            ("sales", None, "ben", false),
            ("kim", None, "kim", true),
        ] {
            let envelope = Envelope {
                reverse_path: ReversePath::Mailbox(address(sender)),
                summary: Some(Box::new(Summary {
                    to: "Jo <joann@a.test>".to_owned(),
                    ..Summary::default()
                })),
                writer: writer.map(|name| {
                    Box::new(Writer {
                        inbox: address(name),
                        disclosed: 1,
                    })
                }),
                ..Envelope::new(body, recipients.to_vec())
            };
            assert!(is_disclosed(&envelope, 0) && !is_disclosed(&envelope, 1));
            let has_written = |joined_at| {
                let mut inbox = Inbox::new(reader, Vec::new());
                inbox.joined_at = joined_at;
                Rights::inbox(&Domain::parse("a.test").unwrap(), &inbox).has_written(&envelope)
            };
            assert!(!has_written(Some(Timestamp(9))));
            assert_eq!(
                has_written(None),
                sees_blind_copy,
                "{sender} {writer:?} {reader}"
            );
        }
    }
}
