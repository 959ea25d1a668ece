//! Divides a resource between customers, and a customer's part between its people.
//!
//! A request waits in three queues: its person's, its customer's, and the common one. Each queue is served in order. So
//! many requests of one person wait for each other, and only that person's limit is ever ahead of a colleague.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::Problem;
use super::cost::Party;

/// Browsers wait about five minutes for a response.
const WAIT_MAX: Duration = Duration::from_secs(240);

/// A request for more than a limit counts as that limit, so it runs alone.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub person: u32,
    pub customer: u32,
    pub all: u32,
}

pub(super) struct Shares {
    limits: Limits,
    /// A queue exists while a request waits in it or has a share of it.
    queues: Mutex<HashMap<Owner, Weak<Semaphore>>>,
}

#[derive(PartialEq, Eq, Hash)]
enum Owner {
    Person(String),
    Customer(String),
    All,
}

/// A part of the resource. Dropping it frees that part.
pub(crate) struct Share {
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Shares {
    pub(super) fn new(limits: Limits) -> Self {
        let queues = Mutex::default();
        Self { limits, queues }
    }

    /// Waits for `amount`. The caller must have no other share of this resource, or two callers could deadlock.
    pub(super) async fn take(&self, party: &Party, amount: u64) -> Result<Share, Problem> {
        let queues = self.queues(party, amount);
        let taking = async move {
            let mut permits = Vec::new();
            for (queue, amount) in queues {
                permits.push(queue.acquire_many_owned(amount).await.ok()?);
            }
            Some(Share { _permits: permits })
        };
        let taken = timeout(WAIT_MAX, taking).await;
        taken.ok().flatten().ok_or_else(Problem::busy)
    }

    pub(super) fn try_take(&self, party: &Party, amount: u64) -> Option<Share> {
        let mut permits = Vec::new();
        for (queue, amount) in self.queues(party, amount) {
            permits.push(queue.try_acquire_many_owned(amount).ok()?);
        }
        Some(Share { _permits: permits })
    }

    /// The party's three queues, each with the amount that counts there.
    fn queues(&self, party: &Party, amount: u64) -> [(Arc<Semaphore>, u32); 3] {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        let owners = [
            (Owner::Person(party.person.clone()), self.limits.person),
            (
                Owner::Customer(party.customer.clone()),
                self.limits.customer,
            ),
            (Owner::All, self.limits.all),
        ];
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        owners.map(|(owner, limit)| {
            let known = queues.entry(owner).or_default();
            let new = || Arc::new(Semaphore::new(limit as usize));
            let queue = known.upgrade().unwrap_or_else(new);
            *known = Arc::downgrade(&queue);
            (queue, amount.min(limit))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        person: 2,
        customer: 3,
        all: 5,
    };

    #[test]
    fn a_person_leaves_room_for_colleagues_and_a_customer_for_others() {
        let shares = Shares::new(LIMITS);
        let all_for = |name| {
            let party = Party::named(name);
            Vec::from_iter(std::iter::from_fn(|| shares.try_take(&party, 1)))
        };
        let taken = ["ann", "al", "amy", "bob", "cy"].map(all_for);
        assert_eq!(taken.each_ref().map(Vec::len), [2, 1, 0, 2, 0]);
        drop(taken);
        assert_eq!(all_for("cy").len(), 2);
        assert_eq!(shares.queues.lock().len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_above_the_limits_take_turns() {
        let shares = Shares::new(LIMITS);
        let served = Mutex::new(Vec::new());
        let request = async |name: &'static str| {
            let _share = shares.take(&Party::named(name), 100).await.unwrap();
            served.lock().push(name);
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        futures::future::join_all(["ann", "ann", "ann", "al", "bob"].map(request)).await;
        assert_eq!(*served.lock(), ["ann", "bob", "al", "ann", "ann"]);
    }
}
