//! A person answers, forwards or writes a message, as the address of the inbox.
//!
//! The form has all that the message needs. So any node can send it, also after the original was delivered, and a form
//! that is sent twice makes one message.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::acceptor::NotAccepted;
use holdfast_inbound::written::{self, NotSent, Refused, Written};
use holdfast_ledger::Refusal;
use holdfast_mail::{Address, MessageId};
use holdfast_message::{Answer, BadRecipients, Mailbox, RECIPIENTS_MAX};
use holdfast_operations::signing;
use holdfast_worker::Done;
use holdfast_worker::messages::{Compose, File, Files, Fill, Filled};

use super::{Visitor, code};
use crate::Portal;
use crate::page::{Frame, Problem, bytes, render};
use crate::reading::Reader;
use crate::request::Fields;
use crate::web::cost::{Cost, FieldSizes, Input, Payer, Rate, Remedies, Size};
use crate::web::{CutFields, Room};

/// Of all attachments together. Encoded, that is about the 25 MB which most servers accept.
const FILES_OCTETS_MAX: usize = 18_000_000;

/// The longest text that is shown fits as a quotation.
const TEXT_OCTETS_MAX: usize = 4 << 20;

pub(super) const COST: Cost = Cost {
    payer: Payer::Link,
    rate: Rate {
        name: "written mail",
        person: 60,
        customer: 3_000,
    },
    remedies: Remedies::None,
    input: Input::Form(
        Size {
            octets: FILES_OCTETS_MAX + TEXT_OCTETS_MAX,
            // A phone needs minutes.
            time: Duration::from_secs(300),
            // The fields, and the encoded message.
            copies: 3,
            too_large: "its attachments are larger than 18 MB. Go back, and choose smaller ones",
        },
        FieldSizes {
            each: ID_OCTETS_MAX,
            except: &[
                ("name", 4 * LINE_CHARACTERS_MAX),
                ("subject", 4 * LINE_CHARACTERS_MAX),
                ("to", LIST_OCTETS_MAX),
                ("cc", LIST_OCTETS_MAX),
                ("bcc", LIST_OCTETS_MAX),
                ("text", TEXT_OCTETS_MAX),
                ("references", REFERENCES_OCTETS_MAX),
                ("forwarded_files", FILE_NAMES_OCTETS_MAX),
            ],
        },
    ),
    memory: 1 << 20,
    answer: 32 << 20,
};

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
    room: Room,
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
                &room,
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
    room: &Room,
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
    let Filled { form, name, files } = opened
        .decode(portal, room, Fill { how, own })
        .await??
        .answer;
    Ok(Form {
        name,
        to: form.to,
        cc: form.cc,
        subject: form.subject,
        text: form.text,
        references: form.references.join(" "),
        forwarded: if files.is_empty() {
            String::new()
        } else {
            id.to_string()
        },
        forwarded_files: files.join(", "),
        ..Form::default()
    })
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
    room: Room,
    CutFields { fields, cut }: CutFields,
) -> Result<Response, Problem> {
    visitor.check_form(&fields)?;
    let mut form = Form::of(&fields);
    let submitted = async {
        if let Some(why) = cut.iter().find_map(|name| too_long(name)) {
            return Err(Problem::Wrong(why));
        }
        submit(&portal, &visitor, &mut form, &fields, &room).await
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

/// Why a field that was cut refuses the form. The name and the subject do not.
fn too_long(field: &str) -> Option<String> {
    let what = match field {
        "name" | "subject" => return None,
        "to" => "the list in To",
        "cc" => "the list in Cc",
        "bcc" => "the list in Bcc",
        "text" => "its text",
        _ => "a hidden field of the form",
    };
    Some(format!("{what} is too long, and its end is now cut off"))
}

impl Form {
    fn of(fields: &Fields) -> Self {
        let line = |name| fields.get(name).chars().take(LINE_CHARACTERS_MAX).collect();
        let field = |name| fields.get(name).to_owned();
        Self {
            nonce: field("nonce"),
            first_try: field("first_try"),
            name: line("name"),
            to: field("to"),
            cc: field("cc"),
            bcc: field("bcc"),
            subject: line("subject"),
            text: fields.exact("text").to_owned(),
            references: field("references"),
            forwarded: field("forwarded"),
            forwarded_files: field("forwarded_files"),
        }
    }

    fn hash(&self, contents: &[&[u8]]) -> [u8; 32] {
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
        for part in texts.into_iter().chain(contents.iter().copied()) {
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
    room: &Room,
) -> Result<(), Problem> {
    code::read_nonce(&form.nonce)?;
    let Done {
        answer: mut files,
        output,
    } = forwarded(portal, visitor, &form.forwarded, room).await?;
    let mut rest = &output[..];
    let mut contents = Vec::from_iter(files.iter().filter_map(|it| rest.split_off(..it.octets)));
    for file in fields.files("file") {
        let (name, media_type) = (file.name.clone(), file.media_type.clone());
        files.push(File {
            name,
            media_type,
            octets: file.content.len(),
        });
        contents.push(&file.content);
    }
    if files.iter().map(|it| it.octets).sum::<usize>() > FILES_OCTETS_MAX {
        return Err(Problem::Wrong(too_large()));
    }
    let form_hash =
        blake3::Hash::from_hex(&form.first_try).map_or_else(|_| form.hash(&contents), Into::into);
    let draft = Compose {
        from: Mailbox {
            name: form.name.clone(),
            address: visitor.address.to_string(),
        },
        to: form.to.clone(),
        cc: form.cc.clone(),
        bcc: form.bcc.clone(),
        subject: form.subject.clone(),
        text: form.text.clone(),
        message_id: format!(
            "{:.32}@{}",
            blake3::Hash::from(form_hash).to_hex(),
            visitor.domain
        ),
        date: holdfast_cluster::now(),
        references: form.references.clone(),
        files,
    };
    let composed = holdfast_worker::run(room.customer(), draft, &contents).await?;
    let written = Written {
        account: visitor.maker.clone(),
        from: visitor.address.clone(),
        to: recipients(&composed.answer.map_err(Problem::Wrong)?)?,
        content: composed.output.into(),
        form_hash,
        client: visitor.client.0,
    };
    let sent = written::submit(&portal.cluster, &portal.inbound.load_full(), written).await;
    if matches!(sent, Err(NotSent::Unknown(_))) {
        form.first_try = blake3::Hash::from(form_hash).to_string();
    }
    sent.map_err(not_sent)?;
    // The next page shows the copy.
    portal.cluster.read_barrier().await;
    Ok(())
}

fn recipients(all: &[String]) -> Result<Vec<Address>, Problem> {
    let address = |it: &String| {
        // `vera@example` is a slip that would bounce only later.
        let has_dot = |it: &Address| {
            it.domain()
                .is_some_and(|domain| domain.as_str().contains('.'))
        };
        let address = Address::parse(it, true).ok().filter(has_dot);
        address.ok_or_else(|| Problem::Wrong(format!("{it} is not a whole address")))
    };
    let all = all.iter().map(address).collect::<Result<Vec<_>, _>>()?;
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
    room: &Room,
) -> Result<Done<Vec<File>>, Problem> {
    if id.is_empty() {
        return Ok(Done {
            answer: Vec::new(),
            output: Vec::new(),
        });
    }
    let id = id.parse().map_err(|_| Problem::NotFound)?;
    let opened = Reader::of_visitor(visitor).open(portal, id, "its attachments, to forward them");
    let opened = opened.map_err(|problem| match problem {
        Problem::NotFound => Problem::Wrong("the attachments to forward are not here any more. The message may be on your server by now".to_owned()),
        other => other,
    })?;
    Ok(opened.decode(portal, room, Files).await??)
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
            Problem::Wrong("your company has sent as much as it may in one hour; try again later. Mail to colleagues does not count".to_owned())
        }
        NotSent::NotAccepted(NotAccepted::ByLedger(Refusal::FullForNow | Refusal::FullForGood)) => {
            Problem::Wrong("there is no room for it in your own queue, or in a recipient's; tell your administrator".to_owned())
        }
        NotSent::NotAccepted(NotAccepted::ByLedger(Refusal::TooMuchWaits)) => Problem::Wrong(Refused::TooMuchWaits.to_string()),
        NotSent::Refused(Refused::Unreadable | Refused::Upgrading) => Problem::Unable(why.to_string()),
        NotSent::Recipient { .. } | NotSent::Refused(_) => Problem::Wrong(why.to_string()),
        NotSent::Unreadable(error) => error.into(),
        NotSent::NoRoom | NotSent::NotSigned(_) | NotSent::NotAccepted(_) | NotSent::Unknown(_) => Problem::Unable(why.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_message::{Draft, mailboxes};

    use super::*;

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
