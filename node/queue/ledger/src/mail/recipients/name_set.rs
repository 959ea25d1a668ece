//! Stores a sorted set of names, many in one row. So a command that replaces 100,000 names changes a few hundred rows.
//!
//! A row is a *page*. Its key ends with its last name, so the first row from a name's key on is that name's page. The
//! last page may have the key [`OPEN_END`] instead, and then takes all later names.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::migration::mail::single_names;
use crate::{Kv, KvError, KvRead, row, tables};

const PAGE_NAMES_MAX: usize = 512;

/// Sorts after all names, because UTF-8 does not have this byte.
const OPEN_END: u8 = 0xfe;

/// It never has the empty name, whose key is free for another row.
pub(crate) struct NameSet {
    prefix: Vec<u8>,
}

struct Page {
    /// The key without the prefix.
    end: Vec<u8>,
    /// Sorted.
    names: Vec<String>,
    /// Whether a change may join the page with the next one.
    may_join: bool,
}

impl NameSet {
    pub(crate) fn listed(domain: &Domain) -> Self {
        let prefix = tables::listed(domain, "");
        Self { prefix }
    }

    pub(crate) fn lost(domain: &Domain) -> Self {
        let prefix = tables::lost(domain, "");
        Self { prefix }
    }

    pub(crate) fn contains(&self, kv: &dyn KvRead, name: &str) -> Result<bool, KvError> {
        let page = self.page_from(kv, name.as_bytes())?;
        Ok(page.is_some_and(|page| page.has(name)))
    }

    /// Those of `names` that are in the set. Reads each page once.
    pub(crate) fn among<'n>(
        &self,
        kv: &dyn KvRead,
        names: &'n BTreeSet<String>,
    ) -> Result<Vec<&'n String>, KvError> {
        let mut found = Vec::new();
        let mut names = names.iter().peekable();
        while let Some(&first) = names.peek()
            && let Some(page) = self.page_from(kv, first.as_bytes())?
        {
            while let Some(name) = names.next_if(|name| page.covers(name)) {
                found.extend(page.has(name).then_some(name));
            }
        }
        Ok(found)
    }

    pub(crate) fn list(
        &self,
        kv: &dyn KvRead,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, KvError> {
        let after = after.unwrap_or_default();
        let from = tables::after(self.key(after.as_bytes()));
        let mut found = Vec::new();
        for stored in row::stream(kv, self.prefix.clone(), from, limit) {
            let (key, value) = stored?;
            let names = self.page(&key, &value)?.names.into_iter();
            found.extend(names.filter(|name| name.as_str() > after));
            if found.len() >= limit {
                break;
            }
        }
        found.truncate(limit);
        Ok(found)
    }

    /// A name that is both removed and added stays.
    pub(crate) fn change<'n>(
        &self,
        kv: &mut dyn Kv,
        remove: impl IntoIterator<Item = &'n String>,
        add: impl IntoIterator<Item = &'n String>,
    ) -> Result<(), KvError> {
        let mut changes = BTreeMap::from_iter(remove.into_iter().map(|name| (name, false)));
        changes.extend(add.into_iter().map(|name| (name, true)));
        let mut changes = changes.into_iter().peekable();
        while let Some(&(first, _)) = changes.peek() {
            let mut page = self.take_page(kv, first.as_bytes())?;
            // A small page joins the next one, so that removals do not leave thousands of small pages.
            if page.may_join && page.names.len() < PAGE_NAMES_MAX / 2 && !page.is_open() {
                let next = self.take_page(kv, &page.end)?;
                page.names.extend(next.names);
                page.end = next.end;
            }
            let mut names = BTreeSet::from_iter(std::mem::take(&mut page.names));
            while let Some((name, is_added)) = changes.next_if(|(name, _)| page.covers(name)) {
                if is_added {
                    names.insert(name.clone());
                } else {
                    names.remove(name);
                }
            }
            self.put_pages(kv, &Vec::from_iter(names), page.is_open());
        }
        Ok(())
    }

    /// Deletes the first page from `name` on, and returns it. After the last page, that is a new one.
    fn take_page(&self, kv: &mut dyn Kv, name: &[u8]) -> Result<Page, KvError> {
        let Some(page) = self.page_from(kv, name)? else {
            return Ok(Page {
                end: vec![OPEN_END],
                names: Vec::new(),
                may_join: true,
            });
        };
        kv.delete(&self.key(&page.end));
        Ok(page)
    }

    /// Writes the names in pages of about equal length.
    fn put_pages(&self, kv: &mut dyn Kv, mut names: &[String], is_open: bool) {
        for pages_left in (1..=names.len().div_ceil(PAGE_NAMES_MAX)).rev() {
            let (page, rest) = names.split_at(names.len() / pages_left);
            let key = match page.last() {
                Some(last) if !(is_open && rest.is_empty()) => self.key(last.as_bytes()),
                _ => self.key(&[OPEN_END]),
            };
            let stored = proto::RecipientRow {
                names: page.to_vec(),
                ..proto::RecipientRow::default()
            };
            row::put(kv, &key, &stored);
            names = rest;
        }
    }

    fn page_from(&self, kv: &dyn KvRead, name: &[u8]) -> Result<Option<Page>, KvError> {
        let key = self.key(name);
        // A point look-up is cached, and finds a page that ends with this name.
        if !name.is_empty()
            && let Some(value) = kv.get(&key)?
        {
            return self.page(&key, &value).map(Some);
        }
        let next = kv.scan(&self.prefix, &tables::after(key), 1)?.pop();
        next.map(|(key, value)| self.page(&key, &value)).transpose()
    }

    fn page(&self, key: &[u8], value: &[u8]) -> Result<Page, KvError> {
        let end = key.get(self.prefix.len()..).unwrap_or_default().to_vec();
        let stored: proto::RecipientRow = row::decode(key, value)?;
        let single = single_names::name(key, &stored)?;
        Ok(Page {
            end,
            may_join: single.is_none(),
            names: single.map_or(stored.names, |name| vec![name]),
        })
    }

    fn key(&self, end: &[u8]) -> Vec<u8> {
        [&self.prefix[..], end].concat()
    }
}

impl Page {
    fn has(&self, name: &str) -> bool {
        let found = self.names.binary_search_by(|it| it.as_str().cmp(name));
        found.is_ok()
    }

    /// Whether `name` does not belong to a later page.
    fn covers(&self, name: &str) -> bool {
        name.as_bytes() <= self.end.as_slice()
    }

    fn is_open(&self) -> bool {
        self.end == [OPEN_END]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryKv;

    #[test]
    fn the_pages_always_have_the_names_of_a_plain_set() {
        let set = NameSet::lost(&Domain::parse("example.org").unwrap());
        let name = |number: usize| format!("n{:04}", number % 3_000);
        let all = BTreeSet::from_iter((0..3_000).map(name).chain([String::new()]));
        let mut kv = MemoryKv::new();
        kv.put(&set.prefix, b"another row");
        let mut plain = BTreeSet::new();
        for round in 0..40 {
            let some = |seed: usize| {
                let numbers = (seed * 617..).step_by(1 + seed % 3);
                Vec::from_iter(numbers.take([40, 1, 1_500, 600, 2_900][seed % 5]).map(name))
            };
            let (remove, add) = (some(3 * round + 1), some(round));
            set.change(&mut kv, &remove, &add).unwrap();
            for name in &remove {
                plain.remove(name);
            }
            plain.extend(add);

            let listed = set.list(&kv, None, usize::MAX).unwrap();
            assert!(listed.iter().eq(&plain), "round {round}");
            assert_eq!(set.among(&kv, &all).unwrap(), Vec::from_iter(&plain));
            for name in all.iter().step_by(150) {
                assert_eq!(set.contains(&kv, name), Ok(plain.contains(name)));
                let later = plain.iter().filter(|it| *it > name).take(3);
                assert!(set.list(&kv, Some(name), 3).unwrap().iter().eq(later));
            }
        }
        assert!(kv.rows().len() < 20, "{}", kv.rows().len());
    }
}
