//! The routes for a provider's billing system. They call the same operations as the command line.
//!
//! Every request is idempotent. A handler's parameter [`Operator`] names the scope that its token needs, both for the
//! check and for the OpenAPI document.

mod accounts;
mod domains;
mod error;
mod first_steps;
mod owner;
mod plans;
mod settings;
mod source;
mod usage;

use std::sync::Arc;

use aide::OperationInput;
use aide::generate::GenContext;
use aide::openapi::Operation;
use aide::transform::TransformOperation;
use axum::Json;
use axum::extract::{FromRequestParts, Query};
use axum::http::request::Parts;
use holdfast_cluster::now;
use holdfast_ledger::OperatorToken;
use holdfast_mail::Domain;
use holdfast_operations::accounts::operator_token::{self, PRIVATE, READ, SCOPES};
use holdfast_operations::{Error, Kind, Person};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::description::{OPERATOR, api_routes};
use super::failure::Failure;
use super::{Nothing, parameters, token};
use crate::web::{ApiRoutes, Problem};
use crate::{Client, Portal};
use owner::{Owner, Reference};

/// The largest `limit` of a list, and its default.
const PAGE_MAX: usize = 500;

pub(super) fn routes() -> ApiRoutes<Arc<Portal>> {
    let of_domain = api_routes! {
        OPERATOR;
        get "/" => domains::show, PROVIDER_READ, "read_domain", "A domain or an order";
        patch "/" => domains::change, PROVIDER_CHANGE, "change_domain", "Change the given fields";
        delete "/" => domains::remove, PROVIDER_CHANGE, "remove_domain", "Remove a domain whose queue is empty";
        post "/prove" => domains::prove, PROVIDER_CHANGE, "prove_domain", "Look for the proof in the DNS now";
        get "/zone" => domains::zone, PROVIDER_READ, "read_zone", "The MX records that the domain needs";
        post "/suspend" => domains::suspend, PROVIDER_CHANGE, "suspend_domain", "Defer new mail, and stop expiry";
        post "/resume" => domains::resume, PROVIDER_CHANGE, "resume_domain",
            "End a suspension, or undo a cancellation";
        post "/cancel" => domains::cancel, PROVIDER_CHANGE, "cancel_domain",
            "Stop billing, defer new mail, and remove the domain when its queue is empty";
        get "/claim" => domains::claim, PROVIDER_READ, "read_claim",
            "The record with which an order takes the name from an unproven one";
        get "/targets" => first_steps::targets, PROVIDER_READ, "read_targets",
            "The mailboxes and webhooks that get notices";
        post "/targets" => first_steps::add_target, PROVIDER_CHANGE, "set_target",
            "Add a mailbox or a webhook, unless the domain has it";
        delete "/targets/{target}" => first_steps::remove_target, PROVIDER_CHANGE, "unset_target", "Remove a target";
        post "/recipients" => first_steps::change_recipients, PROVIDER_RECIPIENTS, "set_recipients",
            "Change the list of recipients";
        put "/tls" => first_steps::set_tls, PROVIDER_CHANGE, "set_tls", "Require TLS to the primary";
        get "/signing" => first_steps::signing, PROVIDER_READ, "read_signing",
            "The DKIM keys, with their DNS records";
        put "/signing" => first_steps::begin_signing, PROVIDER_CHANGE, "begin_signing",
            "Create a DKIM key, unless the domain has one";
        post "/erasure" => domains::erase, PROVIDER_CHANGE, "erase_domain",
            "Remove a domain with its mail, addresses and history";
        get "/erasure" => domains::erasure, PROVIDER_READ, "read_erasure", "The progress of the domain's last erasure";
        get "/usage" => usage::of_domain, PROVIDER_READ, "read_usage", "What an order, or the current owner, has used";
        put "/source" => source::set, PROVIDER_CHANGE, "set_source", "Fetch the list of recipients on a schedule";
        delete "/source" => source::remove, PROVIDER_CHANGE, "remove_source", "Stop fetching; the list stays";
        post "/source/fetch" => source::fetch, PROVIDER_CHANGE, "fetch_source", "Fetch the list now";
    };
    let domains = api_routes! {
        OPERATOR;
        get "/domains" => domains::list, PROVIDER_READ, "find_domains", "All domains and orders, by name";
        post "/domains" => domains::order, PROVIDER_CHANGE, "order_domain", "Order a domain";
    };
    let others = api_routes! {
        OPERATOR;
        get "/plans" => plans::list, PROVIDER_READ, "list_plans", "All plans";
        get "/plans/{plan}" => plans::show, PROVIDER_READ, "read_plan", "A plan";
        put "/plans/{plan}" => plans::set, PROVIDER_CHANGE, "set_plan", "Add a plan, or change the given fields";
        delete "/plans/{plan}" => plans::remove, PROVIDER_CHANGE, "remove_plan", "Remove a plan that no domain has";
        get "/accounts" => accounts::list, PROVIDER_READ, "list_accounts", "The accounts of all customers, by name";
        post "/accounts" => accounts::add, PROVIDER_CHANGE, "add_account", "Add an account";
        get "/accounts/{account}" => accounts::show, PROVIDER_READ, "read_account", "An account";
        patch "/accounts/{account}" => accounts::change, PROVIDER_CHANGE, "change_account", "Change the given fields";
        delete "/accounts/{account}" => accounts::remove, PROVIDER_CHANGE, "remove_account",
            "Remove an account, or only the order's domains if it has others";
        post "/accounts/{account}/sign-in-link" => accounts::link, PROVIDER_CHANGE, "make_sign_in_link",
            "A link that signs the account in once";
        get "/usage" => usage::list, PROVIDER_READ, "list_usage", "The bills of a month, including removed domains";
    };
    domains.nest("/domains/{domain}", of_domain).merge(others)
}

/// The audit's name for the request's token. `None`: the token is valid for no scope.
pub(crate) fn provider_of(portal: &Portal, parts: &Parts) -> Option<String> {
    let Client(from) = Client::from_parts(parts).ok()?;
    let text = token(parts).ok()?;
    let view = portal.cluster.view();
    let with = |scope| operator_token::bearer(&view, &text, scope, from, now()).ok();
    (0..SCOPES.len())
        .find_map(with)
        .map(|token| name_of(&token))
}

/// The token's name in the audit. It contains a space, so it cannot be mistaken for the name of an account.
fn name_of(token: &OperatorToken) -> String {
    format!("token {}", token.name)
}

/// A request with an operator's token that has this scope, and its parameters.
struct Operator<const SCOPE: usize, Q = Nothing> {
    token: OperatorToken,
    person: Person,
    query: Q,
}

impl<const SCOPE: usize, Q: DeserializeOwned + Send> FromRequestParts<Arc<Portal>>
    for Operator<SCOPE, Q>
{
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Failure> {
        let Client(from) = Client::from_parts(parts)?;
        let text = token(parts)?;
        let token = operator_token::bearer(&portal.cluster.view(), &text, SCOPE, from, now())?;
        let who = name_of(&token);
        let query = parameters(parts)?;
        // The client's last change may have gone to another node, so this node catches up first.
        if !portal.cluster.read_barrier().await && SCOPE != READ {
            return Err(
                Problem::Unable("this node does not know the newest state".to_owned()).into(),
            );
        }
        let from = format!("{from} via {}", portal.cluster.me().name);
        Ok(Self {
            token,
            person: Person { who, from },
            query,
        })
    }
}

impl<const SCOPE: usize, Q: JsonSchema> OperationInput for Operator<SCOPE, Q> {
    fn operation_input(context: &mut GenContext, operation: &mut Operation) {
        Query::<Q>::operation_input(context, operation);
        let _described = TransformOperation::new(operation)
            .security_requirement_scopes(OPERATOR, [SCOPES[SCOPE]]);
    }
}

impl<const SCOPE: usize, Q> Operator<SCOPE, Q> {
    fn check_private(&self, is_private: bool) -> Result<(), Failure> {
        if is_private && !operator_token::has_scope(&self.token, PRIVATE) {
            return Err(
                Error::wrong("a private address needs a token with the scope `private`").into(),
            );
        }
        Ok(())
    }
}

#[derive(Serialize, JsonSchema)]
struct Removal {
    /// `false`: there was nothing to remove, or other orders still need the account.
    removed: bool,
}

fn removal<T>(outcome: Result<T, Error>) -> Result<Json<Removal>, Failure> {
    match outcome {
        Err(error) if error.kind != Kind::NotFound => Err(error.into()),
        outcome => Ok(Json(Removal {
            removed: outcome.is_ok(),
        })),
    }
}

fn text(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

fn page_size(limit: Option<std::num::NonZeroUsize>) -> usize {
    limit.map_or(PAGE_MAX, |limit| limit.get().min(PAGE_MAX))
}

fn position(after: Option<&str>) -> Result<Option<Domain>, Problem> {
    let wrong = |_| Problem::BadQuery("`after` must be that of the last answer".to_owned());
    after.map(Domain::from_stored).transpose().map_err(wrong)
}

/// Truncates `rows` to `limit`. Returns the `after` of the next page, if there are more rows.
fn paginate<T>(rows: &mut Vec<T>, limit: usize, name: impl Fn(&T) -> &String) -> Option<String> {
    let has_more = rows.len() > limit;
    rows.truncate(limit);
    rows.last().filter(|_| has_more).map(name).cloned()
}
