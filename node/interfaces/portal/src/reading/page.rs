//! The page of one message.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_decoder::messages::{File, MessageView, Show};
use holdfast_ledger::{Refusal, query};
use holdfast_message::{Header, Level, Mailbox, ReplyTo, Sealed, Verdict, verdict};
use holdfast_operations::mail_search::MailRow;
use tokio::time::Instant;

use super::arrival::Arrival;
use super::invitation::Event;
use super::{HEADERS_TIME_MAX, MessageRequest, ReadableMessage};
use crate::Portal;
use crate::customer::mail::{self, Delivery, Line, ListPlace};
use crate::inbox::sent::{FROM_SENT, Sent};
use crate::page::{Frame, Problem, render, with_parameter};
use crate::web::filters;

/// The limit for previews of attached pictures. Each is a separate request, which decodes the message again.
const PHOTOS_MAX: usize = 12;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Choice {
    /// Show the text of a message that also has HTML.
    text: bool,
}

#[derive(Template)]
#[template(path = "reading/message.html")]
struct Page {
    frame: Frame,
    links: Links,
    /// What the list shows of the message.
    row: MailRow,
    /// The delivery status for an account: the recipients in its domain.
    deliveries: Vec<Delivery>,
    /// For an account: all recipients of a message that its company has sent.
    outgoing: Option<mail::sent::Message>,
    sent: Option<Sent>,
    /// For an inbox: the message, or else the sender's copy if that is in trouble.
    arrivals: Vec<Arrival>,
    content: Option<Content>,
    /// Why there is no content.
    remark: String,
    can_download: bool,
    can_turn_on: bool,
    wants_text: bool,
    is_attached: bool,
}

struct Links {
    /// The path and text of the link back.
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
    /// The text in pieces, each with the URL to which it links. An empty URL means no link.
    text: Vec<(String, String)>,
    has_html: bool,
    has_remote_pictures: bool,
    attachments: Vec<Attached>,
    invitation: Option<Event>,
    sealed: Option<Sealed>,
}

struct Attached {
    file: File,
    bytes: u64,
    download: String,
    /// The URL that shows the attachment, if it is a message.
    page: String,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    asked: MessageRequest,
    Query(choice): Query<Choice>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    let reader = &asked.reader;
    let now = holdfast_cluster::now();
    let rows = reader.rows(&portal.cluster.view(), asked.id)?;
    let has_content = rows.iter().any(MailRow::has_content);
    let sent = match (&reader.visitor, rows.first()) {
        (Some(visitor), Some(row)) => {
            let view = portal.cluster.view();
            if !query::marks(&view, &visitor.domain, &visitor.inbox.name)?.is_read(row.seq) {
                visitor.mark(&portal, vec![visitor.inbox.name.clone()], row.seq, false);
            }
            Sent::read(&view, &portal.copies, visitor, row, now)?
        }
        _ => None,
    };
    let is_only_sent = sent.as_ref().is_some_and(|it| !it.is_received);
    let mut arrivals = match (&reader.visitor, rows.first()) {
        (Some(visitor), Some(row)) if asked.inside.is_empty() => {
            Arrival::read(&portal.cluster.view(), &portal.copies, visitor, row, now)?
        }
        _ => Vec::new(),
    };
    arrivals
        .retain(|it| (sent.as_ref()).is_none_or(|sent| sent.is_received || sent.shows_copy(it)));
    let (mut deliveries, mut outgoing) = (Vec::new(), None);
    if let (Some(account), [(domain, rights)], Some(first)) =
        (&reader.account, &reader.rights[..], rows.first())
        && asked.inside.is_empty()
    {
        let view = portal.cluster.view();
        for row in &rows {
            deliveries.extend(Delivery::read(&view, &portal.copies, row, now)?);
        }
        let viewer = mail::sent::Viewer::new(rights, &portal.copies, domain, account);
        outgoing = viewer.at(&view, first.seq, now)?;
    }
    let mut row = rows.into_iter().next().ok_or(Problem::NotFound)?;
    row.read_summary(&portal.cluster, Instant::now() + HEADERS_TIME_MAX)
        .await?;
    let (content, remark) = match reader.refusal {
        _ if !has_content && row.state == holdfast_ledger::State::Delivered => (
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
                .decode(&portal, &asked.memory, Show { with_html: false })
                .await?
            {
                Ok(shown) => (
                    Some(Content::new(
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
        links: Links::new(&asked, &place, is_only_sent || place.show == FROM_SENT),
        arrivals,
        row,
        deliveries,
        outgoing,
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

impl Page {
    fn subject(&self) -> String {
        match &self.content {
            Some(content) if content.header.subject.is_empty() => "(no subject)".to_owned(),
            Some(content) => content.header.subject.clone(),
            None => self.row.subject(),
        }
    }
}

impl Links {
    fn new(asked: &MessageRequest, place: &ListPlace, is_sent: bool) -> Self {
        let inside = &asked.inside[..];
        let list = |path: &str| asked.frame.link(place.link(path));
        let own = place.link(&asked.link("", inside));
        let back = match inside.split_last() {
            Some((_, outside)) => (asked.link("", outside), "The enclosing message"),
            None if is_sent && asked.frame.is_inbox => (list("/inbox/sent"), "Sent"),
            None if asked.frame.is_inbox => (list(&asked.list), "Inbox"),
            None => (list(&asked.list), "Mail"),
        };
        let original = match inside.split_last() {
            Some((last, outside)) => asked.link(&format!("/attachments/{last}"), outside),
            None => asked.link("/message.eml", &[]),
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
    fn new(
        portal: &Portal,
        asked: &MessageRequest,
        opened: &ReadableMessage,
        shown: MessageView,
        is_sent: bool,
    ) -> Self {
        let visitor = asked.reader.visitor.as_ref();
        let inside = &asked.inside[..];
        let mut text = Vec::new();
        let mut at = 0;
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
            bytes: file.bytes as u64,
            download: asked.link(&format!("/attachments/{number}"), inside),
            page: asked.link("", &[inside, &[number]].concat()),
            file,
        };
        let unchecked = || Verdict {
            level: Level::Unknown,
            text: "This message was attached to another one, so its sender cannot be verified."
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
            invitation: shown.invitation.map(Event::new),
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

    /// The header lines below the sender: name, addresses, and whether a long line may be collapsed.
    fn addressed(&self) -> Vec<(&'static str, String, bool)> {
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
        let mut fields = vec![("To", line(to), true), ("Cc", line(cc), true)];
        if is_elsewhere {
            fields.push(("Replies go to", line(replies), false));
        }
        fields.retain(|(_, line, _)| !line.is_empty());
        fields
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
                "Outlook has packed the text of this message into winmail.dat. Only its attachments are available here."
            }
        })
    }
}
