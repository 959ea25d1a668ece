//! The content of one message. The token's account must have the right to read mail, and the domain's inboxes must be
//! on.

use std::sync::Arc;

use aide::OperationOutput;
use aide::generate::GenContext;
use aide::openapi::{self, Operation};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use holdfast_decoder::JobResult;
use holdfast_decoder::messages::Show;
use holdfast_message::{Level, verdict};
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::{Bearer, FETCH, Time, time};
use crate::Portal;
use crate::page::Problem;
use crate::reading::{ReadableMessage, Reader};
use crate::web::Reservation;

/// A stranger wrote all of this, apart from the verdict.
#[derive(Serialize, JsonSchema)]
pub(super) struct MessageContent {
    from: Vec<Mailbox>,
    to: Vec<Mailbox>,
    cc: Vec<Mailbox>,
    reply_to: Vec<Mailbox>,
    subject: String,
    date: Option<Time>,
    message_id: Option<String>,
    /// Whether the message comes from the domain in From: `good`, `unknown` or `warning`.
    verdict: &'static str,
    verdict_says: String,
    text: String,
    /// A sanitised document with its inline pictures. Show it only in a sandboxed frame.
    html: Option<String>,
    attachments: Vec<Attachment>,
}

#[derive(Serialize, JsonSchema)]
struct Mailbox {
    name: String,
    address: String,
}

#[derive(Serialize, JsonSchema)]
struct Attachment {
    number: usize,
    name: String,
    media_type: String,
    bytes: usize,
}

const BYTES: &str = "application/octet-stream";

/// An attachment or an original. It is always sent as [`BYTES`]; [`Attachment`] has the real media type.
pub(super) struct Download(Response);

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    memory: Reservation,
    Path((name, id)): Path<(String, String)>,
) -> Result<Json<MessageContent>, Failure> {
    let opened = open(&portal, &bearer, &name, &id, "the message")?;
    let shown = opened
        .decode(&portal, &memory, Show { with_html: true })
        .await?;
    let JobResult {
        answer: shown,
        output,
    } = shown.map_err(Problem::from)?;
    let verdict = verdict(&opened.envelope, &shown.header);
    let header = shown.header;
    let all = |all: Vec<holdfast_message::Mailbox>| {
        all.into_iter()
            .map(|mailbox| Mailbox {
                name: mailbox.name,
                address: mailbox.address,
            })
            .collect()
    };
    let attachments = (1..)
        .zip(shown.attachments)
        .map(|(number, file)| Attachment {
            number,
            bytes: file.bytes,
            name: file.name,
            media_type: file.media_type,
        });
    Ok(Json(MessageContent {
        from: all(header.from),
        to: all(header.to),
        cc: all(header.cc),
        reply_to: all(header.reply_to),
        subject: header.subject,
        date: time(header.date),
        message_id: header.message_id,
        verdict: match verdict.level {
            Level::Good => "good",
            Level::Unknown => "unknown",
            Level::Warning => "warning",
        },
        verdict_says: verdict.text,
        text: shown.text,
        html: String::from_utf8(output).ok().filter(|_| shown.has_html),
        attachments: attachments.collect(),
    }))
}

pub(super) async fn attachment(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    memory: Reservation,
    Path((name, id, number)): Path<(String, String, String)>,
) -> Result<Download, Failure> {
    let number = number.parse().unwrap_or(0);
    let opened = open(
        &portal,
        &bearer,
        &name,
        &id,
        &format!("attachment {number}"),
    )?;
    Ok(Download(opened.attachment(&portal, &memory, number).await?))
}

pub(super) async fn source(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path((name, id)): Path<(String, String)>,
) -> Result<Download, Failure> {
    let opened = open(&portal, &bearer, &name, &id, "the original")?;
    Ok(Download(opened.source(&portal).await?))
}

fn open(
    portal: &Portal,
    bearer: &Bearer,
    name: &str,
    id: &str,
    what: &str,
) -> Result<ReadableMessage, Failure> {
    let (account, record) = bearer.domain(portal, FETCH, name)?;
    let person = bearer.person(account.clone());
    let reader = Reader::of_account(&portal.cluster.view(), record.name, &account, person)?;
    if let Some(refusal) = reader.refusal {
        return Err(Failure::new(
            StatusCode::CONFLICT,
            format!("The message is not shown: {refusal}."),
        ));
    }
    Ok(reader.open(portal, id.parse().map_err(|_| Problem::NotFound)?, what)?)
}

impl IntoResponse for Download {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, BYTES)], self.0).into_response()
    }
}

impl OperationOutput for Download {
    type Inner = ();

    fn inferred_responses(
        _: &mut GenContext,
        _: &mut Operation,
    ) -> Vec<(Option<openapi::StatusCode>, openapi::Response)> {
        let json_schema = schemars::json_schema!({"type": "string", "format": "binary"});
        let bytes = openapi::MediaType {
            schema: Some(openapi::SchemaObject {
                json_schema,
                external_docs: None,
                example: None,
            }),
            ..openapi::MediaType::default()
        };
        let file = openapi::Response {
            description: "The file.".to_owned(),
            content: [(BYTES.to_owned(), bytes)].into_iter().collect(),
            ..openapi::Response::default()
        };
        vec![(Some(openapi::StatusCode::Code(200)), file)]
    }
}
