//! Levels 4 and 5 kept deleted mail in the table of mail on hold. Such a row has the time at which it is dropped.

use std::mem;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger::QueueRow;

use crate::mail::queue::message_rows::join;
use crate::query::QueueEntry;
use crate::{KvError, State, Tx, row, tables};

/// The states of the rows in the table of mail on hold. The usual one is first.
pub(crate) const STATES: &[State] = &[State::OnHold, State::Deleted];

/// The state of a row in the table that is meant for `usual`.
pub(crate) fn state(usual: State, discard_at: Option<Timestamp>) -> State {
    discard_at.map_or(usual, |_| State::Deleted)
}

/// Moves the deleted recipients of a message from its row in the table of mail on hold to the other one.
pub(crate) fn separate(on_hold: &mut QueueRow, deleted: &mut QueueRow) {
    if on_hold.discard_at_ms != 0 {
        let later = mem::replace(deleted, mem::take(on_hold));
        deleted.discard_at_ms = deleted.discard_at_ms.max(later.discard_at_ms);
        join(deleted, later);
    }
}

/// The first row that is on hold. `read` returns the first rows of the table. Much deleted mail can hide it for a day.
pub(crate) fn first_on_hold(
    read: impl FnOnce(usize) -> Result<Vec<QueueEntry>, KvError>,
) -> Result<Option<QueueEntry>, KvError> {
    const LOOKED_AT: usize = 256;
    let rows = read(LOOKED_AT)?;
    Ok(rows.into_iter().find(|row| row.discard_at.is_none()))
}

pub(super) fn rewrite(tx: &mut Tx<'_>, key: &[u8], value: &[u8]) -> Result<(), KvError> {
    let mut on_hold: QueueRow = row::decode(key, value)?;
    if on_hold.discard_at_ms == 0 {
        return Ok(());
    }
    let domain_and_position = key.get(tables::ON_HOLD.len()..).unwrap_or_default();
    let deleted_key = [tables::DELETED, domain_and_position].concat();
    let mut deleted = row::get(tx.kv, &deleted_key)?.unwrap_or_default();
    separate(&mut on_hold, &mut deleted);
    tx.kv.delete(key);
    row::put(tx.kv, &deleted_key, &deleted);
    Ok(())
}
