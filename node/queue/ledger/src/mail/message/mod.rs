//! The row of a message. It exists, and the nodes keep the body, for as long as anything needs the content.
//!
//! A message is *open* while it is in a domain's queues, or a notification about it is pending. The total counts open
//! messages only.

pub(crate) mod damage;
pub(crate) mod queries;

use holdfast_mail::{Envelope, MessageId, mutant};
use holdfast_proto::ledger as proto;

use crate::customers::allowance;
use crate::mail::accept::tombstone::{self, Tombstone};
use crate::mail::queue::counts::{self, Change};
use crate::mail::queue::message_rows::in_queue;
use crate::query::envelope_of;
use crate::{Effect, Kv, KvError, KvRead, Seq, Tx, query, row, tables};

/// Closes the message if it is no longer open, and deletes it if no finished recipient keeps its content. Returns the
/// change of the total.
pub(crate) fn close(tx: &mut Tx<'_>, envelope: &Envelope, seq: Seq) -> Result<Change, KvError> {
    if in_queue(tx.kv, envelope, seq)?.is_empty() {
        close_unqueued(tx, envelope, seq)
    } else {
        Ok(Change::default())
    }
}

/// Does [`close`] for a message that is known to be in no domain's queues.
pub(crate) fn close_unqueued(
    tx: &mut Tx<'_>,
    envelope: &Envelope,
    seq: Seq,
) -> Result<Change, KvError> {
    let id = envelope.id;
    if has_pending_dsn(tx.kv, id)? {
        return Ok(Change::default());
    }
    let key = tables::message(id);
    let message: Option<proto::MessageRow> = row::get(tx.kv, &key)?;
    let was_damaged = message.as_ref().is_some_and(|it| it.damaged);
    let open = message.filter(|it| !it.finished);
    let change = match &open {
        Some(message) => {
            allowance::apply::count_open(tx.kv, message, false)?;
            -Change::one_message(envelope.body.len)
        }
        None => Change::default(),
    };
    let finished = query::finished_message(tx.kv, id)?;
    if finished.iter().any(|(_, mail)| mail.has_content()) {
        if let Some(mut message) = open {
            message.finished = true;
            row::put(tx.kv, &key, &message);
        }
        return Ok(change);
    }
    tx.kv.delete(&key);
    if !mutant("delivered-mail-leaves-no-tombstone") {
        tombstone::put(tx, id, &Tombstone::Completed { seq, was_damaged });
    }
    tx.effects.push(Effect::BodyReleased { body: id });
    Ok(change)
}

/// Point look-ups use RocksDB's Bloom filters, so they are faster than a scan of an empty range.
fn has_pending_dsn(kv: &dyn KvRead, id: MessageId) -> Result<bool, KvError> {
    for key in tables::pending_dsn_keys(id) {
        if row::exists(kv, &key)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Does [`close`] and changes the total, if the message still exists.
pub(crate) fn release(tx: &mut Tx<'_>, id: MessageId) -> Result<(), KvError> {
    let key = tables::message(id);
    let Some(message) = row::get::<proto::MessageRow>(tx.kv, &key)? else {
        return Ok(());
    };
    let seq = Seq(message.seq);
    let change = close(tx, &envelope_of(&key, message)?, seq)?;
    counts::change(tx.kv, tables::TOTAL, change)
}

/// The message is in a queue again. Returns the change of the total.
pub(crate) fn reopen(kv: &mut dyn Kv, envelope: &Envelope) -> Result<Change, KvError> {
    let key = tables::message(envelope.id);
    let Some(mut message) = row::get::<proto::MessageRow>(kv, &key)?.filter(|it| it.finished)
    else {
        return Ok(Change::default());
    };
    message.finished = false;
    allowance::apply::count_open(kv, &message, true)?;
    row::put(kv, &key, &message);
    Ok(Change::one_message(envelope.body.len))
}
