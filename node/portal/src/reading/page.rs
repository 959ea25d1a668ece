//! The page of one message.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_ledger::{Refusal, query};
use holdfast_message::{Header, Level, Mailbox, Verdict, verdict};
use holdfast_worker::Done;
use holdfast_worker::messages::Show;

use super::{Asked, Opened, Room};
use crate::Portal;
use crate::find::{self, Row};
use crate::mail::Line;
use crate::page::{Frame, Problem, bytes, render};

#[derive(serde::Deserialize)]
pub(super) struct Choice {
    /// Show the text of a message that also has HTML.
    #[serde(default)]
    text: bool,
}

#[derive(Template)]
#[template(path = "message.html")]
struct Page {
    frame: Frame,
    /// The addresses of the list and of this page.
    list: String,
    own: String,
    /// What the list shows of the message.
    line: Line,
    /// What becomes of it, for an account.
    places: Vec<Line>,
    content: Option<Content>,
    /// Why there is no content.
    remark: String,
    can_download: bool,
    can_turn_on: bool,
    wants_text: bool,
}

struct Content {
    header: Header,
    verdict: Verdict,
    text: String,
    has_html: bool,
    has_remote_pictures: bool,
    /// Name and size.
    attachments: Vec<(String, String)>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    asked: Asked,
    Query(choice): Query<Choice>,
) -> Result<Response, Problem> {
    let Asked {
        reader,
        id,
        frame,
        list,
        room,
        ..
    } = asked;
    let rows = reader.rows(&portal.cluster.view(), id)?;
    let has_content = rows.iter().any(Row::has_content);
    let policy = query::policy(&portal.cluster.view(), &reader.domain)?;
    let now = holdfast_cluster::now();
    let next_try = crate::mail::next_try(&portal, &reader.domain, &policy, now);
    let mut places = Vec::new();
    for (row, summary) in find::with_summaries(&portal, rows).await? {
        places.push(match reader.inbox {
            Some(_) => Line::personal(&row, &summary, now),
            None => Line::of(&row, &summary, &next_try, now),
        });
    }
    let mut page = Page {
        frame,
        own: if reader.inbox.is_some() {
            format!("/inbox/mail/{id}")
        } else {
            format!("{list}/{id}")
        },
        list,
        line: places.first().ok_or(Problem::NotFound)?.clone(),
        places: if reader.inbox.is_some() {
            Vec::new()
        } else {
            places
        },
        content: None,
        remark: String::new(),
        can_download: has_content && reader.refusal.is_none(),
        can_turn_on: has_content && reader.refusal == Some(Refusal::ReadingOff),
        wants_text: choice.text,
    };
    match reader.refusal {
        _ if !has_content && page.line.state == holdfast_ledger::State::Delivered => {
            "This message has left the queue. It is on your mail server, and no copy is kept here."
                .clone_into(&mut page.remark);
        }
        _ if !has_content => {
            "The content of this message is no longer kept.".clone_into(&mut page.remark)
        }
        Some(refusal) => page.remark = format!("The message is not shown: {refusal}."),
        None => match content(&portal, &room, &reader.open(&portal, id, "the message")?).await? {
            Ok(content) => page.content = Some(content),
            Err(why) => page.remark = format!("The message can only be downloaded: {why}."),
        },
    }
    render(&page)
}

async fn content(
    portal: &Portal,
    room: &Room,
    opened: &Opened,
) -> Result<Result<Content, super::Unreadable>, Problem> {
    let shown = opened
        .decode(portal, room, Show { with_html: false })
        .await?;
    Ok(shown.map(|Done { answer: shown, .. }| Content {
        verdict: verdict(&opened.envelope, &shown.header),
        header: shown.header,
        text: shown.text,
        has_html: shown.has_html,
        has_remote_pictures: shown.has_remote_pictures,
        attachments: shown
            .attachments
            .into_iter()
            .map(|it| (it.name, bytes(it.octets as u64)))
            .collect(),
    }))
}

impl Content {
    fn colour(&self) -> &'static str {
        match self.verdict.level {
            Level::Good => "good",
            Level::Unknown => "unknown",
            Level::Warning => "bad",
        }
    }

    /// The fields of the header below the sender, each with its name.
    fn addressed(&self) -> Vec<(&'static str, String)> {
        let Header {
            from,
            to,
            cc,
            reply_to,
            ..
        } = &self.header;
        let line = |all: &[Mailbox]| Vec::from_iter(all.iter().map(Mailbox::to_string)).join(", ");
        let is_elsewhere = reply_to
            .iter()
            .any(|it| from.iter().all(|from| from.address != it.address));
        let fields = [
            ("To", line(to)),
            ("Cc", line(cc)),
            (
                "Replies go to",
                if is_elsewhere {
                    line(reply_to)
                } else {
                    String::new()
                },
            ),
        ];
        fields
            .into_iter()
            .filter(|(_, line)| !line.is_empty())
            .collect()
    }

    fn has_several_recipients(&self) -> bool {
        self.header.to.len() + self.header.cc.len() > 1
    }
}
