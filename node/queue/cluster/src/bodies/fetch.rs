//! Fetches bodies from other members.
//!
//! A fetch does not belong to one request. A request for a body ends after some seconds and is repeated, but a large
//! body needs minutes on a slow link. If a fetch ended with its request, it would restart for ever. So each fetch is a
//! task of its own, and all requests for the same body share it. After a lost connection it continues where it was.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use holdfast_cluster_proto as wire;
use holdfast_mail::{BodyRef, MessageId};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::receiver::Receiver;
use super::{Bodies, Need};

/// The number of fetches at a time, for all requests together. A node that was away needs many bodies. Each fetch
/// has 256 KiB in memory.
const FETCHES_MAX: usize = 16;

/// How long a peer may take for its first answer before the next peer is asked. The first peer is usually the leader.
/// If it is lost, the body must soon come from another node, or no entry could be committed. On a busy link an answer
/// may take longer, so at the second attempt a peer has `SILENCE_MAX`.
const FIRST_ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// If a peer sends nothing for this long, the fetch continues with another peer.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long the received part of a body is kept without new data. The connection or a node that has the body may
/// come back in this time.
const PART_KEPT: Duration = Duration::from_secs(60);

/// The delay before all peers are asked again.
const DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fetched {
    Here,
    /// No entry up to this index needs the body any more.
    Completed(u64),
    /// Its message is marked as damaged.
    Damaged,
    /// No peer has sent the body.
    Nowhere,
}

pub(crate) struct Fetches {
    /// The waiting requests for each body.
    waiting: Mutex<HashMap<MessageId, Vec<oneshot::Sender<Fetched>>>>,
    slots: Arc<Semaphore>,
}

impl Default for Fetches {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            slots: Arc::new(Semaphore::new(FETCHES_MAX)),
        }
    }
}

/// A running fetch. When it ends for any reason, this informs the waiting requests, and the next fetch of the body
/// can start.
struct RunningFetch {
    bodies: Bodies,
    id: MessageId,
    fetched: Fetched,
    _slot: OwnedSemaphorePermit,
}

impl RunningFetch {
    fn set_result(&mut self, fetched: Fetched) {
        self.fetched = fetched;
    }
}

impl Drop for RunningFetch {
    fn drop(&mut self) {
        let waiting = self.bodies.0.fetches.waiting.lock().remove(&self.id);
        for waiter in waiting.unwrap_or_default() {
            let _gone = waiter.send(self.fetched);
        }
    }
}

impl Bodies {
    /// Fetches a body from `sources` or from any member, and waits for it. The fetch continues if the caller stops
    /// waiting.
    pub(crate) async fn fetched(&self, body: &BodyRef, sources: &[u64], index: u64) -> Fetched {
        let fetches = &self.0.fetches;
        // Only the first caller needs a slot. Many callers can wait here without a task each.
        let is_under_way = fetches.waiting.lock().contains_key(&body.id);
        let slot = if is_under_way {
            None
        } else {
            fetches.slots.clone().acquire_owned().await.ok()
        };
        let (waiter, fetched) = oneshot::channel();
        {
            let mut waiting = fetches.waiting.lock();
            if let Some(others) = waiting.get_mut(&body.id) {
                others.retain(|other| !other.is_closed());
                others.push(waiter);
            } else if let Some(slot) = slot {
                waiting.insert(body.id, vec![waiter]);
                self.start(body, sources, index, slot);
            } else {
                // The other fetch has just ended.
                return Fetched::Nowhere;
            }
        }
        fetched.await.unwrap_or(Fetched::Nowhere)
    }

    fn start(&self, body: &BodyRef, sources: &[u64], index: u64, slot: OwnedSemaphorePermit) {
        let mut under_way = RunningFetch {
            bodies: self.clone(),
            id: body.id,
            fetched: Fetched::Nowhere,
            _slot: slot,
        };
        let body = *body;
        let sources = sources.to_vec();
        spawn(async move {
            let fetched = under_way.bodies.fetch(&body, &sources, index).await;
            under_way.set_result(fetched);
        });
    }

    /// Asks one member after the other, for as long as new data arrives.
    async fn fetch(&self, body: &BodyRef, sources: &[u64], index: u64) -> Fetched {
        let mut receiver = Receiver::new(self.clone());
        let mut had = 0;
        let mut grew = Instant::now();
        let mut answer_time_max = FIRST_ANSWER_TIME_MAX;
        loop {
            for source in self.peers_to_ask(sources) {
                let fetched = self.fetch_from(source, body, index, answer_time_max, &mut receiver);
                match fetched.await {
                    Ok(()) => return Fetched::Here,
                    Err(status) if status.code() == Code::FailedPrecondition => {
                        return Fetched::Completed(index);
                    }
                    Err(status) if status.code() == Code::Aborted => return Fetched::Damaged,
                    // A stream was quicker.
                    Err(_) if self.present(body.id).unwrap_or(false) => return Fetched::Here,
                    Err(status) => {
                        tracing::debug!(body = %body.id, source, "cannot fetch a body: {}", status.message());
                        if status.code() == Code::DataLoss {
                            // The received part may be damaged too. Drop it, so that it does not spoil the data of
                            // the next peer.
                            receiver.drop_body(body.id);
                        }
                    }
                }
            }
            let has = receiver.has(body.id);
            if has > had {
                grew = Instant::now();
            }
            had = has;
            let is_last_try = answer_time_max == SILENCE_MAX || !self.is_awaited(body.id);
            if (has == 0 && is_last_try) || grew.elapsed() >= PART_KEPT {
                return Fetched::Nowhere;
            }
            answer_time_max = SILENCE_MAX;
            sleep(DELAY).await;
        }
    }

    fn is_awaited(&self, id: MessageId) -> bool {
        let waiting = self.0.fetches.waiting.lock();
        let mut waiters = waiting.get(&id).into_iter().flatten();
        waiters.any(|waiter| !waiter.is_closed())
    }

    /// Whether any member knows that the entry at `index` can pass the gate without the body. Fetches nothing.
    pub(super) async fn need_elsewhere(&self, id: MessageId, sources: &[u64], index: u64) -> Need {
        for source in self.peers_to_ask(sources) {
            match self.need_at(source, id, index).await {
                Need::Needed => {}
                need => return need,
            }
        }
        Need::Needed
    }

    /// Whether the entry at `index` needs the body, as far as this member knows.
    pub(super) async fn need_at(&self, member: u64, id: MessageId, index: u64) -> Need {
        let Ok(mut client) = self.client(member) else {
            return Need::Needed;
        };
        let request = wire::PullRequest {
            envelope: self.0.peers.envelope(member),
            body: id.to_bytes().to_vec().into(),
            index,
            ask: true,
            ..wire::PullRequest::default()
        };
        match timeout(SILENCE_MAX, client.pull(request)).await {
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => Need::Over,
            Ok(Err(status)) if status.code() == Code::Aborted => Need::Damaged,
            _ => Need::Needed,
        }
    }

    /// The sources first, then the other voters.
    fn peers_to_ask(&self, sources: &[u64]) -> Vec<u64> {
        let mut asked = BTreeSet::from([self.0.me]);
        let voters = self.0.voters.borrow();
        let all = sources.iter().chain(voters.iter().flatten());
        all.copied().filter(|peer| asked.insert(*peer)).collect()
    }

    /// Continues after the part of the body that `receiver` has. The peer must begin to answer in `answer_time_max`.
    async fn fetch_from(
        &self,
        source: u64,
        body: &BodyRef,
        index: u64,
        answer_time_max: Duration,
        receiver: &mut Receiver,
    ) -> Result<(), Status> {
        let silent = |_| Status::unavailable("it sends no data");
        let mut client = self.client(source)?;
        let request = wire::PullRequest {
            envelope: self.0.peers.envelope(source),
            body: body.id.to_bytes().to_vec().into(),
            index,
            offset: receiver.has(body.id),
            ask: false,
        };
        let pieces = timeout(answer_time_max, client.pull(request)).await;
        let mut pieces = pieces.map_err(silent)??.into_inner();
        loop {
            let next = timeout(SILENCE_MAX, pieces.next()).await.map_err(silent)?;
            let piece = next.ok_or_else(|| Status::unavailable("the body ended early"))??;
            let is_other = piece
                .end
                .as_ref()
                .is_some_and(|end| end.len != body.len || end.digest[..] != body.digest[..]);
            if is_other {
                receiver.drop_body(body.id);
                return Err(Status::data_loss("it has another body under this id"));
            }
            self.0.store.wait_for_room().await;
            if let Some(stored) = receiver.take(piece)? {
                return match stored.await {
                    Ok(Ok(())) => Ok(()),
                    _ => Err(Status::unavailable("the body could not be stored")),
                };
            }
            match receiver.has(body.id) {
                0 => {
                    return Err(Status::unavailable(
                        "it is already arriving from another node",
                    ));
                }
                has if has > body.len => {
                    receiver.drop_body(body.id);
                    return Err(Status::data_loss("it has a longer body under this id"));
                }
                _ => {}
            }
        }
    }
}
