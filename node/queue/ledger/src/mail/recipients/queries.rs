//! A domain's recipient list.

use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::name_set::NameSet;
use crate::mail::domain::host;
use crate::query::policy;
use crate::{KvError, KvRead, query, row, tables};

/// The postmaster of the closest domain of the cluster above this host name.
pub fn postmaster_above(kv: &dyn KvRead, mut name: &str) -> Result<Option<Address>, KvError> {
    while let Some((_, above)) = name.split_once('.') {
        name = above;
        if let Ok(domain) = Domain::parse(above)
            && query::domain(kv, &domain)?.is_some()
        {
            return Ok(Address::parse(&format!("postmaster@{domain}"), false).ok());
        }
    }
    Ok(None)
}

/// Whether mail for this recipient is accepted. An empty list refuses no recipient, and postmaster is never refused
/// (RFC 5321 section 4.5.1).
pub fn takes_mail_for(kv: &dyn KvRead, domain: &Domain, local: &str) -> Result<bool, KvError> {
    let policy = policy(kv, domain)?;
    if !policy.listed_only || local.eq_ignore_ascii_case("postmaster") {
        return Ok(true);
    }
    let parent = host::parent_domain(kv, domain)?;
    let domain = parent.as_ref().unwrap_or(domain);
    let name = listed_name(local);
    let is_taken = |name: &str| is_listed_or_lost(kv, domain, name);
    if is_taken(&name)? {
        return Ok(true);
    }
    if let Some((base, _)) = policy
        .delimiter
        .and_then(|delimiter| name.split_once(delimiter))
        && !base.is_empty()
        && is_taken(base)?
    {
        return Ok(true);
    }
    Ok(open_list(kv, domain)?.is_some())
}

/// Why a list accepts every name, even if it is turned on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenList {
    Empty,
    /// It has the entry `*`.
    Wildcard,
    /// The entry `*` is among its lost names.
    LostWildcard,
}

impl OpenList {
    /// `None`: the list accepts only the names that it has.
    pub fn of(is_empty: bool, has_wildcard: bool, has_lost_wildcard: bool) -> Option<Self> {
        if is_empty {
            Some(Self::Empty)
        } else if has_wildcard {
            Some(Self::Wildcard)
        } else {
            has_lost_wildcard.then_some(Self::LostWildcard)
        }
    }
}

/// Why the domain's list accepts every name, if it does. A host has the list of its parent domain.
pub fn open_list(kv: &dyn KvRead, domain: &Domain) -> Result<Option<OpenList>, KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let domain = parent.as_ref().unwrap_or(domain);
    Ok(OpenList::of(
        recipients(kv, domain, None, 1)?.is_empty(),
        NameSet::listed(domain).contains(kv, EVERYONE)?,
        is_lost(kv, domain, EVERYONE)?,
    ))
}

/// Whether exactly this name is on the list, or among its lost names. The name must be in lower case.
pub fn is_listed_or_lost(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<bool, KvError> {
    Ok(NameSet::listed(domain).contains(kv, name)? || is_lost(kv, domain, name)?)
}

fn is_lost(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<bool, KvError> {
    Ok(loss(kv, domain)?.is_some() && NameSet::lost(domain).contains(kv, name)?)
}

/// A list has lost most of its names at once. They are accepted until a person confirms the loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    pub names: u64,
    /// The last time that names were lost.
    pub at: Timestamp,
}

pub fn loss(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Loss>, KvError> {
    let row: Option<proto::LostRow> = row::get(kv, &tables::lost(domain, ""))?;
    Ok(row.map(|row| Loss {
        names: row.names,
        at: Timestamp(row.at_ms),
    }))
}

/// The first domains with a [`Loss`], by name.
pub fn losses(kv: &dyn KvRead, limit: usize) -> Result<Vec<(Domain, Loss)>, KvError> {
    let mut found = Vec::new();
    let mut from = Vec::new();
    // A domain's first row is that of its loss.
    while found.len() < limit
        && let Some((key, _)) = kv.scan(tables::LOST, &from, 1)?.pop()
    {
        let domain = tables::domain_of(&key)?;
        found.extend(loss(kv, &domain)?.map(|loss| (domain, loss)));
        // No name has this byte.
        from = [&key[..], &[0xff]].concat();
    }
    Ok(found)
}

pub fn lost_names(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, KvError> {
    NameSet::lost(domain).list(kv, after, limit)
}

/// Whether a recipient who is not on the domain's list gets 451 instead of 550.
pub fn defers_unlisted(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<bool, KvError> {
    Ok(policy(kv, domain)?.defer_unlisted || is_list_in_doubt(kv, domain, now)?)
}

/// Whether the list is known to be incomplete: an import is running, or its source is stale or partial.
pub fn is_list_in_doubt(kv: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<bool, KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let domain = parent.as_ref().unwrap_or(domain);
    let list: Option<proto::RecipientsRow> = row::get(kv, &tables::listed_count(domain))?;
    Ok(list.is_some_and(|list| now.0 < list.importing_until_ms)
        || query::source(kv, domain)?.is_some_and(|it| it.is_partial || !it.is_current(now)))
}

/// Whether the list's source cannot list some kinds of recipients. That is no fault.
pub fn is_list_partial(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::source(kv, domain)?.is_some_and(|source| source.is_partial))
}

pub fn recipients_count(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    match row::get::<proto::RecipientsRow>(kv, &tables::listed_count(domain))? {
        Some(counted) => Ok(counted.names),
        // The next change of the list stores its count.
        None => Ok(recipients(kv, domain, None, usize::MAX)?.len() as u64),
    }
}

/// The listed recipients by name.
pub fn recipients(
    kv: &dyn KvRead,
    domain: &Domain,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, KvError> {
    NameSet::listed(domain).list(kv, after, limit)
}

/// The entry in a list that means all recipients.
pub(crate) const EVERYONE: &str = "*";

/// The form of a name in lists. Local parts may differ only in case (RFC 5321 section 2.4), but hardly any server
/// uses that.
pub(crate) fn listed_name(local: &str) -> String {
    local.to_lowercase()
}
