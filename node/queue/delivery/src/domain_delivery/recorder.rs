//! Records the outcomes of attempts, in batches.
//!
//! A message stays in the memory of its domain's delivery until its outcome is committed and the local state has it. If
//! it left earlier, the next reading would find the old row and deliver the message again. So a cluster or a node that
//! falls behind slows delivery down, and repeats nothing.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_ledger::query::QueueEntry;
use holdfast_ledger::{AttemptResult, Command, REPLY_TEXT_BYTES_MAX, Refusal, Reply};
use holdfast_mail::MessageId;
use holdfast_system::{failpoint, select};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::state::DeliveryState;
use crate::outcomes;
use crate::queue::After;
use crate::queue::unrecorded::COMMIT_MESSAGES_MAX;

/// A batch is proposed when it has this many messages. The limit of unrecorded messages has room for as many again, so
/// the connections go on while it is committed, and they never wait for [`BATCH_WAIT`] alone.
const BATCH_MESSAGES: usize = COMMIT_MESSAGES_MAX / 2;

/// A smaller batch is proposed after this time.
const BATCH_WAIT: Duration = Duration::from_millis(20);

/// The approximate size of one proposal. A primary's reply may have [`REPLY_TEXT_BYTES_MAX`] bytes, for a thousand
/// recipients of each message. The outcomes of one message take about half of this, and a command may be much longer.
const PROPOSAL_BYTES_MAX: usize = 1 << 20;

/// The approximate size of an outcome without its reply.
const OUTCOME_BYTES: usize = 40;

/// Proposals in flight. Four are enough for the round trip between continents.
const BATCHES_MAX: usize = 4;

/// How long one proposal may take before it is repeated. The ledger ignores outcomes that it has already.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay between two proposals of the same batch.
const PROPOSAL_INTERVAL: Duration = Duration::from_millis(200);

/// How long to keep proposing after the lease is lost. If no other node has the lease yet, the outcomes are recorded,
/// which prevents duplicates. Otherwise the ledger refuses the old epoch.
const RECORD_TIME_MAX: Duration = Duration::from_secs(15);

/// How long to wait until the local state has the recorded outcomes. A node that is further behind must not deliver.
const VIEW_TIME_MAX: Duration = Duration::from_secs(10);

/// The first and the longest interval for polling the local state.
const VIEW_POLL: Duration = Duration::from_millis(2);
const VIEW_POLL_MAX: Duration = Duration::from_millis(100);

/// The outcomes of one attempt, for the recorder.
pub(crate) struct Report {
    /// The row as it was when the message was taken.
    pub(crate) row: QueueEntry,
    pub(crate) outcomes: Vec<AttemptResult>,
    pub(crate) after: After,
}

/// Runs until the channel is closed and all outcomes are recorded.
pub(crate) async fn run(state: Arc<DeliveryState>, mut reports: mpsc::UnboundedReceiver<Report>) {
    let mut batch = Vec::with_capacity(BATCH_MESSAGES);
    let mut flush_at: Option<Instant> = None;
    let mut open = true;
    let mut proposals = FuturesUnordered::new();
    loop {
        let due = !open
            || batch.len() >= BATCH_MESSAGES
            || flush_at.is_some_and(|at| at <= Instant::now());
        if due && !batch.is_empty() && proposals.len() < BATCHES_MAX {
            proposals.push(record(&state, std::mem::take(&mut batch)));
            flush_at = None;
            continue;
        }
        let room = COMMIT_MESSAGES_MAX - batch.len();
        let wake = flush_at.filter(|_| proposals.len() < BATCHES_MAX);
        select! {
            Some(()) = proposals.next(), if !proposals.is_empty() => {}
            count = reports.recv_many(&mut batch, room), if open && room > 0 => {
                open = count > 0;
                if open {
                    flush_at.get_or_insert_with(|| Instant::now() + BATCH_WAIT);
                }
            }
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            else => return,
        }
    }
}

async fn record(state: &DeliveryState, mut batch: Vec<Report>) {
    let tried = tried(&batch);
    let undelivered: Vec<_> = batch.iter().map(undelivered).collect();
    failpoint::reach("before-settle");
    for outcomes in proposals(&mut batch) {
        let command = Command::Settle {
            domain: state.domain().clone(),
            node: state.me(),
            epoch: state.lease.epoch,
            outcomes,
        };
        if !commit(state, command).await {
            state.counters.unrecorded.inc_by(batch.len() as u64);
            state.lease.lose();
            return;
        }
    }
    failpoint::reach("recorded");
    state.recorded(batch.iter().map(|report| report.row.seq));
    if let Some(last) = batch.last()
        && !is_shown(state, &last.row).await
    {
        // Under the next lease, the rows are read again after the local state has all earlier entries.
        tracing::warn!(
            domain = %state.domain(),
            "local state is behind the log; this node releases the domain's lease"
        );
        state.lease.lose();
        return;
    }
    outcomes::note_tried(state.cluster(), state.domain(), tried);
    for (report, recipients) in batch.iter_mut().zip(undelivered) {
        if !recipients.is_empty() {
            report.after = state.after_record(report.row.seq, &recipients, report.after);
        }
    }
    state.settle(
        batch
            .into_iter()
            .map(|report| (report.row.seq, report.after)),
    );
}

fn undelivered(report: &Report) -> Vec<u32> {
    let outcomes = report
        .outcomes
        .iter()
        .filter(|outcome| !outcome.verdict.is_delivered());
    outcomes.map(|outcome| outcome.recipient).collect()
}

/// The outcomes in the order of the messages, in pieces that fit into a proposal.
fn proposals(batch: &mut [Report]) -> Vec<Vec<AttemptResult>> {
    let mut pieces: Vec<Vec<AttemptResult>> = Vec::new();
    let mut bytes = 0;
    for report in batch {
        let outcomes = std::mem::take(&mut report.outcomes);
        let len: usize = outcomes
            .iter()
            .map(|outcome| OUTCOME_BYTES + outcome.reply.len().min(REPLY_TEXT_BYTES_MAX))
            .sum();
        match pieces.last_mut() {
            Some(piece) if bytes + len <= PROPOSAL_BYTES_MAX => {
                bytes += len;
                piece.extend(outcomes);
            }
            _ => {
                bytes = len;
                pieces.push(outcomes);
            }
        }
    }
    pieces
}

/// The messages, and which of their recipients were refused.
fn tried(batch: &[Report]) -> Vec<(MessageId, Vec<u32>)> {
    let refused = |report: &Report| {
        let refused = report.outcomes.iter();
        refused
            .filter(|outcome| outcome.verdict.is_refused())
            .map(|outcome| outcome.recipient)
            .collect()
    };
    batch
        .iter()
        .map(|report| (report.row.message, refused(report)))
        .collect()
}

async fn commit(state: &DeliveryState, command: Command) -> bool {
    let domain = state.domain();
    let mut lost_at: Option<Instant> = None;
    loop {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        let why = match state.cluster().propose(command.clone(), deadline).await {
            Ok(Reply::Refused(Refusal::TryAgain)) => Refusal::TryAgain.to_string(),
            Ok(Reply::Refused(why)) => {
                tracing::warn!(%domain, %why, "delivery outcomes were not recorded");
                return false;
            }
            Ok(_) => return true,
            Err(why) => why.to_string(),
        };
        if !state.lease.is_lost() {
            lost_at = None;
        } else if lost_at.get_or_insert_with(Instant::now).elapsed() > RECORD_TIME_MAX {
            tracing::warn!(
                %domain, %why,
                "delivery outcomes could not be recorded in time; those messages may arrive twice"
            );
            return false;
        }
        sleep(PROPOSAL_INTERVAL).await;
    }
}

/// Waits until the local state shows the outcome of the attempt at `row`. Returns false after a timeout.
async fn is_shown(state: &DeliveryState, row: &QueueEntry) -> bool {
    let until = Instant::now() + VIEW_TIME_MAX;
    let mut delay = VIEW_POLL;
    while Instant::now() < until {
        match state.row(row.seq) {
            Ok(Some(now)) if now == *row => {}
            // Another command has changed the row. It may have brought delivered recipients back.
            Ok(Some(now)) if is_as_taken(row, &now) => {
                if state.cluster().read_barrier().await {
                    return true;
                }
            }
            Ok(_) => return true,
            Err(error) => {
                tracing::error!(domain = %state.domain(), %error, "cannot list the queued mail");
            }
        }
        sleep(delay).await;
        delay = (delay * 2).min(VIEW_POLL_MAX);
    }
    false
}

/// Whether the row may have no outcome of the attempt yet: all recipients of the attempt are pending, and no new
/// attempt is counted. Other recipients may be back in the queue meanwhile, with their own attempts.
fn is_as_taken(taken: &QueueEntry, now: &QueueEntry) -> bool {
    let waits = |recipient: &u32| now.pending.contains(recipient);
    let grown = now.pending.len() > taken.pending.len();
    taken.pending.iter().all(waits) && (now.attempts <= taken.attempts || grown)
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::AttemptStatus;

    use super::*;
    use crate::tests::rows;

    fn row(pending: &[u32], attempts: u32) -> QueueEntry {
        QueueEntry {
            attempts,
            ..rows::row(7, pending)
        }
    }

    #[test]
    fn a_row_shows_the_recorded_outcome_although_other_recipients_came_back_into_it() {
        let taken = row(&[0, 2], 3);
        for (now, as_taken) in [
            (row(&[0, 2], 3), true),
            // An operator retried refused mail before the outcome was applied…
            (row(&[0, 1, 2], 3), true),
            (row(&[0, 1, 2], 9), true),
            // …or after: 0 was delivered, and 1 is back.
            (row(&[1, 2], 3), false),
            (row(&[1], 3), false),
            (row(&[2], 3), false),
            (row(&[0, 2], 4), false),
        ] {
            assert_eq!(is_as_taken(&taken, &now), as_taken, "{now:?}");
        }
    }

    #[test]
    fn long_answers_for_many_recipients_go_into_several_proposals_in_order() {
        let report = |message: u128| Report {
            row: row(&[0], 0),
            outcomes: (0..1000)
                .map(|recipient| AttemptResult {
                    message: MessageId(message),
                    recipient,
                    verdict: AttemptStatus::Deferred,
                    reply: "4".repeat(REPLY_TEXT_BYTES_MAX),
                    is_by_filter: false,
                    is_client_named: false,
                })
                .collect(),
            after: After::Done,
        };
        let mut batch: Vec<Report> = (0..64).map(report).collect();
        let pieces = proposals(&mut batch);
        let all: Vec<u128> = pieces.iter().flatten().map(|o| o.message.0).collect();
        assert_eq!(all.len(), 64_000);
        assert!(all.is_sorted());
        for outcomes in pieces {
            let command = Command::Settle {
                domain: holdfast_mail::Domain::parse("example.org").unwrap(),
                node: holdfast_mail::NodeId(1),
                epoch: u64::MAX,
                outcomes,
            };
            assert!(command.encode().len() < PROPOSAL_BYTES_MAX * 2);
        }
    }
}
