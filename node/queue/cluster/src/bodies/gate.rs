//! The gate in front of the Raft log. An entry enters the log only if the bodies that it needs are durable on this
//! node, or if their message is known to be completed or is marked as damaged (`damage.rs`).
//!
//! The gate is in front of openraft, not inside its storage. If the storage held back a flush callback, saving a
//! vote would still acknowledge entries with missing bodies. If it blocked `append`, heartbeats and votes would
//! stop.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use holdfast_ledger::{Command, KvError};
use holdfast_mail::{BodyRef, MessageId, mutant};
use openraft::EntryPayload;
use tokio::time::{Instant, timeout_at};

use super::Bodies;
use super::bulk::{BULK_BODIES, WantedBodies};
use super::writer::PIECE_BYTES;
use crate::raft::types::{Entry, Proposal};

/// How long one request may wait for bodies. This is shorter than the sender's `APPEND_TIME_MAX`, so that the
/// sender gets the reason and asks again.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// How long a snapshot waits for one body. Then the leader sends another snapshot, and the fetch goes on meanwhile.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(60);

fn needed(proposal: &Proposal) -> impl Iterator<Item = &BodyRef> {
    proposal.batch.commands.iter().filter_map(Command::body)
}

/// The bodies that an entry needs, each with the entry's index. A node that has applied this index, and has no
/// envelope, knows that the message is completed.
pub(super) fn needed_by(entry: &Entry) -> impl Iterator<Item = (BodyRef, u64)> {
    let proposal = match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal),
        _ => None,
    };
    let bodies = proposal.into_iter().flat_map(needed);
    bodies.map(|body| (*body, entry.log_id.index))
}

/// Bodies fetched at a time for one request.
const FETCHES_MAX: usize = 16;

/// How many messages a peer is asked about at a time, to learn whether they are completed. A query needs little memory,
/// and takes a round trip.
const QUERIES_MAX: usize = 256;

/// Why an entry does not pass the gate. The sending node tries again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error("the body of {0} has not arrived; the entry waits, nothing is lost")]
    Missing(MessageId),
    #[error("the disk of the leader is full")]
    DiskFull,
    #[error("the body store failed: {0}")]
    Store(String),
    #[error("{}", .0.0)]
    State(#[from] KvError),
}

impl Closed {
    pub(super) fn store(error: impl ToString) -> Self {
        Self::Store(error.to_string())
    }
}

/// Waits until every body that `entries` need is durable on this node. `sender` is asked first, because it passed
/// the same gate: it has each body that is still needed.
pub(crate) async fn before_append(
    bodies: &Bodies,
    entries: &[Entry],
    sender: u64,
) -> Result<(), Closed> {
    let missing = lacking(bodies, entries.iter().flat_map(needed_by))?;
    wait_for_new_bodies(bodies, missing, sender).await
}

/// Does what [`before_append`] does, for some of the bodies that a snapshot needs, and that are not on this disk.
/// `index` is that of its last entry. There is no limit to the time for all of them, only to the time for each.
pub(crate) async fn before_snapshot(
    bodies: &Bodies,
    missing: Vec<BodyRef>,
    index: u64,
    sender: u64,
) -> Result<(), Closed> {
    let missing = missing.into_iter().map(|body| (body, index)).collect();
    wait_for_bodies(bodies, missing, sender, || {
        Instant::now() + SNAPSHOT_WAIT_MAX
    })
    .await
}

/// Does what [`before_append`] does, for a batch that is in no log yet.
pub(crate) async fn before_proposal(
    bodies: &Bodies,
    proposal: &Proposal,
    sender: u64,
) -> Result<(), Closed> {
    // A leader without disk space transfers leadership. Until then it refuses the batch at once, because the bodies
    // cannot arrive.
    if bodies.is_disk_full() {
        let lacks = |body: &&BodyRef| !bodies.present(body.id).unwrap_or(false);
        if needed(proposal).any(|body| lacks(&body)) {
            return Err(Closed::DiskFull);
        }
    }
    // A proposal has no index yet. With `u64::MAX`, only a tombstone shows that the message is completed.
    let missing = lacking(bodies, needed(proposal).map(|body| (*body, u64::MAX)))?;
    wait_for_new_bodies(bodies, missing, sender).await
}

fn lacking(
    bodies: &Bodies,
    needed: impl IntoIterator<Item = (BodyRef, u64)>,
) -> Result<Vec<(BodyRef, u64)>, Closed> {
    let mut missing = Vec::new();
    for (body, index) in needed {
        if !bodies.present(body.id).map_err(Closed::store)? && !mutant("gate-is-open") {
            missing.push((body, index));
        }
    }
    Ok(missing)
}

/// Does what [`wait_for_bodies`] does, for bodies that a stream may still bring.
async fn wait_for_new_bodies(
    bodies: &Bodies,
    missing: Vec<(BodyRef, u64)>,
    sender: u64,
) -> Result<(), Closed> {
    if missing.is_empty() {
        return Ok(());
    }
    let deadline = Instant::now() + WAIT_MAX;
    bodies.wait_for_streams(&missing).await;
    wait_for_bodies(bodies, missing, sender, || deadline).await
}

/// Waits until each body is here, or its entry may pass without it. `deadline` gives the limit for a step that begins
/// now.
async fn wait_for_bodies(
    bodies: &Bodies,
    missing: Vec<(BodyRef, u64)>,
    sender: u64,
    deadline: impl Fn() -> Instant + Sync,
) -> Result<(), Closed> {
    // Under load, many bodies are on their way or wait for their flush. Wait for those, and do not fetch them.
    let (mut missing, coming): (Vec<_>, Vec<_>) = missing
        .into_iter()
        .partition(|(body, _)| bodies.is_absent(body.id));
    if missing.len() > FETCHES_MAX && sender != bodies.0.me {
        fetch_in_bulk(bodies, &missing, sender, &deadline).await;
        missing = still_needed(bodies, lacking(bodies, missing)?, sender).await;
    }
    missing.extend(coming);
    // A node that was away needs many bodies, so they are fetched in parallel.
    futures::stream::iter(missing.into_iter().map(|(body, index)| {
        let bodies = bodies.clone();
        let deadline = deadline();
        async move { bodies.ensure(&body, &[sender], index, deadline).await }
    }))
    .buffer_unordered(FETCHES_MAX)
    .try_collect()
    .await
}

/// Fetches the small bodies that will not arrive by themselves. A large one has a fetch of its own, which outlasts a
/// request.
async fn fetch_in_bulk(
    bodies: &Bodies,
    missing: &[(BodyRef, u64)],
    sender: u64,
    deadline: impl Fn() -> Instant,
) {
    let is_due = |body: &&BodyRef| {
        body.len <= PIECE_BYTES as u64 && !bodies.0.arrivals.is_under_way(body.id)
    };
    for part in missing.chunks(BULK_BODIES) {
        let due = part.iter().map(|(body, _)| body).filter(is_due);
        let mut wanted: WantedBodies = due.map(|body| (body.id, Some(*body))).collect();
        // On a slow link, ask again for as long as bodies arrive.
        while !wanted.is_empty() && !bodies.is_disk_full() && !mutant("no-bulk-fetch") {
            let asked = wanted.len();
            let fetched = timeout_at(deadline(), bodies.fetch_many(sender, &wanted)).await;
            wanted.retain(|id, _| !bodies.present(*id).unwrap_or(false));
            if fetched.is_ok() || wanted.len() == asked {
                break;
            }
        }
    }
}

/// The bodies that are still needed, with the indexes of their entries. A node that was away lacks the bodies of all
/// messages that were delivered meanwhile. If it fetched them one after the other, a request with many messages would
/// never pass the gate between distant nodes.
async fn still_needed(
    bodies: &Bodies,
    missing: Vec<(BodyRef, u64)>,
    sender: u64,
) -> Vec<(BodyRef, u64)> {
    let questions = missing.into_iter().map(|(body, index)| {
        let bodies = bodies.clone();
        async move {
            let need = bodies.need_at(sender, body.id, index).await;
            (!bodies.may_pass_gate(body.id, index, need)).then_some((body, index))
        }
    });
    let answers = futures::stream::iter(questions).buffer_unordered(QUERIES_MAX);
    answers.filter_map(std::future::ready).collect().await
}
