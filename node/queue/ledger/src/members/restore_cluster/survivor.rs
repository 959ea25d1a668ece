//! Adds a message or a domain from the rows of another survivor, when a new cluster is founded.

use holdfast_mail::Envelope;
use holdfast_proto::ledger as proto;

use crate::apply::Logged;
use crate::customers::usage::apply::Movement;
use crate::customers::{plan, usage};
use crate::mail::queue::counts::{self, Change};
use crate::mail::queue::message_rows::{domains, keys};
use crate::mail::{domain, finished, message};
use crate::query::DomainRecord;
use crate::{Finished, Kv, KvError, KvRead, Reply, Seq, query, row, tables, wire};

/// Adds the message with the states of its recipients there, at a new position. `was` is its position there. No
/// quota applies, because the message was acknowledged and its sender no longer has it.
pub(crate) fn take_over(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    envelope: &Envelope,
    other: &dyn KvRead,
    was: Seq,
) -> Result<(), KvError> {
    let arrived = Change::one_message(envelope.body.len);
    for domain in domains(envelope) {
        let mut is_there = false;
        let mut pending = 0;
        let moves = keys(domain, was).into_iter().zip(keys(domain, seq));
        for (at, (from, to)) in moves.enumerate() {
            if let Some(queued) = other.get(&from)? {
                kv.put(&to, &queued);
                is_there = true;
                // The first row is the queue.
                pending += i64::from(at == 0);
            }
        }
        if is_there {
            let came = [(Movement::Accepted, envelope.body.len)];
            counts::change_domain(kv, when, domain, arrived.and_pending(pending), &came)?;
        }
    }
    for (key, pending) in other.scan(&tables::pending_dsns_of(envelope.id), &[], usize::MAX)? {
        kv.put(&key, &pending);
    }
    for (owner, mail) in query::finished_message(other, envelope.id)? {
        // Its time may be one that Sweep has passed here.
        kv.delete(tables::FINISHED_SWEPT);
        finished::apply::add(kv, &owner, Finished { seq, ..mail })?;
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
    row::put(kv, &tables::message(envelope.id), &message);
    // The row says which recipients go on when a good copy is found.
    if let Some(damaged) = other.get(&tables::damaged(envelope.id))? {
        kv.put(&tables::damaged(envelope.id), &damaged);
    }
    counts::change(kv, tables::TOTAL, arrived)?;
    match other.get(&tables::report(was))? {
        Some(report) => kv.put(&tables::report(seq), &report),
        None => message::release(kv, when, envelope.id, &mut Vec::new())?,
    }
    Ok(())
}

/// Adds a domain with all that decides which mail it accepts, how long that is kept, and where it goes.
pub(crate) fn take_over_domain(
    kv: &mut dyn Kv,
    when: Logged,
    record: &DomainRecord,
    other: &dyn KvRead,
) -> Result<(), KvError> {
    let name = &record.name;
    // The other survivor has seen the proof.
    if let Some(order) = query::order(kv, name)? {
        kv.delete(&tables::order(name));
        plan::apply::leave(kv, &order.terms.plan)?;
    }
    let reply = domain::apply::set(
        kv,
        when,
        name,
        &record.primary,
        true,
        false,
        &mut Vec::new(),
    )?;
    if reply != Reply::Done {
        return Err(KvError(format!("{name} was not added: {reply:?}")));
    }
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
            kv.put(&key, &value);
        }
    }
    let Some((plan, extra_steps)) = query::subscription(kv, name)? else {
        return Ok(());
    };
    let key = tables::plan(&plan);
    if query::plan(kv, &plan)?.is_none()
        && let Some(there) = row::get(other, &key)?
    {
        row::put(
            kv,
            &key,
            &proto::PlanRow {
                domains: 0,
                ..there
            },
        );
    }
    plan::apply::join(kv, &plan)?;
    if query::policy(kv, name)?.cancelled.is_some() {
        return Ok(());
    }
    usage::apply::charge(kv, when, name, &plan, extra_steps)
}
