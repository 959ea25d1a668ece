//! Inboxes, who may open them, and whose mail they have.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{CATCH_ALL, Inbox, KEYS_MAX, Key, Marks, Reading, UNUSED_REQUESTS_MAX};
use crate::customers::account::Account;
use crate::mail::recipients::queries::listed_name;
use crate::row::unreadable;
use crate::{KvError, KvRead, Refusal, query, row, tables};

pub fn inbox(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<Option<Inbox>, KvError> {
    let key = tables::inbox(domain, name);
    let read = |row| Inbox::from_row(name, row).map_err(|error| unreadable(&key, error));
    row::get(kv, &key)?.map(read).transpose()
}

/// All inboxes of the domain, by name.
pub fn inboxes(kv: &dyn KvRead, domain: &Domain) -> Result<Vec<Inbox>, KvError> {
    let prefix = tables::inbox(domain, "");
    let read = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let name = String::from_utf8_lossy(&key[prefix.len()..]);
        Inbox::from_row(&name, row::decode(key, value)?).map_err(|error| unreadable(key, error))
    };
    kv.scan(&prefix, &[], usize::MAX)?
        .iter()
        .map(read)
        .collect()
}

/// Why the account is not allowed to read the domain's mail now.
pub fn reading_refusal(
    kv: &dyn KvRead,
    domain: &Domain,
    account: &Account,
) -> Result<Option<Refusal>, KvError> {
    Ok(match query::policy(kv, domain)?.reading {
        _ if !account.may_read || !account.domains.contains(domain) => Some(Refusal::MayNotRead),
        Reading::Off => Some(Refusal::ReadingOff),
        Reading::Forbidden => Some(Refusal::ReadingForbidden),
        Reading::On => None,
    })
}

/// The account that made a key, if the key is still valid. A key is valid only while that account may read the mail.
pub fn key_maker(
    kv: &dyn KvRead,
    domain: &Domain,
    key: &Key,
    now: Timestamp,
) -> Result<Option<Account>, KvError> {
    if now >= key_end(kv, domain, key)? {
        return Ok(None);
    }
    reader_since(kv, domain, &key.account, key.made_at)
}

/// When the key ends, unless an outage or a pause begins or ends.
pub fn key_end(kv: &dyn KvRead, domain: &Domain, key: &Key) -> Result<Timestamp, KvError> {
    Ok(key.ends_at(if key.is_prolonged {
        away(kv, domain)?
    } else {
        None
    }))
}

pub(crate) fn away(kv: &dyn KvRead, domain: &Domain) -> Result<Option<proto::Away>, KvError> {
    let policy: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    Ok(policy.and_then(|it| it.away))
}

/// Whether the domain's primary is down, or its delivery is paused.
pub fn is_away(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    let is_down = query::outages(kv, domain)?
        .last()
        .is_some_and(|it| it.until.is_none());
    Ok(is_down || query::policy(kv, domain)?.stop.is_some())
}

/// The account, if it may read the domain's mail. An account created after `since` is another one with the same name.
fn reader_since(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
    since: Timestamp,
) -> Result<Option<Account>, KvError> {
    Ok(
        match query::account(kv, name)?.filter(|it| it.created_at <= since) {
            Some(account) if reading_refusal(kv, domain, &account)?.is_none() => Some(account),
            _ => None,
        },
    )
}

/// The account in whose name a key can be mailed to the inbox's private address.
pub fn link_sender(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<Option<Account>, KvError> {
    match inbox.private.as_ref().filter(|_| !inbox.is_revoked) {
        Some(private) => reader_since(kv, domain, &private.account, Timestamp(private.since_ms)),
        None => Ok(None),
    }
}

/// Like [`link_sender`], for a link that a user requests at the inbox sign-in. That works only during an outage or a
/// pause.
pub fn link_sender_on_request(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<Option<Account>, KvError> {
    let away = away(kv, domain)?;
    let requested = inbox
        .keys
        .iter()
        .filter(|it| it.is_requested && now < it.ends_at(away));
    let unused = requested.clone().filter(|it| it.used_at.is_none());
    if unused.count() >= UNUSED_REQUESTS_MAX
        || requested.count() >= KEYS_MAX
        || !is_away(kv, domain)?
    {
        return Ok(None);
    }
    link_sender(kv, domain, inbox)
}

pub fn marks(kv: &dyn KvRead, domain: &Domain, name: &str) -> Result<Marks, KvError> {
    Ok(Marks(
        row::get(kv, &tables::marks(domain, name))?.unwrap_or_default(),
    ))
}

/// Whether the inbox has the mail for this local part. `anna+news` is Anna's, unless it is known as a mailbox or an
/// alias: the longest known name decides. No other delimiter counts, because `anna-lena` may be another person.
pub fn is_in_inbox(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    local: &str,
) -> Result<bool, KvError> {
    let whole = listed_name(local);
    let shorter = whole.rmatch_indices('+').map(|(at, _)| &whole[..at]);
    let names = Vec::from_iter([whole.as_str()].into_iter().chain(shorter));
    let is_own = |name: &&str| *name != CATCH_ALL && inbox.names().any(|it| it == *name);
    let has_plus = || Ok::<_, KvError>(query::policy(kv, domain)?.delimiter == Some('+'));
    match names.iter().position(is_own) {
        Some(0) => Ok(true),
        Some(own) => Ok(has_plus()? && are_unknown(kv, domain, inbox, &names[..own])?),
        // Without a recipient list, a catch-all inbox would have the mail of every person who has no inbox yet.
        None if inbox.names().any(|it| it == CATCH_ALL) && has_named_recipients(kv, domain)? => {
            let delimiter = query::policy(kv, domain)?.delimiter;
            let base = delimiter.and_then(|it| Some(whole.split_once(it)?.0));
            let names = Vec::from_iter(names.into_iter().chain(base).filter(|it| !it.is_empty()));
            are_unknown(kv, domain, inbox, &names)
        }
        None => Ok(false),
    }
}

/// Whether the domain's list has more than the wildcard entry.
pub fn has_named_recipients(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::recipients(kv, domain, None, 2)?
        .iter()
        .any(|it| it != query::EVERYONE))
}

/// Whether none of the names is listed, an inbox or an alias.
fn are_unknown(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    names: &[&str],
) -> Result<bool, KvError> {
    for name in names {
        for key in [tables::listed, tables::lost, tables::inbox] {
            if row::exists(kv, &key(domain, name))? {
                return Ok(false);
            }
        }
        if all_aliases(kv, domain, inbox)?.contains(*name) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn all_aliases<'i>(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &'i Inbox,
) -> Result<&'i BTreeSet<String>, KvError> {
    if let Some(known) = inbox.all_aliases.get() {
        return Ok(known);
    }
    let aliases = inboxes(kv, domain)?.into_iter().flat_map(|it| it.aliases);
    let found = aliases.collect();
    Ok(inbox.all_aliases.get_or_init(|| found))
}
