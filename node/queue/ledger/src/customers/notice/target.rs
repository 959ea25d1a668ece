//! AddTarget, ConfirmTarget, TestTarget, HeedTarget and RemoveTarget: the mailboxes and webhooks that are told of
//! events.

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger::TargetsRow;

use super::apply::To;
use super::{
    Event, EventKind, TARGET_BYTES_MAX, TARGETS_MAX, TESTS_PER_DAY, Target, TargetKind, apply,
};
use crate::customers::allowance::mailing::Purpose;
use crate::customers::allowance::{self, DAY_MS};
use crate::wire::field::Field;
use crate::{Effect, Kv, KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// A mailbox gets a request for confirmation, and nothing else until it is confirmed.
pub(crate) fn add(
    tx: &mut Tx<'_>,
    owner: Option<&Domain>,
    new: &Target,
    event: MessageId,
) -> Result<Reply, KvError> {
    if let Some(domain) = owner
        && !row::exists(tx.kv, &tables::domain(domain))?
    {
        return refuse(Refusal::UnknownDomain);
    }
    if new.address.len().max(new.secret.len()) > TARGET_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    let mut all = read(tx.kv, owner)?;
    let is_taken = |it: &&Target| it.id == new.id || it.address == new.address;
    match all.targets.iter().find(is_taken) {
        Some(old) if old.secret == new.secret => return Ok(Reply::Done),
        Some(_) => return refuse(Refusal::TargetExists),
        None if all.targets.len() >= TARGETS_MAX => return refuse(Refusal::TooManyTargets),
        None => {}
    }
    let confirmed = new.kind() != TargetKind::Mail;
    all.targets.push(Target {
        confirmed,
        added_at_ms: tx.now.0,
        ..new.clone()
    });
    if confirmed {
        row::put(tx.kv, &tables::targets(owner), &all);
        return Ok(Reply::Done);
    }

    send(tx, all, (owner, new.id), EventKind::Confirm, event)
}

pub(crate) fn confirm(kv: &mut dyn Kv, (owner, id): To<'_>, code: &str) -> Result<Reply, KvError> {
    let mut all = read(kv, owner)?;
    let is_wanted = |it: &&mut Target| it.id == id && it.kind() == TargetKind::Mail;
    match all.targets.iter_mut().find(is_wanted) {
        Some(target) if target.secret == code => target.confirmed = true,
        Some(_) => return refuse(Refusal::WrongCode),
        None => return refuse(Refusal::UnknownTarget),
    }
    row::put(kv, &tables::targets(owner), &all);
    Ok(Reply::Done)
}

/// A mailbox that is not confirmed gets the request again. A webhook that has answered 410 gets notices again.
pub(crate) fn test(
    tx: &mut Tx<'_>,
    (owner, id): To<'_>,
    event: MessageId,
) -> Result<Reply, KvError> {
    let mut all = read(tx.kv, owner)?;
    let kind = match all.targets.iter_mut().find(|it| it.id == id) {
        Some(target) if target.confirmed => {
            (target.not_before_ms, target.gone_at_ms) = (0, 0);
            EventKind::Test
        }
        Some(_) => EventKind::Confirm,
        None => return refuse(Refusal::UnknownTarget),
    };
    send(tx, all, (owner, id), kind, event)
}

pub(crate) fn back_off(
    tx: &mut Tx<'_>,
    (owner, id): To<'_>,
    not_before: Timestamp,
    is_gone: bool,
) -> Result<Reply, KvError> {
    let mut all = read(tx.kv, owner)?;
    let Some(target) = all.targets.iter_mut().find(|it| it.id == id) else {
        return refuse(Refusal::UnknownTarget);
    };
    target.not_before_ms = not_before.0.min(tx.now.0.saturating_add(DAY_MS));
    if is_gone && target.gone_at_ms == 0 {
        target.gone_at_ms = tx.now.0;
    }
    row::put(tx.kv, &tables::targets(owner), &all);
    Ok(Reply::Done)
}

/// Stores the targets, and queues a notice that a person has asked for.
fn send(
    tx: &mut Tx<'_>,
    mut all: TargetsRow,
    to: To<'_>,
    kind: EventKind,
    id: MessageId,
) -> Result<Reply, KvError> {
    let id = id.to_wire();
    let today = tx.now.0 / DAY_MS;
    if all.tests.contains(&id) {
        return Ok(Reply::Done);
    }
    if all.day != today {
        (all.day, all.tests) = (today, Vec::new());
    }
    if all.tests.len() >= TESTS_PER_DAY {
        return refuse(Refusal::TooManyTests);
    }
    if let (Some(domain), EventKind::Confirm) = (to.0, kind) {
        let asked = all.targets.iter().filter(|target| target.id == to.1);
        let asked = Vec::from_iter(asked.map(|target| target.address.clone()));
        if let Some(refusal) =
            allowance::apply::count_mails(tx.kv, domain, tx.now, Purpose::Confirmation, &asked)?
        {
            return refuse(refusal);
        }
    }
    all.tests.push(id.clone());
    row::put(tx.kv, &tables::targets(to.0), &all);
    let event = Event {
        id,
        kind: kind.into(),
        domain: to.0.map_or_else(String::new, Domain::to_string),
        at_ms: tx.now.0,
        ..Event::default()
    };
    apply::retry_now(tx, to)?;
    apply::queue(tx, to, event)?;
    tx.effects.push(Effect::ReportDue);
    Ok(Reply::Done)
}

pub(crate) fn remove(tx: &mut Tx<'_>, (owner, id): To<'_>) -> Result<Reply, KvError> {
    let mut all = read(tx.kv, owner)?;
    let Some(at) = all.targets.iter().position(|it| it.id == id) else {
        return refuse(Refusal::UnknownTarget);
    };
    let removed = all.targets.remove(at);
    if removed.confirmed && removed.kind() == TargetKind::Mail {
        all.removed_at_ms = tx.now.0;
    }
    row::put(tx.kv, &tables::targets(owner), &all);
    apply::forget(tx.kv, (owner, id))?;
    Ok(Reply::Done)
}

/// Deletes the domain's targets, with all that was and would be sent to them.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    let owner = Some(domain);
    for target in query::targets(kv, owner)? {
        apply::forget(kv, (owner, target.id))?;
    }
    kv.delete(&tables::targets(owner));
    kv.delete(&tables::sent_notices(owner));
    Ok(())
}

fn read(kv: &dyn KvRead, owner: Option<&Domain>) -> Result<TargetsRow, KvError> {
    Ok(row::get(kv, &tables::targets(owner))?.unwrap_or_default())
}
