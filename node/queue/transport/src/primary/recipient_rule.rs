//! How a domain validates its recipients now. Port 25 obeys a [`RecipientRule`], and the command line and the pages
//! describe the same value, so that they cannot disagree.

use std::time::Duration;

use holdfast_ledger::query::{self, OpenList};
use holdfast_ledger::{KvError, KvRead, Policy, Probation, WhileUp};
use holdfast_mail::checkup::Leaves;
use holdfast_mail::{Domain, Timestamp};

use super::health;

/// The list is consulted first, and then the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecipientRule {
    pub list: ListRule,
    pub callouts: CalloutRule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListRule {
    Off,
    /// The list is turned on, and accepts every name.
    Open(OpenList),
    InForce(UnlistedReply),
}

/// What a name gets that a list in force lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnlistedReply {
    /// 451, unless the primary is asked and answers.
    Deferred,
    /// As `Deferred`, although the operator has chosen 550. The list is known to be incomplete.
    DeferredInDoubt,
    /// 550, and the primary is not asked.
    Rejected,
}

/// When the primary is asked about a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CalloutRule {
    Never,
    /// While it answers, about a name that no list vouches for.
    WhileUp,
    /// Only the names that it has confirmed are accepted.
    Verify,
    /// As `Verify`, but it has confirmed an invented name.
    VerifyCatchAll,
    /// Verification is chosen, but delivery is paused or the domain has moved. The primary may lack mailboxes then, so
    /// it is not asked.
    VerifyStopped,
}

/// For how long after its return the primary's refusal of a recipient gives 451 instead of 550.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalWait {
    None,
    Probation,
    /// A day, and at least the probation.
    Day,
}

impl RecipientRule {
    pub fn read(
        view: &dyn KvRead,
        domain: &Domain,
        policy: &Policy,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let open = if policy.listed_only {
            query::open_list(view, domain)?
        } else {
            None
        };
        Self::with_list(view, domain, policy, open, now)
    }

    /// The rule after a change of the list, which is then `open`, or else accepts only its names.
    pub fn with_list(
        view: &dyn KvRead,
        domain: &Domain,
        policy: &Policy,
        open: Option<OpenList>,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let list = match open {
            _ if !policy.listed_only => ListRule::Off,
            None if !query::defers_unlisted(view, domain, now)? => {
                ListRule::InForce(UnlistedReply::Rejected)
            }
            // Verification decides about every name that the list does not reject.
            _ if policy.verify => ListRule::Off,
            Some(open) => ListRule::Open(open),
            None if policy.defer_unlisted => ListRule::InForce(UnlistedReply::Deferred),
            None => ListRule::InForce(UnlistedReply::DeferredInDoubt),
        };
        let callouts = if !policy.verify {
            CalloutRule::without_verification(policy, list)
        } else if policy.stop.is_some() {
            CalloutRule::VerifyStopped
        } else if query::cached_answer(view, domain, "")?.is_some_and(|invented| invented.takes) {
            CalloutRule::VerifyCatchAll
        } else {
            CalloutRule::Verify
        };
        Ok(Self { list, callouts })
    }

    /// Whether invented names are kept out in an outage, at the latest when delivery goes on.
    pub fn is_set_up(self) -> bool {
        self.list.is_in_force()
            || matches!(
                self.callouts,
                CalloutRule::Verify | CalloutRule::VerifyStopped
            )
    }
}

impl ListRule {
    pub fn is_in_force(self) -> bool {
        matches!(self, Self::InForce(_))
    }

    pub fn rejects(self) -> bool {
        self == Self::InForce(UnlistedReply::Rejected)
    }
}

impl CalloutRule {
    fn without_verification(policy: &Policy, list: ListRule) -> Self {
        // A passed session gets the primary's own reply.
        let is_passed = policy.while_up == WhileUp::Pass && !list.is_in_force();
        let gets_mail = policy.stop.is_none() && health::leaves(policy) == Leaves::Delivered;
        if policy.ask_primary && gets_mail && !is_passed {
            Self::WhileUp
        } else {
            Self::Never
        }
    }

    pub fn verifies(self) -> bool {
        matches!(self, Self::Verify | Self::VerifyCatchAll)
    }
}

impl RefusalWait {
    pub fn from_policy(policy: &Policy) -> Self {
        if policy.probation == Probation::For(Duration::ZERO) {
            Self::None
        } else if policy.defer_unlisted {
            Self::Day
        } else {
            Self::Probation
        }
    }
}
