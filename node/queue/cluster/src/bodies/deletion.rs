//! Deletes bodies that no message needs any more.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{KvError, TOMBSTONE_KEPT, query};
use holdfast_mail::MessageId;
use holdfast_storage::View;
use holdfast_system::failpoint;
use tokio::time::Instant;

use super::{Bodies, unreadable_state};

/// How long a released body is kept, for followers whose log has not reached its completion.
const RELEASED_KEPT: Duration = Duration::from_secs(60);

/// The shorter time on a disk that is nearly full. A follower that comes later asks whether the message is completed.
const RELEASED_KEPT_WHEN_LOW: Duration = Duration::from_secs(5);

/// A body older than this without an envelope was abandoned. The ledger refuses an `Accept` that comes more than a
/// day after its id was made.
const ORPHAN_AGE: Duration = Duration::from_secs(25 * 3600);

/// How long a body may be on this disk before its entry or snapshot is.
const IN_THE_GATE_MAX: Duration = Duration::from_secs(30 * 60);

impl Bodies {
    /// Schedules the deletion of a body, complete or not, that no message needs.
    pub(crate) fn release(&self, id: MessageId) {
        self.0.released.lock().push_back((Instant::now(), id));
    }

    /// Schedules a search for bodies that were released without an effect that this node has seen.
    pub(crate) fn note_missed_releases(&self) {
        let mut since = self.0.missed_releases.lock();
        since.get_or_insert_with(Instant::now);
    }

    /// Whether that search is due. This is true only once.
    pub(crate) fn take_missed_releases(&self) -> bool {
        let mut since = self.0.missed_releases.lock();
        since.take_if(|it| it.elapsed() >= RELEASED_KEPT).is_some()
    }

    /// Deletes a body whose message was never proposed. The members that it was streamed to delete it too.
    /// `Replica::discard` is for a message that may be in a log.
    pub(crate) fn abandon(&self, id: MessageId) {
        self.forget_copies(id);
        self.release(id);
        for outbound in self.0.outbound.lock().values() {
            outbound.abandon(id);
        }
    }

    /// Deletes the bodies that were released a while ago, sooner if the disk is nearly full (`is_low`). Called every
    /// few seconds.
    pub(crate) fn sweep_released(&self, is_low: bool) -> io::Result<()> {
        let kept = if is_low {
            RELEASED_KEPT_WHEN_LOW
        } else {
            RELEASED_KEPT
        };
        let mut due = Vec::new();
        {
            let mut released = self.0.released.lock();
            while released.front().is_some_and(|(at, _)| at.elapsed() >= kept) {
                due.extend(released.pop_front().map(|(_, id)| id));
            }
        }
        if !due.is_empty() {
            self.0.store.delete(&due)?;
            failpoint::reach("body-deleted");
        }
        Ok(())
    }

    /// Deletes bodies without a message that [`Self::sweep_released`] does not know of. They were abandoned, or their
    /// release was missed because of a restart, a snapshot, or too many effects at once.
    ///
    /// While `all_applied` is false, the log has entries that are not applied yet, and one of them may need a body that
    /// looks abandoned. A busy node is nearly always in this state. A tombstone is enough then, because no entry needs
    /// the body of a message with a tombstone.
    pub(crate) fn sweep_orphans(&self, all_applied: impl Fn() -> bool) -> io::Result<usize> {
        // Bodies that are released now, or during the search, keep their grace period.
        let begun = query::now(&self.0.state.view()).map_err(unreadable_state)?;
        let released: HashSet<_> = self.0.released.lock().iter().map(|(_, id)| *id).collect();
        let mut before = None;
        let mut swept = 0;
        loop {
            let ids = self.0.store.ids(before, 512)?;
            let Some(last) = ids.last().copied() else {
                return Ok(swept);
            };
            let is_all_applied = all_applied();
            // This view is newer than the page of ids, so it shows every message that was accepted before.
            let view = self.0.state.view();
            // Logged time, as in `apply`. If this node's clock is ahead, a body that may still be accepted must not
            // look old.
            let now = query::now(&view).map_err(unreadable_state)?;
            let mut orphans = Vec::new();
            for id in ids {
                // A body that became durable recently may be in the gate, on its way into the log.
                let is_old = is_all_applied
                    && now.since(id.at()) >= ORPHAN_AGE
                    && !self.0.store.has_arrived_within(id, IN_THE_GATE_MAX);
                let tombstone_at = query::marked_at(&view, id).map_err(unreadable_state)?;
                let is_missed =
                    tombstone_at.is_some_and(|at| at <= begun) && !released.contains(&id);
                if !is_old && !is_missed {
                    continue;
                }
                let live = query::envelope(&view, id).map_err(unreadable_state)?;
                if live.is_none() {
                    orphans.push(id);
                }
            }
            swept += orphans.len();
            self.0.store.delete(&orphans)?;
            before = Some(last);
        }
    }

    /// The bodies on this disk that no message needs, or can ever need.
    pub(crate) fn unneeded(&self) -> io::Result<Vec<MessageId>> {
        let mut found: Vec<_> = self.0.released.lock().iter().map(|(_, id)| *id).collect();
        let mut before = None;
        loop {
            let ids = self.0.store.ids(before, 512)?;
            let Some(last) = ids.last().copied() else {
                return Ok(found);
            };
            let view = self.0.state.view();
            for id in ids {
                if is_unneeded(&view, id).map_err(unreadable_state)? {
                    found.push(id);
                }
            }
            before = Some(last);
        }
    }
}

/// Whether no message needs the body, or can ever need it.
pub(super) fn is_unneeded(view: &View, id: MessageId) -> Result<bool, KvError> {
    let is_completed =
        query::marked_at(view, id)?.is_some() || id.at().plus(TOMBSTONE_KEPT) < query::now(view)?;
    Ok(is_completed && query::envelope(view, id)?.is_none())
}

/// Tells a peer that a body is not needed.
pub(super) fn abandoned(id: MessageId) -> wire::BodyPiece {
    wire::BodyPiece {
        body: Bytes::copy_from_slice(&id.to_bytes()),
        abandoned: true,
        ..wire::BodyPiece::default()
    }
}
