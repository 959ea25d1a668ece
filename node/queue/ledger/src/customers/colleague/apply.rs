//! InviteColleague, JoinDomain and RemoveColleague. [`crate::customers::colleague`] says what a colleague is.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{COLLEAGUES_MAX, colleagues, current, may_remove};
use crate::customers::account::apply::TEXT_BYTES_MAX;
use crate::customers::account::{AccountChange, is_account_name};
use crate::customers::notice::{Event, EventKind, announce};
use crate::customers::{account, allowance};
use crate::{KvError, Refusal, Reply, Tx, query, refuse, row, tables};

pub(crate) fn invite(
    tx: &mut Tx<'_>,
    domain: &Domain,
    by: &str,
    mailbox: &str,
    secret_hash: &[u8; 32],
    may_read: bool,
) -> Result<Reply, KvError> {
    let name = format!("{mailbox}@{domain}");
    if mailbox.is_empty() || mailbox.contains('@') || !is_account_name(&name) {
        return refuse(Refusal::Malformed);
    }
    if query::account_row_in(tx.kv, domain, by)?.is_none_or(|by| may_read && by.may_not_read) {
        return refuse(Refusal::LacksRight);
    }
    let mut all = current(tx.kv, domain, tx.now)?;
    match all.invitations.iter().find(|it| it.name == name) {
        Some(same) if same.secret_hash[..] == secret_hash[..] => return Ok(Reply::Done),
        None if !row::exists(tx.kv, &tables::account(&name))? => {}
        _ => return refuse(Refusal::AccountExists),
    }
    if all.invitations.len() + all.accounts.len() >= COLLEAGUES_MAX {
        return refuse(Refusal::TooManyColleagues);
    }
    if !allowance::apply::count_action(tx.kv, domain, tx.now)? {
        return refuse(Refusal::TooManyNotices);
    }
    all.invitations.push(proto::ColleagueInvitation {
        name,
        by: by.to_owned(),
        secret_hash: secret_hash.to_vec().into(),
        may_read,
        made_at_ms: tx.now.0,
    });
    row::put(tx.kv, &tables::colleagues(domain), &all);
    Ok(Reply::Done)
}

pub(crate) fn join(
    tx: &mut Tx<'_>,
    domain: &Domain,
    name: &str,
    secret_hash: &[u8; 32],
    password: &str,
) -> Result<Reply, KvError> {
    if password.len() > TEXT_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    let key = tables::account(name);
    let mut all = current(tx.kv, domain, tx.now)?;
    let is_wanted =
        |it: &proto::ColleagueInvitation| it.name == name && it.secret_hash[..] == secret_hash[..];
    let Some(at) = all.invitations.iter().position(is_wanted) else {
        return refuse(Refusal::BadInvitation);
    };
    // An operator may have added the name meanwhile.
    if row::exists(tx.kv, &key)? {
        return refuse(Refusal::BadInvitation);
    }
    let invitation = all.invitations.remove(at);
    let inviter = query::account_row_in(tx.kv, domain, &invitation.by)?;
    let sponsor = inviter.map(|it| it.sponsor).filter(|it| !it.is_empty());
    let account = proto::AccountRow {
        password: password.to_owned(),
        domains: vec![domain.to_string()],
        created_at_ms: tx.now.0,
        epoch: tx.index,
        may_not_read: !invitation.may_read,
        sponsor: sponsor.unwrap_or_else(|| invitation.by.clone()),
        invited_by: invitation.by,
        ..proto::AccountRow::default()
    };
    row::put(tx.kv, &key, &account);
    all.accounts.push(name.to_owned());
    row::put(tx.kv, &tables::colleagues(domain), &all);
    let event = Event {
        kind: EventKind::ColleagueJoined.into(),
        since_ms: tx.now.0,
        account: name.to_owned(),
        ..Event::default()
    };
    announce::event(tx, domain, event)?;
    Ok(Reply::Done)
}

/// Removes the colleague's account, or the open invitation.
pub(crate) fn remove(
    tx: &mut Tx<'_>,
    domain: &Domain,
    by: &str,
    name: &str,
) -> Result<Reply, KvError> {
    let mut all = current(tx.kv, domain, tx.now)?;
    let joined = colleagues(tx.kv, domain)?
        .into_iter()
        .find(|it| it.name == name);
    let invited = all.invitations.iter().find(|it| it.name == name);
    let inviter = joined.as_ref().map(|it| &it.invited_by);
    let Some(inviter) = inviter.or(invited.map(|it| &it.by)) else {
        return refuse(Refusal::UnknownAccount);
    };
    if !may_remove(tx.kv, domain, by, inviter)? {
        return refuse(Refusal::LacksRight);
    }
    if joined.is_some() {
        account::apply::change(tx, name, &AccountChange::Remove)?;
    }
    all.accounts.retain(|it| it != name);
    all.invitations
        .retain(|it| it.name != name && it.by != name);
    row::put(tx.kv, &tables::colleagues(domain), &all);
    Ok(Reply::Done)
}

/// Removes the domain's colleagues, because its next owner may want their account names.
pub(crate) fn forget(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    for colleague in colleagues(tx.kv, domain)? {
        account::apply::change(tx, &colleague.name, &AccountChange::Remove)?;
    }
    tx.kv.delete(&tables::colleagues(domain));
    tx.kv.delete(&tables::sent_by_colleagues(domain));
    Ok(())
}
