//! Issues, redeems, extends and revokes inbox keys: the secrets in the links with which users sign in to an inbox.

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::change_for_all::{Prolong, What};

use super::apply::{access_refusal, are_names};
use super::rows::{self, change};
use super::{
    AWAY_LINGERS, AddressConsent, KEY_TIME_MAX, KEY_TIME_USUAL, KEYS_MAX, Key, REQUEST_TIME,
    USUAL_END, addresses, private_addresses, settle,
};
use crate::customers::allowance;
use crate::customers::allowance::mailing::Purpose;
use crate::mail::outage;
use crate::wire::field::Field;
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

/// How a link reaches its person.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    HandedOut,
    MailedByAccount,
    Automatic,
    /// A user has asked for one link at the inbox sign-in.
    Requested,
}

pub(crate) fn add_keys(tx: &mut Tx<'_>, new: NewKeys<'_>) -> Result<Reply, KvError> {
    match refusal(tx.kv, new)? {
        Some(refusal) => refuse(refusal),
        None => add(tx, new, Occasion::HandedOut, &[]),
    }
}

/// An empty `account` means that the link is requested.
pub(crate) fn add_mailed_keys(
    tx: &mut Tx<'_>,
    new: NewKeys<'_>,
    messages: &[MessageId],
    to: &[String],
) -> Result<Reply, KvError> {
    let occasion = match new.account {
        "" => Occasion::Requested,
        _ => Occasion::MailedByAccount,
    };
    mail(tx, new, occasion, messages, to)
}

/// `messages` has the id of each link's mail, and `to` its address.
pub(crate) fn mail(
    tx: &mut Tx<'_>,
    new: NewKeys<'_>,
    occasion: Occasion,
    messages: &[MessageId],
    to: &[String],
) -> Result<Reply, KvError> {
    let domain = new.domain;
    let is_requested = occasion == Occasion::Requested;
    if !are_names(new.names) || new.names.is_empty() || is_requested && new.names.len() > 1 {
        return refuse(Refusal::Malformed);
    }
    if [messages.len(), to.len()] != [new.names.len(); 2] {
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
    // A link must not go to an address that was replaced after the proposer had read it.
    if addresses != to {
        return refuse(Refusal::NoLinkByMail);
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
    if !is_requested {
        outage::apply::mark_links_mailed(tx, domain)?;
    }
    add(tx, new, occasion, messages)
}

fn refusal(kv: &dyn Kv, new: NewKeys<'_>) -> Result<Option<Refusal>, KvError> {
    if new.names.len() != new.hashes.len() || !are_names(new.names) {
        return Ok(Some(Refusal::Malformed));
    }
    if let Some(refusal) = access_refusal(kv, new.domain, new.account, new.names)? {
        return Ok(Some(refusal));
    }
    for name in new.names {
        if rows::get(kv, new.domain, name)?.is_some_and(|row| row.is_disabled) {
            return Ok(Some(Refusal::PersonDisabled));
        }
    }
    Ok(None)
}

fn add(
    tx: &mut Tx<'_>,
    new: NewKeys<'_>,
    occasion: Occasion,
    messages: &[MessageId],
) -> Result<Reply, KvError> {
    let is_requested = occasion == Occasion::Requested;
    let limits_guesses = query::level(tx.kv)? >= level::CONFIRMED_ADDRESSES;
    let is_unseen = matches!(occasion, Occasion::Automatic | Occasion::Requested);
    // Inboxes may have been turned on in the middle of the outage.
    track_downtime(tx.kv, tx.now, new.domain)?;
    let away = query::away(tx.kv, new.domain)?;
    let is_usual = new.expires_at == USUAL_END;
    let expires_at = match (is_requested, is_usual) {
        (true, _) => tx.now.plus(REQUEST_TIME),
        (false, true) => tx.now.plus(KEY_TIME_USUAL),
        (false, false) => new.expires_at.min(tx.now.plus(KEY_TIME_MAX)),
    };
    let mut messages = messages.iter();
    let mut other_domains = Vec::new();
    for (name, hash) in new.names.iter().zip(new.hashes) {
        let (mut address_by, mut guesses) = (None, None);
        if occasion != Occasion::HandedOut
            && let Some(inbox) = query::inbox(tx.kv, new.domain, name)?
        {
            address_by = private_addresses::entered_by(tx.kv, new.domain, &inbox)?;
            let is_confirmed = inbox.consent() == Some(AddressConsent::Confirmed);
            guesses = (limits_guesses && !is_confirmed).then_some(0);
        }
        change(tx.kv, new.domain, name, |row| {
            row.is_revoked = false;
            row.keys.retain(|key| is_unexpired(key, away, tx.now));
            let made = || {
                row.keys
                    .iter()
                    .enumerate()
                    .filter(|(_, key)| !key.is_requested && key.issuer.is_empty())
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
                address_by: address_by.unwrap_or_default(),
                outlives_account: is_unseen,
                guesses,
                ..proto::InboxKey::default()
            });
            if let Some(message) = messages.next() {
                row.link_mail = Some(proto::LinkMail {
                    message: message.to_wire(),
                    key: hash.to_wire(),
                    at_ms: tx.now.0,
                    bounce: None,
                });
            }
            other_domains.extend(addresses::other_domains(&row.aliases));
        })?;
    }
    // An upload notes only the domains of its own account, and this account may have others.
    addresses::note_aliases_in(tx.kv, &other_domains, new.domain, new.account)?;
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
    let keys = rows::get(tx.kv, domain, name)?.unwrap_or_default().keys;
    let is_open = |key: &proto::InboxKey| key.used_at_ms == 0 || key.browser[..] == browser[..];
    if !keys.iter().any(|it| it.hash[..] == hash[..] && is_open(it)) {
        return refuse(Refusal::InboxKeyEnded);
    }
    change(tx.kv, domain, name, |row| {
        for key in row.keys.iter_mut().filter(|key| key.hash[..] == hash[..]) {
            if key.used_at_ms == 0 {
                (key.used_at_ms, key.browser) = (tx.now.0, browser.to_vec().into());
                if key.is_requested {
                    key.expires_at_ms = key.expires_at_ms.max(tx.now.plus(KEY_TIME_USUAL).0);
                    key.is_prolonged = true;
                }
            }
        }
    })?;
    Ok(Reply::Done)
}

/// Extends the domain's valid keys to `until`. Expired keys stay expired.
pub(crate) fn prolong_keys(
    tx: &mut Tx<'_>,
    domain: &Domain,
    until: Timestamp,
) -> Result<Reply, KvError> {
    let prolong = Prolong {
        at_ms: tx.now.0,
        until_ms: until.min(tx.now.plus(KEY_TIME_MAX)).0,
        away: query::away(tx.kv, domain)?,
    };
    settle::change_all(tx, domain, What::Prolong(prolong))
}

pub(super) fn prolong(row: &mut proto::InboxRow, prolong: Prolong) {
    for key in &mut row.keys {
        let is_unused_request = key.is_requested && key.used_at_ms == 0;
        if is_unexpired(key, prolong.away, Timestamp(prolong.at_ms))
            && !is_unused_request
            && key.issuer.is_empty()
        {
            key.expires_at_ms = key.expires_at_ms.max(prolong.until_ms);
        }
    }
}

pub(crate) fn end_all(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    settle::change_all(tx, domain, What::EndKeys(true))
}

/// For a domain whose plan has forbidden inboxes until now. Its keys must not return with the permission.
pub(crate) fn end_after_ban(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if query::people_version(tx.kv, domain)? > 0 {
        settle::note_for_all(tx, domain, What::EndKeys(true))?;
    }
    Ok(())
}

/// [`end_after_ban`] for each domain of a plan. No index leads from a plan to its domains.
pub(crate) fn end_after_ban_of_plan(tx: &mut Tx<'_>, plan: &str) -> Result<(), KvError> {
    let with_people = row::list(tx.kv, tables::PEOPLE, &[], usize::MAX, |key, _| {
        tables::domain_of(key)
    })?;
    for domain in with_people {
        if query::subscription(tx.kv, &domain)?.is_some_and(|(name, _)| name == plan) {
            end_after_ban(tx, &domain)?;
        }
    }
    Ok(())
}

/// Without hashes, revokes all keys of the inbox, and stops new ones from being mailed.
pub(crate) fn revoke_keys(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    hashes: &[[u8; 32]],
) -> Result<Reply, KvError> {
    let is_remembered = hashes.is_empty() && rows::get(kv, domain, name)?.is_some();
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
    let Some(policy) = policy.filter(|it| it.inboxes) else {
        return Ok(());
    };
    let is_long_past =
        |it: &proto::Away| query::time(it.until_ms).is_some_and(|at| at.plus(AWAY_LINGERS) <= now);
    let away = match policy.away {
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
