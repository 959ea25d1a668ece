//! Tombstones: why an id is never accepted (again).
//!
//! A cancelled or completed message leaves a tombstone with its id. So a late Accept cannot queue delivered mail again,
//! and cannot accept mail whose sender got `4xx`. Tombstones cannot stay for ever. Instead, [`is_stale`] refuses every
//! id that is too old. Both compare the time in the id with the logged time, so a tombstone is removed only when its id
//! is stale. This needs no margin for clocks, even if the id comes from a node with a wrong clock.

use holdfast_mail::{MessageId, Timestamp};
use holdfast_proto::ledger::TombstoneRow;
use holdfast_proto::ledger::tombstone_row::Why;

use crate::row::unreadable;
use crate::{KvError, KvRead, Seq, TOMBSTONE_KEPT, Tx, row, tables, wire};

pub(crate) enum Tombstone {
    Cancelled {
        /// An equal message that was accepted before. The sender gets the answer to that one.
        equal_to: Option<MessageId>,
    },
    /// Every recipient has ended, and the content is gone.
    Completed { seq: Seq, was_damaged: bool },
}

impl Tombstone {
    pub(crate) fn was_damaged(&self) -> bool {
        matches!(self, Self::Completed { was_damaged, .. } if *was_damaged)
    }
}

pub(crate) fn get(kv: &dyn KvRead, id: MessageId) -> Result<Option<Tombstone>, KvError> {
    let key = tables::tombstone(id);
    let Some(row) = row::get::<TombstoneRow>(kv, &key)? else {
        return Ok(None);
    };
    match row.why {
        Some(Why::Cancelled(_)) => {
            let equal_to = match &row.equal_to[..] {
                [] => None,
                id => Some(wire::message_id(id).map_err(|error| unreadable(&key, error))?),
            };
            Ok(Some(Tombstone::Cancelled { equal_to }))
        }
        Some(Why::Completed(seq)) => Ok(Some(Tombstone::Completed {
            seq: Seq(seq),
            was_damaged: row.damaged,
        })),
        None => Err(unreadable(&key, "it does not say why")),
    }
}

/// Writes a tombstone. A stale id needs none, and its tombstone would be at a position that Sweep has already passed.
pub(crate) fn put(tx: &mut Tx<'_>, id: MessageId, tombstone: &Tombstone) {
    if is_stale(id, tx.now) {
        return;
    }
    let (why, equal_to) = match tombstone {
        Tombstone::Cancelled { equal_to } => (Why::Cancelled(true), *equal_to),
        Tombstone::Completed { seq, .. } => (Why::Completed(seq.0), None),
    };
    let equal_to = equal_to.map(|id| id.to_bytes().to_vec());
    let row = TombstoneRow {
        at_ms: tx.now.0,
        why: Some(why),
        equal_to: equal_to.unwrap_or_default().into(),
        damaged: tombstone.was_damaged(),
    };
    row::put(tx.kv, &tables::tombstone(id), &row);
}

/// Whether an id is too old to be accepted, and too old to need a tombstone. This never changes back, because logged
/// time never runs back.
pub(crate) fn is_stale(id: MessageId, now: Timestamp) -> bool {
    id.at().plus(TOMBSTONE_KEPT) < now
}
