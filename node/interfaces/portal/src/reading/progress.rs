//! How far a sent message has come with each recipient, for its writer and for the company's administrator.

use holdfast_ledger::State as MailState;
use holdfast_ledger::query::SENT_LATE_AFTER;
use holdfast_mail::Timestamp;
use holdfast_mail::address::to_unicode;
use holdfast_message::shown;
use holdfast_operations::whereabouts::{self, Reader, Reason};

pub(crate) struct Recipient {
    pub(crate) address: String,
    pub(crate) is_blind: bool,
    pub(crate) state: State,
    pub(crate) says: String,
    /// As in [`whereabouts::Says`].
    pub(crate) cause: String,
    /// What happens next. May be empty.
    pub(crate) next: String,
    /// The last reply of the recipient's server. May be empty.
    pub(crate) answer: String,
}

/// Ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Delivered,
    /// Queued for the company's own server, which has not deferred it. In an outage that is as it should be.
    WithColleague,
    Waiting,
    Late,
    /// The refusal does not count yet, so the message is kept.
    Refused,
    Failed,
}

impl State {
    /// The label on the page, which is also the class in `mail.css`.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::WithColleague => "Sent",
            Self::Delivered => "Delivered",
            Self::Waiting => "Queued",
            Self::Late => "Late",
            Self::Refused => "Refused",
            Self::Failed => "Failed",
        }
    }

    pub(crate) fn is_trouble(self) -> bool {
        self > Self::Waiting
    }
}

impl Recipient {
    /// For a recipient of which only the delivery is known.
    pub(crate) fn delivered(address: &str) -> Self {
        Self {
            address: shown(&to_unicode(address)),
            is_blind: false,
            state: State::Delivered,
            says: "Delivered.".to_owned(),
            cause: String::new(),
            next: String::new(),
            answer: String::new(),
        }
    }

    pub(crate) fn from_whereabouts(
        to: &whereabouts::Recipient,
        is_colleague: bool,
        reader: Reader,
        sent_at: Timestamp,
        now: Timestamp,
    ) -> Self {
        let may_know_reply = reader != Reader::Sender || to.is_reply_for_sender();
        let state = match to.state {
            // A delivery may have left no record, but a failure is listed.
            None if to.reason == Reason::Unlisted => return Self::delivered(&to.address),
            Some(MailState::Delivered) => return Self::delivered(&to.address),
            Some(MailState::Queued) if is_colleague && !to.is_deferred() => State::WithColleague,
            Some(MailState::Refused) if may_know_reply => State::Refused,
            state if state.is_none_or(|it| it.is_finished()) => State::Failed,
            _ if now.since(sent_at) >= SENT_LATE_AFTER => State::Late,
            _ => State::Waiting,
        };
        let has_answer = state >= State::Waiting && may_know_reply;
        let says = to.says(reader, now);
        Self {
            state,
            says: says.sentence,
            cause: says.cause,
            next: says.next,
            answer: if has_answer {
                to.reply.clone()
            } else {
                String::new()
            },
            ..Self::delivered(&to.address)
        }
    }
}

/// The state of a whole message. `None`: the reader sees no recipient.
pub(crate) fn worst(recipients: &[Recipient]) -> Option<State> {
    recipients.iter().map(|to| to.state).max()
}

/// The mark of a whole message. It does not say of all recipients what has happened to some.
pub(crate) fn label(recipients: &[Recipient]) -> &'static str {
    let is_partly = recipients.iter().any(|to| to.state < State::Refused);
    match worst(recipients) {
        Some(State::Failed) if is_partly => "Partly failed",
        Some(State::Refused) if is_partly => "Partly refused",
        state => state.map_or("", State::word),
    }
}

/// The first addresses, on one line.
pub(crate) fn names(recipients: &[Recipient]) -> String {
    const NAMED_MAX: usize = 3;
    let named = recipients.iter().take(NAMED_MAX);
    let named = Vec::from_iter(named.map(|to| to.address.as_str())).join(", ");
    match recipients.len() {
        0 => "undisclosed recipients".to_owned(),
        1..=NAMED_MAX => named,
        all => format!("{named} and {} more", all - NAMED_MAX),
    }
}
