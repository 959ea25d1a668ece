//! Whether an answer to RCPT says that the mailbox is unknown or full. Such an answer holds for every sender.

use super::{Stage, Subject, has_any, split, words};
use crate::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailboxState {
    /// There is no such mailbox, or it is closed.
    Unknown,
    Full,
}

const FULL: &[&str] = &[" quota ", " overquota ", " full ", " storage "];

const UNKNOWN: &[&str] = &[
    " user unknown ",
    " unknown user ",
    " unknown recipient ",
    " recipient unknown ",
    " no such ",
    " does not exist ",
];

/// The answer may be about who writes.
const OF_THE_SENDER: &[&str] = &[" bounces ", " policy ", " not authorized "];

impl MailboxState {
    /// Reads a recorded answer, which begins with its code. `None`: another sender, or a later message, may get another
    /// answer.
    #[must_use]
    pub fn of(reply: &str) -> Option<Self> {
        let (code, text) = split(reply)?;
        if Subject::of(Stage::Recipient, code, text) != Subject::Mailbox {
            return None;
        }
        let status = Status::leading(text.trim_start()).map(|it| (it.subject, it.detail));
        let words = words(text);
        // A server that checks the sender at RCPT has the same words for it as for a recipient.
        if words.contains(" sender") && !matches!(status, Some((1, 1) | (2, 2))) {
            return None;
        }
        if status == Some((2, 2)) || has_any(&words, FULL) || code == 552 {
            return Some(Self::Full);
        }
        let is_unknown = match status {
            _ if code < 500 => false,
            _ if has_any(&words, UNKNOWN) => true,
            // Exchange Online has 5.4.1 for an unknown mailbox.
            Some((1, 1..) | (2, 1) | (4, 1) | (7, 13)) => true,
            None | Some((0..=2 | 5, 0)) => {
                matches!(code, 550 | 551 | 553) && !has_any(&words, OF_THE_SENDER)
            }
            Some(_) => false,
        };
        is_unknown.then_some(Self::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::MailboxState::{Full, Unknown};
    use super::*;

    #[test]
    fn a_mailbox_is_unknown_or_full_only_if_the_answer_holds_for_every_sender() {
        for (reply, state) in [
            ("550 5.1.1 <a@b.example>: User unknown", Some(Unknown)),
            (
                "550 5.4.1 Recipient address rejected: Access denied",
                Some(Unknown),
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
            assert_eq!(MailboxState::of(reply), state, "{reply}");
        }
    }
}
