//! Issues, redeems, extends and revokes inbox keys: the secrets in the links with which users sign in to an inbox.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::apply::{are_names, change, issuer_refusal};
use super::{AWAY_LINGERS, KEY_TIME_MAX, KEY_TIME_USUAL, KEYS_MAX, Key, REQUEST_TIME, USUAL_END};
use crate::customers::allowance;
use crate::customers::allowance::mailing::Purpose;
use crate::{Kv, KvError, Refusal, Reply, Tx, level, query, refuse, row, tables};

/// A key for each of `names`.
#[derive(Clone, Copy)]
pub(crate) struct NewKeys<'a> {
    pub(crate) domain: &'a Domain,
    pub(crate) account: &'a str,
    pub(crate) names: &'a [String],
    pub(crate) hashes: &'a [[u8; 32]],
    pub(crate) expires_at: Timestamp,
}

pub(crate) fn add_keys(tx: &mut Tx<'_>, new: NewKeys<'_>) -> Result<Reply, KvError> {
    match refusal(tx.kv, new)? {
        Some(refusal) => refuse(refusal),
        None => add(tx, new, false),
    }
}

/// An empty `account` means that a user has requested one link at the inbox sign-in.
pub(crate) fn add_mailed_keys(tx: &mut Tx<'_>, new: NewKeys<'_>) -> Result<Reply, KvError> {
    let domain = new.domain;
    let is_requested = new.account.is_empty();
    if !are_names(new.names) || new.names.is_empty() || is_requested && new.names.len() > 1 {
        return refuse(Refusal::Malformed);
    }
    let mut account = new.account.to_owned();
    let mut addresses = Vec::new();
    for name in new.names {
        let Some(inbox) = query::inbox(tx.kv, domain, name)? else {
            return refuse(Refusal::NoLinkByMail);
        };
        let sender = if is_requested {
            query::link_sender_on_request(tx.kv, domain, &inbox, tx.now)?
        } else {
            query::link_sender(tx.kv, domain, &inbox)?
        };
        addresses.extend(inbox.private.map(|private| private.address));
        match sender {
            Some(sender) if is_requested => account = sender.name,
            Some(_) => {}
            None => return refuse(Refusal::NoLinkByMail),
        }
    }
    let new = NewKeys {
        account: &account,
        ..new
    };
    if let Some(refusal) = refusal(tx.kv, new)? {
        return refuse(refusal);
    }
    let purpose = if is_requested {
        Purpose::RequestedLink
    } else {
        Purpose::Link
    };
    if let Some(refusal) =
        allowance::apply::count_mails(tx.kv, domain, tx.now, purpose, &addresses)?
    {
        return refuse(refusal);
    }
    add(tx, new, is_requested)
}

fn refusal(kv: &dyn Kv, new: NewKeys<'_>) -> Result<Option<Refusal>, KvError> {
    if new.names.len() != new.hashes.len() || !are_names(new.names) {
        return Ok(Some(Refusal::Malformed));
    }
    issuer_refusal(kv, new.domain, new.account, new.names)
}

fn add(tx: &mut Tx<'_>, new: NewKeys<'_>, is_requested: bool) -> Result<Reply, KvError> {
    // Inboxes may have been turned on in the middle of the outage.
    track_downtime(tx.kv, tx.now, new.domain)?;
    let away = query::away(tx.kv, new.domain)?;
    let is_usual = new.expires_at == USUAL_END;
    let expires_at = match (is_requested, is_usual) {
        (true, _) => tx.now.plus(REQUEST_TIME),
        (false, true) => tx.now.plus(KEY_TIME_USUAL),
        (false, false) => new.expires_at.min(tx.now.plus(KEY_TIME_MAX)),
    };
    for (name, hash) in new.names.iter().zip(new.hashes) {
        change(tx.kv, new.domain, name, |row| {
            row.is_revoked = false;
            row.keys.retain(|key| is_unexpired(key, away, tx.now));
            let made = || {
                row.keys
                    .iter()
                    .enumerate()
                    .filter(|(_, key)| !key.is_requested)
            };
            let to_evict = made()
                .find(|(_, key)| key.used_at_ms == 0)
                .or(made().next());
            if let Some((place, _)) =
                to_evict.filter(|_| !is_requested && made().count() >= KEYS_MAX)
            {
                row.keys.remove(place);
            }
            row.keys.push(proto::InboxKey {
                hash: hash.to_vec().into(),
                account: new.account.to_owned(),
                made_at_ms: tx.now.0,
                expires_at_ms: expires_at.0,
                is_prolonged: is_usual && !is_requested,
                is_requested,
                ..proto::InboxKey::default()
            });
        })?;
    }
    Ok(Reply::Done)
}

fn is_unexpired(key: &proto::InboxKey, away: Option<proto::Away>, now: Timestamp) -> bool {
    Key::from_row(key).is_ok_and(|key| now < key.ends_at(away))
}

/// Binds the key to the first browser that uses it. That browser may repeat the command, because its answer may be
/// lost.
pub(crate) fn use_key(
    tx: &mut Tx<'_>,
    domain: &Domain,
    name: &str,
    hash: &[u8; 32],
    browser: &[u8; 16],
) -> Result<Reply, KvError> {
    let inbox = query::inbox(tx.kv, domain, name)?;
    let Some(key) = inbox.as_ref().and_then(|it| it.key(hash)) else {
        return refuse(Refusal::InboxKeyEnded);
    };
    if query::key_maker(tx.kv, domain, key, tx.now)?.is_none() {
        return refuse(Refusal::InboxKeyEnded);
    }
    let mut is_same_browser = false;
    change(tx.kv, domain, name, |row| {
        for key in row.keys.iter_mut().filter(|key| key.hash[..] == hash[..]) {
            if key.used_at_ms == 0 {
                (key.used_at_ms, key.browser) = (tx.now.0, browser.to_vec().into());
                if key.is_requested {
                    key.expires_at_ms = key.expires_at_ms.max(tx.now.plus(KEY_TIME_USUAL).0);
                    key.is_prolonged = true;
                }
            }
            is_same_browser |= key.browser[..] == browser[..];
        }
    })?;
    if is_same_browser {
        Ok(Reply::Done)
    } else {
        refuse(Refusal::InboxKeyEnded)
    }
}

/// Extends the domain's valid keys to `until`. Expired keys stay expired.
pub(crate) fn prolong_keys(
    tx: &mut Tx<'_>,
    domain: &Domain,
    until: Timestamp,
) -> Result<Reply, KvError> {
    let away = query::away(tx.kv, domain)?;
    let until = until.min(tx.now.plus(KEY_TIME_MAX));
    for inbox in query::inboxes(tx.kv, domain)? {
        change(tx.kv, domain, &inbox.name, |row| {
            let is_unused_request = |key: &proto::InboxKey| key.is_requested && key.used_at_ms == 0;
            for key in row
                .keys
                .iter_mut()
                .filter(|key| is_unexpired(key, away, tx.now) && !is_unused_request(key))
            {
                key.expires_at_ms = key.expires_at_ms.max(until.0);
            }
        })?;
    }
    Ok(Reply::Done)
}

/// Without hashes, revokes all keys of the inbox, and stops new ones from being mailed.
pub(crate) fn revoke_keys(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    hashes: &[[u8; 32]],
) -> Result<Reply, KvError> {
    let is_remembered = hashes.is_empty()
        && query::level(kv)? >= level::PEOPLE
        && row::exists(kv, &tables::inbox(domain, name))?;
    let is_listed =
        |key: &proto::InboxKey| hashes.is_empty() || hashes.iter().any(|it| key.hash[..] == it[..]);
    change(kv, domain, name, |row| {
        row.keys.retain(|key| !is_listed(key));
        row.is_revoked |= is_remembered;
    })?;
    Ok(Reply::Done)
}

/// Records whether the primary is *away* (down, or paused), which prolongs keys. The policy row stores this once for
/// all keys of the domain.
pub(crate) fn track_downtime(
    kv: &mut dyn Kv,
    now: Timestamp,
    domain: &Domain,
) -> Result<(), KvError> {
    let key = tables::policy(domain);
    let policy: Option<proto::PolicyRow> = row::get(kv, &key)?;
    let Some(policy) = policy.filter(|it| it.reading) else {
        return Ok(());
    };
    let is_long_past =
        |it: &proto::Away| query::time(it.until_ms).is_some_and(|at| at.plus(AWAY_LINGERS) <= now);
    let away = match policy.away {
        _ if query::level(kv)? < level::PEOPLE => None,
        last if query::is_away(kv, domain)? => Some(proto::Away {
            since_ms: last
                .filter(|it| !is_long_past(it))
                .map_or(now.0, |it| it.since_ms),
            until_ms: 0,
        }),
        Some(last) if last.until_ms == 0 => Some(proto::Away {
            until_ms: now.0,
            ..last
        }),
        last => last,
    };
    if away != policy.away {
        row::put(kv, &key, &proto::PolicyRow { away, ..policy });
    }
    Ok(())
}
