//! The list of a domain's recipients, and the names that it has lost.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::Command;
use holdfast_ledger::query::{self, Loss};
use holdfast_mail::Timestamp;
use serde_json::{Value, json};

use super::{Bearer, Confirmation, JsonBody, Page, READ, SETTINGS};
use crate::domains::recipients::{self, Change, Mode};
use crate::portal::Portal;
use crate::portal::failure::Failure;
use crate::portal::page::Problem;
use crate::portal::recipients::confirm_loss;

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let (view, page) = (portal.cluster.view(), &bearer.query);
    let names = query::recipients(&view, &record.name, page.after.as_deref(), page.limit())?;
    let mode = Mode::of(&query::policy(&view, &record.name)?).name();
    let after = page.next(names.len(), names.last().map(String::as_str));
    let lost = query::loss(&view, &record.name)?.map_or(0, |loss| loss.names);
    Ok(Json(
        json!({"mode": mode, "recipients": names, "after": after, "lost": lost}),
    ))
}

pub(super) async fn lost(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let (view, page) = (portal.cluster.view(), &bearer.query);
    let names = query::lost_names(&view, &record.name, page.after.as_deref(), page.limit())?;
    let none = || json!({"id": null, "at": null, "count": 0});
    let mut lost = query::loss(&view, &record.name)?.map_or_else(none, loss_json);
    lost["after"] = page
        .next(names.len(), names.last().map(String::as_str))
        .into();
    lost["recipients"] = names.into();
    Ok(Json(lost))
}

pub(super) fn loss_json(loss: Loss) -> Value {
    json!({"id": loss.at.0, "at": loss.at.rfc3339(), "count": loss.names})
}

pub(super) async fn confirm(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(seen): JsonBody<Confirmation>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, SETTINGS, &name)?;
    let person = bearer.person(&portal, account)?;
    let confirmed = confirm_loss(&portal, &person, &record.name, Timestamp(seen.id)).await?;
    Ok(Json(json!({"confirmed": confirmed})))
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListChange {
    #[serde(default)]
    add: Vec<String>,
    #[serde(default)]
    remove: Vec<String>,
    /// Empty the list first.
    #[serde(default)]
    clear: bool,
    /// `any`, `listed` or `verify`.
    mode: Option<String>,
    /// The removed names are rejected at once, even if they are most of the list.
    #[serde(default)]
    confirm_removal: bool,
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(asked): JsonBody<ListChange>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, SETTINGS, &name)?;
    let domain = record.name;
    let names = |list: &[String]| {
        let parse = |text: &String| recipients::parse(text, &domain);
        let parsed = list.iter().map(parse).collect::<Result<Vec<_>, _>>();
        parsed.map_err(|why| Failure::from(Problem::Wrong(why.to_string())))
    };
    let change = Change {
        add: names(&asked.add)?,
        remove: names(&asked.remove)?,
        clear: asked.clear,
        is_confirmed: asked.confirm_removal,
    };
    let mode = asked.mode.map(|mode| {
        let wrong = || {
            Problem::Wrong(format!(
                "`mode` must be any, listed or verify, not {mode:?}"
            ))
        };
        Mode::named(&mode).ok_or_else(wrong)
    });
    let mode = mode.transpose()?;
    let person = bearer.person(&portal, account)?;
    let changed = portal.change_recipients(&person, &domain, change).await?;
    if let Some(mode) = mode {
        let change = mode.change();
        let command = Command::SetPolicy { domain, change };
        portal.change(&person, command).await?;
    }
    Ok(Json(
        json!({"added": changed.added, "removed": changed.removed, "lost": changed.lost}),
    ))
}
