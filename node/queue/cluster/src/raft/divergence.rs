//! Stops a node whose leader has another history.
//!
//! Raft promises that a leader has every committed entry, so openraft does not compare them. Disks that are restored
//! from an older snapshot break that promise. This node may then have the only copy of acknowledged mail, and following
//! the leader would destroy it. So the node tells its peers why, the process exits, and a marker file prevents a restart.

use std::cmp::Ordering;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster_proto as wire;
use holdfast_mail::mutant;
use holdfast_storage::View;
use prost::Message;
use tonic::Status;

use super::types::{LogId, Vote};
use super::{codec, log_storage};
use crate::handle::{Inner, Replica};
use crate::links::probe;
use crate::rpc::peers::Purpose;
use crate::rpc::service::broken;

/// The file in the data directory that says why the node has stopped.
pub(crate) const MARK: &str = "DIVERGED";

/// The row with the ids of the applied entries before and after each change of the leader. They outlast the log, so
/// that a node can check a snapshot too.
const TERM_BOUNDS: &[u8] = b"term-bounds";

const TERM_BOUNDS_MAX: usize = 1024;

/// How long a node that stops tries to tell the others.
const TELL_TIME_MAX: Duration = Duration::from_secs(1);

/// Why the node must not start, if it has stopped for this reason.
pub(crate) fn mark(data_dir: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(data_dir.join(MARK)) {
        // On a full disk, the file may have been created without its text.
        Ok(why) if why.trim().is_empty() => Ok(Some(reason("the details were not saved"))),
        Ok(why) => Ok(Some(why.trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Ends the process if one of `ids`, which are in the log of the leader with `vote`, contradicts this node's state.
pub(crate) fn check(
    replica: &Inner,
    vote: Vote,
    ids: impl IntoIterator<Item = LogId>,
) -> Result<(), Status> {
    if let Some(why) = &*replica.phase.diverged.borrow() {
        return Err(Status::unavailable(why));
    }
    let Some(applied) = *replica.applied.borrow() else {
        return Ok(());
    };
    let Some(theirs) = ids.into_iter().find(|id| contradict(*id, applied)) else {
        return Ok(());
    };
    // A deposed leader may have other entries, and openraft refuses them. The vote is read after `applied`, and not
    // from the metrics, so that it is never the older of the two.
    let own = log_storage::stored_vote(&replica.store).map_err(broken)?;
    let is_accepted = Some(vote) >= own && vote.leader_id >= applied.leader_id;
    if !is_accepted || mutant("applied-entries-are-not-compared") {
        return Ok(());
    }
    let of = |id: LogId| {
        format!(
            "entry {} of term {} and node {}",
            id.index, id.leader_id.term, id.leader_id.node_id
        )
    };
    let why = reason(&format!(
        "it has applied {}, and the leader has {}",
        of(applied),
        of(theirs)
    ));
    if let Err(error) = write_mark(&replica.data_dir, &why) {
        tracing::error!("cannot write the file {MARK}; do not start this node again: {error}");
    }
    replica.phase.diverged.send_replace(Some(why.clone()));
    Err(Status::unavailable(why))
}

/// Ends the process after [`check`] has found a contradiction. A last row tells the other nodes why, so that no operator
/// takes this node for lost, and replaces it.
pub(crate) async fn stop_when_found(replica: Replica) {
    let mut diverged = replica.0.phase.diverged.subscribe();
    let why = diverged
        .wait_for(Option::is_some)
        .await
        .map(|it| it.clone());
    let Ok(Some(why)) = why else { return };
    let mut peers = Vec::from_iter(replica.0.members.borrow().keys().copied());
    peers.retain(|node| *node != replica.me().id.0);
    let tell = |node| probe::send(&replica, node, Purpose::Pulse, TELL_TIME_MAX);
    join_all(peers.into_iter().map(tell)).await;
    (replica.0.fatal)(why);
}

fn reason(details: &str) -> String {
    format!(
        "this node's history differs from the leader's: {details}. The disk of another node was probably rolled back. \
         This node's data is unchanged, and may have mail that the other nodes lack: keep it, and follow the runbook \
         HoldfastStatesDiffer"
    )
}

/// Whether no log can have both entries. In one log, a later entry never has an earlier leader.
pub(crate) fn contradict(one: LogId, other: LogId) -> bool {
    let by_leader = one.leader_id.cmp(&other.leader_id);
    by_leader != Ordering::Equal && by_leader != one.index.cmp(&other.index)
}

fn write_mark(data_dir: &Path, why: &str) -> io::Result<()> {
    let mut file = File::create(data_dir.join(MARK))?;
    File::open(data_dir)?.sync_all()?;
    writeln!(file, "{why}")?;
    file.sync_all()
}

pub(crate) fn term_bounds(view: &View) -> io::Result<Vec<wire::LogId>> {
    let bytes = view.meta(TERM_BOUNDS)?.unwrap_or_default();
    Ok(wire::TermBounds::decode(&bytes[..])?.log_ids)
}

/// The row with two more ids: the last entry of one leader, and the first of the next.
pub(super) fn with_term_bounds(
    view: &View,
    ids: [LogId; 2],
) -> io::Result<(&'static [u8], Vec<u8>)> {
    let mut log_ids = term_bounds(view)?;
    log_ids.extend(ids.iter().map(codec::log_id_to_wire));
    log_ids.drain(..log_ids.len().saturating_sub(TERM_BOUNDS_MAX));
    Ok((TERM_BOUNDS, wire::TermBounds { log_ids }.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_contradict_each_other_unless_index_and_term_rise_together() {
        let id = |term, index| {
            codec::log_id(&wire::LogId {
                term,
                leader: 1,
                index,
            })
        };
        let against = |term| [49, 50, 51].map(|index| contradict(id(term, index), id(5, 50)));
        assert_eq!(against(4), [false, true, true]);
        assert_eq!(against(5), [false, false, false]);
        assert_eq!(against(6), [true, true, false]);
    }
}
