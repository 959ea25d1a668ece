//! One person's inbox: the mail of a mailbox and its aliases, while the company's server is down.
//!
//! `visitor.rs` has the way in, and `write.rs` replies and new messages. An account hands out the keys in `inboxes/`.

pub(crate) mod code;
mod visitor;
mod write;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use holdfast_ledger::{Seq, State as MailState, query};

use crate::costs::{self, PUBLIC, PUBLIC_FORM, READING, REMEDY};
use crate::mail::{Line, PAGE, search_text};
use crate::newest::Search;
use crate::page::{Frame, Problem, render};
use crate::web::Routes;
use crate::web::cost::Payer;
use crate::words::Words;
use crate::{Portal, reading};
pub(crate) use visitor::Visitor;

/// The mail that a person sees. What an account has put on hold or deleted may be harmful.
pub(crate) const STATES: [MailState; 5] = [
    MailState::Queued,
    MailState::Refused,
    MailState::Delivered,
    MailState::Bounced,
    MailState::Dropped,
];

pub(crate) fn routes() -> Routes<Arc<Portal>> {
    let page = costs::PAGE.by(Payer::Link);
    Routes::new()
        .route("/inbox", get(list), page)
        .route("/inbox/enter", get(visitor::ask), PUBLIC)
        .route("/inbox/enter", post(visitor::enter), PUBLIC_FORM)
        .route("/inbox/leave", get(visitor::ask_to_leave), page)
        .route("/inbox/leave", post(visitor::leave), REMEDY.by(Payer::Link))
        .route("/inbox/write", get(write::form), READING.by(Payer::Link))
        .route("/inbox/write", post(write::send), write::COST)
        .nest("/inbox/mail/{id}", reading::routes(Payer::Link))
}

#[derive(serde::Deserialize)]
struct Address {
    #[serde(default)]
    q: String,
    before: Option<u64>,
    #[serde(default)]
    sent: bool,
}

#[derive(Template)]
#[template(path = "inbox.html")]
struct Page {
    frame: Frame,
    search: String,
    lines: Vec<Line>,
    /// The position of the next page.
    next: Option<u64>,
    is_sent: bool,
    is_server_down: bool,
}

async fn list(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    Query(address): Query<Address>,
) -> Result<Response, Problem> {
    let text = search_text(&address.q);
    let search = Search {
        domain: &visitor.domain,
        states: &STATES,
        only_missed: false,
        words: Words::of(&text),
        inbox: Some(&visitor.inbox),
    };
    let found = search.page(&portal, address.before.map(Seq), PAGE).await?;
    let now = holdfast_cluster::now();
    let line = |(row, summary): &_| {
        let line = Line::personal(row, summary, now);
        if row.is_written_by(&visitor.address) {
            line.sent(summary)
        } else {
            line
        }
    };
    let reach = query::reach(&portal.cluster.view(), &visitor.domain)?;
    render(&Page {
        frame: visitor.frame(),
        search: text,
        lines: found.mail.iter().map(line).collect(),
        next: found.next.map(|seq| seq.0),
        is_sent: address.sent,
        is_server_down: reach.is_some_and(|it| it.down.is_some()),
    })
}
