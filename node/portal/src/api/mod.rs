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
mod mail;
mod message;
mod notices;
mod pause;
mod provider;
mod recipients;
mod signing;

use std::num::NonZeroUsize;
use std::sync::Arc;

use aide::axum::ApiRouter;
use aide::axum::routing::{delete_with, get_with, post_with};
use aide::transform::{TransformOperation, TransformPathItem};
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::{Json, Router};
use holdfast_cluster::now;
use holdfast_ledger::account::{Account, Scopes};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::Timestamp;
use holdfast_operations::Person;
use holdfast_operations::accounts::bearer;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use super::{Client, Portal, RECIPIENTS_OCTETS_MAX};
use crate::failure::{Error, Failure};
use crate::page::Problem;
use crate::request::{BODY_TIME_MAX, domain_of, whole};
use description::needs;

pub(super) fn router() -> Router<Arc<Portal>> {
    description::described(routes())
}

fn routes() -> ApiRouter<Arc<Portal>> {
    let of_domain = ApiRouter::new()
        .api_route(
            "/",
            get_with(
                domains::show,
                needs(READ, "get_domain", "The state of a domain"),
            ),
        )
        .api_route(
            "/deliver",
            post_with(
                domains::deliver,
                needs(DELIVER, "deliver", "Start delivery, also of refused mail"),
            ),
        )
        .api_route(
            "/pause",
            get_with(
                pause::show,
                needs(READ, "get_pause", "The pause of delivery"),
            )
            .post_with(
                pause::set,
                needs(
                    SETTINGS,
                    "pause_delivery",
                    "Pause delivery, or give the pause another end",
                ),
            )
            .delete_with(pause::end, needs(SETTINGS, "end_pause", "End the pause")),
        )
        .api_route(
            "/grace/end",
            post_with(
                domains::end_grace,
                needs(MAIL, "end_grace", "Apply the shorter queue lifetime now"),
            ),
        )
        .api_route(
            "/outages",
            get_with(
                domains::outages,
                needs(READ, "list_outages", "The outages, the newest first"),
            ),
        )
        .api_route(
            "/notices",
            get_with(
                notices::sent,
                needs(READ, "list_notices", "The last notices"),
            ),
        )
        .api_route(
            "/targets",
            get_with(
                notices::list,
                needs(
                    READ,
                    "list_targets",
                    "The mailboxes and webhooks that get notices",
                ),
            )
            .post_with(
                notices::add,
                needs(SETTINGS, "add_target", "Add a mailbox or a webhook"),
            ),
        )
        .api_route(
            "/targets/{target}",
            delete_with(
                notices::remove,
                needs(SETTINGS, "remove_target", "Remove a target"),
            ),
        )
        .api_route(
            "/targets/{target}/confirm",
            post_with(
                notices::confirm,
                needs(
                    SETTINGS,
                    "confirm_target",
                    "Confirm a mailbox with its code",
                ),
            ),
        )
        .api_route(
            "/targets/{target}/test",
            post_with(notices::test, needs(SETTINGS, "test_target", "Send a test")),
        )
        .api_route(
            "/signing",
            get_with(
                signing::show,
                needs(
                    READ,
                    "get_signing",
                    "The keys for DKIM, with their DNS records",
                ),
            )
            .delete_with(
                signing::stop,
                needs(SETTINGS, "stop_signing", "Delete the private keys"),
            ),
        )
        .api_route(
            "/signing/keys",
            post_with(
                signing::make_key,
                needs(
                    SETTINGS,
                    "make_signing_key",
                    "Make the first key, or the next one",
                ),
            ),
        )
        .api_route(
            "/signing/check",
            post_with(
                signing::check,
                needs(READ, "check_signing", "Whether replies will pass DMARC"),
            ),
        )
        .api_route(
            "/mail",
            get_with(
                mail::list,
                needs(READ, "list_mail", "Open or finished mail"),
            )
            .post_with(
                mail::change,
                needs(MAIL, "change_mail", "An action on mail"),
            ),
        )
        .api_route(
            "/mail/{id}",
            get_with(
                message::show,
                needs(FETCH, "read_message", "The content of a message"),
            ),
        )
        .api_route(
            "/mail/{id}/attachments/{number}",
            get_with(
                message::attachment,
                needs(FETCH, "get_attachment", "An attachment"),
            ),
        )
        .api_route(
            "/mail/{id}/message.eml",
            get_with(
                message::source,
                needs(FETCH, "get_original", "A message as it is stored"),
            ),
        )
        .api_route(
            "/recipients",
            get_with(
                recipients::list,
                needs(READ, "list_recipients", "The list of recipients"),
            )
            .post_with(
                recipients::change,
                needs(SETTINGS, "change_recipients", "Change the list"),
            )
            .layer(DefaultBodyLimit::max(RECIPIENTS_OCTETS_MAX)),
        )
        .api_route(
            "/recipients/lost",
            get_with(
                recipients::lost,
                needs(
                    READ,
                    "list_lost_recipients",
                    "The names that the list has lost",
                ),
            ),
        )
        .api_route(
            "/recipients/confirm",
            post_with(
                recipients::confirm,
                needs(SETTINGS, "confirm_lost_recipients", "Reject the lost names"),
            ),
        );
    ApiRouter::new()
        .api_route(
            "/addresses",
            get_with(
                addresses::show,
                needs(NONE, "get_addresses", "The addresses of the nodes"),
            ),
        )
        .api_route(
            "/domains",
            get_with(
                domains::list,
                needs(READ, "list_domains", "The domains of the account"),
            ),
        )
        .nest("/domains/{domain}", of_domain)
        .nest("/operator", provider::routes())
        .with_path_items(may_be_unavailable)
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
    let query =
        Query::try_from_uri(&parts.uri).map_err(|error| Problem::BadQuery(error.body_text()));
    query.map(|Query(query)| query)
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
        // This comes before the body is read, because a body costs memory and time.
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
        let (parts, body) = whole(request, BODY_TIME_MAX).await?;
        let request = Request::from_parts(parts, Body::from(body));
        let read = Json::<T>::from_request(request, &()).await;
        let Json(value) =
            read.map_err(|rejection| Failure::new(rejection.status(), rejection.body_text()))?;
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
    Ok(bearer(&portal.cluster, token, wanted, now())?.0)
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
const FETCH: Scopes = Scopes {
    fetch: true,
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
