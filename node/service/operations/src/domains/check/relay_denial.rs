//! Whether a domain's primary denies relaying for it. Such a server answers, but is the wrong one or lacks the domain.
//!
//! The check asks for the domain's postmaster, and sends no message. Any other refusal is no fault: a server may lack that
//! mailbox, or greylist the node.

use std::sync::Arc;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Zone, ZoneRecord};
use holdfast_mail::Domain;
use holdfast_mail::answer::{Demand, Subject};
use holdfast_mail::checkup::{About, Finding, Leaves};
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use holdfast_transport::primary::{callout, health};
use tokio::time::timeout;

use crate::domains::explain::primary_of;
use crate::domains::state::{Kind, Problem};

const OPENING_WAIT_MAX: Duration = Duration::from_secs(10);
const ASK_TIME_MAX: Duration = Duration::from_secs(15);

pub(crate) enum RelayAnswer {
    /// The primary's reply.
    Denies(String),
    Relays,
    /// The primary was not asked, or has not answered.
    Unknown,
}

/// Asks the primary, unless the customer fetches the mail.
pub(crate) async fn ask(cluster: &Cluster, domain: &Domain) -> RelayAnswer {
    let policy = query::policy(&cluster.view(), domain);
    if !policy.is_ok_and(|policy| health::leaves(&policy) == Leaves::Delivered) {
        return RelayAnswer::Unknown;
    }
    let destination = Destination {
        cluster: cluster.clone(),
        resolver: Arc::new(cluster.resolver().clone()),
        domain: domain.clone(),
        reversed: ReversedConnections::default(),
        relay: None,
    };
    let asking = callout::ask_for_postmaster(&destination, OPENING_WAIT_MAX);
    match timeout(ASK_TIME_MAX, asking).await {
        Ok(Ok(answer)) if answer.about == Some(Subject::Us(Demand::OwnDomain)) => {
            RelayAnswer::Denies(answer.reply)
        }
        Ok(Ok(_)) => RelayAnswer::Relays,
        Ok(Err(_)) | Err(_) => RelayAnswer::Unknown,
    }
}

impl RelayAnswer {
    /// Writes the answer into the zone's next record. Without an answer, that of `before` stays.
    pub(crate) fn record(&self, primary: String, before: &Zone, zone: &mut Zone) {
        (zone.relay_denial, zone.denied_by) = match self {
            Self::Denies(reply) => (reply.clone(), primary),
            Self::Unknown if before.denied_by == primary => (before.relay_denial.clone(), primary),
            Self::Relays | Self::Unknown => Default::default(),
        };
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let Self::Denies(reply) = self else {
            return None;
        };
        Some(Finding::fault(why(reply), Demand::OwnDomain.fix()).about(About::Primary))
    }
}

/// The problem, if today's primary has denied relaying at its last check.
pub(crate) fn problem(
    view: &dyn KvRead,
    record: &DomainRecord,
    checked: Option<&ZoneRecord>,
) -> Result<Option<Problem>, KvError> {
    let zone = checked.and_then(|it| it.zone.as_ref());
    let Some(zone) = zone.filter(|it| !it.relay_denial.is_empty()) else {
        return Ok(None);
    };
    let kind = Kind::Unprotected {
        why: why(&zone.relay_denial),
        fix: Demand::OwnDomain.fix().to_owned(),
        was_protected: true,
    };
    let is_current = zone.denied_by == primary_of(view, record)?;
    Ok(is_current.then_some(Problem { since: None, kind }))
}

fn why(reply: &str) -> String {
    let meaning = Demand::OwnDomain.meaning();
    format!("the primary {meaning} ({})", reply.trim_end_matches('.'))
}
