//! What a provider sets up: orders, sources of recipients, tokens, and the brand.

use holdfast_mail::Domain;
pub use holdfast_proto::ledger::FormerOwnerRow as FormerOwner;

use crate::query::behind;
use crate::row::{self, unreadable};
use crate::{Brand, KvError, KvRead, OperatorToken, Order, Policy, SourceRecord, Terms, tables};

pub fn order(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Order>, KvError> {
    let key = tables::order(domain);
    kv.get(&key)?
        .map(|value| order_of(&key, &value))
        .transpose()
}

/// That of the name's domain or order. It is empty for a domain that an operator has added.
pub fn reference(kv: &dyn KvRead, name: &Domain) -> Result<Option<String>, KvError> {
    let proven = crate::query::domain(kv, name)?.map(|it| it.reference);
    Ok(proven.or(order(kv, name)?.map(|it| it.reference)))
}

/// Orders by name.
pub fn orders(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<Order>, KvError> {
    let rows = kv.scan(tables::ORDERS, &behind(tables::ORDERS, after), limit)?;
    rows.iter()
        .map(|(key, value)| order_of(key, value))
        .collect()
}

/// The policy that a domain with these terms will have.
pub fn ordered_policy(kv: &dyn KvRead, terms: &Terms) -> Result<Policy, KvError> {
    let plan = crate::query::plan(kv, &terms.plan)?;
    Ok(Policy::from_proto(&plan.map_or(terms.policy, |plan| {
        plan.fill(terms.policy, terms.extra_steps)
    })))
}

fn order_of(key: &[u8], value: &[u8]) -> Result<Order, KvError> {
    Order::from_row(tables::domain_of(key)?, row::decode(key, value)?)
        .map_err(|why| unreadable(key, why))
}

/// The last owner of a name that was removed. `None` also if that was below feature level 6.
pub fn former_owner(kv: &dyn KvRead, domain: &Domain) -> Result<Option<FormerOwner>, KvError> {
    row::get(kv, &tables::former_owner(domain))
}

pub fn source(kv: &dyn KvRead, domain: &Domain) -> Result<Option<SourceRecord>, KvError> {
    let row = row::get(kv, &tables::source(domain))?;
    Ok(row.map(|row| SourceRecord::from_row(domain.clone(), row)))
}

/// Sources by domain.
pub fn sources(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<SourceRecord>, KvError> {
    kv.scan(tables::SOURCES, &behind(tables::SOURCES, after), limit)?
        .iter()
        .map(|(key, value)| {
            Ok(SourceRecord::from_row(
                tables::domain_of(key)?,
                row::decode(key, value)?,
            ))
        })
        .collect()
}

/// By name. There are at most [`crate::OPERATOR_TOKENS_MAX`].
pub fn operator_tokens(kv: &dyn KvRead) -> Result<Vec<OperatorToken>, KvError> {
    let rows = kv.scan(tables::OPERATOR_TOKENS, &[], usize::MAX)?;
    rows.iter()
        .map(|(key, value)| row::decode(key, value))
        .collect()
}

pub fn brand(kv: &dyn KvRead) -> Result<Brand, KvError> {
    Ok(row::get(kv, tables::BRAND)?.unwrap_or_default())
}

/// Empty: there is none.
pub fn logo(kv: &dyn KvRead) -> Result<Vec<u8>, KvError> {
    Ok(kv.get(tables::LOGO)?.unwrap_or_default())
}
