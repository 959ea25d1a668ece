//! Whether an answer to RCPT says that the mailbox is unknown or full. Such an answer applies to every sender.

use super::phrases::{has_any, prose};
use super::{Stage, Subject, split};
use crate::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailboxState {
    /// There is certainly no such mailbox.
    Unknown,
    /// The mailbox is disabled, or it is probably unknown but the answer does not say so clearly.
    Unavailable,
    Full,
}

pub(super) const FULL: &[&str] = &[" quota ", " overquota ", " full ", " storage "];

/// Each phrase names the mailbox: "no such" or "does not exist" may also be said of a host.
pub(super) const UNKNOWN: &[&str] = &[
    " user unknown ",
    " recipient unknown ",
    " mailbox unknown ",
    " addressee unknown ",
    " unknown user ",
    " unknown recipient ",
    " unknown mailbox ",
    " unknown local part ",
    " no such user ",
    " no such recipient ",
    " no such mailbox ",
    " no such person ",
    " no such account ",
    " no such local user ",
    " no mailbox ",
    " user not found ",
    " recipient not found ",
    " mailbox not found ",
    " user does not exist ",
    " user doesn t exist ",
    " recipient does not exist ",
    " mailbox does not exist ",
    " account does not exist ",
    " unrouteable address ",
];

pub(super) const CLOSED: &[&str] = &[
    " account disabled ",
    " account is disabled ",
    " mailbox disabled ",
    " mailbox is disabled ",
    " user disabled ",
    " account suspended ",
    " inactive ",
];

const UNAVAILABLE: &[&str] = &[
    " no such ",
    " does not exist ",
    " invalid recipient ",
    " invalid mailbox ",
    " invalid address ",
    " not a valid mailbox ",
    " mailbox unavailable ",
    " unknown address ",
    " address unknown ",
];

pub(super) const OF_THE_SENDER: &[&str] = &[" sender", " from address ", " return path "];

const OF_A_MAILBOX: &[&str] = &[
    " user ",
    " a recipient ",
    " mailbox ",
    " account ",
    " unknown ",
    " undeliverable ",
];

/// With these phrases, the answer may be about the sender or the client, and not about the mailbox.
const OF_ACCESS: &[&str] = &[
    " bounces ",
    " policy ",
    " not authorized ",
    " denied ",
    " blocked ",
    " banned ",
    " not allowed ",
    " client ",
    " ip ",
    " helo ",
];

/// Whether a recorded answer certainly says that the recipient's mailbox does not exist. Then every node would get it.
pub fn names_unknown_mailbox(reply: &str) -> bool {
    MailboxState::from_reply(reply) == Some(MailboxState::Unknown)
}

impl MailboxState {
    /// Reads a recorded answer, which begins with its code. `None`: another sender, another node or a later message may
    /// get another answer.
    pub fn from_reply(reply: &str) -> Option<Self> {
        let (code, text) = split(reply)?;
        if Subject::classify(Stage::Recipient, code, text) != Subject::Mailbox {
            return None;
        }
        let status = Status::leading(text.trim_start()).map(|it| (it.subject, it.detail));
        let prose = prose(text);
        let has = |phrases: &[&str]| has_any(&prose, phrases);
        // A server that checks the sender at RCPT uses the same phrases for a bad sender as for a bad recipient.
        if has(OF_THE_SENDER) && !matches!(status, Some((1, 1) | (2, 2))) {
            return None;
        }
        if status == Some((2, 2)) || has(FULL) || code == 552 {
            return Some(Self::Full);
        }
        let is_plain = !has(OF_THE_SENDER) && !has(OF_ACCESS);
        match status {
            _ if code < 500 => None,
            // Exchange has 5.1.10 for an unknown mailbox. A status alone is not certain: an access rule can return any
            // status.
            Some((1, 1 | 10)) if is_plain && (has(OF_A_MAILBOX) || has(UNAVAILABLE)) => {
                Some(Self::Unknown)
            }
            _ if is_plain && has(UNKNOWN) => Some(Self::Unknown),
            // Exchange Online says "5.4.1 Access denied" for an unknown mailbox.
            Some((1, 1..) | (2, 1) | (4, 1) | (7, 13)) => Some(Self::Unavailable),
            _ => (is_plain && (has(UNAVAILABLE) || has(CLOSED))).then_some(Self::Unavailable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MailboxState::{Full, Unavailable, Unknown};
    use super::*;

    #[test]
    fn a_mailbox_is_unknown_or_full_only_if_the_answer_holds_for_every_sender() {
        for (reply, state) in [
            ("550 5.1.1 <a@b.example>: User unknown", Some(Unknown)),
            (
                "550 5.4.1 Recipient address rejected: Access denied",
                Some(Unavailable),
            ),
            (
                "550 5.7.1 Recipient address rejected: User unknown",
                Some(Unknown),
            ),
            ("550 Unrouteable address", Some(Unknown)),
            ("550 5.2.2 Mailbox is full", Some(Full)),
            ("452 4.2.2 The account is over quota", Some(Full)),
            ("550 Mailbox full", Some(Full)),
            ("450 4.1.1 User unknown, for now", None),
            ("554 5.7.1 Recipient address rejected: Access denied", None),
            ("550 5.7.133 Only members may write to this group", None),
            ("550 5.1.1 Access denied", Some(Unavailable)),
            (
                "550 5.1.1 your host is not on our guest list",
                Some(Unavailable),
            ),
            (
                "550 5.1.1 Recipient address rejected: go away",
                Some(Unavailable),
            ),
            (
                "550 5.1.1 Sender address rejected: User unknown",
                Some(Unavailable),
            ),
            (
                "550 5.1.1 User unknown in relay recipient table",
                Some(Unknown),
            ),
            ("550 Invalid recipient", Some(Unavailable)),
            ("550 Access denied", None),
            ("550 Administrative prohibition", None),
            ("550 5.0.0 Not today", None),
            ("550", None),
            ("550 5.4.1 Relay Access Denied", None),
            ("550 Sender verify failed", None),
            ("550 Sender domain does not exist", None),
            ("550 Response: 550 no such user Sender verify failed", None),
            (
                "550 Bounces are only taken for signed return addresses",
                None,
            ),
            ("554 5.7.1 Relay access denied", None),
            ("the connection was lost", None),
        ] {
            assert_eq!(MailboxState::from_reply(reply), state, "{reply}");
            assert_eq!(names_unknown_mailbox(reply), state == Some(Unknown));
        }
    }
}
