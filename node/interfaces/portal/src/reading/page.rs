//! The page of one message.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_decoder::messages::{File, Show, Shown};
use holdfast_ledger::{Refusal, query};
use holdfast_message::{
    Header, Invitation, Level, Mailbox, ReplyTo, Sealed, Verdict, When, verdict,
};

use super::{Asked, Opened};
use crate::customer::mail::{Line, search_text};
use crate::inbox::sent::Sent;
use crate::page::{Frame, Problem, bytes, render, with_parameter};
use crate::search::rows::Row;
use crate::{Portal, search};

/// Each photo is a request of its own, which decodes the message again.
const PHOTOS_MAX: usize = 12;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Choice {
    /// Show the text of a message that also has HTML.
    text: bool,
    /// The search that has led here.
    q: String,
}

#[derive(Template)]
#[template(path = "reading/message.html")]
struct Page {
    frame: Frame,
    links: Links,
    /// What the list shows of the message.
    line: Line,
    /// What becomes of it: for an account, and for the person who has sent it.
    places: Vec<Line>,
    sent: Option<Sent>,
    content: Option<Content>,
    /// Why there is no content.
    remark: String,
    can_download: bool,
    can_turn_on: bool,
    wants_text: bool,
    is_attached: bool,
}

struct Links {
    /// With its name.
    back: (String, &'static str),
    own: String,
    as_text: String,
    html: String,
    original: String,
}

struct Content {
    header: Header,
    verdict: Verdict,
    /// `None`: an account reads the message.
    reply_to: Option<ReplyTo>,
    /// Each piece with its link. That is empty for plain text.
    text: Vec<(String, String)>,
    has_html: bool,
    has_remote_pictures: bool,
    attachments: Vec<Attached>,
    invitation: Option<Invitation>,
    sealed: Option<Sealed>,
}

struct Attached {
    file: File,
    size: String,
    download: String,
    /// Of an attached message.
    page: String,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    asked: Asked,
    Query(choice): Query<Choice>,
) -> Result<Response, Problem> {
    let (reader, now) = (&asked.reader, holdfast_cluster::now());
    let rows = reader.rows(&portal.cluster.view(), asked.id)?;
    let has_content = rows.iter().any(Row::has_content);
    let sent = match (&reader.visitor, rows.first()) {
        (Some(visitor), Some(row)) => {
            let view = portal.cluster.view();
            if !query::marks(&view, &visitor.domain, &visitor.inbox.name)?.is_read(row.seq()) {
                visitor.mark(&portal, vec![visitor.inbox.name.clone()], row.seq(), false);
            }
            Sent::of(&view, visitor, row, now)?
        }
        _ => None,
    };
    let policy = query::policy(&portal.cluster.view(), &reader.domain)?;
    let next_try = crate::customer::mail::next_try(&portal, &reader.domain, &policy, now);
    let mut places = Vec::new();
    for (row, summary) in search::rows::with_summaries(&portal, rows).await? {
        places.push(match reader.visitor {
            Some(_) => Line::personal(&row, &summary, now),
            None => Line::of(&row, &summary, &next_try, now),
        });
    }
    let line = places.first().ok_or(Problem::NotFound)?.clone();
    let (content, remark) = match reader.refusal {
        _ if !has_content && line.state == holdfast_ledger::State::Delivered => (
            None,
            "This message is on your mail server, and no copy is kept here any more.".to_owned(),
        ),
        _ if !has_content => (
            None,
            "The content of this message is no longer kept.".to_owned(),
        ),
        Some(refusal) => (None, format!("The message is not shown: {refusal}.")),
        None => {
            let opened = asked.open(&portal, "the message")?;
            match opened
                .decode(&portal, &asked.room, Show { with_html: false })
                .await?
            {
                Ok(shown) => (
                    Some(Content::of(
                        &portal,
                        &asked,
                        &opened,
                        shown.answer,
                        sent.is_some(),
                    )),
                    String::new(),
                ),
                Err(why) => (None, format!("The message can only be downloaded: {why}.")),
            }
        }
    };
    let is_attached = !asked.inside.is_empty();
    render(&Page {
        links: Links::of(
            &asked,
            &search_text(&choice.q),
            sent.as_ref().is_some_and(|it| !it.is_received),
        ),
        line,
        places: if reader.visitor.is_some() || is_attached {
            Vec::new()
        } else {
            places
        },
        sent: sent.filter(|_| !is_attached),
        content,
        remark,
        can_download: has_content && reader.refusal.is_none(),
        can_turn_on: has_content && reader.refusal == Some(Refusal::ReadingOff),
        wants_text: choice.text,
        is_attached,
        frame: asked.frame,
    })
}

impl Links {
    fn of(asked: &Asked, search: &str, is_sent: bool) -> Self {
        let (inside, list) = (&asked.inside[..], |path: &str| {
            asked.frame.link(with_parameter(path, "q", search))
        });
        let own = with_parameter(&asked.link("", inside), "q", search);
        let (back, original) = match inside.split_last() {
            Some((last, outside)) => (
                (asked.link("", outside), "The message that has this one"),
                asked.link(&format!("/attachments/{last}"), outside),
            ),
            None if is_sent => (
                (list("/inbox/sent"), "Sent"),
                asked.link("/message.eml", &[]),
            ),
            None => (
                (
                    list(&asked.list),
                    if asked.frame.is_inbox {
                        "Inbox"
                    } else {
                        "Mail"
                    },
                ),
                asked.link("/message.eml", &[]),
            ),
        };
        Self {
            back,
            as_text: with_parameter(&own, "text", "true"),
            own,
            html: asked.link("/html", inside),
            original,
        }
    }
}

impl Content {
    fn of(portal: &Portal, asked: &Asked, opened: &Opened, shown: Shown, is_sent: bool) -> Self {
        let (visitor, inside) = (asked.reader.visitor.as_ref(), &asked.inside[..]);
        let (mut text, mut at) = (Vec::new(), 0);
        for link in shown.links {
            let piece = |range: std::ops::Range<usize>| {
                shown.text.get(range).unwrap_or_default().to_owned()
            };
            let form = visitor
                .zip(link.url.strip_prefix("mailto:"))
                .map(|(it, to)| it.form_for(to));
            text.extend([
                (piece(at..link.range.start), String::new()),
                (piece(link.range.clone()), form.unwrap_or(link.url)),
            ]);
            at = link.range.end;
        }
        text.push((
            shown.text.get(at..).unwrap_or_default().to_owned(),
            String::new(),
        ));
        let attached = |(number, file): (usize, File)| Attached {
            size: bytes(file.octets as u64),
            download: asked.link(&format!("/attachments/{number}"), inside),
            page: asked.link("", &[inside, &[number]].concat()),
            file,
        };
        let unchecked = || Verdict {
            level: Level::Unknown,
            text: "This message was attached to another one, so nothing proves its sender."
                .to_owned(),
        };
        Self {
            verdict: if inside.is_empty() {
                verdict(&opened.envelope, &shown.header)
            } else {
                unchecked()
            },
            reply_to: visitor
                .filter(|_| inside.is_empty())
                .map(|it| it.reply_to(&portal.cluster.view(), &shown.header, is_sent)),
            header: shown.header,
            text,
            has_html: shown.has_html,
            has_remote_pictures: shown.has_remote_pictures,
            attachments: (1..).zip(shown.attachments).map(attached).collect(),
            invitation: shown.invitation,
            sealed: shown.sealed,
        }
    }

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
        let replies = self.reply_to.as_ref().map_or(reply_to, |it| &it.to);
        let is_elsewhere = !reply_to.is_empty()
            && replies
                .iter()
                .any(|it| from.iter().all(|from| from.address != it.address));
        let fields = [
            ("To", line(to)),
            ("Cc", line(cc)),
            (
                "Replies go to",
                if is_elsewhere {
                    line(replies)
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

    fn photos(&self) -> Vec<&Attached> {
        self.attachments
            .iter()
            .filter(|it| it.file.is_picture)
            .take(PHOTOS_MAX)
            .collect()
    }

    fn why_sealed(&self) -> Option<&'static str> {
        Some(match self.sealed? {
            Sealed::Encrypted => {
                "This message is encrypted. Only your own mail program has the key, so download it and open it there."
            }
            Sealed::Signed => {
                "The text of this message is packed into its signature (S/MIME). Download it, and open it in a mail program."
            }
            Sealed::Outlook => {
                "Outlook has packed the text of this message into winmail.dat. Only its files can be had here."
            }
        })
    }
}

/// `2027-01-14 10:00 to 2027-01-14 11:00 (Europe/Berlin)`
fn when(invitation: &Invitation) -> String {
    let text = |it: &When| match it {
        When::Utc(at) => at.minute(),
        When::Written(text) => text.clone(),
    };
    let [begins, ends] =
        [&invitation.begins, &invitation.ends].map(|it| it.as_ref().map(text).unwrap_or_default());
    let zone = ends.find(" (").map_or("", |at| &ends[at..]);
    let times = [begins.strip_suffix(zone).unwrap_or(&begins), &ends]
        .into_iter()
        .filter(|it| !it.is_empty());
    Vec::from_iter(times).join(" to ")
        + if invitation.is_repeated {
            ", and it repeats"
        } else {
            ""
        }
}
