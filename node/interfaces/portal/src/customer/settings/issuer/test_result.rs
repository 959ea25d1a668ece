//! The page after a test sign-in: what the issuer said, and what a real sign-in would open. A test opens nothing.

use askama::Template;
use axum::response::Response;
use holdfast_ledger::issuer::Issuer;
use holdfast_mail::Domain;
use holdfast_operations::accounts::linked;
use holdfast_operations::accounts::oidc::{Failure, Identity, Unvouched};
use holdfast_operations::inbox_links::company;

use super::{PATH, chooser};
use crate::Portal;
use crate::customer::session::SignedIn;
use crate::page::{Frame, Problem, render};

const NO_INBOX: &str = "It would open no inbox.";

#[derive(Template)]
#[template(path = "customer/settings/issuer_test.html")]
struct Page {
    frame: Frame,
    has_worked: bool,
    is_first_test: bool,
    opens_inbox: bool,
    text: String,
    /// The technical cause of a failure.
    detail: String,
    claims: Vec<(&'static str, String)>,
}

/// `who` has begun the test.
pub(crate) async fn tested(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
    issuer: &Issuer,
    outcome: Result<Identity, Failure>,
) -> Result<Response, Problem> {
    let identity = match outcome {
        Ok(identity) => identity,
        Err(failure) => return failed(who, domain, &failure),
    };
    chooser(portal, who, domain)
        .record_test(issuer, &identity)
        .await?;
    let inbox = inbox(portal, domain, issuer, &identity)?;
    render(&Page {
        frame: Frame::new(who, domain.as_str(), PATH),
        has_worked: identity.mailbox(domain).is_ok(),
        is_first_test: !issuer.is_tested,
        opens_inbox: inbox.is_ok(),
        text: match inbox {
            Ok(address) => format!("It would open the inbox of {address}."),
            Err(why) => format!("{NO_INBOX} {why}"),
        },
        detail: String::new(),
        claims: identity.claims(),
    })
}

pub(super) fn failed(
    who: &SignedIn,
    domain: &Domain,
    failure: &Failure,
) -> Result<Response, Problem> {
    // The reader is the one who can fix the set-up, so its cause comes first.
    let (text, detail) = if matches!(failure, Failure::Setup(_)) {
        let cause = failure.detail();
        let text = format!("Check the set-up: {}.", cause.trim_end_matches('.'));
        (text, String::new())
    } else {
        (failure.to_string(), failure.detail())
    };
    render(&Page {
        frame: Frame::new(who, domain.as_str(), PATH),
        has_worked: false,
        is_first_test: false,
        opens_inbox: false,
        text,
        detail,
        claims: Vec::new(),
    })
}

/// The address of the inbox that the sign-in would open, or why there is none.
fn inbox(
    portal: &Portal,
    domain: &Domain,
    issuer: &Issuer,
    identity: &Identity,
) -> Result<Result<String, String>, Problem> {
    let (subject, address) = match identity.mailbox(domain) {
        Ok((subject, address)) => (linked::subject(subject), address),
        Err(why) => return Ok(Err(with_fix(why))),
    };
    let found = company::person(
        &portal.cluster.view(),
        domain,
        &issuer.id,
        &subject,
        &address,
    )?;
    Ok(match found {
        Ok(inbox) => Ok(format!("{}@{}", inbox.name, domain.to_unicode())),
        Err(closed) => Err(format!("{closed} The people are listed under Inboxes.")),
    })
}

fn with_fix(why: Unvouched) -> String {
    format!("{why} {}", why.fix())
}
