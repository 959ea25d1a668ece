//! The results of attempts to deliver mail and notifications.

pub(crate) mod apply;
pub(crate) mod judge;

use holdfast_mail::MessageId;
use holdfast_proto::ledger as proto;

use crate::wire::field::Field;
use crate::{Seq, Undecodable, wire};

/// The result for one recipient in one delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptResult {
    pub message: MessageId,
    /// Index in the envelope's recipients.
    pub recipient: u32,
    pub verdict: AttemptStatus,
    /// The primary's answer; cut at [`crate::REPLY_TEXT_BYTES_MAX`].
    pub reply: String,
    /// The reply is a filter's `5.7.x` after the content. A sender that is not authenticated gets no bounce for it.
    pub is_by_filter: bool,
    /// The primary knew the original client, so its reply may be about that client and not about the node.
    pub is_client_named: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptStatus {
    /// The primary accepted the message: 2xx after the final dot.
    Delivered,
    /// Delivered to a server without DSN support, so the cluster sends a requested notice of success (RFC 3461).
    Relayed,
    /// To be tried again.
    Deferred,
    /// To be tried again. The message may have been delivered: the connection broke before the answer.
    InDoubt,
    /// To be tried again, first by the other nodes: the answer is known to be about this node.
    Blocked,
    /// Like `Blocked`, but without a wait: the server throttles this node, cuts it off, or does not answer it.
    Stalled,
    /// A refusal that every node would get, such as a certain "no such user".
    RefusedForAll,
    /// A refusal of the recipient, in words that may also mean that this node is blocked.
    RefusedRecipient,
    /// Any other 5xx. The message is kept until the refusal counts (`mail/probation/`).
    Refused,
    /// Refused because of the message's content or reputation. A sender who is not authenticated gets no bounce.
    RefusedAsSpam,
}

/// The result of one attempt to deliver a notification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportOutcome {
    pub seq: Seq,
    pub fate: ReportFate,
    pub reply: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportFate {
    Delivered,
    /// To be tried again.
    Deferred,
    /// Refused permanently, or too old. A notification has no sender who could be notified.
    Dropped,
}

impl AttemptStatus {
    pub fn is_delivered(self) -> bool {
        matches!(self, Self::Delivered | Self::Relayed)
    }

    pub fn is_refused(self) -> bool {
        matches!(
            self,
            Self::Refused | Self::RefusedAsSpam | Self::RefusedForAll | Self::RefusedRecipient
        )
    }

    /// A refusal that another node might not get.
    pub(crate) fn may_be_about_node(self) -> bool {
        self.is_refused() && self != Self::RefusedForAll
    }

    /// A refusal of the message's content or sender.
    pub(crate) fn refuses_content(self) -> bool {
        matches!(self, Self::Refused | Self::RefusedAsSpam)
    }
}

impl ReportOutcome {
    pub(crate) fn to_proto(&self) -> proto::ReportOutcome {
        proto::ReportOutcome {
            seq: self.seq.0,
            fate: self.fate.to_wire(),
            reply: self.reply.clone(),
        }
    }

    pub(crate) fn from_proto(outcome: proto::ReportOutcome) -> Result<Self, Undecodable> {
        Ok(Self {
            seq: Seq(outcome.seq),
            fate: Field::from_wire("fate", outcome.fate)?,
            reply: outcome.reply,
        })
    }
}

impl AttemptResult {
    pub(crate) fn to_proto(&self) -> proto::Outcome {
        proto::Outcome {
            message: self.message.to_bytes().to_vec().into(),
            recipient: self.recipient,
            verdict: match self.verdict {
                AttemptStatus::Delivered | AttemptStatus::Relayed => proto::Verdict::Delivered,
                AttemptStatus::Deferred => proto::Verdict::Deferred,
                AttemptStatus::InDoubt => proto::Verdict::InDoubt,
                AttemptStatus::Blocked => proto::Verdict::Blocked,
                AttemptStatus::Stalled => proto::Verdict::Stalled,
                AttemptStatus::RefusedForAll => proto::Verdict::RefusedForAll,
                AttemptStatus::Refused
                | AttemptStatus::RefusedAsSpam
                | AttemptStatus::RefusedRecipient => proto::Verdict::Refused,
            }
            .into(),
            reply: self.reply.clone(),
            relayed: self.verdict == AttemptStatus::Relayed,
            spam: self.verdict == AttemptStatus::RefusedAsSpam,
            by_filter: self.is_by_filter,
            client_named: self.is_client_named,
            of_recipient: self.verdict == AttemptStatus::RefusedRecipient,
        }
    }

    pub(crate) fn from_proto(outcome: proto::Outcome) -> Result<Self, Undecodable> {
        Ok(Self {
            message: wire::message_id(&outcome.message)?,
            recipient: outcome.recipient,
            verdict: match proto::Verdict::try_from(outcome.verdict) {
                Ok(proto::Verdict::Delivered) if outcome.relayed => AttemptStatus::Relayed,
                Ok(proto::Verdict::Delivered) => AttemptStatus::Delivered,
                Ok(proto::Verdict::Deferred) => AttemptStatus::Deferred,
                Ok(proto::Verdict::InDoubt) => AttemptStatus::InDoubt,
                Ok(proto::Verdict::Blocked) => AttemptStatus::Blocked,
                Ok(proto::Verdict::Stalled) => AttemptStatus::Stalled,
                Ok(proto::Verdict::Spared) => return Err(Undecodable::retired("verdict")),
                Ok(proto::Verdict::RefusedForAll) => AttemptStatus::RefusedForAll,
                Ok(proto::Verdict::Refused) if outcome.spam => AttemptStatus::RefusedAsSpam,
                Ok(proto::Verdict::Refused) if outcome.of_recipient => {
                    AttemptStatus::RefusedRecipient
                }
                Ok(proto::Verdict::Refused) => AttemptStatus::Refused,
                Ok(proto::Verdict::Unspecified) | Err(_) => {
                    return Err(Undecodable::unknown("verdict"));
                }
            },
            reply: outcome.reply,
            is_by_filter: outcome.by_filter,
            is_client_named: outcome.client_named,
        })
    }
}
