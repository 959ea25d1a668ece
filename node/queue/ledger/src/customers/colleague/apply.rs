//! InviteColleague, JoinDomain and RemoveColleague. [`crate::customers::colleague`] says what a colleague is.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{COLLEAGUES_MAX, colleagues, current, may_remove};
use crate::apply::{Logged, refuse};
use crate::customers::account::apply::TEXT_OCTETS_MAX;
use crate::customers::account::{AccountChange, is_account_name};
use crate::customers::notice::{Event, EventKind, announce};
use crate::customers::{account, allowance};
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, query, row, tables};

pub(crate) fn invite(
    kv: &mut dyn Kv,
    when: Logged,
    (domain, by): (&Domain, &str),
    mailbox: &str,
    secret_hash: &[u8; 32],
    may_read: bool,
) -> Result<Reply, KvError> {
    let name = format!("{mailbox}@{domain}");
    if mailbox.is_empty() || mailbox.contains('@') || !is_account_name(&name) {
        return refuse(Refusal::Malformed);
    }
    if query::account_row_in(kv, domain, by)?.is_none_or(|by| may_read && by.may_not_read) {
        return refuse(Refusal::LacksRight);
    }
    let mut all = current(kv, domain, when.at)?;
    match all.invitations.iter().find(|it| it.name == name) {
        Some(same) if same.secret_hash[..] == secret_hash[..] => return Ok(Reply::Done),
        None if !row::exists(kv, &tables::account(&name))? => {}
        _ => return refuse(Refusal::AccountExists),
    }
    if all.invitations.len() + all.accounts.len() >= COLLEAGUES_MAX {
        return refuse(Refusal::TooManyColleagues);
    }
    if !allowance::apply::act(kv, domain, when.at)? {
        return refuse(Refusal::TooManyNotices);
    }
    all.invitations.push(proto::ColleagueInvitation {
        name,
        by: by.to_owned(),
        secret_hash: secret_hash.to_vec().into(),
        may_read,
        made_at_ms: when.at.0,
    });
    row::put(kv, &tables::colleagues(domain), &all);
    Ok(Reply::Done)
}

pub(crate) fn join(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    (domain, name): (&Domain, &str),
    (secret_hash, password): (&[u8; 32], &str),
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if password.len() > TEXT_OCTETS_MAX {
        return refuse(Refusal::Malformed);
    }
    let (key, mut all) = (tables::account(name), current(kv, domain, when.at)?);
    let is_it =
        |it: &proto::ColleagueInvitation| it.name == name && it.secret_hash[..] == secret_hash[..];
    let Some(at) = all.invitations.iter().position(is_it) else {
        return refuse(Refusal::BadInvitation);
    };
    // An operator may have added the name meanwhile.
    if row::exists(kv, &key)? {
        return refuse(Refusal::BadInvitation);
    }
    let invitation = all.invitations.remove(at);
    let inviter = query::account_row_in(kv, domain, &invitation.by)?;
    let sponsor = inviter.map(|it| it.sponsor).filter(|it| !it.is_empty());
    let account = proto::AccountRow {
        password: password.to_owned(),
        domains: vec![domain.to_string()],
        created_at_ms: when.at.0,
        epoch: when.index,
        may_not_read: !invitation.may_read,
        sponsor: sponsor.unwrap_or_else(|| invitation.by.clone()),
        invited_by: invitation.by,
        ..proto::AccountRow::default()
    };
    row::put(kv, &key, &account);
    all.accounts.push(name.to_owned());
    row::put(kv, &tables::colleagues(domain), &all);
    let event = Event {
        kind: EventKind::ColleagueJoined.into(),
        since_ms: when.at.0,
        account: name.to_owned(),
        ..Event::default()
    };
    announce::event(kv, when, seq, domain, event, effects)?;
    Ok(Reply::Done)
}

/// Removes the colleague's account, or the open invitation.
pub(crate) fn remove(
    kv: &mut dyn Kv,
    when: Logged,
    (domain, by): (&Domain, &str),
    name: &str,
) -> Result<Reply, KvError> {
    let mut all = current(kv, domain, when.at)?;
    let joined = colleagues(kv, domain)?
        .into_iter()
        .find(|it| it.name == name);
    let invited = all.invitations.iter().find(|it| it.name == name);
    let inviter = joined.as_ref().map(|it| &it.invited_by);
    let Some(inviter) = inviter.or(invited.map(|it| &it.by)) else {
        return refuse(Refusal::UnknownAccount);
    };
    if !may_remove(kv, domain, by, inviter)? {
        return refuse(Refusal::LacksRight);
    }
    if joined.is_some() {
        account::apply::change(kv, when, name, &AccountChange::Remove)?;
    }
    all.accounts.retain(|it| it != name);
    all.invitations
        .retain(|it| it.name != name && it.by != name);
    row::put(kv, &tables::colleagues(domain), &all);
    Ok(Reply::Done)
}

/// The colleagues go with their domain. Its next owner may want their names.
pub(crate) fn forget(kv: &mut dyn Kv, when: Logged, domain: &Domain) -> Result<(), KvError> {
    for colleague in colleagues(kv, domain)? {
        account::apply::change(kv, when, &colleague.name, &AccountChange::Remove)?;
    }
    kv.delete(&tables::colleagues(domain));
    kv.delete(&tables::sent_by_colleagues(domain));
    Ok(())
}
