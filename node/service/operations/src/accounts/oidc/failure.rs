//! Why a sign-in has no result: a sentence for the person, and a detail for the administrator.

use holdfast_mail::printable::plain;

const SHOWN_CHARS_MAX: usize = 600;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("This sign-in did not begin in this browser.")]
    ForeignState,
    #[error("The sign-in took too long.")]
    Late,
    #[error("The settings of the sign-in have changed since it began.")]
    Changed,
    #[error("The sign-in was cancelled, or the sign-in service has refused it.")]
    Denied(String),
    #[error("Too many sign-ins are waiting for the sign-in service.")]
    Busy,
    #[error("The sign-in service does not answer.")]
    Unreachable(String),
    #[error("The sign-in service is not set up correctly.")]
    Setup(String),
    #[error("The sign-in was used already, or has expired.")]
    Code(String),
    #[error("The answer of the sign-in service cannot be trusted.")]
    Token(#[from] TokenFault),
    #[error("A sign-in is not possible right now.")]
    Internal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenFault {
    #[error("the token has no valid signature of a public key")]
    Unsigned,
    #[error("the token has no valid signature of a key that the identity provider publishes")]
    UnknownKey,
    #[error("the token is from another identity provider")]
    Issuer,
    #[error("the token is for another client")]
    Audience,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet: check the identity provider's clock")]
    Early,
    #[error("the token is for another sign-in")]
    Nonce,
    #[error("the token does not name one person")]
    Subject,
}

impl Failure {
    /// The technical cause, on one line. It may be empty.
    pub fn detail(&self) -> String {
        match self {
            Self::Denied(text) | Self::Unreachable(text) | Self::Setup(text) | Self::Code(text) => {
                shown(text)
            }
            Self::Token(fault) => fault.to_string(),
            Self::ForeignState | Self::Late | Self::Changed | Self::Busy | Self::Internal => {
                String::new()
            }
        }
    }

    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Busy | Self::Unreachable(_) | Self::Internal)
    }

    pub(super) fn setup(detail: impl ToString) -> Self {
        Self::Setup(detail.to_string())
    }

    pub(super) fn internal(error: impl std::fmt::Display) -> Self {
        tracing::warn!(%error, "a single sign-on has failed in this node");
        Self::Internal
    }
}

/// An issuer's text, fit for a page or a log.
pub(super) fn shown(text: &str) -> String {
    plain(&String::from_iter(
        text.trim().chars().take(SHOWN_CHARS_MAX),
    ))
}
