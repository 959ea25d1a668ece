//! Which issuer a domain has, and who may choose one.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Issuer, IssuerId, PROPOSAL_TIME};
use crate::customers::inbox::Reading;
use crate::{KvError, KvRead, Refusal, query, row, tables};

/// The issuer that is in force.
pub fn issuer(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Issuer>, KvError> {
    if_allowed(kv, domain, issuers_row(kv, domain)?.chosen)
}

/// The domains that have an issuer or a proposal, by name.
pub fn domains_with_issuer(kv: &dyn KvRead, limit: usize) -> Result<Vec<Domain>, KvError> {
    row::list(kv, tables::ISSUERS, &[], limit, |key, _| {
        tables::domain_of(key)
    })
}

pub(crate) fn has_issuer(kv: &dyn KvRead, domain: &Domain, id: &IssuerId) -> Result<bool, KvError> {
    Ok(issuer(kv, domain)?.is_some_and(|it| it.id == *id))
}

/// The issuer that is entered for a test. It ends with the password of its account.
pub fn proposed_issuer(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<Issuer>, KvError> {
    let Some(proposed) = if_allowed(kv, domain, issuers_row(kv, domain)?.proposed)? else {
        return Ok(None);
    };
    let account = query::account_row_in(kv, domain, &proposed.account)?;
    let is_valid = now < proposed.since.plus(PROPOSAL_TIME)
        && account.is_some_and(|it| query::is_unchanged_since(&it, proposed.since));
    Ok(is_valid.then_some(proposed))
}

/// Why the account cannot choose an issuer for the domain, or keep the one that it has chosen.
pub fn issuer_obstacle(
    kv: &dyn KvRead,
    domain: &Domain,
    account: &str,
) -> Result<Option<Refusal>, KvError> {
    let has_right = query::account_row_in(kv, domain, account)?
        .is_some_and(|it| it.invited_by.is_empty() && !it.may_not_read && !it.password.is_empty());
    let policy = query::policy(kv, domain)?;
    Ok(match policy.inboxes {
        _ if !has_right => Some(Refusal::LacksRight),
        _ if policy.cancelled.is_some() => Some(Refusal::Suspended),
        Reading::Off => Some(Refusal::ReadingOff),
        Reading::Forbidden => Some(Refusal::ReadingForbidden),
        Reading::On => None,
    })
}

pub(super) fn issuers_row(kv: &dyn KvRead, domain: &Domain) -> Result<proto::IssuersRow, KvError> {
    Ok(row::get(kv, &tables::issuers(domain))?.unwrap_or_default())
}

pub(super) fn if_allowed(
    kv: &dyn KvRead,
    domain: &Domain,
    stored: Option<proto::Issuer>,
) -> Result<Option<Issuer>, KvError> {
    match stored {
        Some(stored) if issuer_obstacle(kv, domain, &stored.account)?.is_none() => {
            Issuer::from_row(stored)
                .map(Some)
                .map_err(|error| row::unreadable(&tables::issuers(domain), error))
        }
        _ => Ok(None),
    }
}
