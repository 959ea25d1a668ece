//! How far the conversion of this node's data has come, and the writes that advance it. Each of them is atomic.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use holdfast_cluster_proto::{ConversionProgress, ConversionStage, SnapshotPart};
use holdfast_ledger::migration::{ConversionReport, needs_conversion};
use holdfast_ledger::{level, query};
use holdfast_mail::{NodeId, mutant};
use holdfast_storage::{Store, View};
use holdfast_system::blocking;
use openraft::storage::RaftLogStorage;
use prost::Message;

use super::log_tail;
use crate::raft::log_storage::{self, LogStorage};
use crate::raft::snapshot::SnapshotFile;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{LogId, RaftNode, StoredMembership, Vote};
use crate::raft::{codec, divergence};

/// The meta row with the [`ConversionProgress`] of a state that was converted.
const CONVERSION: &[u8] = b"conversion";

/// The meta row with a feature level. The log has no entry below that level.
const LOG_LEVEL: &[u8] = b"log-level";

pub(crate) fn is_waiting(store: &Store) -> io::Result<bool> {
    let is_old = log_tail::level(store)?.is_some_and(needs_conversion);
    Ok(is_old || of_converted_state(&store.view())?.stage() == ConversionStage::Converted)
}

pub(super) fn progress(store: &Store) -> io::Result<ConversionProgress> {
    let applied = log_tail::applied(store)?.map_or(0, |id| id.index);
    Ok(match log_tail::level(store)? {
        Some(level) if needs_conversion(level) => ConversionProgress {
            stage: ConversionStage::Old.into(),
            last: log_tail::end(store)?.0.as_ref().map(codec::log_id_to_wire),
            applied,
            converter: 0,
        },
        _ => ConversionProgress {
            applied,
            ..of_converted_state(&store.view())?
        },
    })
}

/// The progress of a state, which counts as empty if it needs a conversion.
pub(super) fn of_converted_state(view: &View) -> io::Result<ConversionProgress> {
    let level = query::recorded_level(view).map_err(io::Error::other)?;
    let mut progress = ConversionProgress::default();
    if level.is_some_and(|level| !needs_conversion(level)) {
        progress.set_stage(ConversionStage::InUse);
        progress.merge(&view.meta(CONVERSION)?.unwrap_or_default()[..])?;
    }
    Ok(progress)
}

/// Raft's members, with the addresses that the ledger has, because those are newer.
pub(super) fn members(store: &Store) -> io::Result<BTreeMap<u64, RaftNode>> {
    let (_, stored) = log_tail::end(store)?;
    let nodes = stored.membership().nodes();
    let mut members: BTreeMap<_, _> = nodes.map(|(id, node)| (*id, node.clone())).collect();
    // An older release could leave a removed learner in Raft's membership.
    for learner in stored.membership().non_write_voter_ids() {
        if query::is_removed(&store.view(), NodeId(learner)).map_err(io::Error::other)? {
            members.remove(&learner);
        }
    }
    for member in query::members(&store.view()).map_err(io::Error::other)? {
        if let Some(node) = members.get_mut(&member.id.0) {
            node.cluster_address = member.cluster_address;
        }
    }
    Ok(members)
}

/// Makes the converted rows the state after the last entry of the log.
pub(super) async fn convert(store: Arc<Store>, me: u64) -> io::Result<()> {
    let converting = store.clone();
    let report = blocking(move || {
        let store = converting;
        let (last, members) = log_tail::end(&store)?;
        let last = last.ok_or_else(|| io::Error::other("the log is empty"))?;
        let mut rows = store.batch();
        let report = log_tail::convert(&store, &mut rows)?;
        let progress = ConversionProgress {
            stage: ConversionStage::Converted.into(),
            last: Some(codec::log_id_to_wire(&last)),
            applied: 0,
            converter: me,
        };
        store.commit(rows, &meta_rows(&store, last, &members, progress)?)?;
        Ok::<_, io::Error>(report)
    });
    let report = report.await??;
    store.flush().await?;
    log(&report);
    Ok(())
}

pub(crate) fn log(report: &ConversionReport) {
    tracing::info!(
        "the data of an older release is converted to feature level {}",
        level::NEWEST
    );
    for (message, refusal) in &report.on_hold {
        tracing::warn!(
            msg = %message,
            "a message is on hold, because the older release may have accepted it, and this one refuses it \
             ({refusal}); `holdfast mail list --on-hold` lists it"
        );
    }
    for (change, refusal) in &report.not_applied {
        tracing::warn!(
            "one of the last changes before the upgrade is not applied ({refusal}): {change}"
        );
    }
}

/// Replaces the state by that of another member, which began with `head`. This call blocks.
pub(super) fn install(store: &Store, file: &SnapshotFile, head: &SnapshotPart) -> io::Result<()> {
    // The file is checked before anything is changed.
    let (meta, mut rows) = file.rows()?;
    rows.try_for_each(|row| row.map(drop))?;
    let (last, source) = (meta.last_log_id, head.conversion.unwrap_or_default());
    // What a node has applied was committed, unless it was the tail of a converted log.
    let is_old = progress(store)?.stage() == ConversionStage::Old;
    let applied = log_tail::applied(store)?.filter(|_| is_old);
    let mut theirs = head.term_bounds.iter().map(codec::log_id).chain(last);
    if applied.is_some_and(|applied| theirs.any(|id| divergence::contradict(id, applied))) {
        return Err(io::Error::other(
            "its history differs from this node's, which may have mail that it lacks. Follow the runbook \
             HoldfastStatesDiffer",
        ));
    }
    let is_behind = match source.stage() {
        ConversionStage::Converted => last < log_tail::end(store)?.0,
        _ => last < log_tail::applied(store)?,
    };
    let last = last.filter(|_| !is_behind);
    let last = last.ok_or_else(|| io::Error::other("it is behind this node's data"))?;
    // As in Raft, later entries stay only if they follow the same entry. The others cannot be committed.
    let own = log_tail::entries_from(store, last.index)
        .next()
        .transpose()?;
    if own.is_some_and(|own| own.id != last) {
        store.truncate_after(last.index.checked_sub(1))?;
    }
    let meta_rows = meta_rows(store, last, &meta.last_membership, source)?;
    store.replace_state(file.rows()?.1, &meta_rows)?;
    tracing::info!(
        entry = last.index,
        "another member's state has replaced the data of an older release"
    );
    Ok(())
}

fn meta_rows(
    store: &Store,
    last: LogId,
    members: &StoredMembership,
    progress: ConversionProgress,
) -> io::Result<Vec<(&'static [u8], Vec<u8>)>> {
    let mut rows = StateMachine::meta_rows(last, Some(members));
    rows.push((CONVERSION, progress.encode_to_vec()));
    rows.push((LOG_LEVEL, Vec::new()));
    // A former leader would go on in its old term, and append entries that come before the last one.
    if log_storage::stored_vote(store)?.is_none_or(|vote| vote.leader_id < last.leader_id) {
        let vote = Vote::new(last.leader_id.term, last.leader_id.node_id);
        rows.push((
            log_storage::VOTE,
            codec::vote_to_wire(&vote).encode_to_vec(),
        ));
    }
    Ok(rows)
}

/// Records that all members have this conversion, so that a restart does not wait for them again.
pub(super) async fn agree(store: &Store) -> io::Result<()> {
    let mut progress = of_converted_state(&store.view())?;
    progress.set_stage(ConversionStage::InUse);
    store.commit(store.batch(), &[(CONVERSION, progress.encode_to_vec())])?;
    store.flush().await
}

/// Purges the applied entries at the first start of a release, because they may be of a level whose rules are gone. A
/// node that needs them gets a snapshot instead.
pub(crate) async fn purge_old_entries(store: &Arc<Store>) -> io::Result<()> {
    let level = level::PREVIOUS.to_be_bytes();
    if store.meta(LOG_LEVEL)?.is_some_and(|known| known == level) {
        return Ok(());
    }
    if let Some(applied) = log_tail::applied(store)?.filter(|_| !mutant("old-log-is-kept")) {
        LogStorage::new(store.clone()).purge(applied).await?;
    }
    store.put_meta(LOG_LEVEL, &level)
}
