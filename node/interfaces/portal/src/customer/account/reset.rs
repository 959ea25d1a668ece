//! The pages of "Forgot password". Only a POST uses a link up, because mail scanners open links.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::account::reset::LINK_TIME;
use holdfast_operations::accounts::reset::NewPassword;
use holdfast_operations::accounts::{NotSignedIn, PASSWORD_BYTES_MIN};

use super::{new_password, sign_in};
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render};
use crate::web::filters;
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
    is_code_wrong: bool,
    password_min: usize,
}

#[derive(serde::Deserialize)]
pub(crate) struct Link {
    #[serde(default)]
    link: String,
}

pub(crate) async fn forgot(State(portal): State<Arc<Portal>>) -> Result<Response, Problem> {
    forgot_page(portal.resets.as_ref().map_or(Stage::Off, |_| Stage::Asking))
}

pub(crate) async fn request(
    State(portal): State<Arc<Portal>>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let resets = portal.resets.as_ref().ok_or(Problem::NotFound)?;
    resets.request(fields.get("name"), from)?;
    forgot_page(Stage::Asked)
}

pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(Link { link }): Query<Link>,
) -> Result<Response, Problem> {
    let resets = portal.resets.as_ref().ok_or(Problem::NotFound)?;
    match resets.account_of(&link)? {
        Some(account) => password_page(account, false),
        None => link_ended(),
    }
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
        return Ok((StatusCode::UNAUTHORIZED, password_page(account, true)?).into_response());
    }
    let password = checked?;
    let changed = resets.set_password(&account, &link, password, from).await?;
    sign_in::begin_session(
        &portal,
        &changed.ok_or(Problem::NotSignedIn)?,
        "/account?done=reset",
    )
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

fn password_page(account: Account, is_code_wrong: bool) -> Result<Response, Problem> {
    render(&PasswordPage {
        frame: Frame::anonymous(),
        has_totp: account.second_factor.is_some(),
        name: account.name,
        is_code_wrong,
        password_min: PASSWORD_BYTES_MIN,
    })
}
