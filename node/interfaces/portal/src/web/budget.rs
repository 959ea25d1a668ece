//! The memory of all requests of a site, until their answers are sent. No customer can take all of it.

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

/// What a customer may have.
const SHARE_OCTETS: u64 = 64 << 20;

/// A request that needs no more than the first goes on beside the customer's large ones, up to the second.
const SMALL_OCTETS: u64 = 8 << 20;
const WITH_SMALL_OCTETS: u64 = 96 << 20;

/// One request of a customer at a time goes beyond the share, up to this. So requests that grow never all wait for
/// each other.
const WITH_LARGEST_OCTETS: u64 = 176 << 20;

/// All clients that are not signed in count as one customer with this name, and have this much.
pub(crate) const STRANGERS: &str = "";
const STRANGERS_OCTETS: u64 = 16 << 20;

const WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub(super) struct Budget(Arc<Shared>);

#[derive(Default)]
struct Shared {
    taken: Mutex<HashMap<String, Taken>>,
    freed: Notify,
    rooms: AtomicU64,
}

#[derive(Clone, Copy, Default)]
struct Taken {
    octets: u64,
    /// The number of the room that may go beyond the share.
    largest: Option<u64>,
}

/// The memory of one request. It is given back when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Room(Arc<Held>);

struct Held {
    budget: Budget,
    customer: String,
    number: u64,
    /// Changes only under the lock of the budget.
    octets: AtomicU64,
}

impl Budget {
    /// A room without octets.
    pub(super) fn room(&self, customer: &str) -> Room {
        Room(Arc::new(Held {
            budget: self.clone(),
            customer: customer.to_owned(),
            number: self.0.rooms.fetch_add(1, Ordering::Relaxed),
            octets: AtomicU64::new(0),
        }))
    }
}

impl Room {
    /// Who is charged for the request.
    pub(crate) fn customer(&self) -> &str {
        &self.0.customer
    }

    /// Adds so many octets. Waits for them for a while.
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

    /// For one step of the request, whose memory is free again after it.
    pub(crate) fn beside(&self) -> Self {
        self.0.budget.room(&self.0.customer)
    }

    pub(crate) fn give_back(&self, octets: u64) {
        self.0.set(self.0.octets().saturating_sub(octets));
    }

    /// The request has no more than its answer, which is in memory already.
    pub(super) fn keep_for_answer(&self, octets: u64) {
        self.0.set(octets);
    }
}

impl Held {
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
            _ if self.customer == STRANGERS => STRANGERS_OCTETS,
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

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl<S: Sync> FromRequestParts<S> for Room {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let room = parts.extensions.get().cloned();
        room.ok_or_else(|| Problem::Unable("the route has no cost".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_customer_who_reads_much_waits_for_itself_and_holds_up_no_other() {
        let budget = Budget::default();
        let [large, second, small, other] = ["a", "a", "a", "b"].map(|it| budget.room(it));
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
            let room = budget.room("a");
            for _ in 0..18 {
                room.grow(1 << 20).await?;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            room.grow(54 << 20).await
        };
        let ends = futures::future::join_all((0..20).map(upload)).await;
        assert!(ends.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_readers_and_strangers_together_leave_room_for_another_customer() {
        let (budget, mut slow) = (Budget::default(), Vec::new());
        for (customer, octets) in [("a", 30 << 20), ("a", 1 << 20), (STRANGERS, 1 << 20)] {
            for room in (0..200).map(|_| budget.room(customer)) {
                slow.extend(room.grow(octets).await.ok().map(|()| room));
            }
        }
        budget.room("b").grow(SHARE_OCTETS).await.unwrap();
    }
}
