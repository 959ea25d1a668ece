//! The bodies that are on their way to this disk, and the callers that wait for them. An arrival cannot end without
//! waking those callers, whether it has brought its body or not.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::MessageId;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// An arrival without progress for this long has stalled, and its body may be fetched.
pub(super) const ARRIVAL_STALL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Arrivals(Mutex<State>);

#[derive(Default)]
struct State {
    arrivals: HashMap<MessageId, Arrival>,
    waiters: HashMap<MessageId, Vec<oneshot::Sender<()>>>,
}

struct Arrival {
    /// The token of the receiver that writes the body.
    writer: u64,
    progress: Progress,
}

/// The time of the last piece. Clones share it.
#[derive(Clone)]
pub(super) struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub(super) fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub(super) fn touch(&self) {
        *self.0.lock() = Instant::now();
    }

    /// `None`: it has stalled already.
    fn stalls_at(&self) -> Option<Instant> {
        Some(*self.0.lock() + ARRIVAL_STALL).filter(|at| Instant::now() < *at)
    }
}

impl Arrivals {
    /// Returns false if another writer is bringing the body.
    pub(super) fn begin(&self, id: MessageId, writer: u64, progress: Progress) -> bool {
        let arrivals = &mut self.0.lock().arrivals;
        let is_replaceable =
            |it: &Arrival| it.writer == writer || it.progress.stalls_at().is_none();
        let is_free = arrivals.get(&id).is_none_or(is_replaceable);
        if is_free {
            arrivals.insert(id, Arrival { writer, progress });
        }
        is_free
    }

    /// Records a piece. Returns false if the arrival does not belong to this writer.
    pub(super) fn touch(&self, id: MessageId, writer: u64) -> bool {
        let state = self.0.lock();
        let own = state.arrivals.get(&id).filter(|it| it.writer == writer);
        own.inspect(|it| it.progress.touch()).is_some()
    }

    /// The writer does not bring the body. The arrival of another writer stays.
    pub(super) fn abort(&self, id: MessageId, writer: u64) {
        let mut state = self.0.lock();
        if state
            .arrivals
            .get(&id)
            .is_some_and(|it| it.writer == writer)
        {
            state.end(id);
        }
    }

    /// The body is durable.
    pub(super) fn complete(&self, id: MessageId) {
        self.0.lock().end(id);
    }

    /// When the body's arrival stalls without further progress. `None`: the body is not under way.
    pub(super) fn stalls_at(&self, id: MessageId) -> Option<Instant> {
        self.0.lock().arrivals.get(&id)?.progress.stalls_at()
    }

    pub(super) fn is_under_way(&self, id: MessageId) -> bool {
        self.stalls_at(id).is_some()
    }

    /// Watches for the next end of an arrival of the body. That arrival may begin later.
    pub(super) fn watch(&self, id: MessageId) -> Waiter<'_> {
        let (end, ended) = oneshot::channel();
        self.0.lock().waiters.entry(id).or_default().push(end);
        Waiter {
            arrivals: self,
            id,
            ended,
        }
    }

    #[cfg(test)]
    pub(super) fn ids(&self) -> Vec<MessageId> {
        self.0.lock().arrivals.keys().copied().collect()
    }
}

impl State {
    fn end(&mut self, id: MessageId) {
        self.arrivals.remove(&id);
        for waiter in self.waiters.remove(&id).unwrap_or_default() {
            let _gone = waiter.send(());
        }
    }
}

pub(super) struct Waiter<'a> {
    arrivals: &'a Arrivals,
    id: MessageId,
    ended: oneshot::Receiver<()>,
}

impl Waiter<'_> {
    pub(super) async fn ended(mut self) {
        let _sent = (&mut self.ended).await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.ended.close();
        if let Entry::Occupied(mut list) = self.arrivals.0.lock().waiters.entry(self.id) {
            list.get_mut().retain(|waiter| !waiter.is_closed());
            if list.get().is_empty() {
                list.remove();
            }
        }
    }
}
