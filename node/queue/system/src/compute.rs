//! Threads for CPU-bound work whose amount a remote client controls.
//!
//! On the threads of the runtime, such work would hold up the mail of all other senders. Each kind of work has a
//! [`Pool`] of its own, so that one kind cannot starve another. A pool borrows its few threads from tokio's blocking
//! pool, which has hundreds.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};
use tokio::task::JoinError;

use crate::task::spawn_blocking;

/// A limited number of threads with a bounded FIFO queue.
pub struct Pool {
    threads: Semaphore,
    jobs: Semaphore,
}

/// The pool takes no more jobs now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this server is too busy")]
pub struct Busy;

impl Pool {
    /// `jobs_max` counts the jobs that run and those that wait.
    pub const fn new(threads: usize, jobs_max: usize) -> Self {
        Self {
            threads: Semaphore::const_new(threads),
            jobs: Semaphore::const_new(jobs_max),
        }
    }

    /// Runs `work`. If the caller stops waiting, work that waits is dropped, and work that has begun keeps its thread.
    pub async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let _job = self.admit()?;
        self.run_on_thread(work).await
    }

    /// Runs a CPU-heavy future. The future occupies a thread only while it is polled.
    pub async fn drive<T: Send + 'static>(
        &'static self,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Busy> {
        let _job = self.admit()?;
        let woken = Arc::new(Woken::default());
        let mut job = Box::pin(job);
        loop {
            let waker = Waker::from(woken.clone());
            let step = move || match job.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(done) => Ok(done),
                Poll::Pending => Err(job),
            };
            job = match self.run_on_thread(step).await? {
                Ok(done) => return Ok(done),
                Err(unfinished) => unfinished,
            };
            woken.0.notified().await;
        }
    }

    fn admit(&self) -> Result<SemaphorePermit<'_>, Busy> {
        self.jobs.try_acquire().map_err(|_| Busy)
    }

    async fn run_on_thread<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        // The machines of a simulation share the pools and one thread.
        #[cfg(any(test, feature = "simulation"))]
        if crate::simulated::is_here() {
            return Ok(work());
        }
        let thread = self.threads.acquire().await.map_err(|_| Busy)?;
        let (sender, mut result) = oneshot::channel();
        // The work owns the permit. Otherwise a client that connects and disconnects could use any number of threads.
        let working = spawn_blocking(Box::new(move || {
            let _thread = thread;
            drop(sender.send(work()));
        }));
        if let Err(Ok(panic)) = working.await.map_err(JoinError::try_into_panic) {
            std::panic::resume_unwind(panic);
        }
        // Without a result, the process is ending.
        result.try_recv().map_err(|_| Busy)
    }
}

/// Tells [`Pool::drive`] that its job can go on. A wake-up that comes early is kept.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_client_that_disconnects_cannot_take_another_thread() {
        static POOL: Pool = Pool::new(1, 10);
        let (finish, finished) = mpsc::channel::<()>();
        let (begun, begin) = oneshot::channel();
        let first = POOL.run(move || {
            begun.send(()).unwrap();
            finished.recv()
        });
        tokio::select! {
            _ = first => unreachable!("it waits to be told"),
            begun = begin => begun.unwrap(),
        }
        assert_eq!(POOL.threads.available_permits(), 0);
        finish.send(()).unwrap();
        assert_eq!(POOL.run(|| 7).await, Ok(7));
    }

    #[tokio::test]
    async fn a_full_queue_refuses_at_once() {
        static POOL: Pool = Pool::new(1, 2);
        let (finish, finished) = mpsc::channel::<()>();
        let mut running = Box::pin(POOL.run(move || finished.recv().is_ok()));
        let mut waiting = Box::pin(POOL.run(|| true));
        assert!(poll!(&mut running).is_pending() && poll!(&mut waiting).is_pending());
        assert_eq!(POOL.run(|| true).await, Err(Busy));
        assert_eq!(POOL.drive(async { true }).await, Err(Busy));
        finish.send(()).unwrap();
        assert_eq!((running.await, waiting.await), (Ok(true), Ok(true)));
        assert_eq!(POOL.run(|| true).await, Ok(true));
    }

    #[tokio::test]
    async fn a_job_computes_on_another_thread_and_has_none_while_it_waits() {
        static POOL: Pool = Pool::new(1, 2);
        let (answer, answered) = oneshot::channel();
        let (asked, question) = oneshot::channel();
        let job = POOL.drive(async {
            let before = thread::current().id();
            asked.send(()).unwrap();
            answered.await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            [before, thread::current().id()]
        });
        let other = async {
            question.await.unwrap();
            POOL.run(|| answer.send(()).unwrap()).await.unwrap();
        };
        let (threads, ()) = tokio::join!(job, other);
        assert!(!threads.unwrap().contains(&thread::current().id()));
    }
}
