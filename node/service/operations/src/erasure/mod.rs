//! Erases a customer. The ledger decides what is deleted (`ledger/src/customers/erasure/`).
//!
//! 1. A person begins the erasure (`request.rs`).
//! 2. The leader proposes its steps, until the state has nothing of the customer.
//! 3. Each node sees in its state that an erasure has ended after its last wipe. It rewrites its history and its
//!    databases, and records that. A node that was away does the same when it has caught up.

mod request;

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_context::history::Whose;
use holdfast_ledger::query::{self, LogPoint};
use holdfast_ledger::{Command, KvError, KvRead, Reply};
use holdfast_mail::{Domain, Timestamp};
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use request::{Erasure, erase};

const POLL_EVERY: Duration = Duration::from_secs(1);

/// How long after the end of an erasure a wipe begins. Sessions and deliveries that were under way end in this time,
/// and erasures that follow each other share a wipe.
const WIPE_DELAY: Duration = Duration::from_secs(15);

const RETRY_AFTER: Duration = Duration::from_secs(60);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(30);

pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let work = async { tokio::join!(erase_loop(&cluster), wipe_loop(&cluster)) };
        stop.run_until_cancelled(work).await;
    })
}

async fn erase_loop(cluster: &Cluster) {
    let mut ticker = Ticker::for_task("erasure");
    loop {
        ticker.after(sleep(POLL_EVERY)).await;
        if let Err(error) = take_steps(cluster).await {
            tracing::info!("an erasure cannot go on now; trying again: {error}");
        }
    }
}

async fn take_steps(cluster: &Cluster) -> io::Result<()> {
    while cluster.leader() == Some(cluster.me().id) {
        let Some(domain) = query::next_erasing(&cluster.view()).map_err(io::Error::other)? else {
            break;
        };
        propose(cluster, Command::ContinueErasure { domain }).await?;
    }
    Ok(())
}

async fn wipe_loop(cluster: &Cluster) {
    let mut ticker = Ticker::for_task("wipe");
    loop {
        ticker.after(sleep(POLL_EVERY)).await;
        if let Err(error) = wipe_if_due(cluster).await {
            tracing::warn!("erased data is still on this node's disk; trying again: {error}");
            sleep(RETRY_AFTER).await;
        }
    }
}

async fn wipe_if_due(cluster: &Cluster) -> io::Result<()> {
    if due_wipe(cluster)?.is_none() {
        return Ok(());
    }
    sleep(WIPE_DELAY).await;
    let Some((wiped, last)) = due_wipe(cluster)? else {
        return Ok(());
    };
    let began = Instant::now();
    // The history comes first, because it needs no quorum.
    if let Some(history) = cluster.history().cloned() {
        let erased = cluster.read_long(move |kv| erased_after(kv, wiped)).await;
        let erased = erased.map_err(io::Error::other)?;
        let cluster = cluster.clone();
        let rewrite = move || {
            history.erase(&|name, at| {
                whose(&cluster.view(), &erased, name, at).map_err(io::Error::other)
            })
        };
        holdfast_system::blocking(rewrite).await??;
    }
    cluster.wipe().await?;
    let node = cluster.me().id;
    let index = last.index;
    propose(cluster, Command::RecordWipe { node, index }).await?;
    cluster.read_barrier().await;
    let seconds = began.elapsed().as_secs();
    tracing::info!(seconds, "erased data has left this node's disk");
    Ok(())
}

/// If a wipe is due, returns the log index that the last wipe covered, and the end of the last erasure.
fn due_wipe(cluster: &Cluster) -> io::Result<Option<(u64, LogPoint)>> {
    let view = cluster.view();
    let wiped = query::wiped(&view, cluster.me().id).map_err(io::Error::other)?;
    let wiped = wiped.map_or(0, |it| it.index);
    let last = query::last_erasure(&view).map_err(io::Error::other)?;
    Ok(last.filter(|it| it.index > wiped).map(|it| (wiped, it)))
}

/// The erased domains by name, each with the time since which it is another customer's.
type Erased = HashMap<String, (Domain, Option<Timestamp>)>;

fn erased_after(kv: &dyn KvRead, index: u64) -> Result<Erased, KvError> {
    let mut erased = Erased::new();
    for (domain, erasure) in query::erased_after(kv, index)? {
        if erasure.was_protected {
            let added_again = query::domain(kv, &domain)?.map(|it| it.created_at);
            erased.insert(domain.to_string(), (domain, added_again));
        }
    }
    Ok(erased)
}

/// Who owned the domain `name` at the time `at`: an erased customer, a present customer, or neither.
fn whose(kv: &dyn KvRead, erased: &Erased, name: &Domain, at: Timestamp) -> Result<Whose, KvError> {
    let text = name.as_str();
    let above = text.match_indices('.').map(|(dot, _)| &text[dot + 1..]);
    for (domain, added_again) in (above.chain([text])).filter_map(|it| erased.get(it)) {
        if added_again.is_none_or(|since| at < since) && query::is_within(kv, name, domain)? {
            return Ok(Whose::Erased);
        }
    }
    Ok(if query::is_external(kv, name)? {
        Whose::External
    } else {
        Whose::Customer
    })
}

async fn propose(cluster: &Cluster, command: Command) -> io::Result<()> {
    let until = Instant::now() + PROPOSAL_TIME_MAX;
    match cluster.propose(command, until).await {
        Ok(Reply::Refused(refusal)) => Err(io::Error::other(refusal)),
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}
