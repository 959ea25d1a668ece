//! The form for a reply, a forward or a new message.
//!
//! The form carries the whole draft. So any node can send it, and a form that is posted twice makes one message.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_decoder::messages::{Fill, Filled};
use holdfast_mail::{Address, MessageId};
use holdfast_message::{Answer, Mailbox};
use holdfast_operations::signing::{Check, Verdict};

use super::sent::Sent;
use super::{Visitor, code};
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, bytes, render, with_parameter};
use crate::reading::Reader;
use crate::web::Reservation;

/// The limit for the sender's name and for the subject.
pub(super) const LINE_CHARACTERS_MAX: usize = 500;

/// Files that a forward offers. Each takes two fields of the form.
const OFFERED_MAX: usize = 200;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct About {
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
    problem: String,
    /// The check of SPF and DMARC, if the message will fail it.
    verdict: Option<Check>,
}

#[derive(Default)]
pub(super) struct Form {
    pub(super) nonce: String,
    /// The hash of an earlier attempt whose outcome is unknown. A retry reuses it, even after edits, so that the
    /// message is not sent twice.
    pub(super) first_try: String,
    /// The URL that opened this form. The browser stores the draft under it.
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
    Query(about): Query<About>,
) -> Result<Response, Problem> {
    let choices = [
        (about.reply, "reply", Answer::Reply),
        (about.all, "all", Answer::ReplyAll),
        (about.forward, "forward", Answer::Forward),
    ];
    let mut form = match choices
        .into_iter()
        .find_map(|(id, word, how)| Some((id?, word, how)))
    {
        Some((id, word, how)) => Form {
            origin: with_parameter("/inbox/write", word, &id),
            ..prefilled(
                &portal,
                &visitor,
                &memory,
                id.parse().map_err(|_| Problem::NotFound)?,
                how,
            )
            .await?
        },
        None => of_mailto(&about.mailto),
    };
    form.nonce = code::nonce()?;
    if !visitor.inbox.display_name.is_empty() {
        form.name.clone_from(&visitor.inbox.display_name);
    }
    page(&portal, &visitor, form, String::new()).await
}

/// Fills the form from a `mailto:` link (RFC 6068). Only the recipients and the subject are used.
fn of_mailto(mailto: &str) -> Form {
    let mailto = String::from_iter(mailto.chars().take(LINE_CHARACTERS_MAX));
    let (to, rest) = mailto.split_once('?').unwrap_or((&mailto, ""));
    let subject = rest
        .split_once('=')
        .filter(|(name, _)| name.eq_ignore_ascii_case("subject"));
    Form {
        origin: with_parameter("/inbox/write", "mailto", &mailto),
        // Decoding the query string has turned each plus of an address into a space.
        to: to.replace(", ", ",").replace(' ', "+"),
        subject: subject.map_or("", |(_, subject)| subject).to_owned(),
        ..Form::default()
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
        answered: id.to_string(),
        ..begun
    })
}

pub(super) async fn page(
    portal: &Portal,
    visitor: &Visitor,
    form: Form,
    problem: String,
) -> Result<Response, Problem> {
    let verdict = portal
        .dmarc
        .awaited(&portal.cluster, &visitor.domain)
        .await?;
    render(&Page {
        frame: visitor.frame(),
        // Always name the inbox: the browser's default inbox may change before the form is posted.
        action: with_parameter("/inbox/write", "as", &visitor.name()),
        address_book: with_parameter("/inbox/addresses", "as", &visitor.name()),
        form,
        senders: visitor
            .senders()
            .iter()
            .map(|(it, _)| it.to_unicode().into_owned())
            .collect(),
        problem,
        verdict: verdict.filter(|it| it.is_rejected || it.verdict == Verdict::Fail),
    })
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
            first_try: field("first_try"),
            origin: Some(field("origin"))
                .filter(|it| it.starts_with("/inbox/write"))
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

    pub(super) fn hash(&self, contents: &[&[u8]]) -> [u8; 32] {
        let texts = [
            &self.nonce,
            &self.from,
            &self.name,
            &self.to,
            &self.cc,
            &self.bcc,
            &self.subject,
            &self.text,
        ];
        let mut hasher = blake3::Hasher::new();
        for part in texts
            .map(String::as_bytes)
            .into_iter()
            .chain(contents.iter().copied())
        {
            hasher.update(blake3::hash(part).as_bytes());
        }
        hasher.finalize().into()
    }
}
