//! The page that sets which mailboxes and webhooks get a domain's notices, and the public page on which a mailbox's
//! owner confirms or stops them.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::customers::notice::{Target, TargetKind, shown_address};
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_operations::Person;
use holdfast_operations::notices::targets::{self, Line, NewTarget, Targets, id_of, kind_of};

use crate::customer::session::{Fields, Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::filters;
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
    result: Outcome,
    notify_after: Duration,
    targets: Vec<Target>,
    lines: Vec<Line>,
}

/// The result of the last form.
#[derive(Default)]
struct Outcome {
    text: String,
    is_failure: bool,
    /// The words with which a test was not accepted.
    reply: String,
    /// The signing key of a new webhook. It is shown only once.
    secret: String,
}

impl Outcome {
    fn good(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }

    fn of_test(sent: &Line) -> Self {
        let to = &sent.target;
        let reply = &sent.reply;
        let text = match sent.state {
            "delivered" => return Self::good(format!("{to} has accepted the test.")),
            "queued" if reply.is_empty() => {
                format!("It is on its way to {to}. Reload this page to see the result.")
            }
            "queued" => format!("{to} has not accepted it. It is tried again."),
            _ => format!("{to} has refused it."),
        };
        Self {
            text,
            is_failure: true,
            reply: reply.clone(),
            ..Self::default()
        }
    }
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
    page(
        &portal,
        &who,
        &who.domain(&portal, &name)?.name,
        Outcome::default(),
    )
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
    let result = match fields.get("do") {
        "add" => {
            let new = NewTarget {
                address: fields.get("address"),
                format: fields.get("format"),
                is_private: false,
            };
            let added = targets.add(&new).await?;
            let to = shown_address(&added);
            match added.kind() {
                TargetKind::Mail => Outcome::good(format!(
                    "A mail with a code is on its way to {to}. Open its link, or enter the code here."
                )),
                _ => Outcome {
                    secret: added.secret,
                    ..Outcome::good(format!("Notices go to {to} from now on."))
                },
            }
        }
        "confirm" => {
            let to = targets.confirm(target, fields.get("code")).await?.address;
            Outcome::good(format!("Notices go to {to} from now on."))
        }
        "test" => Outcome::of_test(&targets.test(target).await?),
        "remove" => {
            let to = shown_address(&targets.remove(target).await?);
            Outcome::good(format!("Notices no longer go to {to}."))
        }
        _ => return Err(Problem::damaged_form()),
    };
    page(&portal, &who, &domain, result)
}

fn page(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
    result: Outcome,
) -> Result<Response, Problem> {
    let view = portal.cluster.view();
    render(&Page {
        frame: Frame::new(who, domain.as_str(), "notices"),
        result,
        notify_after: query::policy(&view, domain)?.notify_after,
        targets: query::targets(&view, Some(domain))?,
        lines: targets::lines(&view, Some(domain))?,
    })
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
    is_removed: bool,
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
            is_removed: false,
        }
    }
}

/// Only shows the question, because mail scanners open links.
pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
) -> Result<Response, Problem> {
    let (owner, target) = link.mailbox(&portal)?;
    render(&Consent::new(owner.as_ref(), target))
}

pub(crate) async fn answer(
    State(portal): State<Arc<Portal>>,
    Query(link): Query<Link>,
    Client(from): Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let (owner, mut target) = link.mailbox(&portal)?;
    let person = Person {
        who: holdfast_ledger::MAILBOX_OWNER.to_owned(),
        from: from.to_string(),
    };
    let targets = Targets {
        cluster: &portal.cluster,
        person: &person,
        owner: owner.as_ref(),
    };
    let is_removed = fields.get("do") == "stop";
    if is_removed {
        targets.remove(&link.target).await?;
    } else if !target.confirmed {
        target = targets.confirm(&link.target, &link.code).await?;
    }
    render(&Consent {
        is_removed,
        ..Consent::new(owner.as_ref(), target)
    })
}
