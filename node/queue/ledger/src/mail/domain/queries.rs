//! The domains, their settings and their primaries.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::host;
use crate::customers::inbox::{READABLE_FOR, Reading};
use crate::query::{page_start, plan};
use crate::row::unreadable;
use crate::{
    Grace, KvError, KvRead, Pause, Policy, PolicyChange, Primary, Route, Stop, query, row, tables,
    wire,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainRecord {
    pub name: Domain,
    pub primary: Primary,
    pub created_at: Timestamp,
    /// The billing system's id for the domain's order. Empty if an operator has added the domain.
    pub reference: String,
}

pub fn domain(kv: &dyn KvRead, domain: &Domain) -> Result<Option<DomainRecord>, KvError> {
    let key = tables::domain(domain);
    match kv.get(&key)? {
        Some(value) => domain_record(&key, &value, domain.clone()).map(Some),
        None => Ok(None),
    }
}

/// Configured domains by name.
pub fn domains(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<DomainRecord>, KvError> {
    let from = page_start(tables::DOMAINS, after);
    row::list(kv, tables::DOMAINS, &from, limit, |key, value| {
        domain_record(key, value, tables::domain_of(key)?)
    })
}

fn domain_record(key: &[u8], value: &[u8], name: Domain) -> Result<DomainRecord, KvError> {
    let row: proto::DomainRow = row::decode(key, value)?;
    Ok(DomainRecord {
        name,
        primary: wire::present("primary", row.primary)
            .and_then(Primary::from_proto)
            .map_err(|error| unreadable(key, error))?,
        created_at: Timestamp(row.created_at_ms),
        reference: row.reference,
    })
}

/// The record that decides about mail for the name: its own, or that of a parent domain that accepts mail for its
/// hosts.
pub fn accepting_domain(kv: &dyn KvRead, name: &Domain) -> Result<Option<DomainRecord>, KvError> {
    if let Some(own) = domain(kv, name)? {
        return Ok(Some(own));
    }
    match host::accepting_parent(kv, name)? {
        Some(parent) => domain(kv, &parent),
        None => Ok(None),
    }
}

/// Whether the domain is external: neither protected nor a host of a protected domain. Its mail was sent by a
/// customer.
pub fn is_external(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    let has_record = row::exists(kv, &tables::domain(domain))?;
    Ok(!has_record && host::parent_domain(kv, domain)?.is_none())
}

/// The domain's policy: its own settings, then those of its plan, then the defaults. For a host, the policy of its
/// parent domain.
pub fn policy(kv: &dyn KvRead, domain: &Domain) -> Result<Policy, KvError> {
    let row: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    let Some(row) = row else {
        return match host::parent_domain(kv, domain)? {
            Some(parent) => Ok(host::policy_of_host(policy(kv, &parent)?)),
            None => Ok(Policy::default()),
        };
    };
    let own = row.policy.unwrap_or_default();
    let plan = match row.plan.as_str() {
        "" => None,
        name => plan(kv, name)?,
    };
    let of_plan = plan.as_ref().and_then(|plan| plan.grace);
    let of_plan = of_plan.filter(|it| own.lifetime_ms.is_none() && it.since.0 > row.grace_ended_ms);
    let inboxes = match &plan {
        Some(plan) if !plan.inboxes => Reading::Forbidden,
        _ if row.inboxes => Reading::On,
        _ => Reading::Off,
    };
    let filled = plan.map_or(own, |plan| {
        let mut filled = plan.fill(own, row.extra_steps);
        // The default differs for mail that has expired unanswered.
        if !plan.has_keep_finished {
            filled.keep_finished_ms = own.keep_finished_ms;
        }
        filled
    });
    let is_readable = inboxes == Reading::On && filled.keep_readable != Some(false);
    Ok(Policy {
        inboxes,
        readable_for: if is_readable {
            READABLE_FOR
        } else {
            Duration::ZERO
        },
        grace: Grace::longest(row.grace.map(Grace::from_row), of_plan),
        suspended: query::time(row.suspended_ms),
        stop: (row.pause.map(Pause::from).map(Stop::Paused))
            .or(query::time(row.moved_ms).map(|since| Stop::Moved { since })),
        resumed_at: Timestamp(row.resumed_ms),
        primary_changed_at: query::time(row.primary_changed_ms),
        first_primary_at: query::time(row.first_primary_ms)
            .filter(|_| filled.keep_delivered_ms.is_none()),
        ..Policy::from_proto(&filled)
    }
    .cancelled_at(query::time(row.cancelled_ms)))
}

/// The domain's own settings, which come before those of a plan.
pub fn own_policy(kv: &dyn KvRead, domain: &Domain) -> Result<PolicyChange, KvError> {
    let row: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    Ok(row.and_then(|row| row.policy).unwrap_or_default())
}

/// How mail goes to the domain's primary.
pub fn route(kv: &dyn KvRead, domain: &Domain) -> Result<Route, KvError> {
    let row: Option<proto::RouteRow> = row::get(kv, &tables::route(domain))?;
    let route = row.and_then(|row| row.route).unwrap_or_default();
    Route::from_proto(route).map_err(|why| unreadable(&tables::route(domain), why))
}

/// An external domain or a host has no record. It exists only while it has mail.
pub(crate) fn has_record_or_mail(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(row::exists(kv, &tables::domain(domain))? || row::exists(kv, &tables::counts(domain))?)
}
