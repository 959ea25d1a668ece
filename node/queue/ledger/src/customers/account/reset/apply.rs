//! Sets an account's address for resets, and makes and uses the links.

use holdfast_mail::{Address, Timestamp};
use holdfast_proto::ledger as proto;

use super::queries::open_reset_links;
use super::{CONFIRM_TIME, PROPOSALS_MAX};
use crate::customers::account::access::AccessEnd;
use crate::customers::account::apply::{TEXT_BYTES_MAX, is_password, store_password};
use crate::wire::field::Field;
use crate::{Kv, KvError, Refusal, Reply, Tx, query, refuse, row, tables};

pub(crate) fn propose_address(
    tx: &mut Tx<'_>,
    name: &str,
    epoch: u64,
    address: &str,
    hash: &[u8; 32],
) -> Result<Reply, KvError> {
    let Some(account) = query::account(tx.kv, name)?.filter(|it| it.epoch == epoch) else {
        return refuse(Refusal::SessionEnded);
    };
    if !query::may_have_reset(&account) {
        return refuse(Refusal::NoReset);
    }
    let parsed = Address::from_stored(address).ok();
    let Some(parsed) = parsed.filter(|_| address.len() <= TEXT_BYTES_MAX) else {
        return refuse(Refusal::Malformed);
    };
    if !query::is_outside(tx.kv, &account, &parsed)? {
        return refuse(Refusal::AddressNotOutside);
    }
    let now = tx.now;
    change(tx.kv, name, |reset| {
        reset.proposed_ms.retain(|ms| is_recent(*ms, now));
        if reset.proposed_ms.len() >= PROPOSALS_MAX {
            return Err(Refusal::TooManyResetAddresses);
        }
        reset.proposed_ms.push(now.0);
        reset.unconfirmed_address = Some(address.to_owned());
        reset.confirmation = Some(secret(hash, now));
        Ok(())
    })
}

pub(crate) fn confirm_address(
    tx: &mut Tx<'_>,
    name: &str,
    hash: &[u8; 32],
) -> Result<Reply, KvError> {
    // The reply must not show which accounts exist.
    if !row::exists(tx.kv, &tables::account(name))? {
        return refuse(Refusal::WrongCode);
    }
    let now = tx.now;
    change(tx.kv, name, |reset| {
        let mailed = reset.confirmation.as_ref();
        if !mailed.is_some_and(|it| it.hash[..] == hash[..] && is_recent(it.made_ms, now)) {
            return Err(Refusal::WrongCode);
        }
        reset.address = reset.unconfirmed_address.take();
        end_secrets(reset);
        Ok(())
    })
}

pub(crate) fn remove_address(kv: &mut dyn Kv, name: &str) -> Result<Reply, KvError> {
    change(kv, name, |reset| {
        reset.address = None;
        end_secrets(reset);
        Ok(())
    })
}

/// `address` is where the proposer mails the link. The account may have another one by now.
pub(crate) fn request(
    tx: &mut Tx<'_>,
    name: &str,
    address: &str,
    hash: &[u8; 32],
) -> Result<Reply, KvError> {
    let Some(account) = query::account(tx.kv, name)? else {
        return refuse(Refusal::NoReset);
    };
    if query::reset_recipient(tx.kv, &account, tx.now)?.as_deref() != Some(address) {
        return refuse(Refusal::NoReset);
    }
    let mut open = open_reset_links(tx.kv, name, tx.now)?;
    open.push(secret(hash, tx.now));
    change(tx.kv, name, |reset| {
        reset.links = open;
        Ok(())
    })
}

pub(crate) fn reset_password(
    tx: &mut Tx<'_>,
    name: &str,
    hash: &[u8; 32],
    password: &str,
) -> Result<Reply, KvError> {
    if !is_password(password) {
        return refuse(Refusal::Malformed);
    }
    if !query::is_reset_link(tx.kv, name, hash, tx.now)? {
        return refuse(Refusal::WrongCode);
    }
    let row: proto::AccountRow = row::get(tx.kv, &tables::account(name))?.unwrap_or_default();
    store_password(tx, name, row, password, AccessEnd::ResetByLink)?;
    Ok(Reply::Done)
}

/// Ends the links, and the confirmation of a new address.
pub(crate) fn end_secrets(reset: &mut proto::PasswordReset) {
    reset.links.clear();
    (reset.unconfirmed_address, reset.confirmation) = (None, None);
}

fn change(
    kv: &mut dyn Kv,
    name: &str,
    change: impl FnOnce(&mut proto::PasswordReset) -> Result<(), Refusal>,
) -> Result<Reply, KvError> {
    let key = tables::account(name);
    let Some(mut row) = row::get::<proto::AccountRow>(kv, &key)? else {
        return refuse(Refusal::UnknownAccount);
    };
    if let Err(refusal) = change(row.reset.get_or_insert_default()) {
        return refuse(refusal);
    }
    row::put(kv, &key, &row);
    Ok(Reply::Done)
}

fn secret(hash: &[u8; 32], now: Timestamp) -> proto::MailedSecret {
    proto::MailedSecret {
        hash: hash.to_wire(),
        made_ms: now.0,
    }
}

fn is_recent(ms: u64, now: Timestamp) -> bool {
    now < Timestamp(ms).plus(CONFIRM_TIME)
}
