//! The HTTP API for customers' programs: JSON, with a token.
//!
//! `GET /api/v1/addresses`, `GET /api/v1/domains`, `GET /api/v1/domains/D`, `GET /api/v1/domains/D/mail`,
//! `POST /api/v1/domains/D/deliver`, `POST /api/v1/domains/D/mail`,
//! `GET` and `POST /api/v1/domains/D/recipients`. Errors are in `failure.rs`.
//!
//! Fields and values of the first release stay. Newer ones stand beside them.

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::routing::get;
use axum::{Json, Router};
use holdfast_cluster::now;
use holdfast_ledger::account::{Account, Scopes};
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, DISPOSE_MAX, Seq};
use holdfast_mail::{Domain, MessageId, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Client, Portal, RECIPIENTS_OCTETS_MAX, mail, overview, setup};
use crate::accounts::{TokenError, bearer};
use crate::audit::Person;
use crate::domains::explain;
use crate::domains::recipients;
use crate::domains::recipients::{Change, Mode};
use crate::mail_search::{State as MailState, Tally};
use crate::pickup::request::{NotStarted, Pending};
use crate::portal::failure::Failure;
use crate::portal::find::{Search, find};
use crate::portal::page::Problem;
use crate::portal::request::{BODY_TIME_MAX, domain_of, whole};
use crate::portal::summary::Summary;

/// Messages in one answer.
const PAGE_MAX: usize = 500;

pub(super) fn router() -> Router<Arc<Portal>> {
    Router::new()
        .route("/addresses", get(setup::addresses))
        .route("/domains", get(domains))
        .route("/domains/{domain}", get(domain))
        .route("/domains/{domain}/deliver", axum::routing::post(deliver))
        .route("/domains/{domain}/mail", get(list).post(dispose))
        .route(
            "/domains/{domain}/recipients",
            get(recipients_list)
                .post(change_recipients)
                .layer(DefaultBodyLimit::max(RECIPIENTS_OCTETS_MAX)),
        )
}

/// The token of a request, and the client's address.
pub(super) struct Bearer {
    token: String,
    client: Client,
}

impl FromRequestParts<Arc<Portal>> for Bearer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Failure> {
        let client = Client::from_request_parts(parts, portal).await?;
        let given = parts.headers.get(header::AUTHORIZATION);
        // RFC 6750 section 2.1.
        let token = given
            .and_then(|value| value.to_str().ok())
            .and_then(|value| value.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim().to_owned());
        let token = token.ok_or_else(|| Failure {
            status: StatusCode::UNAUTHORIZED,
            text: "The request has no token. Add the header `Authorization: Bearer holdfast_…`."
                .to_owned(),
        })?;
        let bearer = Self { token, client };
        // This comes before the body is read, because a body costs memory and time.
        bearer.account(portal, NONE)?;
        Ok(bearer)
    }
}

/// The JSON body of a request.
pub(super) struct JsonBody<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<Portal>> for JsonBody<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &Arc<Portal>) -> Result<Self, Failure> {
        let (parts, body) = whole(request, BODY_TIME_MAX).await?;
        let request = Request::from_parts(parts, Body::from(body));
        let read = Json::<T>::from_request(request, &()).await;
        let Json(value) = read.map_err(|rejection| Failure {
            status: rejection.status(),
            text: rejection.body_text(),
        })?;
        Ok(Self(value))
    }
}

impl Bearer {
    fn account(&self, portal: &Portal, wanted: Scopes) -> Result<Account, Failure> {
        let found = bearer(&portal.cluster, &self.token, wanted, now());
        found.map(|(account, _)| account).map_err(|error| Failure {
            status: match error {
                TokenError::Unknown => StatusCode::UNAUTHORIZED,
                TokenError::Scope => StatusCode::FORBIDDEN,
                TokenError::Unreadable => StatusCode::SERVICE_UNAVAILABLE,
            },
            text: error.to_string(),
        })
    }

    /// The account, for the audit. Fails if it has changed too much within the last minute.
    fn person(&self, portal: &Portal, account: Account) -> Result<Person, Failure> {
        portal.may_change(&account.name)?;
        Ok(Person {
            who: account.name,
            from: format!("{} (token)", self.client.0),
        })
    }

    fn domain(
        &self,
        portal: &Portal,
        wanted: Scopes,
        name: &str,
    ) -> Result<(Account, DomainRecord), Failure> {
        let account = self.account(portal, wanted)?;
        let record = domain_of(portal, &account.domains, name)?;
        Ok((account, record))
    }
}

const NONE: Scopes = Scopes {
    read: false,
    deliver: false,
    mail: false,
    settings: false,
    send: false,
    fetch: false,
};
const READ: Scopes = Scopes { read: true, ..NONE };
const DELIVER: Scopes = Scopes {
    deliver: true,
    ..NONE
};
const MAIL: Scopes = Scopes { mail: true, ..NONE };
const SETTINGS: Scopes = Scopes {
    settings: true,
    ..NONE
};

/// A part of a sorted list: at most `limit` entries after `after`. Without these, the whole list.
#[derive(serde::Deserialize)]
pub(super) struct Page {
    #[serde(default)]
    after: Option<String>,
    #[serde(default)]
    limit: Option<NonZeroUsize>,
}

impl Page {
    fn limit(&self) -> usize {
        self.limit.map_or(usize::MAX, NonZeroUsize::get)
    }

    /// The `after` of the next request. `None`: there are no more entries.
    fn next<'a>(&self, shown: usize, last: Option<&'a str>) -> Option<&'a str> {
        last.filter(|_| shown >= self.limit())
    }
}

async fn domains(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Query(page): Query<Page>,
) -> Result<Json<Value>, Failure> {
    let account = bearer.account(&portal, READ)?;
    let names = overview::names_after(&account.domains, page.after.as_deref(), page.limit());
    let mut list = Vec::new();
    for name in names {
        if let Some(record) = query::domain(&portal.cluster.view(), name)? {
            list.push(domain_json(&portal, &record)?);
        }
    }
    let after = page.next(names.len(), names.last().map(Domain::as_str));
    Ok(Json(json!({"domains": list, "after": after})))
}

async fn domain(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    Ok(Json(domain_json(&portal, &record)?))
}

fn domain_json(portal: &Portal, record: &DomainRecord) -> Result<Value, Failure> {
    let summary = Summary::read(portal, record)?;
    let status = &summary.status;
    let Tally {
        queued,
        refused,
        on_hold,
        deleted,
        ..
    } = status.tally;
    let time = |at: Option<Timestamp>| at.map(|at| at.rfc3339());
    let server = status.reach.as_ref().map(|reach| {
        json!({
            "up": reach.down.is_none(),
            "since": reach.since.rfc3339(),
            "looked_at": reach.at.rfc3339(),
            "why": reach.down,
            "delivered": status.delivered,
        })
    });
    Ok(json!({
        "name": record.name.as_str(),
        "primary": explain::primary_of(&portal.cluster.view(), record)?,
        "state": summary.state.word(),
        "server": server,
        "queued": queued,
        "refused": refused,
        "on_hold": on_hold,
        "deleted": deleted,
        // Since the beginning of the month, or of the count.
        "given_back": status.given_back.map(|it| it.messages),
        "given_back_since": time(status.given_back.map(|it| it.since)),
        "bytes": status.charged.bytes,
        "quota_bytes": status.policy.quota_bytes,
        "quota_messages": status.policy.quota_messages,
        "quota_used_percent": status.quota_used(),
        "oldest_at": time(status.oldest_at),
        "next_try_at": time(status.next_try_at),
        "last_reply": status.last_reply,
        "says": summary.text,
        // The names of the first release.
        "held": queued,
        "kept_back": on_hold,
    }))
}

async fn deliver(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, DELIVER, &name)?;
    let (pending, outcome) = match overview::start(&portal, bearer.client.0, &record).await {
        Ok(started) => started,
        Err(why @ NotStarted::TooOften) => {
            return Err(Failure {
                status: StatusCode::TOO_MANY_REQUESTS,
                text: why.to_string(),
            });
        }
        Err(why) => return Err(Problem::Unable(why.to_string()).into()),
    };
    let queued = query::pending(&portal.cluster.view(), &record.name)?;
    let mut came = json!({"messages": null, "outcome": outcome.word(), "queued": queued});
    match pending {
        Pending::Known(messages) => came["messages"] = json!(messages),
        Pending::Started | Pending::Uncounted => came["started"] = json!("a moment ago"),
    }
    Ok(Json(came))
}

/// An unknown filter is refused. Without it, the list would have more mail than the program wants, and a program may
/// delete what is in the list.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Filters {
    #[serde(default)]
    state: String,
    #[serde(default)]
    q: String,
    #[serde(default)]
    after: Option<u64>,
    #[serde(default)]
    limit: Option<usize>,
}

async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    Query(filters): Query<Filters>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let states = match filters.state.as_str() {
        "" => vec![],
        state => vec![mail::named(state)?],
    };
    let search = Search {
        states,
        text: filters.q,
        after: filters.after.map(Seq),
        limit: filters.limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX),
    };
    let found = find(&portal, &record.name, &search).await?;
    let next_try = portal.copies.next_try(&record.name, now());
    let list: Vec<Value> = found
        .mail
        .iter()
        .map(|(mail, subject)| {
            let next_try_at = match mail.state {
                MailState::Queued => next_try,
                _ => mail.row.retry_at,
            };
            json!({
                "id": mail.row.message.to_string(),
                "status": mail.state.word(),
                // The name and the values of the first release.
                "state": mail.state.as_str(),
                "from": mail.envelope.reverse_path.as_str(),
                "to": mail.recipients().collect::<Vec<_>>(),
                "subject": subject,
                "bytes": mail.envelope.body.len,
                "received_at": mail.envelope.received_at.rfc3339(),
                "attempts": mail.row.attempts,
                "last_reply": mail.row.last_reply,
                "next_try_at": next_try_at.map(|at| at.rfc3339()),
                "retry_at": mail.row.retry_at.map(|at| at.rfc3339()),
                "discard_at": mail.row.discard_at.map(|at| at.rfc3339()),
            })
        })
        .collect();
    Ok(Json(
        json!({"mail": list, "after": found.next.map(|seq| seq.0)}),
    ))
}

/// What to do with which messages.
#[derive(serde::Deserialize)]
pub(super) struct Order {
    how: String,
    ids: Vec<String>,
}

async fn dispose(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(order): JsonBody<Order>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, MAIL, &name)?;
    let wrong = |why: String| Failure::from(Problem::Wrong(why));
    let how = mail::disposal(&order.how).ok_or_else(|| {
        wrong("`how` must be hold, release, delete, undelete, requeue or bounce".to_owned())
    })?;
    let messages: Vec<MessageId> = order
        .ids
        .iter()
        .map(|id| id.parse())
        .collect::<Result<_, _>>()
        .map_err(|_| wrong("`ids` has a value that is not a message id".to_owned()))?;
    // An empty list would mean all mail of the domain.
    if messages.is_empty() || messages.len() > DISPOSE_MAX {
        return Err(wrong(format!(
            "`ids` must name 1 to {DISPOSE_MAX} messages"
        )));
    }
    let person = bearer.person(&portal, account)?;
    let changed = mail::change(&portal, &person, &record.name, how, messages).await?;
    Ok(Json(json!({"messages": changed})))
}

async fn recipients_list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    Query(page): Query<Page>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let view = portal.cluster.view();
    let names = query::recipients(&view, &record.name, page.after.as_deref(), page.limit())?;
    let mode = Mode::of(&query::policy(&view, &record.name)?).name();
    let after = page.next(names.len(), names.last().map(String::as_str));
    Ok(Json(
        json!({"mode": mode, "recipients": names, "after": after}),
    ))
}

#[derive(serde::Deserialize)]
pub(super) struct ListChange {
    #[serde(default)]
    add: Vec<String>,
    #[serde(default)]
    remove: Vec<String>,
    /// Empty the list first.
    #[serde(default)]
    clear: bool,
    /// `any`, `listed` or `verify`.
    mode: Option<String>,
}

async fn change_recipients(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(asked): JsonBody<ListChange>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, SETTINGS, &name)?;
    let domain = record.name;
    let names = |list: &[String]| {
        let parse = |text: &String| recipients::parse(text, &domain);
        let parsed = list.iter().map(parse).collect::<Result<Vec<_>, _>>();
        parsed.map_err(|why| Failure::from(Problem::Wrong(why.to_string())))
    };
    let change = Change {
        add: names(&asked.add)?,
        remove: names(&asked.remove)?,
        clear: asked.clear,
    };
    let mode = asked.mode.map(|mode| {
        let wrong = || {
            Problem::Wrong(format!(
                "`mode` must be any, listed or verify, not {mode:?}"
            ))
        };
        Mode::named(&mode).ok_or_else(wrong)
    });
    let mode = mode.transpose()?;
    let (added, removed) = (change.add.len(), change.remove.len());
    let person = bearer.person(&portal, account)?;
    portal.change_recipients(&person, &domain, change).await?;
    if let Some(mode) = mode {
        let change = mode.change();
        let command = Command::SetPolicy { domain, change };
        portal.change(&person, command).await?;
    }
    Ok(Json(json!({"added": added, "removed": removed})))
}
