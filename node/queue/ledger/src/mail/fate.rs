//! The states of a recipient, and the fates with which it ends.
//!
//! Each recipient of an accepted message is in one [`State`]. The first four are *open*: the cluster still has work to
//! do. The others are *finished*, and the recipient has a [`Fate`]. `exit.rs` is the only way from one to the
//! other.

use std::fmt;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Envelope, Proof, dsn, mutant};
use holdfast_proto::ledger as proto;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum State {
    /// Waits for delivery.
    Queued,
    /// The primary refused it, and the refusal does not count yet.
    Refused,
    /// Neither delivered nor bounced until a person releases it.
    OnHold,
    /// A person deleted it, and can undo that for a day.
    Deleted,
    /// The primary accepted it. Listed only if the domain keeps delivered mail.
    Delivered,
    /// Not delivered, and the sender is notified.
    Bounced,
    /// Not delivered, and the sender is not notified.
    Dropped,
    /// A person ended it without a notification.
    Discarded,
}

impl State {
    pub const OPEN: [Self; 4] = [Self::Queued, Self::Refused, Self::OnHold, Self::Deleted];
    pub const FINISHED: [Self; 4] = [
        Self::Delivered,
        Self::Bounced,
        Self::Dropped,
        Self::Discarded,
    ];
    pub const UNDELIVERED: [Self; 3] = [Self::Bounced, Self::Dropped, Self::Discarded];

    pub fn is_finished(self) -> bool {
        Self::FINISHED.contains(&self)
    }

    /// The keyword in JSON and in the API.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// The state with this keyword, in any letter case.
    pub fn named(word: &str) -> Option<Self> {
        let mut all = Self::OPEN.into_iter().chain(Self::FINISHED);
        all.find(|state| state.word().eq_ignore_ascii_case(word))
    }

    /// The title of a list.
    pub fn title(self) -> &'static str {
        match self {
            Self::Queued => "Queued",
            Self::Refused => "Refused",
            Self::OnHold => "On hold",
            Self::Deleted => "Deleted",
            Self::Delivered => "Delivered",
            Self::Bounced => "Bounced",
            Self::Dropped => "Dropped",
            Self::Discarded => "Discarded",
        }
    }

    /// Of these recipients, those that ended in this state.
    pub fn recipients(self, counts: &FateCounts) -> u64 {
        match self {
            Self::Queued | Self::Refused | Self::OnHold | Self::Deleted => 0,
            Self::Delivered => counts.delivered,
            Self::Bounced => counts.bounced,
            Self::Dropped => counts.dropped,
            Self::Discarded => counts.discarded,
        }
    }

    /// Of these finished messages, those that are listed in this state.
    pub fn messages(self, counts: &crate::FinishedCounts) -> u64 {
        match self {
            Self::Queued | Self::Refused | Self::OnHold | Self::Deleted => 0,
            Self::Delivered => counts.delivered,
            Self::Bounced => counts.bounced,
            Self::Dropped => counts.dropped,
            Self::Discarded => counts.discarded,
        }
    }
}

/// How a recipient ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    Delivered,
    Bounced {
        cause: Cause,
        /// The notification has arrived. Until then it is pending, or on its way.
        is_notified: bool,
    },
    Dropped {
        cause: Cause,
        why: Silence,
    },
    Discarded {
        by: String,
    },
}

/// Why a recipient failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Cause {
    /// The primary refused it, and the refusal counts.
    Refused,
    /// Its queue lifetime was over.
    Expired,
    /// A person bounced it.
    ByHand,
}

/// Why the sender is not notified of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Silence {
    NullSender,
    /// NOTIFY of RFC 3461 does not ask for it.
    NotWanted,
    Forged,
    /// The primary refused the message as spam, and its sender is not authenticated.
    Spam,
    /// The notification was refused, or expired.
    Unreachable,
    /// The message was delivered once. Only its redelivery failed.
    DeliveredBefore,
}

impl Fate {
    /// The text for people, without a leading "bounced: " or "dropped: ".
    pub fn reason(&self) -> String {
        match self {
            Self::Delivered => "delivered".to_owned(),
            Self::Bounced { cause, is_notified } => {
                let is = if *is_notified { "was" } else { "is being" };
                format!("{cause}; the sender {is} notified")
            }
            Self::Dropped { cause, why } => format!("{cause}; the sender was not notified ({why})"),
            Self::Discarded { by } if by.is_empty() => "deleted by a person".to_owned(),
            Self::Discarded { by } => format!("deleted by {by}"),
        }
    }

    pub fn state(&self) -> State {
        match self {
            Self::Delivered => State::Delivered,
            Self::Bounced { .. } => State::Bounced,
            Self::Dropped { .. } => State::Dropped,
            Self::Discarded { .. } => State::Discarded,
        }
    }

    /// Whether only the customer can learn of the loss: the mail expired and its sender gets no expected bounce, or a
    /// redelivery expired.
    pub fn is_missed(&self) -> bool {
        matches!(self, Self::Dropped { cause: Cause::Expired, why } if why.is_unexpected())
            || self.is_expired_redelivery()
    }

    /// Whether the recipient's bounce is not delivered yet.
    pub(crate) fn awaits_bounce(&self) -> bool {
        matches!(
            self,
            Self::Bounced {
                is_notified: false,
                ..
            }
        )
    }

    /// The mail was delivered once, and expired when it was to be delivered again.
    pub(crate) fn is_expired_redelivery(&self) -> bool {
        matches!(
            self,
            Self::Dropped {
                cause: Cause::Expired,
                why: Silence::DeliveredBefore
            }
        )
    }
}

/// For people: "dropped: it expired; the sender was not notified (…)".
impl fmt::Display for Fate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if matches!(self, Self::Bounced { .. } | Self::Dropped { .. }) {
            write!(f, "{}: ", self.state().word())?;
        }
        f.write_str(&self.reason())
    }
}

impl Cause {
    /// The keyword in JSON and in the API.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "the server refused it",
            Self::Expired => "it expired",
            Self::ByHand => "a person bounced it",
        })
    }
}

impl Silence {
    /// Why the sender would not be notified if this recipient failed now. `None`: it would be. `is_spam`: the
    /// primary's last answer was a refusal as spam.
    pub fn for_recipient(
        envelope: &Envelope,
        recipient: u32,
        cause: Cause,
        is_spam: bool,
    ) -> Option<Self> {
        let to = envelope.recipients.get(recipient as usize);
        if !to.is_some_and(|to| dsn::is_due(&envelope.reverse_path, to, Kind::Failed)) {
            return Some(if dsn::has_address(&envelope.reverse_path) {
                Self::NotWanted
            } else {
                Self::NullSender
            });
        }
        if cause == Cause::ByHand {
            None
        } else if is_forged(envelope) {
            Some(Self::Forged)
        } else {
            (is_spam && envelope.proof() == Proof::Unknown).then_some(Self::Spam)
        }
    }

    /// Like [`Self::for_recipient`], for a recipient with this last answer. A failed redelivery causes no second bounce.
    pub(crate) fn after(envelope: &Envelope, answer: &proto::Answer, cause: Cause) -> Option<Self> {
        match answer.before() {
            proto::State::Delivered => Some(Self::DeliveredBefore),
            proto::State::Bounced => None,
            _ => Self::for_recipient(envelope, answer.recipient, cause, answer.spam),
        }
    }

    /// Whether the sender expects a notification.
    pub fn is_unexpected(self) -> bool {
        match self {
            Self::Forged | Self::Spam | Self::Unreachable => true,
            Self::NullSender | Self::NotWanted | Self::DeliveredBefore => false,
        }
    }

    /// The keyword in JSON and in the API.
    pub fn word(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NullSender => "the message has no sender address",
            Self::NotWanted => "the sender asked for no notification",
            Self::Forged => "the sender address looks forged",
            Self::Spam => "it was refused as spam, and the sender is not proven",
            Self::Unreachable => "the notification could not be delivered",
            Self::DeliveredBefore => "the message was delivered once before",
        })
    }
}

/// Whether the sender gets no notifications.
pub(crate) fn is_forged(envelope: &Envelope) -> bool {
    match envelope.proof() {
        Proof::Authenticated => false,
        Proof::Forged => true,
        Proof::Unknown | Proof::DnsFailed => mutant("unknown-is-forged"),
    }
}

/// Recipients that got a fate. Each accepted or reopened recipient is open, or counts in one of the four states.
pub use holdfast_proto::ledger::FateCounts;

pub(crate) fn count(counts: &mut FateCounts, fate: &Fate, raises_alert: bool) {
    *match fate {
        Fate::Delivered => &mut counts.delivered,
        Fate::Bounced { .. } => &mut counts.bounced,
        Fate::Dropped { .. } => &mut counts.dropped,
        Fate::Discarded { .. } => &mut counts.discarded,
    } += 1;
    counts.missed += u64::from(fate.is_missed() && raises_alert);
}

pub(crate) fn sum(a: FateCounts, b: FateCounts) -> FateCounts {
    FateCounts {
        delivered: a.delivered.saturating_add(b.delivered),
        bounced: a.bounced.saturating_add(b.bounced),
        dropped: a.dropped.saturating_add(b.dropped),
        discarded: a.discarded.saturating_add(b.discarded),
        missed: a.missed.saturating_add(b.missed),
        reopened: a.reopened.saturating_add(b.reopened),
    }
}
