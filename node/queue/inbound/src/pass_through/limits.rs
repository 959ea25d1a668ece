//! Limits the sessions that are passed through, so that senders who wait for a slow primary cannot fill this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::Domain;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Open sessions with one primary. The primary needs its other connections for senders that come directly, and for
/// queued mail.
const PER_PRIMARY_MAX: usize = 10;

/// After a failure, mail for the primary is queued for this time, so that no sender has to wait for the next failure.
const BACKOFF: Duration = Duration::from_secs(60);

/// How long the primary may take to be connected and to answer about all recipients of a message. Then the message is
/// queued. The sender waits five minutes for the reply to RCPT (RFC 5321 section 4.5.3.2.3).
const ASK_TIME_MAX: Duration = Duration::from_secs(60);

/// How long the primary may take for the complete message, from MAIL to its last answer. Then the message is queued,
/// which needs a minute at most. The sender waits ten minutes (RFC 5321 section 4.5.3.2.6).
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Clone)]
pub(crate) struct PassLimits {
    pub(crate) ask_time_max: Duration,
    pub(crate) delivery_time_max: Duration,
    primaries: Arc<Mutex<HashMap<Domain, Primary>>>,
}

impl Default for PassLimits {
    fn default() -> Self {
        Self {
            ask_time_max: ASK_TIME_MAX,
            delivery_time_max: DELIVERY_TIME_MAX,
            primaries: Arc::default(),
        }
    }
}

#[derive(Default)]
struct Primary {
    open: usize,
    failed_at: Option<Instant>,
}

impl Primary {
    fn is_backing_off(&self) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < BACKOFF)
    }
}

/// The right to one session with a primary, until this is dropped.
pub(crate) struct PassSlot {
    limits: PassLimits,
    domain: Domain,
}

impl PassLimits {
    /// Counts a new session. `None`: the mail is queued, because a limit is reached, or the primary has just failed.
    /// `all_max` is the limit for the sessions with all primaries.
    pub(crate) fn enter(&self, domain: &Domain, all_max: usize) -> Option<PassSlot> {
        let mut primaries = self.primaries.lock();
        primaries.retain(|_, primary| primary.open > 0 || primary.is_backing_off());
        let all: usize = primaries.values().map(|primary| primary.open).sum();
        if all >= all_max {
            return None;
        }
        let primary = primaries.entry(domain.clone()).or_default();
        if primary.open >= PER_PRIMARY_MAX || primary.is_backing_off() {
            return None;
        }
        primary.open += 1;
        Some(PassSlot {
            limits: self.clone(),
            domain: domain.clone(),
        })
    }

    /// Starts the back-off, because the primary did not answer, or broke the connection.
    pub(crate) fn failed(&self, domain: &Domain) {
        let mut primaries = self.primaries.lock();
        primaries.entry(domain.clone()).or_default().failed_at = Some(Instant::now());
    }
}

impl PassSlot {
    pub(crate) fn domain(&self) -> &Domain {
        &self.domain
    }

    pub(crate) fn delivery_time_max(&self) -> Duration {
        self.limits.delivery_time_max
    }

    /// Starts the back-off, because the primary did not answer, or broke the connection.
    pub(crate) fn failed(&self) {
        self.limits.failed(&self.domain);
    }
}

impl Drop for PassSlot {
    fn drop(&mut self) {
        if let Some(primary) = self.limits.primaries.lock().get_mut(&self.domain) {
            primary.open -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sessions_are_limited_for_each_primary_and_in_all_and_back_off_after_a_failure() {
        let limits = PassLimits::default();
        let [a, b] = ["a.example", "b.example"].map(|name| Domain::parse(name).unwrap());
        let mut slots: Vec<_> = (0..20).filter_map(|_| limits.enter(&a, 12)).collect();
        assert_eq!(slots.len(), PER_PRIMARY_MAX);
        slots.extend((0..20).filter_map(|_| limits.enter(&b, 12)));
        assert_eq!(slots.len(), 12);

        drop(slots);
        let slot = limits.enter(&a, 12).unwrap();
        slot.failed();
        assert!(limits.enter(&a, 12).is_none());
        assert!(limits.enter(&b, 12).is_some());
        tokio::time::advance(BACKOFF).await;
        assert!(limits.enter(&a, 12).is_some());
        drop(slot);
        assert!(limits.enter(&b, 12).is_some());
        assert_eq!(
            limits.primaries.lock().len(),
            1,
            "no primary stays in memory"
        );
    }
}
