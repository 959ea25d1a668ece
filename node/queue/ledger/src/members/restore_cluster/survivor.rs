//! Copies a message or a domain from the state of another surviving node, when a cluster is restored.

use holdfast_mail::Envelope;
use holdfast_proto::ledger as proto;

use crate::customers::usage::apply::Movement;
use crate::customers::{plan, usage};
use crate::mail::queue::counts::{self, Change};
use crate::mail::queue::message_rows::{domains, keys};
use crate::mail::{domain, finished, message};
use crate::query::DomainRecord;
use crate::{Finished, KvError, KvRead, Reply, Seq, Tx, query, row, tables, wire};

/// Copies the message and the states of its recipients from position `was` in `other` to the position of `tx`. No quota
/// applies, because the message was acknowledged and its sender no longer has it.
pub(crate) fn copy_message(
    tx: &mut Tx<'_>,
    envelope: &Envelope,
    other: &dyn KvRead,
    was: Seq,
) -> Result<(), KvError> {
    let seq = tx.seq;
    let arrived = Change::one_message(envelope.body.len);
    for domain in domains(envelope) {
        let mut is_there = false;
        let mut pending = 0;
        let moves = keys(domain, was).into_iter().zip(keys(domain, seq));
        for (at, (from, to)) in moves.enumerate() {
            if let Some(mut queued) = row::get::<proto::QueueRow>(other, &from)? {
                // `arrived` counts the message towards the quota, even if it is deleted.
                queued.is_outside_quota = false;
                row::put(tx.kv, &to, &queued);
                is_there = true;
                // The first row is the queue.
                pending += i64::from(at == 0);
            }
        }
        if is_there {
            let movements = [(Movement::Accepted, envelope.body.len)];
            counts::change_domain(tx, domain, arrived.and_pending(pending), &movements)?;
        }
    }
    for (key, pending) in other.scan(&tables::pending_dsns_of(envelope.id), &[], usize::MAX)? {
        tx.kv.put(&key, &pending);
    }
    for (owner, mail) in query::finished_message(other, envelope.id)? {
        // The row may be due before the time at which Sweep resumes, so Sweep must start over.
        tx.kv.delete(tables::FINISHED_SWEPT);
        finished::apply::add(tx.kv, &owner, Finished { seq, ..mail })?;
    }
    let there: proto::MessageRow =
        row::get(other, &tables::message(envelope.id))?.unwrap_or_default();
    let message = proto::MessageRow {
        seq: seq.0,
        envelope: Some(wire::envelope_to(envelope)),
        damaged: query::is_damaged(other, envelope.id)?,
        about: there.about,
        ..proto::MessageRow::default()
    };
    row::put(tx.kv, &tables::message(envelope.id), &message);
    // The row says which recipients are released when a good copy is found.
    if let Some(damaged) = other.get(&tables::damaged(envelope.id))? {
        tx.kv.put(&tables::damaged(envelope.id), &damaged);
    }
    counts::change(tx.kv, tables::TOTAL, arrived)?;
    match other.get(&tables::report(was))? {
        Some(report) => tx.kv.put(&tables::report(seq), &report),
        None => message::release(tx, envelope.id)?,
    }
    Ok(())
}

/// Adds a domain with all that decides which mail it accepts, how long that is kept, and where it goes.
pub(crate) fn copy_domain(
    tx: &mut Tx<'_>,
    record: &DomainRecord,
    other: &dyn KvRead,
) -> Result<(), KvError> {
    let name = &record.name;
    // The other node has the domain, so its order was proven.
    if let Some(order) = query::order(tx.kv, name)? {
        tx.kv.delete(&tables::order(name));
        plan::apply::leave(tx.kv, &order.terms.plan)?;
    }
    let reply = domain::apply::set(tx, name, &record.primary, true, false)?;
    if reply != Reply::Done {
        return Err(KvError(format!("{name} was not added: {reply:?}")));
    }
    // The plan that is copied must not count for earlier months.
    usage::apply::catch_up(tx, name)?;
    for prefix in [
        tables::domain(name),
        tables::policy(name),
        tables::route(name),
        tables::pickup_acl(name),
        tables::listed(name, ""),
        tables::listed_count(name),
        tables::lost(name, ""),
        tables::source(name),
        tables::signing_keys(name),
        tables::waiting_key(name),
        tables::cancelled(name),
    ] {
        for (key, value) in other.scan(&prefix, &[], usize::MAX)? {
            tx.kv.put(&key, &value);
        }
    }
    // The account that gave its consent is not copied.
    crate::customers::source::apply::end_feed(tx.kv, name)?;
    let Some((plan, extra_steps)) = query::subscription(tx.kv, name)? else {
        return Ok(());
    };
    let key = tables::plan(&plan);
    if query::plan(tx.kv, &plan)?.is_none()
        && let Some(there) = row::get(other, &key)?
    {
        let new_row = proto::PlanRow {
            domains: 0,
            ..there
        };
        row::put(tx.kv, &key, &new_row);
    }
    plan::apply::join(tx.kv, &plan)?;
    if query::policy(tx.kv, name)?.cancelled.is_some() {
        return Ok(());
    }
    usage::apply::set_plan(tx, name, &plan, extra_steps)
}
