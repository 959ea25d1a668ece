//! Checks every domain's primary from time to time, whether mail is queued or not, so that the cluster knows which
//! primaries are up.
//!
//! Each *pass* records the results so far, and searches for the checks that are due (`due.rs`). Checks go on meanwhile.
//! While mail is queued, the node that delivers it also probes the primary every few seconds.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdfast_ledger::{KvError, Observation, SEEN_MAX};
use holdfast_mail::{Domain, Timestamp, Unreached};
use holdfast_net::dns::Resolver;
use holdfast_system::ticker::Ticker;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::due::{self, Check};
use super::health;
use super::server::Server;
use crate::primary::reversed::ReversedConnections;
use crate::primary::target::Destination;
use holdfast_context::Cluster;

/// How often a pass begins: half of the shortest probe interval of a domain.
const PASS_EVERY: Duration = Duration::from_secs(5);

/// A search reads all domains. The delay after it is this many times longer than the search.
const SEARCH_SHARE: u32 = 20;

/// The longest of these delays. After a longer one, the next node in rank would check the same primaries.
const SEARCH_DELAY_MAX: Duration = Duration::from_secs(30);

/// A primary counts as down only after two failed checks with this time between them. A restart is no outage.
const SECOND_CHECK: Duration = Duration::from_secs(10);

/// The time between the beginnings of two checks: 60,000 servers in five minutes, and no burst that delays mail.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// Checks at a time. Each costs a connection, and most primaries answer within a second.
const CHECKS_MAX: usize = 256;

/// How many `Observe` commands may wait for their commit at a time.
const RECORDING_MAX: usize = 4;

struct Monitor {
    cluster: Cluster,
    resolver: Arc<Resolver>,
    waiting: VecDeque<Check>,
    checks: JoinSet<TimedCheck>,
    /// Results that are not recorded yet.
    checked: Vec<TimedCheck>,
    /// Servers from the beginning of their check until its result is recorded.
    under_way: HashSet<Server>,
    /// At most one pass runs at a time.
    passes: JoinSet<Pass>,
    search_at: Instant,
}

struct TimedCheck {
    check: Check,
    began: Timestamp,
    /// Why the server is down. `None`: it is up.
    down: Option<(Unreached, String)>,
}

struct Pass {
    recorded: Vec<TimedCheck>,
    /// The checks that are due, and when to search again. `None`: there was no search.
    found: Option<(Vec<Check>, Instant)>,
}

/// Returns when `stop` is cancelled.
pub fn run(
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut monitor = Monitor {
            cluster,
            resolver,
            waiting: VecDeque::new(),
            checks: JoinSet::new(),
            checked: Vec::new(),
            under_way: HashSet::new(),
            passes: JoinSet::new(),
            search_at: Instant::now(),
        };
        let [mut next_pass, mut next_check] = [PASS_EVERY, CHECK_EVERY].map(|period| {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        });
        let mut ticker = Ticker::for_task("checks of primaries");
        loop {
            let may_check = !monitor.waiting.is_empty() && monitor.checks.len() < CHECKS_MAX;
            tokio::select! {
                () = stop.cancelled() => return,
                _ = next_pass.tick(), if monitor.passes.is_empty() => monitor.begin_pass(),
                () = ticker.asked(monitor.is_busy()), if monitor.passes.is_empty() => {
                    monitor.search_at = Instant::now();
                    monitor.begin_pass();
                }
                _ = next_check.tick(), if may_check => monitor.begin_check(),
                Some(pass) = monitor.passes.join_next() => match pass {
                    Ok(pass) => monitor.end_pass(pass),
                    Err(error) => monitor.failed(&error),
                },
                Some(checked) = monitor.checks.join_next() => match checked {
                    Ok(checked) => monitor.checked.push(checked),
                    Err(error) => monitor.failed(&error),
                },
            }
        }
    })
}

impl Monitor {
    fn is_busy(&self) -> bool {
        !self.waiting.is_empty() || !self.under_way.is_empty()
    }

    fn begin_pass(&mut self) {
        let cluster = self.cluster.clone();
        let search_at = self.search_at;
        let recorded = std::mem::take(&mut self.checked);
        self.passes.spawn(async move {
            record(&cluster, &recorded).await;
            let found = if search_at <= Instant::now() {
                Some(search(&cluster).await)
            } else {
                None
            };
            Pass { recorded, found }
        });
    }

    fn end_pass(&mut self, pass: Pass) {
        for checked in pass.recorded {
            self.under_way.remove(&checked.check.server);
        }
        if let Some((mut due, search_at)) = pass.found {
            due.retain(|check| !self.under_way.contains(&check.server));
            self.waiting = due.into();
            self.search_at = search_at;
        }
    }

    fn begin_check(&mut self) {
        let Some(check) = self.waiting.pop_front() else {
            return;
        };
        self.under_way.insert(check.server.clone());
        let destination = Destination {
            cluster: self.cluster.clone(),
            resolver: Arc::clone(&self.resolver),
            domain: check.domains[0].clone(),
            reversed: ReversedConnections::default(),
            relay: None,
        };
        self.checks.spawn(async move {
            let began = destination.cluster.time();
            let down = why_down(&destination, &check).await;
            TimedCheck { check, began, down }
        });
    }

    fn failed(&mut self, error: &tokio::task::JoinError) {
        tracing::error!(%error, "the check of a primary failed");
        // It is unknown which servers the task had. Another check does no harm.
        self.under_way.clear();
    }
}

/// `None`: the server is up.
async fn why_down(destination: &Destination, check: &Check) -> Option<(Unreached, String)> {
    let mut found = health::server_reached(destination).await;
    if found.is_err() && check.was_up {
        sleep(SECOND_CHECK).await;
        found = health::server_reached(destination).await;
    }
    match found {
        Ok(reached) => {
            let activity = destination.cluster.activity();
            for domain in &check.domains {
                activity.client_refused(domain, reached.client_refusal.as_deref());
            }
            None
        }
        // A primary that limits the rate of this cluster is up.
        Err(why) if why.is_rate_limit() => None,
        Err(why) => {
            let (seen, _) = health::judged(destination, why.into()).await;
            seen.how.zip(seen.down)
        }
    }
}

/// The checks that are due, and when to search again.
async fn search(cluster: &Cluster) -> (Vec<Check>, Instant) {
    let began = Instant::now();
    if !cluster.is_current() || !cluster.has_quorum() {
        return (Vec::new(), began);
    }
    let me = cluster.me().id;
    let members = cluster.on_duty();
    let now = cluster.ledger_now();
    let due = cluster.read_long(move |view| due::checks(view, me, &members, now));
    let due = due.await.unwrap_or_else(unreadable);
    let delay = (began.elapsed() * SEARCH_SHARE).min(SEARCH_DELAY_MAX);
    (due, began + delay)
}

/// Records the results for the domains that still have the server that was checked.
async fn record(cluster: &Cluster, results: &[TimedCheck]) {
    let is_of = |check: &Check, domain: &Domain| {
        let is_of = check.server.is_of(&cluster.view(), domain);
        is_of.unwrap_or_else(unreadable)
    };
    let mut all = Vec::new();
    for result in results {
        // The session was opened with the settings of the first domain.
        if is_of(&result.check, &result.check.domains[0]) {
            all.extend(result.check.domains.iter().map(|domain| (result, domain)));
        }
    }
    let mut notes = FuturesUnordered::new();
    for part in all.chunks(SEEN_MAX) {
        if notes.len() == RECORDING_MAX {
            notes.next().await;
        }
        // The results would be out of date when the quorum is back.
        if !cluster.has_quorum() {
            return;
        }
        let seen = part
            .iter()
            .filter(|(result, domain)| is_of(&result.check, domain))
            .map(|(result, domain)| Observation {
                domain: (*domain).clone(),
                down: result.down.clone().map(|(_, why)| why),
                how: result.down.as_ref().map(|(how, _)| *how),
                began: Some(result.began),
            });
        notes.push(health::note(cluster, seen.collect()));
    }
    if notes.count().await > 0 {
        // Otherwise the search would find the same checks again.
        cluster.read_barrier().await;
    }
}

fn unreadable<T: Default>(error: KvError) -> T {
    tracing::error!(%error, "the primaries of domains cannot be read");
    T::default()
}
