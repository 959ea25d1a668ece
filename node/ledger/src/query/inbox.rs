//! Inboxes, who may open them, and whose mail they have.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp};

use super::recipients::listed_name;
use crate::account::Account;
use crate::inbox::{Inbox, Key, Reading};
use crate::row::{self, unreadable};
use crate::{KvError, KvRead, Refusal, tables};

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

/// Why the account may not read the domain's mail now.
pub fn reading_refusal(
    kv: &dyn KvRead,
    domain: &Domain,
    account: &Account,
) -> Result<Option<Refusal>, KvError> {
    Ok(match super::policy(kv, domain)?.reading {
        _ if !account.may_read || !account.domains.contains(domain) => Some(Refusal::MayNotRead),
        Reading::Off => Some(Refusal::ReadingOff),
        Reading::Forbidden => Some(Refusal::ReadingForbidden),
        Reading::On => None,
    })
}

/// The account that made a key, if the key is still valid. A key is never worth more than its maker's own right.
pub fn key_maker(
    kv: &dyn KvRead,
    domain: &Domain,
    key: &Key,
    now: Timestamp,
) -> Result<Option<Account>, KvError> {
    // A younger account only has the same name.
    let maker = super::account(kv, &key.account)?.filter(|it| it.created_at <= key.made_at);
    Ok(match maker {
        Some(maker) if now < key.expires_at && reading_refusal(kv, domain, &maker)?.is_none() => {
            Some(maker)
        }
        _ => None,
    })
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
    let is_own = |name: &&str| inbox.names().any(|it| it == *name);
    let Some(own) = names.iter().position(is_own) else {
        return Ok(false);
    };
    if own > 0 && super::policy(kv, domain)?.delimiter != Some('+') {
        return Ok(false);
    }
    for longer in &names[..own] {
        for key in [tables::listed, tables::lost, tables::inbox] {
            if row::exists(kv, &key(domain, longer))? {
                return Ok(false);
            }
        }
        if given_away(kv, domain, inbox)?.contains(*longer) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn given_away<'i>(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &'i Inbox,
) -> Result<&'i BTreeSet<String>, KvError> {
    if let Some(known) = inbox.given_away.get() {
        return Ok(known);
    }
    let aliases = inboxes(kv, domain)?.into_iter().flat_map(|it| it.aliases);
    let found = aliases.filter(|it| it.contains('+')).collect();
    Ok(inbox.given_away.get_or_init(|| found))
}
