//! The button "Deliver now": retries a domain's queued and refused mail, and reports the outcome.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::{Disposal, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::mail_action::{self, Action, Selection};
use holdfast_operations::mail_search::Wanted;
use holdfast_operations::pickup::request::{NotStarted, Pending};
use tokio::time::{Instant, sleep};

use super::session::Posted;
use crate::Portal;
use crate::domain_status::DomainStatus;
use crate::page::{Problem, count, count_is};

/// How long the response waits for the outcome of the delivery attempt.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(4);
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// How far the leader's clock, which dates the outcomes, may be behind this node's clock.
const SKEW_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// No mail is queued or refused any more, and none has ended undelivered.
    Delivered,
    /// The primary accepts mail.
    Delivering,
    /// No mail is queued any more, but the primary refused some.
    Refused,
    /// The primary cannot be reached.
    Down,
    /// The primary has accepted no mail. Its last answer says why.
    Waiting,
}

impl Outcome {
    /// What has happened since the request at `asked`.
    pub(crate) fn of(
        view: &dyn KvRead,
        domain: &Domain,
        asked: Timestamp,
    ) -> Result<Self, KvError> {
        let asked = Timestamp(asked.0.saturating_sub(SKEW_MS));
        if query::pending(view, domain)? == 0 {
            let has_ended = query::announced(view, domain)?.last_undelivered_ms >= asked.0;
            let is_refused = has_ended || !query::refused(view, domain, 1)?.is_empty();
            return Ok(if is_refused {
                Self::Refused
            } else {
                Self::Delivered
            });
        }
        Ok(match query::reach(view, domain)? {
            Some(reach) if reach.down.is_some() => Self::Down,
            _ if query::health(view, domain)?.last >= asked => Self::Delivering,
            _ => Self::Waiting,
        })
    }

    pub(crate) fn is_good(self) -> bool {
        matches!(self, Self::Delivered | Self::Delivering)
    }

    /// The word in the API.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Delivering => "delivering",
            Self::Refused => "refused",
            Self::Down => "down",
            Self::Waiting => "waiting",
        }
    }

    pub(crate) fn text(self, status: &DomainStatus) -> String {
        let queued = count_is(status.tally.queued, "message");
        let safe = format!("{queued} safe here, and delivery is tried again automatically.");
        match self {
            Self::Delivered => "No mail is queued any more.".to_owned(),
            Self::Delivering => format!("Your server accepts mail. {queued} still queued."),
            Self::Refused if status.tally.refused == 0 => {
                "Your server refused mail for good. It is under Mail, with your server's answer."
                    .to_owned()
            }
            Self::Refused => format!(
                "Your server refused {}. Refused mail is kept under Mail, with your server's answer.",
                count(status.tally.refused, "message")
            ),
            Self::Down => format!("Your server was tried and does not answer. {safe}"),
            Self::Waiting => format!("Your server was tried and has accepted no mail yet. {safe}"),
        }
    }
}

pub(crate) async fn post(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let who = &posted.who;
    let asked = portal.cluster.time();
    let done = match start(&portal, &who.person(), who.client.0, &record.name).await {
        Ok(_) => format!("tried={}", asked.0),
        Err(NotStarted::TooOften) => "done=often".to_owned(),
        Err(why @ NotStarted::Paused) => return Err(Problem::Wrong(why.to_string())),
        Err(why) => return Err(Problem::Unable(why.to_string())),
    };
    let name = record.name.own_name();
    Ok(Redirect::to(&format!("/d/{name}?{done}")).into_response())
}

/// Starts delivery, and waits a moment for the result. The caller has checked that the customer may do this.
pub(crate) async fn start(
    portal: &Portal,
    person: &Person,
    client: IpAddr,
    domain: &Domain,
) -> Result<(Pending, Outcome), NotStarted> {
    let unable = |error: &dyn std::fmt::Display| NotStarted::Unable(error.to_string());
    let cluster = &portal.cluster;
    let asked = portal.cluster.time();
    let mut pending = portal
        .release
        .order(cluster, client, domain.clone(), "portal")
        .await?;
    let action = Action {
        how: Disposal::Requeue,
        states: Vec::new(),
        by: person.who.clone(),
        dry_run: false,
    };
    // The number is unknown if another request has just started delivery. Then refused mail is not requeued again.
    if let Pending::Known(messages) = &mut pending {
        let refused = Selection::Search(Wanted::default());
        let requeued = mail_action::run(cluster, person, &action, Some(domain), refused).await;
        *messages += requeued.map_err(|error| unable(&error))?.messages;
    }
    let policy = query::policy(&cluster.view(), domain).map_err(|error| unable(&error))?;
    let until = Instant::now() + ATTEMPT_TIME_MAX;
    loop {
        let outcome =
            Outcome::of(&cluster.view(), domain, asked).map_err(|error| unable(&error))?;
        let is_known = !matches!(outcome, Outcome::Down | Outcome::Waiting);
        if is_known || Instant::now() >= until || policy.signed_in_only {
            portal.tallies.forget(domain);
            return Ok((pending, outcome));
        }
        sleep(CHECK_EVERY).await;
    }
}
