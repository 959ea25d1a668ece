//! Does the same work for many domains at a time, and returns the results in order.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use crate::failure::Failure;

/// The domains in progress at a time. Each waits for the DNS or a quorum, and simultaneous changes share a log entry.
const RUNNING_MAX: usize = 128;

/// The limit for spawned tasks, finished ones included. It is high so that one slow domain does not stall the rest.
const TASKS_MAX: usize = 8192;

/// Runs the futures of `work` concurrently. After a failure, those that have begun finish, and no others begin.
pub(crate) struct Concurrent<I, T> {
    work: I,
    /// `None` from a task: its work did not begin.
    tasks: VecDeque<JoinHandle<Option<Result<T, Failure>>>>,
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
            for work in self.work.by_ref().take(TASKS_MAX - self.tasks.len()) {
                let task_slots = Arc::clone(&self.task_slots);
                self.tasks.push_back(tokio::spawn(async move {
                    let _slot = task_slots.acquire().await.ok()?;
                    Some(work.await.inspect_err(|_| task_slots.close()))
                }));
            }
            match self.tasks.pop_front()?.await {
                Ok(None) => {}
                Ok(result) => return result,
                Err(error) => {
                    return Some(Err(Failure::new(
                        "the work on a domain was interrupted",
                        error,
                    )));
                }
            }
        }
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
