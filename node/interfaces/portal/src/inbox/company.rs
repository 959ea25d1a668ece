//! The end of a sign-in to an inbox through the company's issuer. `single_sign_on/` has verified the token.

use askama::Template;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use holdfast_context::history;
use holdfast_ledger::issuer::Issuer;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::accounts::linked;
use holdfast_operations::accounts::oidc::Identity;
use holdfast_operations::inbox_links::company::{self, Closed, SignIn};

use super::{Visitor, sign_in};
use crate::Portal;
use crate::page::{Frame, Problem, render};
use crate::web::Client;

#[derive(Template)]
#[template(path = "inbox/refused.html")]
struct Refused {
    frame: Frame,
    why: String,
    /// Who the issuer says has signed in.
    label: String,
}

pub(crate) async fn signed_in(
    portal: &Portal,
    parts: &Parts,
    domain: &Domain,
    issuer: &Issuer,
    identity: &Identity,
    begun_at: Timestamp,
) -> Result<Response, Problem> {
    let (subject, address) = match identity.mailbox(domain) {
        Ok((subject, address)) => (linked::subject(subject), address),
        Err(why) => return refuse(identity, &why),
    };
    let client = Client::from_parts(parts)?;
    portal.cluster.read_barrier().await;
    let found = company::person(
        &portal.cluster.view(),
        domain,
        &issuer.id,
        &subject,
        &address,
    )?;
    let inbox = match found {
        Ok(inbox) => inbox,
        Err(why) => return refuse(identity, &why),
    };
    let mailbox = format!("{}@{}", inbox.name, domain.own_name());
    portal.count_use(&format!("sign-in of {mailbox}"))?;
    let sign_in = SignIn {
        domain: domain.clone(),
        issuer: issuer.id,
        subject,
        begun_at,
    };
    let hash = match company::open(&portal.cluster, sign_in, &inbox.name).await? {
        Ok(hash) => hash,
        Err(why) => return refuse(identity, &why),
    };
    let Some(visitor) = Visitor::with_key(portal, &mailbox, &hash, client)? else {
        return refuse(identity, &Closed::Ended);
    };
    sign_in::note(portal, &visitor, history::LINK_USED);
    visitor.sign_in(portal, Visitor::all(portal, parts)?.pop())
}

fn refuse(identity: &Identity, why: &impl ToString) -> Result<Response, Problem> {
    let page = Refused {
        frame: Frame::of_inbox_sign_in(),
        why: why.to_string(),
        label: identity.label(),
    };
    Ok((StatusCode::FORBIDDEN, render(&page)?).into_response())
}
