//! A domain's state and outages, and the actions on the whole domain.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::explain;
use holdfast_operations::domains::state::{Audience, outages};
use holdfast_operations::pickup::request::{NotStarted, Pending};
use holdfast_operations::self_service::deliver_now;
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::recipients::Loss;
use super::{
    Bearer, Confirmation, DELIVER, DomainProblem, JsonBody, MAIL, NoBody, Page, READ, Time,
    account, time,
};
use crate::Portal;
use crate::domain_status::headline::Summary;
use crate::domain_status::{grace, lookup};
use crate::page::Problem;

#[derive(Serialize, JsonSchema)]
pub(super) struct DomainList {
    domains: Vec<DomainStatus>,
    /// For the next page. `null`: this is the last one.
    after: Option<String>,
}

/// A domain, as its customer sees it. `queued` to `missed` are numbers of messages.
#[derive(Serialize, JsonSchema)]
pub(super) struct DomainStatus {
    name: String,
    primary: String,
    /// `green`, `grey`, `yellow` or `red`.
    colour: &'static str,
    /// The gravest first.
    problems: Vec<DomainProblem>,
    /// Our hosts that its plan includes, and that its MX records did not list at the last check.
    missing_mx_hosts: Vec<String>,
    /// What matters most about the mail: `idle`, `down`, `holding`, `delivering`, `refused`, `on_hold`, `full` or `missed`.
    state: &'static str,
    /// The same in sentences.
    says: String,
    server: Option<Server>,
    queued: u64,
    refused: u64,
    on_hold: u64,
    deleted: u64,
    delivered: u64,
    bounced: u64,
    dropped: u64,
    discarded: u64,
    /// The dropped messages that expired without a notice, and are not dismissed.
    missed: u64,
    fates: Fates,
    keep_finished_seconds: u64,
    keep_delivered_seconds: u64,
    grace: Option<Grace>,
    lost_recipients: Option<Loss>,
    /// Messages that were bounced: this month, or since the cluster counts them.
    given_back: u64,
    given_back_since: Time,
    bytes: u64,
    quota_bytes: Option<u64>,
    quota_messages: Option<u64>,
    quota_used_bytes: u64,
    quota_used_percent: Option<u64>,
    oldest_at: Option<Time>,
    next_try_at: Option<Time>,
    last_reply: String,
}

/// The customer's own server.
#[derive(Serialize, JsonSchema)]
struct Server {
    up: bool,
    since: Time,
    looked_at: Time,
    why: Option<String>,
    /// Recipients whose mail it has accepted since it is up.
    delivered: Option<u64>,
}

/// The recipients that got each fate this month.
#[derive(Serialize, JsonSchema)]
struct Fates {
    delivered: u64,
    bounced: u64,
    dropped: u64,
    discarded: u64,
}

/// The queue lifetime became shorter for `messages`. `in_grace` of them are kept `until` a time.
#[derive(Serialize, JsonSchema)]
struct Grace {
    id: u64,
    since: Time,
    until: Time,
    messages: u64,
    in_grace: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Delivery {
    /// `delivered`, `delivering`, `refused`, `down` or `waiting`.
    outcome: &'static str,
    /// The number for which delivery was started.
    messages: Option<u64>,
    queued: u64,
    /// Delivery was started by an earlier request.
    #[serde(skip_serializing_if = "Option::is_none")]
    started: Option<&'static str>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct GraceEnded {
    messages: u64,
    in_grace: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct OutageList {
    outages: Vec<Outage>,
}

/// Of its `messages`, some are `delivered`, `bounced`, `dropped` or still `waiting`.
#[derive(Serialize, JsonSchema)]
struct Outage {
    id: String,
    since: Time,
    /// `null`: the server is down.
    until: Option<Time>,
    down_seconds: u64,
    /// How often the server came back.
    returns: u32,
    why: String,
    messages: u64,
    delivered: u64,
    bounced: u64,
    dropped: u64,
    waiting: u64,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
) -> Result<Json<DomainList>, Failure> {
    let account = account(&portal, &bearer.token, READ)?;
    let page = &bearer.query;
    let names = lookup::names_after(&account.domains, page.after.as_deref(), page.limit());
    let mut list = Vec::new();
    for name in names {
        if let Some(record) = query::domain(&portal.cluster.view(), name)? {
            list.push(status_of(&portal, &record)?);
        }
    }
    let after = page.next(names.len(), names.last().map(Domain::as_str));
    Ok(Json(DomainList {
        domains: list,
        after,
    }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<DomainStatus>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    Ok(Json(status_of(&portal, &record)?))
}

fn status_of(portal: &Portal, record: &DomainRecord) -> Result<DomainStatus, Failure> {
    let summary = Summary::read(portal, record)?;
    let status = &summary.status;
    let tally = &summary.status.tally;
    let server = status.reach.as_ref().map(|reach| Server {
        up: reach.down.is_none(),
        since: reach.since.into(),
        looked_at: reach.at.into(),
        why: reach.down.clone(),
        delivered: status.delivered,
    });
    let grace = status.grace.as_ref().map(|grace| Grace {
        id: grace.since.0,
        since: grace.since.into(),
        until: grace.until.into(),
        messages: grace.messages,
        in_grace: grace.in_grace,
    });
    let problems = status.state.problems.iter().map(|problem| DomainProblem {
        kind: problem.kind.word().to_owned(),
        since: time(problem.since),
        what: problem.kind.what(status.now).to_string(),
        fix: problem.kind.fix(&record.name, Audience::Customer),
    });
    Ok(DomainStatus {
        name: record.name.to_string(),
        primary: explain::primary_of(&portal.cluster.view(), record)?,
        colour: status.state.colour().word(),
        problems: problems.collect(),
        missing_mx_hosts: status.state.mx.missing.clone(),
        state: summary.state.word(),
        says: summary.says(),
        server,
        queued: tally.queued,
        refused: tally.refused,
        on_hold: tally.on_hold,
        deleted: tally.deleted,
        delivered: tally.finished.delivered,
        bounced: tally.finished.bounced,
        dropped: tally.finished.dropped,
        discarded: tally.finished.discarded,
        missed: tally.finished.missed,
        fates: Fates {
            delivered: status.fates.delivered,
            bounced: status.fates.bounced,
            dropped: status.fates.dropped,
            discarded: status.fates.discarded,
        },
        keep_finished_seconds: status.policy.keep_finished.as_secs(),
        keep_delivered_seconds: status.policy.keep_delivered.as_secs(),
        grace,
        lost_recipients: status.loss.map(Loss::from),
        given_back: status.bounced.messages,
        given_back_since: status.bounced.since.into(),
        bytes: status.charged.bytes,
        quota_bytes: status.policy.quota_bytes,
        quota_messages: status.policy.quota_messages,
        quota_used_bytes: status.quota_usage.bytes,
        quota_used_percent: status.quota_used(),
        oldest_at: time(status.state.oldest),
        next_try_at: time(status.next_try_at),
        last_reply: status.last_reply.clone(),
    })
}

pub(super) async fn deliver(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Delivery>, Failure> {
    let (person, domain) = bearer.actor(&portal, DELIVER, &name)?;
    let client = bearer.client.0;
    let started =
        deliver_now::start(&portal.cluster, &portal.release, &person, client, &domain).await;
    portal.tallies.forget(&domain);
    let (pending, outcome) = match started {
        Ok(started) => started,
        Err(why @ NotStarted::TooOften) => {
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, why.to_string()));
        }
        Err(why @ (NotStarted::Paused | NotStarted::Moved)) => {
            return Err(Problem::Wrong(why.to_string()).into());
        }
        Err(why) => return Err(Problem::unavailable(why).into()),
    };
    let queued = query::pending(&portal.cluster.view(), &domain)?;
    let (messages, started) = match pending {
        Pending::Known(messages) => (Some(messages), None),
        Pending::Started | Pending::Uncounted => (None, Some("a moment ago")),
    };
    Ok(Json(Delivery {
        outcome: outcome.word(),
        messages,
        queued,
        started,
    }))
}

pub(super) async fn end_grace(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(seen): JsonBody<Confirmation>,
) -> Result<Json<GraceEnded>, Failure> {
    let (person, domain) = bearer.actor(&portal, MAIL, &name)?;
    let ended = grace::end(&portal, &person, &domain, Timestamp(seen.id)).await?;
    Ok(Json(GraceEnded {
        messages: ended.messages,
        in_grace: ended.in_grace,
    }))
}

pub(super) async fn outages(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<OutageList>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let all = outages::listed(&portal.cluster.view(), &record)?;
    let outages = all.into_iter().rev().map(|outage| Outage {
        id: outage.id.0.to_string(),
        since: outage.since.into(),
        until: time(outage.until),
        down_seconds: outage.downtime(holdfast_cluster::now()).as_secs(),
        returns: outage.returns,
        messages: outage.messages(),
        delivered: outage.delivered,
        bounced: outage.bounced,
        dropped: outage.dropped,
        waiting: outage.waiting,
        why: outage.why,
    });
    Ok(Json(OutageList {
        outages: outages.collect(),
    }))
}
