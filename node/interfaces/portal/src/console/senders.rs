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
use super::page::{Answer, Frame, Refusal, render, sentence};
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
    rows: Vec<SenderRow>,
    has_more: bool,
    form: SenderForm,
    /// What the form has just done.
    done: Option<String>,
    warnings: Vec<String>,
    /// Why the form has failed.
    error: Option<String>,
}

struct SenderRow {
    entry: SenderEntry,
    is_overridden: bool,
}

/// The fields of a form, as they were typed.
struct SenderForm {
    action: String,
    entry: String,
    domain: String,
    lasts: String,
}

impl Default for SenderForm {
    fn default() -> Self {
        Self {
            action: "block".to_owned(),
            entry: String::new(),
            domain: String::new(),
            lasts: "7d".to_owned(),
        }
    }
}

impl SenderForm {
    fn request(&self) -> Result<SenderRequest, Error> {
        let given = |value: &String| (!value.is_empty()).then(|| value.clone());
        let lasts = given(&self.lasts).as_deref().map(notation::span);
        let wrong_time = |_| Error::wrong("the end is not a time such as 7d");
        Ok(SenderRequest {
            action: match self.action.as_str() {
                "block" => SenderAction::Block,
                "allow" => SenderAction::Allow,
                "remove" => SenderAction::Remove,
                _ => return Err(Error::wrong("the form names no known action")),
            },
            senders: Vec::from_iter(given(&self.entry)),
            domain: given(&self.domain),
            lasts: lasts.transpose().map_err(wrong_time)?,
            dry_run: false,
        })
    }
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<SenderQuery>,
) -> Answer {
    render(&page(&console, &who, bare(asked.q.trim())).await?)
}

/// Answers with the list itself, so that the page can show warnings, or an error beside what was typed. Repeating the
/// form does no harm.
pub(super) async fn change(
    State(console): State<Arc<Console>>,
    Posted { who, fields }: Posted,
) -> Answer {
    who.may_act()?;
    let form = SenderForm {
        action: fields.get("do").to_owned(),
        entry: fields.get("entry").to_owned(),
        domain: fields.get("domain").to_owned(),
        lasts: fields.get("for").to_owned(),
    };
    let changed = sender_list::change(&console.cluster, &who.person(), form.request()?).await;
    let mut page = page(&console, &who, "").await?;
    match changed {
        Ok(change) => {
            page.done = Some(change.lines(false).join(" "));
            page.warnings = change.warnings.iter().map(|it| sentence(it)).collect();
            render(&page)
        }
        Err(error) => {
            let Refusal { status, lines } = error.into();
            page.error = Some(lines.join(" "));
            if form.action != "remove" {
                page.form = form;
            }
            Ok((status, render(&page)?).into_response())
        }
    }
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
        form: SenderForm::default(),
        done: None,
        warnings: Vec::new(),
        error: None,
    })
}
