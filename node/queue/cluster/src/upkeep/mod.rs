//! The periodic work of a node. This file deletes bodies, watches the disk, and evicts the content of finished mail.

pub(crate) mod check_timer;
pub(crate) mod comparison;
pub(crate) mod disk_space;
pub(crate) mod state_hash;
pub(crate) mod sweeping;
mod wipe;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_ledger::customers::allowance;
use holdfast_ledger::{Command, Effect, KvError, Reply, query};
use holdfast_mail::MessageId;
use holdfast_storage::{Disk, Sweep};
use holdfast_system::spawn;
use holdfast_system::ticker::Ticker;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::broadcast;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::Replica;
use crate::handle::Inner;
use disk_space::Stored;

/// How often the file system is made to count freed space while the disk is nearly full.
const SYNC_DELETIONS_EVERY: Duration = Duration::from_secs(5);

/// How long evicted content may take to leave the disk. Nothing more is evicted in this time.
const EVICT_EVERY: Duration = Duration::from_secs(15);

/// How long a command that removes rows may take.
const SWEEP_TIME_MAX: Duration = Duration::from_secs(30);

const CHORES_EVERY: Duration = Duration::from_secs(2);

/// The time between two searches of all bodies, and the shortest time if there is a reason for one.
const SEARCH_EVERY: Duration = Duration::from_secs(3600);
const SEARCH_DELAY_MIN: Duration = Duration::from_secs(5);

/// A search reads the row of every body. The delay after it is at least this many times as long as it took.
const SEARCH_DELAY_FACTOR: u32 = 30;

/// How long `Cancel` for a refused message may take. After that, the body stays for a day.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(20);

impl Replica {
    /// Deletes the body of a message that was proposed and not accepted.
    ///
    /// The message is in an entry of the log. A node that does not have this entry yet needs the body for it, and gets
    /// the body from a node that has not applied the entry. So every node keeps the body until it has applied `Cancel`,
    /// which comes later in the log.
    pub(crate) fn discard(&self, message: MessageId) {
        let replica = self.clone();
        spawn(async move {
            let deadline = Instant::now() + DISCARD_TIME_MAX;
            let cancelled = replica.propose(Command::Cancel { message }, deadline);
            if let Err(why) = cancelled.await {
                tracing::info!(msg = %message, "the body of a refused message stays for a day: {why}");
            }
        });
    }
}

pub(crate) async fn release_bodies(replica: Replica) {
    let mut effects = replica.effects(|it| matches!(it, Effect::BodyReleased { .. }));
    loop {
        match effects.recv().await {
            Ok(Effect::BodyReleased { body }) => replica.bodies().release(body),
            Ok(_) => {}
            Err(broadcast::error::RecvError::Lagged(_)) => replica.bodies().note_missed_releases(),
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

pub(crate) fn check_disk(inner: &Inner, disk: &Disk) {
    let free_min = inner.disk.free_min.load(Ordering::Relaxed);
    match disk.look(free_min) {
        Ok(space) => {
            inner.disk.free.store(space.free, Ordering::Relaxed);
            inner.disk.total.store(space.total, Ordering::Relaxed);
            if let Some(low) = inner.disk_space.update(space.free, free_min) {
                let text = if low {
                    "the disk is nearly full: this node accepts no new mail"
                } else {
                    "the disk has enough free space again"
                };
                tracing::warn!(
                    free_bytes = space.free,
                    free_inodes = space.inodes_free,
                    "{text}"
                );
            }
        }
        Err(error) => tracing::error!("cannot read the free disk space: {error}"),
    }
}

/// Checks the free disk space regularly, independent of other work, because a flood of mail can fill the rest of
/// the disk within seconds. While the disk is nearly full, this also evicts content.
pub(crate) async fn watch_disk(replica: Replica, disk: Arc<Disk>) {
    let mut syncing = spawn(std::future::ready(()));
    let mut evicting = AbortOnDropHandle::new(spawn(std::future::ready(())));
    let mut counting = AbortOnDropHandle::new(spawn(std::future::ready(())));
    loop {
        replica.0.check_timer.tick().await;
        let inner = replica.0.clone();
        let disk = disk.clone();
        if let Err(error) = holdfast_system::blocking(move || check_disk(&inner, &disk)).await {
            tracing::error!("the check of the free disk space failed: {error}");
        }
        // The room is otherwise computed for each heartbeat, and a leader without followers sends none.
        if replica.is_leader() {
            replica.0.disk_space.check_room();
        }
        if replica.0.disk_space.quorum_room().is_none() {
            replica.0.disk_space.set_stored(None);
        } else if counting.is_finished() {
            counting = AbortOnDropHandle::new(spawn(count_stored(replica.clone())));
        }
        if !replica.0.disk_space.is_tight() {
            continue;
        }
        if syncing.is_finished() {
            syncing = spawn(sync_deletions(replica.clone()));
        }
        if evicting.is_finished() {
            evicting = AbortOnDropHandle::new(spawn(evict(replica.clone())));
        }
    }
}

/// Finds out what the largest domain stores. Among many domains that takes a while, and so is done less often.
async fn count_stored(replica: Replica) {
    let view = replica.view();
    let begun = Instant::now();
    let counted = holdfast_system::blocking(move || {
        let most = allowance::most_stored(&view)?;
        let can_evict_finished = query::can_evict_finished(&view)?;
        Ok::<_, KvError>(Stored {
            most,
            can_evict_finished,
        })
    });
    match counted
        .await
        .map_err(|error| KvError(error.to_string()))
        .flatten()
    {
        Ok(stored) => replica.0.disk_space.set_stored(Some(stored)),
        Err(error) => tracing::error!("cannot count what the domains store: {error}"),
    }
    tokio::time::sleep(begun.elapsed() * 10).await;
}

/// Evicts the content of finished mail, so that the free space stays above its limit. The ledger chooses the messages.
async fn evict(replica: Replica) {
    let command = match eviction(&replica).await {
        Ok(Some(command)) => command,
        Ok(None) => return tokio::time::sleep(CHORES_EVERY).await,
        Err(error) => {
            tracing::error!("cannot read the finished mail: {error}");
            return tokio::time::sleep(EVICT_EVERY).await;
        }
    };
    loop {
        match replica
            .propose(command.clone(), Instant::now() + SWEEP_TIME_MAX)
            .await
        {
            Ok(Reply::Disposed { messages, more }) => {
                if messages > 0 {
                    replica.0.incidents.evicted_for_disk();
                    tracing::warn!(
                        messages,
                        "the disk is nearly full: finished mail gave up its content; its fates stay listed"
                    );
                }
                if !more {
                    break;
                }
            }
            other => {
                tracing::info!(
                    "finished mail cannot be evicted now; trying again later: {other:?}"
                );
                break;
            }
        }
    }
    tokio::time::sleep(EVICT_EVERY).await;
}

/// The command that makes room on this node's disk. `None`: nothing may be evicted.
///
/// An eviction deletes content on all nodes. So a minority of tight disks never evicts undelivered mail whose sender
/// was not notified.
async fn eviction(replica: &Replica) -> Result<Option<Command>, KvError> {
    // A node that catches up would ask for too much. A full one cannot catch up before there is room.
    let is_behind = !replica.is_current() && !replica.0.disk_space.is_full();
    if is_behind || !query::can_evict_finished(&replica.view())? {
        return Ok(None);
    }
    let is_minority = is_tight_minority(replica).await;
    let view = replica.view();
    let kept = query::finished_total(&view)?.content_bytes;
    let content_bytes = kept.saturating_sub(replica.0.disk_space.wanted());
    if !is_minority {
        return Ok(Some(Command::EvictContent { content_bytes }));
    }
    let may_evict = query::can_evict_copies(&view)?;
    Ok(may_evict.then_some(Command::EvictCopies { content_bytes }))
}

/// Whether fewer than half of the voters say that their disks are tight. The leader's figure is not enough: it leaves
/// out the voters that do not answer, so one tight disk would decide while another node restarts.
async fn is_tight_minority(replica: &Replica) -> bool {
    if replica.0.disk_space.quorum_room().is_none() {
        return true;
    }
    let mut voters = replica.reports().await;
    voters.retain(|report| report.member.voter);
    let answers = voters
        .iter()
        .filter_map(|report| report.status.as_ref().ok());
    let tight = answers.filter(|status| status.disk_tight);
    2 * tight.count() < voters.len()
}

async fn sync_deletions(replica: Replica) {
    let synced = replica.bodies().blocking(|it| it.store().sync_deletions());
    if let Err(error) = synced.await {
        tracing::error!("cannot free the disk space of deleted bodies: {error}");
    }
    tokio::time::sleep(SYNC_DELETIONS_EVERY).await;
}

/// Runs a search of all bodies each hour, and sooner if there is a reason.
struct SearchPace {
    ended: Instant,
    took: Duration,
}

impl SearchPace {
    fn new() -> Self {
        Self {
            ended: Instant::now(),
            took: Duration::ZERO,
        }
    }

    async fn run(&mut self, has_reason: impl FnOnce() -> bool, search: impl Future<Output = ()>) {
        let delay = (self.took * SEARCH_DELAY_FACTOR).max(SEARCH_DELAY_MIN);
        let waited = self.ended.elapsed();
        if waited >= SEARCH_EVERY || waited >= delay && has_reason() {
            let begun = Instant::now();
            search.await;
            (self.ended, self.took) = (Instant::now(), begun.elapsed());
        }
    }
}

/// Periodically deletes released and abandoned bodies, and frees the space of chunks that no body has.
pub(crate) async fn run_chores(replica: Replica) {
    let bodies = replica.bodies();
    let (mut orphans, mut chunks) = (SearchPace::new(), SearchPace::new());
    let mut snapshots = 0;
    let mut every = tokio::time::interval(CHORES_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut ticker = Ticker::for_task("chores");
    loop {
        ticker.after(every.tick()).await;
        let is_tight = replica.0.disk_space.is_tight();
        if let Err(error) = bodies.blocking(move |it| it.sweep_released(is_tight)).await {
            tracing::error!("cannot delete bodies that are no longer needed: {error}");
        }
        let installed = replica.0.snapshots_installed.load(Ordering::Relaxed);
        if std::mem::replace(&mut snapshots, installed) < installed {
            bodies.note_missed_releases();
        }
        let may_have_orphans = || bodies.take_missed_releases() || is_tight;
        (orphans.run(may_have_orphans, delete_orphans(&replica))).await;
        (chunks.run(|| bodies.store().needs_sweep(), free_chunks(&replica))).await;
    }
}

async fn free_chunks(replica: &Replica) {
    let swept = (replica.bodies()).blocking(|it| it.store().sweep(Sweep::Space));
    if let Err(error) = swept.await {
        tracing::error!("cannot free the disk space of deleted bodies: {error}");
    }
}

async fn delete_orphans(replica: &Replica) {
    let all_applied = {
        let raft = replica.0.raft.clone();
        move || {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_log_index == metrics.last_applied.map(|id| id.index)
        }
    };
    let bodies = replica.bodies().clone();
    let swept = holdfast_system::blocking(move || bodies.sweep_orphans(all_applied));
    match swept.await.flatten() {
        Ok(0) => {}
        Ok(bodies) => tracing::info!(bodies, "deleted bodies that no message needs"),
        Err(error) => tracing::error!("cannot delete the bodies that no message needs: {error}"),
    }
}
