//! The environment of the cluster: node processes, senders, and the primaries of two domains.

mod alone;
mod barrier;
mod disk;
mod faulty_disk;
mod flood;
mod letter;
mod loss;
mod machines;
mod memory;
mod name_servers;
mod network;
mod newcomer;
mod ports;
mod primary;
mod probe;
mod relay;
mod run;
mod sandbox;
mod sender;
mod server;
mod watch;
mod wire;
mod world;

pub use alone::{BESIDE_VARIABLE, MUST_BE_ALONE, be_alone};
pub use disk::{Disk, Quota};
pub use faulty_disk::{Calls, FaultyDisk, Lapse};
pub use flood::{Flood, PESTS, Pest};
pub use letter::Letter;
pub(crate) use letter::{ANSWER, FULL};
pub use loss::Loss;
pub use machines::{DISK_BYTES, DISK_FREE_MIN_BYTES, Machine, Size};
pub use memory::Memory;
pub use name_servers::DnsFailure;
pub(crate) use network::SENDERS_ADDRESS;
pub use network::{DNS, Network};
pub use newcomer::Newcomer;
pub use ports::listen;
pub use primary::{Behaviour, Block, Primary};
pub use probe::Page;
pub use relay::Quality;
pub use run::{Ailment, DOMAINS, Run};
pub(crate) use sandbox::ask;
pub use sandbox::{Node, Sandbox, binary as node_binary};
pub use sender::{Load, Session, Unfinished};
pub use server::Server;
pub use world::{apart, have_address, in_its_own_world};

use std::time::{Duration, Instant};

/// A port that is free now.
#[must_use]
pub fn free_port() -> u16 {
    ports::free(1)
}

/// Between two looks at what is waited for: three times as long as the look took, so that commands, each of which
/// is a process, leave the cores to the nodes.
const LOOK_AGAIN_MIN: Duration = Duration::from_millis(50);
const LOOK_AGAIN_MAX: Duration = Duration::from_millis(500);

/// Waits until `done` returns a value.
///
/// # Panics
/// `done` returns nothing within `limit`. `what` names the expected event.
pub fn wait_for<T>(what: &str, limit: Duration, mut done: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        let look = Instant::now();
        if let Some(found) = done() {
            return found;
        }
        assert!(
            begun.elapsed() < limit,
            "{what} did not come within {limit:?}"
        );
        std::thread::sleep((look.elapsed() * 3).clamp(LOOK_AGAIN_MIN, LOOK_AGAIN_MAX));
    }
}

/// Waits until `so_far` reaches `count`. `limit` is for each step and not for all of them, because the time for
/// much work depends on the machine and on the other tests.
///
/// # Panics
/// The number does not grow within `limit`. `what` names the things that are counted.
pub fn wait_for_many(count: usize, what: &str, limit: Duration, mut so_far: impl FnMut() -> usize) {
    let mut most = 0;
    while most < count {
        let more = format!("more than {most} of {count} {what}");
        most = wait_for(&more, limit, || Some(so_far()).filter(|now| *now > most));
        if most < count {
            std::thread::sleep(LOOK_AGAIN_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With no time at all, each look must find progress.
    fn wait_for_five(numbers: &[usize]) -> usize {
        let mut numbers = numbers.iter();
        let next = || *numbers.next().expect("no more looks than numbers");
        wait_for_many(5, "things", Duration::ZERO, next);
        numbers.len()
    }

    #[test]
    fn much_work_may_take_longer_than_the_limit_while_it_goes_on() {
        assert_eq!(wait_for_five(&[1, 2, 4, 5, 6]), 1, "numbers left");
    }

    #[test]
    #[should_panic(expected = "more than 2 of 5 things did not come")]
    fn work_that_stands_still_ends_the_wait() {
        wait_for_five(&[1, 2, 2, 5]);
    }
}
