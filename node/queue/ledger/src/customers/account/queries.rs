//! Accounts of customers.

use holdfast_mail::{Domain, ReversePath, Timestamp};
use holdfast_proto::ledger as proto;

use super::{AccessToken, Account};
use crate::customers::allowance::Allowance;
use crate::{KvError, KvRead, Refusal, query, row, tables};

pub use super::links::{is_linked, linked_account};

/// The account's row, if its sessions have this epoch.
pub(super) fn row_of_session(
    kv: &dyn KvRead,
    name: &str,
    epoch: u64,
) -> Result<Option<proto::AccountRow>, KvError> {
    let row: Option<proto::AccountRow> = row::get(kv, &tables::account(name))?;
    Ok(row.filter(|row| row.epoch == epoch))
}

pub fn account(kv: &dyn KvRead, name: &str) -> Result<Option<Account>, KvError> {
    let key = tables::account(name);
    match row::get(kv, &key)? {
        Some(row) => Account::from_row(name, &key, row).map(Some),
        None => Ok(None),
    }
}

/// Accounts by name.
pub fn accounts(
    kv: &dyn KvRead,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<Account>, KvError> {
    let from = after.map_or_else(Vec::new, |name| tables::after(tables::account(name)));
    row::list(kv, tables::ACCOUNTS, &from, limit, |key, value| {
        Account::from_row(tables::name_of(key)?, key, row::decode(key, value)?)
    })
}

pub fn access_token(
    kv: &dyn KvRead,
    id: &[u8; 16],
) -> Result<Option<(Account, AccessToken)>, KvError> {
    let of: Option<proto::TokenOfRow> = row::get(kv, &tables::token_id(id))?;
    let Some(account) = of.map(|of| account(kv, &of.account)).transpose()?.flatten() else {
        return Ok(None);
    };
    let token = account.tokens.iter().find(|token| token.id == *id).cloned();
    Ok(token.map(|token| (account, token)))
}

/// The account's row, if the account has the domain.
pub(crate) fn account_row_in(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> Result<Option<proto::AccountRow>, KvError> {
    let row: Option<proto::AccountRow> = row::get(kv, &tables::account(name))?;
    Ok(row.filter(|row| row.domains.iter().any(|it| it == domain.as_str())))
}

/// Whether the account has had its password since `at`. A new password invalidates what an attacker began with the old
/// one.
pub(crate) fn is_unchanged_since(account: &proto::AccountRow, at: Timestamp) -> bool {
    account.created_at_ms.max(account.password_set_ms) <= at.0
}

/// The name under which an account's limits count: that of its sponsor, if it is a colleague.
pub fn customer(kv: &dyn KvRead, account: &str) -> Result<Option<String>, KvError> {
    let row: Option<proto::AccountRow> = row::get(kv, &tables::account(account))?;
    Ok(row.map(|row| match row.sponsor.as_str() {
        "" => account.to_owned(),
        _ => row.sponsor,
    }))
}

/// The domain that a message of the account counts against: that of the sender, or the account's first one for `<>`.
/// `None`: the account may not use this sender.
pub fn sending_domain(account: &Account, from: &ReversePath) -> Option<Domain> {
    let mut own = account.domains.iter();
    let domain = match from {
        ReversePath::Null => own.next(),
        ReversePath::Mailbox(address) => own.find(|it| Some(*it) == address.domain()),
    };
    domain.cloned()
}

/// Why the domain must not send a message now, whatever its size and its recipients.
pub fn sending_refusal(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Refusal>, KvError> {
    let is_full = Allowance::read(kv, domain)?.is_at_sent_limit(&query::policy(kv, domain)?);
    Ok(is_full.then_some(Refusal::TooMuchWaits))
}
