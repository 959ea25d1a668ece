//! DKIM: the cluster signs what a customer sends through it, with a key of the customer's domain.
//!
//! | file | |
//! |---|---|
//! | `message.rs` | which message is signed, and how |
//! | `keys.rs` | making keys, listing them, and stopping |
//! | `publication.rs` | looks for a key in the DNS, and lets it sign once it is there |
//! | `check.rs` | whether replies will pass DMARC; in words `findings.rs` |
//!
//! Only `message.rs` reads a private key.

mod check;
mod findings;
mod keys;
mod message;
mod publication;

use std::time::Duration;

use holdfast_cluster::ProposeError;
use holdfast_ledger::{KvError, Refusal, Reply};
use holdfast_system::compute::Busy;

use crate::web::Problem;
pub use check::{Check, Verdict, check};
pub use keys::{KeyState, ShownKey, is_signing, keys, make_key, stop};
pub(crate) use message::Signer;
pub use message::{NotSigned, sign};
pub(crate) use publication::run;

/// How long a change may wait for a quorum.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(10);

/// How long the DNS may take for one check.
const DNS_TIME_MAX: Duration = Duration::from_secs(4);

/// Why keys were not changed, or not checked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Refused(Refusal),
    #[error("{0}")]
    TooOften(&'static str),
    #[error(transparent)]
    Busy(#[from] Busy),
    #[error("no key could be made")]
    NoKey,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Unreadable(#[from] KvError),
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Refused(_) | Error::TooOften(_) => Self::Wrong(error.to_string()),
            Error::Busy(_) | Error::NoKey | Error::Propose(_) => Self::Unable(error.to_string()),
            Error::Unreadable(error) => error.into(),
        }
    }
}

fn done(reply: Reply) -> Result<(), Error> {
    match reply {
        Reply::Refused(refusal) => Err(Error::Refused(refusal)),
        _ => Ok(()),
    }
}
