//! Who can reset a password, and where the link may go.

use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{LINK_TIME, LINKS_MAX};
use crate::customers::account::Account;
use crate::{KvError, KvRead, query, row, tables};

pub fn may_have_reset(account: &Account) -> bool {
    account.role.is_none() && !account.password.is_empty()
}

/// Whether the address is in no domain of the cluster, nor below one. Only the account's own orders count, because any
/// customer can order any name.
pub fn is_outside(kv: &dyn KvRead, account: &Account, address: &Address) -> Result<bool, KvError> {
    // Domains are stored in ASCII, so another spelling would not be found.
    let Some(domain) = address
        .domain()
        .filter(|it| !it.is_literal() && it.as_str().is_ascii())
    else {
        return Ok(false);
    };
    let name = domain.as_str();
    let parents = name.match_indices('.').map(|(at, _)| &name[at + 1..]);
    for upper in parents
        .chain([name])
        .filter_map(|it| Domain::from_stored(it).ok())
    {
        if account.ordered.contains(&upper)
            || row::exists(kv, &tables::domain(&upper))?
            || row::exists(kv, &tables::retired(&upper))?
        {
            return Ok(false);
        }
    }
    let members = query::members(kv)?;
    let is_node = members
        .iter()
        .any(|it| it.smtp_name.eq_ignore_ascii_case(name));
    Ok(!is_node && !row::exists(kv, &tables::former_name(name))?)
}

/// The address to which one more link may be mailed now.
pub fn reset_recipient(
    kv: &dyn KvRead,
    account: &Account,
    now: Timestamp,
) -> Result<Option<String>, KvError> {
    let is_allowed =
        can_reset(kv, account)? && open_reset_links(kv, &account.name, now)?.len() < LINKS_MAX;
    Ok(account.reset_address.clone().filter(|_| is_allowed))
}

pub fn is_reset_link(
    kv: &dyn KvRead,
    name: &str,
    hash: &[u8; 32],
    now: Timestamp,
) -> Result<bool, KvError> {
    let Some(account) = query::account(kv, name)? else {
        return Ok(false);
    };
    let links = open_reset_links(kv, name, now)?;
    Ok(links.iter().any(|it| it.hash[..] == hash[..]) && can_reset(kv, &account)?)
}

/// The domain of the address may have joined the cluster since the address was confirmed.
fn can_reset(kv: &dyn KvRead, account: &Account) -> Result<bool, KvError> {
    let address = account.reset_address.as_deref();
    match address.map(Address::from_stored) {
        Some(Ok(address)) => Ok(may_have_reset(account) && is_outside(kv, account, &address)?),
        _ => Ok(false),
    }
}

pub(super) fn open_reset_links(
    kv: &dyn KvRead,
    name: &str,
    now: Timestamp,
) -> Result<Vec<proto::MailedSecret>, KvError> {
    let row: proto::AccountRow = row::get(kv, &tables::account(name))?.unwrap_or_default();
    let mut links = row.reset.unwrap_or_default().links;
    links.retain(|it| now < Timestamp(it.made_ms).plus(LINK_TIME));
    Ok(links)
}
