//! Authenticates operators. An account needs a role and a second factor, and a portal session is not valid here.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::{Account, AccountChange};
use holdfast_ledger::{Command, Role, query};
use holdfast_mail::Advised;
use holdfast_operations::Person;
use holdfast_operations::accounts::{
    Attempt, Interface, NotSignedIn, SESSION_TIME, Session, SessionKey,
};
use holdfast_operations::audit::commit;
use tokio::time::Instant;

use super::page::{Answer, Refusal, render};
use super::single_sign_on::Issuer;
use super::{Console, actions};
use crate::sandbox;
use crate::web::cost::Party;
use crate::web::{Client, Fields, Problem, cookie};

/// Browsers send a host's cookies to all its ports, so the name and the signing key differ from the portal's.
const COOKIE: &str = "__Host-holdfast-console";

/// How long a sign-out may wait for a quorum.
const SIGN_OUT_TIME_MAX: Duration = Duration::from_secs(5);

/// An operator with a valid session.
pub(super) struct SignedIn {
    pub(super) session: Session,
    /// The node that answers.
    pub(super) node: String,
    /// The result of the action that has led to this request.
    pub(super) confirmation: Option<&'static str>,
    pub(super) has_issuer: bool,
    client: Client,
}

/// A form of a signed-in operator, with a valid CSRF token.
pub(super) struct Posted {
    pub(super) who: SignedIn,
    pub(super) fields: Fields,
}

#[derive(Template)]
#[template(path = "console/sign_in.html")]
struct Page<'a> {
    name: &'a str,
    problem: String,
    company_url: Option<String>,
}

fn page(console: &Console, name: &str, problem: String) -> Answer {
    let company_url = console.issuer.as_ref().map(Issuer::sign_in_url);
    render(&Page {
        name,
        problem,
        company_url,
    })
}

fn is_admitted(account: &Account) -> bool {
    account.role.is_some() && account.second_factor.is_some()
}

impl Console {
    /// The key is derived for each request, because the cluster's certificate authority can be rotated.
    pub(super) fn session_key(&self) -> Result<SessionKey, Problem> {
        let known = query::cluster(&self.cluster.view())?.ok_or_else(|| {
            Problem::Unable("this node has just joined, and does not have all data yet".to_owned())
        })?;
        Ok(SessionKey::for_console(&known.ca_key))
    }
}

impl SignedIn {
    fn from_session(console: &Console, parts: &Parts) -> Result<Self, Refusal> {
        let text = cookie(&parts.headers, COOKIE).ok_or(Problem::NotSignedIn)?;
        let session = console.session_key()?.read(&console.cluster, text, now())?;
        let issuer = console.issuer.as_ref().map(|issuer| issuer.id);
        let session = session.filter(|session| {
            let link = session.link.as_ref();
            is_admitted(&session.account) && link.is_none_or(|link| Some(link.issuer) == issuer)
        });
        Ok(Self {
            session: session.ok_or(Problem::NotSignedIn)?,
            node: console.cluster.me().name.clone(),
            confirmation: parts.uri.query().and_then(actions::confirmation),
            has_issuer: issuer.is_some(),
            client: Client::from_parts(parts)?,
        })
    }

    pub(super) fn person(&self) -> Person {
        Person {
            who: self.session.account.name.clone(),
            from: self.client.0.to_string(),
        }
    }

    /// The role alone allows only drills, so that an upgrade widens no account's rights.
    pub(super) fn may_act(&self) -> Result<(), Refusal> {
        self.may_operate()?;
        let account = &self.session.account;
        if account.may_act {
            return Ok(());
        }
        let text = Advised::new(
            "nothing was changed: your account may only run drills",
            format!(
                "an admin can allow more: holdfast account set {} --may-act yes",
                account.name
            ),
        );
        Err(Refusal::new(StatusCode::FORBIDDEN, text))
    }

    pub(super) fn may_operate(&self) -> Result<(), Refusal> {
        match self.session.account.role {
            Some(Role::Operator | Role::Admin) => Ok(()),
            Some(Role::Viewer) | None => Err(Refusal::new(
                StatusCode::FORBIDDEN,
                "Nothing was changed: this needs the role operator, and your account is a viewer.",
            )),
        }
    }
}

/// The party that a request counts against in the rate limits. Each operator has separate limits.
pub(super) fn party(console: &Console, parts: &Parts) -> Option<Party> {
    let person = SignedIn::from_session(console, parts)
        .ok()?
        .session
        .account
        .name;
    Some(Party {
        customer: person.clone(),
        person,
    })
}

impl FromRequestParts<Arc<Console>> for SignedIn {
    type Rejection = Refusal;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, Refusal> {
        Self::from_session(console, parts)
    }
}

impl FromRequestParts<Arc<Console>> for Posted {
    type Rejection = Refusal;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, Refusal> {
        let who = SignedIn::from_session(console, parts)?;
        let fields = Fields::from_request_parts(parts, console).await?;
        if !SessionKey::is_form_key(&who.session, fields.get("key")) {
            return Err(Problem::ForeignForm.into());
        }
        Ok(Self { who, fields })
    }
}

pub(super) async fn form(
    State(console): State<Arc<Console>>,
    who: Result<SignedIn, Refusal>,
) -> Answer {
    if who.is_ok() {
        return Ok(Redirect::to("/").into_response());
    }
    page(&console, "", String::new())
}

pub(super) async fn sign_in(
    State(console): State<Arc<Console>>,
    Client(from): Client,
    fields: Result<Fields, Problem>,
) -> Answer {
    let fields = fields?;
    let name = fields.get("name");
    let attempt = Attempt {
        name,
        password: fields.exact("password"),
        code: fields.get("code"),
        from,
        interface: Interface::Console,
    };
    let account = console
        .authenticator
        .sign_in(&console.cluster, &attempt)
        .await;
    let error = match account {
        Ok(account) if is_admitted(&account) => return begin(&console, &account),
        Ok(_) => NotSignedIn::Wrong,
        Err(error) => error,
    };
    let status = match error {
        NotSignedIn::Wrong => StatusCode::UNAUTHORIZED,
        NotSignedIn::TooOften => StatusCode::TOO_MANY_REQUESTS,
        NotSignedIn::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let problem = error.to_string();
    Ok((status, page(&console, name, problem)?).into_response())
}

pub(super) async fn of_sandbox(
    State(console): State<Arc<Console>>,
    client: Client,
    Path(link): Path<sandbox::Link>,
) -> Answer {
    let account = link.account(console.sandbox_key.as_deref(), &console.cluster, client)?;
    begin(&console, &account)
}

fn begin(console: &Console, account: &Account) -> Answer {
    let text = console.session_key()?.begin(account, now());
    Ok(with_session(&text))
}

pub(super) fn with_session(text: &str) -> Response {
    with_cookie(text, SESSION_TIME, Redirect::to("/"))
}

/// Ends all sessions of the account. This browser's cookie is deleted even if the cluster has no quorum.
pub(super) async fn sign_out(State(console): State<Arc<Console>>, posted: Posted) -> Response {
    let person = posted.who.person();
    let command = Command::OfAccount {
        name: person.who.clone(),
        change: AccountChange::SignOut,
    };
    let until = Instant::now() + SIGN_OUT_TIME_MAX;
    let why = match commit(&console.cluster, person.gives(command), until).await {
        Ok(_) => return with_cookie("", Duration::ZERO, Redirect::to("/sign-in")),
        Err(error) => error.why,
    };
    let text = format!(
        "This browser is signed out, but the account's other sessions may still be active: {why}"
    );
    let refusal = Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text);
    with_cookie("", Duration::ZERO, refusal)
}

fn with_cookie(text: &str, life: Duration, answer: impl IntoResponse) -> Response {
    let seconds = life.as_secs();
    let cookie =
        format!("{COOKIE}={text}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}");
    ([(header::SET_COOKIE, cookie)], answer).into_response()
}
