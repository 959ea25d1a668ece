//! The gate in front of the log. An entry may enter the log only if the bodies that it needs are durable on this
//! node, or if their message is known to be completed.
//!
//! The gate is in front of openraft, not inside its storage. If the storage held back a flush callback, saving a
//! vote would still acknowledge entries with missing bodies. If it blocked `append`, heartbeats and votes would
//! stop.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use holdfast_ledger::Command;
use holdfast_mail::{BodyRef, mutant};
use openraft::EntryPayload;
use tokio::time::Instant;
use tonic::Status;

use super::Bodies;
use crate::raft::types::{Entry, Proposal};

/// How long one request may wait for bodies. This is shorter than the sender's `APPEND_TIME_MAX`, so that the
/// sender gets the reason and asks again.
const PATIENCE: Duration = Duration::from_secs(15);

/// The bodies a batch of commands needs.
fn needed(proposal: &Proposal) -> impl Iterator<Item = &BodyRef> {
    proposal.batch.commands.iter().filter_map(body)
}

fn body(command: &Command) -> Option<&BodyRef> {
    match command {
        Command::Accept { envelope }
        | Command::Submit { envelope, .. }
        | Command::Report { envelope, .. } => Some(&envelope.body),
        Command::Receive { command, .. } => body(command),
        _ => None,
    }
}

/// Bodies fetched at a time for one request.
const FETCHES_MAX: usize = 16;

/// Questions at a time whether a message is completed. They need little memory, and each takes a round trip.
const QUESTIONS_MAX: usize = 256;

/// Waits until every body that `entries` need is durable on this node. `sender` is asked first, because it passed
/// the same gate and so has the bodies.
pub(crate) async fn before_append(
    bodies: &Bodies,
    entries: &[Entry],
    sender: u64,
) -> Result<(), Status> {
    let proposals = entries.iter().filter_map(|entry| match &entry.payload {
        EntryPayload::Normal(proposal) => Some((proposal, entry.log_id.index)),
        _ => None,
    });
    wait(bodies, proposals, sender).await
}

/// Does what [`before_append`] does, for a batch that is in no log yet.
pub(crate) async fn before_proposal(
    bodies: &Bodies,
    proposal: &Proposal,
    sender: u64,
) -> Result<(), Status> {
    // A leader without disk space hands leadership on. Until then it refuses the batch at once, because the bodies
    // cannot arrive.
    if bodies.is_disk_full() {
        let lacks = |body: &&BodyRef| !bodies.present(body.id).unwrap_or(false);
        if needed(proposal).any(|body| lacks(&body)) {
            return Err(Status::resource_exhausted("the disk of the leader is full"));
        }
    }
    // No node has applied an index beyond every log. So only a tombstone shows that the message is completed.
    wait(bodies, [(proposal, u64::MAX)].into_iter(), sender).await
}

async fn wait(
    bodies: &Bodies,
    proposals: impl Iterator<Item = (&Proposal, u64)>,
    sender: u64,
) -> Result<(), Status> {
    let mut missing = Vec::new();
    for (proposal, index) in proposals {
        for body in needed(proposal) {
            let present = bodies.present(body.id);
            let present =
                present.map_err(|e| Status::internal(format!("the body store failed: {e}")))?;
            if !present && !mutant("gate-is-open") {
                missing.push((*body, index));
            }
        }
    }
    if missing.len() > FETCHES_MAX && sender != bodies.0.me {
        missing = not_completed(bodies, missing, sender).await;
    }
    let deadline = Instant::now() + PATIENCE;
    // A node that was away needs many bodies, so they are fetched in parallel.
    futures::stream::iter(missing.into_iter().map(|(body, index)| {
        let bodies = bodies.clone();
        async move { bodies.ensure(&body, &[sender], index, deadline).await }
    }))
    .buffer_unordered(FETCHES_MAX)
    .try_collect()
    .await
}

/// The bodies that are still needed, with the indexes of their entries. A node that was away lacks the bodies of all
/// messages that were delivered meanwhile. If it fetched them one after the other, a request with many messages would
/// never pass the gate between distant nodes.
async fn not_completed(
    bodies: &Bodies,
    missing: Vec<(BodyRef, u64)>,
    sender: u64,
) -> Vec<(BodyRef, u64)> {
    let questions = missing.into_iter().map(|(body, index)| {
        let bodies = bodies.clone();
        async move {
            let is_over = bodies.is_over_at(sender, body.id, index).await;
            (!is_over).then_some((body, index))
        }
    });
    let answers = futures::stream::iter(questions).buffer_unordered(QUESTIONS_MAX);
    answers.filter_map(std::future::ready).collect().await
}
