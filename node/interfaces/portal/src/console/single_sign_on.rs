//! Signs operators in through the issuer in this node's configuration, and links their accounts to it.

use std::path::PathBuf;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::issuer::IssuerId;
use holdfast_mail::Timestamp;
use holdfast_operations::accounts::linked::{self, Arrival};
use holdfast_operations::accounts::oidc::{self, Failure, Registration, RelyingParty};
use holdfast_operations::accounts::{Attempt, Interface};

use super::Console;
use super::page::{Frame, Refusal};
use super::session::{self, Posted, SignedIn};
use crate::single_sign_on::flow::{Beginner, Callback, Flow, Intent};
use crate::single_sign_on::step::{Content, Halt, Step};
use crate::web::{Client, Fields, Problem, filters, render};

pub(super) const LINK_PATH: &str = "/sso/link";

pub(super) struct Issuer {
    pub(super) id: IssuerId,
    url: String,
    client_id: String,
    secret_file: PathBuf,
    console_url: String,
    party: RelyingParty,
}

#[derive(Template)]
#[template(path = "single_sign_on/console.html")]
struct StepPage<'a> {
    step: &'a Step,
}

#[derive(Template)]
#[template(path = "single_sign_on/console_link.html")]
struct LinkPage<'a> {
    frame: Frame,
    issuer: &'a Issuer,
    linked_since: Option<Timestamp>,
}

/// A [`Halt`] in the console's frame.
pub(super) struct Halted(Halt);

impl Issuer {
    pub(super) fn from_config(config: holdfast_config::Console) -> Option<Self> {
        let (url, client_id) = (config.issuer?, config.client_id?);
        Some(Self {
            id: linked::console_issuer(&url, &client_id),
            url,
            client_id,
            secret_file: config.client_secret_file?,
            console_url: config.url?.trim_end_matches('/').to_owned(),
            party: RelyingParty::default(),
        })
    }

    /// The sign-in must begin at the host where it ends, because its cookie belongs to that host.
    pub(super) fn sign_in_url(&self) -> String {
        format!("{}/sso/begin", self.console_url)
    }

    /// Reads the secret each time, so that a new one needs no restart.
    async fn registration(&self) -> Result<Registration, Failure> {
        let secret = tokio::fs::read_to_string(&self.secret_file).await;
        let secret = secret.map_err(|error| {
            Failure::Setup(format!(
                "console.client_secret_file cannot be read: {error}"
            ))
        })?;
        Ok(Registration {
            domain: None,
            id: Vec::new(),
            url: oidc::issuer_url(&self.url)?,
            client_id: self.client_id.clone(),
            client_secret: secret.trim().to_owned(),
            redirect_uri: format!("{}/sso/return", self.console_url),
        })
    }
}

pub(super) async fn begin(
    State(console): State<Arc<Console>>,
    headers: HeaderMap,
) -> Result<Response, Halted> {
    let (issuer, flow) = flow_of(&console, &headers)?;
    let at = issuer.registration().await.map_err(logged)?;
    let departure = flow.begin(&at, &Intent::Account, "").await;
    Ok(departure.map_err(logged)?.redirect()?)
}

pub(super) async fn finish(
    State(console): State<Arc<Console>>,
    Query(callback): Query<Callback>,
    who: Result<SignedIn, Refusal>,
    Client(from): Client,
    headers: HeaderMap,
) -> Result<Response, Halted> {
    let (issuer, flow) = flow_of(&console, &headers)?;
    let (intent, pending) = flow.resume(None, &callback)?;
    let at = issuer.registration().await.map_err(logged)?;
    let outcome = flow.finish(&at, &pending, callback, from).await;
    let arrival = outcome.map(|identity| Arrival {
        domain: None,
        issuer: issuer.id,
        identity,
        begun_at: pending.begun_at,
        from,
    });
    match (intent, who) {
        (Intent::Account, _) => {
            let arrival = arrival.map_err(logged)?;
            Ok(session::with_session(&flow.open_account(&arrival).await?))
        }
        (Intent::Link(beginner), Ok(who)) => {
            let linked = flow.link(&beginner, &who.session, arrival).await;
            linked.map_err(|halt| halt.of_linking(LINK_PATH))?;
            Ok(Redirect::to(LINK_PATH).into_response())
        }
        _ => Err(Failure::ForeignState.into()),
    }
}

pub(super) async fn check_code(
    State(console): State<Arc<Console>>,
    client: Client,
    headers: HeaderMap,
    fields: Fields,
) -> Result<Response, Halted> {
    let (_, flow) = flow_of(&console, &headers)?;
    Ok(session::with_session(
        &flow.check_code(client, &fields).await?,
    ))
}

pub(super) async fn show_link(
    State(console): State<Arc<Console>>,
    who: SignedIn,
) -> Result<Response, Halted> {
    let issuer = console.issuer.as_ref().ok_or(Problem::NotFound)?;
    let links = &who.session.account.links;
    let link = links.iter().find(|link| link.issuer == issuer.id);
    Ok(render(&LinkPage {
        frame: Frame::new(&who, LINK_PATH),
        issuer,
        linked_since: link.map(|link| link.since),
    })?)
}

pub(super) async fn change_link(
    State(console): State<Arc<Console>>,
    client: Client,
    headers: HeaderMap,
    Posted { who, fields }: Posted,
) -> Result<Response, Halted> {
    let (issuer, flow) = flow_of(&console, &headers)?;
    let attempt = Attempt {
        name: &who.session.account.name,
        password: fields.exact("current"),
        code: fields.get("code"),
        from: client.0,
        interface: Interface::Console,
    };
    let confirmed = console
        .authenticator
        .sign_in(&console.cluster, &attempt)
        .await;
    confirmed.map_err(Problem::from)?;
    match fields.get("do") {
        "link" => {
            let not_linked = |why: Failure| Halt::from(why).of_linking(LINK_PATH);
            let at = issuer.registration().await.map_err(not_linked)?;
            let intent = Intent::Link(Beginner::from_session(&who.session));
            let departure = flow.begin(&at, &intent, "").await.map_err(not_linked)?;
            Ok(departure.forward(show)?)
        }
        "unlink" => {
            let unlinked = linked::unlink(&console.cluster, &who.person(), issuer.id).await;
            unlinked.map_err(Problem::from)?;
            Ok(Redirect::to("/sign-in").into_response())
        }
        _ => Err(Problem::damaged_form().into()),
    }
}

fn flow_of<'a>(
    console: &'a Console,
    headers: &'a HeaderMap,
) -> Result<(&'a Issuer, Flow<'a>), Halt> {
    let Some(issuer) = &console.issuer else {
        let problem = "This node's console has no single sign-on.";
        return Err(Halt::ended(StatusCode::NOT_FOUND, problem, String::new()));
    };
    let flow = Flow {
        cluster: &console.cluster,
        party: &issuer.party,
        authenticator: &console.authenticator,
        key: console.session_key()?,
        headers,
    };
    Ok((issuer, flow))
}

/// A detail can name private hosts. So it goes to the log, and not to a client that is not signed in.
fn logged(mut failure: Failure) -> Failure {
    let detail = failure.detail();
    if let Failure::Unreachable(text) | Failure::Setup(text) = &mut failure {
        tracing::warn!("the console's identity provider cannot be used: {detail}");
        "the node's log has the reason".clone_into(text);
    }
    failure
}

fn show(step: &Step) -> Result<Response, Problem> {
    step.answer(&StepPage { step })
}

impl<T: Into<Halt>> From<T> for Halted {
    fn from(why: T) -> Self {
        Self(why.into())
    }
}

impl IntoResponse for Halted {
    fn into_response(self) -> Response {
        let shown = match self.0 {
            Halt::At(step) => show(&step),
            Halt::Problem(problem) => Err(problem),
        };
        shown.map_err(Refusal::from).into_response()
    }
}
