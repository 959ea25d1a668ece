//! Serves a message's HTML, its attachments, and the original.
//!
//! This content is untrusted. So a file is always a download, and the HTML runs nothing and loads nothing.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_decoder::messages::{Attachment, File, Html};
use holdfast_message::{content_disposition, without_blind_copies};
use memchr::memmem;

use super::{MessageRequest, ReadableMessage, Reservation, not_read};
use crate::Portal;
use crate::inbox::mailto;
use crate::page::Problem;

/// Links open outside the sandbox. `allow-same-origin` lets the surrounding page measure the frame's height. Together
/// with scripts it would defeat the sandbox, so scripts must stay forbidden.
const HTML_POLICY: &str = "sandbox allow-popups allow-popups-to-escape-sandbox allow-same-origin; default-src 'none'; \
    img-src data:; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'";

const FILE_POLICY: &str = "sandbox allow-downloads; default-src 'none'";

/// The media types that a download keeps, so that a phone can open it. A browser might run any other type.
const HARMLESS_TYPES: [&str; 6] = [
    "application/pdf",
    "image/png",
    "image/jpeg",
    "image/gif",
    "image/webp",
    "text/calendar",
];

pub(super) async fn html(
    State(portal): State<Arc<Portal>>,
    asked: MessageRequest,
) -> Result<Response, Problem> {
    let opened = asked.open(&portal, "its HTML")?;
    let html = opened.decode(&portal, &asked.memory, Html).await??;
    let document = html
        .answer
        .then_some(html.output)
        .ok_or(Problem::NotFound)?;
    let document = match &asked.reader.visitor {
        Some(visitor) => {
            let html = String::from_utf8_lossy(&document);
            mailto::redirect_links(&html, |link| visitor.form_for(link)).into_bytes()
        }
        None => document,
    };
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, HTML_POLICY),
        (header::X_FRAME_OPTIONS, "SAMEORIGIN"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_DNS_PREFETCH_CONTROL, "off"),
    ];
    Ok((headers, Body::from(document)).into_response())
}

pub(super) async fn attachment(
    State(portal): State<Arc<Portal>>,
    asked: MessageRequest,
) -> Result<Response, Problem> {
    let number = asked.number.ok_or(Problem::NotFound)?;
    let opened = asked.open(&portal, &format!("attachment {number}"))?;
    opened.attachment(&portal, &asked.memory, number).await
}

pub(super) async fn source(
    State(portal): State<Arc<Portal>>,
    asked: MessageRequest,
) -> Result<Response, Problem> {
    asked
        .reader
        .open(&portal, asked.id, "the original")?
        .source(&portal)
        .await
}

impl ReadableMessage {
    /// Downloads an attachment. `number` counts from 1.
    pub(crate) async fn attachment(
        &self,
        portal: &Portal,
        memory: &Reservation,
        number: usize,
    ) -> Result<Response, Problem> {
        let at = number.checked_sub(1).ok_or(Problem::NotFound)?;
        let file = self.decode(portal, memory, Attachment(at)).await??;
        let File {
            name, media_type, ..
        } = file.answer.ok_or(Problem::NotFound)?;
        let harmless = HARMLESS_TYPES
            .into_iter()
            .find(|it| media_type.eq_ignore_ascii_case(it));
        Ok(download(
            &name,
            harmless.unwrap_or("application/octet-stream"),
            Body::from(file.output),
        ))
    }

    /// Streams the original. For an inbox, the header is read first to remove blind copies.
    pub(crate) async fn source(&self, portal: &Portal) -> Result<Response, Problem> {
        let mut body = self.body(portal).await?;
        let mut header = Vec::new();
        let mut searched = 0;
        // This loop is bounded, because a node rejects a message with a very long header.
        while self.hides_bcc && memmem::find(&header[searched..], b"\r\n\r\n").is_none() {
            searched = header.len().saturating_sub(3);
            match body.next().await.map_err(not_read)? {
                Some(piece) => header.extend_from_slice(&piece),
                None => break,
            }
        }
        let rest = stream::try_unfold(body, |mut body| async move {
            Ok::<_, holdfast_cluster::BodyError>(body.next().await?.map(|piece| (piece, body)))
        });
        let first = stream::iter([Ok(Bytes::from(without_blind_copies(&header)))]);
        let content = Body::from_stream(first.chain(rest.map_err(io::Error::other)));
        Ok(download(
            &format!("{}.eml", self.envelope.id),
            "application/octet-stream",
            content,
        ))
    }
}

pub(crate) fn download(name: &str, media_type: &str, content: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, media_type.to_owned()),
        (header::CONTENT_DISPOSITION, content_disposition(name)),
        (header::CONTENT_SECURITY_POLICY, FILE_POLICY.to_owned()),
    ];
    (headers, content).into_response()
}
