//! Starts tasks.
//!
//! tokio's code for a task is compiled anew for each type of future or closure, which is once for each call. These
//! functions box the work first, so that the calls share that code.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// As `tokio::spawn`.
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task.boxed())
}

/// Runs work that waits for a disk on a thread where it does not block other tasks.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(any(test, feature = "simulation"))]
    if crate::simulated::is_here() {
        return Ok(work());
    }
    let (sender, mut result) = oneshot::channel();
    let working = spawn_blocking(Box::new(move || drop(sender.send(work()))));
    working.await.map_err(io::Error::other)?;
    result.try_recv().map_err(io::Error::other)
}

pub(crate) fn spawn_blocking(work: Box<dyn FnOnce() + Send>) -> JoinHandle<()> {
    tokio::task::spawn_blocking(work)
}

/// Runs an essential task. If it panics, `fatal` ends the process, which would otherwise still look healthy.
pub async fn vital(part: impl Future<Output = ()>, fatal: Arc<dyn Fn(String) + Send + Sync>) {
    if AssertUnwindSafe(part).catch_unwind().await.is_err() {
        fatal("a part of it has panicked, and the message above says where".into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_runs_on_another_thread() {
        let thread = blocking(|| std::thread::current().id()).await;
        assert_ne!(thread.unwrap(), std::thread::current().id());
    }

    #[tokio::test]
    async fn a_panic_of_blocking_work_is_an_error_with_its_message() {
        let error = blocking::<()>(|| panic!("a bug")).await.unwrap_err();
        assert!(error.to_string().contains("a bug"), "{error}");
    }
}
