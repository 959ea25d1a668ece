//! The leader starts each fetch when it is due, however long the others take.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, FETCHER, KvError, KvRead, Reply, SourceRecord, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::ticker::Ticker;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{Budget, FetchKind, PROPOSAL_TIME_MAX, fetch, people, store};
use crate::Person;

/// Fetches at a time. `budget.rs` bounds their memory.
const FETCHES_MAX: usize = 256;

/// The most fetches that are in their first second. Many domains may have their lists on one server.
const STARTING_MAX: usize = 32;
const START_TIME: Duration = Duration::from_secs(1);

const POLL_EVERY: Duration = Duration::from_secs(3);

pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let fetching = async {
            let mut ticker = Ticker::for_task("sources of recipients");
            let mut fetches = Fetches::new();
            let mut next_poll = Instant::now() + POLL_EVERY;
            loop {
                let is_busy = !fetches.tasks.is_empty();
                tokio::select! {
                    () = ticker.asked(is_busy) => {}
                    () = sleep_until(next_poll) => {}
                    Some(_ended) = fetches.tasks.join_next() => continue,
                }
                if cluster.is_acting_leader() {
                    start_those_due(&cluster, &mut fetches).await;
                }
                next_poll = Instant::now() + POLL_EVERY;
            }
        };
        stop.run_until_cancelled(fetching).await;
    })
}

async fn start_those_due(cluster: &Cluster, fetches: &mut Fetches) {
    // This must precede the search: a fetch that ends during the search may still look due.
    fetches.forget_ended();
    let now = cluster.time();
    match cluster.read_long(move |view| due(view, now)).await {
        Ok(due) => {
            for record in due {
                fetches.start(
                    record.domain.clone(),
                    record.version,
                    refresh(cluster.clone(), record),
                );
            }
        }
        Err(error) => tracing::error!(%error, "the sources of recipients cannot be read"),
    }
}

/// The sources that are due. Those that have failed come last, so that they delay no others.
fn due(view: &dyn KvRead, now: Timestamp) -> Result<Vec<SourceRecord>, KvError> {
    let mut due = Vec::new();
    for source in query::all(view, query::sources, |it| it.domain.clone()) {
        let source = source?;
        if source.due_at() <= now {
            due.push(source);
        }
    }
    due.sort_by_key(|it| (it.failure.is_some(), it.due_at()));
    due.truncate(FETCHES_MAX);
    Ok(due)
}

async fn refresh(cluster: Cluster, record: SourceRecord) {
    if !cluster.is_acting_leader() || !begin(&cluster, &record).await {
        return;
    }
    let mut budget = Budget::new();
    let fetched = fetch(&cluster, &record, FetchKind::Recipients, &mut budget).await;
    if !is_superseded(&cluster, &record).await {
        let person = Person::service(FETCHER, &cluster);
        let _recorded = store(&cluster, &person, &record, fetched, false).await;
    }
    people::refresh(&cluster, &record, &mut budget, false).await;
}

/// Records the attempt first: if the fetch crashes this node, the next leader does not repeat it at once.
async fn begin(cluster: &Cluster, record: &SourceRecord) -> bool {
    let domain = record.domain.clone();
    let version = record.version;
    let begun = cluster.propose(
        Command::BeginFetch { domain, version },
        Instant::now() + PROPOSAL_TIME_MAX,
    );
    matches!(begun.await, Ok(Reply::Done))
}

/// Whether a person or a new leader has fetched the list since this fetch began. That list may have newer mailboxes.
async fn is_superseded(cluster: &Cluster, record: &SourceRecord) -> bool {
    cluster.read_barrier().await;
    let current = query::source(&cluster.view(), &record.domain);
    matches!(current, Ok(Some(now)) if now.attempts == 0 && now.fetched_at != record.fetched_at)
}

/// The running fetches, at most one for each domain. The ledger alone would report a long fetch as due again.
struct Fetches {
    tasks: JoinSet<()>,
    by_domain: HashMap<Domain, Running>,
    starting: Arc<Semaphore>,
}

struct Running {
    version: u64,
    task: AbortHandle,
}

impl Fetches {
    fn new() -> Self {
        Self {
            tasks: JoinSet::new(),
            by_domain: HashMap::new(),
            starting: Arc::new(Semaphore::new(STARTING_MAX)),
        }
    }

    fn forget_ended(&mut self) {
        self.by_domain.retain(|_, it| !it.task.is_finished());
    }

    fn start(
        &mut self,
        domain: Domain,
        version: u64,
        fetch: impl Future<Output = ()> + Send + 'static,
    ) {
        match self.by_domain.get(&domain) {
            Some(running) if running.version == version => return,
            Some(of_former_source) => of_former_source.task.abort(),
            None if self.by_domain.len() >= FETCHES_MAX => return,
            None => {}
        }
        let starting = self.starting.clone();
        let task = self.tasks.spawn(async move {
            let mut fetch = pin!(fetch);
            let slot = starting.acquire().await;
            if timeout(START_TIME, &mut fetch).await.is_err() {
                drop(slot);
                fetch.await;
            }
        });
        self.by_domain.insert(domain, Running { version, task });
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    fn domain(number: usize) -> Domain {
        Domain::parse(&format!("d{number}.example")).unwrap()
    }

    async fn runs_soon(fetches: &mut Fetches, domain: Domain, version: u64) -> bool {
        let (runs, has_run) = oneshot::channel();
        fetches.forget_ended();
        fetches.start(domain, version, async move { runs.send(()).unwrap() });
        matches!(timeout(Duration::from_secs(10), has_run).await, Ok(Ok(())))
    }

    #[tokio::test(start_paused = true)]
    async fn two_hundred_sources_that_never_end_hold_up_only_themselves() {
        let mut fetches = Fetches::new();
        for number in 0..200 {
            fetches.start(domain(number), 1, pending());
        }
        assert!(runs_soon(&mut fetches, domain(200), 1).await);
        assert!(
            runs_soon(&mut fetches, domain(200), 1).await,
            "when it is due again"
        );
        assert!(
            !runs_soon(&mut fetches, domain(0), 1).await,
            "it runs already"
        );
        assert!(
            runs_soon(&mut fetches, domain(0), 2).await,
            "its source is new"
        );
    }
}
