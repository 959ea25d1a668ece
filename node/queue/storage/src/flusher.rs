//! Group commit: one thread flushes, and calls the callbacks in the order of their writes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use futures::FutureExt;
use holdfast_mail::mutant;
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use crate::cost::Cost;
use crate::{Options, Severity};

/// How long the thread waits for another write before it calls `after` with [`Moment::Idle`].
const IDLE: Duration = Duration::from_secs(1);

/// How long the flushes of a node's stores take. Clones are cheap and share it.
#[derive(Clone, Debug)]
pub struct FlushTimes {
    histogram: Histogram,
    /// The latest flush of each store, by its directory.
    latest: Arc<Mutex<BTreeMap<PathBuf, Latest>>>,
}

#[derive(Debug, Default)]
struct Latest {
    running_since: Option<Instant>,
    last_took: Duration,
}

impl Default for FlushTimes {
    fn default() -> Self {
        // From 0.25 ms, for a disk with a protected cache, to about 4 s, for a failing disk.
        let histogram = Histogram::new(exponential_buckets(0.00025, 2.0, 15));
        Self {
            histogram,
            latest: Arc::default(),
        }
    }
}

impl FlushTimes {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "disk_flush_seconds",
            "How long the disk took to make writes durable (fsync)",
            self.histogram.clone(),
        );
    }

    /// For how long a store has been waiting for its disk, in any step of its flusher.
    pub fn running(&self) -> Duration {
        let latest = self.latest.lock();
        let since = latest.values().filter_map(|it| it.running_since).min();
        since.map(|it| it.elapsed()).unwrap_or_default()
    }

    /// The longest time among the running flushes and the last one of each store.
    pub fn recent(&self) -> Duration {
        let running = self.running();
        let latest = self.latest.lock();
        let last_times = latest.values().map(|it| it.last_took);
        last_times.fold(running, Duration::max)
    }

    fn begin(&self, dir: &Path) {
        let mut latest = self.latest.lock();
        latest.entry(dir.to_owned()).or_default().running_since = Some(Instant::now());
    }

    fn end(&self, dir: &Path, moment: Moment) {
        if let Some(latest) = self.latest.lock().get_mut(dir)
            && let Some(since) = latest.running_since.take()
            // An idle step may have had nothing to write.
            && moment == Moment::Busy
        {
            latest.last_took = since.elapsed();
        }
    }
}

type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// When the work after a flush runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// Callers are waiting.
    Busy,
    /// No caller is waiting.
    Idle,
}

/// Dropping this flushes the pending writes and ends the thread.
pub(crate) struct Flusher {
    queue: Option<Sender<Callback>>,
    /// Callbacks that wait for a flush, and ask for none.
    passive: Arc<Mutex<Vec<Callback>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Flusher {
    /// `flush` makes everything durable that was written before the call. `after` runs after each successful flush,
    /// before its callbacks. It also runs once when no write has come for a while, and once at the end.
    pub(crate) fn start(
        name: &str,
        dir: PathBuf,
        options: Options,
        flush: impl Fn() -> io::Result<()> + Send + 'static,
        after: impl FnMut(Moment) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, waiting) = channel();
        let passive = Arc::<Mutex<Vec<Callback>>>::default();
        let running = run(waiting, passive.clone(), dir, options, flush, after);
        #[cfg(any(test, feature = "simulation"))]
        if holdfast_system::simulated::here().is_some() {
            holdfast_system::spawn(running);
            return Ok(Self {
                queue: Some(queue),
                passive,
                thread: Mutex::default(),
            });
        }
        let thread = std::thread::Builder::new()
            .name(name.into())
            .spawn(move || {
                running
                    .now_or_never()
                    .expect("only a simulation makes it yield")
            })?;
        Ok(Self {
            queue: Some(queue),
            passive,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Calls `done` after the next flush that another caller asks for.
    pub(crate) fn with_next_flush(&self, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        self.passive.lock().push(Box::new(done));
    }

    /// Calls `done` once everything written so far is durable.
    pub(crate) fn flushed(&self, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let done: Callback = Box::new(done);
        let refused = match &self.queue {
            Some(queue) => queue.send(done).err().map(|unsent| unsent.0),
            None => Some(done),
        };
        wake_simulated_flushers();
        // The thread ends before the handle only if a flush has failed.
        if let Some(done) = refused {
            done(Err(io::Error::other(
                "the store has failed and accepts no more writes",
            )));
        }
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        drop(self.queue.take());
        wake_simulated_flushers();
        let thread = self.thread.lock().take();
        // A callback may drop the last handle to the store. Then this code runs on the thread itself, which cannot
        // wait for its own end.
        let other = thread.filter(|thread| thread.thread().id() != std::thread::current().id());
        if let Some(Err(_)) = other.map(JoinHandle::join) {
            tracing::error!("the flusher ended in a panic");
        }
    }
}

/// The flusher. On a thread it blocks and never yields, so its first poll runs it to its end. It is a future only
/// so that a simulation can run the same loop as a task.
async fn run(
    mut waiting: Receiver<Callback>,
    passive: Arc<Mutex<Vec<Callback>>>,
    dir: PathBuf,
    options: Options,
    flush: impl Fn() -> io::Result<()>,
    mut after: impl FnMut(Moment) -> io::Result<()>,
) {
    let times = &options.flush_times;
    let mut idle = true;
    let mut last_shared: Option<Instant> = None;
    loop {
        let mut covered = Vec::new();
        let moment = match next_write(&mut waiting, if idle { Duration::MAX } else { IDLE }).await {
            Ok(first) => {
                // A woken thread preempts its writers, and would flush for each of them. So while flushes are shared,
                // the writers run first. This returns at once if no other thread wants the core.
                if last_shared.is_some_and(|at| at.elapsed() < IDLE) {
                    std::thread::yield_now();
                }
                // All of these were queued after their writes, so one flush covers them.
                covered.push(first);
                covered.extend(waiting.try_iter());
                if covered.len() > 1 {
                    last_shared = Some(Instant::now());
                }
                covered.append(&mut passive.lock());
                if mutant("acknowledged-before-flush") {
                    covered.drain(..).for_each(|done| done(Ok(())));
                }
                Moment::Busy
            }
            Err(RecvTimeoutError::Timeout) => Moment::Idle,
            Err(RecvTimeoutError::Disconnected) => {
                if let Err(error) = after(Moment::Idle).or_else(ignore_unless_final) {
                    options.failed(&dir, "the last flush", &error);
                }
                return;
            }
        };
        // All the work is timed, because new writes wait for all of it.
        if moment == Moment::Busy || !mutant("only-the-flush-is-timed") {
            times.begin(&dir);
        }
        let begun = Instant::now();
        let mut outcome = disk_latency(moment).await;
        if moment == Moment::Busy {
            Cost::Flushes.add(1);
            outcome = outcome.and_then(|()| flush());
            times.histogram.observe(begun.elapsed().as_secs_f64());
        }
        let outcome = outcome.and_then(|()| {
            let done = after(moment);
            idle = moment == Moment::Idle && done.is_ok();
            done.or_else(ignore_unless_final)
        });
        times.end(&dir, moment);
        match outcome {
            Ok(()) => covered.into_iter().for_each(|done| done(Ok(()))),
            Err(_) if mutant("flush-error-ignored") => {
                covered.into_iter().for_each(|done| done(Ok(())));
            }
            Err(error) => {
                // This comes first, because a callback may end the process.
                options.failed(&dir, "a flush", &error);
                for done in covered {
                    done(Err(io::Error::new(error.kind(), error.to_string())));
                }
                return;
            }
        }
    }
}

/// Filters an error of `after`. The flush itself has succeeded, so after a temporary error `after` is only retried.
fn ignore_unless_final(error: io::Error) -> io::Result<()> {
    match Severity::from_error(&error.to_string()) {
        Severity::Final => Err(error),
        _ => {
            tracing::warn!(
                "cannot write a durability mark now; trying again after the next flush: {error}"
            );
            Ok(())
        }
    }
}

#[allow(clippy::unused_async, reason = "a simulation waits")]
async fn next_write(
    waiting: &mut Receiver<Callback>,
    limit: Duration,
) -> Result<Callback, RecvTimeoutError> {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(machine) = holdfast_system::simulated::here() {
        use std::sync::mpsc::TryRecvError::{Disconnected, Empty};
        let begun = Instant::now();
        loop {
            match waiting.try_recv() {
                Ok(write) => return Ok(write),
                Err(Disconnected) => return Err(RecvTimeoutError::Disconnected),
                Err(Empty) if begun.elapsed() >= limit => return Err(RecvTimeoutError::Timeout),
                Err(Empty) => {}
            }
            let left = limit.saturating_sub(begun.elapsed());
            let _is_idle = tokio::time::timeout(left, machine.disk_has_work.notified()).await;
            tokio::time::sleep(Duration::from_millis(machine.roll() % 5)).await;
        }
    }
    waiting.recv_timeout(limit)
}

fn wake_simulated_flushers() {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(machine) = holdfast_system::simulated::here() {
        machine.disk_has_work.notify_waiters();
    }
}

/// In a simulation, takes the time of the simulated disk, which may hang, or fail a flush.
#[allow(
    clippy::unused_async,
    unused_variables,
    reason = "only a simulation needs them"
)]
async fn disk_latency(moment: Moment) -> io::Result<()> {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(machine) = holdfast_system::simulated::here() {
        let begun = Instant::now();
        let step = Duration::from_millis(1 + machine.roll() % 8);
        while begun.elapsed() < step.max(Duration::from_millis(machine.flush_delay())) {
            tokio::time::sleep(step).await;
        }
        if moment == Moment::Busy && machine.take_disk_failure() {
            return Err(io::Error::other("IO error: Input/output error"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_failed_flush_is_told_to_all_who_wait_and_nothing_is_flushed_again() {
        let dir = tempfile::tempdir().unwrap();
        let fatal = Arc::new(Mutex::new(Vec::new()));
        let options = Options {
            flush_times: FlushTimes::default(),
            failures: crate::Failures::default(),
            fatal: {
                let fatal = fatal.clone();
                Arc::new(move |why| fatal.lock().push(why))
            },
        };
        let (flushes, counted) = channel();
        let flush = move || {
            flushes.send(()).unwrap();
            Err(io::Error::other("Input/output error"))
        };
        let flusher = Flusher::start("test", dir.path().to_owned(), options, flush, |_| Ok(()));
        let flusher = flusher.unwrap();
        let (sender, results) = channel();
        for _ in 0..3 {
            let sender = sender.clone();
            flusher.flushed(move |result| sender.send(result).unwrap());
        }
        drop(sender);
        assert!(results.iter().all(|result| result.is_err()));
        drop(flusher);
        assert_eq!(counted.iter().count(), 1);
        assert_eq!(fatal.lock().len(), 1, "the process ends");
    }
}
