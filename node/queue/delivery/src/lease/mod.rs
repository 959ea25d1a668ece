//! A delivery lease, as its holder sees it. `policy.rs` decides when to request one, and `requests.rs` proposes that.
//!
//! The ledger decides which outcomes are recorded. [`Lease`] decides whether mail may be sent: a holder that could not
//! renew its lease in time must stop at once, because another node may be delivering the same mail already.
//!
//! A renewal counts only when the holder has applied it, so a *live* lease implies a recent state. Without a renewal,
//! as during an election, the lease *lapses*: sending pauses, but sessions stay open and their replies are recorded. A
//! lapsed lease is *lost* when another node has it, or after [`LAPSE_MAX`].

pub(crate) mod policy;
pub(crate) mod requests;

use std::time::Duration;

use holdfast_cluster::OrderedWatch;
use holdfast_mail::mutant;
use holdfast_system::select;
use tokio::time::{Instant, sleep_until};

/// How long a lapsed lease waits for a renewal: longer than any election takes
/// (`node/queue/cluster/src/raft/timing.rs`).
const LAPSE_MAX: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub(super) epoch: u64,
    /// When the lease lapses. `None`: it is lost, and a late renewal does not restore it.
    until: OrderedWatch<Option<Instant>>,
}

impl Lease {
    pub(super) fn new(epoch: u64, until: Instant) -> Self {
        Self {
            epoch,
            until: OrderedWatch::new(Some(until)),
        }
    }

    pub(super) fn is_live(&self) -> bool {
        self.until
            .borrow()
            .is_some_and(|until| until > Instant::now())
    }

    pub(super) fn is_lost(&self) -> bool {
        ends_at(*self.until.borrow()).is_none()
    }

    pub(super) fn extend(&self, until: Instant) {
        self.until.change(|current| {
            if ends_at(*current).is_some() && *current < Some(until) {
                *current = Some(until);
            }
        });
    }

    pub(super) fn lose(&self) {
        self.until.set(None);
    }

    /// Waits while the lease has lapsed. Returns whether it is live.
    pub(super) async fn live(&self) -> bool {
        self.wait_while(|| !self.is_live()).await;
        self.is_live()
    }

    /// Returns when the lease is lost.
    pub(super) async fn ended(&self) {
        self.wait_while(|| true).await;
    }

    /// Also returns when the lease is lost.
    async fn wait_while(&self, goes_on: impl Fn() -> bool) {
        loop {
            let until = *self.until.borrow();
            let Some(end) = ends_at(until).filter(|_| goes_on()) else {
                return;
            };
            select! {
                () = sleep_until(end) => {}
                _ = self.until.wait_for(|now| now != until) => {}
            }
        }
    }
}

/// When a lease that lapses at `until` is lost. `None`: it is lost already.
fn ends_at(until: Option<Instant>) -> Option<Instant> {
    let lapse_max = if mutant("election-ends-leases") {
        Duration::ZERO
    } else {
        LAPSE_MAX
    };
    Some(until? + lapse_max).filter(|end| *end > Instant::now())
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_lease_ends_when_it_was_not_renewed_for_long_and_stays_ended() {
        let start = Instant::now();
        let lease = Lease::new(7, start + SECOND);
        lease.extend(start + SECOND * 3);
        // A renewal that was asked for earlier shortens nothing.
        lease.extend(start + SECOND * 2);
        lease.ended().await;
        assert_eq!(start.elapsed(), SECOND * 3 + LAPSE_MAX);
        lease.extend(Instant::now() + SECOND);
        assert!(lease.is_lost() && !lease.live().await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lapsed_lease_allows_nothing_until_it_is_renewed() {
        let start = Instant::now();
        let lease = Lease::new(7, start + SECOND);
        sleep(2 * SECOND).await;
        assert!(!lease.is_live() && !lease.is_lost());
        let renewed = lease.clone();
        tokio::spawn(async move {
            sleep(8 * SECOND).await;
            renewed.extend(Instant::now() + SECOND);
        });
        assert!(lease.live().await);
        assert_eq!(start.elapsed(), 10 * SECOND);
    }

    #[tokio::test]
    async fn a_lost_lease_ends_at_once() {
        let lease = Lease::new(7, Instant::now() + Duration::from_secs(600));
        assert!(lease.is_live());
        let other = lease.clone();
        tokio::spawn(async move { other.lose() });
        lease.ended().await;
        assert!(!lease.is_live());
    }
}
