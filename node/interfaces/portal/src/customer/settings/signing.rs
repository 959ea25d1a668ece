//! The page "Signing": the domain's DKIM keys, their DNS records, and whether mail sent from inboxes passes DMARC.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use holdfast_mail::Domain;
use holdfast_mail::Sentence;
use holdfast_mail::checkup::{Finding, Weight};
use holdfast_operations::signing::{self, Check, KeyState, ShownKey};

use crate::Portal;
use crate::customer::question::Question;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, Shown, filters};

#[derive(Template)]
#[template(path = "customer/settings/signing.html")]
struct Page {
    frame: Frame,
    is_signing: bool,
    is_waiting: bool,
    /// The keys that are not retired, the newest first.
    keys: Vec<ShownKey>,
    retired: Vec<ShownKey>,
    check: Option<Check>,
}

impl Page {
    fn needed_in_spf(&self) -> Option<&str> {
        self.check.as_ref()?.needed_in_spf.as_deref()
    }
}

/// A finding's class in `style.css`, and its label.
pub(super) fn badge(finding: &Finding) -> (&'static str, &'static str) {
    match finding.weight {
        Weight::Fault => ("bad", "Fault"),
        Weight::Warning => ("waiting", "Warning"),
        Weight::Good => ("good", "OK"),
    }
}

fn heading(key: &ShownKey) -> &'static str {
    match key.state {
        KeyState::Waiting => "Your new key",
        KeyState::Active | KeyState::Retired => "Your key",
    }
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let check = portal.dmarc.awaited(&portal.cluster, &domain).await?;
    page(&portal, &who, &domain, check)
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    Posted { who, fields }: Posted,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let person = who.person();
    let text = match fields.get("do") {
        "check" => {
            let check = signing::check(&portal.cluster, &domain).await?;
            portal.dmarc.forget(&domain);
            return Ok(Shown::Question.page(page(&portal, &who, &domain, Some(check))?));
        }
        "make" => {
            signing::make_key(&portal.cluster, &person, &domain).await?;
            "A key was created. Add its record to your DNS."
        }
        "ask" => return question(&who, &domain, newest_selector(&portal, &domain)?).show(),
        "stop" => {
            portal.cluster.read_barrier().await;
            if fields.get("selector") != newest_selector(&portal, &domain)? {
                return Err(Problem::stale_page());
            }
            signing::stop(&portal.cluster, &person, &domain).await?;
            "Signing was stopped, and your keys were deleted."
        }
        _ => return Err(Problem::damaged_form()),
    };
    portal.dmarc.forget(&domain);
    let done = Done::at(format!("/d/{domain}/signing"));
    Ok(done.saying(text).into_response())
}

/// Names the keys that a question is about. Empty: there are none.
fn newest_selector(portal: &Portal, domain: &Domain) -> Result<String, Problem> {
    let newest = signing::keys(&portal.cluster, domain)?.into_iter().next();
    Ok(newest.map(|key| key.selector).unwrap_or_default())
}

fn question(who: &SignedIn, domain: &Domain, selector: String) -> Question {
    let sentences = [
        "Your keys are deleted, and mail that you send through us is not signed any more.",
        "Other servers may reject it until a new key is in your DNS.",
    ];
    Question {
        frame: Frame::new(who, domain.as_str(), "signing"),
        title: "Stop signing?".to_owned(),
        sentences: sentences.map(Sentence::from).into(),
        messages: Vec::new(),
        path: "signing",
        fields: vec![
            ("do".to_owned(), "stop".to_owned()),
            ("selector".to_owned(), selector),
        ],
        yes: "Stop signing".to_owned(),
        back: "signing".to_owned(),
    }
}

fn page(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
    check: Option<Check>,
) -> Result<Response, Problem> {
    let all = signing::keys(&portal.cluster, domain)?.into_iter();
    let (retired, keys): (Vec<_>, Vec<_>) = all.partition(|key| key.state == KeyState::Retired);
    let has = |state| keys.iter().any(|key| key.state == state);
    render(&Page {
        frame: Frame::new(who, domain.as_str(), "signing"),
        is_signing: has(KeyState::Active),
        is_waiting: has(KeyState::Waiting),
        keys,
        retired,
        check,
    })
}
