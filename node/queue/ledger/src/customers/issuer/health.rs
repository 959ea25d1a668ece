//! Whether an issuer would work now. A company may not use it for a year, and secrets and clients expire meanwhile.
//!
//! A node checks the client each day. Only that check can make an issuer fail, because anyone can fail to sign in. The
//! check cannot try all that a sign-in needs, so an issuer that is not used gets a reminder too.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::apply::store;
use super::queries::issuers_row;
use super::{Issuer, IssuerId};
use crate::mail::queue::message_rows::shortened;
use crate::{KvError, Refusal, Reply, Tx, query, refuse};

const CHECK_EVERY: Duration = Duration::from_secs(24 * 3600);

/// A failed check is repeated after this time. An issuer that does not answer fails only if it does so twice.
const RETRY_AFTER: Duration = Duration::from_secs(3600);

/// Google deletes a client that is not used for six months.
pub const UNUSED_AFTER: Duration = Duration::from_secs(150 * 24 * 3600);

impl Issuer {
    pub fn check_due_at(&self) -> Timestamp {
        let has_failed = !self.health.error.is_empty();
        Timestamp(self.health.checked_ms).plus(if has_failed { RETRY_AFTER } else { CHECK_EVERY })
    }

    /// Since when sign-ins cannot work, and why.
    pub fn failure(&self) -> Option<(Timestamp, &str)> {
        let health = &self.health;
        let since = Timestamp(health.failing_since_ms);
        let is_lasting =
            health.is_refused || Timestamp(health.checked_ms).since(since) >= RETRY_AFTER;
        (!health.error.is_empty() && is_lasting).then_some((since, &health.error))
    }

    /// The last good sign-in or test.
    pub fn used_at(&self) -> Timestamp {
        self.since.max(Timestamp(self.health.used_ms))
    }
}

pub(crate) fn record_check(
    tx: &mut Tx<'_>,
    domain: &Domain,
    id: &IssuerId,
    version: u64,
    error: &str,
    is_refused: bool,
) -> Result<Reply, KvError> {
    // A sign-in or a new secret during the check is newer than its result.
    if !query::issuer(tx.kv, domain)?.is_some_and(|it| it.id == *id && it.health.version == version)
    {
        return refuse(Refusal::Stale);
    }
    change(tx, domain, |health, now| {
        if health.error.is_empty() {
            health.failing_since_ms = now.0;
        }
        (health.error, health.is_refused) = (shortened(error), is_refused);
        health.checked_ms = now.0;
    })?;
    Ok(Reply::Done)
}

/// A person has signed in at the issuer in force.
pub(crate) fn record_use(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    change(tx, domain, |health, now| {
        (health.used_ms, health.checked_ms) = (now.0, now.0);
        health.error.clear();
    })
}

/// The issuer in force has a new secret, whose check is due at once.
pub(super) fn forget_checks(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    change(tx, domain, |health, _| {
        health.checked_ms = 0;
        health.error.clear();
    })
}

fn change(
    tx: &mut Tx<'_>,
    domain: &Domain,
    change: impl FnOnce(&mut proto::IssuerHealth, Timestamp),
) -> Result<(), KvError> {
    let mut issuers = issuers_row(tx.kv, domain)?;
    if let Some(chosen) = &mut issuers.chosen {
        let health = chosen.health.get_or_insert_default();
        change(health, tx.now);
        health.version += 1;
        store(tx.kv, domain, &issuers);
    }
    Ok(())
}
