//! Orders, and the former owners of names.

use holdfast_mail::Domain;

use crate::query::page_start;
use crate::row::unreadable;
use crate::{KvError, KvRead, Order, Policy, Terms, query, row, tables};

pub use holdfast_proto::ledger::FormerOwnerRow as FormerOwner;

pub fn order(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Order>, KvError> {
    let key = tables::order(domain);
    kv.get(&key)?
        .map(|value| order_of(&key, &value))
        .transpose()
}

/// The billing reference of the domain or order. It is empty for a domain that an operator has added.
pub fn reference(kv: &dyn KvRead, name: &Domain) -> Result<Option<String>, KvError> {
    let proven = query::domain(kv, name)?.map(|it| it.reference);
    Ok(proven.or(order(kv, name)?.map(|it| it.reference)))
}

/// Orders by name.
pub fn orders(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<Order>, KvError> {
    let from = page_start(tables::ORDERS, after);
    row::list(kv, tables::ORDERS, &from, limit, order_of)
}

/// The policy that a domain with these terms will have.
pub fn ordered_policy(kv: &dyn KvRead, terms: &Terms) -> Result<Policy, KvError> {
    let plan = query::plan(kv, &terms.plan)?;
    Ok(Policy::from_proto(&plan.map_or(terms.policy, |plan| {
        plan.fill(terms.policy, terms.extra_steps)
    })))
}

fn order_of(key: &[u8], value: &[u8]) -> Result<Order, KvError> {
    Order::from_row(tables::domain_of(key)?, row::decode(key, value)?)
        .map_err(|why| unreadable(key, why))
}

/// The last owner of a name that was removed.
pub fn former_owner(kv: &dyn KvRead, domain: &Domain) -> Result<Option<FormerOwner>, KvError> {
    row::get(kv, &tables::former_owner(domain))
}
