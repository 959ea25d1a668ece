//! The pages of "Forgot password". Only a POST uses a link up, because mail scanners open links.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::account::reset::LINK_TIME;
use holdfast_operations::accounts::reset::NewPassword;
use holdfast_operations::accounts::{NotSignedIn, PASSWORD_BYTES_MIN};

use super::{PATH, RESET, new_password, sign_in};
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render};
use crate::web::{Done, Refused, filters};
use crate::{Client, Portal};

#[derive(Clone, Copy)]
enum Stage {
    Off,
    Asking,
    Asked,
    LinkEnded,
}

#[derive(Template)]
#[template(path = "customer/account/forgot.html")]
struct ForgotPage {
    frame: Frame,
    stage: Stage,
    link_time: Duration,
}

#[derive(Template)]
#[template(path = "customer/account/reset.html")]
struct PasswordPage {
    frame: Frame,
    name: String,
    has_totp: bool,
    password_min: usize,
}

#[derive(serde::Deserialize)]
pub(crate) struct Link {
    #[serde(default)]
    link: String,
}

#[derive(serde::Deserialize)]
pub(crate) struct Progress {
    #[serde(default)]
    asked: bool,
}

pub(crate) async fn forgot(
    State(portal): State<Arc<Portal>>,
    Query(Progress { asked }): Query<Progress>,
) -> Result<Response, Problem> {
    forgot_page(match portal.resets {
        None => Stage::Off,
        Some(_) if asked => Stage::Asked,
        Some(_) => Stage::Asking,
    })
}

pub(crate) async fn request(
    State(portal): State<Arc<Portal>>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let resets = portal.resets.as_ref().ok_or(Problem::NotFound)?;
    resets.request(fields.get("name"), from)?;
    Ok(Redirect::to("/forgot?asked=true").into_response())
}

pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(Link { link }): Query<Link>,
) -> Result<Response, Problem> {
    let resets = portal.resets.as_ref().ok_or(Problem::NotFound)?;
    let Some(account) = resets.account_of(&link)? else {
        return link_ended();
    };
    render(&PasswordPage {
        frame: Frame::anonymous(),
        has_totp: account.second_factor.is_some(),
        name: account.name,
        password_min: PASSWORD_BYTES_MIN,
    })
}

pub(crate) async fn submit(
    State(portal): State<Arc<Portal>>,
    Query(Link { link }): Query<Link>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let resets = portal.resets.as_ref().ok_or(Problem::NotFound)?;
    let Some(account) = resets.account_of(&link)? else {
        return link_ended();
    };
    portal.count_use(&format!("reset of {}", account.name))?;
    let new = new_password(fields.exact("new"))?;
    let (cluster, code) = (&portal.cluster, fields.get("code"));
    let checked =
        NewPassword::checked(cluster, &portal.authenticator, &account, new, code, from).await;
    if matches!(checked, Err(NotSignedIn::Wrong)) {
        let text = "The code is wrong or was used before, or there were too many attempts. After too many attempts, \
                    wait 15 minutes.";
        return Ok(Refused::new(StatusCode::UNAUTHORIZED, text).into_response());
    }
    let password = checked?;
    let changed = resets.set_password(&account, &link, password, from).await?;
    let cookie = sign_in::session_cookie(&portal, &changed.ok_or(Problem::NotSignedIn)?)?;
    let done =
        Done::at(PATH).saying("Your new password is set. All other browsers were signed out.");
    Ok((cookie, done.carrying(RESET)).into_response())
}

fn forgot_page(stage: Stage) -> Result<Response, Problem> {
    render(&ForgotPage {
        frame: Frame::anonymous(),
        stage,
        link_time: LINK_TIME,
    })
}

fn link_ended() -> Result<Response, Problem> {
    Ok((StatusCode::GONE, forgot_page(Stage::LinkEnded)?).into_response())
}
