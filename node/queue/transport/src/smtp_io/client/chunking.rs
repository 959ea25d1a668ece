//! The servers at which BDAT has failed. They get DATA, which RFC 3030 section 2 requires them to take too.
//!
//! Some firewalls let the offer of CHUNKING through, and then mask the command or cut the connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_mail::Timestamp;
use parking_lot::Mutex;

use super::Driver;

const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// If there are more, the oldest is forgotten. That costs one attempt there.
const KNOWN_MAX: usize = 16_384;

/// When BDAT last failed at each server. All connections of a node share this.
#[derive(Debug, Default)]
pub struct ChunkingFailures(Mutex<HashMap<SocketAddr, Timestamp>>);

impl ChunkingFailures {
    fn remember(&self, server: SocketAddr, now: Timestamp) {
        let mut known = self.0.lock();
        known.insert(server, now);
        if known.len() > KNOWN_MAX
            && let Some((&oldest, _)) = known.iter().min_by_key(|(_, at)| **at)
        {
            known.remove(&oldest);
        }
    }

    fn has(&self, server: SocketAddr, now: Timestamp) -> bool {
        let failed_at = self.0.lock().get(&server).copied();
        failed_at.is_some_and(|at| now.since(at) < REMEMBERED)
    }

    /// Chooses how the next message of this session is sent.
    pub(super) fn watch<'a>(&'a self, server: SocketAddr, driver: &'a mut Driver) -> Watched<'a> {
        if self.has(server, holdfast_cluster::now()) {
            driver.session.avoid_chunking();
        }
        Watched {
            failures: self,
            server,
            driver,
        }
    }
}

/// A session while it sends one message. The failure is noted on drop, because a caller may stop waiting for a server
/// that hangs.
pub(super) struct Watched<'a> {
    failures: &'a ChunkingFailures,
    server: SocketAddr,
    pub(super) driver: &'a mut Driver,
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        if self.driver.session.is_chunk_unconfirmed() {
            tracing::info!(address = %self.server, "BDAT has failed, so this server gets DATA for a day");
            self.failures.remember(self.server, holdfast_cluster::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_for_one_server_and_one_day() {
        let [server, other] = [25, 26].map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
        let hour = |hours: u64| Timestamp(hours * 3_600_000);
        let failures = ChunkingFailures::default();
        failures.remember(server, hour(1));
        assert!(failures.has(server, hour(24)));
        assert!(!failures.has(other, hour(24)));
        assert!(!failures.has(server, hour(25)));
    }
}
