//! Handles AppendEntries on a follower: first the gate (`bodies/gate.rs`), then openraft, then the reply.
//!
//! The requests of a stream wait for their bodies together, and reach openraft in their order. The next one does not
//! wait for the flush of the one before.

use std::sync::Arc;

use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use holdfast_cluster_proto as wire;
use holdfast_mail::mutant;
use holdfast_system::{failpoint, select};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::mpsc;
use tonic::Status;
use wire::append_reply::Outcome;

use super::pipeline::REQUESTS_MAX;
use super::types::{Entry, Types};
use super::{clock, codec, divergence};
use crate::bodies::gate;
use crate::handle::Inner;
use crate::rpc::service::broken;

/// A request, and the node that has sent it.
pub(crate) type Append = (wire::AppendRequest, u64);

/// A request whose bodies are durable here.
struct Passed {
    leader: u64,
    rpc: AppendEntriesRequest<Types>,
    pending: Pending,
}

/// The parts of a request that are needed for the reply, after openraft has handled it.
struct Pending {
    has_entries: bool,
    no_room: bool,
    room: Option<u64>,
    stalled: bool,
    applied: u64,
}

pub(crate) async fn append(replica: &Inner, append: Append) -> Result<wire::AppendReply, Status> {
    record_arrival(replica, &append);
    let (rpc, pending) = admit(replica, pass_gate(replica, append).await?)?;
    let result = replica.raft.append_entries(rpc).await.map_err(broken)?;
    Ok(reply(replica, &pending, result))
}

/// Answers requests in their order, until one fails. Dropping the replies ends the wait for bodies.
pub(crate) fn append_all(
    replica: Arc<Inner>,
    requests: impl Stream<Item = Result<Append, Status>> + Send + 'static,
) -> impl Stream<Item = Result<wire::AppendReply, Status>> + Send {
    let (to_replies, pending) = mpsc::unbounded_channel();
    let admitted = admit_in_order(replica.clone(), requests).scan((), move |(), admitted| {
        let (rpc, pending) = match admitted {
            Ok((rpc, pending)) => (Some(rpc), Ok(pending)),
            Err(status) => (None, Err(status)),
        };
        future::ready(to_replies.send(pending).ok().and(rpc))
    });
    let results = replica.raft.stream_append(admitted);
    let state = (replica, results, pending);
    stream::try_unfold(state, |mut state| async move {
        let (replica, results, pending) = &mut state;
        let result = results.next().await;
        // If openraft has no more results, the channel may still have the error that ended the requests.
        let pending = pending.try_recv().ok().transpose()?;
        let Some((result, pending)) = result.zip(pending) else {
            return Ok(None);
        };
        let reply = reply(replica, &pending, result.map_err(broken)?);
        Ok(Some((reply, state)))
    })
}

/// Lets the requests wait at the gate concurrently. One after the other, each would cost a round trip for its bodies.
fn admit_in_order(
    replica: Arc<Inner>,
    requests: impl Stream<Item = Result<Append, Status>> + Send,
) -> impl Stream<Item = Result<(AppendEntriesRequest<Types>, Pending), Status>> + Send {
    let at_gate = replica.clone();
    let waiting = requests.map_ok(move |append| {
        record_arrival(&at_gate, &append);
        let replica = at_gate.clone();
        async move {
            if mutant("streamed-entries-pass-no-gate") {
                decode(&replica, append)
            } else {
                pass_gate(&replica, append).await
            }
        }
    });
    let passed = waiting.try_buffered(REQUESTS_MAX);
    passed.map(move |passed| admit(&replica, passed?))
}

fn record_arrival(replica: &Inner, (request, leader): &Append) {
    replica.leader_contact.arrived(*leader);
    if let Some(commit) = &request.leader_commit {
        replica.leader_contact.announce_commit(commit.index);
    }
}

fn decode(replica: &Inner, (request, leader): Append) -> Result<Passed, Status> {
    let entries = request.entries.into_iter().map(codec::entry);
    let entries: Vec<Entry> = entries.collect::<Result<_, _>>().map_err(broken)?;
    let vote = codec::some_vote(request.vote.as_ref()).map_err(broken)?;
    let named = request
        .prev
        .iter()
        .chain(&request.leader_commit)
        .map(codec::log_id);
    divergence::check(
        replica,
        vote,
        named.chain(entries.iter().map(|it| it.log_id)),
    )?;
    Ok(Passed {
        leader,
        pending: Pending {
            has_entries: !entries.is_empty(),
            no_room: request.no_room,
            room: request.room,
            stalled: request.stalled,
            applied: replica.applied.borrow().map_or(0, |id| id.index),
        },
        rpc: AppendEntriesRequest {
            vote,
            prev_log_id: request.prev.as_ref().map(codec::log_id),
            entries,
            leader_commit: request.leader_commit.as_ref().map(codec::log_id),
        },
    })
}

async fn pass_gate(replica: &Inner, append: Append) -> Result<Passed, Status> {
    let request = decode(replica, append)?;
    let leader = request.leader;
    let entries = &request.rpc.entries;
    if entries.is_empty() {
        return Ok(request);
    }
    failpoint::reach("append-received");
    // A new leader also sends old entries, to find the end of this node's log. Their bodies may be deleted.
    let old = entries.partition_point(|entry| entry.log_id.index <= request.pending.applied);
    let silence_max = replica.profile.leader_silence_max();
    select! {
        passed = gate::before_append(&replica.bodies, &entries[old..], leader) => passed?,
        // Only a few bodies are fetched at a time, and the next leader's entries need theirs.
        () = replica.leader_contact.lost(leader, silence_max) => return Err(leader_silent()),
    }
    Ok(request)
}

/// Checks after the wait at the gate that the leader is still alive.
fn admit(
    replica: &Inner,
    passed: Passed,
) -> Result<(AppendEntriesRequest<Types>, Pending), Status> {
    check_leader_contact(replica, passed.leader)?;
    if passed.pending.has_entries {
        failpoint::reach("gate-passed");
    }
    Ok((passed.rpc, passed.pending))
}

/// Refuses what a leader has sent if the leader was silent while this node fetched the bodies. openraft would count it
/// as a sign of life.
pub(crate) fn check_leader_contact(replica: &Inner, leader: u64) -> Result<(), Status> {
    let silence_max = replica.profile.heartbeat_gap_max();
    if replica.leader_contact.is_silent(leader, silence_max) {
        Err(leader_silent())
    } else {
        Ok(())
    }
}

fn leader_silent() -> Status {
    Status::unavailable(
        "the leader was silent while this node fetched the bodies; nothing is lost, and the leader sends again",
    )
}

fn reply(replica: &Inner, pending: &Pending, result: AppendResult<Types>) -> wire::AppendReply {
    let (outcome, hint) = match result {
        // openraft's follower stores all entries of a request, or none.
        Ok(_) => (Outcome::Success(true), None),
        Err(AppendError::Conflict { log_id: _, hint }) => (Outcome::Conflict(true), hint),
        Err(AppendError::HigherVote(vote)) => {
            (Outcome::HigherVote(codec::vote_to_wire(&vote)), None)
        }
    };
    if pending.has_entries {
        failpoint::reach("before-append-reply");
    }
    if !matches!(outcome, Outcome::HigherVote(_)) {
        replica.leader_contact.accepted();
        replica.disk_space.set_quorum_full(pending.no_room);
        replica.disk_space.set_quorum_room(pending.room);
        replica.stall.set(pending.stalled);
    }
    wire::AppendReply {
        outcome: Some(outcome),
        clock_ms: clock::now().0,
        disk_low: replica.disk_space.is_low(),
        room: replica.disk_space.own_room(),
        // A leader of 0.6.0 reads `applied` and `takes_streams`.
        applied: pending.applied,
        takes_streams: true,
        hint: hint.as_ref().map(codec::hint_to_wire),
    }
}
