//! Checks each domain's issuer once a day, and after a sign-in has failed. `ledger/src/customers/issuer/health.rs`
//! decides what a result means.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::ticker::Ticker;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{issuer, oidc};
use crate::audit::{commit, deadline};
use crate::{Error, is_no_rehearsal};

const SEARCH_EVERY: Duration = Duration::from_secs(60);
const CHECKS_AT_ONCE: usize = 32;

/// For the redirect URI at a leader without a portal. No browser goes there.
const NO_PORTAL: &str = "https://portal.invalid";

pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let checking = async {
            let mut ticker = Ticker::for_task("issuers");
            loop {
                ticker.after(sleep(SEARCH_EVERY)).await;
                if cluster.is_acting_leader() {
                    let portal_url = crate::maintenance::shared_settings::portal_url(&cluster);
                    check_those_due(&cluster, portal_url.as_deref().unwrap_or(NO_PORTAL)).await;
                }
            }
        };
        stop.run_until_cancelled(checking).await;
    })
}

async fn check_those_due(cluster: &Cluster, portal_url: &str) {
    let now = cluster.time();
    match cluster.read_long(move |view| due(view, now)).await {
        Ok(due) => {
            let checks = futures::stream::iter(due);
            let checked = checks.for_each_concurrent(CHECKS_AT_ONCE, |domain| {
                check(cluster.clone(), portal_url.to_owned(), domain)
            });
            checked.await;
        }
        Err(error) => tracing::error!(%error, "the issuers cannot be read"),
    }
}

fn due(view: &dyn KvRead, now: Timestamp) -> Result<Vec<Domain>, KvError> {
    let mut due = Vec::new();
    for domain in query::domains_with_issuer(view, usize::MAX)? {
        if query::issuer(view, &domain)?.is_some_and(|it| it.check_due_at() <= now) {
            due.push(domain);
        }
    }
    Ok(due)
}

/// Checks the domain's issuer now. No client has a say in the requests, so anyone may cause this.
pub fn check(cluster: Cluster, portal_url: String, domain: Domain) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        if let Err(error) = check_and_record(&cluster, &portal_url, &domain).await {
            tracing::debug!(%domain, %error, "the check of an issuer was not recorded");
        }
    })
}

async fn check_and_record(
    cluster: &Cluster,
    portal_url: &str,
    domain: &Domain,
) -> Result<(), Error> {
    is_no_rehearsal(cluster)?;
    let Some(chosen) = query::issuer(&cluster.view(), domain)? else {
        return Ok(());
    };
    let at = issuer::registration(portal_url, domain, &chosen);
    let unfit = oidc::check(cluster, &at).await.err();
    let (error, is_refused) = unfit.map(|it| (it.why, it.is_refused)).unwrap_or_default();
    let is_new = error.is_empty() != chosen.health.error.is_empty()
        || is_refused != chosen.health.is_refused;
    if !is_new && cluster.time() < chosen.check_due_at() {
        return Ok(());
    }
    if !error.is_empty() {
        tracing::warn!(%domain, error, "the check of an issuer has failed");
    }
    let command = Command::RecordIssuerCheck {
        domain: domain.clone(),
        id: chosen.id,
        version: chosen.health.version,
        error,
        is_refused,
    };
    commit(cluster, command, deadline()).await.map(drop)
}
