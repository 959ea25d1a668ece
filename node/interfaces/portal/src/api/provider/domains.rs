//! A customer's domain, from its order to its erasure.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::{ReadAhead, Refusal, query};
use holdfast_mail::checkup::TxtRecord;
use holdfast_operations::accounts::operator_token::{DOMAINS, ERASE, READ};
use holdfast_operations::domains::change::{self, Change};
use holdfast_operations::domains::contract::{cancellation, orders, proof, removal};
use holdfast_operations::domains::names::{
    current_record, is_private_primary, parse, parse_primary,
};
use holdfast_operations::domains::setup::node_addresses::Published;
use holdfast_operations::domains::setup::restored;
use holdfast_operations::domains::state::quota::Limit;
use holdfast_operations::domains::summary::{Listing, Stage, Summary};
use holdfast_operations::provider::plans;
use holdfast_operations::{Error, Fix, erasure};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::owner::NamedOwner;
use super::settings::Settings;
use super::source::{NewSource, Source};
use super::{
    Operator, Owner, Reference, Removal, error, page_size, paginate, position, removal, text,
};
use crate::Portal;
use crate::api::failure::Failure;
use crate::api::{DomainProblem, JsonBody, NoBody, Time, time};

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
    /// For people: values that are valid, but probably a mistake. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    source: Option<Source>,
    /// The record that the domain's DNS must have. `null`: the domain has proven itself.
    proof: Option<Proof>,
    suspended_since: Option<Time>,
    /// It is removed a day later, or when its last mail has ended.
    cancelled_since: Option<Time>,
    created_at: Option<Time>,
    /// The word of the gravest problem, or `protected`.
    state: String,
    /// `green`, `grey`, `yellow` or `red`.
    colour: String,
    problems: Vec<DomainProblem>,
    /// Our hosts that its plan includes, and that its MX records did not list at the last check.
    missing_mx_hosts: Vec<String>,
    /// Messages that are queued, refused, on hold or deleted.
    open_messages: u64,
    open_bytes: u64,
}

/// A TXT record.
#[derive(Serialize, JsonSchema)]
pub(super) struct Proof {
    name: String,
    text: String,
    /// For a zone file.
    line: String,
}

impl From<TxtRecord> for Proof {
    fn from(record: TxtRecord) -> Self {
        Self {
            line: record.to_string(),
            name: record.name,
            text: record.text,
        }
    }
}

impl From<Summary> for Domain {
    fn from(domain: Summary) -> Self {
        let problems = domain.state.problems.iter().map(|problem| DomainProblem {
            kind: problem.kind.word().to_owned(),
            since: time(problem.since),
            what: problem.kind.what(holdfast_cluster::now()).to_string(),
            fix: error::fix(&problem.kind, &domain.name),
        });
        Self {
            problems: problems.collect(),
            missing_mx_hosts: domain.state.mx.missing.clone(),
            name: domain.name.own_name().to_string(),
            reference: text(domain.reference),
            primary: domain.primary,
            plan: text(domain.plan),
            extra_steps: domain.extra_steps,
            settings: Settings::from_policy(&domain.policy),
            own_settings: Settings::from_policy(&domain.own),
            warnings: Vec::from_iter(Limit::Quota.warning(domain.policy.quota_bytes)),
            source: domain.source.map(Source::from),
            proof: match domain.stage {
                Stage::Ordered(record) => Some(record.into()),
                Stage::Proven(_) => None,
            },
            suspended_since: time(domain.suspended),
            cancelled_since: time(domain.cancelled),
            created_at: time(Some(domain.created_at).filter(|at| at.0 != 0)),
            state: domain.state.word().to_owned(),
            colour: domain.state.colour().word().to_owned(),
            open_messages: domain.open.messages,
            open_bytes: domain.open.bytes,
        }
    }
}

pub(super) async fn read(portal: &Portal, name: &str) -> Result<Json<Domain>, Failure> {
    Ok(Json(Summary::load(&portal.cluster, name).await?.into()))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Search {
    /// A colour, or the word of a problem.
    state: Option<String>,
    /// `none`: those without a plan.
    plan: Option<String>,
    /// Empty: those that an operator has added.
    reference: Option<String>,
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
    reference: Reference,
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
    /// For a domain that has none. To replace one, name the present one as the parameter `reference`.
    reference: Option<Reference>,
    /// Removes the domain's own settings that a plan also has.
    follow_plan: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Zone {
    /// Lines for a zone file, with comments.
    text: String,
    /// The records that the zone needs.
    records: Vec<Record>,
    /// Its MX records that must go.
    remove: Vec<Record>,
    /// What its SPF record must include, so that replies pass.
    spf_include: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DnsRecord")]
struct Record {
    /// Without a dot at the end, like the value of an MX record.
    name: String,
    /// `MX`, `A` or `AAAA`.
    r#type: &'static str,
    preference: Option<u16>,
    value: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Cancellation {
    /// The domain is removed, and its name can be ordered again.
    is_complete: bool,
    /// What is still to be delivered or bounced.
    open_messages: u64,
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

impl From<erasure::Erasure> for Erasure {
    fn from(erasure: erasure::Erasure) -> Self {
        let waiting = erasure.nodes.into_iter().filter(|(_, is_wiped)| !is_wiped);
        Self {
            began_at: time(erasure.began_at),
            is_complete: erasure.is_complete,
            waiting_for: waiting.map(|(name, _)| name).collect(),
        }
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Search>,
) -> Result<Json<FoundDomains>, Failure> {
    let search = who.query;
    let service = portal.cluster.service();
    let limit = page_size(search.limit);
    let mut listing = Listing {
        state: search.state.unwrap_or_default(),
        plan: search.plan.map(plan),
        reference: search.reference,
        primary: None,
        has_orders: true,
        after: position(search.after.as_deref())?,
    };
    listing.check(&portal.cluster.view())?;
    let found = portal.cluster.read_long(move |view| {
        let view = &ReadAhead::new(view);
        let mut found = Vec::new();
        while found.len() <= limit
            && let page = listing.next(view, &service)?
            && !page.is_empty()
        {
            found.extend(page.into_iter().map(Domain::from));
        }
        Ok(found)
    });
    let mut domains = found.await?;
    let after = paginate(&mut domains, limit, |it| &it.name);
    Ok(Json(FoundDomains { domains, after }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    read(&portal, &name).await
}

pub(super) async fn order(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS>,
    JsonBody(order): JsonBody<Order>,
) -> Result<Json<Domain>, Failure> {
    let has_private_source = order.source.as_ref().is_some_and(NewSource::is_private);
    who.check_private(is_private_primary(&order.primary) || has_private_source)?;
    let wanted = Change {
        name: order.name.clone(),
        primary: order.primary,
        policy: order.settings.unwrap_or_default().change()?,
        plan: order.plan.map(plan),
        extra_steps: order.extra_steps,
        ..Change::default()
    };
    let source = order.source.map(Into::into);
    orders::place(
        &portal.cluster,
        &who.person,
        wanted,
        order.reference.into(),
        source,
    )
    .await?;
    read(&portal, &order.name).await
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<DomainChange>,
) -> Result<Json<Domain>, Failure> {
    match change.reference {
        Some(new) => {
            let old = who.query.reference.clone().unwrap_or_default();
            orders::set_reference(&portal.cluster, &who.person, &name, old, new.into()).await?;
        }
        None => who.query.check(&portal, &name)?,
    }
    if let Some(primary) = &change.primary {
        // If the domain's route allows private addresses, any new host name may resolve to one.
        let view = portal.cluster.view();
        let record = current_record(&portal.cluster, &name).await.ok();
        let mut allows_private = false;
        if let Some(record) =
            record.filter(|it| !parse_primary(primary).is_ok_and(|new| new == it.primary))
        {
            allows_private = query::route(&view, &record.name)?.private;
        }
        who.check_private(allows_private || is_private_primary(primary))?;
    }
    let change = Change {
        name: name.clone(),
        must_exist: true,
        primary: change.primary.unwrap_or_default(),
        policy: change.settings.unwrap_or_default().change()?,
        plan: change.plan.map(plan),
        extra_steps: change.extra_steps,
        follow_plan: change.follow_plan.unwrap_or(false),
        ..Change::default()
    };
    let changes_plan = change.plan.is_some() || change.extra_steps.is_some();
    change::set(&portal.cluster, &who.person, change).await?;
    let summary = Summary::load(&portal.cluster, &name).await?;
    let (plan, steps) = (&summary.plan, summary.extra_steps);
    let overrides = plans::overrides(&portal.cluster.view(), plan, steps, &summary.own)?;
    let overrides = overrides.filter(|_| changes_plan);
    let mut domain = Domain::from(summary);
    let advice = |overrides| format!("{overrides} To use the plan's values, set follow_plan.");
    domain.warnings.extend(overrides.map(advice));
    Ok(Json(domain))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    who.query.check(&portal, &name)?;
    removal(removal::remove(&portal.cluster, &who.person, &name, false).await)
}

pub(super) async fn prove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    orders::prove(&portal.cluster, &who.person, &name, false).await?;
    read(&portal, &name).await
}

pub(super) async fn zone(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Zone>, Failure> {
    who.query.check(&portal, &name)?;
    let record = current_record(&portal.cluster, &name).await?;
    let spf_include = Published::name_in(&portal.cluster).to_string();
    let Some(advice) = restored::advice(&portal.cluster, &record, 0).await? else {
        return Ok(Json(Zone {
            text: format!("; {}\n", restored::WHY),
            records: Vec::new(),
            remove: Vec::new(),
            spf_include,
        }));
    };
    let needed = advice.records.into_iter().map(|wanted| Record {
        name: wanted.name,
        r#type: wanted.kind,
        preference: wanted.preference,
        value: wanted.value,
    });
    let in_the_way = advice.in_the_way.iter().map(|mx| Record {
        name: record.name.own_name().to_string(),
        r#type: "MX",
        preference: Some(mx.preference),
        value: mx.host.trim_end_matches('.').to_owned(),
    });
    Ok(Json(Zone {
        text: advice.text_without_commands,
        records: needed.collect(),
        remove: in_the_way.collect(),
        spf_include,
    }))
}

pub(super) async fn claim(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, NamedOwner>,
    Path(name): Path<String>,
) -> Result<Json<Proof>, Failure> {
    let domain = parse(&portal.cluster, &name)?;
    if query::domain(&portal.cluster.view(), &domain)?.is_some() {
        let fix = "a claim only takes a name from an order that is not proven; a cancelled domain is free after 24 hours";
        return Err(Error::from(Refusal::DomainExists)
            .with(Fix::Advice(fix.to_owned()))
            .into());
    }
    Ok(Json(
        proof::record_of(
            &domain,
            &proof::claim(&portal.cluster, &domain, &who.query.reference),
        )
        .into(),
    ))
}

pub(super) async fn cancel(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, NamedOwner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Cancellation>, Failure> {
    let reference = Some(who.query.reference);
    Owner { reference }.check(&portal, &name)?;
    removal(cancellation::begin(&portal.cluster, &who.person, &name).await).map(drop)?;
    let domain = parse(&portal.cluster, &name)?;
    let view = portal.cluster.view();
    let is_complete = query::domain(&view, &domain)?.is_none();
    let open_messages = if is_complete {
        0
    } else {
        query::charged(&view, &domain)?.messages
    };
    Ok(Json(Cancellation {
        is_complete,
        open_messages,
    }))
}

pub(super) async fn suspend(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    change::suspend(&portal.cluster, &who.person, &name, true).await?;
    read(&portal, &name).await
}

pub(super) async fn resume(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &name)?;
    change::suspend(&portal.cluster, &who.person, &name, false).await?;
    read(&portal, &name).await
}

pub(super) async fn erase(
    State(portal): State<Arc<Portal>>,
    who: Operator<ERASE, NamedOwner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Erasure>, Failure> {
    run_erasure(&portal, &who, &name, false).await
}

pub(super) async fn erasure(
    State(portal): State<Arc<Portal>>,
    who: Operator<ERASE, NamedOwner>,
    Path(name): Path<String>,
) -> Result<Json<Erasure>, Failure> {
    run_erasure(&portal, &who, &name, true).await
}

async fn run_erasure(
    portal: &Portal,
    who: &Operator<ERASE, NamedOwner>,
    name: &str,
    dry_run: bool,
) -> Result<Json<Erasure>, Failure> {
    if let Ok(name) = holdfast_mail::Domain::parse(name) {
        who.query.check(&portal.cluster.view(), &name)?;
    }
    let erasure = erasure::erase(&portal.cluster, &who.person, name, dry_run);
    Ok(Json(erasure.await?.into()))
}

fn plan(name: String) -> String {
    if name == "none" { String::new() } else { name }
}
