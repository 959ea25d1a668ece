//! Links to inboxes, for a program that sends them by text message or chat. The token's account must have the right to
//! read mail, and the domain's inboxes must be on.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_ledger::{Command, query};
use holdfast_mail::Domain;
use holdfast_operations::inbox_links::{LinkLifetime, handout};
use holdfast_operations::{Person, people};
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::{Bearer, JsonBody, LINKS, NoBody, Time};
use crate::Portal;
use crate::page::Problem;

const MAILBOXES_MAX: usize = 1_000;
const HOURS_MAX: u64 = 720;

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"mailboxes": ["anna", "ben"]}))]
pub(super) struct NewLinks {
    /// Local parts, or addresses in the domain.
    #[schemars(length(min = 1, max = 1_000))]
    mailboxes: Vec<String>,
    /// The links end after exactly this time. Without it they last 3 days, and while the server is down or paused.
    #[schemars(range(min = 1, max = 720))]
    hours: Option<u64>,
}

/// No other answer has these codes.
#[derive(Serialize, JsonSchema)]
pub(super) struct Links {
    links: Vec<Link>,
    /// The earliest end.
    valid_until: Time,
    /// They last while the server is down or paused, up to 30 days.
    prolonged: bool,
}

#[derive(Serialize, JsonSchema)]
struct Link {
    address: String,
    link: String,
    code: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Revoked {
    mailbox: String,
}

pub(super) async fn make(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<NewLinks>,
) -> Result<Json<Links>, Failure> {
    let (person, domain) = authorize(&portal, &bearer, &name)?;
    if new.hours.is_some_and(|it| !(1..=HOURS_MAX).contains(&it)) {
        return Err(Problem::Wrong(format!("`hours` must be between 1 and {HOURS_MAX}")).into());
    }
    let names = people::typed_mailboxes(&domain, &new.mailboxes.join("\n"), MAILBOXES_MAX);
    let names = names.map_err(Problem::from)?;
    let lifetime = LinkLifetime::from_hours(&portal.cluster, new.hours.unwrap_or(0)).await;
    let lifetime = lifetime.map_err(Problem::from)?;
    let url = portal.url();
    let made = handout::make(
        &portal.cluster,
        &url,
        &person,
        &domain,
        &names,
        lifetime,
        handout::UnlistedUsers::Refuse,
    );
    let made = made.await.map_err(Problem::from)?;
    Ok(Json(Links {
        links: made
            .into_iter()
            .map(|link| Link {
                address: link.address,
                link: link.url,
                code: link.code,
            })
            .collect(),
        valid_until: lifetime.until.into(),
        prolonged: lifetime.is_prolonged,
    }))
}

pub(super) async fn revoke(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, mailbox)): Path<(String, String)>,
    _: NoBody,
) -> Result<Json<Revoked>, Failure> {
    let (person, domain) = authorize(&portal, &bearer, &name)?;
    let mailbox = people::mailbox(&domain, &mailbox).map_err(Problem::from)?;
    let revoke = Command::RevokeInboxKeys {
        domain: domain.clone(),
        name: mailbox.clone(),
        hashes: Vec::new(),
    };
    let revoked = handout::change(&portal.cluster, &person, &domain, revoke);
    revoked.await.map_err(Problem::from)?;
    Ok(Json(Revoked { mailbox }))
}

fn authorize(portal: &Portal, bearer: &Bearer, name: &str) -> Result<(Person, Domain), Failure> {
    let (account, record) = bearer.domain(portal, LINKS, name)?;
    if let Some(refusal) = query::reading_refusal(&portal.cluster.view(), &record.name, &account)? {
        return Err(Failure::new(
            StatusCode::CONFLICT,
            format!("Nothing was changed: {refusal}."),
        ));
    }
    Ok((bearer.person(account), record.name))
}
