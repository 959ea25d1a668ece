//! Why a node has no session with a primary. `Unreachable::reason` in the crate `transport` makes it from the error.

use std::fmt;

use crate::printable;

/// This text is in commands and rows of the ledger, so it must not change.
pub(crate) const MAIL_IS_KEPT: &str = "; mail is kept";

/// How a server fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreached {
    Refused,
    Silent,
    NoRoute,
    NotInDns,
    Tls,
    Login,
    /// The server answers, and ends the session with an error.
    Closed,
    CutOff,
    NotSmtp,
    /// The address is private, or belongs to the cluster.
    WrongAddress,
    Drill,
    /// The server greets, and accepts no mail.
    Stalled,
    Other,
}

/// `Display` gives the text that is logged, and stored in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DownReason {
    /// The reason without "mail is kept", for pages and reports that say this in their own words.
    pub cause: String,
    /// Whether `Display` appends "; mail is kept".
    pub says_mail_is_kept: bool,
}

impl DownReason {
    pub fn kept(cause: impl Into<String>) -> Self {
        Self {
            cause: printable::plain(&cause.into()),
            says_mail_is_kept: true,
        }
    }

    pub fn plain(cause: impl Into<String>) -> Self {
        Self {
            cause: printable::plain(&cause.into()),
            says_mail_is_kept: false,
        }
    }
}

impl fmt::Display for DownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let assurance = self.says_mail_is_kept.then_some(MAIL_IS_KEPT);
        write!(f, "{}{}", self.cause, assurance.unwrap_or_default())
    }
}
