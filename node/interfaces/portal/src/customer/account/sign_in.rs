//! Signs an account in and out.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::Command;
use holdfast_ledger::customers::account::{Account, AccountChange};
use holdfast_operations::accounts::{Attempt, Interface, NotSignedIn, SESSION_TIME};

use crate::customer::session::{COOKIE, Fields, Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::{Client, Portal};

#[derive(Template)]
#[template(path = "customer/account/sign_in.html")]
struct Page {
    frame: Frame,
    name: String,
    problem: String,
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
    page(String::new(), String::new(), &wanted.next)
}

fn page(name: String, problem: String, next: &str) -> Result<Response, Problem> {
    render(&Page {
        frame: Frame::anonymous(),
        name,
        problem,
        next: safe_path(next).to_owned(),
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
    let account = match portal
        .authenticator
        .sign_in(&portal.cluster, &attempt)
        .await
    {
        Ok(account) => account,
        Err(error) => {
            let status = match error {
                NotSignedIn::Wrong => StatusCode::UNAUTHORIZED,
                NotSignedIn::TooOften => StatusCode::TOO_MANY_REQUESTS,
                NotSignedIn::Unable(_) => StatusCode::SERVICE_UNAVAILABLE,
            };
            let page = page(
                attempt.name.to_owned(),
                error.to_string(),
                fields.get("next"),
            )?;
            return Ok((status, page).into_response());
        }
    };
    begin_session(&portal, &account, safe_path(fields.get("next")))
}

pub(crate) fn begin_session(
    portal: &Portal,
    account: &Account,
    next: &str,
) -> Result<Response, Problem> {
    with_session(&portal.session_key()?.begin(account, now()), next)
}

pub(crate) fn with_session(text: &str, next: &str) -> Result<Response, Problem> {
    with_cookie(&cookie(text), next)
}

fn cookie(text: &str) -> String {
    format!(
        "{COOKIE}={text}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={}",
        SESSION_TIME.as_secs()
    )
}

/// Ends all sessions of the account, also in other browsers. The issuer of one domain may not end the sessions that
/// have other domains, so a narrowed session only leaves this browser.
pub(crate) async fn out(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    if !posted.who.session.is_narrowed {
        let name = posted.who.session.account.name.clone();
        let change = AccountChange::SignOut;
        let command = Command::OfAccount { name, change };
        portal.change(&posted.who.person(), command).await?;
    }
    with_cookie(
        &format!("{COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age=0"),
        "/",
    )
}

fn with_cookie(cookie: &str, next: &str) -> Result<Response, Problem> {
    let value = HeaderValue::from_str(cookie).map_err(Problem::unable)?;
    let mut response = Redirect::to(next).into_response();
    response.headers_mut().insert(header::SET_COOKIE, value);
    Ok(response)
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
