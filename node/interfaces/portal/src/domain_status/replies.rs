//! Caches whether mail written in a domain's inboxes will pass DMARC, because the check needs DNS look-ups. The first
//! steps, the tab "Inboxes" and the form for a new message all show this verdict.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::KvError;
use holdfast_mail::Domain;
use holdfast_operations::signing::{self, Check};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// After this time the check runs again. Meanwhile the old verdict is shown, up to the age [`KEPT`].
const FRESH: Duration = Duration::from_secs(60);
const KEPT: Duration = Duration::from_secs(3600);

/// How long a page waits for the verdict.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct DmarcCache(Mutex<HashMap<Domain, CachedDmarc>>);

struct CachedDmarc {
    asked_at: Instant,
    /// Whether the domain had an active DKIM key. A change of that invalidates the verdict.
    is_signing: bool,
    check: watch::Sender<Option<Check>>,
}

impl DmarcCache {
    /// The cached verdict, without waiting. `None`: it is not known yet.
    pub(crate) fn known(
        &self,
        cluster: &Cluster,
        domain: &Domain,
    ) -> Result<Option<Check>, KvError> {
        Ok(self.ask(cluster, domain)?.borrow().clone())
    }

    pub(crate) async fn awaited(
        &self,
        cluster: &Cluster,
        domain: &Domain,
    ) -> Result<Option<Check>, KvError> {
        let mut check = self.ask(cluster, domain)?;
        let _is_late = timeout(WAIT_MAX, check.wait_for(Option::is_some))
            .await
            .is_err();
        Ok(check.borrow().clone())
    }

    pub(crate) fn forget(&self, domain: &Domain) {
        self.0.lock().remove(domain);
    }

    fn ask(
        &self,
        cluster: &Cluster,
        domain: &Domain,
    ) -> Result<watch::Receiver<Option<Check>>, KvError> {
        let is_signing = signing::is_signing(&cluster.view(), domain)?;
        let mut all = self.0.lock();
        let last = all
            .get(domain)
            .filter(|it| it.is_signing == is_signing && it.asked_at.elapsed() < KEPT);
        if let Some(known) = last.filter(|it| it.asked_at.elapsed() < FRESH) {
            return Ok(known.check.subscribe());
        }
        let (check, answer) = watch::channel(last.and_then(|it| it.check.borrow().clone()));
        all.retain(|_, it| it.asked_at.elapsed() < KEPT);
        all.insert(
            domain.clone(),
            CachedDmarc {
                asked_at: Instant::now(),
                is_signing,
                check: check.clone(),
            },
        );
        let cluster = cluster.clone();
        let domain = domain.clone();
        spawn(async move { check.send_replace(signing::judge(&cluster, &domain).await.ok()) });
        Ok(answer)
    }
}
