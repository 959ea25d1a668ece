//! Reading one message, for an account, a person in an inbox, or a program. Reading changes nothing in the queue.
//!
//! [`Reader::open`] decides who gets a message, and every way to its content begins there. `page.rs` shows it, and
//! `files.rs` sends its parts. A worker decodes it.

pub(crate) mod files;
mod page;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use holdfast_cluster_proto::TraceEvent;
use holdfast_ledger::account::Account;
use holdfast_ledger::inbox::Inbox;
use holdfast_ledger::{KvRead, Refusal, query};
use holdfast_mail::{Domain, Envelope, MessageId};
use holdfast_member::history;
use holdfast_operations::Person;
use holdfast_worker::messages::TooComplex;
use holdfast_worker::{Done, Failed, Job};

use crate::Portal;
use crate::costs::READING;
use crate::find::{self, Row};
use crate::inbox::Visitor;
use crate::page::{Frame, Problem};
use crate::request::SignedIn;
use crate::web::cost::Payer;
use crate::web::{Room, Routes};

/// A larger message can only be downloaded.
const MESSAGE_OCTETS_MAX: u64 = 64 << 20;

/// How long a body may take to come from another node.
const FETCH_TIME_MAX: Duration = Duration::from_secs(30);

/// The routes below the address of a message.
pub(crate) fn routes(payer: Payer) -> Routes<Arc<Portal>> {
    let cost = READING.by(payer);
    Routes::new()
        .route("/", get(page::show), cost)
        .route("/html", get(files::html), cost)
        .route("/attachments/{number}", get(files::attachment), cost)
        .route("/message.eml", get(files::source), cost)
}

/// Who asks for a message.
pub(crate) struct Reader {
    domain: Domain,
    /// `None`: all mail of the domain.
    inbox: Option<Inbox>,
    /// Why an account sees only what the list has.
    pub(crate) refusal: Option<Refusal>,
    person: Person,
}

/// A message that the reader may read.
pub(crate) struct Opened {
    pub(crate) envelope: Envelope,
    /// The reader must not learn of blind copies.
    is_personal: bool,
}

/// Why a message is not shown. The original can still be downloaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it is larger than {} MB", MESSAGE_OCTETS_MAX >> 20)]
    Large,
    #[error("{0}")]
    Complex(TooComplex),
    #[error("it takes too much memory or time to show")]
    Costly,
}

impl Reader {
    pub(crate) fn of_account(
        view: &dyn KvRead,
        domain: Domain,
        account: &Account,
        person: Person,
    ) -> Result<Self, Problem> {
        Ok(Self {
            refusal: query::reading_refusal(view, &domain, account)?,
            domain,
            inbox: None,
            person,
        })
    }

    pub(crate) fn of_visitor(visitor: &Visitor) -> Self {
        Self {
            domain: visitor.domain.clone(),
            inbox: Some(visitor.inbox.clone()),
            refusal: None,
            person: visitor.person(),
        }
    }

    /// The reader's rows of the message. Another one's message is not found.
    fn rows(&self, view: &dyn KvRead, id: MessageId) -> Result<Vec<Row>, Problem> {
        let mut rows = find::rows(view, &self.domain, &[id])?;
        if let Some(inbox) = &self.inbox {
            rows.retain(|row| crate::inbox::STATES.contains(&row.state()));
            rows = Vec::from_iter(find::in_inbox(view, &self.domain, inbox, rows)?);
        }
        if rows.is_empty() {
            Err(Problem::NotFound)
        } else {
            Ok(rows)
        }
    }

    /// Gives access to the content, and enters that in the history. `what` is the part that is read.
    pub(crate) fn open(
        &self,
        portal: &Portal,
        id: MessageId,
        what: &str,
    ) -> Result<Opened, Problem> {
        let view = portal.cluster.view();
        if self.refusal.is_some() || !self.rows(&view, id)?.iter().any(Row::has_content) {
            return Err(Problem::NotFound);
        }
        let envelope = query::envelope(&view, id)?.ok_or(Problem::NotFound)?;
        portal.cluster.note(TraceEvent {
            domain: self.domain.to_string(),
            by: self.person.who.clone(),
            client: self.person.from.clone(),
            text: what.to_owned(),
            ..history::about(history::READ, id)
        });
        Ok(Opened {
            envelope,
            is_personal: self.inbox.is_some(),
        })
    }
}

impl Opened {
    /// Has a worker take something from the message. The room grows by what is taken, and by a copy of it.
    pub(crate) async fn decode<T, J: Job<Answer = Result<T, TooComplex>>>(
        &self,
        portal: &Portal,
        room: &Room,
        job: J,
    ) -> Result<Result<Done<T>, Unreadable>, Problem> {
        let len = self.envelope.body.len;
        if len > MESSAGE_OCTETS_MAX {
            return Ok(Err(Unreadable::Large));
        }
        // All at once, so that the worker hardly ever waits for the room of its result.
        room.grow(2 * len).await?;
        let mut body = self.body(portal).await?;
        let mut content = Vec::with_capacity(len as usize);
        while let Some(piece) = body.next().await.map_err(not_read)? {
            content.extend_from_slice(&piece);
        }
        let ready = match holdfast_worker::begin(room.customer(), job, &[&content]).await {
            Err(Failed::TooCostly) => return Ok(Err(Unreadable::Costly)),
            ready => ready?,
        };
        drop(content);
        room.give_back((2 * len).saturating_sub(2 * ready.octets()));
        room.grow((2 * ready.octets()).saturating_sub(2 * len))
            .await?;
        let Done { answer, output } = ready.take().await?;
        Ok(answer
            .map(|answer| Done { answer, output })
            .map_err(Unreadable::Complex))
    }

    async fn body(&self, portal: &Portal) -> Result<holdfast_cluster::BodyReader, Problem> {
        let opened = tokio::time::timeout(
            FETCH_TIME_MAX,
            portal.cluster.bodies().read(&self.envelope.body),
        );
        opened.await.map_err(not_read)?.map_err(not_read)
    }
}

fn not_read(error: impl std::fmt::Display) -> Problem {
    tracing::warn!("a message cannot be shown: {error}");
    Problem::Unable("this node cannot get the message".to_owned())
}

impl From<Unreadable> for Problem {
    fn from(why: Unreadable) -> Self {
        Self::BadQuery(format!("The message can only be downloaded: {why}"))
    }
}

/// A browser's request below the address of a message, in a domain's list or in an inbox.
pub(crate) struct Asked {
    reader: Reader,
    id: MessageId,
    /// Of an attachment, from 1.
    number: Option<usize>,
    frame: Frame,
    /// The address of the list.
    list: String,
    room: Room,
}

impl FromRequestParts<Arc<Portal>> for Asked {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        let not_found = || Problem::NotFound.into_response();
        let path = Path::<HashMap<String, String>>::from_request_parts(parts, portal).await;
        let Path(path) = path.map_err(|_| not_found())?;
        let (reader, frame, list) = if let Some(name) = path.get("domain") {
            let who = SignedIn::from_request_parts(parts, portal).await;
            who.and_then(|who| of_account(portal, &who, name))
                .map_err(IntoResponse::into_response)?
        } else {
            let visitor = Visitor::from_request_parts(parts, portal).await?;
            (
                Reader::of_visitor(&visitor),
                visitor.frame(),
                "/inbox".to_owned(),
            )
        };
        Ok(Self {
            id: path
                .get("id")
                .and_then(|id| id.parse().ok())
                .ok_or_else(not_found)?,
            number: path.get("number").and_then(|number| number.parse().ok()),
            reader,
            frame,
            list,
            room: Room::from_request_parts(parts, portal)
                .await
                .map_err(IntoResponse::into_response)?,
        })
    }
}

fn of_account(
    portal: &Portal,
    who: &SignedIn,
    name: &str,
) -> Result<(Reader, Frame, String), Problem> {
    let domain = who.domain(portal, name)?.name;
    let frame = Frame::of(who, domain.as_str(), "mail");
    let list = format!("/d/{domain}/mail");
    let reader = Reader::of_account(
        &portal.cluster.view(),
        domain,
        &who.session.account,
        who.person(),
    )?;
    Ok((reader, frame, list))
}
