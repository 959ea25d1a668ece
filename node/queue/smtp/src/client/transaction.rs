//! The state of one message that is being sent, and the result for each recipient.

use std::sync::Arc;

use holdfast_mail::Envelope;
use holdfast_mail::answer::{Context, MailboxState, Stage, Subject};

use super::reply::{Reply, Severity, recordable};

/// A message, and those of its recipients that it is sent to.
#[derive(Clone, Debug)]
pub struct Mail {
    pub envelope: Arc<Envelope>,
    /// Indices in `envelope.recipients`. Unknown indices are ignored. At most
    /// [`Session::recipients_max`](super::Session::recipients_max) are used in one transaction.
    pub recipients: Vec<u32>,
    /// Recipient verification: the transaction ends after RCPT. No content is sent, and no mail is delivered.
    pub only_ask: bool,
}

/// The result of a message. It has each requested recipient once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpResult {
    pub results: Vec<RecipientResult>,
    /// The connection was lost after the primary had the whole message and before it answered. The primary may have
    /// accepted it or not. If the message is sent again, it may arrive twice; if not, it may never arrive.
    pub in_doubt: bool,
    /// The connection ended. Recipients with [`RcptStatus::Deferred`] got no answer about the message.
    pub connection_failed: bool,
    /// The primary was asked. False if its answer to EHLO was enough to decide.
    pub asked: bool,
    /// The failure says nothing about the message, so a new session can send it. The cases: a reused session was
    /// closed before the answer to MAIL, or has reached its limit of messages; a rate limit ended the session at MAIL;
    /// or the primary has not understood BDAT.
    pub is_untried: bool,
    /// The primary has accepted MAIL.
    pub is_sender_accepted: bool,
}

impl SmtpResult {
    /// The result of mail whose original client the primary has refused with `reply`. The mail is not sent.
    pub fn of_denied_client(mail: &Mail, reply: &str) -> Self {
        let is_busy = matches!(
            Subject::of_recorded(reply, false),
            Some(Subject::Rate | Subject::Server)
        );
        let is_final = reply.starts_with('5') && !is_busy && !mail.only_ask;
        let result = |recipient: &u32| RecipientResult {
            recipient: *recipient,
            fate: if is_final {
                RcptStatus::Refused
            } else {
                RcptStatus::Deferred
            },
            about: Some(Subject::Message),
            is_for_content: false,
            reply: reply.to_owned(),
        };
        Self {
            results: mail.recipients.iter().map(result).collect(),
            in_doubt: false,
            connection_failed: false,
            asked: true,
            is_untried: false,
            is_sender_accepted: false,
        }
    }

    /// Whether the primary has turned away every recipient before it looked at the content.
    pub fn is_turned_away(&self) -> bool {
        let mut results = self.results.iter();
        results.all(|result| result.about.is_some() && !result.is_for_content)
    }

    /// Whether the primary has answered with a rate limit.
    pub fn is_rate_limited(&self) -> bool {
        let mut results = self.results.iter();
        results.any(|result| result.about == Some(Subject::Rate))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecipientResult {
    /// Index in `envelope.recipients`.
    pub recipient: u32,
    pub fate: RcptStatus,
    /// The subject of the primary's answer, unless it accepted.
    pub about: Option<Subject>,
    /// The answer came for the content, and not for the sender or the recipient.
    pub is_for_content: bool,
    /// The primary's answer, or what happened instead. At most [`RECORDED_BYTES_MAX`](super::RECORDED_BYTES_MAX)
    /// bytes, without control characters.
    pub reply: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RcptStatus {
    /// The primary accepted responsibility for the message.
    Delivered,
    /// The primary would accept mail for the recipient. Only with [`Mail::only_ask`].
    Known,
    /// The message will be tried again.
    Deferred,
    /// The primary, or a limit that it announced, refused the recipient or the message permanently.
    Refused,
}

/// The recipients of the current mail.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) mail: Mail,
    recipient_states: Vec<RecipientState>,
    has_login: bool,
    /// MAIL was accepted, so the primary has a transaction open.
    pub(super) mail_accepted: bool,
    /// MAIL was accepted, even if that transaction is over.
    pub(super) is_sender_accepted: bool,
    /// The answer to DATA was 354.
    pub(super) data_open: bool,
    /// MAIL was written, or will be written next.
    pub(super) asked: bool,
    /// This is the first message of the session, or MAIL was answered; and no rate limit came before that answer.
    pub(super) is_tried: bool,
    /// Everything that the primary needs to deliver was written, but its reply has not arrived.
    pub(super) sent: bool,
    /// The primary has accepted the message after BDAT.
    pub(super) is_chunk_accepted: bool,
}

#[derive(Debug)]
enum RecipientState {
    Asked,
    Accepted(String),
    Settled(Settled),
}

#[derive(Clone, Debug)]
struct Settled {
    fate: RcptStatus,
    about: Option<Subject>,
    is_for_content: bool,
    reply: String,
}

impl Settled {
    fn by(context: Context, reply: &Reply) -> Self {
        let about = reply.subject(context);
        let fate = match reply.severity() {
            Severity::Done => RcptStatus::Delivered,
            Severity::Never if about.may_end_mail() => RcptStatus::Refused,
            // A 3yz reply has no meaning here, and is handled earlier.
            Severity::GoOn | Severity::Later | Severity::Never => RcptStatus::Deferred,
        };
        Self {
            fate,
            about: (fate != RcptStatus::Delivered).then_some(about),
            is_for_content: context.stage == Stage::Content,
            reply: reply.recorded(),
        }
    }

    fn without_answer(fate: RcptStatus, why: &str) -> Self {
        Self {
            fate,
            about: None,
            is_for_content: false,
            reply: recordable(why),
        }
    }
}

impl Transaction {
    /// At most `recipients_max` recipients are used. The others are deferred.
    pub(super) fn new(mut mail: Mail, recipients_max: usize, has_login: bool) -> Self {
        let known = mail.envelope.recipients.len();
        mail.recipients.retain(|index| (*index as usize) < known);
        let recipient_states = (0..mail.recipients.len())
            .map(|at| {
                if at < recipients_max {
                    RecipientState::Asked
                } else {
                    RecipientState::Settled(Settled {
                        fate: RcptStatus::Deferred,
                        about: Some(Subject::Recipients),
                        is_for_content: false,
                        reply: "not tried yet: the primary takes fewer recipients at a time"
                            .to_owned(),
                    })
                }
            })
            .collect();
        Self {
            mail,
            recipient_states,
            has_login,
            mail_accepted: false,
            is_sender_accepted: false,
            data_open: false,
            asked: false,
            is_tried: false,
            sent: false,
            is_chunk_accepted: false,
        }
    }

    pub(super) fn context(&self, stage: Stage) -> Context {
        let has_login = self.has_login;
        Context { stage, has_login }
    }

    /// The indices in `mail.recipients` that need a RCPT.
    pub(super) fn positions_to_ask(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.recipient_states.len())
            .filter(|at| matches!(self.recipient_states[*at], RecipientState::Asked))
    }

    /// Sets the result of a recipient without asking the primary.
    pub(super) fn settle_unasked(&mut self, at: usize, fate: RcptStatus, why: &str) {
        let fate = if self.mail.only_ask {
            RcptStatus::Deferred
        } else {
            fate
        };
        if let Some(state @ RecipientState::Asked) = self.recipient_states.get_mut(at) {
            *state = RecipientState::Settled(Settled::without_answer(fate, why));
        }
    }

    pub(super) fn is_any_to_ask(&self) -> bool {
        self.positions_to_ask().next().is_some()
    }

    pub(super) fn is_any_accepted(&self) -> bool {
        self.recipient_states
            .iter()
            .any(|state| matches!(state, RecipientState::Accepted(_)))
    }

    /// Takes the primary's answer to RCPT for `at`. After a refused MAIL the answer means nothing.
    pub(super) fn answer_rcpt(&mut self, at: usize, reply: &Reply) {
        let any_accepted = self.is_any_accepted();
        let context = self.context(Stage::Recipient);
        let Some(state @ RecipientState::Asked) = self.recipient_states.get_mut(at) else {
            return;
        };
        let mut settled = Settled::by(context, reply);
        // RFC 5321 section 4.5.3.1.10 has 452 for too many recipients, and "Clients SHOULD treat a 552 code in this
        // case as a temporary, rather than permanent, failure". For the only recipient, 552 is about the mailbox.
        let is_vague = settled.about != Some(Subject::Mailbox);
        if any_accepted && (reply.code == 552 || reply.code == 452 && is_vague) {
            settled.fate = RcptStatus::Deferred;
            settled.about = Some(Subject::Recipients);
        }
        // The result of a recipient verification is cached for other messages, so it must be about the mailbox.
        let is_unknown = || {
            matches!(
                MailboxState::from_reply(&settled.reply),
                Some(MailboxState::Unknown | MailboxState::Unavailable)
            )
        };
        if self.mail.only_ask && settled.fate == RcptStatus::Refused && !is_unknown() {
            settled.fate = RcptStatus::Deferred;
        }
        *state = match settled.fate {
            RcptStatus::Delivered | RcptStatus::Known => RecipientState::Accepted(settled.reply),
            RcptStatus::Deferred | RcptStatus::Refused => RecipientState::Settled(settled),
        };
    }

    /// The indices of the accepted recipients, which get the message.
    pub(super) fn positions_accepted(&self) -> impl Iterator<Item = usize> + '_ {
        let accepted =
            |at: &usize| matches!(self.recipient_states[*at], RecipientState::Accepted(_));
        (0..self.recipient_states.len()).filter(accepted)
    }

    /// Takes the answer for one recipient (RFC 2033 section 4.2).
    pub(super) fn answer_one(&mut self, at: usize, reply: &Reply) {
        let context = self.context(Stage::Content);
        if let Some(state @ RecipientState::Accepted(_)) = self.recipient_states.get_mut(at) {
            *state = RecipientState::Settled(Settled::by(context, reply));
        }
    }

    /// Applies one answer to every recipient without a result.
    pub(super) fn answer(&mut self, stage: Stage, reply: &Reply) {
        self.settle_all(Settled::by(self.context(stage), reply));
    }

    /// Gives every recipient without a result this fate, although the primary has not answered.
    pub(super) fn settle(&mut self, fate: RcptStatus, why: &str) {
        self.settle_all(Settled::without_answer(fate, why));
    }

    fn settle_all(&mut self, mut settled: Settled) {
        if self.mail.only_ask {
            settled.fate = RcptStatus::Deferred;
        }
        for state in &mut self.recipient_states {
            if !matches!(state, RecipientState::Settled(..)) {
                *state = RecipientState::Settled(settled.clone());
            }
        }
    }

    pub(super) fn into_outcome(self, in_doubt: bool, connection_failed: bool) -> SmtpResult {
        let results = self
            .mail
            .recipients
            .iter()
            .zip(self.recipient_states)
            .map(|(recipient, state)| {
                let Settled {
                    fate,
                    about,
                    is_for_content,
                    reply,
                } = match state {
                    RecipientState::Settled(settled) => settled,
                    RecipientState::Accepted(reply) if self.mail.only_ask => Settled {
                        fate: RcptStatus::Known,
                        about: None,
                        is_for_content: false,
                        reply,
                    },
                    RecipientState::Asked | RecipientState::Accepted(_) => {
                        Settled::without_answer(RcptStatus::Deferred, "not decided by the primary")
                    }
                };
                RecipientResult {
                    recipient: *recipient,
                    fate,
                    about,
                    is_for_content,
                    reply,
                }
            })
            .collect();
        SmtpResult {
            results,
            in_doubt,
            connection_failed,
            asked: self.asked,
            is_untried: connection_failed && self.asked && !self.is_tried && !in_doubt,
            is_sender_accepted: self.is_sender_accepted,
        }
    }
}
