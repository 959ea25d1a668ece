//! A domain's state, and the acts on the whole domain.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::{Domain, Timestamp};
use serde_json::{Value, json};

use super::{Bearer, Confirmation, DELIVER, JsonBody, MAIL, NoBody, Page, READ, account, time};
use crate::domains::explain;
use crate::domains::state::Audience;
use crate::pickup::request::{NotStarted, Pending};
use crate::portal::failure::Failure;
use crate::portal::page::Problem;
use crate::portal::summary::Summary;
use crate::portal::{Portal, deliver, grace, mail, overview};

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
) -> Result<Json<Value>, Failure> {
    let (account, page) = (account(&portal, &bearer.token, READ)?, &bearer.query);
    let names = overview::names_after(&account.domains, page.after.as_deref(), page.limit());
    let mut list = Vec::new();
    for name in names {
        if let Some(record) = query::domain(&portal.cluster.view(), name)? {
            list.push(domain_json(&portal, &record)?);
        }
    }
    let after = page.next(names.len(), names.last().map(Domain::as_str));
    Ok(Json(json!({"domains": list, "after": after})))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    Ok(Json(domain_json(&portal, &record)?))
}

fn domain_json(portal: &Portal, record: &DomainRecord) -> Result<Value, Failure> {
    let summary = Summary::read(portal, record)?;
    let status = &summary.status;
    let server = status.reach.as_ref().map(|reach| {
        json!({
            "up": reach.down.is_none(),
            "since": reach.since.rfc3339(),
            "looked_at": reach.at.rfc3339(),
            "why": reach.down,
            "delivered": status.delivered,
        })
    });
    let grace = status.grace.as_ref().map(|grace| {
        json!({
            "id": grace.since.0,
            "since": grace.since.rfc3339(),
            "until": grace.until.rfc3339(),
            "messages": grace.messages,
            "in_grace": grace.in_grace,
        })
    });
    let problems = status.state.problems.iter().map(|it| {
        json!({
            "kind": it.kind.word(),
            "since": time(it.since),
            "what": it.kind.what(status.now),
            "fix": it.kind.fix(&record.name, Audience::Customer),
        })
    });
    let mut domain = json!({
        "colour": status.state.colour().word(),
        "problems": problems.collect::<Vec<_>>(),
        "name": record.name.as_str(),
        "primary": explain::primary_of(&portal.cluster.view(), record)?,
        "state": summary.state.word(),
        "server": server,
        "missed": status.tally.finished.missed,
        "fates": {
            "delivered": status.fates.delivered,
            "bounced": status.fates.bounced,
            "dropped": status.fates.dropped,
            "discarded": status.fates.discarded,
        },
        "keep_finished_seconds": status.policy.keep_finished.as_secs(),
        "keep_delivered_seconds": status.policy.keep_delivered.as_secs(),
        "grace": grace,
        "lost_recipients": status.loss.map(super::recipients::loss_json),
        // Since the beginning of the month, or of the count.
        "given_back": status.given_back.map(|it| it.messages),
        "given_back_since": time(status.given_back.map(|it| it.since)),
        "bytes": status.charged.bytes,
        "quota_bytes": status.policy.quota_bytes,
        "quota_messages": status.policy.quota_messages,
        "quota_used_bytes": status.used.bytes,
        "quota_used_percent": status.quota_used(),
        "oldest_at": time(status.state.oldest),
        "next_try_at": time(status.next_try_at),
        "last_reply": status.last_reply,
        "says": summary.says(),
        // The names of the first release.
        "held": status.tally.queued,
        "kept_back": status.tally.on_hold,
    });
    for state in mail::states() {
        domain[state.word()] = status.tally.of(state).into();
    }
    Ok(domain)
}

pub(super) async fn deliver(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, DELIVER, &name)?;
    let person = bearer.named(account);
    let (pending, outcome) =
        match deliver::start(&portal, &person, bearer.client.0, &record.name).await {
            Ok(started) => started,
            Err(why @ NotStarted::TooOften) => {
                return Err(Failure {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    text: why.to_string(),
                });
            }
            Err(why) => return Err(Problem::Unable(why.to_string()).into()),
        };
    let queued = query::pending(&portal.cluster.view(), &record.name)?;
    let mut came = json!({"messages": null, "outcome": outcome.word(), "queued": queued});
    match pending {
        Pending::Known(messages) => came["messages"] = json!(messages),
        Pending::Started | Pending::Uncounted => came["started"] = json!("a moment ago"),
    }
    Ok(Json(came))
}

pub(super) async fn end_grace(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(seen): JsonBody<Confirmation>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, MAIL, &name)?;
    let person = bearer.person(&portal, account)?;
    let ended = grace::end(&portal, &person, &record.name, Timestamp(seen.id)).await?;
    Ok(Json(
        json!({"messages": ended.messages, "in_grace": ended.in_grace}),
    ))
}

pub(super) async fn outages(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let all = query::outages(&portal.cluster.view(), &record.name)?;
    let outages = all.iter().rev().map(|it| {
        json!({
            "id": it.id.0.to_string(),
            "since": it.since.rfc3339(),
            "until": time(it.until),
            "down_seconds": it.downtime(holdfast_cluster::now()).as_secs(),
            "returns": it.returns,
            "why": it.why,
            "messages": it.messages(),
            "delivered": it.delivered,
            "bounced": it.bounced,
            "dropped": it.dropped,
            "waiting": it.waiting,
        })
    });
    Ok(Json(json!({"outages": outages.collect::<Vec<_>>()})))
}
