//! PauseDelivery, EndPause and ReviewPause: mail is queued, and none is delivered, while the primary is restored.
//!
//! As in a suspension, no mail expires, and its lifetime begins again at the end. The primary then counts as one that
//! has just come back.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::apply::{Logged, refuse};
use crate::customers::notice::{Event, EventKind, announce};
use crate::customers::{allowance, audit, inbox};
use crate::mail::probation::health;
use crate::mail::verify_cache;
use crate::{Effect, Kv, KvError, PAUSE_MAX, Pause, Refusal, Reply, Seq, query, row, tables};

/// Begins a pause, or gives it another end.
pub(crate) fn set(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    until: Timestamp,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut row = read(kv, domain)?;
    let pause = row.pause.get_or_insert(proto::Pause {
        since_ms: when.at.0,
        ..proto::Pause::default()
    });
    pause.until_ms = until.clamp(when.at, when.at.plus(PAUSE_MAX)).0;
    row::put(kv, &tables::policy(domain), &row);
    inbox::apply::follow_primary(kv, when.at, domain)?;
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Done)
}

pub(crate) fn end(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut row = read(kv, domain)?;
    let Some(pause) = row.pause.take().map(Pause::from) else {
        return Ok(Reply::Done);
    };
    row.resumed_ms = when.at.0;
    row::put(kv, &tables::policy(domain), &row);
    inbox::apply::follow_primary(kv, when.at, domain)?;
    distrust_primary(kv, when, domain)?;
    effects.push(Effect::PolicyChanged {
        domain: domain.clone(),
    });
    effects.push(Effect::FlushRequested {
        domain: domain.clone(),
    });
    if pause.announced.is_some() {
        let ended = Pause {
            until: when.at,
            ..pause
        };
        let event = event(kv, domain, EventKind::DeliveryResumed, ended)?;
        announce::event(kv, when, seq, domain, event, effects)?;
    }
    Ok(Reply::Done)
}

pub(crate) fn review(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let (mut row, notify_after) = (read(kv, domain)?, query::policy(kv, domain)?.notify_after);
    let is_due = |it: &Pause| it.review_at(notify_after) <= when.at;
    let Some(pause) = row.pause.map(Pause::from).filter(is_due) else {
        return Ok(Reply::Done);
    };
    if pause.until <= when.at {
        audit::apply::note_of_cluster(
            kv,
            when,
            seq,
            domain,
            "the pause of delivery is over".to_owned(),
        )?;
        return end(kv, when, seq, domain, effects);
    }
    // Beyond the bound the notice waits, and the pause goes on. Only an announced pause has further notices.
    if pause.announced.is_none() && !allowance::apply::act(kv, domain, when.at)? {
        return Ok(Reply::Done);
    }
    row.pause = row.pause.map(|it| proto::Pause {
        announced_ms: when.at.0,
        ..it
    });
    row::put(kv, &tables::policy(domain), &row);
    let kind = match pause.announced {
        None => EventKind::DeliveryPaused,
        Some(_) => EventKind::PauseReminder,
    };
    let event = event(kv, domain, kind, pause)?;
    announce::event(kv, when, seq, domain, event, effects)?;
    Ok(Reply::Done)
}

/// What the primary did before the restore says nothing about it now.
fn distrust_primary(kv: &mut dyn Kv, when: Logged, domain: &Domain) -> Result<(), KvError> {
    health::restart(kv, when, domain)?;
    let key = tables::reach(domain);
    if let Some(reach) = row::get::<proto::ReachRow>(kv, &key)?.filter(|it| it.up) {
        let since_ms = when.at.0;
        row::put(kv, &key, &proto::ReachRow { since_ms, ..reach });
    }
    verify_cache::apply::doubt(kv, domain)
}

fn event(kv: &dyn Kv, domain: &Domain, kind: EventKind, pause: Pause) -> Result<Event, KvError> {
    Ok(Event {
        kind: kind.into(),
        since_ms: pause.since.0,
        until_ms: pause.until.0,
        queued: query::pending(kv, domain)?,
        ..Event::default()
    })
}

fn read(kv: &dyn Kv, domain: &Domain) -> Result<proto::PolicyRow, KvError> {
    Ok(row::get(kv, &tables::policy(domain))?.unwrap_or_default())
}
