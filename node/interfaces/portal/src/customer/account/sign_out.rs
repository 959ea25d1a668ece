//! Signs an account out. That works also without a quorum, and at a node that answers other requests with 503.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_operations::accounts::sign_out::{self, SignedOut};

use crate::Portal;
use crate::customer::session::{COOKIE, Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, cookie, set_cookie};

pub(crate) const PATH: &str = "/sign-out";

/// The sign-in page after a sign-out. Every node serves it under this path, in the portal and in the console.
pub(crate) const NEXT_PATH: &str = "/sign-in/again";

#[derive(Template)]
#[template(path = "customer/account/sign_out.html")]
struct Page {
    frame: Frame,
}

/// An error page has no button to sign out, and links here.
pub(crate) async fn ask(who: Result<SignedIn, Problem>) -> Result<Response, Problem> {
    let frame = who.map_or_else(|_| Frame::anonymous(), |who| Frame::new(&who, "", ""));
    render(&Page { frame })
}

pub(crate) async fn submit(
    State(portal): State<Arc<Portal>>,
    headers: HeaderMap,
    posted: Result<Posted, Problem>,
) -> Result<Response, Problem> {
    let signed_out = match posted {
        Ok(Posted { who, .. }) => {
            sign_out::of_account(&portal.cluster, &who.person(), &who.session).await
        }
        // The session has ended, or is newer than this node's state.
        Err(Problem::NotSignedIn | Problem::Unable(_)) => {
            // A form of another site comes without the cookie, and must not delete it.
            if cookie(&headers, COOKIE).is_none() {
                return Ok(Redirect::to(NEXT_PATH).into_response());
            }
            SignedOut::InThisBrowser
        }
        Err(other) => return Err(other),
    };
    let deletion = set_cookie(COOKIE, "", Duration::ZERO);
    Ok((deletion, confirmation(signed_out)).into_response())
}

pub(crate) fn confirmation(signed_out: SignedOut) -> Done {
    let done = Done::at(NEXT_PATH);
    match signed_out {
        SignedOut::Everywhere => done.saying("You are signed out, in this browser and in all others."),
        SignedOut::InThisBrowser => done.warning(
            "You are signed out in this browser only. Other browsers may still be signed in to your account. \
             To sign them out too, sign in with your password later, and sign out again.",
        ),
    }
}
