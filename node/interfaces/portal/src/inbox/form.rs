//! The form for a reply, a forward or a new message.
//!
//! The form carries the whole draft, so any node can send it. Its URL has the draft's nonce. So reload and Back lead
//! to the same draft, and the form can say that it was sent.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, RawQuery, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_decoder::messages::{Fill, Filled};
use holdfast_mail::{Address, MessageId, Timestamp};
use holdfast_message::{Answer, Mailbox};
use holdfast_operations::signing::{Check, Verdict};

use super::draft::DraftKey;
use super::sent::Sent;
use super::{Visitor, code, mailto};
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, bytes, render, with_parameter};
use crate::reading::Reader;
use crate::web::{Reservation, filters};

const PATH: &str = "/inbox/write";

/// The limit for the sender's name and for the subject.
pub(super) const LINE_CHARACTERS_MAX: usize = 500;

/// Files that a forward offers. Each takes two fields of the form.
const OFFERED_MAX: usize = 200;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct About {
    /// The draft's nonce. `None`: a new draft begins.
    draft: Option<String>,
    reply: Option<String>,
    all: Option<String>,
    forward: Option<String>,
    /// What follows `mailto:` in a link.
    mailto: String,
}

#[derive(Template)]
#[template(path = "inbox/write.html")]
struct Page {
    frame: Frame,
    action: String,
    address_book: String,
    form: Form,
    senders: Vec<String>,
    /// The nonce under which the browser has the draft. If that was sent, the form has a new one.
    draft: String,
    notes: FormNotes,
    /// The check of SPF and DMARC, if the message will fail it.
    verdict: Option<Check>,
}

/// What the page says above the fields.
#[derive(Default)]
pub(super) struct FormNotes {
    /// Why Send has failed. Empty: it was not pressed.
    pub(super) problem: String,
    /// The message may be sent in spite of the problem.
    pub(super) is_unconfirmed: bool,
    /// When the draft was sent. The form then sends a new message.
    pub(super) sent_at: Option<Timestamp>,
    /// The inbox does not show the answered or forwarded message any more.
    pub(super) lacks_original: bool,
}

#[derive(Default)]
pub(super) struct Form {
    /// The draft's random id.
    pub(super) nonce: String,
    /// The URL of this form, without the nonce.
    pub(super) origin: String,
    /// The sender's address. Empty: the inbox's own address.
    pub(super) from: String,
    pub(super) name: String,
    pub(super) to: String,
    pub(super) cc: String,
    pub(super) bcc: String,
    pub(super) subject: String,
    pub(super) text: String,
    /// The Message-IDs for the References field, separated by spaces.
    pub(super) references: String,
    /// The ids of the answered message and of the forwarded one. Empty: none.
    pub(super) answered: String,
    pub(super) forwarded: String,
    pub(super) has_html: bool,
    /// The attachments of the forwarded message, in their order: name and size, and whether it is ticked.
    pub(super) offered: Vec<(String, bool)>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    memory: Reservation,
    RawQuery(query): RawQuery,
    Query(about): Query<About>,
) -> Result<Response, Problem> {
    let original = about.original()?;
    let Some(nonce) = about.draft else {
        if let Some((id, ..)) = original {
            Reader::of_visitor(&visitor).rows(&portal.cluster.view(), id)?;
        }
        let rest = query.map(|it| format!("&{it}")).unwrap_or_default();
        let place = format!("{PATH}?draft={}{rest}", code::nonce()?);
        return Ok(Redirect::to(&place).into_response());
    };
    let number = code::read_nonce(&nonce).map_err(|_| Problem::NotFound)?;
    let sent = DraftKey::new(&visitor.address, number).sent_as(&portal.cluster.view())?;
    let mut notes = FormNotes {
        sent_at: sent.map(|id| id.at()),
        ..FormNotes::default()
    };
    let mut form = match original {
        Some((id, word, how)) => {
            let form = match prefilled(&portal, &visitor, &memory, id, how).await {
                Err(Problem::NotFound) => {
                    notes.lacks_original = true;
                    Form::default()
                }
                filled => filled?,
            };
            let id = id.to_string();
            Form {
                origin: with_parameter(PATH, word, &id),
                answered: if how == Answer::Forward {
                    String::new()
                } else {
                    id
                },
                ..form
            }
        }
        None => Form {
            origin: PATH.to_owned(),
            ..mailto::form(&about.mailto)
        },
    };
    form.nonce = nonce;
    if !visitor.inbox.display_name.is_empty() {
        form.name.clone_from(&visitor.inbox.display_name);
    }
    page(&portal, &visitor, form, notes).await
}

impl About {
    /// The message to answer or forward, and the parameter that names it.
    fn original(&self) -> Result<Option<(MessageId, &'static str, Answer)>, Problem> {
        let choices = [
            (&self.reply, "reply", Answer::Reply),
            (&self.all, "all", Answer::ReplyAll),
            (&self.forward, "forward", Answer::Forward),
        ];
        for (id, word, how) in choices {
            if let Some(id) = id {
                let id = id.parse().map_err(|_| Problem::NotFound)?;
                return Ok(Some((id, word, how)));
            }
        }
        Ok(None)
    }
}

async fn prefilled(
    portal: &Portal,
    visitor: &Visitor,
    memory: &Reservation,
    id: MessageId,
    how: Answer,
) -> Result<Form, Problem> {
    let reader = Reader::of_visitor(visitor);
    let opened = reader.open(portal, id, "the message, to answer or forward it")?;
    let Filled {
        header,
        form,
        has_html,
        files,
    } = opened.decode(portal, memory, Fill(how)).await??.answer;
    let view = portal.cluster.view();
    let row = reader.rows(&view, id)?.swap_remove(0);
    let is_sent = Sent::read(
        &view,
        &portal.copies,
        visitor,
        &row,
        holdfast_cluster::now(),
    )?
    .is_some();
    // A reply comes from the address to which the message was sent.
    let was_used = |sender: &Address| {
        let is_sender = |other: &Address| other.as_str().eq_ignore_ascii_case(sender.as_str());
        if is_sent {
            row.sender.eq_ignore_ascii_case(sender.as_str())
        } else {
            opened
                .envelope
                .recipients
                .iter()
                .any(|to| is_sender(&to.address))
        }
    };
    let from = visitor
        .senders()
        .into_iter()
        .map(|(address, _)| address)
        .find(was_used);
    let from = from.unwrap_or_else(|| visitor.address.clone());
    let mut named = header
        .to
        .iter()
        .chain(&header.cc)
        .chain(header.from.iter().filter(|_| is_sent));
    let name = named.find(|it| it.address.eq_ignore_ascii_case(visitor.address.as_str()));
    let begun = Form {
        from: from.to_unicode().into_owned(),
        name: name.map(|it| it.name.clone()).unwrap_or_default(),
        subject: form.subject,
        text: form.text,
        ..Form::default()
    };
    if how == Answer::Forward {
        let offered = files
            .iter()
            .take(OFFERED_MAX)
            .map(|it| (format!("{} ({})", it.name, bytes(it.bytes as u64)), true));
        let forwarded = if has_html || !files.is_empty() {
            id.to_string()
        } else {
            String::new()
        };
        return Ok(Form {
            forwarded,
            has_html,
            offered: offered.collect(),
            ..begun
        });
    }
    let list = |all: &[Mailbox]| Vec::from_iter(all.iter().map(Mailbox::to_string)).join(", ");
    let recipients = visitor.reply_to(&view, &header, is_sent);
    Ok(Form {
        to: list(&recipients.to),
        cc: if how == Answer::ReplyAll {
            list(&recipients.others)
        } else {
            String::new()
        },
        references: form.references.join(" "),
        ..begun
    })
}

pub(super) async fn page(
    portal: &Portal,
    visitor: &Visitor,
    mut form: Form,
    notes: FormNotes,
) -> Result<Response, Problem> {
    let draft = form.nonce.clone();
    if notes.sent_at.is_some() {
        form.nonce = code::nonce()?;
    }
    let verdict = portal
        .dmarc
        .awaited(&portal.cluster, &visitor.domain)
        .await?;
    render(&Page {
        frame: visitor.frame(),
        // Always name the inbox: the browser's default inbox may change before the form is posted.
        action: with_parameter(PATH, "as", &visitor.name()),
        address_book: with_parameter("/inbox/addresses", "as", &visitor.name()),
        form,
        senders: visitor
            .senders()
            .iter()
            .map(|(it, _)| it.to_unicode().into_owned())
            .collect(),
        draft,
        notes,
        verdict: verdict.filter(|it| it.is_rejected || it.verdict == Verdict::Fail),
    })
}

impl Page {
    /// The draft was sent, and the node does not have its text. The fields stay hidden unless the browser has it.
    fn is_closed(&self) -> bool {
        self.notes.sent_at.is_some() && self.notes.problem.is_empty()
    }

    fn button(&self) -> &'static str {
        if self.notes.sent_at.is_some() {
            "Send as a new message"
        } else {
            "Send"
        }
    }
}

impl Form {
    pub(super) fn from_fields(fields: &Fields) -> Self {
        let line = |name| fields.get(name).chars().take(LINE_CHARACTERS_MAX).collect();
        let field = |name| fields.get(name).to_owned();
        let offered = |number: usize| {
            let name = fields.all(&format!("offered{number}")).next()?.to_owned();
            Some((name, !fields.get(&format!("along{number}")).is_empty()))
        };
        Self {
            nonce: field("nonce"),
            origin: Some(field("origin"))
                .filter(|it| it.starts_with(PATH))
                .unwrap_or_default(),
            from: field("from"),
            name: line("name"),
            to: field("to"),
            cc: field("cc"),
            bcc: field("bcc"),
            subject: line("subject"),
            text: fields.exact("text").to_owned(),
            references: field("references"),
            answered: field("answered"),
            forwarded: field("forwarded"),
            has_html: !fields.get("has_html").is_empty(),
            offered: (0..OFFERED_MAX).map_while(offered).collect(),
        }
    }

    /// The indices of the attachments to forward.
    pub(super) fn ticked(&self) -> Vec<usize> {
        let offered = self.offered.iter().enumerate();
        offered
            .filter_map(|(at, (_, is_ticked))| is_ticked.then_some(at))
            .collect()
    }
}
