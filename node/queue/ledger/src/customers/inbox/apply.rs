//! SwitchInboxes, SetAliases and MarkMail.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::change_for_all::What;

use super::rows::{self, change, counts};
use super::{
    ALIASES_MAX, ALL_ALIASES_MAX, INBOXES_MAX, MARKS_MAX, Marks, NEW_KEYS_MAX, Reading, is_name,
    settle,
};
use crate::customers::{issuer, outage_mail, source};
use crate::{Kv, KvError, Refusal, Reply, Seq, Tx, query, refuse, row, tables};

/// Turning inboxes off revokes all keys. It also deletes the private addresses, because an attacker may have set them.
pub(crate) fn switch_inboxes(tx: &mut Tx<'_>, domain: &Domain, on: bool) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if on && query::policy(tx.kv, domain)?.inboxes == Reading::Forbidden {
        return refuse(Refusal::ReadingForbidden);
    }
    let key = tables::policy(domain);
    let mut policy: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    policy.inboxes = on;
    policy.away.take_if(|_| !on);
    row::put(tx.kv, &key, &policy);
    if !on {
        settle::change_all(tx, domain, What::TurnOff(true))?;
        source::apply::end_feed(tx.kv, domain)?;
        outage_mail::apply::turn_off(tx.kv, domain)?;
        issuer::apply::review(tx, [domain])?;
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
    if aliases.len() > before {
        let all = counts(kv, domain)?.aliases + (aliases.len() - before) as u64;
        if all > ALL_ALIASES_MAX {
            return refuse(Refusal::TooManyAliases);
        }
    }
    change(kv, domain, name, |row| {
        row.writes_as.retain(|it| aliases.contains(it));
        row.groups.retain(|it| aliases.contains(it));
        row.aliases = aliases.to_vec();
    })?;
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
        // A noted change may delete the marks, and must do so before this one is added.
        change(kv, domain, name, |_| {})?;
        let Marks(mut marks) = query::marks(kv, domain, name)?;
        let list = if is_answered {
            &mut marks.answered
        } else {
            &mut marks.read
        };
        if let Err(place) = list.binary_search(&at.0)
            && rows::get(kv, domain, name)?.is_some()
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
pub(crate) fn access_refusal(
    kv: &dyn Kv,
    domain: &Domain,
    account: &str,
    names: &[String],
) -> Result<Option<Refusal>, KvError> {
    let Some(maker) = query::acting_account(kv, account)? else {
        return Ok(Some(Refusal::UnknownAccount));
    };
    Ok(match query::reading_refusal(kv, domain, &maker)? {
        None if !has_room(kv, domain, names)? => Some(Refusal::TooManyInboxes),
        refusal => refusal,
    })
}

pub(crate) fn has_room(kv: &dyn Kv, domain: &Domain, names: &[String]) -> Result<bool, KvError> {
    let mut new = 0;
    for name in names {
        new += usize::from(rows::get(kv, domain, name)?.is_none());
    }
    Ok(new == 0 || counts(kv, domain)?.inboxes + new as u64 <= INBOXES_MAX as u64)
}
