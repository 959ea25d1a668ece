//! Opens the windows of a new connection, so that no message has to wait for them.
//!
//! TCP begins with ten segments a round trip, and doubles that. So 3 MB need eight round trips on a new connection, and
//! less than two on one that has carried as much before. BBR remembers that through any pause. Other algorithms
//! forget it within a second, so their connections are not warmed up.
//!
//! Packet loss or a large transfer can shrink the window again. The connection then asks for another warm-up
//! (`net/src/between_nodes/bbr_restart.rs`).

use std::time::Duration;

use tokio::time::Instant;

use super::probe;
use crate::Replica;
use crate::rpc::peers::Purpose;

/// The first probe is a little more than TCP's initial window. Each next one is twice as large.
const FIRST_BYTES: usize = 16 << 10;

/// The largest probe of each connection that mail needs.
const LAST_BYTES: [(Purpose, usize); 3] = [
    (Purpose::Bulk, 2 << 20),
    (Purpose::Mail, 512 << 10),
    (Purpose::Log, 256 << 10),
];

/// A probe takes two round trips until the line is full. A slower one is the last. So on a slow line the probes stay
/// small, and mail waits only a few round trips behind them.
const ROUND_TRIPS_MAX: u32 = 3;

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// After a warm-up, a new connection waits so long for its own. That limits the traffic of a link whose connections
/// break again and again.
const PAUSE: Duration = Duration::from_secs(300);

pub(super) async fn run(replica: &Replica, node: u64) {
    let connections = LAST_BYTES.map(|(purpose, last_bytes)| async move {
        let mut pause_ends = Instant::now();
        loop {
            replica.0.check_timer.tick_every(CHECK_EVERY).await;
            let Some(round_trip) = replica.0.placement.round_trip(node) else {
                continue;
            };
            let statistics = replica.0.peers.statistics(node, purpose);
            let is_new = Instant::now() >= pause_ends && statistics.take_new_bbr_connection();
            if statistics.take_shrunk_window() || is_new {
                let limit = ROUND_TRIPS_MAX * round_trip;
                let send = |bytes| probe::send_padded(replica, node, purpose, bytes, limit);
                send_growing_probes(last_bytes, send).await;
                pause_ends = Instant::now() + PAUSE;
            }
        }
    });
    futures::future::join_all(connections).await;
}

async fn send_growing_probes<F: Future<Output = Result<u32, String>>>(
    last_bytes: usize,
    mut send: impl FnMut(usize) -> F,
) {
    let mut bytes = FIRST_BYTES;
    while bytes <= last_bytes && send(bytes).await.is_ok() {
        bytes *= 2;
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn the_probes_grow_until_one_is_late_or_the_largest_has_passed() {
        for (passing_kib, expected) in [
            (0, &[16][..]),
            (40, &[16, 32, 64]),
            (9000, &[16, 32, 64, 128, 256]),
        ] {
            let mut sent = Vec::new();
            let send = |bytes: usize| {
                sent.push(bytes >> 10);
                ready(
                    (bytes >> 10 <= passing_kib)
                        .then_some(1)
                        .ok_or_else(String::new),
                )
            };
            send_growing_probes(256 << 10, send).await;
            assert_eq!(sent, expected);
        }
    }
}
