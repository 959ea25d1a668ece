//! Finished mail: recipients that have their fate, and are still listed.
//!
//! A message has one row for each domain, which includes the domain's hosts. The row has all that a list shows, so it
//! can outlive the content. Finished mail counts for no quota and no bill. `customers/allowance/mod.rs` has its bound.

pub(crate) mod apply;
pub(crate) mod queries;
pub(crate) mod redeliver;

use holdfast_mail::{MessageId, Summary, Timestamp};
use holdfast_proto::ledger as proto;

use crate::wire::field::Field;
use crate::{Cause, Fate, Seq, Silence, State, Undecodable, wire};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    pub seq: Seq,
    pub message: MessageId,
    /// Empty: `<>`.
    pub reverse_path: String,
    pub received_at: Timestamp,
    /// Bytes of the content.
    pub len: u64,
    /// Without `to`, which may name other customers' people.
    pub summary: Option<Box<Summary>>,
    /// In the order of the envelope.
    pub recipients: Vec<Ended>,
    pub content: Content,
    pub listed_until: Timestamp,
}

/// A recipient with its fate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The index in the envelope's recipients.
    pub recipient: u32,
    pub address: String,
    pub fate: Fate,
    pub at: Timestamp,
    /// The primary's last answer. Empty if there was none.
    pub reply: String,
    /// That answer was a refusal as spam.
    pub is_spam: bool,
    /// A person has seen the fate, so it raises no alert.
    pub is_dismissed: bool,
    /// The mail has expired after a working server deferred it, and that raises no alert.
    pub is_routine: bool,
    /// The mail has expired before the primary had answered it. Without a bounce, it is kept for the primary's return.
    pub is_unanswered: bool,
}

/// Whether a finished message can be delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Kept {
        until: Timestamp,
    },
    /// Its time was over, or it was lost with a cluster.
    Removed,
    /// The content was deleted early, because a disk was nearly full.
    Evicted,
}

/// The order in which content is evicted from a full disk. The numbers are part of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rank {
    Delivered = 0,
    SenderNotified = 1,
    Refused = 2,
    /// It waits for the primary's return, and its sender expects no bounce.
    Unanswered = 4,
    /// Never evicted: the cluster has the only copy, or the content is gone already.
    Never = 3,
}

impl Rank {
    /// The recipient has the mail, or the sender knows that it has not arrived.
    pub(crate) const COPIES: [Self; 2] = [Self::Delivered, Self::SenderNotified];
    pub(crate) const EVICTABLE: [Self; 4] = [
        Self::Delivered,
        Self::SenderNotified,
        Self::Refused,
        Self::Unanswered,
    ];
    pub(crate) const ALL: [Self; 5] = [
        Self::Delivered,
        Self::SenderNotified,
        Self::Refused,
        Self::Unanswered,
        Self::Never,
    ];

    fn of_recipient(to: &Ended) -> Self {
        match &to.fate {
            Fate::Delivered => Self::Delivered,
            Fate::Bounced {
                is_notified: true, ..
            } => Self::SenderNotified,
            Fate::Bounced {
                cause: Cause::Refused,
                ..
            }
            | Fate::Dropped {
                cause: Cause::Refused,
                ..
            } => Self::Refused,
            _ if holdfast_mail::mutant("everything-gives-way") => Self::Refused,
            Fate::Dropped { .. } if to.is_unanswered && !to.fate.is_missed() => Self::Unanswered,
            Fate::Bounced { .. } | Fate::Dropped { .. } | Fate::Discarded { .. } => Self::Never,
        }
    }
}

/// The finished messages that are listed now. A message counts in each state that it has a recipient in.
pub use proto::FinishedCountsRow as FinishedCounts;

impl Ended {
    /// The mail expired without a notification, and no person has seen that yet.
    pub fn is_missed(&self) -> bool {
        self.fate.is_missed() && !self.is_dismissed && !self.is_routine
    }

    /// The mail expired and bounced, and no person has seen that yet.
    pub fn is_expired(&self) -> bool {
        let is_expired = matches!(
            self.fate,
            Fate::Bounced {
                cause: Cause::Expired,
                ..
            }
        );
        is_expired && !self.is_dismissed && !self.is_routine
    }

    /// Whether the mail is to be delivered when the primary returns: it has expired without any reply, and without a
    /// bounce. That includes mail that has expired below feature level 11.
    pub fn awaits_primary(&self) -> bool {
        let is_expired = matches!(
            self.fate,
            Fate::Dropped {
                cause: Cause::Expired,
                ..
            }
        );
        is_expired && !is_smtp_reply(&self.reply)
    }

    /// Whether the recipient raises an alert, which a person can dismiss.
    pub fn is_unseen(&self) -> bool {
        self.is_missed() || self.is_expired()
    }
}

/// Whether a recorded answer is a server's reply, and not the text of a failed connection.
pub(crate) fn is_smtp_reply(answer: &str) -> bool {
    answer
        .get(..3)
        .is_some_and(|code| code.bytes().all(|it| it.is_ascii_digit()))
        && answer.as_bytes().get(3).is_none_or(|it| b" -".contains(it))
}

impl Finished {
    pub fn has_content(&self) -> bool {
        matches!(self.content, Content::Kept { .. })
    }

    /// The message with only the recipients in this state. `None` if there are none.
    #[must_use]
    pub fn in_state(&self, state: State) -> Option<Self> {
        let theirs = self.recipients.iter().filter(|to| to.fate.state() == state);
        let recipients: Vec<Ended> = theirs.cloned().collect();
        (!recipients.is_empty()).then(|| Self {
            recipients,
            reverse_path: self.reverse_path.clone(),
            summary: self.summary.clone(),
            ..*self
        })
    }

    /// The rank of the recipient that needs the content most.
    pub(crate) fn rank(&self) -> Rank {
        let has = |rank: &Rank| (self.recipients.iter()).any(|to| Rank::of_recipient(to) == *rank);
        let rank = Rank::ALL.into_iter().rfind(has);
        rank.filter(|_| self.has_content()).unwrap_or(Rank::Never)
    }

    /// The bytes of content that cannot be evicted.
    pub(crate) fn kept_bytes(&self) -> u64 {
        if self.has_content() && self.rank() == Rank::Never {
            self.len
        } else {
            0
        }
    }

    /// When the content is removed, or else the row.
    pub(crate) fn due_at(&self) -> Timestamp {
        match self.content {
            Content::Kept { until } => until,
            Content::Removed | Content::Evicted => self.listed_until,
        }
    }

    /// What the row adds to the counts.
    pub(crate) fn counts(&self) -> FinishedCounts {
        let has = |state| u64::from(self.recipients.iter().any(|to| to.fate.state() == state));
        FinishedCounts {
            delivered: has(State::Delivered),
            bounced: has(State::Bounced),
            dropped: has(State::Dropped),
            discarded: has(State::Discarded),
            missed: self.recipients.iter().any(Ended::is_missed).into(),
            expired: self.recipients.iter().any(Ended::is_expired).into(),
            content_bytes: if self.has_content() { self.len } else { 0 },
        }
    }

    pub(crate) fn to_row(&self) -> proto::FinishedRow {
        proto::FinishedRow {
            message: self.message.to_wire(),
            reverse_path: self.reverse_path.clone(),
            received_at_ms: self.received_at.0,
            body_len: self.len,
            summary: self.summary.as_deref().map(wire::summary_to),
            recipients: self.recipients.iter().map(Ended::to_row).collect(),
            content_until_ms: match self.content {
                Content::Kept { until } => until.0,
                Content::Removed | Content::Evicted => 0,
            },
            was_evicted: self.content == Content::Evicted,
            listed_until_ms: self.listed_until.0,
        }
    }

    pub(crate) fn from_row(seq: Seq, row: proto::FinishedRow) -> Result<Self, Undecodable> {
        let recipients = row.recipients.into_iter().map(Ended::from_row);
        Ok(Self {
            seq,
            message: wire::message_id(&row.message)?,
            reverse_path: row.reverse_path,
            received_at: Timestamp(row.received_at_ms),
            len: row.body_len,
            summary: row.summary.map(wire::summary_from),
            recipients: recipients.collect::<Result<_, _>>()?,
            content: match row.content_until_ms {
                0 if row.was_evicted => Content::Evicted,
                0 => Content::Removed,
                ms => Content::Kept {
                    until: Timestamp(ms),
                },
            },
            listed_until: Timestamp(row.listed_until_ms),
        })
    }
}

impl Ended {
    pub(crate) fn to_row(&self) -> proto::Ended {
        let is_redelivery = self.fate.is_expired_redelivery();
        let mut row = proto::Ended {
            recipient: self.recipient,
            address: self.address.clone(),
            at_ms: self.at.0,
            reply: self.reply.clone(),
            state: self.fate.state().to_wire(),
            spam: self.is_spam,
            routine: self.is_routine,
            unanswered: self.is_unanswered,
            dismissed: self.is_dismissed && !is_redelivery,
            missed_again: !self.is_dismissed && is_redelivery,
            ..proto::Ended::default()
        };
        match &self.fate {
            Fate::Delivered => {}
            Fate::Bounced { cause, is_notified } => {
                (row.cause, row.is_notified) = (cause.to_wire(), *is_notified)
            }
            Fate::Dropped { cause, why } => {
                (row.cause, row.silence) = (cause.to_wire(), why.to_wire());
            }
            Fate::Discarded { by } => row.by.clone_from(by),
        }
        row
    }

    pub(crate) fn from_row(row: proto::Ended) -> Result<Self, Undecodable> {
        let cause = || Cause::from_wire("cause", row.cause);
        let fate = match State::from_wire("state", row.state)? {
            State::Delivered => Fate::Delivered,
            State::Bounced => Fate::Bounced {
                cause: cause()?,
                is_notified: row.is_notified,
            },
            State::Dropped => Fate::Dropped {
                cause: cause()?,
                why: Silence::from_wire("silence", row.silence)?,
            },
            State::Discarded => Fate::Discarded { by: row.by },
            State::Queued | State::Refused | State::OnHold | State::Deleted => {
                return Err(Undecodable::field("state"));
            }
        };
        // An expired redelivery stores the opposite flag.
        let is_dismissed = row.dismissed || fate.is_expired_redelivery() && !row.missed_again;
        Ok(Self {
            recipient: row.recipient,
            address: row.address,
            fate,
            at: Timestamp(row.at_ms),
            reply: row.reply,
            is_spam: row.spam,
            is_routine: row.routine,
            is_unanswered: row.unanswered,
            is_dismissed,
        })
    }
}
