//! The memory for messages that are read, sent to a browser, or written. No domain can take all of it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_mail::Domain;
use tokio::sync::Notify;

use crate::page::Problem;

const OCTETS_MAX: u64 = 256 << 20;

/// A domain that has so much waits, and so does one whose next message would bring it there.
const SHARE_OCTETS: u64 = OCTETS_MAX / 4;

const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(crate) struct Budget(Arc<Shared>);

#[derive(Default)]
struct Shared {
    taken: Mutex<HashMap<Domain, u64>>,
    freed: Notify,
}

/// Gives its octets back when it is dropped.
pub(crate) struct Room {
    budget: Budget,
    domain: Domain,
    octets: u64,
}

impl Budget {
    pub(crate) async fn take(&self, domain: &Domain, octets: u64) -> Result<Room, Problem> {
        let wait = async {
            loop {
                let freed = self.0.freed.notified();
                if let Some(room) = self.try_take(domain, octets) {
                    return room;
                }
                freed.await;
            }
        };
        let busy =
            |_| Problem::Unable("many large messages are being read at the moment".to_owned());
        tokio::time::timeout(WAIT_MAX, wait).await.map_err(busy)
    }

    fn try_take(&self, domain: &Domain, octets: u64) -> Option<Room> {
        let mut taken = self.taken();
        let own = taken.get(domain).copied().unwrap_or(0);
        if taken.values().sum::<u64>() + octets > OCTETS_MAX
            || own > 0 && own + octets > SHARE_OCTETS
        {
            return None;
        }
        taken.insert(domain.clone(), own + octets);
        Some(Room {
            budget: self.clone(),
            domain: domain.clone(),
            octets,
        })
    }

    fn taken(&self) -> MutexGuard<'_, HashMap<Domain, u64>> {
        self.0.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Room {
    /// Gives back all but so many octets.
    pub(crate) fn shrink(&mut self, octets: u64) {
        let freed = self.octets.saturating_sub(octets);
        self.octets -= freed;
        let mut taken = self.budget.taken();
        if let Some(own) = taken.get_mut(&self.domain) {
            *own -= freed;
            if *own == 0 {
                taken.remove(&self.domain);
            }
        }
        self.budget.0.freed.notify_waiters();
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_domain_that_reads_much_waits_for_itself_and_holds_up_no_other() {
        let (budget, [a, b]) = (
            Budget::default(),
            ["a.example", "b.example"].map(|it| Domain::parse(it).unwrap()),
        );
        let mut large = budget.take(&a, 2 * SHARE_OCTETS).await.unwrap();
        assert!(budget.take(&a, 1).await.is_err());
        assert!(budget.take(&b, 2 * SHARE_OCTETS + 1).await.is_err());
        drop(budget.take(&b, SHARE_OCTETS).await.unwrap());
        let (next, ()) = tokio::join!(budget.take(&a, 10), async { large.shrink(100) });
        drop((next.unwrap(), large));
        assert!(budget.taken().is_empty());
    }
}
