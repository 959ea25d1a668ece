//! Applies committed entries to the ledger, and announces their effects.
//!
//! The commit comes first: an effect is sent after the entry's rows are in the store. Effects are hints. A receiver
//! that misses some scans the state.
//!
//! A snapshot is only a view of the state, and no file. openraft purges the log after it has got a snapshot. That is
//! safe, because log and state share one write-ahead log: entries are never gone before their rows are durable.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt};
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Effect, KvError, apply_batch, query};
use holdfast_mail::{Timestamp, mutant};
use holdfast_storage::{Store, View};
use holdfast_system::failpoint;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use prost::Message;
use tokio_util::sync::CancellationToken;

use super::{clock, codec, divergence, log_storage};
use crate::OrderedWatch;
use crate::effects::Effects;
use crate::raft::clock::Clock;
use crate::raft::snapshot_transfer::{Snapshot, SnapshotData};
use crate::raft::types::{LogId, Replies, SnapshotMeta, StoredMembership, Types};
use crate::upkeep::comparison::Comparison;

pub(crate) type Raft = super::stoppable::Stoppable;

pub(crate) const APPLIED: &[u8] = b"applied";
pub(crate) const MEMBERSHIP: &[u8] = b"membership";

pub(crate) struct StateMachine {
    store: Arc<Store>,
    effects: Arc<Effects>,
    clock: Arc<Clock>,
    applied: OrderedWatch<Option<LogId>>,
    membership: StoredMembership,
    snapshots_installed: Arc<AtomicU64>,
    comparison: Arc<Comparison>,
    ended: CancellationToken,
}

impl Drop for StateMachine {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl StateMachine {
    pub(crate) fn open(
        store: Arc<Store>,
        effects: Arc<Effects>,
        clock: Arc<Clock>,
    ) -> io::Result<Self> {
        let applied = log_storage::stored_log_id(&store, APPLIED)?;
        let membership = match store.meta(MEMBERSHIP)? {
            Some(bytes) => codec::stored_membership(wire::StoredMembership::decode(&bytes[..])?)?,
            None => StoredMembership::default(),
        };
        clock.logged_earlier(logged_time(&store)?);
        Ok(Self {
            store,
            effects,
            clock,
            applied: OrderedWatch::new(applied),
            membership,
            snapshots_installed: Arc::default(),
            comparison: Arc::default(),
            ended: CancellationToken::new(),
        })
    }

    /// Cancelled when no more entries are applied.
    pub(crate) fn ended(&self) -> CancellationToken {
        self.ended.clone()
    }

    /// The id of the last applied entry. The receiver gets every change.
    pub(crate) fn applied(&self) -> OrderedWatch<Option<LogId>> {
        self.applied.clone()
    }

    pub(crate) fn comparison(&self) -> Arc<Comparison> {
        self.comparison.clone()
    }

    pub(crate) fn snapshots_installed(&self) -> Arc<AtomicU64> {
        self.snapshots_installed.clone()
    }

    pub(crate) fn meta_rows(
        applied: LogId,
        membership: Option<&StoredMembership>,
    ) -> Vec<(&'static [u8], Vec<u8>)> {
        let mut rows = vec![(APPLIED, codec::log_id_to_wire(&applied).encode_to_vec())];
        if let Some(membership) = membership {
            let bytes = codec::stored_membership_to_wire(membership).encode_to_vec();
            rows.push((MEMBERSHIP, bytes));
        }
        rows
    }
}

fn logged_time(store: &Store) -> io::Result<Timestamp> {
    query::now(&store.view()).map_err(|error| io::Error::other(error.0))
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((*self.applied.borrow(), self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut effects = Vec::new();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let mut rows = self.store.batch();
            let mut replies = Replies::default();
            let mut changed = None;
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(proposal) => {
                    let index = entry.log_id.index;
                    let mut batch = proposal.batch.clone();
                    if mutant("apply-by-local-clock") {
                        Arc::make_mut(&mut batch).at = clock::now();
                    }
                    let unreadable = |e: KvError| io::Error::other(e.0);
                    replies.0 =
                        apply_batch(&mut rows, index, &batch, &mut effects).map_err(unreadable)?;
                    // The logged time, because the batch's own time may be behind it.
                    self.clock.logged(query::now(&rows).map_err(unreadable)?);
                }
                EntryPayload::Membership(membership) => {
                    changed = Some(StoredMembership::new(
                        Some(entry.log_id),
                        membership.clone(),
                    ));
                    effects.push(Effect::MembersChanged);
                }
            }
            let mut meta_rows = Self::meta_rows(entry.log_id, changed.as_ref());
            let before = *self.applied.borrow();
            let end_of_term = before.filter(|it| it.leader_id != entry.log_id.leader_id);
            if let Some(end) = end_of_term {
                meta_rows.push(divergence::with_term_bounds(
                    &self.store.view(),
                    [end, entry.log_id],
                )?);
            }
            if mutant("applied-not-saved") {
                meta_rows.clear();
            }
            failpoint::reach("before-apply");
            self.store.commit(rows, &meta_rows)?;
            failpoint::reach("applied");
            // A blank entry within a term asks for a comparison of the states. The blank entry that begins a term does
            // not, because mail has waited for the election.
            if matches!(entry.payload, EntryPayload::Blank) && end_of_term.is_none() {
                self.comparison.begin(self.store.view());
            }
            if let Some(changed) = changed {
                failpoint::reach("membership-applied");
                self.membership = changed;
            }
            self.applied.set(Some(entry.log_id));
            if let Some(responder) = responder {
                responder.send(replies);
            }
            // One hint is enough for consecutive messages to a domain.
            effects
                .dedup_by(|next, last| matches!(next, Effect::MailQueued { .. }) && next == last);
            for effect in effects.drain(..) {
                self.effects.send(&effect);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // No entry is applied while this runs, so view, log id and membership match.
        Builder {
            view: self.store.view(),
            meta: SnapshotMeta {
                last_log_id: *self.applied.borrow(),
                last_membership: self.membership.clone(),
            },
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let store = self.store.clone();
        let meta_rows = meta
            .last_log_id
            .map(|id| Self::meta_rows(id, Some(&meta.last_membership)))
            .unwrap_or_default();
        holdfast_system::blocking(move || {
            failpoint::reach("snapshot-received");
            store.replace_state(snapshot.rows(), &meta_rows)
        })
        .await??;
        self.clock.logged_earlier(logged_time(&self.store)?);
        self.snapshots_installed.fetch_add(1, Ordering::Relaxed);
        tracing::info!(
            entry = meta.last_log_id.map_or(0, |id| id.index),
            "a snapshot from another node replaced this node's rows: it was too far behind for the log"
        );
        self.membership = meta.last_membership.clone();
        self.applied.set(meta.last_log_id);
        self.effects.send(&Effect::MembersChanged);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshot = self.get_snapshot_builder().await.build_snapshot().await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}

/// The state at one log entry.
pub(crate) struct Builder {
    view: View,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: SnapshotData::Own(self.view.clone()),
        })
    }
}
