//! The memory for messages that are read, sent to a browser, or written. No domain can take all of it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::Domain;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::page::Problem;

const OCTETS_MAX: u64 = 256 << 20;

/// What one domain may have, unless it is all for one request.
const SHARE_OCTETS: u64 = OCTETS_MAX / 4;

/// A request that needs no more goes on beside the domain's large ones, up to half of all memory.
const SMALL_OCTETS: u64 = 8 << 20;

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
    /// A room without octets.
    pub(crate) fn room(&self, domain: &Domain) -> Room {
        Room {
            budget: self.clone(),
            domain: domain.clone(),
            octets: 0,
        }
    }

    fn taken(&self) -> MutexGuard<'_, HashMap<Domain, u64>> {
        self.0.taken.lock()
    }
}

impl Room {
    /// Adds so many octets. Waits for them for a while.
    pub(crate) async fn grow(&mut self, octets: u64) -> Result<(), Problem> {
        let budget = self.budget.clone();
        let wait = async {
            loop {
                let freed = budget.0.freed.notified();
                if self.try_grow(octets) {
                    return;
                }
                freed.await;
            }
        };
        let busy =
            |_| Problem::Unable("many large messages are being read at the moment".to_owned());
        tokio::time::timeout(WAIT_MAX, wait).await.map_err(busy)
    }

    fn try_grow(&mut self, octets: u64) -> bool {
        let mut taken = self.budget.taken();
        let of_domain = taken.get(&self.domain).copied().unwrap_or(0);
        let share = if self.octets + octets <= SMALL_OCTETS {
            OCTETS_MAX / 2
        } else {
            SHARE_OCTETS
        };
        let fits = taken.values().sum::<u64>() + octets <= OCTETS_MAX
            && (of_domain == self.octets || of_domain + octets <= share);
        if fits {
            taken.insert(self.domain.clone(), of_domain + octets);
            self.octets += octets;
        }
        fits
    }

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
        let [mut large, mut second, mut small, mut other] =
            [&a, &a, &a, &b].map(|it| budget.room(it));
        large.grow(SHARE_OCTETS).await.unwrap();
        large.grow(SHARE_OCTETS / 2).await.unwrap();
        assert!(second.grow(SMALL_OCTETS + 1).await.is_err());
        small.grow(SMALL_OCTETS).await.unwrap();
        assert!(other.grow(3 * SHARE_OCTETS).await.is_err());
        other.grow(SHARE_OCTETS).await.unwrap();
        let (grown, ()) = tokio::join!(second.grow(SMALL_OCTETS + 1), async { large.shrink(100) });
        grown.unwrap();
        drop((large, second, small, other));
        assert!(budget.taken().is_empty());
    }
}
