//! The page "Single sign-on", on which a customer proposes, tests, chooses and removes the domain's issuer.

mod test_result;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use holdfast_ledger::issuer::Issuer;
use holdfast_ledger::{Refusal, query};
use holdfast_mail::own_sentences::without_error_numbers;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::accounts::issuer::{self, Chooser};

use crate::customer::account;
use crate::customer::question::Question;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, Shown, filters};
use crate::{Portal, single_sign_on};
pub(crate) use test_result::tested;

/// The page's path below `/d/DOMAIN/`.
const PATH: &str = "single-sign-on";

#[derive(Default, Template)]
#[template(path = "customer/settings/issuer.html")]
struct Page {
    frame: Frame,
    chosen: Option<IssuerView>,
    /// Only the account's own proposal.
    proposed: Option<IssuerView>,
    /// Why the account can change nothing here.
    obstacle: Option<&'static str>,
    needs_inboxes: bool,
    redirect_uri: String,
    inbox_url: String,
    portal_url: String,
    is_linked: bool,
    has_totp: bool,
}

/// An issuer without its secret.
struct IssuerView {
    id: String,
    url: String,
    client_id: String,
    account: String,
    since: Timestamp,
    is_tested: bool,
    used_at: Timestamp,
    /// Why our last checks have failed.
    failure: Option<String>,
}

impl From<Issuer> for IssuerView {
    fn from(issuer: Issuer) -> Self {
        Self {
            used_at: issuer.used_at(),
            failure: issuer
                .failure()
                .map(|(_, why)| without_error_numbers(why.trim_end_matches('.'))),
            id: holdfast_reports::hex(&issuer.id),
            url: issuer.url,
            client_id: issuer.client_id,
            account: issuer.account,
            since: issuer.since,
            is_tested: issuer.is_tested,
        }
    }
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    render(&page(&portal, &who, &domain)?)
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    headers: HeaderMap,
    posted: Posted,
) -> Result<Response, Problem> {
    let Posted { who, fields } = &posted;
    let domain = who.domain(&portal, &name)?.name;
    // The ledger checks this too, but a test makes requests before any command.
    if let Some(obstacle) = obstacle(&portal, who, &domain)? {
        return Err(Problem::Wrong(
            advice(obstacle).trim_end_matches('.').to_owned(),
        ));
    }
    let chooser = chooser(&portal, who, &domain);
    let named = || named_issuer(&portal, &domain, fields.get("id"));
    let done = Done::at(format!("/d/{}/{PATH}", domain.own_name()));
    let done = match fields.get("do") {
        "propose" => {
            chooser
                .propose(
                    fields.get("url"),
                    fields.get("client_id"),
                    fields.get("secret"),
                )
                .await?;
            done.saying("Saved. Test the sign-in next.")
        }
        "test" => {
            let issuer = named()?;
            let begun =
                single_sign_on::begin_test(&portal, who, &headers, &domain, &issuer).await?;
            let page = begun.or_else(|failure| test_result::failed(who, &domain, &failure))?;
            return Ok(Shown::Step.page(page));
        }
        "choose" => {
            let id = named()?.id;
            account::confirm(&portal, &posted).await?;
            chooser.choose(id).await?;
            done.saying("Single sign-on was turned on.")
        }
        "renew" => {
            let id = named()?.id;
            account::confirm(&portal, &posted).await?;
            chooser.renew_secret(id, fields.get("secret")).await?;
            done.warning(
                "The new secret is saved, but not tested. If it is wrong, your users cannot sign in. Test the sign-in \
                 now.",
            )
        }
        "ask" => return question(who, &domain, named()?.into()).show(),
        "remove" => {
            let id = named()?.id;
            chooser.remove(id).await?;
            done.saying("The identity provider was removed.")
        }
        _ => return Err(Problem::damaged_form()),
    };
    Ok(done.into_response())
}

fn chooser<'a>(portal: &'a Portal, who: &SignedIn, domain: &'a Domain) -> Chooser<'a> {
    Chooser {
        cluster: &portal.cluster,
        person: who.person(),
        epoch: who.session.account.epoch,
        domain,
    }
}

/// A form names the issuer that its page showed, so that a password never confirms another one.
fn named_issuer(portal: &Portal, domain: &Domain, id: &str) -> Result<Issuer, Problem> {
    let id = u128::from_str_radix(id, 16).map_err(|_| Problem::damaged_form())?;
    let found = issuer::find(&portal.cluster, domain, &id.to_be_bytes())?;
    found.ok_or_else(Problem::stale_page)
}

fn obstacle(portal: &Portal, who: &SignedIn, domain: &Domain) -> Result<Option<Refusal>, Problem> {
    let view = portal.cluster.view();
    Ok(query::issuer_obstacle(
        &view,
        domain,
        &who.session.account.name,
    )?)
}

fn advice(obstacle: Refusal) -> &'static str {
    match obstacle {
        Refusal::ReadingOff => "Single sign-on needs inboxes. Turn them on first.",
        Refusal::ReadingForbidden => {
            "Single sign-on needs inboxes, and your plan has none. Ask your provider."
        }
        Refusal::LacksRight => {
            "Only an account that has a password, may read all mail and is not an invited colleague can change this."
        }
        _ => "Single sign-on is not possible for this domain now. Ask your provider.",
    }
}

fn page(portal: &Portal, who: &SignedIn, domain: &Domain) -> Result<Page, Problem> {
    let view = portal.cluster.view();
    let account = &who.session.account;
    let obstacle = obstacle(portal, who, domain)?;
    let proposed = query::proposed_issuer(&view, domain, portal.cluster.time())?;
    let chosen = query::issuer(&view, domain)?;
    let is_linked = |issuer: &Issuer| account.links.iter().any(|link| link.issuer == issuer.id);
    Ok(Page {
        frame: Frame::new(who, domain.as_str(), PATH),
        is_linked: chosen.as_ref().is_some_and(is_linked),
        chosen: chosen.map(IssuerView::from),
        proposed: proposed
            .filter(|it| it.account == account.name)
            .map(IssuerView::from),
        obstacle: obstacle.map(advice),
        needs_inboxes: obstacle == Some(Refusal::ReadingOff),
        redirect_uri: issuer::redirect_uri(&portal.url(), domain),
        inbox_url: single_sign_on::inbox_url(portal, domain),
        portal_url: portal.url(),
        has_totp: account.second_factor.is_some(),
    })
}

fn question(who: &SignedIn, domain: &Domain, issuer: IssuerView) -> Question {
    Question {
        frame: Frame::new(who, domain.as_str(), PATH),
        title: "Turn off single sign-on?".to_owned(),
        sentences: vec![
            format!("All people who have signed in through {} are signed out. That includes you, if you did.", issuer.url).into(),
            "Passwords and sign-in links keep working. If you turn it on again, each account must be linked again.".into(),
        ],
        messages: Vec::new(),
        path: PATH,
        fields: vec![("do".to_owned(), "remove".to_owned()), ("id".to_owned(), issuer.id)],
        yes: "Turn off single sign-on".to_owned(),
        back: PATH.to_owned(),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn shown(is_tested: bool) -> IssuerView {
        IssuerView::from(Issuer {
            id: [7; 16],
            url: "https://login.example/\"><b>".to_owned(),
            client_id: "portal".to_owned(),
            secret: "a8Q~x".to_owned(),
            account: "ann".to_owned(),
            since: Timestamp(0),
            is_tested,
            health: Default::default(),
        })
    }

    #[test]
    fn the_page_offers_the_possible_steps_and_never_shows_the_secret() {
        for (is_chosen, is_tested, obstacle, steps) in [
            (false, None, None, "propose"),
            (false, Some(false), None, "test remove propose"),
            (false, Some(true), None, "test remove choose propose"),
            (true, None, None, "test ask renew propose"),
            (true, Some(true), Some("No."), ""),
        ] {
            let page = Page {
                chosen: is_chosen.then(|| shown(true)),
                proposed: is_tested.map(shown),
                obstacle,
                ..Page::default()
            };
            let html = page.render().unwrap();
            let buttons = html.split("name=\"do\" value=\"").skip(1);
            let offered = Vec::from_iter(buttons.filter_map(|it| it.split('"').next()));
            assert_eq!(offered.join(" "), steps);
            assert!(!html.contains("a8Q") && !html.contains("<b>"));
        }
    }
}
