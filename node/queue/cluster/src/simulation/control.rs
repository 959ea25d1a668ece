//! Controls the hosts of a running scenario.

use std::sync::Arc;

use holdfast_system::simulated::enter;
use parking_lot::Mutex;

use super::Simulation;
use crate::Replica;

impl Simulation {
    /// Steps until the condition is true or the time is over. Returns whether it became true.
    pub(crate) fn until(&mut self, ms: u64, is_so: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + ms;
        while self.now < end {
            if is_so(self) {
                return true;
            }
            self.step();
        }
        false
    }

    pub(crate) fn replica(&self, host: usize) -> Option<Replica> {
        self.hosts[host].replica.lock().clone()
    }

    /// Runs work on a host. `None` if it takes too long.
    pub(crate) fn on<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        host: usize,
        ms: u64,
        work: impl FnOnce(Replica) -> F + Send + 'static,
    ) -> Option<T> {
        let done: Arc<Mutex<Option<T>>> = Arc::default();
        let replica = self.replica(host).unwrap();
        let (runtime, machine) = self.hosts[host].running.as_ref().unwrap();
        enter(Some(machine.clone()));
        runtime.spawn({
            let done = done.clone();
            async move {
                let came = work(replica).await;
                *done.lock() = Some(came);
            }
        });
        enter(None);
        self.until(ms, |_| done.lock().is_some());
        done.lock().take()
    }
}
