//! Has a domain's zone checked at once when a delivery sees that its records have changed.
//!
//! Zones are checked once a day (`operations/src/watch/zones.rs`). That is too late for a domain that has moved: its
//! backlog would go to the old server meanwhile. So a session with a primary that was the first MX compares the MX
//! records with the last check. If they differ, it waits for a new check, which decides whether mail may leave.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::{Zone, level, query};
use holdfast_mail::Domain;
use holdfast_mail::routing::route::Exchanger;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::dial::NoSession;

/// How long a session waits for the check.
const CHECK_TIME_MAX: Duration = Duration::from_secs(45);

/// Why a check is not recorded, if it is not.
pub type CheckResult = Result<(), String>;

/// The sessions that wait for the check of each domain.
pub type WaitingSessions = BTreeMap<Domain, Vec<oneshot::Sender<CheckResult>>>;

#[derive(Default)]
pub struct ZoneRequests {
    waiting: Mutex<WaitingSessions>,
    has_new: Notify,
    /// First MX hosts that have caused a check, and still differ from its result. This node's resolver may have cached
    /// older records than the check has read.
    checked: Mutex<HashMap<Domain, Vec<String>>>,
}

impl ZoneRequests {
    /// Waits for requests, and returns all of them.
    pub async fn next(&self) -> WaitingSessions {
        self.has_new.notified().await;
        std::mem::take(&mut self.waiting.lock())
    }

    /// Asks for a check, if the domain is a customer's and the cluster can record the result.
    pub(super) fn ask(cluster: &Cluster, domain: &Domain) -> oneshot::Receiver<CheckResult> {
        let (done, result) = oneshot::channel();
        if cluster.level() >= level::ZONE_FACTS
            && matches!(query::domain(&cluster.view(), domain), Ok(Some(_)))
        {
            let requests = cluster.cache::<Self>();
            let mut waiting = requests.waiting.lock();
            let sessions = waiting.entry(domain.clone()).or_default();
            sessions.retain(|session| !session.is_closed());
            sessions.push(done);
            requests.has_new.notify_one();
        }
        result
    }
}

/// Returns when the cluster's record of the zone is as new as these MX records.
///
/// # Errors
/// The first MX has changed, and the zone cannot be checked.
pub(super) async fn catch_up(
    cluster: &Cluster,
    domain: &Domain,
    recorded: &Zone,
    records: &[Exchanger],
) -> Result<(), NoSession> {
    let best = records.iter().map(|mx| mx.preference).min();
    let firsts = records.iter().filter(|mx| Some(mx.preference) == best);
    let mut firsts = Vec::from_iter(firsts.map(|mx| mx.host.clone()));
    firsts.sort_unstable();
    let requests = cluster.cache::<ZoneRequests>();
    if firsts == recorded.first_mx {
        requests.checked.lock().remove(domain);
        return Ok(());
    }
    // A check that fails says nothing new about a zone whose first MX is the primary by its name.
    if firsts.contains(&recorded.first_primary)
        || requests.checked.lock().get(domain) == Some(&firsts)
    {
        return Ok(());
    }
    let why = match timeout(CHECK_TIME_MAX, ZoneRequests::ask(cluster, domain)).await {
        Ok(Ok(Ok(()))) => {
            requests.checked.lock().insert(domain.clone(), firsts);
            return Ok(());
        }
        Ok(Ok(Err(why))) => why,
        Ok(Err(_)) | Err(_) => "no result in time".to_owned(),
    };
    Err(NoSession::NotNow(format!(
        "the first MX is now {}, and the zone cannot be checked for a move: {why}",
        firsts.join(" and ")
    )))
}
