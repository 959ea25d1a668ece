//! DKIM: the cluster signs what a customer sends through it, with a key of the customer's domain.
//!
//! | file | |
//! |---|---|
//! | `keys.rs` | making keys, listing them, and stopping |
//! | `publication.rs` | looks for a key in the DNS, and lets it sign once it is there |
//! | `check.rs` | whether replies will pass DMARC; in words `findings.rs` |
//!
//! The signer itself is `inbound/src/submission/signer.rs`. Only that file reads a private key.

mod check;
mod findings;
mod keys;
mod publication;

use std::time::Duration;

use crate::Error;
pub use check::{Check, Verdict, check, judge};
pub use keys::{KeyState, ShownKey, is_signing, keys, make_key, stop};
pub use publication::run;

/// How long the DNS may take for one check.
const DNS_TIME_MAX: Duration = Duration::from_secs(4);
