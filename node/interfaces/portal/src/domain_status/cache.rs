//! Caches counts over long queues, because each open overview asks for them every second.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use holdfast_ledger::KvError;
use parking_lot::Mutex;

/// A result stays valid for this multiple of the time that it took to count.
const TTL_FACTOR: u32 = 20;

/// A result that was counted faster than this is not cached.
const QUICK: Duration = Duration::from_millis(5);

/// Each result with its expiry time.
pub(crate) struct Cache<K, T>(Mutex<HashMap<K, (Instant, T)>>);

impl<K: Clone + Eq + Hash, T: Clone> Cache<K, T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    pub(crate) fn get(
        &self,
        key: &K,
        count: impl FnOnce() -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        let begun = Instant::now();
        if let Some((until, found)) = self.0.lock().get(key)
            && begun < *until
        {
            return Ok(found.clone());
        }
        let found = count()?;
        let took = begun.elapsed();
        let mut known = self.0.lock();
        known.retain(|_, (until, _)| begun < *until);
        if took > QUICK {
            known.insert(key.clone(), (begun + took * TTL_FACTOR, found.clone()));
        }
        Ok(found)
    }

    pub(crate) fn forget(&self, key: &K) {
        self.0.lock().remove(key);
    }
}
