//! In whose name links are made and people are changed, and for how long that counts.
//!
//! What an account has seen or entered counts only while that account may read the mail, and does not return with the
//! right. What it has only chosen for the domain, automatic links and the feed of people, passes to the *domain's
//! account* then. That one has no row and no password, so [`query::account`] never finds it.
//!
//! A sign-in link that has become invalid never becomes valid again.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::Reading;
use crate::customers::account::Account;
use crate::{KvError, KvRead, Refusal, query, row, tables};

/// The beginning of the name of a domain's account. No other account has a space in its name.
const DOMAIN_ACCOUNT: &str = "domain ";

/// The domain's own account. It is new with each owner, so it inherits no choice of the former one.
pub fn domain_account(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Account>, KvError> {
    let key = tables::domain(domain);
    let Some(record) = row::get::<proto::DomainRow>(kv, &key)? else {
        return Ok(None);
    };
    let row = proto::AccountRow {
        domains: vec![domain.to_string()],
        created_at_ms: record.created_at_ms.max(record.owner_since_ms),
        ..proto::AccountRow::default()
    };
    Account::from_row(&format!("{DOMAIN_ACCOUNT}{domain}"), &key, row).map(Some)
}

/// The domain, if this is the name of its own account.
pub fn domain_of_account(name: &str) -> Option<Domain> {
    Domain::from_stored(name.strip_prefix(DOMAIN_ACCOUNT)?).ok()
}

/// Like [`query::account`], and also finds a domain's account. Never use it with a name that a client has sent.
pub(crate) fn acting_account(kv: &dyn KvRead, name: &str) -> Result<Option<Account>, KvError> {
    match domain_of_account(name) {
        Some(domain) => domain_account(kv, &domain),
        None => query::account(kv, name),
    }
}

/// Why the account is not allowed to read the domain's mail now.
pub fn reading_refusal(
    kv: &dyn KvRead,
    domain: &Domain,
    account: &Account,
) -> Result<Option<Refusal>, KvError> {
    Ok(match query::policy(kv, domain)?.inboxes {
        _ if !account.may_read || !account.domains.contains(domain) => Some(Refusal::MayNotRead),
        Reading::Off => Some(Refusal::ReadingOff),
        Reading::Forbidden => Some(Refusal::ReadingForbidden),
        Reading::On => None,
    })
}

/// The account, if it may read the domain's mail now.
pub(super) fn reader(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> Result<Option<Account>, KvError> {
    Ok(match acting_account(kv, name)? {
        Some(account) if reading_refusal(kv, domain, &account)?.is_none() => Some(account),
        _ => None,
    })
}

/// The account, if it has had the right to read the domain's mail ever since that time.
pub(crate) fn reader_since(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
    since: Timestamp,
) -> Result<Option<Account>, KvError> {
    Ok(reader(kv, domain, name)?.filter(|it| it.reader_since(domain) <= since))
}

/// The account that answers for a choice which `name` has made for the domain at that time.
pub(crate) fn chooser_or_domain(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
    chosen_at: Timestamp,
) -> Result<Option<Account>, KvError> {
    match reader_since(kv, domain, name, chosen_at)? {
        None => reader_since(kv, domain, &format!("{DOMAIN_ACCOUNT}{domain}"), chosen_at),
        chooser => Ok(chooser),
    }
}
