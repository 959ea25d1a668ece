//! Signs in to accounts and inboxes through a domain's issuer. The console shares `flow.rs` and `step.rs`.
//!
//! A cookie belongs to one host. So a sign-in begins and ends at `portal.url`, whichever name the person has typed.

mod account;
pub(crate) mod flow;
pub(crate) mod step;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use holdfast_ledger::issuer::Issuer;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::accounts::linked::Arrival;
use holdfast_operations::accounts::oidc::{Failure, Registration};
use holdfast_operations::accounts::{issuer, issuer_check};
use holdfast_system::spawn;

use crate::costs::{FORM, LIST, PUBLIC, PUBLIC_FORM, SINGLE_SIGN_ON};
use crate::customer::account::sign_in;
use crate::customer::session::SignedIn;
use crate::customer::settings;
use crate::page::Frame;
use crate::web::{Client, Fields, Problem, Routes};
use crate::{Portal, inbox};
use flow::{Beginner, Callback, Flow, Intent};
use step::{Content, Halt, Step, is_fault};

const NO_ISSUER: &str = "This domain has no single sign-on.";
const INBOX_SIGN_IN: &str = "/inbox/enter";

#[derive(Template)]
#[template(path = "single_sign_on/portal.html")]
struct Page<'a> {
    frame: Frame,
    step: &'a Step,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Typed {
    domain: String,
    hint: String,
}

pub(crate) fn routes() -> Routes<Arc<Portal>> {
    Routes::new()
        .route("/sso", get(ask_for_domain), PUBLIC)
        .route("/sso", post(check_code), PUBLIC_FORM)
        .route("/sso/{domain}/account", get(begin_account), SINGLE_SIGN_ON)
        .route("/sso/{domain}/inbox", get(begin_inbox), SINGLE_SIGN_ON)
        // People type this address from paper.
        .route("/sso/{domain}/inbox/", get(begin_inbox), SINGLE_SIGN_ON)
        .route("/sso/{domain}/", get(begin_inbox), SINGLE_SIGN_ON)
        .route("/sso/{domain}", get(begin_inbox), SINGLE_SIGN_ON)
        .route("/sso/{domain}/return", get(finish), SINGLE_SIGN_ON)
        .route(account::PATH, get(account::show), LIST)
        .route(
            account::PATH,
            post(account::change),
            FORM.with_revocations(&["unlink"]),
        )
}

/// Where the domain's people begin to sign in.
pub(crate) fn inbox_url(portal: &Portal, domain: &Domain) -> String {
    holdfast_operations::inbox_links::company::url(&portal.url(), domain)
}

/// Answers a form with a page that goes on to `url`.
pub(crate) fn forward(url: &str) -> Result<Response, Problem> {
    show(&Step::from_content(Content::Forward(url.to_owned())))
}

/// Begins a sign-in that opens nothing. The issuer may be a proposal.
pub(crate) async fn begin_test(
    portal: &Portal,
    who: &SignedIn,
    headers: &HeaderMap,
    domain: &Domain,
    issuer: &Issuer,
) -> Result<Result<Response, Failure>, Problem> {
    let intent = Intent::Test(Beginner::from_session(&who.session), issuer.id);
    let flow = flow_of(portal, headers)?;
    match flow
        .begin(&registration(portal, domain, issuer), &intent, "")
        .await
    {
        Ok(departure) => departure.forward(show).map(Ok),
        Err(failure) => Ok(Err(failure)),
    }
}

async fn ask_for_domain(
    State(portal): State<Arc<Portal>>,
    Query(typed): Query<Typed>,
) -> Result<Response, Problem> {
    let question = Step::from_content(Content::Domain(typed.domain.clone()));
    if typed.domain.is_empty() {
        return show(&question);
    }
    let name = typed.domain.rsplit('@').next().unwrap_or_default();
    match in_force(&portal, name.trim()) {
        Ok((domain, _)) => forward(&format!("{}/sso/{domain}/account", portal.url())),
        Err(Halt::At(_)) => show(&question.with_problem(StatusCode::NOT_FOUND, NO_ISSUER)),
        Err(Halt::Problem(problem)) => Err(problem),
    }
}

async fn begin_account(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Halt> {
    begin(&portal, &headers, &name, &Intent::Account, "").await
}

async fn begin_inbox(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    Query(typed): Query<Typed>,
    headers: HeaderMap,
) -> Result<Response, Halt> {
    let begun = begin(&portal, &headers, &name, &Intent::Inbox, &typed.hint).await;
    begun.map_err(|halt| halt.back_to(INBOX_SIGN_IN))
}

async fn begin(
    portal: &Portal,
    headers: &HeaderMap,
    name: &str,
    intent: &Intent,
    hint: &str,
) -> Result<Response, Halt> {
    let (domain, issuer) = in_force(portal, name)?;
    let flow = flow_of(portal, headers)?;
    let departure = flow
        .begin(&registration(portal, &domain, &issuer), intent, hint)
        .await
        .inspect_err(|failure| note_failure(portal, &domain, failure))?;
    Ok(departure.redirect()?)
}

async fn finish(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    Query(callback): Query<Callback>,
    who: Result<SignedIn, Problem>,
    Client(from): Client,
    parts: Parts,
) -> Result<Response, Halt> {
    let domain = Domain::parse(&name).map_err(|_| Problem::NotFound)?;
    let flow = flow_of(&portal, &parts.headers)?;
    let (intent, pending) = flow.resume(Some(&domain), &callback)?;
    // Only a test may use a proposal.
    let issuer = match &intent {
        Intent::Test(_, id) => issuer::find(&portal.cluster, &domain, id)?,
        Intent::Account | Intent::Inbox | Intent::Link(_) => {
            query::issuer(&portal.cluster.view(), &domain)?
        }
    };
    let issuer = issuer.ok_or(Failure::Changed)?;
    let outcome = flow
        .finish(
            &registration(&portal, &domain, &issuer),
            &pending,
            callback,
            from,
        )
        .await;
    if let Err(failure) = &outcome {
        note_failure(&portal, &domain, failure);
    }
    let begun_at = pending.begun_at;
    let arrival = |identity| Arrival {
        domain: Some(domain.clone()),
        issuer: issuer.id,
        identity,
        begun_at,
        from,
    };
    match intent {
        Intent::Account => {
            let arrival = arrival(outcome?);
            let session = flow.open_account(&arrival).await?;
            Ok(sign_in::with_session(&session, "/"))
        }
        Intent::Inbox => {
            let identity = outcome.map_err(|why| Halt::from(why).back_to(INBOX_SIGN_IN))?;
            Ok(
                inbox::company::signed_in(&portal, &parts, &domain, &issuer, &identity, begun_at)
                    .await?,
            )
        }
        Intent::Link(beginner) => {
            let (who, arrival) = (who?, outcome.map(arrival));
            let linked = flow.link(&beginner, &who.session, arrival).await;
            linked.map_err(|halt| halt.of_linking(account::PATH))?;
            Ok(Redirect::to(account::PATH).into_response())
        }
        Intent::Test(beginner, _) => {
            let who = who?;
            beginner.check(&who.session)?;
            if !who.session.account.domains.contains(&domain) {
                return Err(Problem::NotFound.into());
            }
            Ok(settings::issuer::tested(&portal, &who, &domain, &issuer, outcome).await?)
        }
    }
}

async fn check_code(
    State(portal): State<Arc<Portal>>,
    client: Client,
    headers: HeaderMap,
    fields: Fields,
) -> Result<Response, Halt> {
    let flow = flow_of(&portal, &headers)?;
    let session = flow.check_code(client, &fields).await?;
    Ok(sign_in::with_session(&session, "/"))
}

/// Logs a fault of the issuer or of its settings, and has the issuer checked; once a minute for each domain. A failed
/// sign-in proves nothing by itself, because a stranger can cause one.
fn note_failure(portal: &Portal, domain: &Domain, failure: &Failure) {
    let key = format!("issuer of {domain}");
    if is_fault(failure) && RateLimit::within(&portal.uses, key, Duration::from_secs(60), 1) {
        tracing::warn!(%domain, "single sign-on has failed: {}", failure.detail());
        spawn(issuer_check::check(
            portal.cluster.clone(),
            portal.url(),
            domain.clone(),
        ));
    }
}

/// The answer is the same for a domain without an issuer and for an unknown one.
fn in_force(portal: &Portal, name: &str) -> Result<(Domain, Issuer), Halt> {
    let none = || Halt::ended(StatusCode::NOT_FOUND, NO_ISSUER, String::new());
    let domain = Domain::parse(name).map_err(|_| none())?;
    let issuer = query::issuer(&portal.cluster.view(), &domain)?;
    Ok((domain, issuer.ok_or_else(none)?))
}

fn registration(portal: &Portal, domain: &Domain, chosen: &Issuer) -> Registration {
    issuer::registration(&portal.url(), domain, chosen)
}

fn flow_of<'a>(portal: &'a Portal, headers: &'a HeaderMap) -> Result<Flow<'a>, Problem> {
    Ok(Flow {
        cluster: &portal.cluster,
        party: &portal.relying_party,
        authenticator: &portal.authenticator,
        key: portal.session_key()?,
        headers,
    })
}

fn show(step: &Step) -> Result<Response, Problem> {
    let frame = Frame::anonymous();
    step.answer(&Page { frame, step })
}

impl IntoResponse for Halt {
    fn into_response(self) -> Response {
        match self {
            Self::At(step) => show(&step).into_response(),
            Self::Problem(problem) => problem.into_response(),
        }
    }
}
