//! The overview of a domain, with the button that starts delivery, and the list of an account's domains.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::{Domain, Timestamp};
use tokio::time::{Instant, sleep};

use super::Portal;
use crate::domains::explain;
use crate::pickup::request::{NotStarted, Pending};
use crate::portal::page::{Frame, Problem, count_is, render};
use crate::portal::request::{Posted, SignedIn};
use crate::portal::status::DomainStatus;
use crate::portal::summary::Summary;

/// How long to wait for the result of a delivery attempt, so that the page can show it.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(4);
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// How long the page shows the result of an attempt. The time is in the page's address, so a bookmark of the page does
/// not repeat an old result.
const ATTEMPT_SHOWN_FOR: Duration = Duration::from_secs(60);

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    frame: Frame,
    summary: Summary,
    /// Mail is delivered only while the customer is signed in.
    signed_in_only: bool,
    /// Then it goes to the configured primary.
    at_host: bool,
    /// What happens to mail now.
    rules: Vec<String>,
    notice: String,
    is_failure: bool,
}

/// The first part of the page that changes while it is open.
#[derive(Template)]
#[template(path = "summary.html")]
struct SummaryPart<'a> {
    frame: &'a Frame,
    summary: &'a Summary,
}

/// The second part.
#[derive(Template)]
#[template(path = "rules.html")]
struct RulesPart {
    rules: Vec<String>,
}

/// Both parts. `live.js` splits them at the comment.
pub(super) fn parts(
    portal: &Portal,
    frame: &Frame,
    record: &DomainRecord,
) -> Result<String, Problem> {
    let summary = Summary::read(portal, record)?;
    let rules = explain::sentences(&portal.cluster.view(), record)?;
    let unable = |error: askama::Error| Problem::Unable(error.to_string());
    let summary = SummaryPart {
        frame,
        summary: &summary,
    };
    let summary = summary.render().map_err(unable)?;
    let rules = RulesPart { rules }.render().map_err(unable)?;
    Ok(format!("{summary}<!-- says -->{rules}"))
}

/// The result of a form, in the page's address.
#[derive(serde::Deserialize)]
pub(super) struct Done {
    /// When the customer asked for delivery, in milliseconds of Unix time.
    #[serde(default)]
    tried: Option<u64>,
    #[serde(default)]
    done: String,
}

/// The result of a delivery attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// No mail is queued any more.
    Delivered,
    /// The primary accepts mail.
    Delivering,
    /// The primary cannot be reached.
    Down,
    /// The primary has accepted no mail. Its last answer says why.
    Waiting,
}

impl Outcome {
    fn of(status: &DomainStatus) -> Self {
        match &status.reach {
            _ if status.tally.queued == 0 => Self::Delivered,
            Some(reach) if reach.down.is_some() => Self::Down,
            Some(_) if status.delivered.is_some_and(|delivered| delivered > 0) => Self::Delivering,
            _ => Self::Waiting,
        }
    }

    /// The word in the API.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Delivering => "delivering",
            Self::Down => "down",
            Self::Waiting => "waiting",
        }
    }

    fn text(self, status: &DomainStatus) -> String {
        let safe = format!(
            "{} safe here, and delivery is tried again automatically.",
            count_is(status.tally.queued, "message")
        );
        match self {
            Self::Delivered => "No mail is queued any more.".to_owned(),
            Self::Delivering => format!(
                "Your server accepts mail. {} still queued.",
                count_is(status.tally.queued, "message")
            ),
            Self::Down => {
                let reach = status.reach.as_ref();
                let why = reach
                    .and_then(|reach| reach.down.as_deref())
                    .unwrap_or_default();
                let why = why.trim_end_matches("; mail is kept");
                format!("Your server was tried and does not answer ({why}). {safe}")
            }
            Self::Waiting if status.last_reply.is_empty() => {
                format!("Your server was tried and has accepted no mail yet. {safe}")
            }
            Self::Waiting => format!(
                "Your server was tried and answered: {}. {safe}",
                status.last_reply
            ),
        }
    }
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(done): Query<Done>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let summary = Summary::read(&portal, &record)?;
    let now = holdfast_cluster::now();
    let is_fresh = |tried: &u64| now.since(Timestamp(*tried)) < ATTEMPT_SHOWN_FOR;
    let outcome = done
        .tried
        .filter(is_fresh)
        .map(|_| Outcome::of(&summary.status));
    let is_too_often = done.done == "often";
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "overview"),
        signed_in_only: summary.status.policy.signed_in_only,
        at_host: summary.status.policy.at_host,
        rules: explain::sentences(&portal.cluster.view(), &record)?,
        notice: match outcome {
            Some(outcome) => outcome.text(&summary.status),
            None if is_too_often => {
                "You asked for delivery too often. Wait a minute and try again.".to_owned()
            }
            None => String::new(),
        },
        is_failure: is_too_often || matches!(outcome, Some(Outcome::Down | Outcome::Waiting)),
        summary,
    })
}

pub(super) async fn deliver(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let done = match start(&portal, posted.who.client.0, &record).await {
        Ok(_) => format!("tried={}", holdfast_cluster::now().0),
        Err(NotStarted::TooOften) => "done=often".to_owned(),
        Err(why) => return Err(Problem::Unable(why.to_string())),
    };
    Ok(Redirect::to(&format!("/d/{name}?{done}")).into_response())
}

/// Starts delivery, and waits a moment for the result. The caller has checked that the customer may do this.
pub(super) async fn start(
    portal: &Portal,
    client: IpAddr,
    record: &DomainRecord,
) -> Result<(Pending, Outcome), NotStarted> {
    let domain = record.name.clone();
    let pickups = &portal.release;
    let request = pickups.order(&portal.cluster, client, domain, "portal");
    let pending = request.await?;
    let until = Instant::now() + ATTEMPT_TIME_MAX;
    loop {
        let status = DomainStatus::read(portal, record)
            .map_err(|error| NotStarted::Unable(error.to_string()))?;
        let outcome = Outcome::of(&status);
        let is_known = matches!(outcome, Outcome::Delivered | Outcome::Delivering);
        if is_known || Instant::now() >= until || status.policy.signed_in_only {
            return Ok((pending, outcome));
        }
        sleep(CHECK_EVERY).await;
    }
}

struct Line {
    name: Domain,
    summary: Summary,
}

#[derive(Template)]
#[template(path = "domains.html")]
struct List {
    frame: Frame,
    lines: Vec<Line>,
    /// The last domain on this page. Empty: there are no more.
    next: String,
}

/// Domains on one page.
const DOMAINS_SHOWN: usize = 200;

#[derive(serde::Deserialize)]
pub(super) struct Position {
    #[serde(default)]
    after: Option<String>,
}

/// At most `limit` of the sorted domains after this one.
pub(super) fn names_after<'a>(
    domains: &'a [Domain],
    after: Option<&str>,
    limit: usize,
) -> &'a [Domain] {
    let begin = after.map_or(0, |after| {
        domains.partition_point(|name| name.as_str() <= after)
    });
    let rest = &domains[begin..];
    &rest[..rest.len().min(limit)]
}

/// The list of the account's domains, or the domain if there is only one.
pub(super) async fn domains(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Query(position): Query<Position>,
) -> Result<Response, Problem> {
    let domains = &who.session.account.domains;
    if let [only] = domains.as_slice() {
        return Ok(Redirect::to(&format!("/d/{only}")).into_response());
    }
    let shown = names_after(domains, position.after.as_deref(), DOMAINS_SHOWN);
    let last = shown.last().filter(|last| domains.last() != Some(last));
    let mut lines = Vec::new();
    for domain in shown {
        if let Some(record) = query::domain(&portal.cluster.view(), domain)? {
            lines.push(Line {
                name: domain.clone(),
                summary: Summary::read(&portal, &record)?,
            });
        }
    }
    render(&List {
        frame: Frame::of(&who, "", ""),
        lines,
        next: last.map_or_else(String::new, Domain::to_string),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_every_domain_even_if_the_last_one_of_a_page_was_removed() {
        let domains = ["a.example", "b.example", "d.example"];
        let domains = domains.map(|name| Domain::parse(name).unwrap());
        let names = |after, limit| -> Vec<&str> {
            let names = names_after(&domains, after, limit);
            names.iter().map(Domain::as_str).collect()
        };
        assert_eq!(names(None, 2), ["a.example", "b.example"]);
        assert_eq!(names(Some("b.example"), 2), ["d.example"]);
        assert_eq!(names(Some("c.example"), 2), ["d.example"]);
        assert_eq!(names(Some("d.example"), 2), [""; 0]);
    }
}
