//! Limits how many tests of one binary run at the same time.
//!
//! The machine has some places for each core. A test takes places according to the load of its clusters, and waits
//! until they are free. So the cores are busy while other tests wait for elections, leases and timers.

use std::num::NonZero;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// A cluster of three that mostly waits uses a tenth of a core, and more while it starts.
const PLACES_OF_A_CORE: usize = 4;

/// The soak sets this for a test that runs beside the processes of other tests.
pub const BESIDE_VARIABLE: &str = "HOLDFAST_TEST_BESIDE_OTHERS";

/// The exit code of such a test if it must run alone (`EX_TEMPFAIL`). The soak starts it again later.
pub const MUST_BE_ALONE: i32 = 75;

/// The number of taken places.
static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

/// The places of a test, until it is dropped. Then it says how long the test took; the time that cargo reports
/// has the wait in it.
#[must_use]
#[derive(Debug)]
pub struct Turn {
    places: usize,
    waited: Duration,
    begun: Instant,
}

impl Turn {
    fn wait_for(places: usize) -> Self {
        let asked = Instant::now();
        let is_full = |taken: &mut usize| *taken + places > all();
        let mut taken = taken();
        FREED.wait_while(&mut taken, is_full);
        *taken += places;
        Self {
            places,
            waited: asked.elapsed(),
            begun: Instant::now(),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *taken() -= self.places;
        FREED.notify_all();
        let (waited, took) = (self.waited.as_secs_f64(), self.begun.elapsed());
        let took = took.as_secs_f64();
        eprintln!("  took {took:.1} s, after {waited:.1} s for its turn");
    }
}

fn taken() -> MutexGuard<'static, usize> {
    TAKEN.lock()
}

fn all() -> usize {
    PLACES_OF_A_CORE * available_parallelism().map_or(1, NonZero::get)
}

/// For a test with time limits that other load would affect. No other test runs at the same time.
pub fn alone() -> Turn {
    if std::env::var_os(BESIDE_VARIABLE).is_some() {
        std::process::exit(MUST_BE_ALONE);
    }
    Turn::wait_for(all())
}

/// For a test with a cluster that works all the time: mail comes in while nodes fail and catch up. Each message
/// takes some ten milliseconds of a core.
pub fn under_load() -> Turn {
    Turn::wait_for(3)
}

/// For a test that mostly waits for elections, leases and timers.
pub fn beside_others() -> Turn {
    Turn::wait_for(1)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[test]
    fn no_more_run_than_have_places_and_one_alone_has_them_all() {
        let busy = AtomicUsize::new(0);
        let play = |turn: fn() -> Turn| {
            let turn = turn();
            let places = turn.places;
            let before = busy.fetch_add(places, Ordering::SeqCst);
            assert!(before + places <= all(), "{before} places were taken");
            thread::sleep(Duration::from_millis(2));
            busy.fetch_sub(places, Ordering::SeqCst);
        };
        let play = &play;
        thread::scope(|scope| {
            for _ in 0..20 {
                for turn in [alone, under_load, beside_others] {
                    scope.spawn(move || play(turn));
                }
            }
        });
        assert_eq!(*taken(), 0);
    }
}
