//! The pause of a domain's delivery, for a program that restores the customer's server.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_operations::self_service::DomainActor;
use schemars::JsonSchema;

use super::failure::Failure;
use super::{Bearer, JsonBody, NoBody, READ, SETTINGS, Time, time};
use crate::Portal;
use crate::page::Problem;

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"seconds": 14400}))]
pub(super) struct NewPause {
    /// The pause ends by itself after this time from now.
    #[schemars(range(min = 60, max = 604_800))]
    seconds: u64,
}

/// Without times, delivery is not paused.
#[derive(serde::Serialize, JsonSchema)]
pub(super) struct Pause {
    since: Option<Time>,
    until: Option<Time>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Pause>, Failure> {
    shown(&portal, &bearer.domain(&portal, READ, &name)?.1.name)
}

pub(super) async fn set(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<NewPause>,
) -> Result<Json<Pause>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let act = DomainActor::new(&portal.cluster, &person, &domain);
    act.pause(Duration::from_secs(new.seconds))
        .await
        .map_err(Problem::from)?;
    shown(&portal, &domain)
}

pub(super) async fn end(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Pause>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let act = DomainActor::new(&portal.cluster, &person, &domain);
    act.end_pause().await.map_err(Problem::from)?;
    shown(&portal, &domain)
}

fn shown(portal: &Portal, domain: &Domain) -> Result<Json<Pause>, Failure> {
    let pause = query::policy(&portal.cluster.view(), domain)?.pause();
    Ok(Json(Pause {
        since: time(pause.map(|it| it.since)),
        until: time(pause.map(|it| it.until)),
    }))
}
