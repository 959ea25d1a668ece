//! A person answers, forwards or writes a message, as the address of the inbox.
//!
//! The form has all that the message needs. So any node can send it, also after the original was delivered, and a form
//! that is sent twice makes one message.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::body::HttpBody;
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::acceptor::NotAccepted;
use holdfast_inbound::written::{self, NotSent, Written};
use holdfast_ledger::Refusal;
use holdfast_mail::{Address, MessageId};
use holdfast_message::{
    Answer, Attachment, BadRecipients, Draft, Mailbox, Message, RECIPIENTS_MAX, answer, mailboxes,
};
use holdfast_operations::signing;

use super::{Visitor, code};
use crate::Portal;
use crate::page::{Frame, Problem, bytes, render};
use crate::reading::{Reader, Room};
use crate::request::Fields;

/// Of all attachments together. Encoded, that is about the 25 MB which most servers accept.
const FILES_OCTETS_MAX: usize = 18_000_000;

/// The longest text that is shown fits as a quotation.
const TEXT_OCTETS_MAX: usize = 4 << 20;

pub(super) const FORM_OCTETS_MAX: usize = FILES_OCTETS_MAX + TEXT_OCTETS_MAX;

/// A phone needs minutes for that.
const FORM_TIME_MAX: Duration = Duration::from_secs(300);

/// What is made of a form: its files, and the encoded message.
const COPIES: u64 = 3;

/// Of each of To, Cc and Bcc.
const LIST_OCTETS_MAX: usize = 64 << 10;

/// A reply has 20 ids of 900 octets at most.
const REFERENCES_OCTETS_MAX: usize = 20 << 10;

/// A forward has 2,000 file names of 200 octets at most.
const FILE_NAMES_OCTETS_MAX: usize = 512 << 10;

/// Of a nonce, a hash or the id of a message.
const ID_OCTETS_MAX: usize = 100;

/// Of the writer's name and of the subject.
const LINE_CHARACTERS_MAX: usize = 500;

#[derive(serde::Deserialize)]
pub(super) struct About {
    reply: Option<String>,
    all: Option<String>,
    forward: Option<String>,
}

#[derive(Template)]
#[template(path = "write.html")]
struct Page {
    frame: Frame,
    form: Form,
    problem: String,
    is_signed: bool,
}

#[derive(Default)]
struct Form {
    nonce: String,
    /// The hash of an attempt that may have been accepted. The next one counts as the same message, whatever it has.
    first_try: String,
    name: String,
    to: String,
    cc: String,
    bcc: String,
    subject: String,
    text: String,
    /// Message ids, with blanks between them.
    references: String,
    /// The message whose attachments go along. Empty: none.
    forwarded: String,
    /// Their names.
    forwarded_files: String,
}

pub(super) async fn form(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    Query(about): Query<About>,
) -> Result<Response, Problem> {
    let choices = [
        (about.reply, Answer::Reply),
        (about.all, Answer::ReplyAll),
        (about.forward, Answer::Forward),
    ];
    let form = match choices.into_iter().find_map(|(id, how)| Some((id?, how))) {
        Some((id, how)) => {
            prefilled(
                &portal,
                &visitor,
                id.parse().map_err(|_| Problem::NotFound)?,
                how,
            )
            .await?
        }
        None => Form::default(),
    };
    page(
        &portal,
        &visitor,
        Form {
            nonce: code::nonce()?,
            ..form
        },
        String::new(),
    )
}

async fn prefilled(
    portal: &Portal,
    visitor: &Visitor,
    id: MessageId,
    how: Answer,
) -> Result<Form, Problem> {
    let own: Vec<String> = visitor
        .inbox
        .names()
        .map(|name| format!("{name}@{}", visitor.domain))
        .collect();
    let opened =
        Reader::of_visitor(visitor).open(portal, id, "the message, to answer or forward it")?;
    let take = move |message: &Message<'_>| {
        let is_forward = matches!(how, Answer::Forward);
        let files = Vec::from_iter(
            message
                .files()
                .into_iter()
                .filter(|_| is_forward)
                .map(|it| it.name),
        );
        let mut addressed = message.header().to.iter().chain(&message.header().cc);
        let writer = addressed.find(|it| {
            own.first()
                .is_some_and(|own| it.address.eq_ignore_ascii_case(own))
        });
        let filled = answer(message, how, &own);
        Form {
            name: writer.map(|it| it.name.clone()).unwrap_or_default(),
            to: filled.to,
            cc: filled.cc,
            subject: filled.subject,
            text: filled.text,
            references: filled.references.join(" "),
            forwarded: if files.is_empty() {
                String::new()
            } else {
                id.to_string()
            },
            forwarded_files: files.join(", "),
            ..Form::default()
        }
    };
    Ok(opened.parse(portal, take).await??.0)
}

fn page(
    portal: &Portal,
    visitor: &Visitor,
    form: Form,
    problem: String,
) -> Result<Response, Problem> {
    let is_signed = signing::is_signing(&portal.cluster.view(), &visitor.domain)?;
    render(&Page {
        frame: visitor.frame(),
        form,
        problem,
        is_signed,
    })
}

pub(super) async fn send(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    request: Request,
) -> Result<Response, Problem> {
    let octets = request
        .body()
        .size_hint()
        .exact()
        .unwrap_or(u64::MAX)
        .min(FORM_OCTETS_MAX as u64);
    let mut room = portal.budget.room(&visitor.domain);
    room.grow(octets).await?;
    let fields = Fields::read(request, FORM_TIME_MAX)
        .await
        .map_err(|problem| match problem {
            Problem::Wrong(_) if octets == FORM_OCTETS_MAX as u64 => {
                Problem::Wrong(format!("{}. Go back, and choose smaller ones", too_large()))
            }
            other => other,
        })?;
    visitor.check_form(&portal, &fields)?;
    let (mut form, too_long) = Form::of(&fields);
    let submitted = async {
        if let Some(why) = too_long {
            return Err(Problem::Wrong(why));
        }
        room.grow(COPIES * octets).await?;
        submit(&portal, &visitor, &mut form, &fields, &mut room).await
    };
    let (status, problem) = match submitted.await {
        Ok(()) => return Ok(Redirect::to("/inbox?sent=true").into_response()),
        Err(Problem::Wrong(why)) if !form.first_try.is_empty() => (
            StatusCode::UNPROCESSABLE_ENTITY,
            format!(
                "Your inbox shows whether the first attempt was sent. This one was not: {why}."
            ),
        ),
        Err(Problem::Wrong(why)) => (
            StatusCode::UNPROCESSABLE_ENTITY,
            format!("The message was not sent: {why}."),
        ),
        Err(Problem::Unable(why)) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "Please press Send again in a moment: {why}. The message will not go out twice."
            ),
        ),
        Err(other) => return Err(other),
    };
    let files = if fields.files("file").next().is_some() {
        " Choose your files again."
    } else {
        ""
    };
    Ok((status, page(&portal, &visitor, form, problem + files)?).into_response())
}

impl Form {
    /// Each field is cut at its limit, because the page shows the form again. With the form comes the reason to refuse
    /// it, if more than the name or the subject was cut.
    fn of(fields: &Fields) -> (Self, Option<String>) {
        let mut too_long = None;
        let mut cut = |text: &str, octets_max: usize, what: &str| {
            if text.len() > octets_max {
                too_long = Some(format!("{what} is too long, and its end is now cut off"));
            }
            text[..text.floor_char_boundary(octets_max)].to_owned()
        };
        let line = |name| fields.get(name).chars().take(LINE_CHARACTERS_MAX).collect();
        let hidden = "a hidden field of the form";
        let form = Self {
            nonce: cut(fields.get("nonce"), ID_OCTETS_MAX, hidden),
            first_try: cut(fields.get("first_try"), ID_OCTETS_MAX, hidden),
            name: line("name"),
            to: cut(fields.get("to"), LIST_OCTETS_MAX, "the list in To"),
            cc: cut(fields.get("cc"), LIST_OCTETS_MAX, "the list in Cc"),
            bcc: cut(fields.get("bcc"), LIST_OCTETS_MAX, "the list in Bcc"),
            subject: line("subject"),
            text: cut(fields.exact("text"), TEXT_OCTETS_MAX, "its text"),
            references: cut(fields.get("references"), REFERENCES_OCTETS_MAX, hidden),
            forwarded: cut(fields.get("forwarded"), ID_OCTETS_MAX, hidden),
            forwarded_files: cut(fields.get("forwarded_files"), FILE_NAMES_OCTETS_MAX, hidden),
        };
        (form, too_long)
    }

    fn hash(&self, files: &[Attachment<'_>]) -> [u8; 32] {
        let Self {
            nonce,
            name,
            to,
            cc,
            bcc,
            subject,
            text,
            ..
        } = self;
        let texts = [nonce, name, to, cc, bcc, subject, text].map(String::as_bytes);
        let mut hasher = blake3::Hasher::new();
        for part in texts.into_iter().chain(files.iter().map(|it| &*it.content)) {
            hasher.update(blake3::hash(part).as_bytes());
        }
        hasher.finalize().into()
    }
}

async fn submit(
    portal: &Portal,
    visitor: &Visitor,
    form: &mut Form,
    fields: &Fields,
    room: &mut Room,
) -> Result<(), Problem> {
    code::read_nonce(&form.nonce)?;
    let read = |typed: &str| mailboxes(typed).map_err(|why| Problem::Wrong(why.to_string()));
    let (to, cc, bcc) = (read(&form.to)?, read(&form.cc)?, read(&form.bcc)?);
    let recipients = recipients(to.iter().chain(&cc).chain(&bcc))?;
    let mut attachments = forwarded(portal, visitor, &form.forwarded, room).await?;
    attachments.extend(fields.files("file").map(|file| Attachment {
        name: file.name.clone(),
        media_type: file.media_type.clone(),
        content: Cow::Owned(file.content.to_vec()),
    }));
    if attachments.iter().map(|it| it.content.len()).sum::<usize>() > FILES_OCTETS_MAX {
        return Err(Problem::Wrong(too_large()));
    }
    let form_hash = blake3::Hash::from_hex(&form.first_try)
        .map_or_else(|_| form.hash(&attachments), Into::into);
    let draft = Draft {
        from: Mailbox {
            name: form.name.clone(),
            address: visitor.address.to_string(),
        },
        to,
        cc,
        subject: form.subject.clone(),
        text: form.text.clone(),
        message_id: format!(
            "{:.32}@{}",
            blake3::Hash::from(form_hash).to_hex(),
            visitor.domain
        ),
        date: holdfast_cluster::now(),
        references: form
            .references
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
        attachments,
    };
    let written = Written {
        account: visitor.maker.clone(),
        from: visitor.address.clone(),
        to: recipients,
        content: draft.write().into(),
        form_hash,
        client: visitor.client.0,
    };
    drop(draft);
    let sent = written::submit(&portal.cluster, &portal.inbound.load_full(), written).await;
    if matches!(sent, Err(NotSent::Unknown(_))) {
        form.first_try = blake3::Hash::from(form_hash).to_string();
    }
    sent.map_err(not_sent)?;
    // The next page shows the copy.
    portal.cluster.read_barrier().await;
    Ok(())
}

fn recipients<'a>(all: impl Iterator<Item = &'a Mailbox>) -> Result<Vec<Address>, Problem> {
    let address = |it: &Mailbox| {
        // `vera@example` is a slip that would bounce only later.
        let has_dot = |it: &Address| {
            it.domain()
                .is_some_and(|domain| domain.as_str().contains('.'))
        };
        let address = Address::parse(&it.address, true).ok().filter(has_dot);
        address.ok_or_else(|| Problem::Wrong(format!("{} is not a whole address", it.address)))
    };
    let all = all.map(address).collect::<Result<Vec<_>, _>>()?;
    match all.len() {
        0 => Err(Problem::Wrong("it has no recipient".to_owned())),
        1..=RECIPIENTS_MAX => Ok(all),
        _ => Err(Problem::Wrong(BadRecipients::TooMany.to_string())),
    }
}

async fn forwarded(
    portal: &Portal,
    visitor: &Visitor,
    id: &str,
    room: &mut Room,
) -> Result<Vec<Attachment<'static>>, Problem> {
    if id.is_empty() {
        return Ok(Vec::new());
    }
    let id = id.parse().map_err(|_| Problem::NotFound)?;
    let opened = Reader::of_visitor(visitor).open(portal, id, "its attachments, to forward them");
    let opened = opened.map_err(|problem| match problem {
        Problem::NotFound => Problem::Wrong("the attachments to forward are not here any more. The message may be on your server by now".to_owned()),
        other => other,
    })?;
    let take = |message: &Message<'_>| {
        message
            .files()
            .into_iter()
            .map(Attachment::into_owned)
            .collect()
    };
    Ok(opened.parse_in(room, portal, take).await??)
}

fn too_large() -> String {
    format!(
        "its attachments are larger than {}",
        bytes(FILES_OCTETS_MAX as u64)
    )
}

fn not_sent(why: NotSent) -> Problem {
    match why {
        NotSent::NotAccepted(NotAccepted::ByLedger(Refusal::TooMuchSent)) => {
            Problem::Wrong("your company has sent as much as it may in one hour; try again later".to_owned())
        }
        NotSent::NotAccepted(NotAccepted::ByLedger(Refusal::FullForNow | Refusal::FullForGood)) => {
            Problem::Wrong("there is no room for it in your own queue, or in a recipient's; tell your administrator".to_owned())
        }
        NotSent::Recipient { .. } | NotSent::TooLarge | NotSent::Suspended => Problem::Wrong(why.to_string()),
        NotSent::Unreadable(error) => error.into(),
        NotSent::NoRoom | NotSent::NotSigned(_) | NotSent::NotAccepted(_) | NotSent::Unknown(_) => Problem::Unable(why.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_beyond_its_limit_is_cut_and_refuses_the_form() {
        for (name, octets_max) in [
            ("nonce", ID_OCTETS_MAX),
            ("first_try", ID_OCTETS_MAX),
            ("to", LIST_OCTETS_MAX),
            ("cc", LIST_OCTETS_MAX),
            ("bcc", LIST_OCTETS_MAX),
            ("text", TEXT_OCTETS_MAX),
            ("references", REFERENCES_OCTETS_MAX),
            ("forwarded", ID_OCTETS_MAX),
            ("forwarded_files", FILE_NAMES_OCTETS_MAX),
        ] {
            let of = |value: &str| Form::of(&Fields::of(&[(name, value)]));
            let longest = "ä".repeat(octets_max / 2);
            assert_eq!(of(&longest).1, None, "{name}");
            assert!(of(&format!("a{longest}")).1.is_some(), "{name}");
        }
        let (form, _) = Form::of(&Fields::of(&[("to", "a,".repeat(1 << 20).as_str())]));
        assert_eq!(form.to.len(), LIST_OCTETS_MAX);
    }

    #[test]
    fn the_longest_fields_make_a_header_that_a_node_accepts() {
        let each = format!("{} <{}@b.example>,", "n".repeat(590), "a".repeat(50));
        let draft = Draft {
            to: mailboxes(&each.repeat(RECIPIENTS_MAX)).unwrap(),
            references: vec!["a".to_owned(); REFERENCES_OCTETS_MAX / 2],
            ..Draft::default()
        };
        assert!(draft.write().len() < 256 << 10);
    }
}
