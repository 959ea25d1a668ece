//! Access to the machine. This file has the clock, random bytes and blocking work. The modules have thread pools
//! (`compute.rs`), periodic work (`ticker.rs`), the limit on open files (`open_files.rs`) and the log (`log.rs`).
//!
//! A simulation can replace the machine behind these functions. A test thread with a simulated machine gets the
//! time and the random numbers of that machine; every other thread gets the real ones. Elapsed time comes from
//! tokio's clock, which the simulation pauses itself.

pub mod compute;
pub mod failpoint;
pub mod last_copy;
pub mod log;
pub mod open_files;
pub mod pace;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;
pub mod ticker;

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use holdfast_mail::Timestamp;

/// The wall clock. Only logs and texts for people may depend on it.
#[must_use]
pub fn now() -> Timestamp {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(now) = simulated::now() {
        return now;
    }
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    Timestamp(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
}

/// Random bytes from the system. Without them, ids and secrets could be guessed, so the process ends.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    #[cfg(any(test, feature = "simulation"))]
    if simulated::fill(&mut bytes) {
        return bytes;
    }
    if let Err(error) = getrandom::fill(&mut bytes) {
        tracing::error!("the system gives no random numbers: {error}");
        log::flush();
        std::process::abort();
    }
    bytes
}

/// Runs work that waits for a disk on a thread where it does not block other tasks.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    #[cfg(any(test, feature = "simulation"))]
    if simulated::is_here() {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
}

/// Runs an essential task. If it panics, `fatal` ends the process, which would otherwise still look healthy.
pub async fn vital(part: impl Future<Output = ()>, fatal: Arc<dyn Fn(String) + Send + Sync>) {
    if AssertUnwindSafe(part).catch_unwind().await.is_err() {
        fatal("a part of it has panicked, and the message above says where".into());
    }
}

/// `tokio::select!`, which takes a random one of several ready branches. In a simulation it takes the first, so
/// that a run can be repeated.
#[cfg(not(feature = "simulation"))]
#[macro_export]
macro_rules! select {
    ($($branches:tt)*) => { tokio::select! { $($branches)* } };
}

/// `tokio::select!`, which takes a random one of several ready branches. In a simulation it takes the first, so
/// that a run can be repeated.
#[cfg(feature = "simulation")]
#[macro_export]
macro_rules! select {
    ($($branches:tt)*) => {
        if $crate::simulated::is_here() {
            tokio::select! { biased; $($branches)* }
        } else {
            tokio::select! { $($branches)* }
        }
    };
}
