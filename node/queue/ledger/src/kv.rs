//! The interface to a store: sorted rows of bytes.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::row;

/// A row could not be read, or is damaged. This is never a refusal. The replica must discard what the batch wrote
/// and stop, because its state is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replicated state cannot be read: {0}")]
pub struct KvError(pub String);

/// Key and value.
pub type Row = (Vec<u8>, Vec<u8>);

/// The first rows of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    pub rows: Vec<Row>,
    /// If not, more rows may follow.
    pub is_all: bool,
}

impl Part {
    /// Takes up to `limit` rows, and ends after [`BATCH_BYTES`].
    pub fn collect(
        mut range: impl Iterator<Item = Result<Row, KvError>>,
        limit: usize,
    ) -> Result<Self, KvError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < limit && bytes < BATCH_BYTES {
            let Some((key, value)) = range.next().transpose()? else {
                return Ok(Self { rows, is_all: true });
            };
            bytes += value.len();
            rows.push((key, value));
        }
        let is_all = false;
        Ok(Self { rows, is_all })
    }
}

/// Rows at one moment.
pub trait KvRead {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// The rows whose key begins with `prefix`, in key order, up to `limit`. They start at the full key `from`
    /// (included), or at the first one if `from` is empty.
    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError>;

    /// The first rows from `from` (included) to `before`, however large they are: see [`Part::collect`]. A large store
    /// overrides this default, which reads a few rows at a time.
    fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
        let rows = row::stream(self, Vec::new(), from.to_vec(), limit);
        let is_past = |row: &Result<Row, _>| row.as_ref().is_ok_and(|(key, _)| key[..] >= *before);
        Part::collect(rows.take_while(|row| !is_past(row)), limit)
    }

    /// The keys from `from` (included) to `before`, the last one first, up to `limit`. A large store overrides this
    /// default, which reads all rows of the range.
    fn last_keys(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, KvError> {
        let common = from.iter().zip(before).take_while(|(a, b)| a == b).count();
        let rows = self.scan(&from[..common], from, usize::MAX)?;
        let keys = rows.into_iter().rev().map(|(key, _)| key);
        Ok(keys.filter(|key| key[..] < *before).take(limit).collect())
    }

    /// These rows are read next. A store may read them together now. It changes the result of no read.
    fn prefetch(&self, _keys: Vec<Vec<u8>>) {}
}

/// Rows that can be changed. `get` and `scan` include earlier changes. Nothing is durable or visible to others
/// until the caller of [`crate::apply_batch`] commits everything.
pub trait Kv: KvRead {
    fn put(&mut self, key: &[u8], value: &[u8]);
    fn delete(&mut self, key: &[u8]);
}

/// A batch ends when it has read this many bytes. A limit of rows is not enough: a sender decides whether an envelope
/// has 200 bytes or 256 KiB.
pub const BATCH_BYTES: usize = 1 << 20;

/// Counts the bytes of the values that are read through it.
pub struct Metered<'a> {
    kv: &'a dyn KvRead,
    bytes: Cell<usize>,
}

impl<'a> Metered<'a> {
    pub fn new(kv: &'a dyn KvRead) -> Self {
        let bytes = Cell::new(0);
        Self { kv, bytes }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether the batch has reached [`BATCH_BYTES`].
    pub fn is_full(&self) -> bool {
        self.bytes() >= BATCH_BYTES
    }
}

impl KvRead for Metered<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let value = self.kv.get(key)?;
        let bytes = value.as_ref().map_or(0, Vec::len);
        self.bytes.update(|all| all + bytes);
        Ok(value)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let rows = self.kv.scan(prefix, from, limit)?;
        let bytes: usize = rows.iter().map(|(_, value)| value.len()).sum();
        self.bytes.update(|all| all + bytes);
        Ok(rows)
    }

    fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
        let part = self.kv.scan_part(from, before, limit)?;
        let bytes: usize = part.rows.iter().map(|(_, value)| value.len()).sum();
        self.bytes.update(|all| all + bytes);
        Ok(part)
    }

    fn last_keys(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, KvError> {
        self.kv.last_keys(from, before, limit)
    }

    fn prefetch(&self, keys: Vec<Vec<u8>>) {
        self.kv.prefetch(keys);
    }
}

/// Rows in memory, for tests and the simulation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryKv {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl MemoryKv {
    pub fn new() -> Self {
        Self::default()
    }

    /// All rows in key order.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.rows
            .iter()
            .map(|(key, value)| (key.as_slice(), value.as_slice()))
    }
}

impl KvRead for MemoryKv {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let start = prefix.max(from).to_vec();
        Ok(self
            .rows
            .range(start..)
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }
}

impl Kv for MemoryKv {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.rows.insert(key.to_vec(), value.to_vec());
    }

    fn delete(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_keeps_to_its_prefix_its_start_and_its_limit() {
        let mut kv = MemoryKv::new();
        for key in ["a1", "b1", "b2", "b3", "c1"] {
            kv.put(key.as_bytes(), b"");
        }
        let keys = |from: &str, limit| -> Vec<String> {
            kv.scan(b"b", from.as_bytes(), limit)
                .unwrap()
                .into_iter()
                .map(|(key, _)| String::from_utf8(key).unwrap())
                .collect()
        };
        assert_eq!(keys("", 9), ["b1", "b2", "b3"]);
        assert_eq!(keys("", 2), ["b1", "b2"]);
        assert_eq!(keys("b2", 9), ["b2", "b3"]);
        assert_eq!(keys("b4", 9), [""; 0]);
    }
}
