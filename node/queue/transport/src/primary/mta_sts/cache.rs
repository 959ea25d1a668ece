//! The MTA-STS policies that this node has fetched (RFC 8461 section 5.1). A policy applies until its `max_age` is
//! over, even if its record is gone or a new one cannot be fetched. They are in memory. The policy of a
//! customer's domain is also in the record of its zone, which applies until this node has fetched one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_mail::routing::sts::{Mode, Policy};
use holdfast_mail::{Domain, Timestamp};
use holdfast_net::dns::Resolver;
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::primary::zone_requests::ZoneRequests;

const DOMAINS_MAX: usize = 4096;

/// The timeout for the TXT record. After a timeout, the cached policy applies.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(5);

/// Section 3.3: the delay after a fetch that failed, and the age at which a policy is fetched again.
const RETRY_AFTER: Duration = Duration::from_secs(5 * 60);
const REFRESH_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The lock of a domain is held during a fetch, so that no delivery goes without the policy meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Policies(Mutex<HashMap<Domain, Arc<tokio::sync::Mutex<CachedPolicy>>>>);

#[derive(Debug, Default)]
struct CachedPolicy {
    /// The policy in any mode, and when it expires.
    policy: Option<(Arc<Policy>, Timestamp)>,
    /// The id at the last fetch. With that id, there is no fetch before this time.
    fetched: Option<(String, Timestamp)>,
}

impl Policies {
    /// The domain's policy, if it is to be enforced. `private`: its host may have a private address.
    pub(crate) async fn enforced(
        &self,
        cluster: &Cluster,
        resolver: &Resolver,
        domain: &Domain,
        private: bool,
    ) -> Option<Arc<Policy>> {
        let fetched = self.fetched(cluster, resolver, domain, private).await;
        let policy = fetched.or_else(|| recorded(cluster, domain).map(Arc::new));
        policy.filter(|policy| policy.mode == Mode::Enforce)
    }

    async fn fetched(
        &self,
        cluster: &Cluster,
        resolver: &Resolver,
        domain: &Domain,
        private: bool,
    ) -> Option<Arc<Policy>> {
        if domain.is_literal() {
            return None;
        }
        let id = timeout(LOOK_UP_TIME_MAX, super::current_id(resolver, domain)).await;
        let id = id.ok().and_then(Result::ok).flatten();
        let mut known = self.entry(domain, id.is_some())?.lock_owned().await;
        let Some(id) = id.filter(|id| known.is_due(id, now())) else {
            return known.valid(now());
        };
        let cluster = cluster.clone();
        let resolver = resolver.clone();
        let domain = domain.clone();
        // The fetch has a task of its own, so that its result is cached even if the caller times out.
        let fetching = spawn(async move {
            let fetched = super::policy(&resolver, &domain, private).await;
            if let Err(why) = &fetched {
                tracing::warn!(%domain, "the MTA-STS policy cannot be fetched, so only an earlier one counts: {why}");
            }
            if let Ok(policy) = &fetched {
                let enforced = (policy.mode == Mode::Enforce).then(|| policy.mx.clone());
                if enforced != recorded(&cluster, &domain).map(|it| it.mx) {
                    drop(ZoneRequests::ask(&cluster, &domain));
                }
            }
            known.set(id, fetched.ok(), now());
            known.valid(now())
        });
        fetching.await.ok()?
    }

    fn entry(
        &self,
        domain: &Domain,
        has_record: bool,
    ) -> Option<Arc<tokio::sync::Mutex<CachedPolicy>>> {
        let mut domains = self.0.lock();
        if !has_record || domains.contains_key(domain) {
            return domains.get(domain).cloned();
        }
        if domains.len() >= DOMAINS_MAX {
            let protects = |known: &CachedPolicy| {
                known
                    .valid(now())
                    .is_some_and(|it| it.mode == Mode::Enforce)
            };
            domains.retain(|_, known| known.try_lock().map_or(true, |it| protects(&it)));
            let spare = domains.len().saturating_sub(DOMAINS_MAX * 7 / 8);
            domains.extract_if(|_, _| true).take(spare).for_each(drop);
        }
        Some(domains.entry(domain.clone()).or_default().clone())
    }
}

/// The enforcing policy that the last check of the zone has found, unless it has expired.
fn recorded(cluster: &Cluster, domain: &Domain) -> Option<Policy> {
    let record = query::zone(&cluster.view(), domain);
    let record = record.inspect_err(|error| tracing::error!("{error}"));
    let zone = record.ok()??.zone?;
    let max_age = Timestamp(zone.sts_until_ms).since(cluster.time());
    (!max_age.is_zero()).then_some(Policy {
        mode: Mode::Enforce,
        mx: zone.sts_hosts,
        max_age,
    })
}

impl CachedPolicy {
    fn is_due(&self, id: &str, now: Timestamp) -> bool {
        let fetched = self.fetched.as_ref();
        fetched.is_none_or(|(last, next_at)| last != id || *next_at <= now)
    }

    fn set(&mut self, id: String, fetched: Option<Policy>, now: Timestamp) {
        let mut delay = RETRY_AFTER;
        if let Some(policy) = fetched {
            delay = (policy.max_age / 2).min(REFRESH_AFTER);
            let until = now.plus(policy.max_age);
            self.policy = Some((Arc::new(policy), until));
        }
        self.fetched = Some((id, now.plus(delay)));
    }

    fn valid(&self, now: Timestamp) -> Option<Arc<Policy>> {
        let valid = self.policy.as_ref().filter(|(_, until)| now <= *until);
        valid.map(|(policy, _)| Arc::clone(policy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_holds_until_its_age_is_over_or_another_one_is_fetched() {
        let hour = |hours: u64| Timestamp(hours * 3_600_000);
        let policy = |mode: &str| {
            let text = format!("version: STSv1\nmode: {mode}\nmx: a.example\nmax_age: 360000\n");
            Policy::parse(&text).ok()
        };
        let mut known = CachedPolicy::default();
        known.set("1".into(), policy("enforce"), hour(0));
        assert!(!known.is_due("1", hour(23)) && known.is_due("1", hour(24)));
        assert!(known.is_due("2", hour(1)));
        known.set("2".into(), None, hour(1));
        assert!(!known.is_due("2", hour(1)) && known.is_due("2", hour(2)));
        assert!(known.valid(hour(99)).is_some() && known.valid(hour(101)).is_none());
        known.set("2".into(), policy("testing"), hour(2));
        assert_eq!(known.valid(hour(2)).unwrap().mode, Mode::Testing);
    }
}
