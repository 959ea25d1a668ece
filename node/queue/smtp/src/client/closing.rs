//! How a session ends, and what that means for the message that is being sent.

use holdfast_mail::answer::{Stage, Subject};
use holdfast_mail::mutant;

use super::reply::{REPLY_BYTES_MAX, REPLY_LINE_BYTES_MAX, Reply};
use super::{Awaited, Phase, RcptStatus, Session, Timeout};

/// Why a session is over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    #[error("closed in good order")]
    Quit,
    /// The primary accepts no mail now: it refused the session in its greeting or its answer to EHLO, or sent 421, or
    /// the session has reached its limit of messages.
    #[error("the primary takes no mail now: {0}")]
    Busy(String),
    #[error(
        "the connection was lost while waiting for the {}: {why}",
        .awaited.map_or("next message", Timeout::awaited)
    )]
    Lost { awaited: Option<Timeout>, why: Loss },
    #[error("the primary does not speak SMTP as it should: {0}")]
    Violation(#[from] Violation),
    /// The primary lacks something that the settings require.
    #[error("nothing was sent: {0}")]
    Unfit(&'static str),
    #[error("nothing was sent: the primary offers neither AUTH PLAIN nor AUTH LOGIN")]
    NoLogin,
    #[error("the primary refused the login: {0}")]
    LoginRefused(String),
    /// The session failed at or after XCLIENT, before any message. A session without XCLIENT might succeed.
    #[error("the primary does not take the original client of the mail (XCLIENT): {0}")]
    ClientRefused(String),
    /// The primary has understood XCLIENT or the PROXY header, and refuses the original client with this reply.
    #[error("the primary refuses the original client of the mail: {0}")]
    ClientDenied(String),
    /// The content may have been read as commands, so the session cannot go on. A new one can use DATA.
    #[error("the primary offers CHUNKING, but does not take BDAT: {0}")]
    ChunkRefused(String),
    /// This node could not send its own copy of the message completely. In SMTP, only closing the connection
    /// cancels a message.
    #[error("this node could not read the complete message, so nothing counts as sent: {0}")]
    Abandoned(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("it was closed or reset")]
    Disconnected,
    #[error("no answer came within the time limit of RFC 5321 section 4.5.3.2")]
    TimedOut,
}

impl Closed {
    /// Whether the connection was lost before the primary had greeted.
    pub fn is_before_greeting(&self) -> bool {
        matches!(self, Self::Lost { awaited, .. } if *awaited == Some(Timeout::Banner))
    }

    /// Whether the primary kept the connection open and said nothing.
    pub fn is_silence(&self) -> bool {
        matches!(self, Self::Lost { why, .. } if *why == Loss::TimedOut)
    }
}

/// How the primary broke the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("a line of a reply has more than {REPLY_LINE_BYTES_MAX} bytes")]
    LineTooLong,
    #[error("a reply has more than {REPLY_BYTES_MAX} bytes")]
    ReplyTooLong,
    #[error("a line is not an SMTP reply")]
    NotAReply,
    #[error("the lines of one reply have different codes")]
    MixedCodes,
    #[error("{code} instead of the {awaited}")]
    Unexpected { code: u16, awaited: &'static str },
    #[error("it accepted DATA, but no recipient")]
    DataWithoutRecipients,
    #[error("{code} came unasked")]
    Unasked { code: u16 },
    #[error("unencrypted bytes followed the answer to STARTTLS; an attacker may inject replies")]
    Injected,
}

impl Session {
    pub(super) fn send_quit(&mut self) {
        self.phase = Phase::Quitting;
        self.out.extend_from_slice(b"QUIT\r\n");
        self.expect(Awaited::Quit);
    }

    /// The primary ends the session with its answer to a command. That is no outage if the answer is about a mailbox, a
    /// message or a rate limit.
    pub(super) fn closed_by_primary(&mut self, answered: Awaited, reply: &Reply) {
        if let Some(mut transaction) = self.transaction.take() {
            transaction.sent = false;
            let stage = match answered {
                Awaited::Rcpt(at) => {
                    transaction.answer_rcpt(at, reply);
                    transaction.settle(RcptStatus::Deferred, &reply.recorded());
                    Stage::Recipient
                }
                Awaited::Rset | Awaited::Mail => Stage::Mail,
                _ => Stage::Content,
            };
            transaction.answer(stage, reply);
            let about = reply.subject(transaction.context(stage));
            // Before MAIL has an answer, the rate says nothing about the message.
            let is_untried = about == Subject::Rate && stage == Stage::Mail;
            transaction.is_tried &= !is_untried;
            let connection_failed = is_untried || about.is_outage();
            self.outcome = Some(transaction.into_outcome(false, connection_failed));
        }
        self.fail_busy(reply);
    }

    pub(super) fn fail_busy(&mut self, reply: &Reply) {
        // After a reply to the end of the data the result is certain: RFC 5321 section 4.2.5 forbids the server to
        // deliver after 4yz.
        if let Some(transaction) = &mut self.transaction {
            transaction.sent = false;
            transaction.settle(RcptStatus::Deferred, &reply.recorded());
        }
        self.fail(Closed::Busy(reply.recorded()));
    }

    pub(super) fn unexpected(&mut self, awaited: Awaited, reply: &Reply) {
        let violation = Violation::Unexpected {
            code: reply.code,
            awaited: awaited.timeout().awaited(),
        };
        self.fail(violation.into());
    }

    pub(super) fn connection_lost(&mut self, why: Loss) {
        if self.phase == Phase::Quitting {
            self.phase = Phase::Closed(Closed::Quit);
            return;
        }
        // If commands and content were sent in one flight, a primary that closes without an answer to MAIL has probably
        // not read the content. A silent one may still be working on it.
        if let Some(transaction) = &mut self.transaction
            && why == Loss::Disconnected
            && self.awaited.contains(&Awaited::Mail)
        {
            transaction.sent = false;
        }
        let awaited = self.wait().map(|wait| wait.timeout);
        self.fail(Closed::Lost { awaited, why });
    }

    /// Ends the session. RFC 5321 section 3.8: clients whose connection is lost "SHOULD … treat the mail
    /// transaction as if a 451 response had been received".
    pub(super) fn fail(&mut self, why: Closed) {
        if self.is_closed() {
            return;
        }
        let why = match why {
            Closed::ClientRefused(_) | Closed::ClientDenied(_) => why,
            _ if self.phase == Phase::Opening && self.xclient_sent => {
                Closed::ClientRefused(why.to_string())
            }
            _ => why,
        };
        if let Some(mut transaction) = self.transaction.take() {
            let fate = if transaction.sent && mutant("delivered-before-250") {
                RcptStatus::Delivered
            } else {
                RcptStatus::Deferred
            };
            transaction.settle(fate, &why.to_string());
            let in_doubt = transaction.sent;
            self.outcome = Some(transaction.into_outcome(in_doubt, true));
        }
        self.out.clear();
        self.unsent.clear();
        self.awaited.clear();
        self.read_ahead.clear();
        self.content = None;
        self.phase = Phase::Closed(why);
    }
}
