//! What primaries have answered in the sessions that this node has passed through. The ledger sees none of them.
//!
//! If a primary begins to refuse everything, its refusals no longer reach the senders. The mail is queued, and the ledger
//! judges.

use std::collections::HashMap;

use holdfast_ledger::{Habits, Refused};
use holdfast_mail::{Domain, Envelope, Proof, ReversePath, Timestamp};
use parking_lot::Mutex;

/// Domains in memory, about a kilobyte each. Another one takes the place of any of them.
const DOMAINS_MAX: usize = 10_000;

/// At RCPT no sender is proven yet, so all count by their addresses.
const PROOF: Proof = Proof::Unknown;

/// With the time of each domain's last refusal.
#[derive(Default)]
pub(super) struct PassedHabits(Mutex<HashMap<Domain, (Habits, Timestamp)>>);

impl PassedHabits {
    pub(super) fn accepted(&self, domain: &Domain, envelope: &Envelope) {
        let mut domains = self.0.lock();
        if domains.len() >= DOMAINS_MAX
            && !domains.contains_key(domain)
            && let Some(other) = domains.keys().next().cloned()
        {
            domains.remove(&other);
        }
        let (habits, _) = domains.entry(domain.clone()).or_default();
        for to in &envelope.recipients {
            habits.accepted(&envelope.reverse_path, PROOF, &to.address);
        }
    }

    pub(super) fn refused(
        &self,
        domain: &Domain,
        from: &ReversePath,
        refusal: Refused<'_>,
        now: Timestamp,
    ) {
        if let Some((habits, refused_at)) = self.0.lock().get_mut(domain) {
            habits.refused(from, PROOF, &[refusal]);
            *refused_at = now;
        }
    }

    /// `delivered_at`: when the primary last accepted queued mail.
    pub(super) fn refuses_all(&self, domain: &Domain, delivered_at: Timestamp) -> bool {
        let mut domains = self.0.lock();
        domains.get_mut(domain).is_some_and(|(habits, refused_at)| {
            if delivered_at > *refused_at {
                habits.end_row();
            }
            habits.refuses_all()
        })
    }
}
