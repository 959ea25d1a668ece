//! Tracks mail that a customer has sent: where it waits, and which recipients have not got it.

use holdfast_mail::{Domain, Envelope, MessageId};
use holdfast_proto::ledger as proto;

use crate::{Fate, Kv, KvError, Seq, query, row, tables};

/// Indexes the message at `seq` under its sender, if it now waits for the external domain `to`.
pub(crate) fn index(
    kv: &mut dyn Kv,
    sender: &Domain,
    seq: Seq,
    to: &Domain,
) -> Result<(), KvError> {
    if query::is_external(kv, to)? && row::exists(kv, &tables::domain(sender))? {
        kv.put(&tables::waiting_outside(sender, seq, to), &[]);
    }
    Ok(())
}

pub(crate) fn unindex(kv: &mut dyn Kv, sender: &Domain, seq: Seq, to: &Domain) {
    kv.delete(&tables::waiting_outside(sender, seq, to));
}

pub(crate) fn forget(kv: &mut dyn Kv, sender: &Domain) -> Result<(), KvError> {
    row::delete_all(kv, &tables::of_domain(tables::WAITING_OUTSIDE, sender))
}

/// Records undelivered recipients in the message's own row, because their rows of finished mail may be deleted long
/// before the sender's copy.
pub(crate) fn record_fates<'a>(
    kv: &mut dyn Kv,
    envelope: &Envelope,
    fates: impl Iterator<Item = (u32, &'a Fate)>,
) -> Result<(), KvError> {
    if envelope.account.is_none() {
        return Ok(());
    }
    revise_fates(kv, envelope.id, fates)
}

pub(crate) fn revise_fates<'a>(
    kv: &mut dyn Kv,
    id: MessageId,
    fates: impl Iterator<Item = (u32, &'a Fate)>,
) -> Result<(), KvError> {
    let key = tables::message(id);
    let message: Option<proto::MessageRow> = row::get(kv, &key)?;
    let Some(mut message) = message.filter(|it| !it.sent_by.is_empty()) else {
        return Ok(());
    };
    let before = message.undelivered.clone();
    for (recipient, fate) in fates {
        message.undelivered.retain(|it| *it != recipient);
        let was_delivered = *fate == Fate::Delivered || fate.is_expired_redelivery();
        message
            .undelivered
            .extend((!was_delivered).then_some(recipient));
    }
    if message.undelivered != before {
        row::put(kv, &key, &message);
    }
    Ok(())
}
