//! The page on which a customer invites and removes colleagues. An invitation leads to `customer/account/join.rs`.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::colleague::{self, Colleague, INVITATION_TIME, Invitation};
use holdfast_mail::Domain;
use holdfast_operations::accounts::departure::Departure;
use holdfast_operations::domains::state::Audience;
use holdfast_operations::self_service::DomainActor;

use crate::Portal;
use crate::customer::account;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, filters, outcome};

#[derive(Template)]
#[template(path = "customer/settings/people.html")]
struct Page {
    frame: Frame,
    /// The link of a new invitation. It is shown only once.
    link: String,
    /// Each with whether this account may remove it.
    colleagues: Vec<(Colleague, bool)>,
    invitations: Vec<(Invitation, bool)>,
    may_read: bool,
    has_totp: bool,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    render(&page(&portal, &who, &who.domain(&portal, &name)?.name)?)
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let who = &posted.who;
    let fields = &posted.fields;
    let domain = who.domain(&portal, &name)?.name;
    let person = who.person();
    let act = DomainActor::new(&portal.cluster, &person, &domain);
    let name = fields.get("name");
    let (result, link) = match fields.get("do") {
        "invite" => {
            // Ask for the password: access to an open browser must not be enough to gain a lasting account.
            account::confirm(&portal, &posted).await?;
            let new = act.invite(name, fields.get("read") == "yes").await?;
            let link = format!(
                "{}/join?domain={}&code={}",
                portal.url(),
                domain.own_name(),
                new.code
            );
            (format!("{} is invited.", new.name), link)
        }
        "remove" => {
            let departure = Departure::before(&portal.cluster.view(), name)?;
            act.remove_colleague(name).await?;
            let mut says = vec![format!("{name} was removed.")];
            says.extend(
                departure
                    .effects(&portal.cluster, Audience::Customer)
                    .await?,
            );
            (says.join(" "), String::new())
        }
        _ => return Err(Problem::damaged_form()),
    };
    let done = Done::at(format!("/d/{}/people", domain.own_name()));
    Ok(done.saying(result).carrying(link).into_response())
}

fn page(portal: &Portal, who: &SignedIn, domain: &Domain) -> Result<Page, Problem> {
    let view = portal.cluster.view();
    let account = &who.session.account;
    let may_remove = |inviter: &str| colleague::may_remove(&view, domain, &account.name, inviter);
    let (mut colleagues, mut invitations) = (Vec::new(), Vec::new());
    for joined in colleague::colleagues(&view, domain)? {
        let is_removable = may_remove(&joined.invited_by)?;
        colleagues.push((joined, is_removable));
    }
    for invitation in colleague::invitations(&view, domain, portal.cluster.time())? {
        let is_removable = may_remove(&invitation.by)?;
        invitations.push((invitation, is_removable));
    }
    Ok(Page {
        frame: Frame::new(who, domain.as_str(), "people"),
        link: outcome::carried().unwrap_or_default(),
        colleagues,
        invitations,
        may_read: account.may_read,
        has_totp: account.second_factor.is_some(),
    })
}
