//! The HTTP API for customers' programs: JSON, with a token. Errors are in `failure.rs`.
//!
//! Fields and values of the first release stay. Newer ones stand beside them.
//!
//! An unknown field or parameter is refused, never ignored: the request would do more than the program wants. So every
//! type that is read from a request has `deny_unknown_fields`.

mod domains;
mod mail;
mod notices;
mod recipients;

use std::num::NonZeroUsize;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use holdfast_cluster::now;
use holdfast_ledger::account::{Account, Scopes};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::Timestamp;
use serde::de::DeserializeOwned;

use super::{Client, Portal, RECIPIENTS_OCTETS_MAX, setup};
use crate::accounts::{TokenError, bearer};
use crate::audit::Person;
use crate::portal::failure::Failure;
use crate::portal::page::Problem;
use crate::portal::request::{BODY_TIME_MAX, domain_of, whole};

pub(super) fn router() -> Router<Arc<Portal>> {
    Router::new()
        .route("/addresses", get(setup::addresses))
        .route("/domains", get(domains::list))
        .route("/domains/{domain}", get(domains::show))
        .route("/domains/{domain}/deliver", post(domains::deliver))
        .route("/domains/{domain}/grace/end", post(domains::end_grace))
        .route("/domains/{domain}/outages", get(domains::outages))
        .route("/domains/{domain}/notices", get(notices::sent))
        .route(
            "/domains/{domain}/targets",
            get(notices::list).post(notices::add),
        )
        .route(
            "/domains/{domain}/targets/{target}",
            delete(notices::remove),
        )
        .route(
            "/domains/{domain}/targets/{target}/confirm",
            post(notices::confirm),
        )
        .route(
            "/domains/{domain}/targets/{target}/test",
            post(notices::test),
        )
        .route("/domains/{domain}/mail", get(mail::list).post(mail::change))
        .route(
            "/domains/{domain}/recipients",
            get(recipients::list)
                .post(recipients::change)
                .layer(DefaultBodyLimit::max(RECIPIENTS_OCTETS_MAX)),
        )
        .route("/domains/{domain}/recipients/lost", get(recipients::lost))
        .route(
            "/domains/{domain}/recipients/confirm",
            post(recipients::confirm),
        )
}

/// The token of a request, the client's address, and the parameters. A route that names none allows none.
pub(super) struct Bearer<Q = Nothing> {
    token: String,
    client: Client,
    query: Q,
}

/// No fields, or no parameters.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// Names the grace or the loss that a program confirms.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    id: u64,
}

impl<Q: DeserializeOwned + Send> FromRequestParts<Arc<Portal>> for Bearer<Q> {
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
        // This comes before the body is read, because a body costs memory and time.
        account(portal, &token, NONE)?;
        let query = Query::try_from_uri(&parts.uri);
        let Query(query) = query.map_err(|error| Problem::BadQuery(error.body_text()))?;
        Ok(Self {
            token,
            client,
            query,
        })
    }
}

/// The JSON body of a request.
struct JsonBody<T>(T);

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

/// The body of a request that needs none: empty, or without fields.
struct NoBody;

impl FromRequest<Arc<Portal>> for NoBody {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &Arc<Portal>) -> Result<Self, Failure> {
        let (_, body) = whole(request, BODY_TIME_MAX).await?;
        if !body.trim_ascii().is_empty() {
            let wrong = |error| Problem::Wrong(format!("the body must be empty: {error}"));
            serde_json::from_slice::<Option<Nothing>>(&body).map_err(wrong)?;
        }
        Ok(Self)
    }
}

fn account(portal: &Portal, token: &str, wanted: Scopes) -> Result<Account, Failure> {
    let found = bearer(&portal.cluster, token, wanted, now());
    found.map(|(account, _)| account).map_err(|error| Failure {
        status: match error {
            TokenError::Unknown => StatusCode::UNAUTHORIZED,
            TokenError::Scope => StatusCode::FORBIDDEN,
            TokenError::Unreadable => StatusCode::SERVICE_UNAVAILABLE,
        },
        text: error.to_string(),
    })
}

impl<Q> Bearer<Q> {
    /// The account, for the audit. Fails if it has changed too much within the last minute.
    fn person(&self, portal: &Portal, account: Account) -> Result<Person, Failure> {
        portal.may_change(&account.name)?;
        Ok(self.named(account))
    }

    fn named(&self, account: Account) -> Person {
        Person {
            who: account.name,
            from: format!("{} (token)", self.client.0),
        }
    }

    fn domain(
        &self,
        portal: &Portal,
        wanted: Scopes,
        name: &str,
    ) -> Result<(Account, DomainRecord), Failure> {
        let account = account(portal, &self.token, wanted)?;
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
#[serde(deny_unknown_fields)]
struct Page {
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

fn time(at: Option<Timestamp>) -> Option<String> {
    at.map(Timestamp::rfc3339)
}
