//! The threads of consensus and of the cluster port.
//!
//! These threads have their own runtime. So no other task can delay a heartbeat, whatever clients send, or use up the
//! blocking threads that consensus needs for the disk.

use std::io;
use std::panic::resume_unwind;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// The threads and their tasks end when this is dropped.
pub(super) struct ConsensusThreads {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl ConsensusThreads {
    pub(super) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.thread_name("consensus").enable_all().build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// A simulated host has only one thread.
    #[cfg(test)]
    pub(super) fn of_this_runtime() -> Self {
        Self {
            handle: Handle::current(),
            runtime: None,
        }
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs `work` on these threads. The tasks that it starts run there too.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let done = AbortOnDropHandle::new(self.handle.spawn(work)).await;
        // The runtime outlives this call, so the task was not cancelled.
        done.unwrap_or_else(|error| resume_unwind(error.into_panic()))
    }
}

impl Drop for ConsensusThreads {
    /// Waits for the threads, because they must not use a database while the process ends. tokio allows that only
    /// outside of a runtime.
    fn drop(&mut self) {
        let runtime = self.runtime.take();
        std::thread::scope(|scope| drop(scope.spawn(|| drop(runtime))));
    }
}
