//! The sender list: its entries, and the forms that block, allow and remove one.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_config::notation;
use holdfast_ledger::SenderEntry;
use holdfast_mail::typed::bare;
use holdfast_operations::Error;
use holdfast_operations::sender_list::{self, SenderAction, SenderRequest, SenderSearch};

use super::Console;
use super::page::{Answer, Frame, render, sentence};
use super::session::{Posted, SignedIn};
use crate::web::filters;

const ROWS_MAX: usize = 100;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct SenderQuery {
    /// A part of an entry's sender or domain.
    q: String,
}

#[derive(Template)]
#[template(path = "console/senders.html")]
struct SendersPage {
    frame: Frame,
    q: String,
    entries: Vec<SenderEntry>,
    has_more: bool,
    /// What the form has just done.
    done: Option<String>,
    warnings: Vec<String>,
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<SenderQuery>,
) -> Answer {
    render(&page(&console, &who, bare(asked.q.trim())).await?)
}

/// Answers with the list itself, so that the page can show the warnings. Repeating the form does no harm.
pub(super) async fn change(
    State(console): State<Arc<Console>>,
    Posted { who, fields }: Posted,
) -> Answer {
    who.may_act()?;
    let given = |name| Some(fields.get(name)).filter(|value| !value.is_empty());
    let lasts = given("for").map(notation::span).transpose();
    let request = SenderRequest {
        action: match fields.get("do") {
            "block" => SenderAction::Block,
            "allow" => SenderAction::Allow,
            "remove" => SenderAction::Remove,
            _ => return Err(Error::wrong("the form names no known action").into()),
        },
        senders: Vec::from_iter(given("entry").map(str::to_owned)),
        domain: given("domain").map(str::to_owned),
        lasts: lasts.map_err(|why| Error::wrong(why.or("the end is not a time such as 7d")))?,
        dry_run: false,
    };
    let change = sender_list::change(&console.cluster, &who.person(), request).await?;
    render(&SendersPage {
        done: Some(change.lines(false).join(" ")),
        warnings: change.warnings.iter().map(|it| sentence(it)).collect(),
        ..page(&console, &who, "").await?
    })
}

async fn page(console: &Console, who: &SignedIn, text: &str) -> Result<SendersPage, Error> {
    let search = SenderSearch {
        domain: None,
        text: text.to_owned(),
    };
    let now = console.cluster.ledger_now();
    let found = (console.cluster).read_long(move |view| search.page(view, None, ROWS_MAX + 1, now));
    let mut entries = found.await?;
    let has_more = entries.len() > ROWS_MAX;
    entries.truncate(ROWS_MAX);
    Ok(SendersPage {
        frame: Frame::new(who, "/senders"),
        q: text.to_owned(),
        entries,
        has_more,
        done: None,
        warnings: Vec::new(),
    })
}
