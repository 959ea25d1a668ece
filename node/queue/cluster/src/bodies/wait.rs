//! Waits until a body is durable on this node. Usually it arrives without a request, because the node that receives
//! the message streams it to all members. Otherwise it is fetched.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster_proto::BodyLane;
use holdfast_mail::{BodyRef, MessageId};
use holdfast_system::select;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::fetch::Fetched;
use super::gate::Closed;
use super::writer::lane_of;
use super::{Bodies, Need};

/// The delay after a fetch that has not brought the body.
const FETCH_DELAY: Duration = Duration::from_millis(200);

/// How often a node without space for a body asks whether the body is still needed.
const FULL_DELAY: Duration = Duration::from_secs(2);

impl Bodies {
    /// Waits until each of the bodies is here or under way, or is known to come with no stream.
    pub(super) async fn wait_for_streams(&self, missing: &[(BodyRef, u64)]) {
        futures::join!(
            self.wait_for_lane(BodyLane::Small, missing),
            self.wait_for_lane(BodyLane::Large, missing)
        );
    }

    async fn wait_for_lane(&self, lane: BodyLane, missing: &[(BodyRef, u64)]) {
        let arrivals = &self.0.arrivals;
        let all_known = async {
            for (body, _) in missing {
                if lane_of(body.len) == lane {
                    let arrival = arrivals.watch(body.id);
                    if self.is_absent(body.id) {
                        arrival.ended().await;
                    }
                }
            }
        };
        // Usually the bodies only wait for their flush, and no peer is asked.
        tokio::select! {
            biased;
            () = all_known => {}
            () = self.drain(lane) => {}
        }
    }

    /// Whether the body is neither under way nor here. A body is here before its arrival ends, so the order matters.
    pub(super) fn is_absent(&self, id: MessageId) -> bool {
        !self.0.arrivals.is_under_way(id) && !self.present(id).unwrap_or(false)
    }

    /// Waits until `body` is durable on this node, or the entry at `index` may pass without it. A body that is not under
    /// way is fetched at once from `sources`, and then from any voter.
    pub(crate) async fn ensure(
        &self,
        body: &BodyRef,
        sources: &[u64],
        index: u64,
        deadline: Instant,
    ) -> Result<(), Closed> {
        let id = body.id;
        let arrivals = &self.0.arrivals;
        loop {
            let arrival = arrivals.watch(id);
            // A small body that is under way waits only for its flush, which is not worth a look-up.
            if let Some(stalls_at) = arrivals.stalls_at(id)
                && Instant::now() < deadline
                && (lane_of(body.len) == BodyLane::Small
                    || self.need(id, index, None)? == Need::Needed)
            {
                let ended = timeout_at(stalls_at.min(deadline), arrival.ended()).await;
                if ended.is_err() && !arrivals.is_under_way(id) {
                    self.timed_out("the next piece");
                }
                continue;
            }
            // This node needs to ask no other node about entries that it has applied itself.
            if self.present(id).map_err(Closed::store)?
                || self.may_pass_gate(id, index, self.need(id, index, None)?)
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Closed::Missing(id));
            }
            // The deadline ends only the waiting. The fetch continues, and the next request finds more of the body here.
            let is_needless = select! {
                () = arrival.ended() => false,
                is_needless = self.ask_peers(body, sources, index) => is_needless,
                () = sleep_until(deadline) => false,
            };
            if is_needless {
                return Ok(());
            }
        }
    }

    /// Tries once to fetch the body, and pauses after a failure. Returns whether the entry may pass without the body.
    async fn ask_peers(&self, body: &BodyRef, sources: &[u64], index: u64) -> bool {
        // The last bytes of the disk are for the log, because log entries complete the messages that take the space.
        let (need, delay) = if self.is_disk_full() {
            (
                self.need_elsewhere(body.id, sources, index).await,
                FULL_DELAY,
            )
        } else {
            let need = match self.fetched(body, sources, index).await {
                Fetched::Here => return false,
                Fetched::Completed(up_to) if index <= up_to => Need::Over,
                Fetched::Damaged => Need::Damaged,
                Fetched::Completed(_) | Fetched::Nowhere => Need::Needed,
            };
            (need, FETCH_DELAY)
        };
        if self.may_pass_gate(body.id, index, need) {
            return true;
        }
        sleep(delay).await;
        self.timed_out("the next fetch");
        false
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

    /// The callback for the moment when the body is durable on this node. It owns no handle to a store, so the flusher
    /// may keep it.
    pub(super) fn on_arrival(&self, id: MessageId) -> impl FnOnce() + Send + use<> {
        let inventory = Arc::clone(&self.0.inventory);
        let arrivals = Arc::clone(&self.0.arrivals);
        let received = Arc::clone(&self.0.received);
        move || {
            inventory.forget(id);
            arrivals.complete(id);
            received.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.0.received.load(Ordering::Relaxed)
    }
}
