//! What primaries have accepted and refused in passed-through sessions, which the ledger does not see.
//!
//! If a primary begins to refuse mail that it used to accept, its refusals are not passed on, and the mail is queued.

use std::collections::HashMap;

use holdfast_ledger::{AcceptanceHistory, Refused};
use holdfast_mail::{Domain, Envelope, Proof, ReversePath, Timestamp};
use parking_lot::Mutex;

/// Domains in memory, about a kilobyte each. A further domain evicts an arbitrary one.
const DOMAINS_MAX: usize = 10_000;

/// At RCPT no sender is proven yet, so all count by their addresses.
const PROOF: Proof = Proof::Unknown;

#[derive(Default)]
pub(crate) struct PassedHistory(Mutex<HashMap<Domain, PrimaryHistory>>);

#[derive(Default)]
struct PrimaryHistory {
    own: AcceptanceHistory,
    refused_at: Timestamp,
    /// A copy of the ledger's history while the ledger doubts the primary. Passed mail can end the doubt in this copy.
    adopted: AcceptanceHistory,
    /// When that doubt of the ledger began.
    adopted_doubt: Option<Timestamp>,
}

impl PassedHistory {
    pub(crate) fn accepted(&self, domain: &Domain, envelope: &Envelope, now: Timestamp) {
        self.change(domain, |seen| {
            for history in seen.all() {
                for to in &envelope.recipients {
                    history.accepted(&envelope.reverse_path, PROOF, &to.address, now);
                }
            }
        });
    }

    pub(crate) fn refused(
        &self,
        domain: &Domain,
        from: &ReversePath,
        refusal: Refused<'_>,
        now: Timestamp,
    ) {
        self.change(domain, |seen| {
            seen.refused_at = now;
            for history in seen.all() {
                history.refused(from, PROOF, &[refusal]);
                history.await_mail_like(from, PROOF, &[refusal], now);
            }
        });
    }

    /// Whether the primary seems to refuse all mail. `queued` is the ledger's history, and `delivered_at` the last
    /// delivery from the queue.
    pub(crate) fn refuses_all(
        &self,
        domain: &Domain,
        queued: &AcceptanceHistory,
        delivered_at: Timestamp,
    ) -> bool {
        self.change(domain, |seen| {
            if seen.adopted_doubt != queued.doubted_since() {
                seen.adopted = queued.clone();
                seen.adopted_doubt = queued.doubted_since();
            }
            if delivered_at > seen.refused_at {
                seen.own.accepted_last_of(queued, delivered_at);
            }
            seen.all().any(|history| history.refuses_all())
        })
    }

    fn change<T>(&self, domain: &Domain, change: impl FnOnce(&mut PrimaryHistory) -> T) -> T {
        let mut domains = self.0.lock();
        if domains.len() >= DOMAINS_MAX
            && !domains.contains_key(domain)
            && let Some(other) = domains.keys().next().cloned()
        {
            domains.remove(&other);
        }
        change(domains.entry(domain.clone()).or_default())
    }
}

impl PrimaryHistory {
    fn all(&mut self) -> impl Iterator<Item = &mut AcceptanceHistory> {
        let adopted = self.adopted_doubt.and(Some(&mut self.adopted));
        adopted.into_iter().chain([&mut self.own])
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::envelope;
    use holdfast_mail::{Address, MessageId};

    use super::*;

    const EARLY: Timestamp = Timestamp(1_000);
    const LATE: Timestamp = Timestamp(2_000);

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    fn address(user: &str) -> Address {
        Address::parse(&format!("{user}@example.org"), false).unwrap()
    }

    fn pass(node: &PassedHistory, user: &str) {
        let envelope = envelope(MessageId(1), address(user).as_str());
        node.accepted(&domain(), &envelope, EARLY);
    }

    /// A node whose primary has lost Ann and Bob.
    fn doubting() -> PassedHistory {
        let node = PassedHistory::default();
        pass(&node, "ann");
        pass(&node, "bob");
        for user in ["ann", "bob"].repeat(3) {
            let refusal = Refused {
                to: &address(user),
                reply: "550 5.1.1 no",
                is_spam: false,
            };
            node.refused(&domain(), &ReversePath::Null, refusal, EARLY);
        }
        node
    }

    #[test]
    fn mail_to_postmaster_ends_no_doubt_whether_it_is_passed_or_queued() {
        for (user, is_doubted) in [("postmaster", true), ("bob", false)] {
            let node = doubting();
            let mut queued = AcceptanceHistory::default();
            pass(&node, user);
            assert_eq!(node.refuses_all(&domain(), &queued, EARLY), is_doubted);
            queued.accepted(&ReversePath::Null, PROOF, &address(user), LATE);
            assert_eq!(doubting().refuses_all(&domain(), &queued, LATE), is_doubted);
        }
    }

    #[test]
    fn a_node_shares_the_doubt_of_the_ledger_until_it_sees_that_the_primary_is_mended() {
        let queued = doubting().change(&domain(), |seen| seen.own.clone());
        let node = PassedHistory::default();
        assert!(node.refuses_all(&domain(), &queued, EARLY));
        for (user, is_doubted) in [("postmaster", true), ("bob", false)] {
            pass(&node, user);
            assert_eq!(node.refuses_all(&domain(), &queued, EARLY), is_doubted);
        }
    }
}
