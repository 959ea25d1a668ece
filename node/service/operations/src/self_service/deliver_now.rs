//! "Deliver now": retries a domain's queued and refused mail, and waits a moment for the outcome.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Disposal, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use tokio::time::{Instant, sleep};

use crate::Person;
use crate::mail_action::{self, Action, Selection};
use crate::mail_search::MailFilter;
use crate::pickup::request::{NotStarted, Pending, PickupRequests};

/// How long the response waits for the outcome of the delivery attempt.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(4);
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// How far the leader's clock, which dates the outcomes, may be behind this node's clock.
const SKEW_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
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
    pub fn since(view: &dyn KvRead, domain: &Domain, asked: Timestamp) -> Result<Self, KvError> {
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

    pub fn is_good(self) -> bool {
        matches!(self, Self::Delivered | Self::Delivering)
    }

    /// The word in the API.
    pub fn word(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Delivering => "delivering",
            Self::Refused => "refused",
            Self::Down => "down",
            Self::Waiting => "waiting",
        }
    }
}

/// Starts delivery, and waits a moment for the result. The caller has checked that the customer may do this.
pub fn start<'a>(
    cluster: &'a Cluster,
    requests: &'a PickupRequests,
    person: &'a Person,
    client: IpAddr,
    domain: &'a Domain,
) -> BoxFuture<'a, Result<(Pending, Outcome), NotStarted>> {
    Box::pin(async move {
        let unable = |error: &dyn std::fmt::Display| NotStarted::Unable(error.to_string());
        let asked = cluster.time();
        let mut pending = requests
            .order(cluster, client, domain.clone(), "portal")
            .await?;
        let action = Action::by_customer(person, Disposal::Requeue, &[]);
        // The number is unknown if another request has just started delivery. Then refused mail is not requeued again.
        if let Pending::Known(messages) = &mut pending {
            let refused = Selection::Search(MailFilter::default());
            let requeued = mail_action::run(cluster, person, &action, Some(domain), refused).await;
            *messages += requeued.map_err(|error| unable(&error))?.messages;
        }
        let policy = query::policy(&cluster.view(), domain).map_err(|error| unable(&error))?;
        let until = Instant::now() + ATTEMPT_TIME_MAX;
        loop {
            let outcome =
                Outcome::since(&cluster.view(), domain, asked).map_err(|error| unable(&error))?;
            let is_known = !matches!(outcome, Outcome::Down | Outcome::Waiting);
            if is_known || Instant::now() >= until || policy.signed_in_only {
                return Ok((pending, outcome));
            }
            sleep(CHECK_EVERY).await;
        }
    })
}
