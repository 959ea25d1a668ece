//! Recheck: records a repeated sender check, after a temporary DNS error in the first one.
//!
//! Until then the sender counts as one who is notified. If the result says otherwise, the notifications that are not
//! written yet are withdrawn.

use holdfast_mail::dsn::Kind;
use holdfast_mail::{MessageId, Proof};
use holdfast_proto::ledger as proto;

use super::pending_dsn;
use crate::mail::{exit, fate, message};
use crate::query::envelope_of;
use crate::{
    Effect, Ended, Fate, KvError, Refusal, Reply, Silence, Tx, query, refuse, row, tables, wire,
};

pub(crate) fn recheck(tx: &mut Tx<'_>, id: MessageId, proof: Proof) -> Result<Reply, KvError> {
    if proof == Proof::DnsFailed {
        return refuse(Refusal::Malformed);
    }
    let key = tables::message(id);
    let Some(mut message) = row::get::<proto::MessageRow>(tx.kv, &key)? else {
        return Ok(Reply::Done);
    };
    let mut envelope = envelope_of(&key, message.clone())?;
    match &mut envelope.authentication {
        Some(checked) if checked.proof == Proof::DnsFailed => checked.proof = proof,
        _ => return Ok(Reply::Done),
    }
    message.envelope = Some(wire::envelope_to(&envelope));
    row::put(tx.kv, &key, &message);

    let pending = query::pending_dsn(tx.kv, id, Kind::Failed)?;
    let pending = pending.map_or(Vec::new(), |pending| pending.recipients);
    let silenced = |to: &Ended| match to.fate {
        Fate::Bounced { cause, .. } if pending.iter().any(|it| it.recipient == to.recipient) => {
            let why = Silence::for_recipient(&envelope, to.recipient, cause, to.is_spam)?;
            Some(Fate::Dropped { cause, why })
        }
        _ => None,
    };
    let silenced = exit::revise(tx, id, silenced)?;
    pending_dsn::withdraw(tx.kv, &envelope, Kind::Failed, &silenced)?;
    if fate::is_forged(&envelope) {
        tx.kv.delete(&tables::pending_dsn(id, Kind::Delayed));
        tx.kv.delete(&tables::pending_dsn(id, Kind::Relayed));
    }
    message::release(tx, id)?;
    tx.effects.push(Effect::ReportDue);
    Ok(Reply::Done)
}
