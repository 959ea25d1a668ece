//! Signs a person in to an inbox. A link, or an address with its code, works once. Only a POST uses it up,
//! because mail scanners open links.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{FromRequestParts, Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_context::history;
use holdfast_ledger::customers::inbox::{GUESSES_MAX, UNUSED_REQUESTS_MAX};
use holdfast_ledger::query::GuessedKey;
use holdfast_ledger::{Command, Refusal, query};
use holdfast_mail::Domain;
use holdfast_operations::Person;
use holdfast_operations::inbox_links::{self, company, note_link};
use holdfast_system::spawn;

use super::visitor::{inbox_of, typed_address};
use super::{Visitor, alias, code};
use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, render, with_parameter};
use crate::single_sign_on::forward;
use crate::web::{Client, Done};

/// A failed sign-in takes at least this long, so that the search for an alias does not reveal which mailboxes exist.
const FAILURE_TIME: Duration = Duration::from_millis(250);

const ADDRESS_CHARACTERS_MAX: usize = 320;

/// The inboxes to which the browser is signed in already.
pub(crate) struct OpenInboxes(Vec<Visitor>);

impl OpenInboxes {
    /// The path of the inbox for `address`, if the browser is signed in to it.
    pub(crate) fn path_of(&self, address: &str) -> Option<String> {
        let visitor = self.0.iter().find(|it| it.name() == address)?;
        Some(visitor.frame().link("/inbox"))
    }
}

impl FromRequestParts<Arc<Portal>> for OpenInboxes {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Problem> {
        Visitor::all(portal, parts).map(Self)
    }
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Link {
    address: String,
    code: String,
    ended: bool,
    /// The person has tried the company's sign-in.
    company: bool,
}

#[derive(Template)]
#[template(path = "inbox/sign_in.html")]
struct Page {
    frame: Frame,
    link: Link,
    /// A random id. The ledger accepts a used code again with the same id, so the browser can repeat the form.
    browser: String,
    problem: Option<Refusal>,
    has_inbox: bool,
    /// The domain of the address has an issuer.
    has_issuer: bool,
}

pub(super) async fn ask(
    State(portal): State<Arc<Portal>>,
    OpenInboxes(open_inboxes): OpenInboxes,
    Query(link): Query<Link>,
) -> Result<Response, Problem> {
    // People open a used link again to return to their inbox.
    let is_meant = |visitor: &&Visitor| match link.code.as_str() {
        "" => link.address.is_empty() && !link.ended,
        code => visitor.key.hash == inbox_links::code::hash(code),
    };
    if let Some(visitor) = open_inboxes.iter().find(is_meant) {
        return Ok(Redirect::to(&visitor.frame().link("/inbox")).into_response());
    }
    page(&portal, link, code::nonce()?, None, &open_inboxes)
}

fn page(
    portal: &Portal,
    link: Link,
    browser: String,
    problem: Option<Refusal>,
    open_inboxes: &[Visitor],
) -> Result<Response, Problem> {
    let frame = Frame::of_inbox_sign_in();
    render(&Page {
        frame,
        has_issuer: domain_with_issuer(portal, &link.address)?.is_some(),
        link,
        browser,
        problem,
        has_inbox: !open_inboxes.is_empty(),
    })
}

pub(super) async fn enter(
    State(portal): State<Arc<Portal>>,
    client: Client,
    open_inboxes: OpenInboxes,
    fields: Fields,
) -> Result<Response, Problem> {
    let [address, code, browser] = ["address", "code", "browser"].map(|name| fields.get(name));
    let failure_time = tokio::time::sleep(FAILURE_TIME);
    if let Some(entered) = use_code(&portal, client, &open_inboxes, address, code, browser).await? {
        return Ok(entered);
    }
    failure_time.await;
    let link = Link {
        address: address.to_owned(),
        // Only the address may be mistyped, and the code of a mailed link is not at hand.
        code: code.to_owned(),
        ..Link::default()
    };
    let page = page(
        &portal,
        link,
        browser.to_owned(),
        Some(Refusal::InboxKeyEnded),
        &open_inboxes.0,
    )?;
    Ok((StatusCode::UNAUTHORIZED, page).into_response())
}

/// Redeems the one-time code, and signs in to its inbox. `None`: the code is unknown, used, expired or revoked.
pub(crate) async fn use_code(
    portal: &Portal,
    client: Client,
    open_inboxes: &OpenInboxes,
    address: &str,
    code: &str,
    browser: &str,
) -> Result<Option<Response>, Problem> {
    let hash = inbox_links::code::hash(code);
    let browser = code::read_nonce(browser)?.to_be_bytes();
    let guessed = query::guessed_key(&portal.cluster.view(), &hash)?;
    if guessed.is_some() && !count_guess(portal, hash).await? {
        return Ok(None);
    }
    let mut visitor = Visitor::with_key(portal, address, &hash, client)?;
    if visitor.is_none()
        && let Some(mailbox) = alias::mailbox_of(portal, client, address).await?
    {
        visitor = Visitor::with_key(portal, &mailbox, &hash, client)?;
    }
    let Some(visitor) = visitor else {
        end_if_last_guess(portal, hash, client).await?;
        return Ok(None);
    };
    portal.count_use(&visitor.person().who)?;
    let command = Command::UseInboxKey {
        domain: visitor.domain.clone(),
        name: visitor.inbox.name.clone(),
        hash,
        browser,
    };
    match portal.change_unaudited(command).await {
        Err(Problem::Wrong(_)) => return Ok(None),
        other => other?,
    };
    note(portal, &visitor, history::LINK_USED);
    visitor
        .sign_in(portal, open_inboxes.0.first().cloned())
        .map(Some)
}

/// Returns whether the guess is allowed. The browser may have sent its form twice, and the first has used the link.
async fn count_guess(portal: &Portal, hash: [u8; 32]) -> Result<bool, Problem> {
    match portal
        .change_unaudited(Command::CountInboxGuess { hash })
        .await
    {
        Err(Problem::Wrong(_)) => Ok(query::guessed_key(&portal.cluster.view(), &hash)?.is_none()),
        other => other.map(|_| true),
    }
}

async fn end_if_last_guess(portal: &Portal, hash: [u8; 32], client: Client) -> Result<(), Problem> {
    let key = query::guessed_key(&portal.cluster.view(), &hash)?;
    let Some(GuessedKey { domain, name, .. }) = key.filter(|it| it.guesses >= GUESSES_MAX) else {
        return Ok(());
    };
    let revoke = Command::RevokeInboxKeys {
        domain: domain.clone(),
        name: name.clone(),
        hashes: vec![hash],
    };
    portal.change_unaudited(revoke).await?;
    let person = Person {
        who: "three wrong guesses".to_owned(),
        from: client.0.to_string(),
    };
    note_link(
        &portal.cluster,
        history::LINK_REVOKED,
        &domain,
        &name,
        &person,
    );
    Ok(())
}

/// Leads to the issuer of the address's domain. The answer does not depend on the mailbox.
pub(super) async fn go_to_company(
    State(portal): State<Arc<Portal>>,
    fields: Fields,
) -> Result<Response, Problem> {
    let typed = String::from_iter(fields.get("address").chars().take(ADDRESS_CHARACTERS_MAX));
    match domain_with_issuer(&portal, &typed)? {
        Some(domain) => forward(&with_parameter(
            &company::url(&portal.url(), &domain),
            "hint",
            &typed,
        )),
        None => Ok(Redirect::to(&with_parameter(
            "/inbox/enter?company=true",
            "address",
            &typed,
        ))
        .into_response()),
    }
}

fn domain_with_issuer(portal: &Portal, typed: &str) -> Result<Option<Domain>, Problem> {
    let view = portal.cluster.view();
    let Some((_, domain)) = typed_address(&view, typed)? else {
        return Ok(None);
    };
    Ok(query::issuer(&view, &domain)?.map(|_| domain))
}

/// Mails a link in the background. Neither the response nor its timing reveals whether the address exists.
pub(super) async fn request_link(
    State(portal): State<Arc<Portal>>,
    client: Client,
    fields: Fields,
) -> Done {
    let typed = String::from_iter(fields.get("address").chars().take(ADDRESS_CHARACTERS_MAX));
    let next = with_parameter("/inbox/enter", "address", &typed);
    spawn(async move {
        if let Err(problem) = mail_link(&portal, &typed, client).await {
            tracing::info!(
                why = problem.text(),
                "a link that was asked for was not mailed"
            );
        }
    });
    Done::at(next).saying(format!(
        "If your company’s server is down and you have confirmed a private address, a link is on its way there. \
         No new link comes while {UNUSED_REQUESTS_MAX} that you have asked for are unused: open one of those. \
         If you find none, ask your administrator."
    ))
}

async fn mail_link(portal: &Arc<Portal>, typed: &str, client: Client) -> Result<(), Problem> {
    let Some(mailbox) = alias::mailbox_of(portal, client, typed).await? else {
        return Ok(());
    };
    let found = {
        let view = portal.cluster.view();
        match inbox_of(&view, &mailbox)? {
            Some((_, domain, inbox)) => {
                query::link_sender_on_request(&view, &domain, &inbox, portal.cluster.time())?
                    .map(|account| (domain, inbox, account))
            }
            None => None,
        }
    };
    let Some((domain, inbox, account)) = found else {
        return Ok(());
    };
    // Concurrent requests all pass the check above, so they need a rate limit too.
    portal.count_use(&format!("link for {}@{domain}", inbox.name))?;
    inbox_links::mail_on_request(
        &portal.cluster,
        &portal.url(),
        &domain,
        &inbox,
        &account.name,
        client.0,
    )
    .await?;
    Ok(())
}

pub(super) fn note(portal: &Portal, visitor: &Visitor, kind: &str) {
    note_link(
        &portal.cluster,
        kind,
        &visitor.domain,
        &visitor.inbox.name,
        &visitor.person(),
    );
}
