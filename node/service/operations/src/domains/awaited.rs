//! DNS records that a customer was asked to publish. The leader polls for them, at first often and later seldom.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Timestamp;
use holdfast_system::ticker::Ticker;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The name under which the audit records a change that follows from a found record.
pub(crate) const CHECKER: &str = "DNS check";

/// A record is looked for again after a quarter of its age, within these limits.
const RECHECK_MIN: Duration = Duration::from_secs(15);
const RECHECK_MAX: Duration = Duration::from_secs(3600);

/// The time between the beginnings of two checks.
const CHECK_EVERY: Duration = Duration::from_millis(50);
const CONCURRENT_CHECKS_MAX: usize = 64;

const BATCH_MAX: usize = 1_000;
const BATCH_DELAY: Duration = Duration::from_secs(5);

/// The time of the last check, by [`Awaited::id`].
type LastChecks = HashMap<String, Timestamp>;

/// An order or a signing key that waits for its DNS record.
pub(crate) trait Awaited: Sized + Send + 'static {
    fn all(view: &dyn KvRead) -> Result<Vec<Self>, KvError>;

    fn id(&self) -> String;

    fn since(&self) -> Timestamp;

    /// Looks up the record, and proposes the resulting commands.
    fn check(self, cluster: &Cluster) -> impl Future<Output = ()> + Send;
}

pub(crate) async fn run<A: Awaited>(cluster: Cluster, stop: CancellationToken) {
    let checking = async {
        let mut checked = LastChecks::new();
        let mut ticker = Ticker::for_task("awaited records");
        loop {
            ticker.after(sleep(BATCH_DELAY)).await;
            if !cluster.is_acting_leader() {
                continue;
            }
            let mut known = std::mem::take(&mut checked);
            let now = cluster.time();
            match cluster
                .read_long(move |view| Ok((due::<A>(view, &mut known, now)?, known)))
                .await
            {
                Ok((due, known)) => {
                    checked = known;
                    let paced = stream::iter(due).then(|awaited| async {
                        sleep(CHECK_EVERY).await;
                        awaited
                    });
                    paced
                        .for_each_concurrent(CONCURRENT_CHECKS_MAX, |awaited| {
                            awaited.check(&cluster)
                        })
                        .await;
                }
                Err(error) => tracing::error!(%error, "the awaited DNS records cannot be read"),
            }
        }
    };
    stop.run_until_cancelled(checking).await;
}

/// Returns the items that have waited longest for a check, and notes them in `checked`.
fn due<A: Awaited>(
    view: &dyn KvRead,
    checked: &mut LastChecks,
    now: Timestamp,
) -> Result<Vec<A>, KvError> {
    let mut all = A::all(view)?;
    let mut before = std::mem::take(checked);
    checked.extend(all.iter().filter_map(|it| before.remove_entry(&it.id())));
    all.retain(|awaited| {
        let delay = (now.since(awaited.since()) / 4).clamp(RECHECK_MIN, RECHECK_MAX);
        (checked.get(&awaited.id())).is_none_or(|at| now.since(*at) >= delay)
    });
    all.sort_by_cached_key(|it| checked.get(&it.id()).copied());
    all.truncate(BATCH_MAX);
    checked.extend(all.iter().map(|it| (it.id(), now)));
    Ok(all)
}
