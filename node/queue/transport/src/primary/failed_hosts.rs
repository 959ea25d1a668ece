//! The addresses that have just failed for a domain with several addresses. They are tried last.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_mail::Domain;
use parking_lot::Mutex;
use tokio::time::Instant;

/// After this time, an address is tried in its normal order again.
const REMEMBERED: Duration = Duration::from_secs(5 * 60);

/// If there are more, all are forgotten. That costs one attempt at each.
const KNOWN_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub struct FailedHosts(Mutex<HashMap<(Domain, SocketAddr), Instant>>);

impl FailedHosts {
    pub fn remember(&self, domain: &Domain, address: SocketAddr) {
        let mut known = self.0.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert((domain.clone(), address), Instant::now());
    }

    pub(crate) fn has(&self, domain: &Domain, address: SocketAddr) -> bool {
        let failed_at = self.0.lock().get(&(domain.clone(), address)).copied();
        failed_at.is_some_and(|at| at.elapsed() < REMEMBERED)
    }
}
