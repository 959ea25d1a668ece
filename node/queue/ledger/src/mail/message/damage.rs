//! MarkDamaged and MarkRepaired: no node that answers can read a body, or one can again.
//!
//! An offline node may still have a copy, so a damaged message does not end. It is on hold: it is not tried, delays no
//! other mail, and does not expire. Whatever would queue it keeps it on hold. It is released when a good copy is found,
//! and ends if a person discards, bounces or deletes it.

use std::mem;

use holdfast_mail::MessageId;
use holdfast_proto::ledger as proto;

use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, in_queue, join};
use crate::query::envelope_of;
use crate::{Effect, KvError, Refusal, Reply, Seq, State, Tx, query, refuse, row, tables};

/// Messages that one command may mark, so that it does not delay the commands after it.
pub const MARK_MAX: usize = 256;

/// The last reply of a damaged message. The text is part of the stored format: a repair recognises it by its bytes.
pub const DAMAGED_REPLY: &str = "damaged: no node that answers has a good copy of this message";

pub(crate) fn mark(
    tx: &mut Tx<'_>,
    messages: &[MessageId],
    is_damaged: bool,
) -> Result<Reply, KvError> {
    if messages.len() > MARK_MAX {
        return refuse(Refusal::Malformed);
    }
    for id in messages {
        let key = tables::message(*id);
        let message: Option<proto::MessageRow> = row::get(tx.kv, &key)?;
        let Some(mut message) = message.filter(|it| it.damaged != is_damaged) else {
            continue;
        };
        message.damaged = is_damaged;
        row::put(tx.kv, &key, &message);
        let was: proto::DamagedRow = row::get(tx.kv, &tables::damaged(*id))?.unwrap_or_default();
        if !is_damaged {
            tx.kv.delete(&tables::damaged(*id));
        }
        let position = Seq(message.seq);
        for domain in in_queue(tx.kv, &envelope_of(&key, message)?, position)? {
            let Some(mut rows) = MessageRows::find(tx.kv, &domain, *id)? else {
                continue;
            };
            let mut books = Books::open(tx, &domain)?;
            if !is_damaged {
                release(&books, &mut rows, &was.recipients, tx.effects);
            }
            rows.put(tx, &mut books)?;
            books.close(tx)?;
        }
    }
    Ok(Reply::Done)
}

/// Puts the queued and refused recipients of a damaged message on hold. Returns them.
pub(crate) fn hold(rows: &mut MessageRows<'_>) -> Vec<u32> {
    let mut held = Vec::new();
    for state in [State::Queued, State::Refused] {
        let row = rows.take(state);
        held.extend(&row.recipients);
        join(&mut rows.on_hold, row);
    }
    if rows.has(State::OnHold) {
        rows.on_hold.on_hold = true;
        DAMAGED_REPLY.clone_into(&mut rows.on_hold.last_reply);
    }
    held
}

/// Lists a damaged message for as long as it has open recipients. `held`: those that [`hold`] has returned.
pub(crate) fn update_index(tx: &mut Tx<'_>, id: MessageId, held: Vec<u32>) -> Result<(), KvError> {
    let key = tables::damaged(id);
    let is_open = match query::message(tx.kv, id)? {
        Some((seq, envelope)) => !in_queue(tx.kv, &envelope, seq)?.is_empty(),
        None => false,
    };
    if !is_open {
        tx.kv.delete(&key);
        return Ok(());
    }
    let mut damaged = row::get(tx.kv, &key)?.unwrap_or(proto::DamagedRow {
        since_ms: tx.now.0,
        recipients: Vec::new(),
    });
    damaged.recipients.extend(held);
    damaged.recipients.sort_unstable();
    damaged.recipients.dedup();
    row::put(tx.kv, &key, &damaged);
    Ok(())
}

/// Queues the recipients that are on hold only because of the damage. Those that a person has put on hold stay.
fn release(books: &Books<'_>, rows: &mut MessageRows<'_>, held: &[u32], effects: &mut Vec<Effect>) {
    for row in [&mut rows.on_hold, &mut rows.deleted] {
        if row.last_reply == DAMAGED_REPLY {
            row.last_reply.clear();
        }
    }
    let all = mem::take(&mut rows.on_hold.recipients).into_iter();
    let (recipients, others): (Vec<u32>, _) = all.partition(|it| held.contains(it));
    rows.on_hold.recipients = others;
    let mut released = proto::QueueRow {
        recipients,
        ..rows.on_hold.clone()
    };
    (released.answers).retain(|it| held.contains(&it.recipient));
    rows.release(books, released, effects);
}
