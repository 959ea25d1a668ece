//! The routes that list, make and delete a domain's DKIM keys, and that check whether its sent mail passes DMARC.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_ledger::Refusal;
use holdfast_mail::Domain;
use holdfast_mail::checkup::{Finding, Weight};
use holdfast_operations::signing::{self, Check, KeyState, ShownKey};
use holdfast_operations::{Error, Kind};
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::{Bearer, NoBody, READ, SETTINGS, Time, time};
use crate::Portal;
use crate::page::Problem;

#[derive(Serialize, JsonSchema)]
pub(super) struct Signing {
    /// Whether a key signs the domain's mail.
    signing: bool,
    /// The newest first.
    keys: Vec<SigningKey>,
    /// Only in the answer to a check.
    check: Option<SigningCheck>,
}

#[derive(Serialize, JsonSchema)]
struct SigningKey {
    selector: String,
    /// `waiting`, `active` or `retired`.
    state: &'static str,
    record: SigningRecord,
    made_at: Time,
    /// Of a waiting key that the DNS has: the earliest time at which it signs.
    signs_from: Option<Time>,
    /// Of a retired key: from when its record may be removed.
    remove_from: Option<Time>,
}

/// A TXT record.
#[derive(Serialize, JsonSchema)]
struct SigningRecord {
    name: String,
    value: String,
    /// For a zone file.
    line: String,
}

#[derive(Serialize, JsonSchema)]
struct SigningCheck {
    /// `dkim`, `spf`, `fail` or `unknown`.
    verdict: &'static str,
    passes: bool,
    sentence: &'static str,
    findings: Vec<SigningFinding>,
}

#[derive(Serialize, JsonSchema)]
struct SigningFinding {
    /// `fault`, `warning` or `good`.
    weight: &'static str,
    what: String,
    fix: String,
}

/// Maps an error as the other routes do, but answers 409 if a new key waits already, and 429 at the rate limit.
pub(super) fn failure(error: Error) -> Failure {
    let status = match (error.kind, error.reason) {
        (_, Some(Refusal::KeyWaits)) => StatusCode::CONFLICT,
        (Kind::TooOften, _) => StatusCode::TOO_MANY_REQUESTS,
        _ => return Problem::from(error).into(),
    };
    Failure::new(status, error.why)
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Signing>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    shown(&portal, &record.name, None)
}

pub(super) async fn check(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Signing>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let check = signing::check(&portal.cluster, &record.name)
        .await
        .map_err(failure)?;
    shown(&portal, &record.name, Some(check))
}

pub(super) async fn make_key(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Signing>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    signing::make_key(&portal.cluster, &person, &domain)
        .await
        .map_err(failure)?;
    shown(&portal, &domain, None)
}

pub(super) async fn stop(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Signing>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    signing::stop(&portal.cluster, &person, &domain)
        .await
        .map_err(failure)?;
    shown(&portal, &domain, None)
}

pub(super) fn shown(
    portal: &Portal,
    domain: &Domain,
    check: Option<Check>,
) -> Result<Json<Signing>, Failure> {
    let keys = signing::keys(&portal.cluster, domain)?;
    Ok(Json(Signing {
        signing: keys.iter().any(|key| key.state == KeyState::Active),
        keys: keys.into_iter().map(key).collect(),
        check: check.map(|check| SigningCheck {
            verdict: check.verdict.word(),
            passes: check.verdict.passes(),
            sentence: check.sentence,
            findings: check.findings.into_iter().map(finding).collect(),
        }),
    }))
}

fn key(key: ShownKey) -> SigningKey {
    SigningKey {
        selector: key.selector,
        state: key.state.word(),
        record: SigningRecord {
            line: key.record.to_string(),
            name: key.record.name,
            value: key.record.text,
        },
        made_at: key.made_at.into(),
        signs_from: time(key.signs_from),
        remove_from: time(key.remove_from),
    }
}

fn finding(finding: Finding) -> SigningFinding {
    SigningFinding {
        weight: match finding.weight {
            Weight::Fault => "fault",
            Weight::Warning => "warning",
            Weight::Good => "good",
        },
        what: finding.what,
        fix: finding.fix,
    }
}
