//! A domain's list of recipients. Names that a mass removal has taken from it are *lost*: they still get mail until a
//! person confirms the removal.

use std::fmt;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_ledger::{Command, RECIPIENTS_MAX, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::domains::recipients::{self, Change, ENTRIES_MAX, Mode};
use schemars::JsonSchema;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserializer, Serialize};

use super::failure::Failure;
use super::{Bearer, Confirmation, JsonBody, Page, READ, SETTINGS, Time};
use crate::Portal;
use crate::page::Problem;

#[derive(Serialize, JsonSchema)]
pub(super) struct RecipientList {
    /// `any`, `listed` or `verify`.
    mode: &'static str,
    recipients: Vec<String>,
    after: Option<String>,
    /// The number of lost names that are still accepted.
    lost: u64,
}

/// The list has lost `count` names at once. Without a loss, `id` and `at` are `null`.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Loss {
    id: Option<u64>,
    at: Option<Time>,
    count: u64,
}

impl From<query::Loss> for Loss {
    fn from(loss: query::Loss) -> Self {
        Self {
            id: Some(loss.at.0),
            at: Some(loss.at.into()),
            count: loss.names,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct LostRecipients {
    #[serde(flatten)]
    loss: Loss,
    recipients: Vec<String>,
    after: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Confirmed {
    confirmed: u64,
}

/// The numbers of names that were really added and removed. `lost` ones stay accepted until that is confirmed.
#[derive(Serialize, JsonSchema)]
pub(super) struct ListChanged {
    pub(super) added: u64,
    pub(super) removed: u64,
    pub(super) lost: u64,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
    Path(name): Path<String>,
) -> Result<Json<RecipientList>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let view = portal.cluster.view();
    let page = &bearer.query;
    let names = query::recipients(&view, &record.name, page.after.as_deref(), page.limit())?;
    let mode = Mode::from_policy(&query::policy(&view, &record.name)?).name();
    let after = page.next(names.len(), names.last().map(String::as_str));
    let lost = query::loss(&view, &record.name)?.map_or(0, |loss| loss.names);
    Ok(Json(RecipientList {
        mode,
        recipients: names,
        after,
        lost,
    }))
}

pub(super) async fn lost(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Page>,
    Path(name): Path<String>,
) -> Result<Json<LostRecipients>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let view = portal.cluster.view();
    let page = &bearer.query;
    let names = query::lost_names(&view, &record.name, page.after.as_deref(), page.limit())?;
    Ok(Json(LostRecipients {
        loss: query::loss(&view, &record.name)?
            .map(Loss::from)
            .unwrap_or_default(),
        after: page.next(names.len(), names.last().map(String::as_str)),
        recipients: names,
    }))
}

pub(super) async fn confirm(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(seen): JsonBody<Confirmation>,
) -> Result<Json<Confirmed>, Failure> {
    let (person, domain) = bearer.actor(&portal, SETTINGS, &name)?;
    let confirmed = recipients::confirm_loss(&portal.cluster, &person, &domain, Timestamp(seen.id));
    let confirmed = confirmed.await.map_err(Problem::from)?;
    Ok(Json(Confirmed { confirmed }))
}

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListChange {
    #[serde(default, deserialize_with = "names")]
    add: Vec<String>,
    #[serde(default, deserialize_with = "names")]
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

/// Reads at most [`ENTRIES_MAX`] names, because a short name takes many times its length in memory.
fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    struct Names;
    impl<'de> Visitor<'de> for Names {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of names")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<String>, A::Error> {
            let mut names = Vec::new();
            while let Some(name) = list.next_element()? {
                if names.len() == ENTRIES_MAX {
                    return Err(de::Error::custom(format!(
                        "a list of recipients is full with {RECIPIENTS_MAX} names"
                    )));
                }
                names.push(name);
            }
            Ok(names)
        }
    }
    from.deserialize_seq(Names)
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(asked): JsonBody<ListChange>,
) -> Result<Json<ListChanged>, Failure> {
    let (account, record) = bearer.domain(&portal, SETTINGS, &name)?;
    make(&portal, &bearer.person(account), record.name, asked).await
}

pub(super) async fn make(
    portal: &Portal,
    person: &Person,
    domain: Domain,
    asked: ListChange,
) -> Result<Json<ListChanged>, Failure> {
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
    let changed = recipients::change(&portal.cluster, person, &domain, change)
        .await
        .map_err(Problem::from)?;
    if let Some(mode) = mode {
        let change = mode.change();
        let command = Command::SetPolicy { domain, change };
        portal.change(person, command).await?;
    }
    Ok(Json(ListChanged {
        added: changed.added,
        removed: changed.removed,
        lost: changed.lost,
    }))
}
