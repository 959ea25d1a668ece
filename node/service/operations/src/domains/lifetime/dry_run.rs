//! The state as it would be after some commands. The ledger applies them to an overlay, and nothing is proposed.

use std::collections::BTreeMap;

use holdfast_ledger::{Command, Kv, KvError, KvRead, Logged, Row, apply};
use holdfast_mail::Timestamp;

pub(crate) struct DryRun<'a> {
    view: &'a dyn KvRead,
    /// `None`: the row is deleted.
    written: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl<'a> DryRun<'a> {
    /// A command that the ledger refuses changes nothing.
    pub(crate) fn run(
        view: &'a dyn KvRead,
        commands: &[Command],
        at: Timestamp,
    ) -> Result<Self, KvError> {
        let mut dry_run = Self {
            view,
            written: BTreeMap::new(),
        };
        for (position, command) in (0..).zip(commands) {
            let when = Logged {
                index: 0,
                position,
                at,
            };
            apply(&mut dry_run, when, command, &mut Vec::new())?;
        }
        Ok(dry_run)
    }
}

impl KvRead for DryRun<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        match self.written.get(key) {
            Some(value) => Ok(value.clone()),
            None => self.view.get(key),
        }
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let written = self.written.range(prefix.max(from).to_vec()..);
        let written = written.take_while(|(key, _)| key.starts_with(prefix));
        // Each written row may hide one of the view.
        let enough = limit.saturating_add(written.clone().count());
        let mut rows: BTreeMap<_, _> = self.view.scan(prefix, from, enough)?.into_iter().collect();
        for (key, value) in written {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        Ok(rows.into_iter().take(limit).collect())
    }
}

impl Kv for DryRun<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.written.insert(key.to_vec(), Some(value.to_vec()));
    }

    fn delete(&mut self, key: &[u8]) {
        self.written.insert(key.to_vec(), None);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::MemoryKv;

    use super::*;

    #[test]
    fn a_trial_is_read_like_the_changed_state() {
        let mut state = MemoryKv::new();
        for key in ["a1", "b1", "b2", "b3", "b5", "c1"] {
            state.put(key.as_bytes(), b"old");
        }
        let mut changed = state.clone();
        let mut dry_run = DryRun::run(&state, &[], Timestamp(0)).unwrap();
        for kv in [&mut dry_run as &mut dyn Kv, &mut changed] {
            kv.delete(b"b1");
            kv.delete(b"b2");
            for key in ["b3", "b4", "b6", "c0"] {
                kv.put(key.as_bytes(), b"new");
            }
        }
        for from in ["", "b1", "b3", "b4", "b7"] {
            assert_eq!(dry_run.get(from.as_bytes()), changed.get(from.as_bytes()));
            for limit in [0, 1, 2, 3, usize::MAX] {
                let scan = |kv: &dyn KvRead| kv.scan(b"b", from.as_bytes(), limit);
                assert_eq!(scan(&dry_run), scan(&changed), "{from} {limit}");
            }
        }
    }
}
