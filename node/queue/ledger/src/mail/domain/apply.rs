//! SetDomain, SetPrimary, SetPolicy, SetRoute and RemoveDomain: protected domains, their primaries, policies and routes.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::policy::changed;
use crate::apply::{Logged, refuse};
use crate::customers::cancellation::retirement;
use crate::customers::notice::target;
use crate::customers::{account, allowance, colleague, order, plan, suspension, usage};
use crate::mail::probation::health;
use crate::mail::queue::counts;
use crate::mail::recipients::{self, lost_names};
use crate::mail::{finished, grace, outage, verify_cache};
use crate::query::DomainRecord;
use crate::{
    Effect, Kv, KvError, KvRead, PolicyChange, Primary, Refusal, Reply, Route, Seq, level, query,
    row, tables,
};

pub(crate) fn set(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    primary: &Primary,
    must_be_new: bool,
    must_exist: bool,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let old = query::domain(kv, domain)?;
    match &old {
        Some(_) if must_be_new => return refuse(Refusal::DomainExists),
        None if must_exist => return refuse(Refusal::UnknownDomain),
        Some(old) if old.primary == *primary => return Ok(Reply::Done),
        None if row::exists(kv, &tables::order(domain))? => return refuse(Refusal::NotProven),
        _ => {}
    }
    let mut row = match row::get(kv, &tables::domain(domain))? {
        Some(row) => row,
        None => proto::DomainRow {
            created_at_ms: when.at.0,
            former_usage: usage::apply::of_former_owner(kv, when, domain)?,
            has_former_owner: query::former_owner(kv, domain)?.is_some()
                && query::level(kv)? >= level::WITHHELD_REPORTS,
            ..proto::DomainRow::default()
        },
    };
    row.primary = Some(primary.to_proto());
    // A host that gets a record of its own no longer has the lifetime of its parent.
    let policy = query::policy(kv, domain)?;
    row::put(kv, &tables::domain(domain), &row);
    kv.delete(&tables::former_owner(domain));
    counts::leave_parent(kv, when, domain)?;
    if old.is_none() {
        suspension::leave_parent(kv, when, domain, &policy);
        retirement::forget(kv, domain)?;
        // That mail was for the name's former owner.
        if query::level(kv)? >= level::ALLOWANCES {
            finished::apply::forget(kv, when, domain, effects)?;
        }
    }
    grace::apply::after_change(kv, when, domain, &policy)?;
    // The record of the old primary says nothing about the new one.
    match old {
        Some(_) => health::restart(kv, when, domain)?,
        None => health::forget(kv, domain),
    }
    kv.delete(&tables::reach(domain));
    verify_cache::apply::doubt(kv, domain)?;
    effects.push(Effect::DomainChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

pub(crate) fn set_with_route(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    (primary, route): (&Primary, &Route),
    must_be_new: bool,
    must_exist: bool,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if query::is_erasing(kv, domain)? {
        return refuse(Refusal::Erasing);
    }
    if !route.is_sound() {
        return refuse(Refusal::UnsoundRoute);
    }
    match set(kv, when, domain, primary, must_be_new, must_exist, effects)? {
        Reply::Done => set_route(kv, domain, route, effects),
        refused => Ok(refused),
    }
}

pub(crate) fn set_policy(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    change: PolicyChange,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::policy(domain);
    let old: proto::PolicyRow = row::get(kv, &key)?.unwrap_or_default();
    let policy = old.policy.unwrap_or_default();
    let mut new = changed(policy, &change);
    if change.defer.is_some() && change.pass.is_none() {
        new.pass = None;
    }
    if new != policy {
        let policy = Some(new);
        grace::apply::put_policy(kv, when, domain, &proto::PolicyRow { policy, ..old })?;
        outage::apply::follow_policy(kv, when, seq, domain)?;
        effects.push(Effect::PolicyChanged {
            domain: domain.clone(),
        });
    }
    Ok(Reply::Done)
}

pub(crate) fn set_route(
    kv: &mut dyn Kv,
    domain: &Domain,
    route: &Route,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !route.is_sound() {
        return refuse(Refusal::UnsoundRoute);
    }
    if query::route(kv, domain)? == *route {
        return Ok(Reply::Done);
    }
    let route = Some(route.to_proto());
    row::put(kv, &tables::route(domain), &proto::RouteRow { route });
    // The primary was not tried with this route yet.
    kv.delete(&tables::reach(domain));
    effects.push(Effect::DomainChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

pub(crate) fn remove(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let Some(record) = query::domain(kv, domain)? else {
        return order::apply::cancel(kv, domain);
    };
    if has_open_mail(kv, domain)? {
        return refuse(Refusal::DomainHasMail);
    }
    finished::apply::forget(kv, when, domain, effects)?;
    forget(kv, when, &record, effects)?;
    Ok(Reply::Done)
}

/// Refused mail counts too, because without the domain it could not be found any more.
pub(crate) fn has_open_mail(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(row::exists(kv, &tables::counts(domain))?
        || row::exists(kv, &tables::subdomain_counts(domain))?)
}

/// Deletes the record and all that belongs to it, apart from finished mail.
pub(crate) fn forget(
    kv: &mut dyn Kv,
    when: Logged,
    record: &DomainRecord,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    let domain = &record.name;
    let leased = row::exists(kv, &tables::lease(domain))?;
    usage::apply::close(kv, when, record)?;
    if let Some((plan, _)) = query::subscription(kv, domain)? {
        plan::apply::leave(kv, &plan)?;
    }
    kv.delete(&tables::cancelled(domain));
    kv.delete(&tables::domain(domain));
    if query::level(kv)? >= level::PROVIDERS {
        let former = query::FormerOwner {
            reference: record.reference.clone(),
            is_erased: false,
        };
        row::put(kv, &tables::former_owner(domain), &former);
    }
    kv.delete(&tables::policy(domain));
    kv.delete(&tables::pickup_acl(domain));
    kv.delete(&tables::route(domain));
    kv.delete(&tables::receive_session(domain));
    recipients::apply::forget(kv, domain)?;
    crate::customers::inbox::apply::forget(kv, domain)?;
    crate::customers::submission::sent::forget(kv, domain)?;
    lost_names::forget(kv, domain)?;
    verify_cache::apply::forget(kv, domain)?;
    colleague::apply::forget(kv, when, domain)?;
    account::apply::forget_domain(kv, domain, &record.reference)?;
    target::forget(kv, domain)?;
    allowance::apply::forget(kv, domain)?;
    kv.delete(&tables::zone(domain));
    kv.delete(&tables::source(domain));
    kv.delete(&tables::signing_keys(domain));
    kv.delete(&tables::waiting_key(domain));
    kv.delete(&tables::server_change(domain));
    kv.delete(&tables::outages(domain));
    kv.delete(&tables::announced(domain));
    health::forget(kv, domain);
    kv.delete(&tables::reach(domain));
    effects.push(Effect::DomainChanged {
        domain: domain.clone(),
    });
    if leased {
        kv.delete(&tables::lease(domain));
        effects.push(Effect::LeaseChanged {
            domain: domain.clone(),
        });
    }
    Ok(())
}
