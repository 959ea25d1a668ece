//! The routes for a provider's billing system. They only translate: the command line has the same operations.
//!
//! Every request can be repeated. The type [`Operator`] names the scope of a route, for the check and for the document.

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
use aide::axum::routing::{delete_with, get_with, patch_with, post_with, put_with};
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

use super::description::{self, OPERATOR};
use super::failure::Failure;
use super::{Nothing, parameters, token};
use crate::costs::{PROVIDER_CHANGE, PROVIDER_READ, PROVIDER_RECIPIENTS};
use crate::web::{ApiRoutes, Problem};
use crate::{Client, Portal};
use owner::{Owner, Reference};

/// The entries of a page, unless the request asks for fewer.
const PAGE_MAX: usize = 500;

pub(super) fn routes() -> ApiRoutes<Arc<Portal>> {
    let it = |id, summary| description::named(OPERATOR, id, summary);
    let of_domain = ApiRoutes::new()
        .route(
            "/",
            get_with(domains::show, it("read_domain", "A domain or an order")),
            PROVIDER_READ,
        )
        .route(
            "/",
            patch_with(domains::change, it("change_domain", "Change what is named")),
            PROVIDER_CHANGE,
        )
        .route(
            "/",
            delete_with(
                domains::remove,
                it("remove_domain", "Remove a domain that has no open mail"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/prove",
            post_with(
                domains::prove,
                it("prove_domain", "Look for the proof in the DNS now"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/zone",
            get_with(
                domains::zone,
                it("read_zone", "The MX records that the domain needs"),
            ),
            PROVIDER_READ,
        )
        .route(
            "/suspend",
            post_with(
                domains::suspend,
                it("suspend_domain", "Defer new mail, and stop expiry"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/resume",
            post_with(
                domains::resume,
                it(
                    "resume_domain",
                    "End a suspension, or take a cancellation back",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/cancel",
            post_with(
                domains::cancel,
                it(
                    "cancel_domain",
                    "End the bill, defer new mail, and remove the domain when its mail has ended",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/claim",
            get_with(
                domains::claim,
                it(
                    "read_claim",
                    "The record with which an order takes the name from an unproven one",
                ),
            ),
            PROVIDER_READ,
        )
        .route(
            "/targets",
            get_with(
                first_steps::targets,
                it(
                    "read_targets",
                    "The mailboxes and webhooks that get notices",
                ),
            ),
            PROVIDER_READ,
        )
        .route(
            "/targets",
            post_with(
                first_steps::add_target,
                it(
                    "set_target",
                    "Add a mailbox or a webhook, unless the domain has it",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/targets/{target}",
            delete_with(
                first_steps::remove_target,
                it("unset_target", "Remove a target"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/recipients",
            post_with(
                first_steps::change_recipients,
                it("set_recipients", "Change the list of recipients"),
            ),
            PROVIDER_RECIPIENTS,
        )
        .route(
            "/tls",
            put_with(
                first_steps::set_tls,
                it("set_tls", "Require TLS to the primary"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/signing",
            get_with(
                first_steps::signing,
                it("read_signing", "The keys for DKIM, with their DNS records"),
            ),
            PROVIDER_READ,
        )
        .route(
            "/signing",
            put_with(
                first_steps::begin_signing,
                it(
                    "begin_signing",
                    "Make a key for DKIM, unless the domain has one",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/erasure",
            post_with(
                domains::erase,
                it(
                    "erase_domain",
                    "Remove a domain with its mail, addresses and history",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/erasure",
            get_with(
                domains::erasure,
                it("read_erasure", "How far the domain's last erasure is"),
            ),
            PROVIDER_READ,
        )
        .route(
            "/usage",
            get_with(
                usage::of_domain,
                it(
                    "read_usage",
                    "What an order, or the present owner, has used",
                ),
            ),
            PROVIDER_READ,
        )
        .route(
            "/source",
            put_with(
                source::set,
                it("set_source", "Fetch the list of recipients on a schedule"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/source",
            delete_with(
                source::remove,
                it("remove_source", "Stop fetching; the list stays"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/source/fetch",
            post_with(source::fetch, it("fetch_source", "Fetch the list now")),
            PROVIDER_CHANGE,
        );
    ApiRoutes::new()
        .route(
            "/domains",
            get_with(
                domains::list,
                it("find_domains", "All domains and orders, by name"),
            ),
            PROVIDER_READ,
        )
        .route(
            "/domains",
            post_with(domains::order, it("order_domain", "Order a domain")),
            PROVIDER_CHANGE,
        )
        .nest("/domains/{domain}", of_domain)
        .route(
            "/plans",
            get_with(plans::list, it("list_plans", "All plans")),
            PROVIDER_READ,
        )
        .route(
            "/plans/{plan}",
            get_with(plans::show, it("read_plan", "A plan")),
            PROVIDER_READ,
        )
        .route(
            "/plans/{plan}",
            put_with(
                plans::set,
                it("set_plan", "Add a plan, or change what is named"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/plans/{plan}",
            delete_with(
                plans::remove,
                it("remove_plan", "Remove a plan that no domain has"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/accounts",
            get_with(
                accounts::list,
                it("list_accounts", "The accounts of all customers, by name"),
            ),
            PROVIDER_READ,
        )
        .route(
            "/accounts",
            post_with(accounts::add, it("add_account", "Add an account")),
            PROVIDER_CHANGE,
        )
        .route(
            "/accounts/{account}",
            get_with(accounts::show, it("read_account", "An account")),
            PROVIDER_READ,
        )
        .route(
            "/accounts/{account}",
            patch_with(
                accounts::change,
                it("change_account", "Change what is named"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/accounts/{account}",
            delete_with(
                accounts::remove,
                it(
                    "remove_account",
                    "Remove an account, or only the order's domains if it has others",
                ),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/accounts/{account}/sign-in-link",
            post_with(
                accounts::link,
                it("make_sign_in_link", "A link that signs the account in once"),
            ),
            PROVIDER_CHANGE,
        )
        .route(
            "/usage",
            get_with(
                usage::list,
                it(
                    "list_usage",
                    "The bills of a month, also of removed domains",
                ),
            ),
            PROVIDER_READ,
        )
}

/// The token of a request, whatever its scopes, as the audit calls it.
pub(crate) fn provider_of(portal: &Portal, parts: &Parts) -> Option<String> {
    let (Client(from), text) = (Client::of(parts).ok()?, token(parts).ok()?);
    let view = portal.cluster.view();
    let with = |scope| operator_token::bearer(&view, &text, (scope, from), now()).ok();
    (0..SCOPES.len())
        .find_map(with)
        .map(|token| name_of(&token))
}

/// No account has a blank in its name.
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
        let (Client(from), text) = (Client::of(parts)?, token(parts)?);
        let token = operator_token::bearer(&portal.cluster.view(), &text, (SCOPE, from), now())?;
        let who = name_of(&token);
        let query = parameters(parts)?;
        // The program's last request may have gone to another node.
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
    fn may_name_private(&self, is_private: bool) -> Result<(), Failure> {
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

/// Cuts `rows` to a page. Returns the position for the next one, if there are more.
fn cut<T>(rows: &mut Vec<T>, limit: usize, name: impl Fn(&T) -> &String) -> Option<String> {
    let has_more = rows.len() > limit;
    rows.truncate(limit);
    rows.last().filter(|_| has_more).map(name).cloned()
}
