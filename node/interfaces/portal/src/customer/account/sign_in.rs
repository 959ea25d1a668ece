//! Signs an account in.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::Account;
use holdfast_operations::accounts::{Attempt, Interface, NotSignedIn, SESSION_TIME};

use crate::customer::session::{COOKIE, Fields, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Refused, SetCookie, set_cookie};
use crate::{Client, Portal};

#[derive(Template)]
#[template(path = "customer/account/sign_in.html")]
struct Page {
    frame: Frame,
    next: String,
}

/// The page that the client wanted before it had to sign in.
#[derive(serde::Deserialize)]
pub(crate) struct ReturnPath {
    #[serde(default)]
    next: String,
}

/// Returns `path` if it is a page of a domain, and otherwise `/`. This prevents an open redirect.
fn safe_path(path: &str) -> &str {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/.-_".contains(c);
    let is_own = path.starts_with("/d/") && path.chars().all(is_plain) && !path.contains("..");
    if is_own { path } else { "/" }
}

/// Adds the requested page to a redirect to `/sign-in`, so that a link in a notice still leads to its page.
pub(crate) async fn remember_page(request: Request, next: Next) -> Response {
    let is_get = request.method() == Method::GET;
    let wanted = safe_path(request.uri().path()).to_owned();
    let response = next.run(request).await;
    let needs_sign_in = response
        .headers()
        .get(header::LOCATION)
        .is_some_and(|to| to == "/sign-in");
    if is_get && needs_sign_in && wanted != "/" {
        return Redirect::to(&format!("/sign-in?next={wanted}")).into_response();
    }
    response
}

pub(crate) async fn form(
    who: Result<SignedIn, Problem>,
    Query(wanted): Query<ReturnPath>,
) -> Result<Response, Problem> {
    if who.is_ok() {
        return Ok(Redirect::to(safe_path(&wanted.next)).into_response());
    }
    render(&Page {
        frame: Frame::anonymous(),
        next: safe_path(&wanted.next).to_owned(),
    })
}

pub(crate) async fn submit(
    State(portal): State<Arc<Portal>>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let attempt = Attempt {
        name: fields.get("name"),
        password: fields.exact("password"),
        code: fields.get("code"),
        from,
        interface: Interface::Customers,
    };
    match portal
        .authenticator
        .sign_in(&portal.cluster, &attempt)
        .await
    {
        Ok(account) => begin_session(&portal, &account, safe_path(fields.get("next"))),
        Err(error) => Ok(refusal(&error)),
    }
}

/// Shows the sign-in form again, in the portal or the console.
pub(crate) fn refusal(error: &NotSignedIn) -> Response {
    let status = match error {
        NotSignedIn::Wrong => StatusCode::UNAUTHORIZED,
        NotSignedIn::TooOften => StatusCode::TOO_MANY_REQUESTS,
        NotSignedIn::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    Refused::new(status, error.to_string()).into_response()
}

pub(crate) fn begin_session(
    portal: &Portal,
    account: &Account,
    next: &str,
) -> Result<Response, Problem> {
    Ok((session_cookie(portal, account)?, Redirect::to(next)).into_response())
}

pub(crate) fn with_session(text: &str, next: &str) -> Response {
    (set_cookie(COOKIE, text, SESSION_TIME), Redirect::to(next)).into_response()
}

pub(super) fn session_cookie(portal: &Portal, account: &Account) -> Result<SetCookie, Problem> {
    let text = portal.session_key()?.begin(account, now());
    Ok(set_cookie(COOKIE, &text, SESSION_TIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_in_leads_to_no_other_site() {
        assert_eq!(safe_path("/d/a.example/outages"), "/d/a.example/outages");
        for next in [
            "",
            "//a.example",
            "https://a.example/d/",
            "/d/..//a.example",
            "/d/\\a",
            "/d/a\r\nb",
        ] {
            assert_eq!(safe_path(next), "/", "{next}");
        }
    }
}
