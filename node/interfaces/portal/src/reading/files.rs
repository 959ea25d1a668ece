//! The parts of a message that are no page of the portal: its HTML, its attachments, and the original.
//!
//! A stranger wrote them. So a file is always a download, and the HTML runs nothing and loads nothing.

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

use super::{Asked, Opened, Room, not_read};
use crate::Portal;
use crate::page::Problem;

/// A link opens a normal window. The page around the frame may look into it, to give it its height. With scripts, that
/// would undo the sandbox, so none are allowed.
const HTML_POLICY: &str = "sandbox allow-popups allow-popups-to-escape-sandbox allow-same-origin; default-src 'none'; \
    img-src data:; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'";

const FILE_POLICY: &str = "sandbox allow-downloads; default-src 'none'";

/// A phone opens a download by its type. All other types could be taken for a page or a script.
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
    asked: Asked,
) -> Result<Response, Problem> {
    let opened = asked.open(&portal, "its HTML")?;
    let html = opened.decode(&portal, &asked.room, Html).await??;
    let document = html
        .answer
        .then_some(html.output)
        .ok_or(Problem::NotFound)?;
    let document = match &asked.reader.visitor {
        // The person's mail program has no server now.
        Some(visitor) => {
            let form = format!(" href=\"{}", visitor.form_for("").replace('&', "&amp;"));
            String::from_utf8_lossy(&document)
                .replace(" href=\"mailto:", &form)
                .into_bytes()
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
    asked: Asked,
) -> Result<Response, Problem> {
    let number = asked.number.ok_or(Problem::NotFound)?;
    let opened = asked.open(&portal, &format!("attachment {number}"))?;
    opened.attachment(&portal, &asked.room, number).await
}

pub(super) async fn source(
    State(portal): State<Arc<Portal>>,
    asked: Asked,
) -> Result<Response, Problem> {
    asked
        .reader
        .open(&portal, asked.id, "the original")?
        .source(&portal)
        .await
}

impl Opened {
    /// The first one has number 1.
    pub(crate) async fn attachment(
        &self,
        portal: &Portal,
        room: &Room,
        number: usize,
    ) -> Result<Response, Problem> {
        let at = number.checked_sub(1).ok_or(Problem::NotFound)?;
        let file = self.decode(portal, room, Attachment(at)).await??;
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

    /// Only the header is in memory.
    pub(crate) async fn source(&self, portal: &Portal) -> Result<Response, Problem> {
        let mut body = self.body(portal).await?;
        let mut header = Vec::new();
        let mut searched = 0;
        // The node accepts no message with a long header.
        while self.is_personal && memmem::find(&header[searched..], b"\r\n\r\n").is_none() {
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

fn download(name: &str, media_type: &str, content: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, media_type.to_owned()),
        (header::CONTENT_DISPOSITION, content_disposition(name)),
        (header::CONTENT_SECURITY_POLICY, FILE_POLICY.to_owned()),
    ];
    (headers, content).into_response()
}
