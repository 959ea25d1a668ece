//! The HTTP API: JSON, with a bearer token. The routes for customers' programs are here, and those for billing systems
//! in `provider/`. `description.rs` makes the OpenAPI document, in which the doc comments of all `JsonSchema` types
//! appear. Errors are in `failure.rs`.
//!
//! A field that the manual shows keeps its name and its values. No field repeats another one in other words.
//!
//! An unknown field or parameter is refused, never ignored: the request would do more than the program wants. So every
//! type that is read from a request has `deny_unknown_fields`.

mod addresses;
mod description;
mod domains;
mod empty_selectors;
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

use axum::Json;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::{Account, Scopes};
use holdfast_ledger::query::DomainRecord;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::accounts::bearer;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use super::{Client, Portal};
use crate::domain_status::lookup::domain_of;
use crate::page::Problem;
use crate::web::{ApiRoutes, Routes};
use description::{CUSTOMER, api_routes};
use failure::Failure;
pub(crate) use provider::provider_of;

pub(super) fn router() -> Routes<Arc<Portal>> {
    description::described(routes())
}

fn routes() -> ApiRoutes<Arc<Portal>> {
    let of_domain = api_routes! {
        CUSTOMER;
        get "/" => domains::show, API_READ needs READ, "get_domain", "The state of a domain";
        post "/deliver" => domains::deliver, API_TRIGGER needs DELIVER, "deliver",
            "Start delivery, including refused mail";
        get "/pause" => pause::show, API_READ needs READ, "get_pause", "The delivery pause";
        post "/pause" => pause::set, API_CHANGE needs SETTINGS, "pause_delivery",
            "Pause delivery, or change when the pause ends";
        delete "/pause" => pause::end, API_CHANGE needs SETTINGS, "end_pause", "End the pause";
        post "/grace/end" => domains::end_grace, API_CHANGE needs MAIL, "end_grace",
            "Apply the shorter queue lifetime now";
        get "/outages" => domains::outages, API_READ needs READ, "list_outages", "The outages, newest first";
        get "/notices" => notices::sent, API_READ needs READ, "list_notices", "The last notices";
        get "/targets" => notices::list, API_READ needs READ, "list_targets",
            "The mailboxes and webhooks that get notices";
        post "/targets" => notices::add, API_CHANGE needs SETTINGS, "add_target", "Add a mailbox or a webhook";
        delete "/targets/{target}" => notices::remove, API_REVOCATION needs SETTINGS, "remove_target",
            "Remove a target";
        post "/targets/{target}/confirm" => notices::confirm, API_CHANGE needs SETTINGS, "confirm_target",
            "Confirm a mailbox with its code";
        post "/targets/{target}/test" => notices::test, API_CHANGE needs SETTINGS, "test_target", "Send a test";
        get "/signing" => signing::show, API_READ needs READ, "get_signing",
            "The DKIM keys, with their DNS records";
        delete "/signing" => signing::stop, API_REVOCATION needs SETTINGS, "stop_signing", "Delete the private keys";
        post "/signing/keys" => signing::make_key, API_CHANGE needs SETTINGS, "make_signing_key",
            "Create the first key, or the next one";
        post "/signing/check" => signing::check, API_TRIGGER needs READ, "check_signing",
            "Whether replies will pass DMARC";
        get "/mail" => mail::list, API_LIST needs READ, "list_mail", "Mail in the queue, or finished mail";
        post "/mail" => mail::change, API_CHANGE needs MAIL, "change_mail", "An action on mail";
        get "/mail/{id}" => message::show, API_READING needs FETCH, "read_message", "The content of a message";
        get "/mail/{id}/attachments/{number}" => message::attachment, API_READING needs FETCH, "get_attachment",
            "An attachment";
        get "/mail/{id}/message.eml" => message::source, API_READING needs FETCH, "get_original",
            "A message as it is stored";
        post "/links" => links::make, API_CHANGE needs LINKS, "make_links", "Create inbox sign-in links";
        delete "/links/{mailbox}" => links::revoke, API_REVOCATION needs LINKS, "revoke_links",
            "Revoke the sign-in links of an inbox";
        get "/recipients" => recipients::list, API_LIST needs READ, "list_recipients", "The list of recipients";
        post "/recipients" => recipients::change, API_RECIPIENTS needs SETTINGS, "change_recipients", "Change the list";
        get "/recipients/lost" => recipients::lost, API_LIST needs READ, "list_lost_recipients",
            "The names that the list has lost";
        post "/recipients/confirm" => recipients::confirm, API_CHANGE needs SETTINGS, "confirm_lost_recipients",
            "Reject the lost names";
    };
    let general = api_routes! {
        CUSTOMER;
        get "/addresses" => addresses::show, API_READ needs NONE, "get_addresses", "The addresses of the nodes";
        get "/domains" => domains::list, API_LIST needs READ, "list_domains", "The domains of the account";
    };
    general
        .nest("/domains/{domain}", of_domain)
        .nest("/operator", provider::routes())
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

/// Replaces the technical prefixes of axum's error texts.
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

/// A request with a valid token of a customer. `Q` is its query string; the default allows no parameters.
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

/// Like axum's [`Json`], but it refuses empty selectors, and its errors have the form of this API.
struct JsonBody<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<Portal>> for JsonBody<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, _: &Arc<Portal>) -> Result<Self, Failure> {
        let (parts, body) = request.into_parts();
        let bytes = Bytes::from_request(Request::from_parts(parts.clone(), body), &()).await;
        let bytes =
            bytes.map_err(|rejection| Failure::new(rejection.status(), rejection.body_text()))?;
        if let Some(field) = empty_selectors::first_in(&bytes) {
            return Err(Problem::Wrong(format!("`{field}` has an empty value")).into());
        }
        let read = Json::<T>::from_request(Request::from_parts(parts, bytes.into()), &()).await;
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
    /// The account's name and the client's IP address, for the audit.
    fn person(&self, account: Account) -> Person {
        Person {
            who: account.name,
            from: format!("{} (token)", self.client.0),
        }
    }

    /// Fails unless the token has the `wanted` scopes, and its account has the domain.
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

    /// Like [`Self::domain`], for a change: returns who makes it, and the domain's name.
    fn actor(
        &self,
        portal: &Portal,
        wanted: Scopes,
        name: &str,
    ) -> Result<(Person, Domain), Failure> {
        let (account, record) = self.domain(portal, wanted, name)?;
        Ok((self.person(account), record.name))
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
