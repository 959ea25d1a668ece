//! Keeps the list of a domain's outages. Observe begins and ends them, and their mail is counted when it ends.

use holdfast_mail::{Domain, Timestamp, Unreached};
use holdfast_proto::ledger as proto;

use super::{curve, how};
use crate::customers::inbox;
use crate::customers::notice::{EventKind, announce};
use crate::customers::usage::apply::Movement;
use crate::{
    Kv, KvError, OUTAGES_KEPT, Outage, Policy, REPEAT_FACTOR, Seq, Tx, query, row, tables,
};

/// Bytes of a reason. One row has all outages of a domain.
const WHY_BYTES_MAX: usize = 200;

/// The server of a customer who fetches the mail need not be reachable.
fn is_fetched(policy: &Policy) -> bool {
    policy.atrn || policy.signed_in_only
}

/// Records that the primary is down. A failure soon after the last outage continues that outage.
pub(crate) fn begin(
    tx: &mut Tx<'_>,
    domain: &Domain,
    since: Timestamp,
    why: &str,
    how: Option<Unreached>,
) -> Result<(), KvError> {
    let key = tables::outages(domain);
    let proto::OutagesRow { mut outages } = row::get(tx.kv, &key)?.unwrap_or_default();
    let last = outages.last().map(Outage::from);
    let policy = query::policy(tx.kv, domain)?;
    let point = curve::point(tx.now.0, query::counts(tx.kv, domain)?.messages, true);
    if let Some(running) = last.as_ref().filter(|it| it.until.is_none()) {
        return curve::add(tx.kv, domain, running.id.0, &[point]);
    }
    if is_fetched(&policy) {
        return Ok(());
    }
    let why = &why[..why.floor_char_boundary(WHY_BYTES_MAX)];
    match (outages.last_mut(), last) {
        (Some(row), Some(last)) if !last.is_over(since) => {
            let plateau = curve::plateau(row, tx.now).into_iter().flatten();
            let points = Vec::from_iter(plateau.chain([point]));
            curve::add(tx.kv, domain, row.id, &points)?;
            row.up_ms = row
                .up_ms
                .saturating_add(since.0.saturating_sub(row.until_ms));
            row.until_ms = 0;
            // The type says what ends the outage.
            if [how, Some(last.how)].contains(&Some(Unreached::Stalled)) {
                (row.how, row.why) = (how::to_proto(how), why.to_owned());
            }
        }
        (_, last) => {
            let is_near = |until| since.since(until) < policy.notify_after * REPEAT_FACTOR;
            outages.push(proto::Outage {
                id: tx.seq.0,
                since_ms: since.0,
                how: how::to_proto(how),
                why: why.to_owned(),
                notify_after_ms: policy.notify_after.as_millis() as u64,
                is_repeat: last
                    .is_some_and(|it| it.is_long(since) && it.until.is_some_and(is_near)),
                ..proto::Outage::default()
            });
            curve::add(tx.kv, domain, tx.seq.0, &[point])?;
            for old in outages.drain(..outages.len().saturating_sub(OUTAGES_KEPT)) {
                tx.kv.delete(&tables::outage_curve(domain, Seq(old.id)));
            }
        }
    }
    row::put(tx.kv, &key, &proto::OutagesRow { outages });
    inbox::keys::track_downtime(tx.kv, since, domain)?;
    announce::raise_version(tx.kv, domain)
}

/// Ends the running outage, if there is one.
pub(crate) fn end(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let key = tables::outages(domain);
    let mut all: proto::OutagesRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let Some(outage) = all.outages.last_mut().filter(|it| it.until_ms == 0) else {
        return Ok(());
    };
    outage.until_ms = tx.now.0;
    outage.returns = outage.returns.saturating_add(1);
    outage.last_seq = tx.seq.0;
    outage.waiting = query::counts(tx.kv, domain)?.messages;
    outage.counted_ms = tx.now.0;
    let point = curve::point(tx.now.0, outage.waiting, false);
    curve::add(tx.kv, domain, outage.id, &[point])?;
    row::put(tx.kv, &key, &all);
    inbox::keys::track_downtime(tx.kv, tx.now, domain)?;
    announce::raise_version(tx.kv, domain)
}

/// Applies changed settings to an outage that is not over.
pub(crate) fn apply_policy(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let policy = query::policy(tx.kv, domain)?;
    if is_fetched(&policy) {
        end(tx, domain)?;
    }
    let after_ms = policy.notify_after.as_millis() as u64;
    let mut is_changed = false;
    change(tx.kv, domain, |outage| {
        if outage.notify_after_ms != after_ms && !Outage::from(&*outage).is_over(tx.now) {
            (outage.notify_after_ms, is_changed) = (after_ms, true);
        }
        is_changed
    })?;
    if is_changed {
        announce::raise_version(tx.kv, domain)?;
    }
    Ok(())
}

/// Counts messages that have left the domain, in each outage in which they waited.
pub(crate) fn count(
    tx: &mut Tx<'_>,
    domain: &Domain,
    left: &[(Seq, Movement)],
) -> Result<(), KvError> {
    if left.is_empty() {
        return Ok(());
    }
    let now = tx.now;
    let mut plateaus = Vec::new();
    change(tx.kv, domain, |outage| {
        let plateau = curve::plateau(outage, now);
        let mut is_changed = false;
        for (seq, movement) in left {
            if outage.until_ms != 0 && (outage.waiting == 0 || seq.0 > outage.last_seq) {
                continue;
            }
            outage.waiting = outage.waiting.saturating_sub(1);
            match movement {
                Movement::Delivered => outage.delivered += 1,
                Movement::Bounced => outage.bounced += 1,
                Movement::Discarded | Movement::Accepted | Movement::Sent => outage.dropped += 1,
            }
            is_changed = true;
        }
        // An outage that has ended without this time has no curve, and gets none.
        if is_changed && outage.until_ms != 0 && outage.counted_ms != 0 {
            outage.counted_ms = now.0;
            plateaus.extend(plateau.map(|points| (outage.id, points)));
        }
        is_changed
    })?;
    for (outage, points) in plateaus {
        curve::add(tx.kv, domain, outage, &points)?;
    }
    Ok(())
}

pub(crate) fn mark_announced(
    tx: &mut Tx<'_>,
    domain: &Domain,
    id: u64,
    kind: EventKind,
) -> Result<(), KvError> {
    let has_target = query::targets(tx.kv, Some(domain))?
        .iter()
        .any(|it| it.confirmed);
    let notified_ms = tx.now.0;
    change(tx.kv, domain, |outage| {
        if outage.id == id {
            outage.set_announced(kind);
            if kind == EventKind::ServerDown && has_target {
                outage.notified_ms = notified_ms;
            }
        }
        outage.id == id
    })
}

pub(crate) fn mark_resumed(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let resumed_ms = tx.now.0;
    change(tx.kv, domain, |outage| {
        let was_delayed = outage.waiting > 0 && outage.resumed_ms < outage.until_ms;
        if was_delayed {
            outage.resumed_ms = resumed_ms;
        }
        was_delayed
    })
}

pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    kv.delete(&tables::outages(domain));
    row::delete_all(kv, &tables::of_domain(tables::OUTAGE_CURVES, domain))
}

/// Keeps the time of the first links that are mailed in the running outage.
pub(crate) fn mark_links_mailed(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    change(tx.kv, domain, |outage| {
        let is_first = outage.until_ms == 0 && outage.links_mailed_ms == 0;
        if is_first {
            outage.links_mailed_ms = tx.now.0;
        }
        is_first
    })
}

/// `each` returns whether it has changed the outage.
fn change(
    kv: &mut dyn Kv,
    domain: &Domain,
    each: impl FnMut(&mut proto::Outage) -> bool,
) -> Result<(), KvError> {
    let key = tables::outages(domain);
    let mut all: proto::OutagesRow = row::get(kv, &key)?.unwrap_or_default();
    if all.outages.iter_mut().map(each).filter(|it| *it).count() > 0 {
        row::put(kv, &key, &all);
    }
    Ok(())
}
