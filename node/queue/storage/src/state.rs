//! The ledger's rows: consistent views, and batches that read their own writes.
//!
//! Every key begins with a generation byte. To install a snapshot, the store writes the other generation and then
//! switches in one batch. So a crash leaves either the old or the new state.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use holdfast_ledger::{Kv, KvError, KvRead, Part, Row};
use rocksdb::{Direction, IteratorMode, PrefixRange, ReadOptions, SnapshotWithThreadMode};
use self_cell::self_cell;

use crate::cost::Cost;
use crate::ledger::{Database, META, STATE};
use crate::row_cache::{RowCache, Version};

/// A prefetch of fewer rows does nothing, because an iterator costs as much as several single reads.
const PREFETCH_ROWS_MIN: usize = 8;

/// A prefetch ends if this many other rows, or deleted rows, lie between two wanted ones. A single read is cheaper
/// then.
const GAP_ROWS_MAX: usize = 32;
const GAP_DELETIONS_MAX: u64 = 256;

type Snap<'a> = SnapshotWithThreadMode<'a, Database>;

self_cell!(
    struct OwnedSnapshot {
        owner: Arc<Database>,
        #[covariant]
        dependent: Snap,
    }
);

/// The rows at one moment. Clones are cheap. A view that is kept for long keeps old versions of rows on disk.
#[derive(Clone)]
pub struct View(Arc<ViewInner>);

struct ViewInner {
    frozen: OwnedSnapshot,
    generation: u8,
    cache: Arc<RowCache>,
    version: Version,
}

fn kv_error(error: impl std::fmt::Display) -> KvError {
    KvError(error.to_string())
}

pub(crate) fn row_key(generation: u8, key: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(key.len() + 1);
    whole.push(generation);
    whole.extend_from_slice(key);
    whole
}

/// Limits an iterator to the rows of one generation that begin with `prefix`. Without a limit, RocksDB steps over all
/// deleted rows after them until it finds another row.
fn prefix_bounds(generation: u8, prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_range(PrefixRange(row_key(generation, prefix)));
    options
}

fn take_snapshot(db: Arc<Database>) -> OwnedSnapshot {
    OwnedSnapshot::new(db, |db| db.snapshot())
}

impl View {
    /// The rows of a generation as they are now. No other thread may write them meanwhile.
    pub(crate) fn first(db: Arc<Database>, generation: u8) -> Self {
        Self(Arc::new(ViewInner {
            frozen: take_snapshot(db),
            generation,
            cache: Arc::default(),
            version: Version::default(),
        }))
    }

    pub(crate) fn generation(&self) -> u8 {
        self.0.generation
    }

    fn family(&self) -> Result<Arc<rocksdb::BoundColumnFamily<'_>>, KvError> {
        let family = self.0.frozen.borrow_owner().cf_handle(STATE);
        family.ok_or_else(|| kv_error("the database has no rows of state"))
    }

    /// A meta row that was committed with the rows.
    pub fn meta(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let family = self.0.frozen.borrow_owner().cf_handle(META);
        let family = family.ok_or_else(|| io::Error::other("the database has no meta rows"))?;
        let snapshot = self.0.frozen.borrow_dependent();
        snapshot.get_cf(&family, key).map_err(crate::broken)
    }

    /// The rows of a scan, from the database.
    fn stored(
        &self,
        prefix: &[u8],
        from: &[u8],
    ) -> Result<impl Iterator<Item = Result<Row, KvError>> + use<'_>, KvError> {
        let family = self.family()?;
        Cost::UncachedScans.add_key(prefix);
        let start = row_key(self.0.generation, prefix.max(from));
        let mode = IteratorMode::From(&start, Direction::Forward);
        let snapshot = self.0.frozen.borrow_dependent();
        let rows =
            snapshot.iterator_cf_opt(&family, prefix_bounds(self.0.generation, prefix), mode);
        Ok(rows.map(|row| {
            let (key, value) = row.map_err(kv_error)?;
            Ok((key[1..].to_vec(), value.into_vec()))
        }))
    }

    /// The rows with these sorted keys, for as long as they are near each other. An error ends the search, and the read
    /// that needs the row reports it.
    fn neighbours(&self, keys: &[Vec<u8>]) -> Vec<Row> {
        let (Ok(family), Some(first)) = (self.family(), keys.first()) else {
            return Vec::new();
        };
        let mut options = prefix_bounds(self.0.generation, &[]);
        options.set_max_skippable_internal_keys(GAP_DELETIONS_MAX);
        let snapshot = self.0.frozen.borrow_dependent();
        let mut rows = snapshot.raw_iterator_cf_opt(&family, options);
        Cost::UncachedScans.add_key(first);
        rows.seek(row_key(self.0.generation, first));
        let mut found = Vec::with_capacity(keys.len());
        for key in keys {
            let mut gap = 0;
            while rows.key().is_some_and(|at| at[1..] < key[..]) {
                gap += 1;
                if gap > GAP_ROWS_MAX {
                    return found;
                }
                rows.next();
            }
            if let Some((_, value)) = rows.item().filter(|(at, _)| at[1..] == key[..])
                && value.len() <= crate::row_cache::VALUE_BYTES_MAX
            {
                found.push((key.clone(), value.to_vec()));
            }
        }
        found
    }

    /// All rows in key order, read in pages.
    pub fn rows(&self) -> impl Iterator<Item = io::Result<(Vec<u8>, Vec<u8>)>> + use<> {
        let view = self.clone();
        let mut from = Some(Vec::new());
        std::iter::from_fn(move || {
            let start = from.take()?;
            match view.page(&start) {
                Ok(page) => {
                    from = page.last().map(|(key, _)| [key.as_slice(), &[0]].concat());
                    Some(page.into_iter().map(Ok).collect::<Vec<_>>())
                }
                Err(error) => Some(vec![Err(io::Error::other(error.0))]),
            }
        })
        .flatten()
    }

    fn page(&self, from: &[u8]) -> Result<Vec<Row>, KvError> {
        const ROWS_MAX: usize = 512;
        Ok(Part::collect(self.stored(&[], from)?, ROWS_MAX)?.rows)
    }
}

impl KvRead for View {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Cost::Reads.add_key(key);
        let moment = &*self.0;
        let read = || {
            Cost::UncachedReads.add_key(key);
            let key = row_key(moment.generation, key);
            let snapshot = moment.frozen.borrow_dependent();
            snapshot.get_cf(&self.family()?, key).map_err(kv_error)
        };
        let read_first = |table| self.stored(&[table], &[])?.take(1).collect();
        moment.cache.row(moment.version, key, read, read_first)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        Cost::Reads.add_key(prefix);
        let read = || self.stored(prefix, from)?.take(limit).collect();
        match (prefix, from) {
            ([table], []) => self.0.cache.head(self.0.version, *table, limit, read),
            _ => read(),
        }
    }

    fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
        let mut options = ReadOptions::default();
        let [start, end] = [from, before].map(|key| row_key(self.0.generation, key));
        options.set_iterate_range(start..end);
        // Each row is read once. The blocks that mail needs stay in the cache.
        options.fill_cache(false);
        let snapshot = self.0.frozen.borrow_dependent();
        let mut rows = snapshot.raw_iterator_cf_opt(&self.family()?, options);
        Cost::UncachedScans.add_key(from);
        rows.seek_to_first();
        let next = || {
            let Some((key, value)) = rows.item() else {
                return rows.status().map_err(kv_error).err().map(Err);
            };
            let row = (key[1..].to_vec(), value.to_vec());
            rows.next();
            Some(Ok(row))
        };
        Part::collect(std::iter::from_fn(next), limit)
    }

    fn last_keys(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, KvError> {
        let mut keys = Vec::new();
        if before <= from {
            return Ok(keys);
        }
        let family = self.family()?;
        let mut options = ReadOptions::default();
        options.set_iterate_range(
            row_key(self.0.generation, from)..row_key(self.0.generation, before),
        );
        let snapshot = self.0.frozen.borrow_dependent();
        let mut rows = snapshot.raw_iterator_cf_opt(&family, options);
        Cost::UncachedScans.add_key(from);
        rows.seek_to_last();
        while let Some(key) = rows.key().filter(|_| keys.len() < limit) {
            keys.push(key[1..].to_vec());
            rows.prev();
        }
        rows.status().map_err(kv_error)?;
        Ok(keys)
    }

    /// The rows of a deep queue are in files, where a single read searches every level. But the rows are mostly
    /// neighbours, so one iterator can read them into the cache.
    fn prefetch(&self, mut keys: Vec<Vec<u8>>) {
        let ViewInner { cache, version, .. } = &*self.0;
        cache.retain_unknown(*version, &mut keys);
        if keys.len() >= PREFETCH_ROWS_MIN {
            keys.sort_unstable();
            cache.fill(*version, self.neighbours(&keys));
        }
    }
}

/// Changes for one write, on top of the rows of a view.
pub struct StateBatch {
    base: View,
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl StateBatch {
    pub(crate) fn new(base: View) -> Self {
        Self {
            base,
            changes: BTreeMap::new(),
        }
    }

    /// The changed rows, with their keys in the database.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (Vec<u8>, Option<&[u8]>)> {
        let stored = |key| row_key(self.base.generation(), key);
        (self.changes.iter()).map(move |(key, value)| (stored(key), value.as_deref()))
    }

    /// The view after the changes were written. No other thread may write rows meanwhile.
    pub(crate) fn written(self) -> View {
        let base = &*self.base.0;
        View(Arc::new(ViewInner {
            frozen: take_snapshot(base.frozen.borrow_owner().clone()),
            generation: base.generation,
            cache: base.cache.clone(),
            version: base.cache.advance(self.changes),
        }))
    }
}

impl KvRead for StateBatch {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        match self.changes.get(key) {
            Some(changed) => Ok(changed.clone()),
            None => self.base.get(key),
        }
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let mut stored = self.base.stored(prefix, from)?.peekable();
        let mut changed = self
            .changes
            .range(prefix.max(from).to_vec()..)
            .take_while(|(key, _)| key.starts_with(prefix))
            .peekable();
        let mut found = Vec::new();
        // Merges two sorted streams. A changed row hides the stored row with the same key.
        while found.len() < limit {
            let stored_key = match stored.peek() {
                Some(Ok((key, _))) => Some(key.as_slice()),
                Some(Err(error)) => return Err(error.clone()),
                None => None,
            };
            match (stored_key, changed.peek()) {
                (None, None) => break,
                (Some(key), Some((new, _))) if key < new.as_slice() => {
                    found.extend(stored.next().transpose()?);
                }
                (Some(_), None) => found.extend(stored.next().transpose()?),
                (stored_key, Some((new, _))) => {
                    if stored_key == Some(new.as_slice()) {
                        let _hidden = stored.next().transpose()?;
                    }
                    if let Some((key, Some(value))) = changed.next() {
                        found.push((key.clone(), value.clone()));
                    }
                }
            }
        }
        Ok(found)
    }

    fn prefetch(&self, keys: Vec<Vec<u8>>) {
        self.base.prefetch(keys);
    }
}

impl Kv for StateBatch {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.changes.insert(key.to_vec(), Some(value.to_vec()));
    }

    fn delete(&mut self, key: &[u8]) {
        self.changes.insert(key.to_vec(), None);
    }
}
