//! The targets of a domain's notices, and what was sent to them.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::query;
use holdfast_mail::Domain;
use serde_json::{Value, json};

use super::{Bearer, JsonBody, NoBody, READ, SETTINGS, time};
use crate::audit::Person;
use crate::notices::targets::{self, Line, NewTarget};
use crate::portal::Portal;
use crate::portal::failure::Failure;
use crate::portal::page::Problem;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct New {
    address: String,
    #[serde(default)]
    format: String,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Code {
    code: String,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let all = query::targets(&portal.cluster.view(), Some(&record.name))?;
    Ok(Json(
        json!({"targets": all.iter().map(target_json).collect::<Vec<_>>()}),
    ))
}

pub(super) async fn sent(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let all = targets::lines(&portal.cluster.view(), Some(&record.name))?;
    Ok(Json(
        json!({"notices": all.iter().map(notice_json).collect::<Vec<_>>()}),
    ))
}

pub(super) async fn add(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<New>,
) -> Result<Json<Value>, Failure> {
    let (person, domain) = changer(&portal, &bearer, &name)?;
    let new = NewTarget {
        address: &new.address,
        format: &new.format,
        is_private: false,
    };
    let added = portal
        .targets(&person, &domain)
        .add(&new)
        .await
        .map_err(Problem::from)?;
    let mut answer = target_json(&added);
    if added.kind() != TargetKind::Mail {
        answer["secret"] = added.secret.into();
    }
    Ok(Json(answer))
}

pub(super) async fn confirm(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    JsonBody(Code { code }): JsonBody<Code>,
) -> Result<Json<Value>, Failure> {
    let (person, domain) = changer(&portal, &bearer, &name)?;
    let confirmed = portal
        .targets(&person, &domain)
        .confirm(&target, &code)
        .await;
    Ok(Json(target_json(&confirmed.map_err(Problem::from)?)))
}

pub(super) async fn test(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<Value>, Failure> {
    let (person, domain) = changer(&portal, &bearer, &name)?;
    let sent = portal.targets(&person, &domain).test(&target).await;
    Ok(Json(notice_json(&sent.map_err(Problem::from)?)))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<Value>, Failure> {
    let (person, domain) = changer(&portal, &bearer, &name)?;
    let removed = portal.targets(&person, &domain).remove(&target).await;
    Ok(Json(target_json(&removed.map_err(Problem::from)?)))
}

fn changer(portal: &Portal, bearer: &Bearer, name: &str) -> Result<(Person, Domain), Failure> {
    let (account, record) = bearer.domain(portal, SETTINGS, name)?;
    Ok((bearer.person(portal, account)?, record.name))
}

fn target_json(target: &Target) -> Value {
    json!({
        "id": targets::id_of(target),
        "kind": targets::kind_of(target),
        "address": shown_address(target),
        "confirmed": target.confirmed,
    })
}

fn notice_json(line: &Line) -> Value {
    json!({
        "id": line.id,
        "type": line.event,
        "at": line.at.rfc3339(),
        "subject": line.subject,
        "target": line.target,
        "state": line.state,
        "reply": line.reply,
        "next_try_at": time(line.next_at),
    })
}
