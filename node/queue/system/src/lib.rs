//! Access to the machine. This file has the clock and random bytes. The modules have tasks (`task.rs`), thread pools
//! (`compute.rs`), periodic work (`ticker.rs`), fair locks (`turns.rs`), the limit on open files (`open_files.rs`) and
//! the log (`log.rs`).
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
mod task;
pub mod ticker;
pub mod turns;

use holdfast_mail::Timestamp;

pub use task::{blocking, spawn, vital};

/// The wall clock. Only logs and texts for people may depend on it.
pub fn now() -> Timestamp {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(now) = simulated::now() {
        return now;
    }
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    Timestamp(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
}

/// Random bytes from the system. Without them, ids and secrets could be guessed, so the process ends.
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
