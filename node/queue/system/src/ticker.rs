//! Ticker for periodic work. A *pass* is one iteration of a task's loop. In a sandbox, which is a test cluster, a test
//! can trigger a pass of all tasks and wait for its end.
//!
//! A test that wants to show that nothing happens must know that every task has had its chance. So each periodic task
//! waits through its [`Ticker`]. Outside a sandbox no pass is ever asked for, and the tasks keep their own times.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often [`Tasks::run_a_pass`] checks which tasks have finished.
const POLL_EVERY: Duration = Duration::from_millis(5);

static OF_THE_PROCESS: OnceLock<Tasks> = OnceLock::new();

/// The periodic tasks of a sandbox's node.
#[derive(Default)]
pub struct Tasks {
    /// The number of the last pass that was asked for.
    asked: watch::Sender<u64>,
    all: Mutex<Vec<Weak<Progress>>>,
}

struct Progress {
    task: &'static str,
    /// The number of the last pass that the task has finished.
    finished: AtomicU64,
}

impl Tasks {
    /// The tasks of this process. Only tasks that start after the first call are registered.
    pub fn of_the_process() -> &'static Self {
        OF_THE_PROCESS.get_or_init(Self::default)
    }

    /// Makes every task begin a pass, and waits for its end. Returns the tasks that have not finished within `limit`.
    pub async fn run_a_pass(&self, limit: Duration) -> BTreeSet<&'static str> {
        let mut pass = 0;
        let begun = Instant::now();
        self.asked.send_modify(|asked| {
            *asked += 1;
            pass = *asked;
        });
        loop {
            let unfinished = self.unfinished(pass);
            if unfinished.is_empty() || begun.elapsed() >= limit {
                return unfinished;
            }
            sleep(POLL_EVERY).await;
        }
    }

    fn unfinished(&self, pass: u64) -> BTreeSet<&'static str> {
        let all = self.all.lock();
        let running = all.iter().filter_map(Weak::upgrade);
        let behind = running.filter(|it| it.finished.load(Ordering::Acquire) < pass);
        behind.map(|it| it.task).collect()
    }

    fn add(&self, task: &'static str) -> Registration {
        let finished = AtomicU64::new(0);
        let progress = Arc::new(Progress { task, finished });
        let mut all = self.all.lock();
        if all.len() == all.capacity() {
            all.retain(|it| it.strong_count() > 0);
        }
        all.push(Arc::downgrade(&progress));
        Registration {
            progress,
            asked: self.asked.subscribe(),
            begun: 0,
        }
    }
}

/// Where a periodic task waits between its passes. A one-off task only keeps a ticker, and a sandbox then waits until
/// the task ends.
pub struct Ticker(Option<Registration>);

struct Registration {
    progress: Arc<Progress>,
    asked: watch::Receiver<u64>,
    /// The number of the last pass that the task has begun.
    begun: u64,
}

impl Ticker {
    /// `task` is the name that is reported if the task does not finish a pass.
    pub fn for_task(task: &'static str) -> Self {
        Self(OF_THE_PROCESS.get().map(|tasks| tasks.add(task)))
    }

    /// Whether a sandbox waits for the end of this task's pass.
    pub fn is_awaited(&self) -> bool {
        let is_open = |it: &Registration| it.progress.finished.load(Ordering::Relaxed) < it.begun;
        self.0.as_ref().is_some_and(is_open)
    }

    /// Waits for the end of `delay`, or until a pass is asked for. The call marks the previous pass as finished.
    pub async fn after(&mut self, delay: impl Future) {
        tokio::select! {
            biased;
            () = self.asked(false) => {}
            _ = delay => {}
        }
    }

    /// Waits until a pass is asked for. The call marks the previous pass as finished, unless the task `is_busy` with
    /// work that it has handed to other tasks. Safe to cancel.
    pub async fn asked(&mut self, is_busy: bool) {
        let Some(task) = &mut self.0 else {
            return pending().await;
        };
        let begun = task.begun;
        if !is_busy {
            task.progress.finished.store(begun, Ordering::Release);
        }
        let asked = task.asked.wait_for(|asked| *asked > begun).await;
        match asked.map(|asked| *asked) {
            Ok(asked) => task.begun = asked,
            Err(_) => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_pass_that_was_under_way_does_not_count() {
        let tasks = Tasks::default();
        let done = Arc::new(AtomicU64::new(0));
        let mut ticker = Ticker(Some(tasks.add("slow")));
        let count = done.clone();
        tokio::spawn(async move {
            loop {
                sleep(10 * SECOND).await;
                count.fetch_add(1, Ordering::Relaxed);
                ticker.after(sleep(HOUR)).await;
            }
        });
        sleep(SECOND).await;
        assert_eq!(tasks.run_a_pass(60 * SECOND).await, [].into());
        assert_eq!(done.load(Ordering::Relaxed), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_task_is_named_and_one_that_has_ended_is_not() {
        let tasks = Tasks::default();
        drop(tasks.add("ended"));
        for (task, is_busy) in [("idle", false), ("busy", true)] {
            let mut ticker = Ticker(Some(tasks.add(task)));
            tokio::spawn(async move {
                loop {
                    ticker.asked(is_busy).await;
                }
            });
        }
        assert_eq!(tasks.run_a_pass(SECOND).await, ["busy"].into());
    }
}
