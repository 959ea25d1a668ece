//! RequestServerChange, CancelServerChange and ReviewServerChange. [`crate::customers::server_change`] has the rules.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{ServerChange, is_sound, is_trusted_mailbox, obstacle, waiting};
use crate::customers::allowance::Allowance;
use crate::customers::notice::{Event, EventKind, announce};
use crate::customers::{allowance, audit};
use crate::mail::domain;
use crate::mail::probation::health;
use crate::{Act, KvError, Primary, Refusal, Reply, Route, Tx, query, refuse, row, tables};

/// The longest time from the check of a second factor's code to the request.
const CODE_FRESH_FOR: Duration = Duration::from_secs(120);

pub(crate) fn request(
    tx: &mut Tx<'_>,
    domain: &Domain,
    account: &str,
    host: &str,
    port: u32,
) -> Result<Reply, KvError> {
    let Some(record) = query::domain(tx.kv, domain)? else {
        return refuse(Refusal::UnknownDomain);
    };
    if let Some(refusal) = obstacle(tx.kv, domain, account, tx.now)? {
        return refuse(refusal);
    }
    let Ok(port) = u16::try_from(port) else {
        return refuse(Refusal::UnsoundServer);
    };
    let to = Primary {
        host: host.to_owned(),
        port,
    };
    if !is_sound(tx.kv, &to)? || to == record.primary && !query::route(tx.kv, domain)?.by_mx {
        return refuse(Refusal::UnsoundServer);
    }
    match waiting(tx.kv, domain)? {
        Some(same) if same.to == to && same.account == account => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::ServerChangeUnderWay),
        None => {}
    }
    // The daily limit refuses the request itself, because notices about a change must never be delayed.
    if Allowance::read(tx.kv, domain)?.is_at_action_limit(tx.now) {
        return refuse(Refusal::TooManyNotices);
    }
    if !use_code(tx, account)? {
        return refuse(Refusal::NoTrustedFactor);
    }
    allowance::apply::count_action(tx.kv, domain, tx.now)?;
    let wait = query::policy(tx.kv, domain)?
        .server_change
        .unwrap_or_default();
    let change = ServerChange {
        from: record.primary,
        to,
        account: account.to_owned(),
        asked_at: tx.now,
        due_at: tx.now.plus(wait),
        is_notified: false,
    };
    row::put(tx.kv, &tables::server_change(domain), &change.to_row());
    let event = event(EventKind::ServerChangeRequested, &change, "");
    announce::event(tx, domain, event)?;
    Ok(Reply::Done)
}

/// Consumes the account's recent TOTP check, if any. So a late duplicate request cannot undo a cancellation.
fn use_code(tx: &mut Tx<'_>, account: &str) -> Result<bool, KvError> {
    let key = tables::account(account);
    let mut row: proto::AccountRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let is_fresh = tx.now < Timestamp(row.code_at_ms).plus(CODE_FRESH_FOR);
    if is_fresh {
        row.code_at_ms = 0;
        row::put(tx.kv, &key, &row);
    }
    Ok(is_fresh)
}

/// A notice has reached this target of the domain.
pub(crate) fn note_delivered(
    tx: &mut Tx<'_>,
    domain: &Domain,
    target: u32,
    event: &Event,
) -> Result<(), KvError> {
    if event.kind() != EventKind::ServerChangeRequested {
        return Ok(());
    }
    let is_wanted = |it: &ServerChange| it.asked_at.0 == event.since_ms && tx.now < it.notify_by();
    let Some(mut change) = waiting(tx.kv, domain)?.filter(is_wanted) else {
        return Ok(());
    };
    let targets = query::targets(tx.kv, Some(domain))?;
    if targets
        .iter()
        .any(|it| it.id == target && is_trusted_mailbox(it, change.asked_at))
    {
        change.is_notified = true;
        row::put(tx.kv, &tables::server_change(domain), &change.to_row());
    }
    Ok(())
}

pub(crate) fn cancel(tx: &mut Tx<'_>, domain: &Domain, why: &str) -> Result<Reply, KvError> {
    // The change may have taken effect already, so the reply must not be `Done`.
    let Some(change) = waiting(tx.kv, domain)? else {
        return refuse(Refusal::NoServerChange);
    };
    tx.kv.delete(&tables::server_change(domain));
    let event = event(EventKind::ServerChangeCancelled, &change, why);
    announce::event(tx, domain, event)?;
    Ok(Reply::Done)
}

pub(crate) fn review(tx: &mut Tx<'_>, name: &Domain) -> Result<Reply, KvError> {
    let Some(change) = waiting(tx.kv, name)? else {
        return Ok(Reply::Done);
    };
    if let Some(why) = change.fault(tx.kv, name, tx.now)? {
        let what = format!("change of the server cancelled: {why}");
        audit::apply::note_of_cluster(tx, name, &Act::Other, what)?;
        return cancel(tx, name, why);
    }
    if tx.now < change.due_at {
        return Ok(Reply::Done);
    }
    tx.kv.delete(&tables::server_change(name));
    // The rest of the route was meant for the old server: login, pinned key, private addresses, XCLIENT or PROXY.
    let Route { tls, direct, .. } = query::route(tx.kv, name)?;
    let route = Route {
        tls,
        direct,
        ..Route::default()
    };
    domain::apply::set_route(tx, name, &route)?;
    domain::apply::set(tx, name, &change.to, false, true)?;
    health::restart(tx, name)?;
    let Primary { host, port } = &change.to;
    let account = &change.account;
    let what = format!("primary set to {host}, port {port}, as {account} has asked");
    audit::apply::note_of_cluster(tx, name, &Act::PrimarySet, what)?;
    let event = event(EventKind::ServerChanged, &change, "");
    announce::event(tx, name, event)?;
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
