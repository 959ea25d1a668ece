//! The leader's decision that a message is damaged, and that it is repaired.
//!
//! A message is damaged if the leader lacks its body and a quorum has said the same. A node that does not answer may
//! have a copy, so the ledger keeps the message.
//!
//! A follower that lacks the message's entry cannot store it without the body, and so cannot store the decision behind
//! it either. If the quorum needs that follower, the decision would never commit. So the decision counts as soon as it
//! is durable in the leader's log. The follower then stores the entry, and notes the body as missing. If the leader is
//! lost before the decision commits, the next one lacks the body too, and decides again.

use std::io;
use std::time::Duration;

use holdfast_ledger::{Batch, Command, MARK_MAX, query};
use holdfast_mail::{MessageId, mutant};
use holdfast_system::{blocking, spawn};
use openraft::EntryPayload;
use tokio::time::{Instant, sleep};

use super::inventory::{Depth, MissingBody};
use super::{Bodies, unreadable_state};
use crate::Replica;
use crate::raft::log_storage::entries_from;
use crate::raft::types::Proposal;

/// How long the sender of a message may wait for its answer: for the proposal, and then for its `Cancel`. A node that
/// lacks the body gives its sender no `250`. But a node that does not answer may have the only copy, and a waiting
/// sender. So an entry that is not committed gets no decision before this time, unless all members have answered.
const SENDER_WAITS_MAX: Duration = Duration::from_secs(120);

const CHECK_EVERY: Duration = Duration::from_millis(20);

const REPAIRED_TIME_MAX: Duration = Duration::from_secs(10);

/// A body that a quorum lacks.
pub(super) struct Unreadable {
    pub(super) lack: MissingBody,
    pub(super) is_missing_on_all: bool,
}

/// Logs an error for the messages and marks them as damaged, if this node is the leader. A follower may be behind, and
/// lack the bodies of messages that have ended.
pub(super) async fn decide(replica: &Replica, bodies: Vec<Unreadable>) -> io::Result<()> {
    if bodies.is_empty() || !replica.is_leader() {
        return Ok(());
    }
    let view = replica.view();
    let mut ids = Vec::new();
    for body in bodies {
        let MissingBody { id, in_log } = body.lack;
        if replica.bodies().0.inventory.note_unreadable(id) {
            tracing::error!(
                msg = %id,
                "no node that answers can read the body of this message; it is kept, and this node goes on asking"
            );
        }
        let is_accepted = query::envelope(&view, id)
            .map_err(unreadable_state)?
            .is_some();
        let has_no_waiting_sender = body.is_missing_on_all
            || in_log.is_some_and(|it| it.since.elapsed() >= SENDER_WAITS_MAX)
            || mutant("damage-is-decided-at-once");
        let is_decided = replica.bodies().0.decided.lock().contains(&id)
            || query::is_damaged(&view, id).map_err(unreadable_state)?;
        ids.extend((!is_decided && (is_accepted || has_no_waiting_sender)).then_some(id));
    }
    if mutant("damage-is-never-decided") {
        return Ok(());
    }
    for messages in ids.chunks(MARK_MAX) {
        record(replica, messages.to_vec()).await?;
    }
    Ok(())
}

/// Returns when the decision is durable in this node's log, or has failed. The decision bypasses the queue of
/// proposals, because all of those may be waiting for it.
async fn record(replica: &Replica, ids: Vec<MessageId>) -> io::Result<()> {
    let command = Command::MarkDamaged {
        messages: ids.clone(),
    };
    let batch = Batch {
        at: replica.time(),
        commands: vec![command.clone()],
    };
    let proposal = Proposal::new(batch).map_err(io::Error::other)?;
    let first = replica.measure().last_log + 1;
    let raft = replica.0.raft.clone();
    let written = spawn(async move { raft.client_write(proposal).await.is_ok() });
    while !is_in_log(replica, first, &command)? {
        if written.is_finished() {
            return Ok(());
        }
        sleep(CHECK_EVERY).await;
    }
    replica.0.store.flush().await?;
    let bodies = replica.bodies().clone();
    for id in &ids {
        tracing::error!(
            msg = %id,
            "this message is marked as damaged: it is on hold until a node with a good copy answers, and other mail \
             goes on. To end it: holdfast mail bounce --on-hold {id}"
        );
    }
    bodies.0.decided.lock().extend(&ids);
    spawn(async move {
        // From now on the state has the decision, or this node has lost its leadership.
        let _committed = written.await;
        let mut decided = bodies.0.decided.lock();
        for id in &ids {
            decided.remove(id);
        }
    });
    Ok(())
}

fn is_in_log(replica: &Replica, first: u64, command: &Command) -> io::Result<bool> {
    for entry in entries_from(&replica.0.store, first) {
        if matches!(entry?.payload, EntryPayload::Normal(it) if it.batch.commands.contains(command))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// On the leader, removes the mark from each damaged message whose body can be read here again.
pub(super) async fn mark_repaired(replica: &Replica) -> io::Result<()> {
    let mut after = None;
    while replica.is_leader() {
        let page = query::damaged(&replica.view(), after, MARK_MAX).map_err(unreadable_state)?;
        let Some((last, _)) = page.last() else {
            break;
        };
        after = Some(*last);
        let bodies = replica.bodies().clone();
        let messages = blocking(move || bodies.readable(page.iter().map(|(id, _)| *id))).await??;
        if messages.is_empty() {
            continue;
        }
        for id in &messages {
            tracing::info!(msg = %id, "a good copy of a damaged message has returned");
        }
        let deadline = Instant::now() + REPAIRED_TIME_MAX;
        let marked = replica.propose(Command::MarkRepaired { messages }, deadline);
        marked.await.map_err(io::Error::other)?;
    }
    Ok(())
}

impl Bodies {
    /// The messages that have a good copy on this disk. The other bodies are fetched.
    fn readable(&self, ids: impl Iterator<Item = MessageId>) -> io::Result<Vec<MessageId>> {
        let mut readable = Vec::new();
        for id in ids.filter(|id| !self.0.inventory.lacks(*id)) {
            let envelope = query::envelope(&self.0.state.view(), id).map_err(unreadable_state)?;
            match envelope.map(|it| self.check(&it.body, Depth::Content)) {
                Some(Ok(())) => readable.push(id),
                Some(Err(error)) => self.replace_copy(id, &error)?,
                None => {}
            }
        }
        Ok(readable)
    }
}
