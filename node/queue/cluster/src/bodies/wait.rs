//! Waits until a body is durable on this node. Usually it arrives without a request, because the node that receives
//! the message streams it to all members. Otherwise it is fetched.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_mail::{BodyRef, MessageId, Timestamp};
use holdfast_system::select;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fetch::Fetched;
use super::gate::Closed;
use super::{ARRIVAL_STALL, Arrival, Bodies, Need};

/// How long to wait for the start of a body while no other body is arriving.
const ARRIVAL_START: Duration = Duration::from_millis(50);

/// How often a node without space for a body asks whether the body is still needed.
const FULL_DELAY: Duration = Duration::from_secs(2);

struct WaiterGuard<'a>(&'a Bodies, MessageId);

impl Drop for WaiterGuard<'_> {
    /// Removes closed waiters, or the map grows for ever: most ids are waited for only once.
    fn drop(&mut self) {
        let Self(bodies, id) = self;
        if let Entry::Occupied(mut list) = bodies.0.waiting.lock().entry(*id) {
            list.get_mut().retain(|waiter| !waiter.is_closed());
            if list.get().is_empty() {
                list.remove();
            }
        }
    }
}

impl Bodies {
    /// Waits until `body` is durable on this node, or the entry at `index` may pass without it. A body that does not
    /// arrive by itself is fetched from `sources`, and then from any voter.
    pub(crate) async fn ensure(
        &self,
        body: &BodyRef,
        sources: &[u64],
        index: u64,
        deadline: Instant,
    ) -> Result<(), Closed> {
        let id = body.id;
        let mut wait_max = Instant::now() + self.wait_max(id);
        let _waits = WaiterGuard(self, id);
        loop {
            let arrived = self.wait_for(id);
            // This node needs to ask no other node about entries that it has applied itself.
            if self.present(id).map_err(Closed::store)?
                || self.may_pass_gate(id, index, self.need(id, index, None)?)
            {
                return Ok(());
            }
            if let Some(arrival) = self.0.arrivals.lock().get(&id) {
                wait_max = arrival.touched + ARRIVAL_STALL;
            }
            let now = Instant::now();
            if now >= deadline {
                return Err(Closed::Missing(id));
            }
            if now < wait_max {
                let _changed = tokio::time::timeout_at(wait_max.min(deadline), arrived).await;
                continue;
            }
            if self.0.disk_space.is_full() {
                // The last bytes of the disk are for the log, because log entries complete the messages that take
                // the space.
                if self.may_pass_gate(id, index, self.need_elsewhere(id, sources, index).await) {
                    return Ok(());
                }
                let look_again = deadline.min(Instant::now() + FULL_DELAY);
                let _room = tokio::time::timeout_at(look_again, arrived).await;
                continue;
            }
            // The deadline ends only the waiting. The fetch continues, and the next request finds more of the body
            // here.
            let fetched = select! {
                _arrived = arrived => continue,
                fetched = self.fetched(body, sources, index) => fetched,
                () = tokio::time::sleep_until(deadline) => continue,
            };
            match fetched {
                Fetched::Here => {}
                Fetched::Completed(up_to) if index <= up_to => return Ok(()),
                Fetched::Damaged if self.may_pass_gate(id, index, Need::Damaged) => return Ok(()),
                Fetched::Completed(_) | Fetched::Damaged | Fetched::Nowhere => {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
        }
    }

    /// Waits for a body that a stream may bring, and fetches nothing. Returns whether it is durable now.
    pub(super) async fn arrives(&self, id: MessageId) -> Result<bool, Closed> {
        let _waits = WaiterGuard(self, id);
        let arrived = self.wait_for(id);
        let is_here = self.present(id).map_err(Closed::store)?;
        Ok(is_here
            || tokio::time::timeout(self.wait_max(id), arrived)
                .await
                .is_ok())
    }

    /// How long to wait for a pushed body before fetching it. The stream usually brings it within a round trip of its
    /// entry. If no body is arriving, or only newer ones, the entry is old. A node that catches up must not wait for
    /// each of those bodies.
    fn wait_max(&self, id: MessageId) -> Duration {
        let streamed = Timestamp(self.0.newest.load(Ordering::Relaxed));
        let is_moving = |arrival: &Arrival| arrival.touched.elapsed() < ARRIVAL_STALL;
        let is_any_arriving = self.0.arrivals.lock().values().any(is_moving);
        match (is_any_arriving, streamed.since(id.at()) > ARRIVAL_STALL) {
            (_, true) => Duration::ZERO,
            (true, false) => ARRIVAL_STALL,
            (false, false) => ARRIVAL_START,
        }
    }

    /// Whether the entry at `index` may pass without the body. Notes the body of a damaged message as missing.
    pub(super) fn may_pass_gate(&self, id: MessageId, index: u64, need: Need) -> bool {
        if need == Need::Damaged {
            // `u64::MAX` stands for a proposal or a reader, which have no log entry.
            let index = Some(index).filter(|index| *index < u64::MAX);
            self.0.inventory.note(id, index);
        }
        need != Need::Needed
    }

    fn wait_for(&self, id: MessageId) -> oneshot::Receiver<()> {
        let (tx, rx) = oneshot::channel();
        let mut waiting = self.0.waiting.lock();
        let list = waiting.entry(id).or_default();
        list.retain(|tx: &oneshot::Sender<()>| !tx.is_closed());
        list.push(tx);
        rx
    }

    /// The callback for the moment when the body is durable on this node. It owns no handle to a store, so the flusher
    /// may keep it.
    pub(super) fn on_arrival(&self, id: MessageId) -> impl FnOnce() + Send + use<> {
        let inventory = Arc::clone(&self.0.inventory);
        let arrivals = Arc::clone(&self.0.arrivals);
        let waiting = Arc::clone(&self.0.waiting);
        move || {
            inventory.forget(id);
            arrivals.lock().remove(&id);
            for waiter in waiting.lock().remove(&id).unwrap_or_default() {
                let _gone = waiter.send(());
            }
        }
    }
}
