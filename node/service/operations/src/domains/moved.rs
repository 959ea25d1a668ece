//! Notices a customer who has moved to another mail server: the first MX was the primary, and no longer is.
//!
//! A mismatch alone is no problem, because a filtering service or a VPN causes one for good. So each check of the zone
//! passes on what the one before it has seen. The ledger keeps the mail meanwhile (`ledger/src/customers/zone/moved.rs`).

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, KvError, KvRead, Stop, Zone, ZoneCheck};
use holdfast_mail::Domain;
use holdfast_mail::checkup::{Evidence, FirstMx, first_mx};

use super::explain::primary_text;
use super::state::Kind;
use crate::Error;
use crate::audit::{commit, deadline};

/// A zone with only the facts about its first MX. `before` is [`query::zone_of_primary`].
pub(crate) fn observe(evidence: &Evidence, before: Option<Zone>) -> Zone {
    let moved_to = match (first_mx(evidence), before) {
        (Some(FirstMx::Primary), _) | (None, Some(_)) => String::new(),
        (_, None) => return Zone::default(),
        (Some(FirstMx::Others(hosts)), Some(_)) => hosts,
        (Some(FirstMx::Unknown(_)), Some(before)) => before.moved_to,
    };
    Zone {
        first_primary: evidence.primary.clone().unwrap_or_default(),
        moved_to,
        ..Zone::default()
    }
}

/// The problem, if the last check of the zone has found a move that the domain has not followed.
pub(crate) fn problem(
    view: &dyn KvRead,
    record: &DomainRecord,
    zone: Option<&Zone>,
) -> Result<Option<Kind>, KvError> {
    if zone.is_none_or(|it| it.moved_to.is_empty()) {
        return Ok(None);
    }
    let Some(to) = query::moved_to(view, record)? else {
        return Ok(None);
    };
    Ok(Some(Kind::Moved {
        to,
        primary: primary_text(&record.primary),
        has_login: query::route(view, &record.name)?.login.is_some(),
        keeps_mail: matches!(
            query::policy(view, &record.name)?.stop,
            Some(Stop::Moved { .. } | Stop::Paused(_))
        ),
    }))
}

/// Ends the problem, because an operator has named the primary. That can be the same one as before.
pub fn dismiss(cluster: &Cluster, domain: Domain) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let Some(record) = query::zone(&cluster.view(), &domain)? else {
            return Ok(());
        };
        // A zone that cannot be checked may hide a move, which keeps mail too.
        let may_have_moved = |zone: &Zone| {
            !zone.moved_to.is_empty() || record.error.is_some() && !zone.first_primary.is_empty()
        };
        let Some(zone) = record.zone.clone().filter(may_have_moved) else {
            return Ok(());
        };
        let zone = Ok(Zone {
            first_primary: String::new(),
            moved_to: String::new(),
            ..zone
        });
        let members = record.members;
        let checks = vec![ZoneCheck {
            domain,
            zone,
            members,
        }];
        commit(cluster, Command::RecordZones { checks }, deadline())
            .await
            .map(drop)
    })
}
