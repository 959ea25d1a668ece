//! The page that sets which mailboxes and webhooks get a domain's notices, and the public page on which a mailbox's
//! owner confirms or stops them.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_operations::Person;
use holdfast_operations::notices::targets::{self, Line, NewTarget, Targets, id_of, kind_of};

use crate::customer::session::{Fields, Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, filters, outcome};
use crate::{Client, Portal};

/// The class in `style.css`, and the word, for the state of a notice.
fn badge(line: &Line) -> (&'static str, &'static str) {
    match line.state {
        "delivered" => ("good", "Sent"),
        "queued" => ("waiting", "Waiting"),
        _ => ("bad", "Failed"),
    }
}

#[derive(Template)]
#[template(path = "customer/settings/notices.html")]
struct Page {
    frame: Frame,
    /// The signing key of a new webhook. It is shown only once.
    secret: Option<String>,
    notify_after: Duration,
    targets: Vec<Target>,
    lines: Vec<Line>,
}

/// Says what became of a test, after the sentences in `before`.
fn after_test(done: Done, before: &str, sent: &Line) -> Done {
    let to = &sent.target;
    let text = match sent.state {
        "delivered" => return done.saying(format!("{before}{to} has accepted the test.")),
        "queued" if sent.reply.is_empty() => {
            format!("The test is on its way to {to}. Reload this page to see the result.")
        }
        "queued" => format!("{to} has not accepted the test. It is tried again."),
        _ => format!("{to} has refused the test."),
    };
    done.warning(format!("{before}{text}"))
        .with_reply(&sent.reply)
}

/// `ann@home` is a typing mistake. The mail with its code would never arrive.
fn complete(typed: &str) -> Result<&str, Problem> {
    match typed.trim().rsplit_once('@') {
        Some((_, domain)) if !typed.contains("://") && !domain.contains('.') => Err(
            Problem::Wrong(format!("{:.80} is not a complete address", typed.trim())),
        ),
        _ => Ok(typed),
    }
}

/// Nobody confirms a webhook, so only a test shows that its URL is right.
async fn test_new_webhook(targets: &Targets<'_>, added: Target, done: Done) -> Done {
    let done = match targets.test(&id_of(&added)).await {
        Ok(sent) => after_test(done, "The webhook was added. ", &sent),
        Err(error) => done.warning(format!(
            "The webhook was added, but not tested: {}.",
            error.for_customers()
        )),
    };
    done.carrying(added.secret)
}

impl Portal {
    pub(crate) fn targets<'a>(&'a self, person: &'a Person, domain: &'a Domain) -> Targets<'a> {
        Targets {
            cluster: &self.cluster,
            person,
            owner: Some(domain),
        }
    }
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let domain = &who.domain(&portal, &name)?.name;
    let view = portal.cluster.view();
    render(&Page {
        frame: Frame::new(&who, domain.as_str(), "notices"),
        secret: outcome::carried(),
        notify_after: query::policy(&view, domain)?.notify_after,
        targets: query::targets(&view, Some(domain))?,
        lines: targets::lines(&view, Some(domain))?,
    })
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    Posted { who, fields }: Posted,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let person = who.person();
    let targets = portal.targets(&person, &domain);
    let target = fields.get("target");
    let done = Done::at(format!("/d/{}/notices", domain.own_name()));
    let done = match fields.get("do") {
        "add" => {
            let new = NewTarget {
                address: complete(fields.get("address"))?,
                format: fields.get("format"),
                is_private: false,
            };
            let added = targets.add(&new).await?;
            let to = shown_address(&added);
            match added.kind() {
                TargetKind::Mail => done.saying(format!(
                    "A mail with a code is on its way to {to}. Open its link, or enter the code here."
                )),
                _ => test_new_webhook(&targets, added, done).await,
            }
        }
        "confirm" => {
            let to = targets.confirm(target, fields.get("code")).await?.address;
            done.saying(format!("Notices go to {to} from now on."))
        }
        "test" => after_test(done, "", &targets.test(target).await?),
        "remove" => {
            let to = shown_address(&targets.remove(target).await?);
            done.saying(format!("Notices no longer go to {to}."))
        }
        _ => return Err(Problem::damaged_form()),
    };
    Ok(done.into_response())
}

/// The link in a mail. Its reader needs no account: the code shows that the mailbox is theirs.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    domain: String,
    target: String,
    code: String,
}

#[derive(Template)]
#[template(path = "customer/settings/consent.html")]
struct Consent {
    frame: Frame,
    about: String,
    address: String,
    is_confirmed: bool,
}

/// The page for a mailbox's owner who has stopped the notices, and whose link has ended with them.
#[derive(Template)]
#[template(path = "customer/settings/no_consent.html")]
struct NoConsent {
    frame: Frame,
}

impl Link {
    fn mailbox(&self, portal: &Portal) -> Result<(Option<Domain>, Target), Problem> {
        let view = portal.cluster.view();
        let owner = match self.domain.as_str() {
            "" => None,
            name => Some(names::stored(
                &view,
                &Domain::parse(name).map_err(|_| Problem::NotFound)?,
            )?),
        };
        let target = targets::find(&view, owner.as_ref(), &self.target)?;
        targets::has_code(&target, &self.code)
            .then_some((owner, target))
            .ok_or(Problem::NotFound)
    }
}

impl Consent {
    fn new(owner: Option<&Domain>, target: Target) -> Self {
        Self {
            frame: Frame::anonymous(),
            about: owner.map_or_else(
                || "all domains".to_owned(),
                |it| it.to_unicode().into_owned(),
            ),
            address: target.address,
            is_confirmed: target.confirmed,
        }
    }
}

/// Only shows the question, because mail scanners open links.
pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
) -> Result<Response, Problem> {
    if link.target.is_empty() {
        let frame = Frame::anonymous();
        return render(&NoConsent { frame });
    }
    let (owner, target) = link.mailbox(&portal)?;
    render(&Consent::new(owner.as_ref(), target))
}

pub(crate) async fn answer(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
    Client(from): Client,
    url: Uri,
    fields: Fields,
) -> Result<Response, Problem> {
    let (owner, target) = link.mailbox(&portal)?;
    let person = Person {
        who: holdfast_ledger::MAILBOX_OWNER.to_owned(),
        from: from.to_string(),
    };
    let targets = Targets {
        cluster: &portal.cluster,
        person: &person,
        owner: owner.as_ref(),
    };
    if fields.get("do") == "stop" {
        targets.remove(&link.target).await?;
        let text = format!("{} gets no more notices.", target.address);
        return Ok(Done::at(url.path()).saying(text).into_response());
    }
    if !target.confirmed {
        targets.confirm(&link.target, &link.code).await?;
    }
    Ok(Done::at(url.to_string()).into_response())
}
