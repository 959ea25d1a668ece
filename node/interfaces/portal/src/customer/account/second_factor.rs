//! Turns two-factor authentication on and off.
//!
//! A setup has a random id in its URL, and its key is derived from that id and the session. So a reload, Back, an error
//! and another node all show the key that was scanned, and the browser's history does not have it.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_ledger::customers::account::AccountChange;
use holdfast_operations::accounts::{Enrolment, code_fits};
use qrcode::QrCode;
use qrcode::render::svg;

use super::{attempt, back, change, confirm};
use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::inbox::code::{nonce, read_nonce};
use crate::page::{Frame, Problem, render, with_parameter};

pub(crate) const PATH: &str = "/account/codes";

#[derive(serde::Deserialize)]
pub(crate) struct Setup {
    #[serde(default)]
    setup: String,
}

#[derive(Template)]
#[template(path = "customer/account/second_factor.html")]
struct Page {
    frame: Frame,
    setup: String,
    offered: Enrolment,
    /// The QR code, as a `data:` URL.
    picture: String,
}

fn secret(portal: &Portal, who: &SignedIn, setup: &str) -> Result<Vec<u8>, Problem> {
    let key = portal.session_key()?;
    Ok(key.offered_secret(&who.session, read_nonce(setup)?))
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Query(Setup { setup }): Query<Setup>,
) -> Result<Response, Problem> {
    let account = &who.session.account;
    if account.second_factor.is_some() || setup.is_empty() {
        return Ok(Redirect::to("/account").into_response());
    }
    let frame = Frame::new(&who, "", "account");
    let secret = secret(&portal, &who, &setup)?;
    let offered = Enrolment::from_secret(secret, &account.name, frame.provider());
    let drawn = QrCode::new(&offered.uri)
        .map_err(Problem::unable)?
        .render::<svg::Color<'_>>()
        .min_dimensions(200, 200)
        .build();
    render(&Page {
        frame,
        setup,
        offered,
        picture: format!("data:image/svg+xml;base64,{}", STANDARD.encode(drawn)),
    })
}

pub(crate) async fn submit(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    let account = &posted.who.session.account;
    match posted.fields.get("do") {
        "offer" => Ok(Redirect::to(&with_parameter(PATH, "setup", &nonce()?)).into_response()),
        "on" => {
            turn_on(&portal, &posted).await?;
            back(&portal, account, "Two-factor authentication was turned on.")
        }
        "off" => {
            confirm(&portal, &posted).await?;
            change(&portal, &posted.who, AccountChange::SecondFactor(None)).await?;
            back(
                &portal,
                account,
                "Two-factor authentication was turned off.",
            )
        }
        _ => Err(Problem::damaged_form()),
    }
}

async fn turn_on(portal: &Portal, posted: &Posted) -> Result<(), Problem> {
    let secret = secret(portal, &posted.who, posted.fields.get("setup"))?;
    if code_fits(&secret, posted.fields.get("code")).is_none() {
        let why = "the code is wrong. Check that your authenticator has the key on this page, and enter its next code";
        return Err(Problem::Wrong(why.to_owned()));
    }
    // This uses the code up, so a person who saw it cannot sign in with it.
    let attempt = attempt(posted);
    let authenticator = &portal.authenticator;
    authenticator
        .enrol(&portal.cluster, &attempt, &secret)
        .await?;
    let on = AccountChange::SecondFactor(Some(secret));
    change(portal, &posted.who, on).await
}
