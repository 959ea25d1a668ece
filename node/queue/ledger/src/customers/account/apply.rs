//! OfAccount: customers' accounts with passwords, sign-ins and tokens.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::access::{self, AccessEnd};
use super::queries::row_of_session;
use super::sign_in::{Guess, SignInAttempt, forget_wrong_passwords, sign_in, unlock};
use super::{
    ACCOUNT_TOKENS_MAX, AccessToken, AccountChange, TOKEN_LABEL_BYTES_MAX, is_account_name, links,
};
use crate::customers::{issuer, order};
use crate::{Kv, KvError, KvRead, Order, Refusal, Reply, Role, Tx, query, refuse, row, tables};

/// Bytes of a password's hash, of a second factor's secret and of a client's address.
pub(crate) const TEXT_BYTES_MAX: usize = 512;

pub(crate) fn change(
    tx: &mut Tx<'_>,
    name: &str,
    change: &AccountChange,
) -> Result<Reply, KvError> {
    if !is_account_name(name) {
        return refuse(Refusal::Malformed);
    }
    let key = tables::account(name);
    let row: Option<proto::AccountRow> = row::get(tx.kv, &key)?;
    if let AccountChange::Add { password, domains } = change {
        if row.is_some() {
            return refuse(Refusal::AccountExists);
        }
        if password.len() > TEXT_BYTES_MAX {
            return refuse(Refusal::Malformed);
        }
        let Some((domains, ordered)) = proven_and_ordered(tx.kv, domains)? else {
            return refuse(Refusal::UnknownDomain);
        };
        order::apply::add_account(tx.kv, &ordered, name)?;
        let row = proto::AccountRow {
            password: password.clone(),
            domains,
            ordered,
            created_at_ms: tx.now.0,
            epoch: tx.index,
            ..proto::AccountRow::default()
        };
        row::put(tx.kv, &key, &row);
        return Ok(Reply::Done);
    }
    let Some(mut row) = row else {
        return refuse(Refusal::UnknownAccount);
    };
    // The account may lose the right to keep the issuers of these domains.
    let at_stake = match change {
        AccountChange::Remove
        | AccountChange::Domains(_)
        | AccountChange::MayRead(_)
        | AccountChange::Password(_) => Vec::from_iter(
            row.domains
                .iter()
                .filter_map(|it| Domain::from_stored(it).ok()),
        ),
        _ => Vec::new(),
    };
    match change {
        AccountChange::Add { .. } => {}
        AccountChange::Domains(_) | AccountChange::AddToken(_) | AccountChange::SecondFactor(_)
            if row.role != 0 =>
        {
            return refuse(Refusal::OperatorAccount);
        }
        AccountChange::Remove => {
            tx.kv.delete(&tables::sent(name));
            access::end(tx, name, &mut row, AccessEnd::Removed)?;
            tx.kv.delete(&key);
            issuer::apply::review(tx, &at_stake)?;
            return Ok(Reply::Done);
        }
        AccountChange::Password(hash) => {
            if hash.len() > TEXT_BYTES_MAX {
                return refuse(Refusal::Malformed);
            }
            row.password.clone_from(hash);
            row.password_set_ms = tx.now.0;
            forget_wrong_passwords(&mut row);
            access::end(tx, name, &mut row, AccessEnd::ResetByProvider)?;
        }
        AccountChange::SecondFactor(secret) => {
            let secret = secret.as_deref().unwrap_or_default();
            if secret.len() > TEXT_BYTES_MAX {
                return refuse(Refusal::Malformed);
            }
            row.second_factor = secret.to_vec().into();
            row.second_factor_set_ms = tx.now.0;
            row.epoch = tx.index;
        }
        AccountChange::Domains(domains) => {
            let Some(names) = proven_and_ordered(tx.kv, domains)? else {
                return refuse(Refusal::UnknownDomain);
            };
            // With other domains, a colleague becomes an account of the provider.
            if names.0 != row.domains || !names.1.is_empty() {
                (row.invited_by, row.sponsor) = (String::new(), String::new());
            }
            let before = [row.domains.clone(), row.ordered.clone()].concat();
            let lost = before
                .iter()
                .filter(|it| !names.0.contains(it) && !names.1.contains(it));
            for domain in lost.filter_map(|it| Domain::from_stored(it).ok()) {
                let reference = query::reference(tx.kv, &domain)?;
                keep_reference(&mut row, &reference.unwrap_or_default());
            }
            note_new_domains(&mut row, &names.0, tx.now);
            (row.domains, row.ordered) = names;
            links::remove_for_lost_domains(tx.kv, &mut row);
            order::apply::add_account(tx.kv, &row.ordered, name)?;
        }
        AccountChange::SignOut => row.epoch = tx.index,
        AccountChange::Unlock => unlock(&mut row),
        AccountChange::MayRead(may) => {
            if *may && row.may_not_read {
                row.reader_since = vec![right_given("", tx.now)];
            }
            row.may_not_read = !may;
        }
        AccountChange::Code {
            step,
            from,
            has_link,
        } => {
            let attempt = SignInAttempt {
                good: *step != 0,
                step: *step,
                from,
                guess: if *has_link {
                    Guess::CodeAtLink
                } else {
                    Guess::Code
                },
            };
            if let Some(refusal) = sign_in(&mut row, tx.now, &attempt) {
                return refuse(refusal);
            }
            if attempt.good {
                row.code_at_ms = tx.now.0;
            }
        }
        AccountChange::SignIn { good, step, from } => {
            let attempt = SignInAttempt {
                good: *good,
                step: *step,
                from,
                guess: Guess::Password,
            };
            if let Some(refusal) = sign_in(&mut row, tx.now, &attempt) {
                return refuse(refusal);
            }
            if *good && *step != 0 {
                row.code_at_ms = tx.now.0;
            }
        }
        AccountChange::SendLimits { recipients, bytes } => {
            row.send_limits = Some(proto::SendLimits {
                recipients: *recipients,
                bytes: *bytes,
            });
        }
        AccountChange::AddToken(token) => return add_token(tx.kv, name, row, token),
        AccountChange::RemoveToken(id) => {
            let tokens = row.tokens.len();
            row.tokens.retain(|token| token.id[..] != id[..]);
            // An account cannot remove the token of another one.
            if row.tokens.len() < tokens {
                tx.kv.delete(&tables::token_id(id));
            }
        }
    }
    row::put(tx.kv, &key, &row);
    issuer::apply::review(tx, &at_stake)?;
    Ok(Reply::Done)
}

/// Notes when the account gets each of the domains that it does not have yet.
fn note_new_domains(row: &mut proto::AccountRow, domains: &[String], now: Timestamp) {
    row.reader_since
        .retain(|it| it.domain.is_empty() || domains.binary_search(&it.domain).is_ok());
    let old = BTreeSet::from_iter(&row.domains);
    let new = domains.iter().filter(|it| !old.contains(it));
    row.reader_since.extend(new.map(|it| right_given(it, now)));
}

fn right_given(domain: &str, now: Timestamp) -> proto::ReaderSince {
    proto::ReaderSince {
        domain: domain.to_owned(),
        since_ms: now.0,
    }
}

pub(crate) fn change_own_password(
    tx: &mut Tx<'_>,
    name: &str,
    epoch: u64,
    password: &str,
) -> Result<Reply, KvError> {
    if !is_password(password) {
        return refuse(Refusal::Malformed);
    }
    let Some(row) = row_of_session(tx.kv, name, epoch)? else {
        return refuse(Refusal::SessionEnded);
    };
    store_password(tx, name, row, password, AccessEnd::Changed)?;
    Ok(Reply::Done)
}

pub(super) fn is_password(hash: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&hash.len())
}

/// Stores the row with a password that its holder has chosen.
pub(super) fn store_password(
    tx: &mut Tx<'_>,
    name: &str,
    mut row: proto::AccountRow,
    hash: &str,
    cause: AccessEnd,
) -> Result<(), KvError> {
    forget_wrong_passwords(&mut row);
    hash.clone_into(&mut row.password);
    row.password_set_ms = tx.now.0;
    access::end(tx, name, &mut row, cause)?;
    row::put(tx.kv, &tables::account(name), &row);
    Ok(())
}

pub(crate) fn add_operator(
    tx: &mut Tx<'_>,
    name: &str,
    role: Role,
    password: &str,
    second_factor: &[u8],
) -> Result<Reply, KvError> {
    if !is_account_name(name)
        || password.len() > TEXT_BYTES_MAX
        || !(1..=TEXT_BYTES_MAX).contains(&second_factor.len())
    {
        return refuse(Refusal::Malformed);
    }
    let key = tables::account(name);
    if row::exists(tx.kv, &key)? {
        return refuse(Refusal::AccountExists);
    }
    let row = proto::AccountRow {
        password: password.to_owned(),
        second_factor: second_factor.to_vec().into(),
        role: role.to_proto().into(),
        may_act: role >= Role::Operator,
        created_at_ms: tx.now.0,
        epoch: tx.index,
        ..proto::AccountRow::default()
    };
    row::put(tx.kv, &key, &row);
    Ok(Reply::Done)
}

pub(crate) fn set_may_act(kv: &mut dyn Kv, name: &str, may_act: bool) -> Result<Reply, KvError> {
    let key = tables::account(name);
    let Some(row) = row::get::<proto::AccountRow>(kv, &key)? else {
        return refuse(Refusal::UnknownAccount);
    };
    if !Role::from_proto(row.role).is_ok_and(|role| role >= Role::Operator) {
        return refuse(Refusal::NoConsoleOperator);
    }
    row::put(kv, &key, &proto::AccountRow { may_act, ..row });
    Ok(Reply::Done)
}

/// A sign-in link works once. Its use also invalidates all older links.
pub(crate) fn use_link(tx: &mut Tx<'_>, name: &str, made_at: Timestamp) -> Result<Reply, KvError> {
    let key = tables::account(name);
    let Some(mut row) = row::get::<proto::AccountRow>(tx.kv, &key)? else {
        return refuse(Refusal::UnknownAccount);
    };
    if row.role != 0 {
        return refuse(Refusal::OperatorAccount);
    }
    if made_at.0 <= row.last_link_ms {
        return refuse(Refusal::CodeUsed);
    }
    (row.last_link_ms, row.signed_in_at_ms) = (made_at.0, tx.now.0);
    "a sign-in link".clone_into(&mut row.signed_in_from);
    row::put(tx.kv, &key, &row);
    Ok(Reply::Done)
}

fn add_token(
    kv: &mut dyn Kv,
    name: &str,
    mut row: proto::AccountRow,
    token: &AccessToken,
) -> Result<Reply, KvError> {
    let key = tables::token_id(&token.id);
    // Ids have 128 random bits, so an equal one is not a coincidence.
    if token.label.len() > TOKEN_LABEL_BYTES_MAX || row::exists(kv, &key)? {
        return refuse(Refusal::Malformed);
    }
    if row.tokens.len() >= ACCOUNT_TOKENS_MAX {
        return refuse(Refusal::TooManyTokens);
    }
    row.tokens.push(token.to_proto());
    let account = name.to_owned();
    row::put(kv, &key, &proto::TokenOfRow { account });
    row::put(kv, &tables::account(name), &row);
    Ok(Reply::Done)
}

/// The names of the accounts that have the domain.
pub(crate) fn with_domain(kv: &dyn KvRead, domain: &Domain) -> Result<Vec<String>, KvError> {
    let all = query::accounts(kv, None, usize::MAX)?.into_iter();
    let theirs = all.filter(|account| account.domains.contains(domain));
    Ok(theirs.map(|account| account.name).collect())
}

/// Restores a retired domain to its former accounts. A newer account of the same name may be another customer's.
pub(crate) fn restore_domain(kv: &mut dyn Kv, retired: &query::Retired) -> Result<(), KvError> {
    for name in &retired.accounts {
        let key = tables::account(name);
        let account: Option<proto::AccountRow> = row::get(kv, &key)?;
        if let Some(mut account) = account.filter(|it| it.created_at_ms < retired.since.0) {
            account.domains.push(retired.name.to_string());
            account.domains.sort_unstable();
            row::put(kv, &key, &account);
        }
    }
    Ok(())
}

/// Removes a domain from all accounts. If it is added again, it may belong to another customer.
pub(crate) fn forget_domain(
    kv: &mut dyn Kv,
    domain: &Domain,
    reference: &str,
) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::ACCOUNTS, &[], usize::MAX)? {
        let mut row: proto::AccountRow = row::decode(&key, &value)?;
        if row.domains.iter().any(|name| name == domain.as_str()) {
            row.domains.retain(|name| name != domain.as_str());
            links::remove_for_lost_domains(kv, &mut row);
            keep_reference(&mut row, reference);
            row::put(kv, &key, &row);
        }
    }
    Ok(())
}

/// Records the reference of an order that the account has lost, so that the billing system can still show that the
/// account belongs to that order's customer.
fn keep_reference(row: &mut proto::AccountRow, reference: &str) {
    const REMEMBERED_MAX: usize = 100;
    if !reference.is_empty() {
        let all = &mut row.former_references;
        all.retain(|it| it != reference);
        all.push(reference.to_owned());
        all.drain(..all.len().saturating_sub(REMEMBERED_MAX));
    }
}

/// Takes an order out of its accounts. If it is proven, they get the domain.
pub(crate) fn end_order(kv: &mut dyn Kv, order: &Order, is_proven: bool) -> Result<(), KvError> {
    for account in &order.accounts {
        let key = tables::account(account);
        let mut row: proto::AccountRow = row::get(kv, &key)?.unwrap_or_default();
        if let Some(at) = row
            .ordered
            .iter()
            .position(|name| name == order.name.as_str())
        {
            let name = row.ordered.remove(at);
            row.domains.extend(is_proven.then_some(name));
            keep_reference(&mut row, if is_proven { "" } else { &order.reference });
            row.domains.sort_unstable();
            row::put(kv, &key, &row);
        }
    }
    Ok(())
}

pub(crate) fn rename_domain(kv: &mut dyn Kv, from: &Domain, into: &Domain) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::ACCOUNTS, &[], usize::MAX)? {
        let mut row: proto::AccountRow = row::decode(&key, &value)?;
        if let Some(name) = row.domains.iter_mut().find(|name| *name == from.as_str()) {
            *name = into.to_string();
            row.domains.sort_unstable();
            row.domains.dedup();
            links::remove_for_lost_domains(kv, &mut row);
            row::put(kv, &key, &row);
        }
    }
    Ok(())
}

type Names = Vec<String>;

/// The domains with a record, and those with an order. `None`: one has neither.
fn proven_and_ordered(
    kv: &dyn KvRead,
    domains: &[Domain],
) -> Result<Option<(Names, Names)>, KvError> {
    let mut proven = BTreeSet::new();
    let mut ordered = BTreeSet::new();
    for domain in domains {
        if row::exists(kv, &tables::domain(domain))? {
            proven.insert(domain.to_string());
        } else if row::exists(kv, &tables::order(domain))? {
            ordered.insert(domain.to_string());
        } else {
            return Ok(None);
        }
    }
    Ok(Some((Vec::from_iter(proven), Vec::from_iter(ordered))))
}
