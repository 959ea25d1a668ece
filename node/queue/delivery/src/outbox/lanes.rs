//! The outbox's sending tasks. A destination has at most one, because a second would send the same items again.

use std::collections::{BTreeSet, HashMap};
use std::future::pending;

use tokio::task::{Id, JoinSet};

pub(super) struct Lanes<D> {
    tasks: JoinSet<()>,
    destinations: HashMap<Id, D>,
}

impl<D: Clone + Ord> Lanes<D> {
    pub(super) fn new() -> Self {
        Self {
            tasks: JoinSet::new(),
            destinations: HashMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn destinations(&self) -> BTreeSet<D> {
        self.destinations.values().cloned().collect()
    }

    pub(super) fn spawn(
        &mut self,
        destination: D,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let id = self.tasks.spawn(task).id();
        self.destinations.insert(id, destination);
    }

    /// Waits until a task ends, and frees the destinations of all that have ended. Safe to cancel.
    pub(super) async fn freed(&mut self) {
        let mut next = self.tasks.join_next_with_id().await;
        if next.is_none() {
            return pending().await;
        }
        while let Some(ended) = next {
            let (id, ()) = ended.unwrap_or_else(|error| {
                tracing::error!(%error, "a task of the outbox failed");
                (error.id(), ())
            });
            self.destinations.remove(&id);
            next = self.tasks.try_join_next_with_id();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_panics_frees_only_its_own_destination() {
        let mut lanes = Lanes::new();
        lanes.spawn("slow.example", pending());
        lanes.spawn("other.example", async { panic!("a bug") });
        lanes.freed().await;
        assert_eq!(lanes.destinations(), BTreeSet::from(["slow.example"]));
    }
}
