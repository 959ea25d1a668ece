//! Limits the memory of a site's requests until their responses are sent. No customer can take all of it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Problem;

const OCTETS_MAX: u64 = 256 << 20;

/// The usual limit for all requests of one customer.
const SHARE_OCTETS: u64 = 64 << 20;

/// A request of up to `SMALL_OCTETS` may raise its customer's total to `WITH_SMALL_OCTETS`, so that pages still load
/// beside large downloads.
const SMALL_OCTETS: u64 = 8 << 20;
const WITH_SMALL_OCTETS: u64 = 96 << 20;

/// One request at a time may raise its customer's total to this. Otherwise growing requests could deadlock.
const WITH_LARGEST_OCTETS: u64 = 176 << 20;

/// All clients that are not signed in count as one customer with this name.
pub(crate) const ANONYMOUS: &str = "";
const ANONYMOUS_OCTETS: u64 = 16 << 20;

const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(super) struct Budget(Arc<Shared>);

#[derive(Default)]
struct Shared {
    taken: Mutex<HashMap<String, Taken>>,
    freed: Notify,
    next_number: AtomicU64,
}

#[derive(Clone, Copy, Default)]
struct Taken {
    octets: u64,
    /// The number of the one reservation that may exceed the share.
    largest: Option<u64>,
}

/// The memory reserved for one request. It is released when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Reservation(Arc<Reserved>);

struct Reserved {
    budget: Budget,
    customer: String,
    number: u64,
    /// Changes only under the lock of the budget.
    octets: AtomicU64,
}

impl Budget {
    /// An empty reservation.
    pub(super) fn reservation(&self, customer: &str) -> Reservation {
        Reservation(Arc::new(Reserved {
            budget: self.clone(),
            customer: customer.to_owned(),
            number: self.0.next_number.fetch_add(1, Ordering::Relaxed),
            octets: AtomicU64::new(0),
        }))
    }
}

impl Reservation {
    /// Who is charged for the request.
    pub(crate) fn customer(&self) -> &str {
        &self.0.customer
    }

    /// Reserves `octets` more, and waits at most [`WAIT_MAX`] for them.
    pub(crate) async fn grow(&self, octets: u64) -> Result<(), Problem> {
        let wait = async {
            loop {
                let freed = self.0.budget.0.freed.notified();
                if octets == 0 || self.0.try_grow(octets) {
                    return;
                }
                freed.await;
            }
        };
        let busy =
            |_| Problem::Unable("many large requests are being answered at the moment".to_owned());
        tokio::time::timeout(WAIT_MAX, wait).await.map_err(busy)
    }

    /// A separate reservation for the same customer, for memory that only one step of the request needs.
    pub(crate) fn separate(&self) -> Self {
        self.0.budget.reservation(&self.0.customer)
    }

    pub(crate) fn release(&self, octets: u64) {
        self.0.set(self.0.octets().saturating_sub(octets));
    }

    /// Sets the reservation to the size of the response. No limit applies, since the response is in memory already.
    pub(super) fn keep_for_answer(&self, octets: u64) {
        self.0.set(octets);
    }
}

impl Reserved {
    fn octets(&self) -> u64 {
        self.octets.load(Ordering::Relaxed)
    }

    fn try_grow(&self, octets: u64) -> bool {
        let mut all = self.budget.0.taken.lock();
        let mut own = all.get(&self.customer).copied().unwrap_or_default();
        own.octets += octets;
        let share = if self.octets() + octets <= SMALL_OCTETS {
            WITH_SMALL_OCTETS
        } else {
            SHARE_OCTETS
        };
        let most = match own.largest {
            _ if self.customer == ANONYMOUS => ANONYMOUS_OCTETS,
            Some(largest) if largest != self.number => share,
            _ if own.octets <= share => share,
            _ => {
                own.largest = Some(self.number);
                WITH_LARGEST_OCTETS
            }
        };
        let fits = own.octets <= most
            && all.values().map(|it| it.octets).sum::<u64>() + octets <= OCTETS_MAX;
        if fits {
            all.insert(self.customer.clone(), own);
            self.octets.fetch_add(octets, Ordering::Relaxed);
        }
        fits
    }

    fn set(&self, octets: u64) {
        let mut all = self.budget.0.taken.lock();
        let own = all.entry(self.customer.clone()).or_default();
        own.octets = own.octets - self.octets.swap(octets, Ordering::Relaxed) + octets;
        if octets == 0 && own.largest == Some(self.number) || own.octets <= SHARE_OCTETS {
            own.largest = None;
        }
        if own.octets == 0 {
            all.remove(&self.customer);
        }
        self.budget.0.freed.notify_waiters();
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<S: Sync> FromRequestParts<S> for Reservation {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let memory = parts.extensions.get().cloned();
        memory.ok_or_else(|| Problem::Unable("the route has no cost".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_customer_who_reads_much_waits_for_itself_and_holds_up_no_other() {
        let budget = Budget::default();
        let [large, second, small, other] = ["a", "a", "a", "b"].map(|it| budget.reservation(it));
        large.grow(SHARE_OCTETS).await.unwrap();
        large.grow(SHARE_OCTETS / 4).await.unwrap();
        assert!(second.grow(SMALL_OCTETS + 1).await.is_err());
        small.grow(SMALL_OCTETS).await.unwrap();
        assert!(
            large
                .grow(WITH_LARGEST_OCTETS - SHARE_OCTETS)
                .await
                .is_err()
        );
        other.grow(SHARE_OCTETS).await.unwrap();
        let (grown, ()) = tokio::join!(second.grow(SMALL_OCTETS + 1), async {
            large.keep_for_answer(100)
        });
        grown.unwrap();
        drop((large, second, small, other));
        assert!(budget.0.taken.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_that_grow_side_by_side_all_come_to_an_end() {
        let budget = Budget::default();
        let upload = async |_| {
            let memory = budget.reservation("a");
            for _ in 0..18 {
                memory.grow(1 << 20).await?;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            memory.grow(54 << 20).await
        };
        let ends = futures::future::join_all((0..20).map(upload)).await;
        assert!(ends.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_readers_and_strangers_together_leave_room_for_another_customer() {
        let budget = Budget::default();
        let mut slow = Vec::new();
        for (customer, octets) in [("a", 30 << 20), ("a", 1 << 20), (ANONYMOUS, 1 << 20)] {
            for memory in (0..200).map(|_| budget.reservation(customer)) {
                slow.extend(memory.grow(octets).await.ok().map(|()| memory));
            }
        }
        budget.reservation("b").grow(SHARE_OCTETS).await.unwrap();
    }
}
