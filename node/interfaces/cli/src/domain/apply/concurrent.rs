//! Does the same work for many domains at a time, and returns the results in order.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

use crate::failure::Failure;

/// The domains in progress at a time. Each waits for the DNS or a quorum, and simultaneous changes share a log entry.
const RUNNING_MAX: usize = 128;

/// The limit for tasks, finished ones included. It is high so that one slow domain does not stall the rest.
const TASKS_MAX: usize = 8192;

/// Runs the futures of `work` concurrently. After a failure, those that have begun finish, and no others begin.
///
/// A future is large, so it exists only while it runs.
pub(crate) struct Concurrent<I, T> {
    work: I,
    tasks: VecDeque<JoinHandle<Result<T, Failure>>>,
    /// It is closed when no more work is to begin.
    task_slots: Arc<Semaphore>,
}

impl<I, T> Concurrent<I, T>
where
    I: Iterator<Item: Future<Output = Result<T, Failure>> + Send + 'static>,
    T: Send + 'static,
{
    pub(crate) fn new(work: I) -> Self {
        Self {
            work,
            tasks: VecDeque::new(),
            task_slots: Arc::new(Semaphore::new(RUNNING_MAX)),
        }
    }

    pub(crate) async fn next(&mut self) -> Option<Result<T, Failure>> {
        loop {
            let has_room = self.tasks.len() < TASKS_MAX;
            let slot = Arc::clone(&self.task_slots).acquire_owned();
            tokio::select! {
                biased;
                Ok(slot) = slot, if has_room => self.begin_next(slot),
                Some(ended) = async { Some(self.tasks.front_mut()?.await) } => {
                    self.tasks.pop_front();
                    let interrupted = |error| Err(Failure::new("the work on a domain was interrupted", error));
                    return Some(ended.unwrap_or_else(interrupted));
                }
                else => return None,
            }
        }
    }

    fn begin_next(&mut self, slot: OwnedSemaphorePermit) {
        // Without the box, a finished task would keep the memory of its future until its result is taken.
        let Some(work) = self.work.next().map(Box::pin) else {
            return self.task_slots.close();
        };
        let task = async move { work.await.inspect_err(|_| slot.semaphore().close()) };
        self.tasks.push_back(tokio::spawn(task));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_slow_domain_holds_up_no_other_and_keeps_its_place() {
        static LAST_IS_DONE: Notify = Notify::const_new();
        let mut results = Concurrent::new((0..=1000).map(|number| async move {
            match number {
                0 => LAST_IS_DONE.notified().await,
                1000 => LAST_IS_DONE.notify_one(),
                _ => {}
            }
            Ok(number)
        }));
        for number in 0..=1000 {
            assert_eq!(results.next().await.and_then(Result::ok), Some(number));
        }
        assert!(results.next().await.is_none());
    }

    #[tokio::test]
    async fn work_takes_no_memory_before_it_begins() {
        static EXISTING: AtomicUsize = AtomicUsize::new(0);
        let mut results = Concurrent::new((0..2 * TASKS_MAX).map(|_| {
            assert!(EXISTING.fetch_add(1, Ordering::Relaxed) < RUNNING_MAX);
            async { Ok(EXISTING.fetch_sub(1, Ordering::Relaxed)) }
        }));
        let mut count = 0;
        while let Some(result) = results.next().await {
            count += usize::from(result.is_ok());
        }
        assert_eq!(count, 2 * TASKS_MAX);
    }

    #[tokio::test]
    async fn after_a_failure_all_work_that_began_has_a_result() {
        static BEGUN: AtomicUsize = AtomicUsize::new(0);
        let mut results = Concurrent::new((0..1000).map(|number| async move {
            BEGUN.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            match number {
                3 => Err(Failure::new("not changed", "no quorum")),
                _ => Ok(()),
            }
        }));
        let mut count = 0;
        while let Some(result) = results.next().await {
            assert_eq!(result.is_err(), count == 3);
            count += 1;
        }
        assert_eq!(count, BEGUN.load(Ordering::Relaxed));
        assert!((4..1000).contains(&count), "{count}");
    }
}
