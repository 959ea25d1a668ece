//! The machines of a simulation. They all run on one thread, one after the other.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use holdfast_mail::Timestamp;
use tokio::sync::Notify;
use tokio::time::Instant;

thread_local! {
    static HERE: RefCell<Option<Arc<Machine>>> = const { RefCell::new(None) };
}

/// One simulated machine, from one start to the next crash.
#[derive(Debug)]
pub struct Machine {
    /// The number of the host in the simulation.
    pub host: usize,
    /// The time on tokio's clock when the machine started, and the time on its wall clock then, in milliseconds.
    started: Instant,
    wall: u64,
    /// The error of the machine's wall clock, milliseconds.
    skew: AtomicI64,
    rng_state: AtomicU64,
    disk_fails: AtomicBool,
    /// How much longer each flush takes, milliseconds.
    flush_delay: AtomicU64,
    /// Wakes the flushers, which are tasks here.
    pub disk_has_work: Notify,
    /// The newest feature level that the machine's program knows. Zero: the real one.
    pub pretended_level: AtomicU32,
}

impl Machine {
    pub fn new(host: usize, started: Instant, wall: u64, seed: u64) -> Self {
        Self {
            host,
            started,
            wall,
            skew: AtomicI64::new(0),
            rng_state: AtomicU64::new(seed),
            disk_fails: AtomicBool::new(false),
            flush_delay: AtomicU64::new(0),
            disk_has_work: Notify::new(),
            pretended_level: AtomicU32::new(0),
        }
    }

    /// Makes the next flush to the disk fail.
    pub fn fail_disk(&self) {
        self.disk_fails.store(true, Ordering::Relaxed);
    }

    pub fn take_disk_failure(&self) -> bool {
        self.disk_fails.swap(false, Ordering::Relaxed)
    }

    pub fn delay_flushes(&self, millis: u64) {
        self.flush_delay.store(millis, Ordering::Relaxed);
    }

    pub fn flush_delay(&self) -> u64 {
        self.flush_delay.load(Ordering::Relaxed)
    }

    pub fn set_skew(&self, millis: i64) {
        self.skew.store(millis, Ordering::Relaxed);
    }

    /// The next 64 random bits (SplitMix64).
    pub fn roll(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        mix(self
            .rng_state
            .fetch_add(STEP, Ordering::Relaxed)
            .wrapping_add(STEP))
    }
}

/// The finalizer of SplitMix64.
pub fn mix(z: u64) -> u64 {
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Runs the code of this thread on `machine` from now on.
pub fn enter(machine: Option<Arc<Machine>>) {
    HERE.with_borrow_mut(|here| *here = machine);
}

pub fn here() -> Option<Arc<Machine>> {
    HERE.with_borrow(Clone::clone)
}

pub fn is_here() -> bool {
    HERE.with_borrow(Option::is_some)
}

pub fn now() -> Option<Timestamp> {
    let machine = here()?;
    let since = u64::try_from(machine.started.elapsed().as_millis()).unwrap_or(u64::MAX);
    let skew = machine.skew.load(Ordering::Relaxed);
    Some(Timestamp(
        (machine.wall + since).saturating_add_signed(skew),
    ))
}

/// Fills `bytes` with the machine's random numbers, if this thread has a machine.
pub fn fill(bytes: &mut [u8]) -> bool {
    let Some(machine) = here() else {
        return false;
    };
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&machine.roll().to_le_bytes()[..chunk.len()]);
    }
    true
}
