//! Removes everything from this node's disk that the state no longer has: log entries, bodies, and old versions of
//! rows.
//!
//! The same steps work on a node that has applied every entry and on one that got a snapshot. They keep no progress, so
//! a node that stops meanwhile begins again.
//!
//! The node records a wipe only when the files with the erased data are gone.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::Command;
use holdfast_storage::Sweep;
use holdfast_system::blocking;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};

use crate::{Bodies, Replica};

/// How long entries and bodies stay after they are chosen, so that a follower that is a little behind needs no
/// snapshot.
const FOLLOWER_GRACE: Duration = Duration::from_secs(10);

/// How long a step may wait for consensus or for a reader.
const WAIT_TIME_MAX: Duration = Duration::from_secs(120);
const WAIT_POLL: Duration = Duration::from_millis(500);

impl Replica {
    /// When this returns, no file of the stores has anything that the state had dropped before the call. It rewrites
    /// the ledger's database, while the node goes on working.
    ///
    /// # Errors
    /// There is no quorum or too little disk space, a reader keeps old rows, or the bodies of an earlier release are
    /// still being moved. A later call does the rest.
    pub fn wipe(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let is_moved = || Ok(self.bodies().store().old_bytes().is_none());
            wait(
                "the bodies of an earlier release are still being moved",
                is_moved,
            )
            .await?;
            let upto = self.applied_index();
            let unneeded = self.bodies().blocking(|it| it.unneeded()).await?;
            sleep(FOLLOWER_GRACE).await;
            // An entry that will be refused may name one of these bodies, and a follower needs the body for it.
            self.apply_an_entry().await?;
            let erase = move |bodies: &Bodies| {
                bodies.store().delete(&unneeded)?;
                bodies.store().sweep(Sweep::Erasure)
            };
            self.bodies().blocking(erase).await?;
            self.purge_log(upto).await?;
            self.wipe_ledger().await
        })
    }

    fn applied_index(&self) -> u64 {
        self.0.applied.borrow().map_or(0, |id| id.index)
    }

    /// Waits until this node has applied an entry that is committed after the call.
    async fn apply_an_entry(&self) -> io::Result<()> {
        let last = self.0.raft.metrics().borrow_watched().last_log_index;
        let proposed = self.propose(Command::Note, Instant::now() + WAIT_TIME_MAX);
        proposed.await.map_err(io::Error::other)?;
        let is_applied = || Ok(Some(self.applied_index()) > last);
        wait("this node is behind the leader", is_applied).await
    }

    /// openraft purges only what is in a snapshot. A leader also waits for the end of each request with these entries.
    async fn purge_log(&self, upto: u64) -> io::Result<()> {
        let raft = &self.0.raft;
        let store = &self.0.store;
        let deadline = Instant::now() + WAIT_TIME_MAX;
        while store.log_bounds()?.is_some_and(|(first, _)| first <= upto) {
            if Instant::now() > deadline {
                return Err(io::Error::other("a follower still reads old log entries"));
            }
            raft.trigger().snapshot().await.map_err(io::Error::other)?;
            let purged = raft.trigger().purge_log(upto).await;
            purged.map_err(io::Error::other)?;
            sleep(WAIT_POLL).await;
        }
        Ok(())
    }

    async fn wipe_ledger(&self) -> io::Result<()> {
        let store = self.0.store.clone();
        let purged = store.last_write();
        // The current view keeps the purged entries. The next entry replaces it.
        self.apply_an_entry().await?;
        let is_free = || store.has_view_before(purged).map(|has| !has);
        wait("a copy or a long list still reads old rows", is_free).await?;
        let free = self.0.disk.free();
        blocking(move || store.rewrite(free)).await?
    }
}

async fn wait(timeout_error: &str, is_done: impl Fn() -> io::Result<bool>) -> io::Result<()> {
    let deadline = Instant::now() + WAIT_TIME_MAX;
    while !is_done()? {
        if Instant::now() > deadline {
            return Err(io::Error::other(timeout_error));
        }
        sleep(WAIT_POLL).await;
    }
    Ok(())
}
