//! Controls the hosts of a running simulation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_net::simulated::Switch;
use holdfast_system::simulated::{Machine, enter};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::disk::copy;
use super::host::Host;
use super::{Shared, Simulation};
use crate::Replica;

impl Simulation {
    /// Milliseconds since the beginning.
    pub fn now(&self) -> u64 {
        self.now
    }

    pub fn switch(&self) -> &Switch {
        &self.switch
    }

    pub fn history(&self) -> &Shared {
        &self.history
    }

    /// A new host without power.
    pub fn add_host(&mut self) -> usize {
        let host = self.hosts.len();
        self.switch.down(host);
        self.hosts.push(Host {
            dir: self.dir.path().join(host.to_string()),
            life: 0,
            running: None,
            replica: Arc::default(),
            exit: Arc::default(),
            up_at: 0,
            paused_until: 0,
            spoiled: 0,
            stepped: 0,
            last_seen: Default::default(),
            stays_off: true,
        });
        std::fs::create_dir_all(&self.hosts[host].dir).unwrap();
        host
    }

    pub fn power_on(&mut self, host: usize) {
        self.hosts[host].stays_off = false;
    }

    /// The host stays off until [`Self::power_on`].
    pub fn power_off(&mut self, host: usize) {
        self.crash(host, 0, false);
        self.hosts[host].stays_off = true;
    }

    /// A copy of the host's disk, as a power failure would leave it now.
    pub fn disk_image(&self, host: usize) -> PathBuf {
        let image = self.dir.path().join(format!("image-{host}-{}", self.now));
        copy(&self.hosts[host].dir, &image);
        image
    }

    /// Gives a host without power an image as its disk.
    pub fn replace_disk(&mut self, host: usize, image: &Path) {
        assert!(self.hosts[host].running.is_none());
        self.hosts[host].dir = image.to_owned();
    }

    /// Hosts that start from now on have wall clocks that are so much later.
    pub fn skip_hours(&mut self, hours: u64) {
        self.skipped += hours * 3_600_000;
        self.history.lock().a_day_has_passed();
    }

    /// The processes that have ended by themselves since the last call, with their reasons.
    pub fn take_exits(&mut self) -> Vec<(usize, String)> {
        std::mem::take(&mut self.exits)
    }

    /// `None` while the host is down.
    pub fn machine_of(&self, host: usize) -> Option<&Machine> {
        Some(&self.hosts[host].running.as_ref()?.1)
    }

    /// Begins work on a host. `None`: the host is down. A crash cancels the work.
    pub fn spawn_on<T: Send + 'static>(
        &self,
        host: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        Some(self.hosts[host].running.as_ref()?.0.spawn(work))
    }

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

    pub fn replica(&self, host: usize) -> Option<Replica> {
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
