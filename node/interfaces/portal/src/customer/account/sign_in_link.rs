//! The link with which a provider's billing system signs a customer in. It works once, and only a POST uses it up.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_ledger::Command;
use holdfast_operations::Person;

use super::sign_in;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render};
use crate::{Client, Portal};

#[derive(serde::Deserialize)]
pub(crate) struct Link {
    #[serde(default)]
    code: String,
}

#[derive(Template)]
#[template(path = "customer/account/sign_in_link.html")]
struct Page {
    frame: Frame,
    code: String,
}

pub(crate) async fn ask(Query(Link { code }): Query<Link>) -> Result<Response, Problem> {
    let frame = Frame::anonymous();
    render(&Page { frame, code })
}

pub(crate) async fn enter(
    State(portal): State<Arc<Portal>>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let ended = || {
        Problem::Wrong(
            "the link was already used, or has expired. Open the portal again from your provider’s site"
                .to_owned(),
        )
    };
    let link = portal.session_key()?.read_link(
        &portal.cluster,
        fields.get("code"),
        portal.cluster.time(),
    )?;
    let (account, made_at) = link.ok_or_else(ended)?;
    portal.count_use(&account.name)?;
    let person = Person {
        who: account.name.clone(),
        from: format!("{from} (link)"),
    };
    let command = Command::UseSignInLink {
        account: account.name.clone(),
        made_at,
    };
    match portal.change(&person, command).await {
        Ok(_) => sign_in::begin_session(&portal, &account, "/"),
        Err(Problem::Wrong(_)) => Err(ended()),
        Err(other) => Err(other),
    }
}
