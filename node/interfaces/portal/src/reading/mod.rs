//! Reading one message, for an account, a person in an inbox, or a program. Reading changes nothing in the queue.
//!
//! [`Reader::open`] decides who may read a message, and every access to content begins there. `page.rs` shows the
//! message, and `files.rs` sends its parts. `preview.rs` has its first line, for a list. A decoder process parses it.
//! `arrival.rs` says what has become of received mail, and `progress.rs` of sent mail.

pub(crate) mod arrival;
pub(crate) mod files;
mod invitation;
mod page;
pub(crate) mod preview;
pub(crate) mod progress;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Path};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_decoder::messages::{Read, Searched, Take, TooComplex};
use holdfast_decoder::{Failed, JobResult};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{KvRead, Refusal, query};
use holdfast_mail::{Domain, Envelope, MessageId};
use holdfast_operations::Person;
use holdfast_operations::mail_search::words::Words;
use holdfast_operations::mail_search::{MailRow, Rights, Search, whole_header};

use crate::Portal;
use crate::costs::READING;
use crate::customer::session::SignedIn;
use crate::inbox::Visitor;
use crate::page::{Frame, Problem, with_parameter};
use crate::web::bulk::in_own_task;
use crate::web::cost::Payer;
use crate::web::{Reservation, Routes};

/// A larger message can only be downloaded.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;

/// How deeply attached messages may be nested.
const DEPTH_MAX: usize = 8;

/// How long a body may take to come from another node.
const FETCH_TIME_MAX: Duration = Duration::from_secs(30);

/// The time for reading the headers of some messages that have no stored summary.
pub(crate) const HEADERS_TIME_MAX: Duration = Duration::from_secs(2);

/// The routes below a message's path.
pub(crate) fn routes(payer: Payer) -> Routes<Arc<Portal>> {
    let cost = READING.by(payer);
    Routes::new()
        .route("/", get(page::show), cost)
        .route("/html", get(files::html), cost)
        .route("/attachments/{number}", get(files::attachment), cost)
        .route("/message.eml", get(files::source), cost)
}

/// An account or inbox that asks for a message, with its rights.
pub(crate) struct Reader {
    /// Each domain in which the reader has mail. An account reads in one at a time.
    rights: Vec<(Domain, Rights)>,
    /// `None`: an account, which reads all mail of the domain.
    visitor: Option<Visitor>,
    /// Why the account may see only the message's line in the list, and not its content.
    pub(crate) refusal: Option<Refusal>,
    /// `None`: an inbox reads.
    account: Option<Account>,
    person: Person,
}

/// A message that the reader may read.
pub(crate) struct ReadableMessage {
    pub(crate) envelope: Envelope,
    /// The domains whose mail is read. With an alias, that need not be the reader's own.
    owners: Vec<Domain>,
    /// The reader is an inbox, and must not see Bcc recipients.
    hides_bcc: bool,
    /// Leads to an attached message: an attachment's index for each step. Empty: the message itself is meant.
    inside: Vec<usize>,
}

/// A search through the content of a reader's messages. Each domain's history has one entry for it.
pub(crate) struct ContentSearch<'a> {
    reader: &'a Reader,
    portal: &'a Portal,
}

/// Why a message is not shown. The original can still be downloaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it is larger than {} MB", MESSAGE_BYTES_MAX >> 20)]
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
            rights: vec![(domain.clone(), Rights::account(view, &domain, account)?)],
            visitor: None,
            account: Some(account.clone()),
            person,
        })
    }

    pub(crate) fn of_visitor(visitor: &Visitor) -> Self {
        let rights = |(domain, inbox): (&Domain, _)| (domain.clone(), Rights::inbox(domain, inbox));
        Self {
            rights: visitor.domains().map(rights).collect(),
            visitor: Some(visitor.clone()),
            refusal: None,
            account: None,
            person: visitor.person(),
        }
    }

    /// The rows of the message that the reader may see. Any other message gives [`Problem::NotFound`].
    pub(crate) fn rows(&self, view: &dyn KvRead, id: MessageId) -> Result<Vec<MailRow>, Problem> {
        let mut rows = Vec::new();
        for (_, rights) in &self.rights {
            rows.extend(Search::all(rights.clone()).message_rows(view, id)?);
        }
        if rows.is_empty() {
            Err(Problem::NotFound)
        } else {
            Ok(rows)
        }
    }

    /// Grants access to the content, and records that in the node's history. `what` names the part that is read.
    pub(crate) fn open(
        &self,
        portal: &Portal,
        id: MessageId,
        what: &str,
    ) -> Result<ReadableMessage, Problem> {
        let opened = self.open_unrecorded(portal, id)?;
        for domain in &opened.owners {
            self.note(portal, domain, what, history::about(history::READ, id));
        }
        Ok(opened)
    }

    pub(crate) fn search<'a>(&'a self, portal: &'a Portal) -> Result<ContentSearch<'a>, Problem> {
        portal.count_use(&format!("search of {}", self.person.who))?;
        for (domain, _) in &self.rights {
            let what = "the texts of the inbox, in a search";
            self.note(portal, domain, what, history::trace_event(history::READ));
        }
        Ok(ContentSearch {
            reader: self,
            portal,
        })
    }

    fn open_unrecorded(&self, portal: &Portal, id: MessageId) -> Result<ReadableMessage, Problem> {
        let view = portal.cluster.view();
        let rows = self.rows(&view, id)?;
        if self.refusal.is_some() || !rows.iter().any(MailRow::has_content) {
            return Err(Problem::NotFound);
        }
        let mut owners = Vec::from_iter(rows.into_iter().map(|row| row.domain));
        owners.dedup();
        Ok(ReadableMessage {
            owners,
            envelope: query::envelope(&view, id)?.ok_or(Problem::NotFound)?,
            hides_bcc: self.visitor.is_some(),
            inside: Vec::new(),
        })
    }

    fn note(&self, portal: &Portal, owner: &Domain, what: &str, event: TraceEvent) {
        portal.cluster.note(TraceEvent {
            domain: owner.to_string(),
            by: self.person.who.clone(),
            client: self.person.from.clone(),
            text: what.to_owned(),
            ..event
        });
    }
}

impl ContentSearch<'_> {
    /// Whether each word is in the message's header or text, in the name of a file, or in one of `addresses`.
    /// `None`: that is not known, because the message has no content, or can only be downloaded.
    pub(crate) async fn finds(
        &self,
        memory: &Reservation,
        row: &MailRow,
        addresses: &[&str],
        words: &Words,
    ) -> Result<Option<bool>, Problem> {
        if words.missing_in(row.summary(), addresses).is_empty() {
            return Ok(Some(true));
        }
        let opened = match self.reader.open_unrecorded(self.portal, row.id) {
            Err(Problem::NotFound) => return Ok(None),
            opened => opened?,
        };
        let header = whole_header(&self.portal.cluster, row.id).await?;
        let missing = words.missing_in(header.as_ref().unwrap_or(row.summary()), addresses);
        if missing.is_empty() {
            return Ok(Some(true));
        }
        let found = opened
            .decode(self.portal, memory, Searched(missing))
            .await?;
        let is_found = found.ok().map(|it| it.answer);
        Ok(is_found.filter(|is_found| *is_found || header.is_some()))
    }
}

impl ReadableMessage {
    /// Extracts `what` from the message in a decoder process. The request keeps memory for the result and one copy.
    pub(crate) async fn decode<T: Take + 'static>(
        &self,
        portal: &Portal,
        memory: &Reservation,
        what: T,
    ) -> Result<Result<JobResult<T::Taken>, Unreadable>, Problem> {
        let len = self.envelope.body.len;
        if len > MESSAGE_BYTES_MAX {
            return Ok(Err(Unreadable::Large));
        }
        // Reserve for input and result together, so that a decoder rarely has to wait for memory.
        let decoding = memory.for_decoding(2 * len).await?;
        let mut body = self.body(portal).await?;
        let mut content = Vec::with_capacity(len as usize);
        while let Some(piece) = body.next().await.map_err(not_read)? {
            content.extend_from_slice(&piece);
        }
        let job = Read {
            inside: self.inside.clone(),
            what,
        };
        let customer = memory.customer().to_owned();
        let asking = async move { holdfast_decoder::begin(&customer, job, &[&content[..]]).await };
        let ready = match in_own_task(asking).await? {
            Err(Failed::TooCostly) => return Ok(Err(Unreadable::Costly)),
            ready => ready?,
        };
        decoding.finish(2 * ready.bytes()).await?;
        let JobResult { answer, output } = in_own_task(ready.take()).await??;
        Ok(answer
            .map(|answer| JobResult { answer, output })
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
    Problem::Unable("this server cannot get the message".to_owned())
}

impl From<Unreadable> for Problem {
    fn from(why: Unreadable) -> Self {
        Self::BadQuery(format!("The message can only be downloaded: {why}"))
    }
}

/// A browser's request for a message or a part of it, from a domain's list or from an inbox.
pub(crate) struct MessageRequest {
    reader: Reader,
    id: MessageId,
    /// The number of the requested attachment, from 1.
    number: Option<usize>,
    /// The numbers of the attachments that lead to an attached message.
    inside: Vec<usize>,
    frame: Frame,
    /// The path of the list that shows the message.
    list: String,
    memory: Reservation,
}

impl FromRequestParts<Arc<Portal>> for MessageRequest {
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
            inside: inside(parts).ok_or_else(not_found)?,
            reader,
            frame,
            list,
            memory: Reservation::from_request_parts(parts, portal)
                .await
                .map_err(IntoResponse::into_response)?,
        })
    }
}

impl MessageRequest {
    fn open(&self, portal: &Portal, what: &str) -> Result<ReadableMessage, Problem> {
        let inside = self.inside.iter().map(|number| number - 1).collect();
        Ok(ReadableMessage {
            inside,
            ..self.reader.open(portal, self.id, what)?
        })
    }

    /// The URL of `part` of the message, or of the attached message to which `inside` leads.
    fn link(&self, part: &str, inside: &[usize]) -> String {
        let mail = if self.reader.visitor.is_some() {
            "/mail"
        } else {
            ""
        };
        let steps = Vec::from_iter(inside.iter().map(usize::to_string)).join(".");
        self.frame.link(with_parameter(
            &format!("{}{mail}/{}{part}", self.list, self.id),
            "in",
            &steps,
        ))
    }
}

/// The parameter `in`, such as `2.1`. `None`: it is not valid.
fn inside(parts: &Parts) -> Option<Vec<usize>> {
    let mut parameters =
        url::form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
    let Some((_, steps)) = parameters.find(|(name, _)| name == "in") else {
        return Some(Vec::new());
    };
    let numbers = steps
        .split('.')
        .map(|it| it.parse().ok().filter(|number| *number > 0));
    numbers
        .collect::<Option<Vec<_>>>()
        .filter(|it| it.len() <= DEPTH_MAX)
}

fn of_account(
    portal: &Portal,
    who: &SignedIn,
    name: &str,
) -> Result<(Reader, Frame, String), Problem> {
    let domain = who.domain(portal, name)?.name;
    let frame = Frame::new(who, domain.as_str(), "mail");
    let list = format!("/d/{domain}/mail");
    let reader = Reader::of_account(
        &portal.cluster.view(),
        domain,
        &who.session.account,
        who.person(),
    )?;
    Ok((reader, frame, list))
}
