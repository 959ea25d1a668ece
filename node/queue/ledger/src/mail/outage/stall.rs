//! The outage of a primary that greets and accepts no mail, as with a full disk or a dead filter.
//!
//! For its people that is an outage like any other. But the checks of the primary go on finding it up, so the queue
//! decides: the leader's survey begins the outage, and it ends when the primary accepts mail or none is queued.

use holdfast_mail::{Domain, Timestamp, Unreached};
use holdfast_proto::ledger as proto;

use super::apply;
use crate::mail::probation::health;
use crate::{Effect, KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// RecordStall. It does nothing if the node that proposes it has not seen the latest state.
pub(crate) fn begin(
    tx: &mut Tx<'_>,
    domain: &Domain,
    since: Timestamp,
    reply: &str,
) -> Result<Reply, KvError> {
    if query::domain(tx.kv, domain)?.is_none() {
        return refuse(Refusal::UnknownDomain);
    }
    let is_outdated =
        query::health(tx.kv, domain)?.last > since || query::pending(tx.kv, domain)? == 0;
    if !is_outdated && query::running_outage(tx.kv, domain)?.is_none() {
        apply::begin(
            tx,
            domain,
            since.min(tx.now),
            reply,
            Some(Unreached::Stalled),
        )?;
        // The queued mail is a backlog now, also if the primary goes on to refuse all of it.
        health::came_back(tx, domain)?;
    }
    Ok(Reply::Done)
}

pub(super) fn is_running(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::running_outage(kv, domain)?.is_some_and(|it| it.how == Unreached::Stalled))
}

/// The primary has accepted mail. The rest of the backlog does not wait for its times of retry.
pub(crate) fn end_by_delivery(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    apply::end(tx, domain)?;
    health::came_back(tx, domain)?;
    tx.effects.push(Effect::FlushRequested {
        domain: domain.clone(),
    });
    Ok(())
}

/// Without queued mail, nothing shows that the primary still fails. If it is down as well, its return ends the outage.
pub(crate) fn end_if_empty(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    if is_running(tx.kv, domain)?
        && query::pending(tx.kv, domain)? == 0
        && query::reach(tx.kv, domain)?.is_none_or(|it| it.down.is_none())
    {
        apply::end(tx, domain)?;
    }
    Ok(())
}

/// The record of the primary's checks as its people see it: a stall counts as down.
pub(crate) fn reach_for_people(
    kv: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<proto::ReachRow>, KvError> {
    let Some(mut reach) = row::get::<proto::ReachRow>(kv, &tables::reach(domain))? else {
        return Ok(None);
    };
    let last = query::outages(kv, domain)?.pop();
    match last.filter(|it| it.how == Unreached::Stalled) {
        Some(stall) if stall.until.is_none() => {
            (reach.up, reach.was_up) = (false, true);
            (reach.since_ms, reach.at_ms) = (stall.since.0, now.0);
        }
        Some(stall) => reach.since_ms = reach.since_ms.max(stall.until.unwrap_or_default().0),
        None => {}
    }
    Ok(Some(reach))
}
