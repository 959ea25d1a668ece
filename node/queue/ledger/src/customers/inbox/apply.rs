//! The rows of inboxes: SetReading, their names, private addresses and marks. `keys.rs` has the sign-in keys.
//!
//! An inbox without keys and settings has no row, unless its name has a plus: the row of `team+hr` keeps its mail from
//! the inbox of `team`.

use holdfast_mail::{Address, Domain};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::allowance_row::Inboxes;

use super::{
    ALIASES_MAX, ALL_ALIASES_MAX, CATCH_ALL, INBOXES_MAX, MARKS_MAX, Marks, NEW_KEYS_MAX,
    PrivateAddress, Reading, is_alias, is_name,
};
use crate::customers::allowance::{self, Allowance};
use crate::{Kv, KvError, Refusal, Reply, Seq, Tx, level, query, refuse, row, tables};

/// Turning inboxes off revokes all keys. It also deletes the private addresses, because an attacker may have set them.
pub(crate) fn set_reading(tx: &mut Tx<'_>, domain: &Domain, on: bool) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if on && query::policy(tx.kv, domain)?.reading == Reading::Forbidden {
        return refuse(Refusal::ReadingForbidden);
    }
    let key = tables::policy(domain);
    let mut policy: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    policy.reading = on;
    policy.away.take_if(|_| !on);
    row::put(tx.kv, &key, &policy);
    if !on {
        for inbox in query::inboxes(tx.kv, domain)? {
            change(tx.kv, domain, &inbox.name, |row| {
                (row.keys, row.private) = (Vec::new(), None)
            })?;
        }
    }
    tx.policy_changed(domain);
    Ok(Reply::Done)
}

pub(crate) fn set_aliases(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    aliases: &[String],
) -> Result<Reply, KvError> {
    if aliases.len() > ALIASES_MAX || !is_name(name) || !aliases.iter().all(|it| is_name(it)) {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !has_room(kv, domain, &[name.to_owned()])? {
        return refuse(Refusal::TooManyInboxes);
    }
    let before = query::inbox(kv, domain, name)?.map_or(0, |it| it.aliases.len());
    if aliases.len() > before && query::level(kv)? >= level::ALLOWANCES {
        let all = counts(kv, domain)?.aliases + (aliases.len() - before) as u64;
        if all > ALL_ALIASES_MAX {
            return refuse(Refusal::TooManyAliases);
        }
    }
    change(kv, domain, name, |row| {
        row.writes_as.retain(|it| aliases.contains(it));
        row.aliases = aliases.to_vec();
    })?;
    Ok(Reply::Done)
}

/// An alias may name any domain. It shows mail only while the account that made the key may read that domain.
pub(crate) fn set_names(
    kv: &mut dyn Kv,
    domain: &Domain,
    names: &[String],
    aliases: &[String],
    writes_as: &[String],
) -> Result<Reply, KvError> {
    let words = |list: &String| Vec::from_iter(list.split_whitespace().map(str::to_owned));
    let lists = Vec::from_iter(aliases.iter().map(words).zip(writes_as.iter().map(words)));
    let is_sound = |(aliases, writes_as): &(Vec<String>, Vec<String>)| {
        aliases.len() <= ALIASES_MAX
            && writes_as.len() <= aliases.len()
            && aliases.iter().all(|it| is_alias(it))
            && writes_as
                .iter()
                .all(|it| aliases.contains(it) && !it.starts_with(CATCH_ALL))
    };
    if !are_names(names)
        || [aliases.len(), writes_as.len()] != [names.len(); 2]
        || !lists.iter().all(is_sound)
    {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !has_room(kv, domain, names)? {
        return refuse(Refusal::TooManyInboxes);
    }
    let mut all = counts(kv, domain)?.aliases;
    for (name, (aliases, _)) in names.iter().zip(&lists) {
        let before = query::inbox(kv, domain, name)?.map_or(0, |it| it.aliases.len());
        all = (all + aliases.len() as u64).saturating_sub(before as u64);
    }
    if all > ALL_ALIASES_MAX {
        return refuse(Refusal::TooManyAliases);
    }
    for (name, lists) in names.iter().zip(lists) {
        change(kv, domain, name, |row| (row.aliases, row.writes_as) = lists)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn set_private_addresses(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    names: &[String],
    addresses: &[String],
) -> Result<Reply, KvError> {
    let is_sound = |address: &String| {
        address.is_empty() || Address::from_stored(address).is_ok_and(|it| it.domain().is_some())
    };
    if !are_names(names) || names.len() != addresses.len() || !addresses.iter().all(is_sound) {
        return refuse(Refusal::Malformed);
    }
    if let Some(refusal) = issuer_refusal(tx.kv, domain, account, names)? {
        return refuse(refusal);
    }
    for (name, address) in names.iter().zip(addresses) {
        let private = (!address.is_empty()).then(|| PrivateAddress {
            address: address.clone(),
            account: account.to_owned(),
            since_ms: tx.now.0,
        });
        change(tx.kv, domain, name, |row| row.private = private)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn mark(
    kv: &mut dyn Kv,
    domain: &Domain,
    names: &[String],
    at: Seq,
    is_answered: bool,
) -> Result<Reply, KvError> {
    if !are_names(names) {
        return refuse(Refusal::Malformed);
    }
    for name in names {
        let Marks(mut marks) = query::marks(kv, domain, name)?;
        let list = if is_answered {
            &mut marks.answered
        } else {
            &mut marks.read
        };
        if let Err(place) = list.binary_search(&at.0)
            && row::exists(kv, &tables::inbox(domain, name))?
        {
            list.insert(place, at.0);
            list.drain(..list.len().saturating_sub(MARKS_MAX));
            row::put(kv, &tables::marks(domain, name), &marks);
        }
    }
    Ok(Reply::Done)
}

/// Whether one command may name these inboxes.
pub(crate) fn are_names(names: &[String]) -> bool {
    names.len() <= NEW_KEYS_MAX && names.iter().all(|it| is_name(it))
}

/// Why the account cannot give access to these inboxes.
pub(crate) fn issuer_refusal(
    kv: &dyn Kv,
    domain: &Domain,
    account: &str,
    names: &[String],
) -> Result<Option<Refusal>, KvError> {
    let Some(maker) = query::account(kv, account)? else {
        return Ok(Some(Refusal::UnknownAccount));
    };
    Ok(match query::reading_refusal(kv, domain, &maker)? {
        None if !has_room(kv, domain, names)? => Some(Refusal::TooManyInboxes),
        refusal => refusal,
    })
}

pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    for prefix in [tables::inbox(domain, ""), tables::marks(domain, "")] {
        row::delete_all(kv, &prefix)?;
    }
    Ok(())
}

fn has_room(kv: &dyn Kv, domain: &Domain, names: &[String]) -> Result<bool, KvError> {
    let mut new = 0;
    for name in names {
        new += usize::from(!row::exists(kv, &tables::inbox(domain, name))?);
    }
    Ok(new == 0 || counts(kv, domain)?.inboxes + new as u64 <= INBOXES_MAX as u64)
}

/// Reads all inboxes only if they are not counted yet.
fn counts(kv: &dyn Kv, domain: &Domain) -> Result<Inboxes, KvError> {
    if let Some(counted) = Allowance::of(kv, domain)?.0.inboxes {
        return Ok(counted);
    }
    let all = query::inboxes(kv, domain)?;
    Ok(Inboxes {
        inboxes: all.len() as u64,
        aliases: all.iter().map(|it| it.aliases.len() as u64).sum(),
    })
}

pub(crate) fn change(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    change: impl FnOnce(&mut proto::InboxRow),
) -> Result<(), KvError> {
    let key = tables::inbox(domain, name);
    let stored: Option<proto::InboxRow> = row::get(kv, &key)?;
    let old = stored.clone().unwrap_or_default();
    let mut new = old.clone();
    change(&mut new);
    if new == old {
        return Ok(());
    }
    let is_counted = query::level(kv)? >= level::ALLOWANCES;
    let stays = new != proto::InboxRow::default() || is_counted && name.contains('+');
    if is_counted {
        let Inboxes { inboxes, aliases } = counts(kv, domain)?;
        let counted = Inboxes {
            inboxes: (inboxes + u64::from(stays)).saturating_sub(stored.is_some().into()),
            aliases: (aliases + new.aliases.len() as u64).saturating_sub(old.aliases.len() as u64),
        };
        allowance::apply::change(kv, domain, |row| row.inboxes = Some(counted))?;
    }
    if stays {
        row::put(kv, &key, &new);
    } else {
        kv.delete(&key);
        kv.delete(&tables::marks(domain, name));
    }
    Ok(())
}
