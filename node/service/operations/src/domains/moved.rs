//! Notices a customer who has moved to another mail server: the first MX was the primary, and no longer is.
//!
//! A mismatch alone is no problem, because a filtering service or a VPN causes one for good. So each check of the zone
//! passes on what the one before it has seen.

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{Command, KvError, KvRead, Zone, ZoneCheck};
use holdfast_mail::Domain;
use holdfast_mail::checkup::{Evidence, FirstMx, first_mx};
use holdfast_net::dns::ascii;

use super::explain::primary_text;
use super::state::Kind;
use crate::Error;
use crate::audit::{commit, deadline};

/// The last check of the zone, if it knows today's primary as a first MX.
pub fn history(view: &dyn KvRead, record: &DomainRecord) -> Result<Option<Zone>, KvError> {
    let zone = query::zone(view, &record.name)?.and_then(|it| it.zone);
    Ok(zone.filter(|it| is_about_primary(it, record)))
}

fn is_about_primary(zone: &Zone, record: &DomainRecord) -> bool {
    zone.first_primary == ascii(&record.primary.host)
}

/// A zone with only the facts about its first MX. `before` is the [`history`].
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
    let Some(zone) = zone.filter(|it| !it.moved_to.is_empty() && is_about_primary(it, record))
    else {
        return Ok(None);
    };
    let route = query::route(view, &record.name)?;
    let is_followed = route.by_mx || query::policy(view, &record.name)?.first_mx;
    Ok((!is_followed).then(|| Kind::Moved {
        to: zone.moved_to.clone(),
        primary: primary_text(&record.primary),
        has_login: route.login.is_some(),
    }))
}

/// Ends the problem, because an operator has named the primary. That can be the same one as before.
pub async fn dismiss(cluster: &Cluster, domain: Domain) -> Result<(), Error> {
    let Some(record) = query::zone(&cluster.view(), &domain)? else {
        return Ok(());
    };
    let Some(zone) = record.zone.filter(|it| !it.moved_to.is_empty()) else {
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
}
