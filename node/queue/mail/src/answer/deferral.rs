//! Classifies a temporary failure (`4xx`) by whose problem it is.

use super::mailbox::{FULL, OF_THE_SENDER, UNKNOWN};
use super::phrases::{has_any, prose, words};
use super::{Stage, Subject, by_phrase, by_status, split};
use crate::Status;

/// The cause of a deferral. Unlike [`Subject`], this makes no guess from a reply code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeferralCause {
    /// The server has a problem, limits the rate, or has not answered.
    Server,
    Sender,
    UnknownMailbox,
    /// The mailbox is full, or gets too much mail.
    BusyMailbox,
    Unexplained,
}

impl DeferralCause {
    pub fn is_about_a_mailbox(self) -> bool {
        matches!(self, Self::UnknownMailbox | Self::BusyMailbox)
    }

    /// Reads a recorded answer. A text without a reply code describes a failed connection.
    pub fn classify(reply: &str) -> Self {
        let Some((code, text)) = split(reply) else {
            return Self::Server;
        };
        let status = Status::leading(text.trim_start());
        let by_words = || by_phrase(Stage::Unknown, code, status, &words(text));
        let about = status.and_then(by_status).or_else(by_words);
        let prose = prose(text);
        match status.map(|status| (status.subject, status.detail)) {
            Some((1, 7 | 8) | (7, 20..=24 | 27)) => Self::Sender,
            _ if has_any(&prose, OF_THE_SENDER) => Self::Sender,
            _ if about.is_some_and(Subject::concerns_all_mail) => Self::Server,
            Some((1, 1)) => Self::UnknownMailbox,
            Some((2, 1 | 2 | 121 | 122)) => Self::BusyMailbox,
            _ if has_any(&prose, UNKNOWN) => Self::UnknownMailbox,
            _ if has_any(&prose, FULL) => Self::BusyMailbox,
            _ => Self::Unexplained,
        }
    }
}
