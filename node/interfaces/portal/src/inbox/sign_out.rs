//! Signs a person out of an inbox. That works also without a quorum, and at a node that answers other requests with 503.

use std::sync::Arc;

use askama::Template;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_context::history;
use holdfast_mail::address::to_unicode;
use holdfast_operations::accounts::sign_out::{self, SignedOut};

use super::sign_in::note;
use super::visitor::{Session, check_form_key, cookie_of, wanted_inbox};
use super::{Visitor, sessions};
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render, with_parameter};
use crate::web::Done;
use crate::web::outcome::carried;

pub(crate) const PATH: &str = "/inbox/leave";
pub(crate) const NEXT_PATH: &str = "/inbox/left";

/// The session that a request wants to end. It is read from the cookie, because this node may not know its key.
pub(super) struct Leaving {
    session: Session,
    other_sessions: Vec<Session>,
    /// `None`: the key has ended, or is newer than this node's state.
    visitor: Option<Visitor>,
}

impl FromRequestParts<Arc<Portal>> for Leaving {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        match Self::find(portal, parts) {
            Ok(Some(leaving)) => Ok(leaving),
            Ok(None) => Err(Redirect::to(NEXT_PATH).into_response()),
            Err(problem) => Err(problem.into_response()),
        }
    }
}

impl Leaving {
    fn find(portal: &Portal, parts: &Parts) -> Result<Option<Self>, Problem> {
        let (visitor, wanted) = (Visitor::of_session(portal, parts)?, wanted_inbox(parts));
        let is_meant = |session: &Session| match (&visitor, &wanted) {
            (Some(visitor), _) => session.hash == visitor.key.hash,
            (None, Some(name)) => to_unicode(&session.address) == *name,
            (None, None) => true,
        };
        let mut sessions = sessions(portal, parts)?;
        let Some(position) = sessions.iter().position(is_meant) else {
            return Ok(None);
        };
        Ok(Some(Self {
            session: sessions.remove(position),
            other_sessions: sessions,
            visitor,
        }))
    }

    fn name(&self) -> String {
        let in_cookie = || to_unicode(&self.session.address).into_owned();
        self.visitor.as_ref().map_or_else(in_cookie, Visitor::name)
    }

    /// Whether the person came through the company's issuer, and so has no link.
    fn is_of_issuer(&self) -> bool {
        (self.visitor.as_ref()).is_some_and(|visitor| visitor.key.issuer.is_some())
    }

    /// Revokes the key, so that a copy of the cookie is worthless.
    async fn revoke(&self, portal: &Portal) -> SignedOut {
        let Some(visitor) = &self.visitor else {
            return sign_out::of_unknown_key(&portal.cluster);
        };
        let (domain, name) = (&visitor.domain, &visitor.inbox.name);
        let signed_out = sign_out::of_inbox(&portal.cluster, domain, name, visitor.key.hash).await;
        if signed_out == SignedOut::Everywhere {
            note(portal, visitor, history::LINK_REVOKED);
        }
        signed_out
    }
}

#[derive(Template)]
#[template(path = "inbox/sign_out.html")]
struct QuestionPage {
    frame: Frame,
    name: String,
    /// It names the inbox, so that an old page signs out of no other.
    action: String,
    form_key: String,
    has_link: bool,
}

pub(super) async fn ask(leaving: Leaving) -> Result<Response, Problem> {
    let visitor = leaving.visitor.as_ref();
    render(&QuestionPage {
        frame: visitor.map_or_else(Frame::of_inbox_sign_in, Visitor::frame),
        name: leaving.name(),
        action: with_parameter(PATH, "as", &leaving.name()),
        has_link: !leaving.is_of_issuer(),
        form_key: leaving.session.form_key,
    })
}

pub(super) async fn submit(
    State(portal): State<Arc<Portal>>,
    leaving: Leaving,
    fields: Fields,
) -> Result<Response, Problem> {
    check_form_key(&leaving.session.form_key, &fields)?;
    let signed_out = leaving.revoke(&portal).await;
    let name = leaving.name();
    let mut text = format!("You have signed out of {name} in this browser.");
    if leaving.is_of_issuer() {
        text += " On a shared computer, sign out of your company’s account too.";
    }
    let done = Done::at(NEXT_PATH).carrying(&name);
    let done = match signed_out {
        SignedOut::Everywhere => done.saying(text),
        SignedOut::InThisBrowser => done.warning(format!(
            "{text} We could not revoke the session on our servers. If someone may have copied it from this \
             computer, ask your administrator to revoke your links."
        )),
    };
    let others = leaving.other_sessions.iter().map(|it| it.sealed.as_str());
    Ok((cookie_of(others), done).into_response())
}

#[derive(Template)]
#[template(path = "inbox/signed_out.html")]
struct SignedOutPage {
    frame: Frame,
    /// The inbox that this browser has just left. The script deletes its drafts.
    left: Option<String>,
    has_inbox: bool,
}

pub(super) async fn show_signed_out(
    State(portal): State<Arc<Portal>>,
    parts: Parts,
) -> Result<Response, Problem> {
    render(&SignedOutPage {
        frame: Frame::of_inbox_sign_in(),
        left: carried(),
        has_inbox: !Visitor::all(&portal, &parts)?.is_empty(),
    })
}
