//! The rows that say where the bodies are. They have a column family in the ledger's database, outside the replicated
//! state.
//!
//! The key is the body's id. The value has its length, its digest, and the place of each chunk. An empty value hides a
//! deleted body that the store of an earlier release may still have (`old/`).
//!
//! The first write creates the column family. Earlier releases do not open a database that has it, so they cannot take
//! a node with segments for one that has lost its bodies.

use std::io;
use std::sync::Arc;

use holdfast_mail::MessageId;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{Direction, IteratorMode, ReadOptions};

use super::segments::Place;
use super::{CHUNK_BYTES, End};
use crate::cost::Cost;
use crate::ledger::{BODIES, META};
use crate::{Store, broken};

/// The meta row with the newest segment that a row has ever named.
const NEWEST_SEGMENT: &[u8] = b"\0segment";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BodyRow {
    pub(super) end: End,
    pub(super) places: Arc<[Place]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StoredRow {
    Body(BodyRow),
    Hidden,
}

impl StoredRow {
    pub(super) fn body(self) -> Option<BodyRow> {
        match self {
            Self::Body(row) => Some(row),
            Self::Hidden => None,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let Self::Body(row) = self else {
            return Vec::new();
        };
        let mut value = Vec::with_capacity(End::BYTES + 8 * row.places.len());
        value.extend(row.end.encode());
        value.extend(row.places.iter().flat_map(|it| it.at.to_be_bytes()));
        value
    }

    fn decode(value: &[u8]) -> io::Result<Self> {
        if value.is_empty() {
            return Ok(Self::Hidden);
        }
        let (end, places) = End::decode(value).ok_or_else(damaged)?;
        if places.len() as u64 != 8 * end.len.div_ceil(CHUNK_BYTES as u64) {
            return Err(damaged());
        }
        let places = places.as_chunks().0.iter().enumerate();
        let places = places.map(|(number, at)| Place {
            at: u64::from_be_bytes(*at),
            len: end.chunk_len(number),
        });
        let places = places.collect();
        Ok(Self::Body(BodyRow { end, places }))
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the row of a body is damaged")
}

pub(super) struct BodyRows {
    pub(super) ledger: Arc<Store>,
    /// The value of [`NEWEST_SEGMENT`].
    newest_segment: Mutex<u64>,
}

/// The right to change rows. No row changes between a read and a write of its holder.
pub(super) struct RowsGuard<'a> {
    ledger: &'a Store,
    newest_segment: MutexGuard<'a, u64>,
}

impl BodyRows {
    pub(super) fn open(ledger: Arc<Store>) -> io::Result<Self> {
        let newest = match ledger.meta(NEWEST_SEGMENT)? {
            Some(value) => u64::from_be_bytes(value.try_into().map_err(|_| damaged())?),
            None => 0,
        };
        Ok(Self {
            ledger,
            newest_segment: Mutex::new(newest),
        })
    }

    pub(super) fn newest_segment(&self) -> u64 {
        *self.newest_segment.lock()
    }

    pub(super) fn exist(&self) -> bool {
        self.ledger.db.cf_handle(BODIES).is_some()
    }

    pub(super) fn get(&self, id: MessageId) -> io::Result<Option<StoredRow>> {
        Cost::BodyReads.add_key(&id.to_bytes());
        let Some(family) = self.ledger.db.cf_handle(BODIES) else {
            return Ok(None);
        };
        let value = self.ledger.db.get_pinned_cf(&family, id.to_bytes());
        let value = value.map_err(broken)?;
        value.map(|it| StoredRow::decode(&it)).transpose()
    }

    /// The rows as they are now, from `first` on in this direction.
    pub(super) fn scan(
        &self,
        first: MessageId,
        direction: Direction,
    ) -> impl Iterator<Item = io::Result<(MessageId, StoredRow)>> {
        let db = &self.ledger.db;
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let first = first.to_bytes();
        let mode = IteratorMode::From(&first, direction);
        let rows = (db.cf_handle(BODIES)).map(|family| db.iterator_cf_opt(&family, options, mode));
        rows.into_iter().flatten().map(|row| {
            let (key, value) = row.map_err(broken)?;
            let id = MessageId::from_bytes(&key).ok_or_else(damaged)?;
            Ok((id, StoredRow::decode(&value)?))
        })
    }

    pub(super) fn lock(&self) -> RowsGuard<'_> {
        RowsGuard {
            ledger: &self.ledger,
            newest_segment: self.newest_segment.lock(),
        }
    }
}

impl RowsGuard<'_> {
    /// Makes one write, which becomes durable with the ledger's next flush. `None` deletes a row.
    pub(super) fn write(&mut self, changes: &[(MessageId, Option<StoredRow>)]) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let family = self.ledger.create_bodies_family()?;
        let mut batch = self.ledger.begin_write();
        let mut newest = *self.newest_segment;
        for (id, row) in changes {
            match row {
                Some(row) => batch.put_cf(&family, id.to_bytes(), row.encode()),
                None => batch.delete_cf(&family, id.to_bytes()),
            }
            if let Some(StoredRow::Body(row)) = row {
                newest = newest.max(row.places.last().map_or(0, |it| it.segment()));
            }
        }
        if newest > *self.newest_segment {
            let meta = self.ledger.family(META)?;
            batch.put_cf(&meta, NEWEST_SEGMENT, newest.to_be_bytes());
            *self.newest_segment = newest;
        }
        Cost::BodyWrites.add(1);
        self.ledger.write(batch)
    }
}
