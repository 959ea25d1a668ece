//! All waits of the tests. A wait fails when what it waits for has not moved for [`PATIENCE`], or after five minutes.
//! It measures no speed: [`within`](super::within) does that.

use std::fmt::{self, Debug};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Longer than the timers of one minute that a node has, and shorter than those of two.
pub const PATIENCE: Duration = Duration::from_secs(90);

const LIMITS: Limits = Limits {
    standstill: PATIENCE,
    total: Duration::from_secs(300),
};

const LOOK_AGAIN_MIN: Duration = Duration::from_millis(50);
const LOOK_AGAIN_MAX: Duration = Duration::from_millis(500);

/// Waits until `done` returns a value.
///
/// # Panics
/// The wait fails. `what` names the expected event.
#[track_caller]
pub fn wait_for<T>(what: &str, done: impl FnMut() -> Option<T>) -> T {
    wait_for_timer(what, Duration::ZERO, done)
}

/// Waits for what a node does only after `timer`, which moving its clock does not shorten. The patience begins when
/// the timer is over.
#[track_caller]
pub fn wait_for_timer<T>(what: &str, timer: Duration, mut done: impl FnMut() -> Option<T>) -> T {
    let limits = Limits {
        standstill: timer + LIMITS.standstill,
        total: timer + LIMITS.total,
    };
    expect(what, limits.wait(|| done().ok_or("nothing")))
}

/// Waits until `so_far` reaches `count`.
///
/// # Panics
/// The wait fails. `what` names the things that are counted.
#[track_caller]
pub fn wait_for_many(count: usize, what: &str, mut so_far: impl FnMut() -> usize) {
    let mut most = 0;
    wait_while_moving(&format!("{count} {what}"), || {
        most = most.max(so_far());
        if most >= count { Ok(()) } else { Err(most) }
    });
}

/// Waits until `look` returns a value. Until then it returns how far things are, and each change of that is movement.
#[track_caller]
pub fn wait_while_moving<T, S: PartialEq + Debug>(
    what: &str,
    look: impl FnMut() -> Result<T, S>,
) -> T {
    expect(what, LIMITS.wait(look))
}

/// Does what [`wait_while_moving`] does, for a test that goes on after a failed wait: the rules then say what is
/// missing.
pub fn wait_without_failing<T, S: PartialEq>(look: impl FnMut() -> Result<T, S>) -> Option<T> {
    LIMITS.wait(look).ok()
}

#[track_caller]
fn expect<T, S: Debug>(what: &str, waited: Result<T, Failure<S>>) -> T {
    match waited {
        Ok(found) => found,
        Err(failure) => panic!("{what} did not come: {failure}"),
    }
}

#[derive(Clone, Copy)]
struct Limits {
    standstill: Duration,
    total: Duration,
}

#[derive(Debug)]
struct Failure<S> {
    waited: Duration,
    unmoved: Duration,
    last_seen: S,
}

impl<S: Debug> fmt::Display for Failure<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "waited {:.0?}, the last {:.0?} of them at {:?}",
            self.waited, self.unmoved, self.last_seen
        )
    }
}

impl Limits {
    fn wait<T, S: PartialEq>(
        self,
        mut look: impl FnMut() -> Result<T, S>,
    ) -> Result<T, Failure<S>> {
        let begun = Instant::now();
        let mut moved = begun;
        let mut before = None;
        loop {
            let looked = Instant::now();
            let seen = match look() {
                Ok(found) => return Ok(found),
                Err(seen) => seen,
            };
            if before.as_ref() != Some(&seen) {
                moved = looked;
            }
            // Both end where the last look began, so that a slow look is followed by another one.
            let waited = looked - begun;
            let unmoved = looked - moved;
            if unmoved > self.standstill || waited > self.total {
                return Err(Failure {
                    waited,
                    unmoved,
                    last_seen: seen,
                });
            }
            before = Some(seen);
            sleep(pause(looked.elapsed(), waited));
        }
    }
}

/// The time between two looks. Most looks start a process, which takes a core from the nodes. So the pause grows with
/// the time that a look takes, and with the length of the wait.
fn pause(look: Duration, waited: Duration) -> Duration {
    (look * 3)
        .max(waited / 4)
        .clamp(LOOK_AGAIN_MIN, LOOK_AGAIN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each look must find movement.
    const IMPATIENT: Limits = Limits {
        standstill: Duration::ZERO,
        total: Duration::MAX,
    };

    /// Waits for the number 5. The error is the number at which the wait failed.
    fn wait_for_five(limits: Limits, numbers: &[u32]) -> Result<(), u32> {
        let mut numbers = numbers.iter();
        let look = || match numbers.next().expect("no more looks than numbers") {
            5 => Ok(()),
            other => Err(*other),
        };
        limits.wait(look).map_err(|failure| failure.last_seen)
    }

    #[test]
    fn work_may_take_longer_than_the_patience_while_it_moves() {
        assert_eq!(wait_for_five(IMPATIENT, &[1, 2, 4, 5]), Ok(()));
    }

    #[test]
    fn work_that_stands_still_ends_the_wait() {
        assert_eq!(wait_for_five(IMPATIENT, &[1, 2, 2, 5]), Err(2));
    }

    #[test]
    fn work_that_moves_without_an_end_ends_the_wait() {
        let limits = Limits {
            standstill: Duration::MAX,
            total: LOOK_AGAIN_MIN / 2,
        };
        assert!(wait_for_five(limits, &[1, 2, 3, 4, 5]).is_err());
    }

    #[test]
    fn a_count_may_pass_what_is_waited_for() {
        let mut numbers = [1, 0, 7, 8].into_iter();
        wait_for_many(5, "things", || numbers.next().expect("a number"));
        assert_eq!(numbers.next(), Some(8));
    }
}
