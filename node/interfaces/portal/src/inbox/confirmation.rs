//! A user confirms the private address, with the link in the work mailbox or from the inbox. Only a POST confirms,
//! because mail scanners open links.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::inbox::{AddressConsent, Inbox};
use holdfast_ledger::{Command, level};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
use holdfast_operations::inbox_links::code;

use super::Visitor;
use super::visitor::inbox_of;
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render, with_parameter};
use crate::web::Done;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Request {
    address: String,
    code: String,
}

#[derive(Template)]
#[template(path = "inbox/confirmation.html")]
struct Page {
    frame: Frame,
    request: Request,
    /// `None`: the request is unknown, or was for another address.
    private: Option<String>,
    is_confirmed: bool,
}

impl Request {
    fn inbox(&self, portal: &Portal) -> Result<Option<(Domain, Inbox)>, Problem> {
        let found = inbox_of(&portal.cluster.view(), &self.address)?;
        let found = found.map(|(_, domain, inbox)| (domain, inbox));
        Ok(found.filter(|(_, inbox)| inbox.has_request(&code::hash(&self.code))))
    }
}

pub(super) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(request): Query<Request>,
) -> Result<Response, Problem> {
    let inbox = request.inbox(&portal)?.map(|(_, inbox)| inbox);
    let status = inbox.as_ref().map_or(StatusCode::GONE, |_| StatusCode::OK);
    let page = Page {
        frame: Frame::of_inbox_sign_in(),
        is_confirmed: inbox.as_ref().and_then(Inbox::consent) == Some(AddressConsent::Confirmed),
        private: inbox.and_then(|it| Some(to_unicode(&it.private?.address).into_owned())),
        request,
    };
    Ok((status, render(&page)?).into_response())
}

pub(super) async fn by_code(
    State(portal): State<Arc<Portal>>,
    fields: Fields,
) -> Result<Response, Problem> {
    let request = Request {
        address: fields.get("address").to_owned(),
        code: fields.get("code").to_owned(),
    };
    if let Some((domain, inbox)) = request.inbox(&portal)?
        && let Some(address) = unconfirmed_address(&portal, &inbox)
    {
        confirm(&portal, domain, &inbox, address, code::hash(&request.code)).await?;
    }
    let page = with_parameter("/inbox/confirm", "address", &request.address);
    Ok(Redirect::to(&with_parameter(&page, "code", &request.code)).into_response())
}

pub(super) async fn by_visitor(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    fields: Fields,
) -> Result<Response, Problem> {
    visitor.check_form(&fields)?;
    let shown = fields.get("private");
    let private = visitor.inbox.private.as_ref();
    if private.is_none_or(|it| to_unicode(&it.address) != shown) {
        return Err(Problem::stale_page());
    }
    if let Some(address) = unconfirmed_address(&portal, &visitor.inbox) {
        let (domain, hash) = (visitor.domain.clone(), visitor.key.hash);
        confirm(&portal, domain, &visitor.inbox, address, hash).await?;
    }
    let done = Done::at(visitor.frame().link("/inbox"));
    Ok(done
        .saying(format!("{shown} was confirmed."))
        .into_response())
}

/// The private address, if its user can confirm it.
pub(super) fn unconfirmed_address<'a>(portal: &Portal, inbox: &'a Inbox) -> Option<&'a str> {
    let can_confirm = portal.cluster.level() >= level::CONFIRMED_ADDRESSES
        && inbox.consent() != Some(AddressConsent::Confirmed);
    Some(
        inbox
            .private
            .as_ref()
            .filter(|_| can_confirm)?
            .address
            .as_str(),
    )
}

async fn confirm(
    portal: &Portal,
    domain: Domain,
    inbox: &Inbox,
    address: &str,
    hash: [u8; 32],
) -> Result<(), Problem> {
    let command = Command::ConfirmPrivateAddress {
        domain,
        name: inbox.name.clone(),
        address: address.to_owned(),
        hash,
    };
    portal.change_unaudited(command).await?;
    Ok(())
}
