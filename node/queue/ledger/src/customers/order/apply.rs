//! PlaceOrder, ChangeOrder and ProveOrder (see [`crate::customers::order`]). An order counts as a domain of its plan,
//! so that the plan cannot be removed.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::customers::{account, issuer, plan, source, suspension, usage};
use crate::mail::domain;
use crate::{
    EXTRA_STEPS_MAX, Kv, KvError, KvRead, Order, REFERENCE_BYTES_MAX, Refusal, Reply, Route, Terms,
    Tx, query, refuse, row, tables,
};

/// A repeated order changes nothing, also after the proof.
pub(crate) fn place(kv: &mut dyn Kv, order: &Order) -> Result<Reply, KvError> {
    if !has_valid_length(&order.reference)
        || !has_valid_length(&order.code)
        || !order.source.as_ref().is_none_or(source::is_sound)
    {
        return refuse(Refusal::Malformed);
    }
    if query::is_erasing(kv, &order.name)? {
        return refuse(Refusal::Erasing);
    }
    match query::reference(kv, &order.name)? {
        Some(reference) if reference == order.reference => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::DomainExists),
        None => {}
    }
    if let Some(refusal) = refusal(kv, &order.terms)? {
        return refuse(refusal);
    }
    plan::apply::join(kv, &order.terms.plan)?;
    put(kv, order);
    Ok(Reply::Done)
}

fn has_valid_length(text: &str) -> bool {
    (1..=REFERENCE_BYTES_MAX).contains(&text.len())
}

pub(crate) fn set_reference(
    tx: &mut Tx<'_>,
    name: &Domain,
    old: &str,
    new: &str,
) -> Result<Reply, KvError> {
    let key = tables::domain(name);
    match row::get::<proto::DomainRow>(tx.kv, &key)? {
        _ if !has_valid_length(new) => refuse(Refusal::Malformed),
        None if query::order(tx.kv, name)?.is_some() => refuse(Refusal::NotProven),
        None => refuse(Refusal::UnknownDomain),
        Some(record) if record.reference != old && record.reference != new => {
            refuse(Refusal::DomainExists)
        }
        Some(mut record) => {
            usage::apply::keep_reference(tx, name, &record)?;
            if !record.reference.is_empty() && record.reference != new {
                issuer::apply::end(tx, name)?;
                record.owner_since_ms = tx.now.0;
            }
            let new_row = proto::DomainRow {
                reference: new.to_owned(),
                ..record
            };
            row::put(tx.kv, &key, &new_row);
            Ok(Reply::Done)
        }
    }
}

/// Removes the order. Does nothing if it was proven meanwhile, or has another code.
pub(crate) fn end(kv: &mut dyn Kv, name: &Domain, code: &str) -> Result<Reply, KvError> {
    match query::order(kv, name)? {
        Some(order) if order.code == code => cancel(kv, name),
        _ => Ok(Reply::Done),
    }
}

pub(crate) fn change(
    kv: &mut dyn Kv,
    name: &Domain,
    code: &str,
    terms: &Terms,
) -> Result<Reply, KvError> {
    // The order may have been proven a moment ago.
    let Some(mut order) = query::order(kv, name)?.filter(|order| order.code == code) else {
        return refuse(Refusal::TryAgain);
    };
    if let Some(refusal) = refusal(kv, terms)? {
        return refuse(refusal);
    }
    plan::apply::leave(kv, &order.terms.plan)?;
    plan::apply::join(kv, &terms.plan)?;
    order.terms = terms.clone();
    put(kv, &order);
    Ok(Reply::Done)
}

fn refusal(kv: &dyn KvRead, terms: &Terms) -> Result<Option<Refusal>, KvError> {
    let plan = query::plan(kv, &terms.plan)?;
    Ok(if terms.extra_steps > EXTRA_STEPS_MAX {
        Some(Refusal::Malformed)
    } else if plan.is_none() && !terms.plan.is_empty() {
        Some(Refusal::UnknownPlan)
    } else if terms.extra_steps > 0 && plan.is_none_or(|plan| plan.step_bytes == 0) {
        Some(Refusal::NoSteps)
    } else {
        None
    })
}

/// Turns the order into a domain. The code must match, so that the proof of a former order does not count.
pub(crate) fn prove(tx: &mut Tx<'_>, name: &Domain, code: &str) -> Result<Reply, KvError> {
    let order = match query::order(tx.kv, name)? {
        Some(_) if query::is_erasing(tx.kv, name)? => return refuse(Refusal::Erasing),
        Some(order) if order.code == code => order,
        Some(_) => return refuse(Refusal::NotProven),
        None if query::domain(tx.kv, name)?.is_some() => return Ok(Reply::Done),
        None => return refuse(Refusal::UnknownDomain),
    };
    let terms = &order.terms;
    // The plan may no longer offer extra quota. The order is then proven without it.
    let extra_steps = refusal(tx.kv, terms)?.map_or(terms.extra_steps, |_| 0);
    forget(tx.kv, &order)?;
    // None of these can be refused.
    domain::apply::set(tx, name, &terms.primary, true, false)?;
    let key = tables::domain(name);
    let record: proto::DomainRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let reference = order.reference.clone();
    let new_row = proto::DomainRow {
        reference,
        ..record
    };
    row::put(tx.kv, &key, &new_row);
    let route = Route {
        by_mx: terms.by_mx,
        ..Route::default()
    };
    domain::apply::set_route(tx, name, &route)?;
    domain::apply::set_policy(tx, name, terms.policy)?;
    if query::level(tx.kv)? >= crate::level::FIRST_PRIMARIES {
        domain::apply::note_first_primary(tx, name)?;
    }
    let subscription = plan::apply::Subscription {
        plan: Some(&terms.plan),
        extra_steps: Some(extra_steps),
        follow: false,
    };
    plan::apply::subscribe(tx, name, &subscription)?;
    source::apply::set(tx, name, order.source.as_ref())?;
    suspension::set(tx, name, order.suspended.is_some())?;
    account::apply::end_order(tx.kv, &order, true)?;
    Ok(Reply::Done)
}

/// Changes the domain's order. Refused if there is none.
pub(crate) fn amend(
    kv: &mut dyn Kv,
    name: &Domain,
    change: impl FnOnce(&mut Order),
) -> Result<Reply, KvError> {
    let Some(mut order) = query::order(kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    change(&mut order);
    put(kv, &order);
    Ok(Reply::Done)
}

/// Records the account in each of these orders, so that ProveOrder need not read all accounts.
pub(crate) fn add_account(
    kv: &mut dyn Kv,
    ordered: &[String],
    account: &str,
) -> Result<(), KvError> {
    for name in ordered
        .iter()
        .filter_map(|name| Domain::from_stored(name).ok())
    {
        amend(kv, &name, |order| {
            order.accounts.retain(|known| known != account);
            order.accounts.push(account.to_owned());
        })?;
    }
    Ok(())
}

/// Removes the domain's order. Refused if there is none.
pub(crate) fn cancel(kv: &mut dyn Kv, name: &Domain) -> Result<Reply, KvError> {
    let Some(order) = query::order(kv, name)? else {
        return refuse(Refusal::UnknownDomain);
    };
    forget(kv, &order)?;
    account::apply::end_order(kv, &order, false)?;
    Ok(Reply::Done)
}

fn put(kv: &mut dyn Kv, order: &Order) {
    row::put(kv, &tables::order(&order.name), &order.to_row());
}

fn forget(kv: &mut dyn Kv, order: &Order) -> Result<(), KvError> {
    kv.delete(&tables::order(&order.name));
    plan::apply::leave(kv, &order.terms.plan)
}
