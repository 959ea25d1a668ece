//! Authenticates operators. An account needs a role and a second factor, and a portal session is not valid here.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{Role, query};
use holdfast_mail::Advised;
use holdfast_operations::Person;
use holdfast_operations::accounts::sign_out::{self, SignedOut};
use holdfast_operations::accounts::{
    Attempt, Interface, NotSignedIn, SESSION_TIME, Session, SessionKey,
};

use super::Console;
use super::page::{Answer, Refusal, render};
use super::single_sign_on::Issuer;
use crate::customer::account::sign_in::refusal;
use crate::customer::account::sign_out::{NEXT_PATH, confirmation};
use crate::sandbox;
use crate::web::cost::Party;
use crate::web::{Client, Fields, Problem, cookie, set_cookie};

/// Browsers send a host's cookies to all its ports, so the name and the signing key differ from the portal's.
const COOKIE: &str = "__Host-holdfast-console";

/// An operator with a valid session.
pub(super) struct SignedIn {
    pub(super) session: Session,
    /// The node that answers.
    pub(super) node: String,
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
struct Page {
    company_url: Option<String>,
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
    let company_url = console.issuer.as_ref().map(Issuer::sign_in_url);
    render(&Page { company_url })
}

pub(super) async fn sign_in(
    State(console): State<Arc<Console>>,
    Client(from): Client,
    fields: Result<Fields, Problem>,
) -> Answer {
    let fields = fields?;
    let attempt = Attempt {
        name: fields.get("name"),
        password: fields.exact("password"),
        code: fields.get("code"),
        from,
        interface: Interface::Console,
    };
    let account = console
        .authenticator
        .sign_in(&console.cluster, &attempt)
        .await;
    match account {
        Ok(account) if is_admitted(&account) => begin(&console, &account),
        Ok(_) => Ok(refusal(&NotSignedIn::Wrong)),
        Err(error) => Ok(refusal(&error)),
    }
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
    (set_cookie(COOKIE, text, SESSION_TIME), Redirect::to("/")).into_response()
}

/// This works also without a quorum, and at a node that is behind.
pub(super) async fn sign_out(
    State(console): State<Arc<Console>>,
    headers: HeaderMap,
    who: Result<SignedIn, Refusal>,
    posted: Result<Posted, Refusal>,
) -> Answer {
    let signed_out = match who {
        Ok(_) => {
            let who = posted?.who;
            sign_out::of_account(&console.cluster, &who.person(), &who.session).await
        }
        // A form of another site comes without the cookie, and must not delete it.
        Err(_) if cookie(&headers, COOKIE).is_none() => {
            return Ok(Redirect::to(NEXT_PATH).into_response());
        }
        // The session has ended, or is newer than this node's state.
        Err(_) => SignedOut::InThisBrowser,
    };
    let deletion = set_cookie(COOKIE, "", Duration::ZERO);
    Ok((deletion, confirmation(signed_out)).into_response())
}
