//! Why a recipient is in its state, and what a server's reply means.

use holdfast_ledger::Cause;
use holdfast_mail::Unreached;
use holdfast_mail::answer::{
    DeferralCause, Demand, MailboxState, Subject, is_about_the_sender, is_spam,
};
use holdfast_mail::{Status, Timestamp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reason {
    /// Nothing is known to keep the message.
    Untried,
    Paused {
        until: Timestamp,
    },
    /// The domain's first MX is no longer its primary.
    Moved,
    Rehearsal,
    /// The domain gets its mail only during a receive session.
    NotSignedIn,
    Down(Unreached),
    Deferred(Meaning),
    /// The connection broke before the server's last reply.
    InDoubt,
    /// The refusal does not count yet.
    Refused(Meaning),
    OnHold,
    Damaged,
    Deleted {
        until: Timestamp,
    },
    Delivered,
    /// With the meaning of the last reply, if there was one.
    Failed(Cause, Option<Meaning>),
    Discarded,
    /// Sent mail has failed, and its cause is no longer listed.
    Undelivered,
    /// The primary took the message within the sender's session.
    Passed,
    /// Our own port did not accept the message.
    Rejected {
        is_final: bool,
    },
    /// The sender's session ended before the message was accepted.
    Incomplete,
    /// The recipient is not open, and no list has its fate.
    #[default]
    Unlisted,
}

/// What a server says with a negative reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    UnknownMailbox,
    ClosedMailbox,
    FullMailbox,
    BusyMailbox,
    Sender,
    Spam,
    TooLarge,
    Rate,
    ServerFault,
    Demand(Demand),
    Unreached(Unreached),
    Later,
    No,
    Unknown,
}

impl Reason {
    pub fn of_failure(cause: Cause, reply: &str) -> Self {
        Self::Failed(cause, (!reply.is_empty()).then(|| Meaning::classify(reply)))
    }

    /// Why no delivery is even tried, as the end of a sentence after "because".
    pub(super) fn stop(self) -> Option<&'static str> {
        match self {
            Self::Paused { .. } => Some("delivery is paused"),
            Self::Moved => Some("the domain's first MX is now another server"),
            Self::Rehearsal => Some("this is a rehearsal of a restore, which sends no mail"),
            Self::NotSignedIn => Some("no account is signed in to receive the domain's mail"),
            _ => None,
        }
    }

    /// The keyword in JSON.
    pub fn word(self) -> &'static str {
        match self {
            Self::Untried => "untried",
            Self::Paused { .. } => "paused",
            Self::Moved => "moved",
            Self::Rehearsal => "rehearsal",
            Self::NotSignedIn => "not_signed_in",
            Self::Down(_) => "down",
            Self::Deferred(_) => "deferred",
            Self::InDoubt => "in_doubt",
            Self::Refused(_) => "refused",
            Self::OnHold => "on_hold",
            Self::Damaged => "damaged",
            Self::Deleted { .. } => "deleted",
            Self::Delivered => "delivered",
            Self::Failed(cause, _) => cause.word(),
            Self::Discarded => "discarded",
            Self::Undelivered => "undelivered",
            Self::Passed => "passed",
            Self::Rejected { .. } => "rejected",
            Self::Incomplete => "incomplete",
            Self::Unlisted => "unlisted",
        }
    }
}

impl Meaning {
    pub(super) fn classify(reply: &str) -> Self {
        let Some(subject) = Subject::of_recorded(reply, false) else {
            return Self::without_reply_code(reply);
        };
        let is_final = reply.starts_with('5');
        let status = Status::leading(reply.get(3..).unwrap_or_default().trim_start());
        match (subject, MailboxState::from_reply(reply)) {
            (Subject::Us(demand), _) => Self::Demand(demand),
            _ if status.is_some_and(is_about_the_size) => Self::TooLarge,
            (Subject::Rate | Subject::Recipients, _) => Self::Rate,
            (Subject::MailboxRate, _) => Self::BusyMailbox,
            _ if is_spam(reply) => Self::Spam,
            (_, Some(MailboxState::Unknown)) => Self::UnknownMailbox,
            (_, Some(MailboxState::Unavailable)) => Self::ClosedMailbox,
            (_, Some(MailboxState::Full)) => Self::FullMailbox,
            _ if is_final && is_about_the_sender(reply) => Self::Sender,
            _ if is_final => Self::No,
            _ => match DeferralCause::classify(reply) {
                DeferralCause::Server => Self::ServerFault,
                DeferralCause::Sender => Self::Sender,
                DeferralCause::UnknownMailbox => Self::UnknownMailbox,
                DeferralCause::BusyMailbox => Self::BusyMailbox,
                DeferralCause::Unexplained => Self::Later,
            },
        }
    }

    /// A node has written the text: the connection has failed, or the message could not be offered.
    fn without_reply_code(text: &str) -> Self {
        match (Unreached::from_text(text), Status::leading(text)) {
            (_, Some(status)) if is_about_the_size(status) => Self::TooLarge,
            (Unreached::Other, Some(_)) => Self::No,
            (Unreached::Other, None) => Self::Unknown,
            (how, _) => Self::Unreached(how),
        }
    }

    /// The end of a sentence that begins with "the server". A customer can read it too.
    pub(super) fn predicate(self) -> &'static str {
        match self {
            Self::UnknownMailbox => "does not know the mailbox",
            Self::ClosedMailbox => "accepts no mail for the mailbox",
            Self::FullMailbox => "reports a full mailbox",
            Self::BusyMailbox => "reports a full or busy mailbox",
            Self::Sender => "does not accept the sender",
            Self::Spam => "treats the message as spam",
            Self::TooLarge => "accepts no message of this size",
            Self::Rate => "limits how fast it accepts mail",
            Self::ServerFault => "reports a problem of its own",
            Self::Demand(_) => "does not accept this mail from our servers",
            Self::Later => "asks to try later",
            Self::No => "does not accept the message",
            Self::Unknown => "has not accepted the message",
            Self::Unreached(how) => match how {
                Unreached::Refused => "refuses connections",
                Unreached::Silent => "does not answer",
                Unreached::NoRoute => "cannot be reached over the network",
                Unreached::NotInDns => "cannot be found in the DNS",
                Unreached::Tls => "does not offer the required encryption",
                Unreached::Login => "does not accept our login",
                Unreached::Closed | Unreached::Stalled => "answers, but accepts no mail",
                Unreached::CutOff => "drops the connection",
                Unreached::NotSmtp => "does not answer like a mail server",
                Unreached::WrongAddress => "has an address that we may not deliver to",
                Unreached::Drill => "counts as down during a drill",
                Unreached::Other => "cannot be reached",
            },
        }
    }
}

/// RFC 3463: the message is too large for the mailbox, or for the system.
fn is_about_the_size(status: Status) -> bool {
    matches!((status.subject, status.detail), (2, 3) | (3, 4))
}

/// The reason of an outage, as the end of a sentence that begins with "the server".
pub fn why_down(how: Unreached) -> &'static str {
    Meaning::Unreached(how).predicate()
}

/// A negative reply, as the end of a sentence that begins with "the server".
pub fn what_reply_means(reply: &str) -> &'static str {
    Meaning::classify(reply).predicate()
}
