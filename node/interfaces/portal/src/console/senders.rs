//! The sender list: its entries, and the forms that block, allow and remove one.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::IntoResponse;
use holdfast_config::notation;
use holdfast_ledger::SenderEntry;
use holdfast_mail::typed::bare;
use holdfast_operations::Error;
use holdfast_operations::domains::sender_list::{self, SenderAction, SenderRequest, SenderSearch};

use super::Console;
use super::page::{Answer, Frame, render, sentence};
use super::session::{Posted, SignedIn};
use crate::web::{Done, Fields, filters};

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
    rows: Vec<SenderRow>,
    has_more: bool,
}

struct SenderRow {
    entry: SenderEntry,
    is_overridden: bool,
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<SenderQuery>,
) -> Answer {
    render(&page(&console, &who, bare(asked.q.trim())).await?)
}

pub(super) async fn change(
    State(console): State<Arc<Console>>,
    Posted { who, fields }: Posted,
) -> Answer {
    who.may_act()?;
    let change = sender_list::change(&console.cluster, &who.person(), request(&fields)?).await?;
    let mut lines = change.lines(false);
    lines.extend(change.warnings.iter().map(|it| sentence(it)));
    let (done, text) = (Done::at("/senders"), lines.join(" "));
    let done = if change.warnings.is_empty() {
        done.saying(text)
    } else {
        done.warning(text)
    };
    Ok(done.into_response())
}

fn request(fields: &Fields) -> Result<SenderRequest, Error> {
    let given = |name: &str| Some(fields.get(name).to_owned()).filter(|it| !it.is_empty());
    let lasts = given("for").as_deref().map(notation::span);
    let wrong_time = |_| Error::wrong("the end is not a time such as 7d");
    Ok(SenderRequest {
        action: match (fields.get("do"), fields.get("rule")) {
            ("add", "block") => SenderAction::Block,
            ("add", "allow") => SenderAction::Allow,
            ("remove", _) => SenderAction::Remove,
            _ => return Err(Error::wrong("the form names no known action")),
        },
        senders: Vec::from_iter(given("entry")),
        domain: given("domain"),
        lasts: lasts.transpose().map_err(wrong_time)?,
        dry_run: false,
    })
}

async fn page(console: &Console, who: &SignedIn, text: &str) -> Result<SendersPage, Error> {
    let search = SenderSearch {
        domain: None,
        text: text.to_owned(),
    };
    let now = console.cluster.ledger_now();
    let found = console.cluster.read_long(move |view| {
        let mut rows = Vec::new();
        for entry in search.page(view, None, ROWS_MAX + 1, now)? {
            rows.push(SenderRow {
                is_overridden: sender_list::is_overridden(view, &entry, now)?,
                entry,
            });
        }
        Ok(rows)
    });
    let mut rows = found.await?;
    let has_more = rows.len() > ROWS_MAX;
    rows.truncate(ROWS_MAX);
    Ok(SendersPage {
        frame: Frame::new(who, "/senders"),
        q: text.to_owned(),
        rows,
        has_more,
    })
}
