//! The address verification cache: which recipients a primary has accepted or refused when it was probed.

pub(crate) mod apply;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::Policy;

/// How long a positive answer counts, at least, if the primary cannot be asked again. No primary is down for longer,
/// even if mail is queued without a time limit.
const POSITIVE_KEPT: Duration = Duration::from_secs(366 * 24 * 3600);

/// The primary's answer about one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachedAnswer {
    /// Whether the primary accepts mail for the name.
    pub takes: bool,
    pub at: Timestamp,
    pub reply: String,
    /// The node that asked.
    pub node: NodeId,
}

/// What the cached answers say about a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecipientStatus {
    Taken,
    Refused,
    /// Ask the primary. If it does not answer, accept the recipient.
    TakenUnlessRefused,
    /// Ask the primary. Nothing is known.
    Unknown,
}

impl CachedAnswer {
    pub(crate) fn from_row(row: proto::CachedAnswerRow) -> Self {
        Self {
            takes: row.takes,
            at: Timestamp(row.at_ms),
            reply: row.reply,
            node: NodeId(row.node),
        }
    }

    /// An expired positive answer still counts while the primary cannot be reached.
    pub fn status(&self, policy: &Policy, now: Timestamp) -> RecipientStatus {
        let fresh = self
            .at
            .plus(if self.takes { policy.yes } else { policy.no })
            > now;
        match (self.takes, fresh) {
            (true, true) => RecipientStatus::Taken,
            (false, true) => RecipientStatus::Refused,
            (true, false) if !self.is_obsolete(policy, now) => RecipientStatus::TakenUnlessRefused,
            _ => RecipientStatus::Unknown,
        }
    }

    pub(crate) fn is_obsolete(&self, policy: &Policy, now: Timestamp) -> bool {
        let kept = if self.takes {
            policy.yes.max(POSITIVE_KEPT)
        } else {
            policy.no
        };
        self.at.plus(kept) <= now
    }
}
