//! SetReading, and the commands for inboxes and their keys. An inbox without keys and aliases has no row,
//! unless its name has a plus: the row of `team+hr` keeps its mail from the inbox of `team`.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::allowance_row::Inboxes;

use super::{Logged, allowance, refuse};
use crate::allowance::Allowance;
use crate::inbox::{
    ALIASES_MAX, ALL_ALIASES_MAX, INBOXES_MAX, KEY_TIME_MAX, KEYS_MAX, NEW_KEYS_MAX, Reading,
    is_name,
};
use crate::{Effect, Kv, KvError, Refusal, Reply, level, query, row, tables};

/// Turning it off ends all keys for good.
pub(super) fn set_reading(
    kv: &mut dyn Kv,
    domain: &Domain,
    on: bool,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if on && query::policy(kv, domain)?.reading == Reading::Forbidden {
        return refuse(Refusal::ReadingForbidden);
    }
    let key = tables::policy(domain);
    let mut policy: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
    policy.reading = on;
    row::put(kv, &key, &policy);
    if !on {
        for inbox in query::inboxes(kv, domain)? {
            change(kv, domain, &inbox.name, |row| row.keys.clear())?;
        }
    }
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

pub(super) fn add_keys(
    kv: &mut dyn Kv,
    when: Logged,
    (domain, account): (&Domain, &str),
    (names, hashes): (&[String], &[[u8; 32]]),
    expires_at: Timestamp,
) -> Result<Reply, KvError> {
    if names.len() != hashes.len()
        || names.len() > NEW_KEYS_MAX
        || !names.iter().all(|it| is_name(it))
    {
        return refuse(Refusal::Malformed);
    }
    let Some(maker) = query::account(kv, account)? else {
        return refuse(Refusal::UnknownAccount);
    };
    if let Some(refusal) = query::reading_refusal(kv, domain, &maker)? {
        return refuse(refusal);
    }
    if !has_room(kv, domain, names)? {
        return refuse(Refusal::TooManyInboxes);
    }
    for (name, hash) in names.iter().zip(hashes) {
        change(kv, domain, name, |row| {
            row.keys.retain(|key| when.at.0 < key.expires_at_ms);
            if row.keys.len() >= KEYS_MAX {
                let unused = row.keys.iter().position(|key| key.used_at_ms == 0);
                row.keys.remove(unused.unwrap_or(0));
            }
            row.keys.push(proto::InboxKey {
                hash: hash.to_vec().into(),
                account: account.to_owned(),
                made_at_ms: when.at.0,
                expires_at_ms: expires_at.min(when.at.plus(KEY_TIME_MAX)).0,
                ..proto::InboxKey::default()
            });
        })?;
    }
    Ok(Reply::Done)
}

/// A key is for the first browser that uses it. That one may repeat the command, because its answer may be lost.
pub(super) fn use_key(
    kv: &mut dyn Kv,
    when: Logged,
    (domain, name): (&Domain, &str),
    hash: &[u8; 32],
    browser: &[u8; 16],
) -> Result<Reply, KvError> {
    let inbox = query::inbox(kv, domain, name)?;
    let Some(key) = inbox.as_ref().and_then(|it| it.key(hash)) else {
        return refuse(Refusal::InboxKeyEnded);
    };
    if query::key_maker(kv, domain, key, when.at)?.is_none() {
        return refuse(Refusal::InboxKeyEnded);
    }
    let mut is_its = false;
    change(kv, domain, name, |row| {
        for key in row.keys.iter_mut().filter(|key| key.hash[..] == hash[..]) {
            if key.used_at_ms == 0 {
                (key.used_at_ms, key.browser) = (when.at.0, browser.to_vec().into());
            }
            is_its |= key.browser[..] == browser[..];
        }
    })?;
    if is_its {
        Ok(Reply::Done)
    } else {
        refuse(Refusal::InboxKeyEnded)
    }
}

/// Without hashes, all keys of the inbox go.
pub(super) fn revoke_keys(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    hashes: &[[u8; 32]],
) -> Result<Reply, KvError> {
    let is_meant =
        |key: &proto::InboxKey| hashes.is_empty() || hashes.iter().any(|it| key.hash[..] == it[..]);
    change(kv, domain, name, |row| {
        row.keys.retain(|key| !is_meant(key))
    })?;
    Ok(Reply::Done)
}

pub(super) fn set_aliases(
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
    change(kv, domain, name, |row| row.aliases = aliases.to_vec())?;
    Ok(Reply::Done)
}

/// Removes all inboxes of a domain.
pub(super) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    for (key, _) in kv.scan(&tables::inbox(domain, ""), &[], usize::MAX)? {
        kv.delete(&key);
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

fn change(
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
        allowance::change(kv, domain, |row| row.inboxes = Some(counted))?;
    }
    if stays {
        row::put(kv, &key, &new);
    } else {
        kv.delete(&key);
    }
    Ok(())
}
