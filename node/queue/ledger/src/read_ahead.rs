//! A view for reading many domains in the order of their names.
//!
//! The state of one domain takes some thirty look-ups in as many tables, and most of them find nothing. But in each
//! table, the rows of a page of domains are neighbours. So one scan of each table answers the look-ups of the whole page.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::{KvError, KvRead, Part, Row, tables};

/// The rows of one table that are read ahead for each domain of a page, and for the whole page. The store answers for
/// the rest. So a node with one domain does not read a long queue to find its oldest row.
const ROWS_PER_DOMAIN: usize = 4;
const ROWS_MAX: usize = 1024;

/// Reads ahead for the page of domains that was last listed through it. It changes the result of no read.
pub struct ReadAhead<'a> {
    kv: &'a dyn KvRead,
    page: RefCell<Page>,
}

/// The range of the page in each table is that from `from` to `before`, after the table's byte.
#[derive(Default)]
struct Page {
    from: Vec<u8>,
    before: Vec<u8>,
    rows_max: usize,
    tables: BTreeMap<u8, Loaded>,
}

/// All rows of a table from the beginning of the page to `before`.
struct Loaded {
    rows: Vec<Row>,
    before: Vec<u8>,
}

impl<'a> ReadAhead<'a> {
    pub fn new(kv: &'a dyn KvRead) -> Self {
        let page = RefCell::default();
        Self { kv, page }
    }

    /// Calls `read` with the rows of the key's table, if the key is in the page.
    fn read<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&Loaded) -> Option<T>,
    ) -> Result<Option<T>, KvError> {
        let page = &mut *self.page.borrow_mut();
        let Some((table, rest)) = key.split_first() else {
            return Ok(None);
        };
        if rest < &page.from[..] || rest >= &page.before[..] {
            return Ok(None);
        }
        Ok(read(match page.tables.entry(*table) {
            Entry::Occupied(loaded) => loaded.into_mut(),
            Entry::Vacant(missing) => {
                let [from, before] =
                    [&page.from, &page.before].map(|it| [&[*table], &it[..]].concat());
                let Part { rows, is_all } = self.kv.scan_part(&from, &before, page.rows_max)?;
                let before = match rows.last() {
                    Some((last, _)) if !is_all => tables::after(last.clone()),
                    _ => before,
                };
                missing.insert(Loaded { rows, before })
            }
        }))
    }
}

impl Page {
    fn from_domain_rows(rows: &[Row]) -> Option<Self> {
        let ((first, _), (last, _)) = rows.first().zip(rows.last())?;
        let before = tables::after_prefix(last);
        Some(Self {
            from: first.get(1..)?.to_vec(),
            before: before.get(1..)?.to_vec(),
            rows_max: (ROWS_PER_DOMAIN * rows.len()).min(ROWS_MAX),
            tables: BTreeMap::from([(
                *first.first()?,
                Loaded {
                    rows: rows.to_vec(),
                    before,
                },
            )]),
        })
    }
}

impl Loaded {
    fn from(&self, key: &[u8]) -> &[Row] {
        &self.rows[self.rows.partition_point(|(at, _)| &at[..] < key)..]
    }

    /// `None`: it is not known.
    fn get(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let row = self.from(key).first().filter(|(at, _)| at == key);
        (key < &self.before[..]).then(|| row.map(|(_, value)| value.clone()))
    }

    /// `None`: more rows may follow those that are loaded.
    fn scan(&self, prefix: &[u8], start: &[u8], limit: usize) -> Option<Vec<Row>> {
        let rows = self.from(start).iter().take(limit);
        let rows = Vec::from_iter(rows.take_while(|(key, _)| key.starts_with(prefix)).cloned());
        let has_whole_prefix = prefix < &self.before[..] && !self.before.starts_with(prefix);
        (has_whole_prefix || rows.len() == limit).then_some(rows)
    }
}

impl KvRead for ReadAhead<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let known = self.read(key, |loaded| loaded.get(key))?;
        known.map_or_else(|| self.kv.get(key), Ok)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        if prefix == tables::DOMAINS {
            let rows = self.kv.scan(prefix, from, limit)?;
            self.page
                .replace(Page::from_domain_rows(&rows).unwrap_or_default());
            return Ok(rows);
        }
        let start = prefix.max(from);
        let known = self.read(start, |loaded| loaded.scan(prefix, start, limit))?;
        known.map_or_else(|| self.kv.scan(prefix, from, limit), Ok)
    }

    fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
        self.kv.scan_part(from, before, limit)
    }

    fn last_keys(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, KvError> {
        self.kv.last_keys(from, before, limit)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::{BATCH_BYTES, Kv, MemoryKv};

    const NAMES: [&str; 6] = ["a", "a.b", "a.b.c", "ab", "b", "c"];

    fn key(table: u8, name: &str, rest: &[u8]) -> Vec<u8> {
        [&[table], name.as_bytes(), &[0], rest].concat()
    }

    /// Table 1 has a row for some domains, 2 has more rows than are read ahead, 3 more bytes, and 4 is empty.
    fn state() -> MemoryKv {
        let mut kv = MemoryKv::new();
        for (at, name) in NAMES.into_iter().enumerate() {
            if name != "ab" {
                kv.put(&key(tables::DOMAINS[0], name, &[]), b"domain");
            }
            if at % 3 != 1 {
                kv.put(&key(1, name, &[]), name.as_bytes());
            }
            (0..600_u16).for_each(|seq| kv.put(&key(2, name, &seq.to_be_bytes()), b"row"));
            kv.put(&key(3, name, &[]), &vec![7; BATCH_BYTES / 2]);
        }
        kv
    }

    /// Counts the reads that reach the store, and the rows that they return.
    struct CountingKv {
        kv: MemoryKv,
        reads_and_rows: Cell<(usize, usize)>,
    }

    impl CountingKv {
        fn count(&self, new_rows: usize) {
            (self.reads_and_rows).update(|(reads, rows)| (reads + 1, rows + new_rows));
        }
    }

    impl KvRead for CountingKv {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.kv
                .get(key)
                .inspect(|row| self.count(usize::from(row.is_some())))
        }

        fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
            self.kv
                .scan(prefix, from, limit)
                .inspect(|rows| self.count(rows.len()))
        }

        fn scan_part(&self, from: &[u8], before: &[u8], limit: usize) -> Result<Part, KvError> {
            self.kv
                .scan_part(from, before, limit)
                .inspect(|part| self.count(part.rows.len()))
        }
    }

    #[test]
    fn the_oldest_rows_of_a_page_cost_in_proportion_to_its_domains_however_long_the_queues_are() {
        for (domains, queued, reads_and_rows) in [
            (1, 2000_u16, (1, 4)),
            (3, 2000, (3, 14)),
            (256, 3, (1, 768)),
        ] {
            let names = Vec::from_iter((0..domains).map(|number| format!("{number:03}")));
            let mut kv = MemoryKv::new();
            for name in &names {
                kv.put(&key(tables::DOMAINS[0], name, &[]), b"domain");
                (0..queued).for_each(|seq| kv.put(&key(2, name, &seq.to_be_bytes()), b"row"));
            }
            let store = CountingKv {
                kv,
                reads_and_rows: Cell::default(),
            };
            let ahead = ReadAhead::new(&store);
            ahead.scan(tables::DOMAINS, &[], 256).unwrap();
            store.reads_and_rows.take();
            for name in &names {
                assert_eq!(ahead.scan(&key(2, name, &[]), &[], 1).unwrap().len(), 1);
            }
            assert_eq!(
                store.reads_and_rows.get(),
                reads_and_rows,
                "{domains} domains"
            );
        }
    }

    #[test]
    fn each_read_has_the_result_of_the_store_whichever_page_was_listed() {
        let kv = state();
        let ahead = ReadAhead::new(&kv);
        for (first, domains) in [("a", 1), ("a", 3), ("a.b", 9), ("b", 1), ("d", 1)] {
            let from = key(tables::DOMAINS[0], first, &[]);
            let page = |kv: &dyn KvRead| kv.scan(tables::DOMAINS, &from, domains);
            assert_eq!(page(&ahead), page(&kv));
            for (table, name) in [1, 2, 3, 4, tables::DOMAINS[0]]
                .into_iter()
                .flat_map(|table| NAMES.map(|name| (table, name)))
            {
                let prefix = key(table, name, &[]);
                // The rows that are read ahead end after 4, 12 or 16.
                let starts = [
                    &[][..],
                    &[0, 3],
                    &[0, 4],
                    &[0, 11],
                    &[0, 12],
                    &[0, 16],
                    &[9],
                ];
                for start in starts.map(|it| key(table, name, it)) {
                    assert!(ahead.get(&start) == kv.get(&start), "{first}: {start:?}");
                    // A scan of the whole table of domains would begin another page.
                    let prefixes = [&prefix[..], &prefix[..1], &prefix[..2]].into_iter();
                    for prefix in prefixes.filter(|it| *it != tables::DOMAINS) {
                        for limit in [0, 1, 4, 300, usize::MAX] {
                            let scan = |kv: &dyn KvRead| kv.scan(prefix, &start, limit);
                            assert!(scan(&ahead) == scan(&kv), "{first}: {prefix:?} {start:?}");
                        }
                    }
                }
            }
        }
    }
}
