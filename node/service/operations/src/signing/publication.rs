//! Looks for a DKIM key in the DNS. A waiting key signs only after it was found there.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::signing::{Key, WaitingKey};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::auth::dkim_record::{self, PublishedKey};
use holdfast_mail::auth::dns::{Dns, DnsFailed};
use holdfast_mail::{Domain, Timestamp};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{DNS_TIME_MAX, Error};
use crate::Person;
use crate::audit::{commit, deadline};
use crate::domains::awaited::{self, Awaited, CHECKER};

/// The leader looks for all waiting keys. Returns when `stop` is cancelled.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        awaited::run::<WaitingKey>(cluster, stop).await;
    })
}

impl Awaited for WaitingKey {
    fn all(view: &dyn KvRead) -> Result<Vec<Self>, KvError> {
        query::waiting_keys(view, None, usize::MAX)
    }

    fn id(&self) -> String {
        format!("{} {}", self.domain, self.selector)
    }

    fn since(&self) -> Timestamp {
        self.made_at
    }

    async fn check(self, cluster: &Cluster) {
        if let Err(error) = advance(cluster, &self.domain).await {
            tracing::warn!(%error, domain = %self.domain, "the check of a new signing key was not recorded");
        }
    }
}

pub(super) async fn look_up(
    dns: &impl Dns,
    domain: &Domain,
    key: &Key,
) -> Result<PublishedKey, DnsFailed> {
    let name = dkim_record::record(domain, &key.selector, &key.public_key).name;
    let texts = timeout(DNS_TIME_MAX, dns.texts(&name)).await;
    Ok(dkim_record::find(
        &texts.map_err(|_| DnsFailed)??,
        &key.public_key,
    ))
}

/// Looks for the domain's waiting key, and lets it sign if its time has come.
pub(super) async fn advance(cluster: &Cluster, domain: &Domain) -> Result<(), Error> {
    let Some(key) = query::signing_keys(&cluster.view(), domain)?.waiting else {
        return Ok(());
    };
    // If the DNS does not answer, nothing is recorded.
    let Ok(found) = look_up(cluster.resolver(), domain, &key).await else {
        return Ok(());
    };
    match record(cluster, domain, key, found == PublishedKey::Key).await {
        // Another check was faster, or the key is gone.
        Err(error) if error.reason == Some(Refusal::KeyNotReady) => Ok(()),
        recorded => recorded,
    }
}

async fn record(
    cluster: &Cluster,
    domain: &Domain,
    key: Key,
    published: bool,
) -> Result<(), Error> {
    if published != key.published_at.is_some() {
        let seen = Command::SeeSigningKey {
            domain: domain.clone(),
            selector: key.selector.clone(),
            published,
        };
        commit(cluster, seen, deadline()).await?;
    }
    let keys = query::signing_keys(&cluster.view(), domain)?;
    // This node's clock may be behind the time in the log. A first key needs no clock.
    let is_ready = |at| keys.active.is_none() || at <= cluster.time();
    if !published || !keys.ready_at().is_some_and(is_ready) {
        return Ok(());
    }
    let used = Command::UseSigningKey {
        domain: domain.clone(),
        selector: key.selector,
    };
    let checker = Person::service(CHECKER, cluster);
    checker.execute(cluster, used).await
}
