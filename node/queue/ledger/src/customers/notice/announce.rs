//! Announce: events about domains enter the outbox.
//!
//! A node decides what is worth an event, from the state that it has read. The entry that queues the notices also
//! changes the version of what was announced. So each event is made once, however many nodes propose it.

use holdfast_mail::{Domain, MessageId};

use super::{Announced, Announcement, DOMAINS_PER_COMMAND_MAX, Event, EventKind, apply};
use crate::apply::{Logged, refuse};
use crate::mail::outage;
use crate::wire::field::Field;
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, query, row, tables};

/// Messages that ended undelivered, and not because a person said so.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Undelivered {
    pub(crate) messages: u64,
    pub(crate) expired: u64,
    /// Messages in a long row of refusals. They may be kept, and then are not among the others.
    pub(crate) refused: u64,
}

pub(crate) fn announce(
    kv: &mut dyn Kv,
    when: Logged,
    announcements: &[Announcement],
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if announcements.len() > DOMAINS_PER_COMMAND_MAX {
        return refuse(Refusal::Malformed);
    }
    let mut has_notices = false;
    for new in announcements {
        let domain = &new.domain;
        let mut known = query::announced(kv, domain)?;
        if known.version != new.version || !row::exists(kv, &tables::domain(domain))? {
            continue;
        }
        for event in &new.events {
            remember(kv, when, domain, event, &mut known)?;
            has_notices |= queue(kv, when, domain, event.clone())?;
        }
        known.version += 1;
        known.raised = new.raised.iter().map(|kind| (*kind).into()).collect();
        row::put(kv, &tables::announced(domain), &known);
    }
    effects.extend(has_notices.then_some(Effect::ReportDue));
    Ok(Reply::Done)
}

/// An event that follows from a command. The position of the command makes its id, so a command has one at most.
pub(crate) fn event(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    event: Event,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    let id = MessageId::new(when.at, seq.0.into()).to_wire();
    let has_notices = queue(kv, when, domain, Event { id, ..event })?;
    effects.extend(has_notices.then_some(Effect::ReportDue));
    Ok(())
}

/// Queues a notice for each confirmed target of the domain and of the operator. Returns whether there is one.
fn queue(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    mut event: Event,
) -> Result<bool, KvError> {
    (event.domain, event.at_ms) = (domain.to_string(), when.at.0);
    let mut has_notices = false;
    for owner in [Some(domain), None] {
        for target in query::targets(kv, owner)?.iter().filter(|it| it.confirmed) {
            apply::queue(kv, when, (owner, target.id), event.clone())?;
            has_notices = true;
        }
    }
    Ok(has_notices)
}

fn remember(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    event: &Event,
    known: &mut Announced,
) -> Result<(), KvError> {
    match event.kind() {
        kind @ (EventKind::ServerDown | EventKind::ServerBack | EventKind::BacklogDelivered) => {
            outage::apply::mark_announced(kv, domain, event.outage, kind)?;
        }
        // More mail may have ended since the node looked.
        EventKind::MailUndelivered => {
            known.undelivered = known.undelivered.saturating_sub(event.undelivered);
            known.expired = known.expired.saturating_sub(event.expired);
            (known.first_undelivered_ms, known.digest_at_ms) = (when.at.0, when.at.0);
        }
        EventKind::ServerRefuses if event.refused > 0 => {
            known.refused = known.refused.saturating_sub(event.refused);
            (known.first_refused_ms, known.refusals_told_ms) = (when.at.0, when.at.0);
        }
        _ => {}
    }
    Ok(())
}

/// Announcements that rest on the state until now are skipped.
pub(crate) fn outdate(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    let mut known = query::announced(kv, domain)?;
    known.version += 1;
    row::put(kv, &tables::announced(domain), &known);
    Ok(())
}

/// Counts mail for the next events about undelivered and refused mail.
pub(crate) fn count(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    ended: Undelivered,
) -> Result<(), KvError> {
    if ended.messages + ended.refused == 0 || !row::exists(kv, &tables::domain(domain))? {
        return Ok(());
    }
    let mut known = query::announced(kv, domain)?;
    if ended.messages > 0 {
        if known.undelivered == 0 {
            known.first_undelivered_ms = when.at.0;
        }
        known.undelivered += ended.messages;
        known.expired += ended.expired;
        known.last_undelivered_ms = when.at.0;
    }
    if known.refused == 0 && ended.refused > 0 {
        known.first_refused_ms = when.at.0;
    }
    known.refused += ended.refused;
    row::put(kv, &tables::announced(domain), &known);
    Ok(())
}
