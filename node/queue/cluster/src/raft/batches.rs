//! Sends commands to the leader in batches.
//!
//! The next batch leaves when the previous one is answered, or `COLLECT_TIME_MAX` after that one left. Commands collect
//! meanwhile, so a busy node causes one log entry and one reply for many messages, and no command waits for a round
//! trip between regions.
//!
//! Nearly every command is idempotent: the ledger answers a repeated one as it answered the first.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Batch, Command, Repeat, Reply};
use holdfast_mail::mutant;
use holdfast_proto::ledger as ledger_wire;
use holdfast_system::{select, spawn};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use prost::Message;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use super::propose::{COMMAND_BYTES_MAX, ProposeError, QUEUED, TAKEN, TRY_TIME_MAX, Waiting};
use super::{clock, codec};
use crate::bodies::gate;
use crate::handle::{Inner, Replica};
use crate::raft::log_storage::REPLICATE_BYTES_MAX;
use crate::raft::types::{Proposal, Replies};
use crate::rpc::peers::MESSAGE_BYTES_MAX;

/// Commands in one batch. A batch is one log entry, which is decoded, applied and answered as a whole. It must not
/// block the state machine for long.
const BATCH_COMMANDS_MAX: usize = 256;

/// Bytes of the commands in one batch, unless it has only one command. Senders can make long envelopes, and an
/// entry that does not fit into one message to a follower would block the log for ever.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The longest batch that may enter the log, bytes: the longest command and the data around it.
const ENTRY_BYTES_MAX: usize = COMMAND_BYTES_MAX + 1024;

/// How long commands collect after the start of a batch, while that batch is in flight.
const COLLECT_TIME_MAX: Duration = Duration::from_millis(10);

/// Batches in flight at a time: enough for two round trips between continents.
const BATCHES_IN_FLIGHT_MAX: usize = 64;

/// How long a proposal waits for the Raft leader lease. A new leader gets its lease with the first answers of a quorum.
const LEASE_TIME_MAX: Duration = Duration::from_secs(1);
const LEASE_POLL: Duration = Duration::from_millis(20);

/// The delay between two attempts while there is no leader.
const DELAY: Duration = Duration::from_millis(100);

// An append request has the largest amount that is replicated at once, one more entry, and its frame.
const _: () = assert!(ENTRY_BYTES_MAX + REPLICATE_BYTES_MAX + (1 << 20) < MESSAGE_BYTES_MAX);

/// Runs until all senders of `queue` are dropped.
pub(crate) async fn run(replica: Arc<Inner>, mut queue: mpsc::Receiver<Waiting>) {
    let in_flight = Arc::new(Semaphore::new(BATCHES_IN_FLIGHT_MAX));
    let mut next: VecDeque<Waiting> = VecDeque::new();
    loop {
        if next.is_empty() {
            match queue.recv().await {
                Some(waiting) => next.push_back(waiting),
                None => return,
            }
        }
        let Ok(permit) = in_flight.clone().acquire_owned().await else {
            return;
        };
        while next.len() < BATCH_COMMANDS_MAX
            && let Ok(waiting) = queue.try_recv()
        {
            next.push_back(waiting);
        }
        let mut batch = first_batch(&mut next);
        batch.retain(|waiting| {
            waiting
                .stage
                .compare_exchange(QUEUED, TAKEN, Ordering::AcqRel, Ordering::Acquire)
                .is_ok()
        });
        let replica = replica.clone();
        let proposing = spawn(async move {
            propose_with_retries(&replica, batch).await;
            drop(permit);
        });
        // Commands that did not fit into the batch leave without a wait.
        if next.is_empty() {
            let _goes_on = tokio::time::timeout(COLLECT_TIME_MAX, proposing).await;
        }
    }
}

/// Takes the next commands that may share a batch.
fn first_batch(next: &mut VecDeque<Waiting>) -> Vec<Waiting> {
    let mut batch: Vec<Waiting> = Vec::new();
    let mut commands = 0;
    let mut bytes = 0;
    while let Some(waiting) = next.front() {
        commands += waiting.commands.len();
        bytes += waiting.bytes();
        let full = commands > BATCH_COMMANDS_MAX || bytes > BATCH_BYTES_MAX;
        let alone = waiting.alone;
        if !batch.is_empty() && (full || alone) {
            break;
        }
        batch.extend(next.pop_front());
        if alone {
            break;
        }
    }
    batch
}

fn commands_of(batch: &[Waiting]) -> Vec<Bytes> {
    let commands = batch.iter().flat_map(|waiting| &waiting.commands);
    commands.cloned().collect()
}

/// The result of one attempt to propose a batch.
enum Try {
    /// The replies, and the index of the entry.
    Done(Vec<Reply>, u64),
    /// The batch was not proposed, so it has entered no log. The text says why.
    Not(String),
    /// The batch may have entered a log.
    Unknown(String),
}

/// Repeats a batch until it is answered or the deadline of every caller has passed.
async fn propose_with_retries(replica: &Arc<Inner>, mut batch: Vec<Waiting>) {
    while !batch.is_empty() {
        let commands = commands_of(&batch);
        let count = commands.len();
        let proposal = Proposal::from_encoded(clock::now(), commands);
        let outcome = match &proposal {
            Ok(proposal) => attempt(replica, proposal).await,
            Err(error) => {
                tracing::error!(
                    "a batch of commands cannot be read back, so it is not proposed: {error}"
                );
                Try::Not(error.to_string())
            }
        };
        let (why, unknown) = match outcome {
            Try::Done(replies, index) if replies.len() == count => {
                replica.leader_contact.announce_commit(index);
                let mut replies = replies.into_iter();
                for waiting in batch.drain(..) {
                    let own = Vec::from_iter(replies.by_ref().take(waiting.commands.len()));
                    let judged = own.into_iter().map(|it| waiting.judged(it)).collect();
                    let _gone = waiting.reply.send(judged);
                }
                return;
            }
            Try::Done(..) => (
                "the number of replies from the leader does not match the batch".to_owned(),
                true,
            ),
            Try::Not(why) => (why, false),
            Try::Unknown(why) => (why, true),
        };
        tracing::debug!(
            commands = batch.len(),
            unknown,
            "a batch was not committed: {why}"
        );
        let now = Instant::now();
        let mut kept = Vec::with_capacity(batch.len());
        for mut waiting in batch {
            waiting.ambiguous |= unknown;
            let is_expired = now >= waiting.deadline;
            if waiting.ambiguous && (is_expired || waiting.repeat == Repeat::Never) {
                let _gone = waiting.reply.send(Err(ProposeError::Unknown(why.clone())));
            } else if is_expired {
                let _gone = waiting
                    .reply
                    .send(Err(ProposeError::NotProposed(why.clone())));
            } else {
                kept.push(waiting);
            }
        }
        batch = kept;
        let soonest = batch.iter().map(|waiting| waiting.deadline).min();
        tokio::time::sleep_until(soonest.unwrap_or(now).min(now + DELAY)).await;
    }
}

async fn attempt(replica: &Arc<Inner>, proposal: &Proposal) -> Try {
    // A leader that is cut off is still the last known leader. Asking it would make the result unknown, although it
    // is certain that nothing was proposed.
    if !Replica(replica.clone()).has_quorum() {
        return Try::Not("no quorum of the nodes can be reached".into());
    }
    let leader = replica.raft.metrics().borrow_watched().current_leader;
    let outcome = match leader {
        None => {
            return Try::Not("no leader is elected: too few nodes can reach each other".into());
        }
        Some(me) if me == replica.me.id.0 => {
            tokio::time::timeout(
                TRY_TIME_MAX,
                propose_as_leader(replica, proposal.clone(), me),
            )
            .await
        }
        Some(leader) => {
            let forwarded = async {
                // An old leader that is cut off never answers, and another node leads long before the time is over.
                // It is unknown whether the old one committed the batch.
                select! {
                    outcome = forward(replica, proposal, leader) => outcome,
                    () = led_by_another(replica, leader) => {
                        Try::Unknown("another node leads now".into())
                    }
                }
            };
            tokio::time::timeout(TRY_TIME_MAX, forwarded).await
        }
    };
    outcome.unwrap_or_else(|_| Try::Unknown("no quorum answered in time".into()))
}

async fn led_by_another(replica: &Arc<Inner>, leader: u64) {
    let mut metrics = replica.raft.server_metrics();
    loop {
        let now = metrics.borrow_watched().current_leader;
        if now.is_some_and(|now| now != leader) {
            return;
        }
        if metrics.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn forward(replica: &Arc<Inner>, proposal: &Proposal, leader: u64) -> Try {
    let Some(mut client) = replica.peers.members(leader) else {
        return Try::Not("the leader's address is not known".into());
    };
    let request = wire::ProposeRequest {
        envelope: replica.peers.envelope(leader),
        batch: proposal.bytes.clone(),
    };
    use wire::propose_reply::Outcome;
    let reply = match client.propose(request).await {
        Ok(reply) => reply.into_inner(),
        Err(status) => {
            return Try::Unknown(format!("the leader does not answer: {}", status.message()));
        }
    };
    match reply.outcome {
        Some(Outcome::Replies(bytes)) => match decode_replies(bytes) {
            Some(replies) => Try::Done(replies, reply.index),
            None => Try::Unknown("the leader's replies cannot be read".into()),
        },
        Some(Outcome::NotLeader(_)) => Try::Not("leadership is moving".into()),
        Some(Outcome::NotProposed(why)) => Try::Not(why),
        Some(Outcome::Unknown(why)) => Try::Unknown(why),
        None => Try::Unknown("the leader's reply has no outcome".into()),
    }
}

/// Proposes the batch on this node, which is the leader. `sender` is the node that the commands came from.
async fn propose_as_leader(replica: &Arc<Inner>, mut proposal: Proposal, sender: u64) -> Try {
    // Checked for every sender, because followers would refuse the entry and all entries after it.
    if proposal.bytes.len() > ENTRY_BYTES_MAX {
        return Try::Not(format!(
            "the batch is {} bytes long, and {ENTRY_BYTES_MAX} are the most",
            proposal.bytes.len()
        ));
    }
    let stamp = proposal.batch.at;
    if let Some(at) = replica.peers.clock.correction(stamp) {
        let commands = proposal.batch.commands.clone();
        proposal = match Proposal::new(Batch { at, commands }) {
            Ok(proposal) => proposal,
            Err(error) => return Try::Not(error.to_string()),
        };
    }
    let standstills = &replica.peers.clock.standstills;
    standstills.note_stamp(proposal.batch.at);
    // The gate also protects the leader's own log.
    if let Err(closed) = gate::before_proposal(&replica.bodies, &proposal, sender).await {
        return Try::Not(closed.to_string());
    }
    if mutant("acknowledged-before-quorum") && proposal.batch.commands.iter().all(is_for_sender) {
        return reply_before_commit(replica, proposal);
    }
    let begun = Instant::now();
    loop {
        match replica.raft.client_write(proposal.clone()).await {
            Ok(response) => {
                let Replies(replies) = response.data;
                return Try::Done(replies, response.log_id.index);
            }
            // Nothing entered the log.
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                let lacks_lease = to.reason == ForwardReason::LeaseExpired;
                if !lacks_lease || begun.elapsed() >= LEASE_TIME_MAX {
                    return Try::Not(format!("this node does not lead now ({:?})", to.reason));
                }
                tokio::time::sleep(LEASE_POLL).await;
            }
            Err(other) => return Try::Unknown(other.to_string()),
        }
    }
}

/// Whether the sender of a message waits for this command. The mutant answers only these too early. So the tests
/// find it only when a sender gets a wrong answer.
fn is_for_sender(command: &Command) -> bool {
    matches!(
        command,
        Command::Accept { .. } | Command::Receive { .. } | Command::Cancel { .. }
    )
}

/// Answers before anything is committed. Only a mutant calls this: a deliberate fault that the tests must detect.
fn reply_before_commit(replica: &Arc<Inner>, proposal: Proposal) -> Try {
    let replies = proposal
        .batch
        .commands
        .iter()
        .map(|command| match command {
            Command::Accept { .. } | Command::Receive { .. } => Reply::Accepted {
                seq: holdfast_ledger::Seq::default(),
            },
            _ => Reply::Cancelled,
        })
        .collect();
    let raft = replica.raft.clone();
    spawn(async move { drop(raft.client_write(proposal).await) });
    Try::Done(replies, 0)
}

/// Answers a batch that another node forwarded.
pub(crate) async fn answer(replica: &Arc<Inner>, bytes: Bytes, sender: u64) -> wire::ProposeReply {
    use wire::propose_reply::Outcome;
    let mut index = 0;
    let outcome = match codec::proposal(bytes) {
        Err(error) => Outcome::NotProposed(error.to_string()),
        Ok(proposal) => {
            let leader = replica.raft.metrics().borrow_watched().current_leader;
            if leader == Some(replica.me.id.0) {
                match propose_as_leader(replica, proposal, sender).await {
                    Try::Done(replies, at) => {
                        index = at;
                        Outcome::Replies(encode_replies(&replies))
                    }
                    Try::Not(why) => Outcome::NotProposed(why),
                    Try::Unknown(why) => Outcome::Unknown(why),
                }
            } else {
                Outcome::NotLeader(leader.unwrap_or(0))
            }
        }
    };
    wire::ProposeReply {
        outcome: Some(outcome),
        index,
    }
}

fn encode_replies(replies: &[Reply]) -> Bytes {
    let replies = replies
        .iter()
        .map(|reply| Bytes::from(reply.encode()))
        .collect();
    Bytes::from(ledger_wire::Replies { replies }.encode_to_vec())
}

fn decode_replies(bytes: Bytes) -> Option<Vec<Reply>> {
    let replies = ledger_wire::Replies::decode(bytes).ok()?.replies;
    replies
        .iter()
        .map(|bytes| Reply::decode(bytes).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::propose::tests::{long, waiting};
    use super::*;

    /// A thousand recipients with a long ORCPT each, from fifty sessions at the same time.
    #[tokio::test]
    async fn no_batch_is_longer_than_a_message_to_a_follower_however_long_its_commands_are() {
        let mut next: VecDeque<Waiting> = (0..256).map(|_| waiting(&long(600_000))).collect();
        let mut count = 0;
        while !next.is_empty() {
            let batch = first_batch(&mut next);
            count += batch.len();
            assert!(!batch.is_empty());
            let proposal = Proposal::from_encoded(clock::now(), commands_of(&batch)).unwrap();
            assert!(proposal.bytes.len() <= BATCH_BYTES_MAX + 1024);
        }
        assert_eq!(count, 256);
    }

    #[tokio::test]
    async fn short_commands_travel_together_up_to_a_number() {
        let mut next: VecDeque<Waiting> = (0..300).map(|_| waiting(&long(10))).collect();
        assert_eq!(first_batch(&mut next).len(), BATCH_COMMANDS_MAX);
        assert_eq!(first_batch(&mut next).len(), 300 - BATCH_COMMANDS_MAX);
    }

    #[tokio::test]
    async fn commands_that_are_proposed_together_stay_in_one_batch() {
        let others = (1..BATCH_COMMANDS_MAX).map(|_| waiting(&long(10)));
        let (reply, _) = tokio::sync::oneshot::channel();
        let pair = Waiting::new(&[long(10), long(20)], Instant::now(), reply);
        let mut next: VecDeque<Waiting> = others.chain([pair]).collect();
        let sizes = [(); 2].map(|()| commands_of(&first_batch(&mut next)).len());
        assert_eq!(sizes, [BATCH_COMMANDS_MAX - 1, 2]);
    }

    #[tokio::test]
    async fn a_long_command_travels_alone() {
        let mut next: VecDeque<Waiting> = [long(10), long(COMMAND_BYTES_MAX - 100), long(10)]
            .iter()
            .map(waiting)
            .collect();
        assert_eq!(first_batch(&mut next).len(), 1);
        let batch = first_batch(&mut next);
        let proposal = Proposal::from_encoded(clock::now(), commands_of(&batch)).unwrap();
        assert!(batch.len() == 1 && proposal.bytes.len() <= ENTRY_BYTES_MAX);
    }
}
