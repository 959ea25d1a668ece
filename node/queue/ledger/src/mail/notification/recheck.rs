//! Recheck: the DNS failed when a message came, and its sender was checked again.
//!
//! Until then the sender counts as one who is notified. If the result says otherwise, the notifications that are not
//! written yet are withdrawn.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{MessageId, Proof};
use holdfast_proto::ledger as proto;

use super::pending_dsn;
use crate::apply::{Logged, refuse};
use crate::mail::{exit, fate, message};
use crate::query::envelope_of;
use crate::{
    Effect, Ended, Fate, Kv, KvError, Refusal, Reply, Silence, level, query, row, tables, wire,
};

pub(crate) fn recheck(
    kv: &mut dyn Kv,
    when: Logged,
    id: MessageId,
    proof: Proof,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if proof == Proof::DnsFailed {
        return refuse(Refusal::Malformed);
    }
    let key = tables::message(id);
    let Some(mut message) = row::get::<proto::MessageRow>(kv, &key)? else {
        return Ok(Reply::Done);
    };
    let mut envelope = envelope_of(&key, message.clone())?;
    match &mut envelope.authentication {
        Some(checked) if checked.proof == Proof::DnsFailed => checked.proof = proof,
        _ => return Ok(Reply::Done),
    }
    message.envelope = Some(wire::envelope_to(&envelope));
    row::put(kv, &key, &message);

    let pending = query::pending_dsn(kv, id, Kind::Failed)?;
    let pending = pending.map_or(Vec::new(), |pending| pending.recipients);
    let silenced = |to: &Ended| match to.fate {
        Fate::Bounced { cause, .. } if pending.iter().any(|it| it.recipient == to.recipient) => {
            let why = Silence::of(&envelope, to.recipient, cause, to.is_spam, level::FATES)?;
            Some(Fate::Dropped { cause, why })
        }
        _ => None,
    };
    let silenced = exit::revise(kv, when, id, silenced, effects)?;
    pending_dsn::withdraw(kv, &envelope, Kind::Failed, &silenced)?;
    if fate::is_forged(&envelope, level::FATES) {
        kv.delete(&tables::pending_dsn(id, Kind::Delayed));
        kv.delete(&tables::pending_dsn(id, Kind::Relayed));
    }
    message::release(kv, when, id, effects)?;
    effects.push(Effect::ReportDue);
    Ok(Reply::Done)
}
