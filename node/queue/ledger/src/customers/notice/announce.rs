//! Announce: events about domains enter the outbox.
//!
//! A node decides what is worth an event, from the state that it has read. The entry that queues the notices also
//! changes the version of what was announced. So each event is made once, however many nodes propose it.

use holdfast_mail::{Domain, MessageId};

use super::{Announced, Announcement, DOMAINS_PER_COMMAND_MAX, Event, EventKind, apply};
use crate::mail::outage;
use crate::wire::field::Field;
use crate::{Effect, Kv, KvError, Refusal, Reply, Tx, query, refuse, row, tables};

/// Counts of messages that expired or were refused. Mail that a person has ended is not included.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Undelivered {
    pub(crate) messages: u64,
    pub(crate) expired: u64,
    /// The messages of unauthenticated senders that a working server has not accepted. They are no reason for a digest.
    pub(crate) spam: u64,
    /// Messages in a long streak of refusals. Those that are kept for a retry do not count in `messages`.
    pub(crate) refused: u64,
}

pub(crate) fn announce(tx: &mut Tx<'_>, announcements: &[Announcement]) -> Result<Reply, KvError> {
    if announcements.len() > DOMAINS_PER_COMMAND_MAX {
        return refuse(Refusal::Malformed);
    }
    let mut has_notices = false;
    for new in announcements {
        let domain = &new.domain;
        let mut known = query::announced(tx.kv, domain)?;
        if known.version != new.version || !row::exists(tx.kv, &tables::domain(domain))? {
            continue;
        }
        for event in &new.events {
            mark_announced(tx, domain, event, &mut known)?;
            has_notices |= queue(tx, domain, event.clone())?;
        }
        known.version += 1;
        known.raised = new.raised.iter().map(|kind| (*kind).into()).collect();
        row::put(tx.kv, &tables::announced(domain), &known);
    }
    tx.effects.extend(has_notices.then_some(Effect::ReportDue));
    Ok(Reply::Done)
}

/// Queues notices about an event that this command causes. The event's id comes from the command's position, so a
/// command can cause only one.
pub(crate) fn event(tx: &mut Tx<'_>, domain: &Domain, event: Event) -> Result<(), KvError> {
    nth_event(tx, domain, 0, event)
}

/// For a command with events in several domains. `number` keeps their ids apart.
pub(crate) fn nth_event(
    tx: &mut Tx<'_>,
    domain: &Domain,
    number: u64,
    event: Event,
) -> Result<(), KvError> {
    let id = event_id(tx, number).to_wire();
    let has_notices = queue(tx, domain, Event { id, ..event })?;
    tx.effects.extend(has_notices.then_some(Effect::ReportDue));
    Ok(())
}

/// Like [`event`], for an event of which the domain is only an example.
pub(crate) fn event_for_operators(
    tx: &mut Tx<'_>,
    domain: &Domain,
    event: Event,
) -> Result<(), KvError> {
    let id = event_id(tx, 0).to_wire();
    let has_notices = queue_for(tx, &[None], domain, Event { id, ..event })?;
    tx.effects.extend(has_notices.then_some(Effect::ReportDue));
    Ok(())
}

/// The id of one of the events that this command causes.
pub(crate) fn event_id(tx: &Tx<'_>, number: u64) -> MessageId {
    MessageId::new(tx.now, u128::from(number) << 64 | u128::from(tx.seq.0))
}

/// Queues a notice for each confirmed target of the domain and of the operator. Returns whether there is one.
fn queue(tx: &mut Tx<'_>, domain: &Domain, event: Event) -> Result<bool, KvError> {
    queue_for(tx, &[Some(domain), None], domain, event)
}

fn queue_for(
    tx: &mut Tx<'_>,
    owners: &[Option<&Domain>],
    domain: &Domain,
    mut event: Event,
) -> Result<bool, KvError> {
    (event.domain, event.at_ms) = (domain.to_string(), tx.now.0);
    let mut has_notices = false;
    for &owner in owners {
        for target in query::targets(tx.kv, owner)?
            .iter()
            .filter(|it| it.confirmed)
        {
            apply::queue(tx, (owner, target.id), event.clone())?;
            has_notices = true;
        }
    }
    Ok(has_notices)
}

fn mark_announced(
    tx: &mut Tx<'_>,
    domain: &Domain,
    event: &Event,
    known: &mut Announced,
) -> Result<(), KvError> {
    match event.kind() {
        kind @ (EventKind::ServerDown | EventKind::ServerBack | EventKind::BacklogDelivered) => {
            outage::apply::mark_announced(tx, domain, event.outage, kind)?;
        }
        // More mail may have ended since the node looked.
        EventKind::MailUndelivered => {
            known.undelivered = known.undelivered.saturating_sub(event.undelivered);
            known.expired = known.expired.saturating_sub(event.expired);
            (known.first_undelivered_ms, known.digest_at_ms) = (tx.now.0, tx.now.0);
        }
        EventKind::ServerRefuses if event.refused > 0 => {
            known.refused = known.refused.saturating_sub(event.refused);
            (known.first_refused_ms, known.refusals_told_ms) = (tx.now.0, tx.now.0);
        }
        _ => {}
    }
    Ok(())
}

/// Raises the version, so that announcements which nodes have computed from the older state are skipped.
pub(crate) fn raise_version(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    let mut known = query::announced(kv, domain)?;
    known.version += 1;
    row::put(kv, &tables::announced(domain), &known);
    Ok(())
}

/// Counts mail for the next events about undelivered and refused mail.
pub(crate) fn count(tx: &mut Tx<'_>, domain: &Domain, ended: Undelivered) -> Result<(), KvError> {
    if ended.messages + ended.refused == 0 || !row::exists(tx.kv, &tables::domain(domain))? {
        return Ok(());
    }
    let mut known = query::announced(tx.kv, domain)?;
    if ended.messages > ended.spam || ended.messages > 0 && known.undelivered > 0 {
        if known.undelivered == 0 {
            known.first_undelivered_ms = tx.now.0;
        }
        known.undelivered += ended.messages;
        known.expired += ended.expired;
        known.last_undelivered_ms = tx.now.0;
    }
    if known.refused == 0 && ended.refused > 0 {
        known.first_refused_ms = tx.now.0;
    }
    known.refused += ended.refused;
    row::put(tx.kv, &tables::announced(domain), &known);
    Ok(())
}
