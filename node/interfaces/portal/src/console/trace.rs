//! Finds messages by their envelopes, and shows what happened to one of them.

use std::collections::HashMap;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::IntoResponse;
use holdfast_mail::readable::{bytes, grouped};
use holdfast_reports::{MailTraceReply, MailTraceRequest, Traced, plain, trace};

use super::Console;
use super::page::{Answer, Frame, Refusal, capital, moment, render};
use super::session::SignedIn;

const ROWS_MAX: usize = 200;

/// How far back a search goes: the value in the form, its name, and hours. 0: as far as the history goes.
const PERIODS: [(&str, &str, u64); 4] = [
    ("1d", "Last day", 24),
    ("1h", "Last hour", 1),
    ("7d", "Last 7 days", 7 * 24),
    ("all", "All that is kept", 0),
];

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Asked {
    id: String,
    from: String,
    to: String,
    period: String,
}

#[derive(Template)]
#[template(path = "console/trace.html")]
struct Page {
    frame: Frame,
    asked: Asked,
    periods: [(&'static str, &'static str, u64); 4],
    is_asked: bool,
    /// Why the search failed, or what may be missing.
    notes: Vec<String>,
    /// The events of one message, the oldest first.
    steps: Vec<Step>,
    /// The result of a search, the newest first.
    messages: Vec<Message>,
}

struct Step {
    at: String,
    /// Empty: the event belongs to the whole cluster.
    node: String,
    colour: &'static str,
    text: String,
}

struct Message {
    /// Empty: the node did not accept the mail.
    id: String,
    at: String,
    from: String,
    to: String,
    last: String,
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<Asked>,
) -> Answer {
    let request = asked.request();
    let mut page = Page {
        frame: Frame::of(&who, "/trace"),
        asked,
        periods: PERIODS,
        is_asked: request.is_some(),
        notes: Vec::new(),
        steps: Vec::new(),
        messages: Vec::new(),
    };
    let Some(request) = request else {
        return render(&page);
    };
    let is_one = !request.ids.is_empty();
    match trace::trace(console.cluster.clone(), &request).await {
        Ok(reply) => {
            page.fill(&reply, is_one);
            render(&page)
        }
        Err(error) => {
            let refusal = Refusal::from(error);
            page.notes = refusal.lines;
            page.is_asked = false;
            Ok((refusal.status, render(&page)?).into_response())
        }
    }
}

impl Asked {
    /// If the form has an id, its other fields are ignored. `None`: the form is empty.
    fn request(&self) -> Option<MailTraceRequest> {
        let [id, from, to] = [&self.id, &self.from, &self.to].map(|it| it.trim().to_owned());
        if !id.is_empty() {
            let ids = vec![id];
            return Some(MailTraceRequest {
                ids,
                ..MailTraceRequest::default()
            });
        }
        let period = PERIODS.into_iter().find(|(word, ..)| *word == self.period);
        let (_, _, hours) = period.unwrap_or(PERIODS[0]);
        (!from.is_empty() || !to.is_empty()).then(|| MailTraceRequest {
            from,
            to,
            since_ms: hours * 3_600_000,
            ..MailTraceRequest::default()
        })
    }
}

impl Page {
    fn fill(&mut self, reply: &MailTraceReply, is_one: bool) {
        self.notes = trace::gaps(reply, "choose a shorter time, or a whole address");
        let rows = if is_one {
            let newest = reply.story.len().saturating_sub(ROWS_MAX);
            self.steps = reply.story[newest..].iter().map(step).collect();
            reply.story.len()
        } else {
            let all = messages(&reply.story);
            let rows = all.len();
            self.messages = all.into_iter().rev().take(ROWS_MAX).collect();
            rows
        };
        if rows > ROWS_MAX {
            let rows = grouped(rows as u64);
            self.notes
                .push(format!("These are the newest {ROWS_MAX} of {rows} rows"));
        }
    }
}

fn words(event: &Traced) -> String {
    capital(&plain(&trace::words(event, &bytes(event.bytes))))
}

fn step(event: &Traced) -> Step {
    let kind = if event.fate.is_empty() {
        &event.kind
    } else {
        &event.fate
    };
    Step {
        at: moment(event.at_ms),
        node: event.node.clone(),
        colour: match kind.as_str() {
            "accepted" | "delivered" | "passed" | "back" | "completed" => "green",
            "deferred" | "away" | "kept" | "delayed" | "in_doubt" => "yellow",
            "refused" | "rejected" | "given_up" | "expired" | "bounced" | "dropped" => "red",
            _ => "grey",
        },
        text: words(event),
    }
}

/// A row for each message, and for each event without one. The oldest first.
fn messages(story: &[Traced]) -> Vec<Message> {
    let mut rows = Vec::<Message>::new();
    let mut row_of = HashMap::new();
    for event in story {
        let at = match event.id.as_str() {
            "" => rows.len(),
            id => *row_of.entry(id).or_insert(rows.len()),
        };
        if at == rows.len() {
            rows.push(Message {
                id: event.id.clone(),
                at: moment(event.at_ms),
                from: event.from.as_deref().map(sender).unwrap_or_default(),
                to: recipients(&event.to),
                last: String::new(),
            });
        }
        // The event before this one says how the message ended.
        if event.kind != "completed" {
            rows[at].last = words(event);
        }
    }
    rows
}

pub(super) fn sender(reverse_path: &str) -> String {
    match reverse_path {
        "" => "<>".to_owned(),
        address => plain(address),
    }
}

pub(super) fn recipients(all: &[String]) -> String {
    match all {
        [] => String::new(),
        [only] => plain(only),
        [first, rest @ ..] => format!("{} and {} more", plain(first), rest.len()),
    }
}
