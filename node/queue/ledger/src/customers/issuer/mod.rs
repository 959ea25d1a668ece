//! A domain's *issuer*: the OpenID Connect provider that signs its people in.
//!
//! An issuer can open every inbox of its domain. So it is in force only while the account that chose it may read all
//! that mail. Each choice has a new id, which links, bindings and sessions name. They all end with it.
//!
//! An issuer opens only the inboxes of its own domain.

pub(crate) mod apply;
pub(crate) mod health;
pub(crate) mod queries;

use std::fmt;
use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::Undecodable;
use crate::wire::exactly;
use crate::wire::field::Field;

pub use health::UNUSED_AFTER;

pub type IssuerId = [u8; 16];

/// A digest of the name that an issuer has for a person.
pub type Subject = [u8; 32];

/// Bytes of the URL, of the client's id and of its secret.
pub const TEXT_BYTES_MAX: usize = 512;

/// A person who is disabled at the issuer loses the inbox after this time at the latest.
pub const INBOX_SESSION_TIME: Duration = Duration::from_secs(12 * 3600);

/// How long a proposal can be tested and chosen.
const PROPOSAL_TIME: Duration = Duration::from_secs(24 * 3600);

/// Used sign-ins that an account or a person remembers. A sign-in that is older than all of them counts as used.
const USED_KEPT: usize = 20;

#[derive(Clone, PartialEq, Eq)]
pub struct Issuer {
    pub id: IssuerId,
    pub url: String,
    pub client_id: String,
    pub secret: String,
    /// The account that has proposed and chosen it.
    pub account: String,
    pub since: Timestamp,
    pub is_tested: bool,
    pub health: proto::IssuerHealth,
}

/// An account's holder has allowed this subject to sign in to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// `None`: the issuer is the console's.
    pub domain: Option<Domain>,
    pub issuer: IssuerId,
    pub subject: Subject,
    pub since: Timestamp,
}

/// A sign-in whose token the proposer has verified.
#[derive(Clone, Copy)]
pub(crate) struct SignIn<'a> {
    pub(crate) issuer: &'a IssuerId,
    pub(crate) subject: &'a Subject,
    /// Identifies the sign-in among those of one account or person.
    pub(crate) begun_at: Timestamp,
}

impl Issuer {
    fn from_row(row: proto::Issuer) -> Result<Self, Undecodable> {
        Ok(Self {
            id: exactly("issuer", &row.id)?,
            url: row.url,
            client_id: row.client_id,
            secret: row.secret,
            account: row.account,
            since: Timestamp(row.since_ms),
            is_tested: row.is_tested,
            health: row.health.unwrap_or_default(),
        })
    }
}

/// Leaves out the secret.
impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<issuer {}>", self.url)
    }
}

impl Link {
    pub(crate) fn from_row(row: proto::AccountLink) -> Result<Self, Undecodable> {
        Ok(Self {
            domain: Field::from_wire("domain", row.domain)?,
            issuer: exactly("issuer", &row.issuer)?,
            subject: exactly("subject", &row.subject)?,
            since: Timestamp(row.since_ms),
        })
    }
}

impl SignIn<'_> {
    /// Adds the sign-in to a sorted list. Returns false if it is used already.
    pub(crate) fn use_up(self, used: &mut Vec<u64>) -> bool {
        match used.binary_search(&self.begun_at.0) {
            Err(place) if place > 0 || used.len() < USED_KEPT => {
                used.insert(place, self.begun_at.0);
                used.drain(..used.len().saturating_sub(USED_KEPT));
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sign_in_works_once_although_few_are_remembered() {
        let mut used = Vec::new();
        let mut use_up = |ms: u64| {
            let sign_in = SignIn {
                issuer: &[1; 16],
                subject: &[2; 32],
                begun_at: Timestamp(ms),
            };
            sign_in.use_up(&mut used)
        };
        // Twenty tabs finish in the opposite order.
        assert!((0..20).rev().chain(20..100).all(&mut use_up));
        assert!(!(0..100).any(use_up));
        assert_eq!(used.len(), USED_KEPT);
    }
}
