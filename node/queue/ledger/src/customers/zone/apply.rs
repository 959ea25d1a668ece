//! RecordZones: what the DNS of domains says about the nodes.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::moved;
use crate::customers::notice::{DOMAINS_PER_COMMAND_MAX, Event, EventKind, announce};
use crate::mail::queue::message_rows::shortened;
use crate::{KvError, KvRead, Refusal, Reply, Tx, Zone, ZoneCheck, query, refuse, row, tables};

pub(crate) fn record(tx: &mut Tx<'_>, checks: &[ZoneCheck]) -> Result<Reply, KvError> {
    if checks.len() > DOMAINS_PER_COMMAND_MAX {
        return refuse(Refusal::Malformed);
    }
    for (number, check) in (0..).zip(checks) {
        // The domain may have been removed in the meantime.
        if !row::exists(tx.kv, &tables::domain(&check.domain))? {
            continue;
        }
        let key = tables::zone(&check.domain);
        let old = row::get(tx.kv, &key)?.unwrap_or(proto::ZoneRow {
            since_ms: tx.now.0,
            ..proto::ZoneRow::default()
        });
        let new = match &check.zone {
            // A failed look-up keeps the last result.
            Err(error) => proto::ZoneRow {
                checked_at_ms: tx.now.0,
                error: shortened(error),
                ..old
            },
            Ok(zone) => {
                let zone = Zone {
                    fault: shortened(&zone.fault),
                    fix: shortened(&zone.fix),
                    moved_to: shortened(&zone.moved_to),
                    relay_denial: shortened(&zone.relay_denial),
                    host_fault: shortened(&zone.host_fault),
                    host_fix: shortened(&zone.host_fix),
                    ..zone.clone()
                };
                if let Some(event) = change_of_first_mx(tx.kv, &check.domain, &old, &zone)? {
                    let since_ms = tx.now.0;
                    announce::nth_event(tx, &check.domain, number, Event { since_ms, ..event })?;
                }
                // Before `level::ZONE_FACTS`, no zone has a first MX, so this time stays 0.
                let has_new_first_mx = (old.zone.as_ref())
                    .is_some_and(|old| old.first_mx.first() != zone.first_mx.first());
                let is_same = old.zone.is_some_and(|old| old.fault == zone.fault);
                proto::ZoneRow {
                    read_at_ms: tx.now.0,
                    since_ms: if is_same { old.since_ms } else { tx.now.0 },
                    members: check.members,
                    checked_at_ms: tx.now.0,
                    error: String::new(),
                    was_protected: old.was_protected || !zone.nodes.is_empty(),
                    first_mx_changed_ms: if has_new_first_mx {
                        tx.now.0
                    } else {
                        old.first_mx_changed_ms
                    },
                    zone: Some(zone),
                }
            }
        };
        row::put(tx.kv, &key, &new);
        moved::update(tx, &check.domain)?;
    }
    Ok(Reply::Done)
}

/// The event for new first MX hosts in front of an unchanged primary, which was not the first MX itself.
fn change_of_first_mx(
    kv: &dyn KvRead,
    domain: &Domain,
    old: &proto::ZoneRow,
    new: &Zone,
) -> Result<Option<Event>, KvError> {
    let Some(before) = old.zone.as_ref().filter(|it| !it.first_mx.is_empty()) else {
        return Ok(None);
    };
    let is_replaced =
        !new.first_mx.is_empty() && !new.first_mx.iter().any(|it| before.first_mx.contains(it));
    let is_news = is_replaced
        && before.first_primary.is_empty()
        && new.first_primary.is_empty()
        && !query::route(kv, domain)?.by_mx
        && query::policy(kv, domain)?.primary_changed_at < Some(Timestamp(old.read_at_ms));
    let [before, now] = [before, new].map(|zone| zone.first_mx.join(" and "));
    Ok(is_news.then(|| Event {
        kind: EventKind::FirstMxChanged.into(),
        reason: shortened(&format!("The first MX was {before}, and is now {now}.")),
        ..Event::default()
    }))
}
