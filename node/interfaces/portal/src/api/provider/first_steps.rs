//! The routes with which a billing system sets up a proven domain: notices, recipients, TLS and DKIM.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::{Refusal, RouteTls};
use holdfast_mail::Domain;
use holdfast_operations::accounts::operator_token::{NOTICES, READ, RECIPIENTS, SIGNING, TLS};
use holdfast_operations::domains::names;
use holdfast_operations::domains::route::{self, RouteChange};
use holdfast_operations::notices::targets;
use holdfast_operations::signing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operator, Owner, Removal};
use crate::Portal;
use crate::api::failure::Failure;
use crate::api::notices::{self, New, ShownTarget, TargetList};
use crate::api::recipients::{self, ListChange, ListChanged};
use crate::api::signing::{Signing, failure, shown};
use crate::api::{JsonBody, NoBody};

/// How mail goes to the primary.
#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
// This is also an answer, which may gain fields.
#[schemars(!deny_unknown_fields)]
pub(super) struct Encryption {
    tls: Tls,
}

#[derive(Clone, Copy, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Tls {
    Opportunistic,
    Required,
    Verified,
}

impl<const SCOPE: usize> Operator<SCOPE, Owner> {
    async fn domain(&self, portal: &Portal, name: &str) -> Result<Domain, Failure> {
        self.query.check(portal, name)?;
        Ok(names::current_record(&portal.cluster, name).await?.name)
    }
}

pub(super) async fn targets(
    State(portal): State<Arc<Portal>>,
    who: Operator<NOTICES, Owner>,
    Path(name): Path<String>,
) -> Result<Json<TargetList>, Failure> {
    notices::all(&portal, &who.domain(&portal, &name).await?)
}

pub(super) async fn add_target(
    State(portal): State<Arc<Portal>>,
    who: Operator<NOTICES, Owner>,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<New>,
) -> Result<Json<ShownTarget>, Failure> {
    let domain = who.domain(&portal, &name).await?;
    let new = new.target();
    let target = match portal.targets(&who.person, &domain).add(&new).await {
        Err(error) if error.reason == Some(Refusal::TargetExists) => {
            targets::find(&portal.cluster.view(), Some(&domain), new.address.trim())
        }
        added => added,
    };
    Ok(Json(notices::with_secret(target?)))
}

pub(super) async fn remove_target(
    State(portal): State<Arc<Portal>>,
    who: Operator<NOTICES, Owner>,
    Path((name, target)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    let domain = who.domain(&portal, &name).await?;
    match portal.targets(&who.person, &domain).remove(&target).await {
        Err(error) if error.reason != Some(Refusal::UnknownTarget) => Err(error.into()),
        outcome => Ok(Json(Removal {
            removed: outcome.is_ok(),
        })),
    }
}

pub(super) async fn change_recipients(
    State(portal): State<Arc<Portal>>,
    who: Operator<RECIPIENTS, Owner>,
    Path(name): Path<String>,
    JsonBody(asked): JsonBody<ListChange>,
) -> Result<Json<ListChanged>, Failure> {
    recipients::make(
        &portal,
        &who.person,
        who.domain(&portal, &name).await?,
        asked,
    )
    .await
}

pub(super) async fn set_tls(
    State(portal): State<Arc<Portal>>,
    who: Operator<TLS, Owner>,
    Path(name): Path<String>,
    JsonBody(asked): JsonBody<Encryption>,
) -> Result<Json<Encryption>, Failure> {
    let domain = who.domain(&portal, &name).await?;
    let tls = match asked.tls {
        Tls::Opportunistic => RouteTls::Opportunistic,
        Tls::Required => RouteTls::Required,
        Tls::Verified => RouteTls::Verified,
    };
    let change = RouteChange {
        tls: Some(tls),
        ..RouteChange::default()
    };
    route::set(&portal.cluster, &who.person, &domain, change).await?;
    Ok(Json(asked))
}

pub(super) async fn signing(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Signing>, Failure> {
    shown(&portal, &who.domain(&portal, &name).await?, None)
}

pub(super) async fn begin_signing(
    State(portal): State<Arc<Portal>>,
    who: Operator<SIGNING, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Signing>, Failure> {
    let domain = who.domain(&portal, &name).await?;
    if signing::keys(&portal.cluster, &domain)?
        .iter()
        .all(|it| it.state == signing::KeyState::Retired)
    {
        signing::make_key(&portal.cluster, &who.person, &domain)
            .await
            .map_err(failure)?;
    }
    shown(&portal, &domain, None)
}
