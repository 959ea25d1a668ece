//! RequestServerChange, CancelServerChange and ReviewServerChange. [`crate::customers::server_change`] has the rules.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{ServerChange, is_sound, is_witness, obstacle, waiting};
use crate::apply::{Logged, refuse};
use crate::customers::allowance::Allowance;
use crate::customers::notice::{Event, EventKind, announce};
use crate::customers::{allowance, audit};
use crate::mail::domain;
use crate::{Effect, Kv, KvError, Primary, Refusal, Reply, Route, Seq, query, row, tables};

/// The time from the check of a code to the request.
const CODE_FRESH_FOR: Duration = Duration::from_secs(120);

pub(crate) fn request(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    (domain, account): (&Domain, &str),
    (host, port): (&str, u32),
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let Some(record) = query::domain(kv, domain)? else {
        return refuse(Refusal::UnknownDomain);
    };
    if let Some(refusal) = obstacle(kv, domain, account, when.at)? {
        return refuse(refusal);
    }
    let Ok(port) = u16::try_from(port) else {
        return refuse(Refusal::UnsoundServer);
    };
    let to = Primary {
        host: host.to_owned(),
        port,
    };
    if !is_sound(kv, &to)? || to == record.primary && !query::route(kv, domain)?.by_mx {
        return refuse(Refusal::UnsoundServer);
    }
    match waiting(kv, domain)? {
        Some(same) if same.to == to && same.account == account => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::ServerChangeUnderWay),
        None => {}
    }
    // The request has the bound, because its notices never wait.
    if Allowance::of(kv, domain)?.has_acted_too_often(when.at) {
        return refuse(Refusal::TooManyNotices);
    }
    if !use_code(kv, when, account)? {
        return refuse(Refusal::NoTrustedFactor);
    }
    allowance::apply::act(kv, domain, when.at)?;
    let wait = query::policy(kv, domain)?.server_change.unwrap_or_default();
    let change = ServerChange {
        from: record.primary,
        to,
        account: account.to_owned(),
        asked_at: when.at,
        due_at: when.at.plus(wait),
        is_notified: false,
    };
    row::put(kv, &tables::server_change(domain), &change.to_row());
    let event = event(EventKind::ServerChangeRequested, &change, "");
    announce::event(kv, when, seq, domain, event, effects)?;
    Ok(Reply::Done)
}

/// A code counts for one request, so a late repetition cannot undo a cancellation.
fn use_code(kv: &mut dyn Kv, when: Logged, account: &str) -> Result<bool, KvError> {
    let key = tables::account(account);
    let mut row: proto::AccountRow = row::get(kv, &key)?.unwrap_or_default();
    let is_fresh = when.at < Timestamp(row.code_at_ms).plus(CODE_FRESH_FOR);
    if is_fresh {
        row.code_at_ms = 0;
        row::put(kv, &key, &row);
    }
    Ok(is_fresh)
}

/// A notice has reached this target of the domain.
pub(crate) fn note_delivered(
    kv: &mut dyn Kv,
    when: Logged,
    (domain, target): (&Domain, u32),
    event: &Event,
) -> Result<(), KvError> {
    if event.kind() != EventKind::ServerChangeRequested {
        return Ok(());
    }
    let is_it = |it: &ServerChange| it.asked_at.0 == event.since_ms && when.at < it.notify_by();
    let Some(mut change) = waiting(kv, domain)?.filter(is_it) else {
        return Ok(());
    };
    let targets = query::targets(kv, Some(domain))?;
    if targets
        .iter()
        .any(|it| it.id == target && is_witness(it, change.asked_at))
    {
        change.is_notified = true;
        row::put(kv, &tables::server_change(domain), &change.to_row());
    }
    Ok(())
}

pub(crate) fn cancel(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    why: &str,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    // The person must learn that it is too late.
    let Some(change) = waiting(kv, domain)? else {
        return refuse(Refusal::NoServerChange);
    };
    kv.delete(&tables::server_change(domain));
    let event = event(EventKind::ServerChangeCancelled, &change, why);
    announce::event(kv, when, seq, domain, event, effects)?;
    Ok(Reply::Done)
}

pub(crate) fn review(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    name: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let Some(change) = waiting(kv, name)? else {
        return Ok(Reply::Done);
    };
    if let Some(why) = change.fault(kv, name, when.at)? {
        audit::apply::note_of_cluster(
            kv,
            when,
            seq,
            name,
            format!("change of the server cancelled: {why}"),
        )?;
        return cancel(kv, when, seq, name, why, effects);
    }
    if when.at < change.due_at {
        return Ok(Reply::Done);
    }
    kv.delete(&tables::server_change(name));
    // All else was meant for the old server: its login, its key, its private address, what it is told of clients.
    let Route { tls, direct, .. } = query::route(kv, name)?;
    domain::apply::set_route(
        kv,
        name,
        &Route {
            tls,
            direct,
            ..Route::default()
        },
        effects,
    )?;
    domain::apply::set(kv, when, name, &change.to, false, true, effects)?;
    crate::mail::probation::health::restart(kv, when, name)?;
    let (Primary { host, port }, account) = (&change.to, &change.account);
    let what = format!("primary set to {host}, port {port}, as {account} has asked");
    audit::apply::note_of_cluster(kv, when, seq, name, what)?;
    let event = event(EventKind::ServerChanged, &change, "");
    announce::event(kv, when, seq, name, event, effects)?;
    Ok(Reply::Done)
}

fn event(kind: EventKind, change: &ServerChange, reason: &str) -> Event {
    Event {
        kind: kind.into(),
        since_ms: change.asked_at.0,
        until_ms: change.due_at.0,
        server: Some(change.to.to_proto()),
        account: change.account.clone(),
        reason: reason.to_owned(),
        ..Event::default()
    }
}
