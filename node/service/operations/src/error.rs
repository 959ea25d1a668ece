//! Why an operation failed. Each door maps this once, and says the fix in its own terms.

use holdfast_cluster::ProposeError;
use holdfast_cluster::membership::MembershipError;
use holdfast_ledger::{KvError, Refusal};
use holdfast_mail::Domain;
use holdfast_system::compute::Busy;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub struct Error {
    pub kind: Kind,
    /// The rule that stands against it, for programs.
    pub reason: Option<Refusal>,
    /// What has happened and what is safe, in words that hold at each door.
    pub why: String,
    pub fix: Option<Fix>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An argument is wrong.
    Wrong,
    NotFound,
    Exists,
    /// The state of the cluster does not allow it.
    Conflict,
    TooOften,
    /// It may be possible in a moment.
    Unavailable,
    /// It may have happened, or may still happen.
    InDoubt,
    /// A part is done.
    Unfinished,
    /// This node cannot read its state.
    Unreadable,
    /// Another fault of this node.
    Broken,
}

/// What the person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fix {
    /// Words that hold at each door.
    Anywhere(String),
    /// Words for an operator at the command line. Other people do not read them.
    Operator(String),
    /// Nothing was changed, and the same request may succeed.
    TryAgain,
    /// Look whether it has happened before it is repeated.
    LookFirst,
    /// The same request does the rest.
    GoOn,
    /// Say that queued mail should expire.
    ExpireNow,
    /// Say that the names should go.
    ConfirmRemoval,
    /// Have private addresses allowed.
    AllowPrivate,
    /// Cancel the order that has this name.
    CancelOrder(Domain),
    /// Finalize the upgrade, so that finished mail is kept.
    KeepFinishedMail,
}

macro_rules! constructors {
    ($($name:ident: $kind:ident),*) => {
        impl Error {
            $(pub fn $name(text: impl ToString) -> Self {
                Self::new(Kind::$kind, &text.to_string())
            })*
        }
    };
}

constructors! {
    wrong: Wrong, not_found: NotFound, exists: Exists, conflict: Conflict, too_often: TooOften,
    unavailable: Unavailable, in_doubt: InDoubt, unfinished: Unfinished, broken: Broken
}

impl Error {
    /// Texts for operators, also those of other nodes, end with a line `fix: …`. That line becomes [`Fix::Operator`].
    fn new(kind: Kind, text: &str) -> Self {
        let (why, fix) = text.split_once("\nfix: ").unzip();
        Self {
            kind,
            reason: None,
            why: why.unwrap_or(text).to_owned(),
            fix: fix.map(|fix| Fix::Operator(fix.to_owned())),
        }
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
        let reason = Some(refusal);
        Self {
            reason,
            ..Self::new(kind, refusal.what())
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

impl From<MembershipError> for Error {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Refused(_) => Self::conflict(error),
            MembershipError::NotAToken | MembershipError::TornToken => Self::wrong(error),
            MembershipError::Unreachable { .. } => Self::unavailable(error),
            MembershipError::InDoubt(_) => Self::in_doubt(error),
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
        Self::new(
            Kind::Unreadable,
            &format!("this node cannot read its state: {why}"),
        )
    }
}
