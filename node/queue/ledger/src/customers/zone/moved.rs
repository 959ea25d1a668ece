//! A domain has *moved* if its first MX was its primary, and is now another server.
//!
//! Nobody can tell which of the two has the mailboxes. So queued mail goes to neither, and none expires, until an
//! operator names the primary or the MX records change back. Then the queue lifetime restarts, as after a pause.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::query::DomainRecord;
use crate::{Effect, KvError, KvRead, Tx, Zone, level, query, row, tables};

/// The last check of the zone, if today's primary is or was its first MX.
pub fn zone_of_primary(kv: &dyn KvRead, record: &DomainRecord) -> Result<Option<Zone>, KvError> {
    let host = &record.primary.host;
    // The primary's name may be stored in Unicode (U-labels), but the DNS has its ASCII form.
    let in_dns = match Domain::parse(host) {
        Ok(name) if !host.is_ascii() => name.to_string(),
        _ => host.clone(),
    };
    let zone = query::zone(kv, &record.name)?.and_then(|it| it.zone);
    Ok(zone.filter(|it| it.first_primary == in_dns))
}

/// The first MX hosts, if they have replaced the primary and the domain does not follow its MX records.
pub fn moved_to(kv: &dyn KvRead, record: &DomainRecord) -> Result<Option<String>, KvError> {
    let Some(zone) = zone_of_primary(kv, record)?.filter(|it| !it.moved_to.is_empty()) else {
        return Ok(None);
    };
    let name = &record.name;
    let is_followed = query::route(kv, name)?.by_mx || query::own_policy(kv, name)?.first_mx();
    Ok((!is_followed).then_some(zone.moved_to))
}

/// Stops or resumes delivery after a change of anything that [`moved_to`] reads.
pub(crate) fn update(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if query::level(tx.kv)? < level::ZONE_FACTS {
        return Ok(());
    }
    let Some(record) = query::domain(tx.kv, domain)? else {
        return Ok(());
    };
    let key = tables::policy(domain);
    let mut row: proto::PolicyRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let has_moved = moved_to(tx.kv, &record)?.is_some();
    if has_moved == (row.moved_ms != 0) {
        return Ok(());
    }
    if has_moved {
        row.moved_ms = tx.now.0;
    } else {
        (row.moved_ms, row.resumed_ms) = (0, tx.now.0);
        let domain = domain.clone();
        tx.effects.push(Effect::FlushRequested { domain });
    }
    row::put(tx.kv, &key, &row);
    tx.policy_changed(domain);
    Ok(())
}
