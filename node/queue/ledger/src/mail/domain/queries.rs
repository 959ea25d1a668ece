//! The domains, their settings and their primaries.

use std::net::SocketAddr;

use std::time::Duration;

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use super::host;
use crate::customers::inbox::{READABLE_FOR, Reading};
use crate::query::{behind, plan};
use crate::row::{self, unreadable};
use crate::{
    Grace, Habits, Health, KvError, KvRead, Pause, PickupAcl, Policy, PolicyChange, Primary, Route,
    level, tables, wire,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainRecord {
    pub name: Domain,
    pub primary: Primary,
    pub created_at: Timestamp,
    /// That of its order. Empty: an operator has added it.
    pub reference: String,
}

/// A receive session for a domain's mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceiveSession {
    pub session: [u8; 16],
    pub account: String,
    pub to: SocketAddr,
    /// The node with the customer's own connection, if mail goes over it.
    pub over: Option<NodeId>,
    pub since: Timestamp,
    /// The session ends at this time, unless it is extended.
    pub until: Timestamp,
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
    kv.scan(tables::DOMAINS, &behind(tables::DOMAINS, after), limit)?
        .iter()
        .map(|(key, value)| domain_record(key, value, tables::domain_of(key)?))
        .collect()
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
    match host::accepting_domain(kv, name)? {
        Some(accepting) => domain(kv, &accepting),
        None => Ok(None),
    }
}

/// The parent domain of a host without a record of its own.
pub fn parent_domain(kv: &dyn KvRead, name: &Domain) -> Result<Option<Domain>, KvError> {
    host::parent_domain(kv, name)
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
    let of_plan = of_plan.filter(|it| own.hold_ms.is_none() && it.since.0 > row.grace_ended_ms);
    let reading = match &plan {
        Some(plan) if !plan.reading => Reading::Forbidden,
        _ if row.reading => Reading::On,
        _ => Reading::Off,
    };
    let filled = plan.map_or(own, |plan| plan.fill(own, row.extra_steps));
    let is_readable = reading == Reading::On
        && filled.keep_readable != Some(false)
        && crate::query::level(kv)? >= level::PEOPLE;
    Ok(Policy {
        reading,
        readable_for: if is_readable {
            READABLE_FOR
        } else {
            Duration::ZERO
        },
        grace: Grace::longest(row.grace.map(Grace::from_row), of_plan),
        suspended: crate::query::time(row.suspended_ms),
        stop: row.pause.map(Pause::from).map(crate::Stop::Paused),
        resumed_at: Timestamp(row.resumed_ms),
        ..Policy::from_proto(&filled)
    }
    .cancelled_at(crate::query::time(row.cancelled_ms)))
}

/// The domain's own settings, which come before those of a plan.
pub fn own_policy(kv: &dyn KvRead, domain: &Domain) -> Result<PolicyChange, KvError> {
    let row: Option<proto::PolicyRow> = row::get(kv, &tables::policy(domain))?;
    Ok(row.and_then(|row| row.policy).unwrap_or_default())
}

/// The clients that may request the delivery of the domain's queued mail. Any client by default.
pub fn pickup_acl(kv: &dyn KvRead, domain: &Domain) -> Result<PickupAcl, KvError> {
    let parent = host::parent_domain(kv, domain)?;
    let key = tables::pickup_acl(parent.as_ref().unwrap_or(domain));
    let row: Option<proto::PickupAclRow> = row::get(kv, &key)?;
    row.and_then(|row| row.pickup_acl)
        .map_or(Ok(PickupAcl::Anybody), |pickup_acl| {
            PickupAcl::from_proto(&pickup_acl).map_err(|error| unreadable(&key, error))
        })
}

/// How mail goes to the domain's primary.
pub fn route(kv: &dyn KvRead, domain: &Domain) -> Result<Route, KvError> {
    let row: Option<proto::RouteRow> = row::get(kv, &tables::route(domain))?;
    let route = row.and_then(|row| row.route).unwrap_or_default();
    Route::from_proto(route).map_err(|why| unreadable(&tables::route(domain), why))
}

/// The last receive session for the domain. It may have ended.
pub fn receive_session(
    kv: &dyn KvRead,
    domain: &Domain,
) -> Result<Option<ReceiveSession>, KvError> {
    let key = tables::receive_session(domain);
    let Some(row) = row::get::<proto::ReceiveSessionRow>(kv, &key)? else {
        return Ok(None);
    };
    let unreadable = |error| unreadable(&key, error);
    Ok(Some(ReceiveSession {
        session: wire::exactly("session", &row.session).map_err(unreadable)?,
        account: row.account,
        to: wire::socket(&row.address, row.port).map_err(unreadable)?,
        over: (row.over != 0).then_some(NodeId(row.over)),
        since: Timestamp(row.since_ms),
        until: Timestamp(row.until_ms),
    }))
}

/// How the domain's primary has accepted mail recently.
pub fn health(kv: &dyn KvRead, domain: &Domain) -> Result<Health, KvError> {
    Ok(health_and_history(kv, domain)?.0)
}

pub fn habits(kv: &dyn KvRead, domain: &Domain) -> Result<Habits, KvError> {
    Ok(health_and_history(kv, domain)?.1)
}

pub(crate) fn health_and_history(
    kv: &dyn KvRead,
    domain: &Domain,
) -> Result<(Health, Habits), KvError> {
    let row: proto::HealthRow = row::get(kv, &tables::health(domain))?.unwrap_or_default();
    let habits = Habits(row.habits.unwrap_or_default());
    let health = Health {
        since: Timestamp(row.since_ms),
        last: Timestamp(row.last_ms),
        taken: row.taken,
        refused: row.refused,
        restarted: Timestamp(row.restarted_ms),
        refuses_all: habits.refuses_all(),
    };
    Ok((health, habits))
}

/// Whether a primary is up, according to the cluster's last check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    /// Why it is down. `None`: it is up.
    pub down: Option<String>,
    /// When it went up or down.
    pub since: Timestamp,
    /// The time of the last check.
    pub at: Timestamp,
    pub node: NodeId,
}

/// `None`: there was no check yet.
pub fn reach(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Reach>, KvError> {
    let row: Option<proto::ReachRow> = row::get(kv, &tables::reach(domain))?;
    Ok(row.map(|row| Reach {
        down: (!row.up).then_some(row.why),
        since: Timestamp(row.since_ms),
        at: Timestamp(row.at_ms),
        node: NodeId(row.node),
    }))
}
