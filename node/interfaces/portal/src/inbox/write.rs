//! Handles the posted form of `form.rs`: composes and submits the message. If that fails, it shows the text again.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::acceptor::NotAccepted;
use holdfast_decoder::JobResult;
use holdfast_decoder::messages::{Compose, File, Forward, Forwarded, Recipients};
use holdfast_inbound::submission::Rejected;
use holdfast_ledger::customers::inbox::NEW_KEYS_MAX;
use holdfast_ledger::{Refusal, query};
use holdfast_mail::{Address, MessageId};
use holdfast_message::{BadRecipients, Mailbox, RECIPIENTS_MAX};
use tokio::task::JoinHandle;

use super::draft::{DraftKey, DraftVersion};
use super::form::{self, Form, FormNotes, LINE_CHARACTERS_MAX};
use super::submission::{self, NotSent, Submitted, Written};
use super::{Visitor, address_book, code};
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, bytes, render, with_parameter};
use crate::reading::Reader;
use crate::web::cost::{Cost, FieldSizes, Input, Payer, Rate, Revocations, Size};
use crate::web::{Reservation, TruncatedFields, bulk};

/// The limit for all attachments together. In base64 that is about 25 MB, which most servers accept.
const FILES_BYTES_MAX: usize = 18_000_000;

/// The limit for the text. It leaves room to quote the longest message that a page shows.
const TEXT_BYTES_MAX: usize = 4 << 20;

pub(super) const COST: Cost = Cost {
    payer: Payer::Link,
    rate: Rate {
        name: "written mail",
        person: 60,
        customer: 3_000,
    },
    revocations: Revocations::None,
    input: Input::Form(
        Size {
            bytes: FILES_BYTES_MAX + TEXT_BYTES_MAX,
            time: crate::costs::BODY_TIME_MAX,
            // The fields, and the encoded message.
            copies: 3,
            too_large: "its attachments are larger than 18 MB. Choose smaller ones",
        },
        FieldSizes {
            each: FIELD_BYTES_MAX,
            except: &[
                ("name", 4 * LINE_CHARACTERS_MAX),
                ("subject", 4 * LINE_CHARACTERS_MAX),
                ("to", LIST_BYTES_MAX),
                ("cc", LIST_BYTES_MAX),
                ("bcc", LIST_BYTES_MAX),
                ("text", TEXT_BYTES_MAX),
                ("references", REFERENCES_BYTES_MAX),
                ("origin", 12 * LINE_CHARACTERS_MAX + 100),
            ],
        },
    ),
    memory: 1 << 20,
    answer: 32 << 20,
};

/// The limit for each of To, Cc and Bcc.
const LIST_BYTES_MAX: usize = 64 << 10;

/// A reply has 20 ids of 900 bytes at most.
const REFERENCES_BYTES_MAX: usize = 20 << 10;

/// The limit for other fields: an address, a hash or a file name.
const FIELD_BYTES_MAX: usize = 1 << 10;

/// How long the response waits for the mark "answered", so that the next page can show it.
const MARK_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Template)]
#[template(path = "inbox/write_ended.html")]
struct Ended {
    frame: Frame,
    form: Form,
}

pub(super) async fn send(
    State(portal): State<Arc<Portal>>,
    visitor: Result<Visitor, Response>,
    memory: Reservation,
    fields: Result<TruncatedFields, Problem>,
) -> Result<Response, Problem> {
    let (visitor, TruncatedFields { fields, truncated }) = match (visitor, fields) {
        (Ok(visitor), fields) => (visitor, fields?),
        (Err(rejection), Ok(TruncatedFields { fields, .. }))
            if rejection.status().is_redirection() =>
        {
            let frame = Frame::of_inbox_sign_in();
            let form = Form::from_fields(&fields);
            let page = render(&Ended { frame, form })?;
            return Ok((StatusCode::UNAUTHORIZED, page).into_response());
        }
        (Err(rejection), _) => return Ok(rejection),
    };
    let mut form = Form::from_fields(&fields);
    let submitted = async {
        visitor.check_form(&fields)?;
        if let Some(why) = truncated.iter().find_map(|name| too_long(name)) {
            return Err(Problem::Wrong(why));
        }
        submit(&portal, &visitor, &mut form, &fields, &memory).await
    };
    let (status, mut notes) = match submitted.await {
        Ok(None) => {
            let list = with_parameter("/inbox", "sent", &form.nonce);
            return Ok(Redirect::to(&visitor.frame().link(list)).into_response());
        }
        Ok(Some(earlier)) => {
            let notes = FormNotes {
                problem: "Nothing was sent this time. Your text is below, and you can send it as a new message.".to_owned(),
                sent_at: Some(earlier.at()),
                ..FormNotes::default()
            };
            (StatusCode::CONFLICT, notes)
        }
        Err(problem) => {
            let notes = FormNotes {
                problem: explained(&problem),
                is_unconfirmed: matches!(problem, Problem::Unable(_)),
                ..FormNotes::default()
            };
            (problem.status(), notes)
        }
    };
    if fields.files("file").next().is_some() {
        notes.problem.push_str(" Choose your files again.");
    }
    Ok((status, form::page(&portal, &visitor, form, notes).await?).into_response())
}

fn explained(problem: &Problem) -> String {
    match problem {
        Problem::Wrong(why) | Problem::BadQuery(why) => format!("The message was not sent: {why}."),
        Problem::Unable(why) => format!("Please press Send again in a moment: {why}. The message will not go out twice."),
        Problem::ForeignForm => "The message was not sent: the form is from an earlier link. Look it over, and press Send again.".to_owned(),
        Problem::NotSignedIn | Problem::NotFound | Problem::TooOften | Problem::Unfinished(..) => problem.text(),
    }
}

/// The error for a truncated field. `None`: truncating this field is harmless.
fn too_long(field: &str) -> Option<String> {
    let what = match field {
        "name" | "subject" | "forwarded_files" => return None,
        "to" => "the list in To",
        "cc" => "the list in Cc",
        "bcc" => "the list in Bcc",
        "text" => "its text",
        _ => "a hidden field of the form",
    };
    Some(format!("{what} is too long, and its end is now cut off"))
}

/// Sends the draft, unless it was sent before. `Some`: it was sent as that message, which may lack a part of this form.
async fn submit(
    portal: &Portal,
    visitor: &Visitor,
    form: &mut Form,
    fields: &Fields,
    memory: &Reservation,
) -> Result<Option<MessageId>, Problem> {
    let key = DraftKey::new(&visitor.address, code::read_nonce(&form.nonce)?);
    let completed = address_book::complete(portal, visitor, form).await;
    if form.name.is_empty() {
        form.name.clone_from(&visitor.inbox.display_name);
    }
    let senders = visitor.senders();
    let chosen = senders
        .iter()
        .find(|(it, _)| form.from.is_empty() || it.to_unicode() == form.from);
    let (from, alias) =
        chosen.ok_or_else(|| Problem::Wrong(format!("you may not write as {:.100}", form.from)))?;
    let files = Vec::from_iter(fields.files("file").map(|it| &it.content[..]));
    let version = DraftVersion::new(form, &files);
    // A limit or a mistake must not make a sent message look unsent, so this check comes before them.
    let earlier = key.sent_as(&portal.cluster.view())?;
    let submitted = if let Some(earlier) = earlier {
        Submitted::Before(earlier)
    } else {
        completed?;
        let draft = compose_job(portal, visitor, form, fields, memory, from, &version).await?;
        let submitted = hand_over(portal, visitor, memory, from, key, draft).await?;
        // Catch up, so that this node has the message, and the next page shows the sender's copy.
        if !portal.cluster.read_barrier().await && matches!(submitted, Submitted::Before(_)) {
            return Err(unconfirmed());
        }
        submitted
    };
    if let Submitted::Before(earlier) = submitted
        && !version.is_sent_in(&portal.cluster, earlier).await?
    {
        return Ok(Some(earlier));
    }
    // The message is sent, whatever becomes of the mark.
    if let Ok(Some(marking)) = mark_answered(portal, visitor, &form.answered, alias) {
        let _is_late = tokio::time::timeout(MARK_TIME_MAX, marking).await;
    }
    Ok(None)
}

/// The decoder's job that composes the message, and the contents of its attachments.
async fn compose_job(
    portal: &Portal,
    visitor: &Visitor,
    form: &mut Form,
    fields: &Fields,
    memory: &Reservation,
    from: &Address,
    version: &DraftVersion,
) -> Result<(Compose, Vec<u8>), Problem> {
    let JobResult {
        answer: mut along,
        output,
    } = forwarded(portal, visitor, form, memory).await?;
    let mut rest = &output[..];
    let mut contents = Vec::from_iter(
        along
            .files
            .iter()
            .filter_map(|it| rest.split_off(..it.bytes)),
    );
    for file in fields.files("file") {
        let name = file.name.clone();
        let media_type = file.media_type.clone();
        along.files.push(File {
            name,
            media_type,
            bytes: file.content.len(),
            ..File::default()
        });
        contents.push(&file.content);
    }
    if along.files.iter().map(|it| it.bytes).sum::<usize>() > FILES_BYTES_MAX {
        return Err(Problem::Wrong(too_large()));
    }
    if form.subject.is_empty()
        && form.text.trim().is_empty()
        && along.files.is_empty()
        && along.html.is_none()
    {
        return Err(Problem::Wrong(
            "it has no subject, no text and no file".to_owned(),
        ));
    }
    let draft = Compose {
        from: Mailbox {
            name: form.name.clone(),
            address: from.to_string(),
        },
        to: form.to.clone(),
        cc: form.cc.clone(),
        bcc: form.bcc.clone(),
        subject: form.subject.clone(),
        text: form.text.clone(),
        message_id: version.message_id(&visitor.domain),
        date: holdfast_cluster::now(),
        references: form.references.clone(),
        along,
    };
    Ok((draft, contents.concat()))
}

async fn hand_over(
    portal: &Portal,
    visitor: &Visitor,
    memory: &Reservation,
    from: &Address,
    key: DraftKey,
    (draft, attachments): (Compose, Vec<u8>),
) -> Result<Submitted, Problem> {
    let composed = bulk::decode(memory, draft, attachments.into()).await?;
    let (disclosed, blind) = recipients(&composed.answer.map_err(Problem::Wrong)?)?;
    let is_from_shared = !blind.is_empty() && visitor.shares(&portal.cluster.view(), from)?;
    let written = Written {
        account: visitor.maker.clone(),
        from: from.clone(),
        inbox: visitor.address.clone(),
        is_from_shared,
        disclosed,
        blind,
        content: composed.output.into(),
        key,
        client: visitor.client.0,
    };
    let sent = submission::submit(&portal.cluster, &portal.inbound.load_full(), written).await;
    sent.map_err(not_sent)
}

/// Marks the message as answered in every inbox that shares `alias`, so that no colleague answers it again.
fn mark_answered(
    portal: &Portal,
    visitor: &Visitor,
    id: &str,
    alias: &str,
) -> Result<Option<JoinHandle<()>>, Problem> {
    let Ok(id) = id.parse() else { return Ok(None) };
    let view = portal.cluster.view();
    let position = Reader::of_visitor(visitor)
        .rows(&view, id)?
        .swap_remove(0)
        .seq;
    let mut names = vec![visitor.inbox.name.clone()];
    if alias != visitor.inbox.name {
        for person in query::each_inbox(&view, &visitor.domain) {
            let person = person?;
            if person.name == alias || person.aliases.iter().any(|it| it == alias) {
                names.push(person.name);
            }
            if names.len() == NEW_KEYS_MAX {
                break;
            }
        }
    }
    Ok(Some(visitor.mark(portal, names, position, true)))
}

/// The addresses in To and Cc, and those in Bcc.
fn recipients(all: &Recipients) -> Result<(Vec<Address>, Vec<Address>), Problem> {
    let address = |typed: &String| {
        // `vera@example` is a typing mistake, which would otherwise bounce later.
        let has_dot = |address: &Address| {
            address
                .domain()
                .is_some_and(|domain| domain.as_str().contains('.'))
        };
        let address = Address::parse(typed, true).ok().filter(has_dot);
        address.ok_or_else(|| Problem::Wrong(format!("{typed} is not a complete address")))
    };
    let parse = |list: &[String]| list.iter().map(address).collect::<Result<Vec<_>, _>>();
    let (disclosed, blind) = (parse(&all.disclosed)?, parse(&all.blind)?);
    match disclosed.len() + blind.len() {
        0 => Err(Problem::Wrong("it has no recipient".to_owned())),
        1..=RECIPIENTS_MAX => Ok((disclosed, blind)),
        _ => Err(Problem::Wrong(BadRecipients::TooMany.to_string())),
    }
}

/// The parts that a forward takes from its original. If that is gone, the form loses them, and can be sent again.
async fn forwarded(
    portal: &Portal,
    visitor: &Visitor,
    form: &mut Form,
    memory: &Reservation,
) -> Result<JobResult<Forwarded>, Problem> {
    if form.forwarded.is_empty() {
        return Ok(JobResult {
            answer: Forwarded::default(),
            output: Vec::new(),
        });
    }
    let id = form
        .forwarded
        .parse()
        .map_err(|_| Problem::damaged_form())?;
    let opened = Reader::of_visitor(visitor).open(portal, id, "the message, to forward it");
    if matches!(opened, Err(Problem::NotFound)) {
        form.forwarded.clear();
        form.offered.clear();
        form.has_html = false;
        return Err(Problem::Wrong(
            "the message to forward is not here any more. Press Send again to send only the text below".to_owned(),
        ));
    }
    Ok(opened?
        .decode(portal, memory, Forward(form.ticked()))
        .await??)
}

fn unconfirmed() -> Problem {
    Problem::Unable("our servers have not confirmed the message in time".to_owned())
}

fn too_large() -> String {
    format!(
        "its attachments are larger than {}. Leave some out",
        bytes(FILES_BYTES_MAX as u64)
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
        NotSent::NotAccepted(NotAccepted::ByLedger(Refusal::TooMuchWaits)) => Problem::Wrong(Rejected::TooMuchWaits.to_string()),
        NotSent::Rejected(Rejected::Unreadable) => Problem::Unable(why.to_string()),
        NotSent::Recipient { .. } | NotSent::Rejected(_) => Problem::Wrong(why.to_string()),
        NotSent::Unreadable(error) => error.into(),
        NotSent::NotAccepted(why) => holdfast_operations::Error::from(why).into(),
        NotSent::Unknown(_) => unconfirmed(),
        NotSent::NoRoom | NotSent::NotSigned(_) => Problem::Unable(why.to_string()),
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
            references: vec!["a".to_owned(); REFERENCES_BYTES_MAX / 2],
            ..Draft::default()
        };
        assert!(draft.write().len() < 256 << 10);
    }
}
