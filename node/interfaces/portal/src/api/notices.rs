//! The routes for a domain's *targets* (the mailboxes and webhooks that get its notices), and for the sent notices.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::customers::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_operations::notices::targets::{self, Line, NewTarget};
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::{Bearer, JsonBody, NoBody, READ, SETTINGS, Time, time};
use crate::Portal;
use crate::page::Problem;

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "NewTarget")]
#[schemars(example = serde_json::json!({"address": "ann@example.net"}))]
pub(super) struct New {
    address: String,
    /// Of a webhook: `json`, `chat`, `teams` or `text`.
    #[serde(default)]
    format: String,
}

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Code {
    code: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct TargetList {
    targets: Vec<ShownTarget>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Target")]
pub(super) struct ShownTarget {
    id: String,
    kind: &'static str,
    address: String,
    confirmed: bool,
    /// A webhook's key for signatures. Only the answer that adds it has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct NoticeList {
    notices: Vec<Notice>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Notice {
    id: String,
    r#type: &'static str,
    at: Time,
    subject: String,
    target: String,
    /// `queued`, `delivered` or `failed`.
    state: &'static str,
    reply: String,
    next_try_at: Option<Time>,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<TargetList>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    all(&portal, &record.name)
}

pub(super) fn all(portal: &Portal, domain: &Domain) -> Result<Json<TargetList>, Failure> {
    let all = query::targets(&portal.cluster.view(), Some(domain))?;
    Ok(Json(TargetList {
        targets: all.iter().map(shown).collect(),
    }))
}

pub(super) async fn sent(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<NoticeList>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let all = targets::lines(&portal.cluster.view(), Some(&record.name))?;
    Ok(Json(NoticeList {
        notices: all.into_iter().map(notice).collect(),
    }))
}

pub(super) async fn add(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<New>,
) -> Result<Json<ShownTarget>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let added = portal.targets(&person, &domain).add(&new.target()).await;
    Ok(Json(with_secret(added.map_err(Problem::from)?)))
}

impl New {
    pub(super) fn target(&self) -> NewTarget<'_> {
        NewTarget {
            address: &self.address,
            format: &self.format,
            is_private: false,
        }
    }
}

pub(super) fn with_secret(added: Target) -> ShownTarget {
    let shown = shown(&added);
    ShownTarget {
        secret: (added.kind() != TargetKind::Mail).then_some(added.secret),
        ..shown
    }
}

pub(super) async fn confirm(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    JsonBody(Code { code }): JsonBody<Code>,
) -> Result<Json<ShownTarget>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let confirmed = portal
        .targets(&person, &domain)
        .confirm(&target, &code)
        .await;
    Ok(Json(shown(&confirmed.map_err(Problem::from)?)))
}

pub(super) async fn test(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<Notice>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let sent = portal.targets(&person, &domain).test(&target).await;
    Ok(Json(notice(sent.map_err(Problem::from)?)))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, target)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<ShownTarget>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let removed = portal.targets(&person, &domain).remove(&target).await;
    Ok(Json(shown(&removed.map_err(Problem::from)?)))
}

fn shown(target: &Target) -> ShownTarget {
    ShownTarget {
        id: targets::id_of(target),
        kind: targets::kind_of(target),
        address: shown_address(target),
        confirmed: target.confirmed,
        secret: None,
    }
}

fn notice(line: Line) -> Notice {
    Notice {
        id: line.id,
        r#type: line.event,
        at: line.at.into(),
        subject: line.subject,
        target: line.target,
        state: line.state,
        reply: line.reply,
        next_try_at: time(line.next_at),
    }
}
