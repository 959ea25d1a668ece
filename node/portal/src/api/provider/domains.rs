//! A customer's domain, from its order to its erasure.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_node::accounts::operator_token::{DOMAINS, ERASE, READ};
use holdfast_node::admin::domains::{self, Listing};
use holdfast_node::admin::{as_caller, orders};
use holdfast_proto::admin as wire;
use holdfast_proto::admin::admin_server::Admin as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Request;

use super::owner::NamedOwner;
use super::settings::Settings;
use super::source::{NewSource, Source};
use super::{Operator, Owner, Removal, first_rows, page_size, position, removal, text, time};
use crate::Portal;
use crate::api::{DomainProblem, JsonBody, NoBody, Time};
use crate::failure::Failure;

#[derive(Serialize, JsonSchema)]
pub(super) struct Domain {
    name: String,
    /// That of its order. `null`: an operator has added it.
    reference: Option<String>,
    primary: String,
    plan: Option<String>,
    extra_steps: u32,
    /// All that are in force.
    settings: Settings,
    /// Those that were set for the domain itself. They come before the plan's.
    own_settings: Settings,
    source: Option<Source>,
    /// The record that the domain's DNS must have. `null`: the domain has proven itself.
    proof: Option<Proof>,
    suspended_since: Option<Time>,
    created_at: Option<Time>,
    /// The word of the gravest problem, or `protected`.
    state: String,
    /// `green`, `grey`, `yellow` or `red`.
    colour: String,
    problems: Vec<DomainProblem>,
    /// Messages that are queued, refused, on hold or deleted.
    open_messages: u64,
    open_bytes: u64,
}

/// A TXT record.
#[derive(Serialize, JsonSchema)]
struct Proof {
    name: String,
    text: String,
    /// For a zone file.
    line: String,
}

impl From<wire::Domain> for Domain {
    fn from(domain: wire::Domain) -> Self {
        let state = domain.state.unwrap_or_default();
        let problems = state.problems.into_iter().map(|it| DomainProblem {
            kind: it.word,
            since: time(it.since_ms),
            what: it.what,
            fix: it.fix,
        });
        Self {
            name: domain.name,
            reference: text(domain.reference),
            primary: domain.primary,
            plan: text(domain.plan),
            extra_steps: domain.extra_steps,
            settings: Settings::of(&domain.policy.unwrap_or_default()),
            own_settings: Settings::of(&domain.own.unwrap_or_default()),
            source: domain.source.map(Source::from),
            proof: domain
                .proof
                .map(|wire::TxtRecord { name, text, line }| Proof { name, text, line }),
            suspended_since: time(domain.suspended_since_ms),
            created_at: time(domain.created_at_ms),
            state: state.word,
            colour: state.colour,
            problems: problems.collect(),
            open_messages: domain.held_messages,
            open_bytes: domain.held_bytes,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    /// A colour, or the word of a problem.
    state: Option<String>,
    /// `none`: those without a plan.
    plan: Option<String>,
    after: Option<String>,
    limit: Option<NonZeroUsize>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct FoundDomains {
    domains: Vec<Domain>,
    /// For the next page. `null`: this is the last one.
    after: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"name": "example.org", "reference": "4711", "primary": "mail.example.org"}))]
pub(super) struct Order {
    name: String,
    /// The billing system's name for the order. With the same reference, an order is a repetition and changes nothing.
    /// With another one, the answer is 409.
    reference: String,
    /// `host`, `host:port`, or `mx` for the domain's own MX hosts.
    primary: String,
    plan: Option<String>,
    extra_steps: Option<u32>,
    settings: Option<Settings>,
    source: Option<NewSource>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"settings": {"lifetime": "30d", "quota": "10GB"}}))]
pub(super) struct DomainChange {
    primary: Option<String>,
    /// `none` takes the domain off its plan.
    plan: Option<String>,
    extra_steps: Option<u32>,
    settings: Option<Settings>,
    /// Removes the domain's own settings that a plan also has.
    follow_plan: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Zone {
    /// Lines for a zone file, with comments.
    text: String,
}

/// An erasure goes on after the answer.
#[derive(Serialize, JsonSchema)]
pub(super) struct Erasure {
    /// `null`: the domain was never erased.
    began_at: Option<Time>,
    /// Every node has wiped its disk, and the domain was not added again.
    is_complete: bool,
    /// The nodes that have not wiped their disks yet.
    waiting_for: Vec<String>,
}

impl From<wire::DomainEraseReply> for Erasure {
    fn from(reply: wire::DomainEraseReply) -> Self {
        Self {
            began_at: time(reply.began_at_ms),
            is_complete: reply.is_complete,
            waiting_for: reply
                .nodes
                .into_iter()
                .filter(|it| !it.is_wiped)
                .map(|it| it.name)
                .collect(),
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Search>,
) -> Result<Json<FoundDomains>, Failure> {
    let search = who.query;
    let listing = Listing {
        filter: wire::DomainFilter {
            state: search.state.unwrap_or_default(),
            plan: search.plan.map(plan),
        },
        has_orders: true,
        after: position(search.after.as_deref())?,
    };
    let pages = domains::in_pages(&portal.admin, listing)?;
    let (found, has_more) = first_rows(pages, |page| page.domains, page_size(search.limit)).await?;
    Ok(Json(FoundDomains {
        after: found
            .last()
            .filter(|_| has_more)
            .map(|last| last.name.clone()),
        domains: found.into_iter().map(Domain::from).collect(),
    }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    Ok(Json(
        who.call(portal.admin.domain_get(named(name))).await?.into(),
    ))
}

pub(super) async fn order(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS>,
    JsonBody(order): JsonBody<Order>,
) -> Result<Json<Domain>, Failure> {
    let source = order.source.map(wire::Source::from);
    who.may_name_private(
        domains::is_private_primary(&order.primary) || source.as_ref().is_some_and(|it| it.private),
    )?;
    let request = wire::DomainSetRequest {
        name: order.name,
        primary: order.primary,
        policy: order.settings.as_ref().map(Settings::change).transpose()?,
        plan: order.plan.map(plan),
        extra_steps: order.extra_steps,
        ..wire::DomainSetRequest::default()
    };
    let placing = orders::place(&portal.admin, request, order.reference, source);
    Ok(Json(as_caller(who.person, placing).await?.into()))
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<DomainChange>,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    who.may_name_private(
        change
            .primary
            .as_deref()
            .is_some_and(domains::is_private_primary),
    )?;
    let request = wire::DomainSetRequest {
        name: name.clone(),
        must_exist: true,
        primary: change.primary.unwrap_or_default(),
        policy: change.settings.as_ref().map(Settings::change).transpose()?,
        plan: change.plan.map(plan),
        extra_steps: change.extra_steps,
        follow_plan: change.follow_plan.unwrap_or(false),
        ..wire::DomainSetRequest::default()
    };
    who.call(portal.admin.domain_set(Request::new(request)))
        .await?;
    Ok(Json(
        who.call(portal.admin.domain_get(named(name))).await?.into(),
    ))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    who.query.check(&portal, &name)?;
    removal(who.call(portal.admin.domain_remove(named(name))).await)
}

pub(super) async fn prove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    let request = wire::DomainProveRequest { name, trust: false };
    Ok(Json(
        who.call(portal.admin.domain_prove(Request::new(request)))
            .await?
            .into(),
    ))
}

pub(super) async fn zone(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Zone>, Failure> {
    who.query.check(&portal, &name)?;
    let request = wire::DomainZoneRequest { name, hosts: 0 };
    let text = who
        .call(portal.admin.domain_zone(Request::new(request)))
        .await?
        .text;
    Ok(Json(Zone { text }))
}

pub(super) async fn suspend(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    let request = wire::DomainSuspendRequest {
        name,
        suspended: true,
    };
    Ok(Json(
        who.call(portal.admin.domain_suspend(Request::new(request)))
            .await?
            .into(),
    ))
}

pub(super) async fn resume(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    let request = wire::DomainSuspendRequest {
        name,
        suspended: false,
    };
    Ok(Json(
        who.call(portal.admin.domain_suspend(Request::new(request)))
            .await?
            .into(),
    ))
}

pub(super) async fn erase(
    State(portal): State<Arc<Portal>>,
    who: Operator<ERASE, NamedOwner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Erasure>, Failure> {
    if let Ok(name) = holdfast_mail::Domain::parse(&name) {
        who.query.check(&portal.cluster.view(), &name)?;
    }
    Ok(Json(
        who.call(portal.admin.domain_erase(named(name)))
            .await?
            .into(),
    ))
}

pub(super) async fn erasure(
    State(portal): State<Arc<Portal>>,
    who: Operator<ERASE, NamedOwner>,
    Path(name): Path<String>,
) -> Result<Json<Erasure>, Failure> {
    if let Ok(name) = holdfast_mail::Domain::parse(&name) {
        who.query.check(&portal.cluster.view(), &name)?;
    }
    let request = Request::new(wire::DomainName {
        name,
        dry_run: true,
    });
    Ok(Json(
        who.call(portal.admin.domain_erase(request)).await?.into(),
    ))
}

fn named(name: String) -> Request<wire::DomainName> {
    Request::new(wire::DomainName {
        name,
        dry_run: false,
    })
}

fn plan(name: String) -> String {
    if name == "none" { String::new() } else { name }
}
