//! The HTTP API: JSON, with a token. The routes for customers' programs are here, and those for billing systems in
//! `provider/`. `description.rs` makes the OpenAPI document of their types. Errors are in `failure.rs`.
//!
//! Fields and values of the first release stay. Newer ones stand beside them.
//!
//! An unknown field or parameter is refused, never ignored: the request would do more than the program wants. So every
//! type that is read from a request has `deny_unknown_fields`.

mod addresses;
mod description;
mod domains;
pub(crate) mod failure;
mod links;
mod mail;
mod message;
mod notices;
mod pause;
mod provider;
mod recipients;
mod signing;

use std::num::NonZeroUsize;
use std::sync::Arc;

use aide::axum::routing::{delete_with, get_with, post_with};
use aide::transform::{TransformOperation, TransformPathItem};
use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::{Account, Scopes};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::Timestamp;
use holdfast_operations::Person;
use holdfast_operations::accounts::bearer;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use super::{Client, Portal};
use crate::costs::{
    API_CHANGE, API_LIST, API_PROMPT, API_READ, API_READING, API_RECIPIENTS, API_REMEDY,
};
use crate::customer::session::domain_of;
use crate::page::Problem;
use crate::web::{ApiRoutes, Routes};
use description::needs;
use failure::{Error, Failure};
pub(crate) use provider::provider_of;

pub(super) fn router() -> Routes<Arc<Portal>> {
    description::described(routes())
}

fn routes() -> ApiRoutes<Arc<Portal>> {
    let of_domain = ApiRoutes::new()
        .route(
            "/",
            get_with(
                domains::show,
                needs(READ, "get_domain", "The state of a domain"),
            ),
            API_READ,
        )
        .route(
            "/deliver",
            post_with(
                domains::deliver,
                needs(DELIVER, "deliver", "Start delivery, also of refused mail"),
            ),
            API_PROMPT,
        )
        .route(
            "/pause",
            get_with(
                pause::show,
                needs(READ, "get_pause", "The pause of delivery"),
            ),
            API_READ,
        )
        .route(
            "/pause",
            post_with(
                pause::set,
                needs(
                    SETTINGS,
                    "pause_delivery",
                    "Pause delivery, or give the pause another end",
                ),
            ),
            API_CHANGE,
        )
        .route(
            "/pause",
            delete_with(pause::end, needs(SETTINGS, "end_pause", "End the pause")),
            API_CHANGE,
        )
        .route(
            "/grace/end",
            post_with(
                domains::end_grace,
                needs(MAIL, "end_grace", "Apply the shorter queue lifetime now"),
            ),
            API_CHANGE,
        )
        .route(
            "/outages",
            get_with(
                domains::outages,
                needs(READ, "list_outages", "The outages, the newest first"),
            ),
            API_READ,
        )
        .route(
            "/notices",
            get_with(
                notices::sent,
                needs(READ, "list_notices", "The last notices"),
            ),
            API_READ,
        )
        .route(
            "/targets",
            get_with(
                notices::list,
                needs(
                    READ,
                    "list_targets",
                    "The mailboxes and webhooks that get notices",
                ),
            ),
            API_READ,
        )
        .route(
            "/targets",
            post_with(
                notices::add,
                needs(SETTINGS, "add_target", "Add a mailbox or a webhook"),
            ),
            API_CHANGE,
        )
        .route(
            "/targets/{target}",
            delete_with(
                notices::remove,
                needs(SETTINGS, "remove_target", "Remove a target"),
            ),
            API_REMEDY,
        )
        .route(
            "/targets/{target}/confirm",
            post_with(
                notices::confirm,
                needs(
                    SETTINGS,
                    "confirm_target",
                    "Confirm a mailbox with its code",
                ),
            ),
            API_CHANGE,
        )
        .route(
            "/targets/{target}/test",
            post_with(notices::test, needs(SETTINGS, "test_target", "Send a test")),
            API_CHANGE,
        )
        .route(
            "/signing",
            get_with(
                signing::show,
                needs(
                    READ,
                    "get_signing",
                    "The keys for DKIM, with their DNS records",
                ),
            ),
            API_READ,
        )
        .route(
            "/signing",
            delete_with(
                signing::stop,
                needs(SETTINGS, "stop_signing", "Delete the private keys"),
            ),
            API_REMEDY,
        )
        .route(
            "/signing/keys",
            post_with(
                signing::make_key,
                needs(
                    SETTINGS,
                    "make_signing_key",
                    "Make the first key, or the next one",
                ),
            ),
            API_CHANGE,
        )
        .route(
            "/signing/check",
            post_with(
                signing::check,
                needs(READ, "check_signing", "Whether replies will pass DMARC"),
            ),
            API_PROMPT,
        )
        .route(
            "/mail",
            get_with(
                mail::list,
                needs(READ, "list_mail", "Open or finished mail"),
            ),
            API_LIST,
        )
        .route(
            "/mail",
            post_with(
                mail::change,
                needs(MAIL, "change_mail", "An action on mail"),
            ),
            API_CHANGE,
        )
        .route(
            "/mail/{id}",
            get_with(
                message::show,
                needs(FETCH, "read_message", "The content of a message"),
            ),
            API_READING,
        )
        .route(
            "/mail/{id}/attachments/{number}",
            get_with(
                message::attachment,
                needs(FETCH, "get_attachment", "An attachment"),
            ),
            API_READING,
        )
        .route(
            "/mail/{id}/message.eml",
            get_with(
                message::source,
                needs(FETCH, "get_original", "A message as it is stored"),
            ),
            API_READING,
        )
        .route(
            "/links",
            post_with(
                links::make,
                needs(LINKS, "make_links", "Make links to inboxes"),
            ),
            API_CHANGE,
        )
        .route(
            "/links/{mailbox}",
            delete_with(
                links::revoke,
                needs(LINKS, "revoke_links", "End the links to an inbox"),
            ),
            API_REMEDY,
        )
        .route(
            "/recipients",
            get_with(
                recipients::list,
                needs(READ, "list_recipients", "The list of recipients"),
            ),
            API_LIST,
        )
        .route(
            "/recipients",
            post_with(
                recipients::change,
                needs(SETTINGS, "change_recipients", "Change the list"),
            ),
            API_RECIPIENTS,
        )
        .route(
            "/recipients/lost",
            get_with(
                recipients::lost,
                needs(
                    READ,
                    "list_lost_recipients",
                    "The names that the list has lost",
                ),
            ),
            API_LIST,
        )
        .route(
            "/recipients/confirm",
            post_with(
                recipients::confirm,
                needs(SETTINGS, "confirm_lost_recipients", "Reject the lost names"),
            ),
            API_CHANGE,
        );
    ApiRoutes::new()
        .route(
            "/addresses",
            get_with(
                addresses::show,
                needs(NONE, "get_addresses", "The addresses of the nodes"),
            ),
            API_READ,
        )
        .route(
            "/domains",
            get_with(
                domains::list,
                needs(READ, "list_domains", "The domains of the account"),
            ),
            API_LIST,
        )
        .nest("/domains/{domain}", of_domain)
        .nest("/operator", provider::routes())
}

/// Every route can answer 503, before it looks at the token.
fn may_be_unavailable(mut route: TransformPathItem<'_>) -> TransformPathItem<'_> {
    let about = "This node cannot answer now: for example, it is under maintenance, or is catching up with the others. \
                 Repeat the request after the seconds in `Retry-After`, at any node.";
    let it = route.inner_mut();
    let methods = [
        &mut it.get,
        &mut it.post,
        &mut it.put,
        &mut it.patch,
        &mut it.delete,
    ];
    for operation in methods.into_iter().flatten() {
        let _described = TransformOperation::new(operation)
            .response_with::<503, Json<Error>, _>(|it| it.description(about));
    }
    route
}

/// The token in the header (RFC 6750 section 2.1).
fn token(parts: &Parts) -> Result<String, Failure> {
    let token = (parts.headers.get(header::AUTHORIZATION))
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, token)| token.trim().to_owned());
    token.ok_or_else(|| {
        Failure::new(
            StatusCode::UNAUTHORIZED,
            "The request has no token. Add the header `Authorization: Bearer holdfast_…`."
                .to_owned(),
        )
    })
}

fn parameters<Q: DeserializeOwned>(parts: &Parts) -> Result<Q, Problem> {
    let query = Query::try_from_uri(&parts.uri)
        .map_err(|error| Problem::BadQuery(in_plain_words(&error.body_text())));
    query.map(|Query(query)| query)
}

/// Without the words with which axum's texts begin.
fn in_plain_words(text: &str) -> String {
    let beginnings = [
        (
            "Failed to deserialize the JSON body into the target type: ",
            "The body is wrong: ",
        ),
        (
            "Failed to parse the request body as JSON: ",
            "The body is not JSON: ",
        ),
        (
            "Failed to deserialize query string: ",
            "A parameter is wrong: ",
        ),
    ];
    beginnings
        .iter()
        .fold(text.to_owned(), |text, (theirs, ours)| {
            text.replacen(theirs, ours, 1)
        })
}

/// The token of a request, the client's address, and the parameters. A route that names none allows none.
struct Bearer<Q = Nothing> {
    token: String,
    client: Client,
    query: Q,
}

/// No fields, or no parameters.
#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Nothing {}

/// Names the grace or the loss that a program confirms.
#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    id: u64,
}

impl<Q: DeserializeOwned + Send> FromRequestParts<Arc<Portal>> for Bearer<Q> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Failure> {
        let client = Client::from_request_parts(parts, portal).await?;
        let token = token(parts)?;
        account(portal, &token, NONE)?;
        let query = parameters(parts)?;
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
        let read = Json::<T>::from_request(request, &()).await;
        let Json(value) = read.map_err(|rejection| {
            Failure::new(rejection.status(), in_plain_words(&rejection.body_text()))
        })?;
        Ok(Self(value))
    }
}

/// The body of a request that needs none: empty, or without fields.
struct NoBody;

impl FromRequest<Arc<Portal>> for NoBody {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &Arc<Portal>) -> Result<Self, Failure> {
        let body = Bytes::from_request(request, &()).await;
        let body = body.map_err(|error| Problem::Wrong(error.to_string()))?;
        if !body.trim_ascii().is_empty() {
            let wrong = |error| Problem::Wrong(format!("the body must be empty: {error}"));
            serde_json::from_slice::<Option<Nothing>>(&body).map_err(wrong)?;
        }
        Ok(Self)
    }
}

fn account(portal: &Portal, token: &str, wanted: Scopes) -> Result<Account, Failure> {
    Ok(bearer(&portal.cluster, token, wanted, now())?.0)
}

/// The account whose token a request has.
pub(crate) fn account_of(portal: &Portal, parts: &Parts) -> Option<Account> {
    account(portal, &token(parts).ok()?, NONE).ok()
}

impl<Q> Bearer<Q> {
    /// The account, for the audit.
    fn person(&self, account: Account) -> Person {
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
    links: false,
};
const READ: Scopes = Scopes { read: true, ..NONE };
const DELIVER: Scopes = Scopes {
    deliver: true,
    ..NONE
};
const FETCH: Scopes = Scopes {
    fetch: true,
    ..NONE
};
const LINKS: Scopes = Scopes {
    links: true,
    ..NONE
};
const MAIL: Scopes = Scopes { mail: true, ..NONE };
const SETTINGS: Scopes = Scopes {
    settings: true,
    ..NONE
};

/// A part of a sorted list: at most `limit` entries after `after`. Without these, the whole list.
#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Page {
    /// The `after` of the last answer.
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
    fn next(&self, shown: usize, last: Option<&str>) -> Option<String> {
        last.filter(|_| shown >= self.limit()).map(str::to_owned)
    }
}

/// A time in RFC 3339, in UTC.
#[derive(serde::Serialize, JsonSchema)]
#[schemars(inline, extend("format" = "date-time"))]
struct Time(String);

impl From<Timestamp> for Time {
    fn from(at: Timestamp) -> Self {
        Self(at.rfc3339())
    }
}

fn time(at: Option<Timestamp>) -> Option<Time> {
    at.map(Time::from)
}

/// Why a domain is not green.
#[derive(serde::Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
struct DomainProblem {
    /// A fixed word, such as `unprotected` or `down`.
    kind: String,
    since: Option<Time>,
    what: String,
    fix: String,
}
