//! Cancel: the sender will get `4xx`, so the message must never be accepted.
//!
//! RFC 5321 section 4.2.5 makes a `4xx` after the final dot a promise too. The sender keeps the message, so a
//! delivery would create a second copy.
//!
//! A repeated message is different: the first one was accepted. With `4xx` its sender would repeat it once more. So the
//! reply names the first message, and the sender gets `250` for that one.

use holdfast_mail::{MessageId, mutant};

use super::tombstone::{self, Tombstone};
use crate::{Effect, KvError, Refusal, Reply, Tx, refuse, row, tables};

pub(crate) fn cancel(tx: &mut Tx<'_>, message: MessageId) -> Result<Reply, KvError> {
    if row::exists(tx.kv, &tables::message(message))? {
        return Ok(Reply::AlreadyAccepted);
    }
    match tombstone::get(tx.kv, message)? {
        Some(Tombstone::Completed { .. }) => return Ok(Reply::AlreadyAccepted),
        Some(Tombstone::Cancelled { equal_to: None }) => return Ok(Reply::Cancelled),
        Some(Tombstone::Cancelled {
            equal_to: Some(first),
        }) => {
            return Ok(Reply::Equal {
                message: first,
                client_may_be_gone: false,
            });
        }
        None => {}
    }
    // The message may have been accepted and delivered long ago, so the answer "cancelled" could be wrong.
    if tombstone::is_stale(message, tx.now) {
        return refuse(Refusal::Stale);
    }
    never_accept(tx, message, None);
    Ok(Reply::Cancelled)
}

/// From now on the message cannot be accepted. `equal_to`: the message that was accepted instead.
pub(crate) fn never_accept(tx: &mut Tx<'_>, message: MessageId, equal_to: Option<MessageId>) {
    if !mutant("cancel-leaves-no-tombstone") {
        tombstone::put(tx, message, &Tombstone::Cancelled { equal_to });
    }
    tx.effects.push(Effect::BodyReleased { body: message });
}
