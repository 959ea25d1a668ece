//! Limits the sign-ins of one client, for all accounts together. Failures and successes have separate limits.
//!
//! A check that is still running may fail. So no more checks run at once than the client has failures left, and the
//! others wait for their outcome. Parallel guesses then gain nothing, and parallel honest sign-ins all pass.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::Network;
use holdfast_mail::ip::network::enclosing_networks;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::rate_limit::RateLimit;

const PERIOD: Duration = Duration::from_secs(60);

/// After this many failures in a period, nothing of the client is checked.
const FAILURES_MAX: u32 = 20;

/// What a client signs in with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Secret {
    Password,
    Token,
}

impl Secret {
    /// A busy smart host signs in about once a second. A password costs a slow hash and an entry in the log.
    fn successes_max(self) -> u32 {
        match self {
            Self::Password => 600,
            Self::Token => 6_000,
        }
    }
}

#[derive(Default)]
pub struct SignInLimits {
    counts: Mutex<Counts>,
    check_ended: Notify,
}

#[derive(Default)]
struct Counts {
    failures: RateLimit<Network>,
    successes: RateLimit<(Network, Secret)>,
    running: HashMap<Network, u32>,
}

/// The right to check one secret. If it is dropped, it counts as a failure: a client that does not wait for the answer
/// has still guessed.
#[must_use]
pub struct Check<'a> {
    limits: &'a SignInLimits,
    client: IpAddr,
    secret: Secret,
    has_failed: bool,
}

impl SignInLimits {
    /// Waits for the client's turn. `None`: the client has reached a limit.
    pub async fn begin(&self, client: IpAddr, secret: Secret) -> Option<Check<'_>> {
        loop {
            let check_ended = self.check_ended.notified();
            let has_begun = self.counts.lock().begin(client, secret)?;
            if has_begun {
                return Some(Check {
                    limits: self,
                    client,
                    secret,
                    has_failed: true,
                });
            }
            check_ended.await;
        }
    }
}

impl Counts {
    /// Whether the check begins now. `None`: the client has reached a limit.
    fn begin(&mut self, client: IpAddr, secret: Secret) -> Option<bool> {
        let now = Instant::now();
        let mut has_room = true;
        for (network, factor) in enclosing_networks(client) {
            let failures = self.failures.count(&network, now, PERIOD);
            let successes = self.successes.count(&(network, secret), now, PERIOD);
            if failures >= FAILURES_MAX * factor || successes >= secret.successes_max() * factor {
                return None;
            }
            let running = self.running.get(&network).copied().unwrap_or(0);
            has_room &= failures + running < FAILURES_MAX * factor;
        }
        if has_room {
            for (network, _) in enclosing_networks(client) {
                *self.running.entry(network).or_default() += 1;
            }
        }
        Some(has_room)
    }
}

impl Check<'_> {
    pub fn end(mut self, has_failed: bool) {
        self.has_failed = has_failed;
    }
}

impl Drop for Check<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut counts = self.limits.counts.lock();
        for (network, _) in enclosing_networks(self.client) {
            if let Some(running @ 2..) = counts.running.remove(&network) {
                counts.running.insert(network, running - 1);
            }
            if self.has_failed {
                counts.failures.note(network, now, PERIOD);
            } else {
                counts.successes.note((network, self.secret), now, PERIOD);
            }
        }
        drop(counts);
        self.limits.check_ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Begins the sign-ins at the same time, and returns how many were checked.
    async fn checked(limits: &SignInLimits, number: usize, secret: Secret, fail: bool) -> usize {
        let one = |_| async move {
            let check = limits.begin(CLIENT, secret).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            check.end(fail);
            Some(())
        };
        let all = join_all((0..number).map(one)).await;
        all.into_iter().flatten().count()
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_guesses_end_at_the_limit_and_then_nothing_is_checked() {
        let limits = SignInLimits::default();
        drop(limits.begin(CLIENT, Secret::Token).await);
        assert_eq!(checked(&limits, 200, Secret::Password, true).await, 19);
        assert_eq!(checked(&limits, 1, Secret::Token, false).await, 0);
        let other = IpAddr::from([192, 0, 2, 2]);
        assert!(limits.begin(other, Secret::Password).await.is_some());
        tokio::time::sleep(PERIOD).await;
        assert_eq!(checked(&limits, 1, Secret::Token, false).await, 1);
        assert!(limits.counts.lock().running.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn parallel_successes_pass_up_to_a_limit_of_their_own() {
        let limits = SignInLimits::default();
        assert_eq!(checked(&limits, 5, Secret::Password, true).await, 5);
        assert_eq!(checked(&limits, 700, Secret::Token, false).await, 700);
        assert_eq!(checked(&limits, 600, Secret::Password, false).await, 600);
        assert_eq!(checked(&limits, 1, Secret::Password, false).await, 0);
    }
}
