//! Reads a stored log without decoding its commands, which may be of an older release.

use std::io;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_cluster_proto::entry::Payload;
use holdfast_ledger::migration::{self, ConversionReport};
use holdfast_ledger::{Kv, KvError, query};
use holdfast_storage::Store;
use prost::Message;

use crate::raft::codec;
use crate::raft::log_storage;
use crate::raft::state_machine::{APPLIED, MEMBERSHIP};
use crate::raft::types::{LogId, StoredMembership};

pub(super) struct StoredEntry {
    pub(super) id: LogId,
    payload: Option<Payload>,
}

/// The entries from the index `first` on.
pub(super) fn entries_from(
    store: &Store,
    first: u64,
) -> impl Iterator<Item = io::Result<StoredEntry>> {
    log_storage::encoded_entries_from(store, first).map(|bytes| {
        let entry = wire::Entry::decode(bytes?)?;
        let id = entry
            .log_id
            .ok_or_else(|| io::Error::other("a log entry has no id"))?;
        Ok(StoredEntry {
            id: codec::log_id(&id),
            payload: entry.payload,
        })
    })
}

pub(crate) fn applied(store: &Store) -> io::Result<Option<LogId>> {
    log_storage::stored_log_id(store, APPLIED)
}

/// The entries that the state does not have.
fn unapplied(store: &Store) -> io::Result<impl Iterator<Item = io::Result<StoredEntry>>> {
    Ok(entries_from(
        store,
        applied(store)?.map_or(0, |id| id.index + 1),
    ))
}

/// The index and the bytes of each batch that the state does not have.
pub(crate) fn batches(store: &Store) -> io::Result<impl Iterator<Item = io::Result<(u64, Bytes)>>> {
    Ok(unapplied(store)?.filter_map(|entry| match entry {
        Ok(StoredEntry {
            id,
            payload: Some(Payload::Batch(bytes)),
        }) => Some(Ok((id.index, bytes))),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    }))
}

/// The last entry, and the members after it. A membership counts from its place in the log on, committed or not.
pub(crate) fn end(store: &Store) -> io::Result<(Option<LogId>, StoredMembership)> {
    let mut last = applied(store)?;
    let stored = store.meta(MEMBERSHIP)?.unwrap_or_default();
    let mut members = codec::stored_membership(wire::StoredMembership::decode(&stored[..])?)?;
    for entry in unapplied(store)? {
        let entry = entry?;
        last = Some(entry.id);
        if let Some(Payload::Membership(changed)) = entry.payload {
            members = StoredMembership::new(last, codec::membership(changed)?);
        }
    }
    Ok((last, members))
}

/// The feature level of the state, or of the first entry if none is applied yet. `None`: the node has no data.
pub(crate) fn level(store: &Store) -> io::Result<Option<u32>> {
    if let Some(level) = query::recorded_level(&store.view()).map_err(io::Error::other)? {
        return Ok(Some(level));
    }
    for batch in batches(store)? {
        if let Some(level) = migration::founding_level(&batch?.1).map_err(io::Error::other)? {
            return Ok(Some(level));
        }
    }
    Ok(None)
}

/// Converts `rows`, which are the state of `store`, with the rest of its log.
pub(crate) fn convert(store: &Store, rows: &mut dyn Kv) -> io::Result<ConversionReport> {
    let tail = batches(store)?.map(|batch| batch.map_err(|error| KvError(error.to_string())));
    let applied = applied(store)?.map_or(0, |id| id.index);
    migration::convert(rows, applied, tail).map_err(io::Error::other)
}
