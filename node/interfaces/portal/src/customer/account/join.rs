//! The page on which a colleague accepts an invitation. Only a POST uses the link up, because mail scanners open links.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use holdfast_ledger::customers::colleague::Invitation;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{Refusal, query};
use holdfast_mail::Domain;
use holdfast_operations::accounts::PASSWORD_BYTES_MIN;
use holdfast_operations::self_service::{self, DomainActor};
use holdfast_operations::{Error, Person};

use super::sign_in;
use crate::customer::account;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render};
use crate::{Client, Portal};

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    domain: String,
    code: String,
}

#[derive(Template)]
#[template(path = "customer/account/join.html")]
struct Page {
    frame: Frame,
    about: String,
    invitation: Invitation,
    password_min: usize,
}

impl Link {
    /// Looks the invitation up. The error does not reveal whether the domain exists.
    fn invitation(&self, portal: &Portal) -> Result<(Domain, Invitation), Error> {
        let typed = Domain::parse(&self.domain).map_err(|_| Refusal::BadInvitation)?;
        let domain = names::stored(&portal.cluster.view(), &typed)?;
        let invitation = self_service::invitation(&portal.cluster, &domain, &self.code)?;
        Ok((domain, invitation))
    }
}

pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
) -> Result<Response, Problem> {
    let (domain, invitation) = link.invitation(&portal)?;
    render(&Page {
        frame: Frame::anonymous(),
        about: domain.to_unicode().into_owned(),
        invitation,
        password_min: PASSWORD_BYTES_MIN,
    })
}

pub(crate) async fn submit(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let (domain, invitation) = link.invitation(&portal)?;
    portal.count_use(&invitation.name)?;
    let password = account::new_password(fields.exact("password"))?;
    let hash = portal.authenticator.hash(password).await?;
    let person = Person {
        who: invitation.name,
        from: format!("{from} (link)"),
    };
    DomainActor::new(&portal.cluster, &person, &domain)
        .join(&link.code, hash)
        .await?;
    let account = query::account(&portal.cluster.view(), &person.who)?;
    // If this node has not applied the new account yet, the colleague is sent to the sign-in page.
    sign_in::begin_session(&portal, &account.ok_or(Problem::NotSignedIn)?, "/")
}
