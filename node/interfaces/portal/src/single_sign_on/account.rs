//! The page on which a customer links the account to the issuers of its domains.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use holdfast_ledger::query;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::accounts::linked;

use super::flow::{Beginner, Intent};
use super::step::Halt;
use super::{flow_of, in_force, registration};
use crate::Portal;
use crate::customer::account::{back, confirm};
use crate::customer::session::{Posted, SignedIn};
use crate::page::Frame;
use crate::web::{Problem, filters, render};

pub(super) const PATH: &str = "/account/sso";

#[derive(Template)]
#[template(path = "single_sign_on/links.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
    has_password: bool,
    has_totp: bool,
    portal_url: String,
}

struct Line {
    domain: Domain,
    issuer: String,
    linked_since: Option<Timestamp>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
) -> Result<Response, Problem> {
    let (view, account) = (portal.cluster.view(), &who.session.account);
    let mut lines = Vec::new();
    for domain in &account.domains {
        if let Some(issuer) = query::issuer(&view, domain)? {
            let link = account.links.iter().find(|link| link.issuer == issuer.id);
            lines.push(Line {
                domain: domain.clone(),
                issuer: issuer.url,
                linked_since: link.map(|link| link.since),
            });
        }
    }
    render(&Page {
        frame: Frame::new(&who, "", "account"),
        lines,
        has_password: !account.password.is_empty(),
        has_totp: account.second_factor.is_some(),
        portal_url: portal.url(),
    })
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    headers: HeaderMap,
    posted: Posted,
) -> Result<Response, Halt> {
    let who = &posted.who;
    let own = who.domain(&portal, posted.fields.get("domain"))?.name;
    let (domain, issuer) = in_force(&portal, own.as_str()).map_err(|halt| halt.of_linking(PATH))?;
    confirm(&portal, &posted).await?;
    match posted.fields.get("do") {
        "link" => {
            let intent = Intent::Link(Beginner::from_session(&who.session));
            let flow = flow_of(&portal, &headers)?;
            let begun = flow
                .begin(&registration(&portal, &domain, &issuer), &intent, "")
                .await;
            let departure = begun.map_err(|why| Halt::from(why).of_linking(PATH))?;
            Ok(departure.forward(super::show)?)
        }
        "unlink" => {
            let unlinked = linked::unlink(&portal.cluster, &who.person(), issuer.id).await;
            unlinked.map_err(Problem::from)?;
            Ok(back(
                &portal,
                &who.session.account,
                "Your account was unlinked. All other browsers were signed out.",
            )?)
        }
        _ => Err(Problem::damaged_form().into()),
    }
}
