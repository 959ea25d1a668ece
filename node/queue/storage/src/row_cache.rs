//! A cache of recently read rows, so that a message costs the same in a large database as in a small one. Each message
//! reads the same settings and counts again, and RocksDB would look for each of them in every level.
//!
//! The *version* of the state counts its commits. The cache has only what is true of the newest version, each row with
//! the version since which it is known to be true. So an older view can use a row that has not changed since.
//!
//! Each message also asks for rows that few messages have, such as pending notifications. If the cache knows that their
//! table is empty, no such look-up reaches RocksDB.

use std::collections::{BTreeMap, HashMap};

use holdfast_ledger::Row;
use holdfast_mail::mutant;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// The memory for single rows, enough for the settings and counts of about 10,000 domains.
const CACHE_BYTES: u64 = 16 << 20;

/// The memory that a row needs beside its key and its value.
const ROW_OVERHEAD_BYTES: usize = 112;

/// The longest value, and the longest beginning of a table, that are cached.
pub(crate) const VALUE_BYTES_MAX: usize = 4 << 10;
const HEAD_BYTES_MAX: usize = 32 << 10;

/// After this many reads of missing rows in a table, without a write to it, the cache checks whether the table is
/// empty. A commit has fewer messages, so a table that every message writes to is never checked.
const MISSES_MAX: u32 = 1024;

/// A row's value. `None`: there is no such row.
type Value = Option<Vec<u8>>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(u64);

pub(crate) struct RowCache(Mutex<Inner>);

struct Inner {
    version: Version,
    rows: Cache<Box<[u8]>, Versioned<Value>, ByMemory>,
    /// The first rows of each table. The first byte of a key names its table.
    heads: HashMap<u8, Versioned<Head>>,
    /// For each table: the reads of missing rows since its last write.
    misses: [u32; 256],
}

struct Versioned<T> {
    since: Version,
    value: T,
}

/// The first rows of a table, such as all members.
struct Head {
    rows: Vec<Row>,
    is_whole: bool,
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Box<[u8]>, Versioned<Value>> for ByMemory {
    fn weight(&self, key: &Box<[u8]>, row: &Versioned<Value>) -> u64 {
        (ROW_OVERHEAD_BYTES + key.len() + len(&row.value)) as u64
    }
}

fn len(value: &Value) -> usize {
    value.as_ref().map_or(0, Vec::len)
}

impl<T> Versioned<T> {
    fn at(&self, version: Version) -> Option<&T> {
        (self.since <= version || mutant("old-view-reads-new-rows")).then_some(&self.value)
    }
}

impl Default for RowCache {
    fn default() -> Self {
        Self(Mutex::new(Inner {
            version: Version::default(),
            rows: Cache::with_weighter(CACHE_BYTES, ByMemory),
            heads: HashMap::new(),
            misses: [0; 256],
        }))
    }
}

impl RowCache {
    /// The row in the version `at`. `read` reads it from the database, and `read_first` the first row of a table.
    pub(crate) fn row<E>(
        &self,
        at: Version,
        key: &[u8],
        read: impl FnOnce() -> Result<Value, E>,
        read_first: impl FnOnce(u8) -> Result<Vec<Row>, E>,
    ) -> Result<Value, E> {
        if let Some(value) = self.0.lock().row(at, key) {
            return Ok(value);
        }
        let value = read()?;
        let mut inner = self.0.lock();
        inner.insert(at, key.into(), value.clone());
        if let (None, Some(&table)) = (&value, key.first())
            && inner.is_newest(at)
        {
            let misses = &mut inner.misses[usize::from(table)];
            *misses = misses.saturating_add(1);
            if *misses == MISSES_MAX {
                drop(inner);
                self.head(at, table, 1, || read_first(table))?;
            }
        }
        Ok(value)
    }

    /// Keeps the keys of rows that the cache lacks, or none if `at` is not the newest version.
    pub(crate) fn retain_unknown(&self, at: Version, keys: &mut Vec<Vec<u8>>) {
        let inner = self.0.lock();
        keys.retain(|key| inner.is_newest(at) && inner.rows.peek(&key[..]).is_none());
    }

    /// Caches rows that were read from the database in the version `at`.
    pub(crate) fn fill(&self, at: Version, rows: Vec<Row>) {
        let mut inner = self.0.lock();
        for (key, value) in rows {
            inner.insert(at, key.into(), Some(value));
        }
    }

    /// The first `limit` rows of a table in the version `at`. `read` reads them from the database.
    pub(crate) fn head<E>(
        &self,
        at: Version,
        table: u8,
        limit: usize,
        read: impl FnOnce() -> Result<Vec<Row>, E>,
    ) -> Result<Vec<Row>, E> {
        if let Some(head) = self.0.lock().heads.get(&table).and_then(|head| head.at(at))
            && (head.is_whole || limit <= head.rows.len())
        {
            return Ok(head.rows.iter().take(limit).cloned().collect());
        }
        let rows = read()?;
        let bytes: usize = (rows.iter())
            .map(|(key, value)| ROW_OVERHEAD_BYTES + key.len() + value.len())
            .sum();
        let mut inner = self.0.lock();
        if inner.is_newest(at) && bytes <= HEAD_BYTES_MAX {
            let value = Head {
                is_whole: rows.len() < limit,
                rows: rows.clone(),
            };
            inner.heads.insert(table, Versioned { since: at, value });
        }
        Ok(rows)
    }

    /// Applies the changes of a commit, and returns the version that has them.
    pub(crate) fn advance(&self, changes: BTreeMap<Vec<u8>, Value>) -> Version {
        let mut inner = self.0.lock();
        let since = Version(inner.version.0 + 1);
        inner.version = since;
        for (key, value) in changes {
            if let Some(table) = key.first() {
                inner.heads.remove(table);
                inner.misses[usize::from(*table)] = 0;
            }
            if len(&value) > VALUE_BYTES_MAX {
                inner.rows.remove(&key[..]);
            } else if let Some(mut row) = inner.rows.peek_mut(&key[..]) {
                *row = Versioned { since, value };
            }
        }
        since
    }
}

impl Inner {
    fn row(&self, at: Version, key: &[u8]) -> Option<Value> {
        if let Some(value) = self.rows.get(key).and_then(|row| row.at(at)) {
            return Some(value.clone());
        }
        let head = self.heads.get(key.first()?)?.at(at)?;
        (head.is_whole && head.rows.is_empty()).then_some(None)
    }

    fn insert(&mut self, since: Version, key: Box<[u8]>, value: Value) {
        if self.is_newest(since) && len(&value) <= VALUE_BYTES_MAX {
            self.rows.insert(key, Versioned { since, value });
        }
    }

    fn is_newest(&self, version: Version) -> bool {
        version == self.version || mutant("old-view-fills-the-cache")
    }
}
