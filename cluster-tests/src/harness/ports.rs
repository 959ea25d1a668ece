//! Ports for servers that start and stop during a test.

use std::collections::BTreeSet;
use std::net::TcpListener;

use parking_lot::Mutex;

use crate::random::Random;

/// The lowest port. It is below 15000, where `holdfast dev` looks for free ports, because the port of a test's
/// server must not be taken while the server is down. It is also below 32768, where Linux takes the ports of
/// outgoing connections from.
const FIRST: u64 = 10_000;
const LAST: u64 = 14_900;

/// The ports that this process has given out. Two tests at once may both not listen yet.
static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// The first of `count` consecutive ports that are free now and that this process has not given out before. The
/// seed does not decide, because two runs with one seed may run at the same time.
pub(crate) fn free(count: u16) -> u16 {
    let clock = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.as_nanos() as u64);
    let mut random = Random::new(clock ^ u64::from(std::process::id()) << 32);
    let mut given = GIVEN.lock();
    loop {
        let first = random.between(FIRST, LAST) as u16;
        let mut ports = first..first + count;
        let is_free = |port| TcpListener::bind(("0.0.0.0", port)).is_ok();
        if ports
            .clone()
            .all(|port| !given.contains(&port) && is_free(port))
        {
            given.extend(&mut ports);
            return first;
        }
    }
}
