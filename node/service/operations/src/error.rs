//! Why an operation failed. Each interface maps this error once, and words the fix in its own terms.

use holdfast_cluster::ProposeError;
use holdfast_cluster::acceptor::NotAccepted;
use holdfast_cluster::membership::MembershipError;
use holdfast_ledger::{KvError, Refusal};
use holdfast_mail::{Advised, Domain};
use holdfast_system::compute::Busy;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub struct Error {
    pub kind: Kind,
    /// The ledger's rule that forbids the operation, for programs.
    pub reason: Option<Refusal>,
    /// What has happened and what is safe, in words that are true in each interface.
    pub why: String,
    pub fix: Option<Fix>,
    /// See [`Self::brief`]. `None`: the same as `why`.
    pub brief: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An argument is wrong.
    Wrong,
    NotFound,
    Exists,
    /// The state of the cluster does not allow it.
    Conflict,
    /// A list of recipients was not fetched. The old list stays, and the record of its source has the reason.
    NotFetched,
    TooOften,
    /// The operation may succeed in a moment.
    Unavailable,
    /// The change may have been made, or may still be made.
    InDoubt,
    /// Only a part of the operation is done.
    Unfinished,
    /// This node cannot read its state.
    Unreadable,
    /// Another fault of this node.
    Broken,
}

/// What the person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fix {
    /// Advice that is true in each interface.
    Advice(String),
    /// Advice that names commands or flags. Only operators see it.
    Operator(String),
    /// Nothing was changed, and the same request may succeed.
    TryAgain,
    /// Check whether the change was made before repeating it.
    LookFirst,
    /// Repeat the request to do the remaining work.
    RepeatToFinish,
    /// Repeat the request, and confirm that queued mail should expire.
    ExpireNow,
    /// Ask an operator to allow private addresses.
    AllowPrivate,
    /// Cancel the order that has this name.
    CancelOrder(Domain),
    /// Wait until the node has opened its data.
    AwaitStart,
    /// Upgrade the members that the node waits for.
    AwaitConversion,
    /// Nothing is left to do, and `why` says so in a whole sentence.
    NotNeeded,
}

macro_rules! constructors {
    ($($name:ident: $kind:ident),*) => {
        impl Error {
            $(pub fn $name(text: impl ToString) -> Self {
                Self::advised(Kind::$kind, text.to_string().into())
            })*
        }
    };
}

constructors! {
    wrong: Wrong, not_found: NotFound, exists: Exists, conflict: Conflict, too_often: TooOften,
    unavailable: Unavailable, in_doubt: InDoubt, unfinished: Unfinished, broken: Broken
}

impl Error {
    /// The error for a failure that a lower crate or another node has reported.
    pub fn advised(kind: Kind, Advised { why, fix }: Advised) -> Self {
        Self {
            kind,
            reason: None,
            why,
            fix: fix.map(Fix::Operator),
            brief: None,
        }
    }

    /// Adds to `why` that nothing was changed.
    #[must_use]
    pub fn unchanged(mut self) -> Self {
        self.brief = Some(self.why.clone());
        self.why.push_str("; nothing was changed");
        self
    }

    /// `why` without "nothing was changed", for a page that says so itself.
    pub fn brief(&self) -> &str {
        self.brief.as_deref().unwrap_or(&self.why)
    }

    /// Like [`Self::brief`]. What went wrong between the nodes is only logged, because customers cannot act on it.
    pub fn for_customers(&self) -> &str {
        let why = match (self.kind, self.reason, &self.fix) {
            (_, Some(Refusal::NotFinalized), _) => {
                return "your provider has to finish an upgrade first";
            }
            (Kind::Unavailable, _, Some(Fix::TryAgain)) => {
                "our servers are busy, or too few of them answer"
            }
            (Kind::InDoubt, ..) => "it is not known whether it was done, so check that first",
            (Kind::Unfinished, ..) => "only a part is saved",
            (Kind::Unreadable, ..) => "this server cannot read its state",
            _ => return self.brief(),
        };
        tracing::info!(why = self.why, "a customer's request has failed");
        why
    }

    #[must_use]
    pub fn reworded(self, why: String) -> Self {
        let brief = None;
        Self { why, brief, ..self }
    }

    #[must_use]
    pub fn operator_fix(self, fix: impl Into<String>) -> Self {
        self.with(Fix::Operator(fix.into()))
    }

    #[must_use]
    pub fn with(self, fix: Fix) -> Self {
        let fix = Some(fix);
        Self { fix, ..self }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        use Refusal as R;
        let kind = match refusal {
            R::UnknownDomain | R::UnknownAccount | R::UnknownPlan | R::UnknownToken => {
                Kind::NotFound
            }
            R::UnknownNode | R::UnknownDrill | R::UnknownTarget | R::NotGranted | R::NoAcme => {
                Kind::NotFound
            }
            R::DomainExists | R::AccountExists | R::PlanExists | R::TokenExists => Kind::Exists,
            _ => Kind::Conflict,
        };
        Self {
            reason: Some(refusal),
            brief: Some(refusal.brief().into()),
            ..Self::advised(kind, refusal.what().into())
        }
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotProposed(why) => Self::unavailable(why).with(Fix::TryAgain),
            ProposeError::Unknown(why) => Self::in_doubt(why).with(Fix::LookFirst),
        }
    }
}

impl From<NotAccepted> for Error {
    fn from(why: NotAccepted) -> Self {
        match why {
            NotAccepted::ByLedger(_) => Self::unavailable(why),
            _ => Self::unavailable(why).with(Fix::TryAgain),
        }
    }
}

impl From<MembershipError> for Error {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(why) => Self::advised(Kind::Conflict, why),
            MembershipError::NotAToken | MembershipError::TornToken => Self::wrong(error),
            MembershipError::Unreachable { .. } => Self::unavailable(error).operator_fix(
                "check that those nodes run, and that their firewalls admit this machine at the cluster port; then \
                 run the same command again",
            ),
            MembershipError::InDoubt(why) => Self::advised(Kind::InDoubt, why),
            MembershipError::Certificate(_) => Self::broken(error),
        }
    }
}

impl From<Busy> for Error {
    fn from(busy: Busy) -> Self {
        Self::unavailable(busy).with(Fix::TryAgain)
    }
}

impl From<KvError> for Error {
    fn from(KvError(why): KvError) -> Self {
        let why = format!("this node cannot read its state: {why}");
        Self::advised(Kind::Unreadable, why.into())
    }
}
