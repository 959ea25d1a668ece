//! SetDomain, SetPrimary, SetPolicy, SetRoute and RemoveDomain: protected domains, their primaries, policies and
//! routes.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::policy::changed;
use crate::customers::cancellation::retirement;
use crate::customers::notice::target;
use crate::customers::submission::sent;
use crate::customers::zone::moved;
use crate::customers::{account, allowance, colleague, inbox, order, plan, suspension, usage};
use crate::mail::probation::health;
use crate::mail::queue::counts;
use crate::mail::recipients::lost_names;
use crate::mail::{finished, grace, outage, recipients, sender_list, verify_cache};
use crate::query::DomainRecord;
use crate::{
    KvError, KvRead, PolicyChange, Primary, Refusal, Reply, Route, Tx, migration, query, refuse,
    row, tables,
};

pub(crate) fn set(
    tx: &mut Tx<'_>,
    domain: &Domain,
    primary: &Primary,
    must_be_new: bool,
    must_exist: bool,
) -> Result<Reply, KvError> {
    let old = query::domain(tx.kv, domain)?;
    match &old {
        Some(_) if must_be_new => return refuse(Refusal::DomainExists),
        None if must_exist => return refuse(Refusal::UnknownDomain),
        Some(old) if old.primary == *primary => return Ok(Reply::Done),
        None if row::exists(tx.kv, &tables::order(domain))? => return refuse(Refusal::NotProven),
        _ => {}
    }
    let mut row = match row::get(tx.kv, &tables::domain(domain))? {
        Some(row) => row,
        None => proto::DomainRow {
            created_at_ms: tx.now.0,
            former_usage: migration::customers::usage::of_former_owner(tx, domain)?,
            has_former_owner: query::former_owner(tx.kv, domain)?.is_some(),
            ..proto::DomainRow::default()
        },
    };
    row.primary = Some(primary.to_proto());
    // A host that gets a record of its own no longer has the lifetime of its parent.
    let policy = query::policy(tx.kv, domain)?;
    row::put(tx.kv, &tables::domain(domain), &row);
    tx.kv.delete(&tables::former_owner(domain));
    counts::leave_parent(tx, domain)?;
    if old.is_none() {
        usage::apply::open(tx, domain)?;
        suspension::leave_parent(tx, domain, &policy);
        retirement::forget(tx.kv, domain)?;
        // Any finished mail under this name belongs to a former owner.
        finished::apply::forget(tx, domain)?;
    }
    grace::apply::after_change(tx, domain, &policy)?;
    // The old primary's history says nothing about the new one.
    match old {
        Some(_) => {
            health::restart(tx, domain)?;
            note_new_primary(tx, domain)?;
        }
        None => health::forget(tx.kv, domain),
    }
    tx.kv.delete(&tables::reach(domain));
    verify_cache::apply::forget_negative(tx.kv, domain, tx.now)?;
    tx.domain_changed(domain);
    moved::update(tx, domain)?;
    Ok(Reply::Done)
}

pub(crate) fn note_first_primary(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    let Some(record) = query::domain(tx.kv, domain)? else {
        return refuse(Refusal::UnknownDomain);
    };
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    row.first_primary_ms = record.created_at.0;
    row::put(tx.kv, &key, &row);
    Ok(Reply::Done)
}

fn note_new_primary(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    row.primary_changed_ms = tx.now.0;
    row::put(tx.kv, &key, &row);
    Ok(())
}

pub(crate) fn set_with_route(
    tx: &mut Tx<'_>,
    domain: &Domain,
    primary: &Primary,
    route: &Route,
    must_be_new: bool,
    must_exist: bool,
) -> Result<Reply, KvError> {
    if query::is_erasing(tx.kv, domain)? {
        return refuse(Refusal::Erasing);
    }
    if !route.is_sound() {
        return refuse(Refusal::UnsoundRoute);
    }
    match set(tx, domain, primary, must_be_new, must_exist)? {
        Reply::Done => set_route(tx, domain, route),
        refused => Ok(refused),
    }
}

/// A choice of the recipients by this command says that their list is complete.
pub(crate) fn set_policy(
    tx: &mut Tx<'_>,
    domain: &Domain,
    change: PolicyChange,
) -> Result<Reply, KvError> {
    change_policy(tx, domain, change, change.listed_only.map(|_| false))
}

pub(crate) fn use_list(
    tx: &mut Tx<'_>,
    domain: &Domain,
    has_groups: bool,
) -> Result<Reply, KvError> {
    let change = PolicyChange {
        listed_only: Some(true),
        verify: Some(false),
        ..PolicyChange::default()
    };
    change_policy(tx, domain, change, Some(!has_groups))
}

fn change_policy(
    tx: &mut Tx<'_>,
    domain: &Domain,
    change: PolicyChange,
    may_lack_groups: Option<bool>,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::policy(domain);
    let old: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let policy = old.policy.unwrap_or_default();
    let mut new = changed(policy, &change);
    if change.defer.is_some() && change.pass.is_none() {
        new.pass = None;
    }
    let may_lack_groups = may_lack_groups.unwrap_or(old.may_lack_groups);
    if new != policy || may_lack_groups != old.may_lack_groups {
        let row = proto::PolicyRow {
            policy: Some(new),
            may_lack_groups,
            ..old
        };
        grace::apply::put_policy(tx, domain, &row)?;
        outage::apply::apply_policy(tx, domain)?;
        tx.policy_changed(domain);
        moved::update(tx, domain)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn set_route(tx: &mut Tx<'_>, domain: &Domain, route: &Route) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !route.is_sound() {
        return refuse(Refusal::UnsoundRoute);
    }
    let old = query::route(tx.kv, domain)?;
    if old == *route {
        return Ok(Reply::Done);
    }
    let is_new = query::domain(tx.kv, domain)?.is_some_and(|it| it.created_at == tx.now);
    if old.by_mx != route.by_mx && !is_new {
        note_new_primary(tx, domain)?;
    }
    let route = Some(route.to_proto());
    row::put(tx.kv, &tables::route(domain), &proto::RouteRow { route });
    // The primary was not tried with this route yet.
    tx.kv.delete(&tables::reach(domain));
    tx.domain_changed(domain);
    moved::update(tx, domain)?;
    Ok(Reply::Done)
}

pub(crate) fn remove(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    let Some(record) = query::domain(tx.kv, domain)? else {
        return order::apply::cancel(tx.kv, domain);
    };
    if has_open_mail(tx.kv, domain)? {
        return refuse(Refusal::DomainHasMail);
    }
    finished::apply::forget(tx, domain)?;
    forget(tx, &record)?;
    Ok(Reply::Done)
}

/// Refused mail counts too, because without the domain it could not be found any more.
pub(crate) fn has_open_mail(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(row::exists(kv, &tables::counts(domain))?
        || row::exists(kv, &tables::subdomain_counts(domain))?)
}

/// Deletes the record and all that belongs to it, apart from finished mail.
pub(crate) fn forget(tx: &mut Tx<'_>, record: &DomainRecord) -> Result<(), KvError> {
    let domain = &record.name;
    let leased = row::exists(tx.kv, &tables::lease(domain))?;
    usage::apply::close(tx, record)?;
    if let Some((plan, _)) = query::subscription(tx.kv, domain)? {
        plan::apply::leave(tx.kv, &plan)?;
    }
    tx.kv.delete(&tables::cancelled(domain));
    tx.kv.delete(&tables::domain(domain));
    let former = query::FormerOwner {
        reference: record.reference.clone(),
        is_erased: false,
    };
    row::put(tx.kv, &tables::former_owner(domain), &former);
    tx.kv.delete(&tables::policy(domain));
    tx.kv.delete(&tables::pickup_acl(domain));
    tx.kv.delete(&tables::route(domain));
    tx.kv.delete(&tables::receive_session(domain));
    recipients::apply::forget(tx.kv, domain)?;
    tx.kv.delete(&tables::issuers(domain));
    inbox::rows::forget(tx.kv, domain)?;
    sent::forget(tx.kv, domain)?;
    lost_names::forget(tx.kv, domain)?;
    verify_cache::apply::forget(tx.kv, domain)?;
    sender_list::apply::forget(tx.kv, domain)?;
    colleague::apply::forget(tx, domain)?;
    account::apply::forget_domain(tx.kv, domain, &record.reference)?;
    target::forget(tx.kv, domain)?;
    allowance::apply::forget(tx.kv, domain)?;
    tx.kv.delete(&tables::zone(domain));
    tx.kv.delete(&tables::source(domain));
    tx.kv.delete(&tables::fed_list(domain));
    tx.kv.delete(&tables::signing_keys(domain));
    tx.kv.delete(&tables::waiting_key(domain));
    tx.kv.delete(&tables::server_change(domain));
    outage::apply::forget(tx.kv, domain)?;
    tx.kv.delete(&tables::outage_mails(domain));
    tx.kv.delete(&tables::announced(domain));
    health::forget(tx.kv, domain);
    tx.kv.delete(&tables::reach(domain));
    tx.domain_changed(domain);
    if leased {
        tx.kv.delete(&tables::lease(domain));
        tx.lease_changed(domain);
    }
    Ok(())
}
