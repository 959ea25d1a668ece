//! This node's part in a *round*: after one node has failed at a server, the others try before the mail may end.
//!
//! The ledger says which nodes a message waits for (`ledger/src/mail/round/`). Here the node reports how attempts have
//! failed, and decides when the lease moves (`hand_over.rs`).

mod hand_over;

use std::sync::Arc;

use holdfast_ledger::mail::round::{self, RoundFailure, ServerRecord};
use holdfast_ledger::query::QueueEntry;
use holdfast_ledger::{AttemptStatus, PROOF_KEPT, Seq};
use holdfast_mail::answer::{Demand, Subject, likeness};
use holdfast_mail::routing::retry;
use holdfast_mail::{NodeId, mutant};
use holdfast_transport::primary::other_nodes;
use tokio::time::Instant;

pub(super) use hand_over::HandOver;
use hand_over::{AttemptOutcome, Awaited, Deferral};

use crate::attempt::Attempt;
use crate::domain_delivery::state::DeliveryState;
use crate::queue::order::HANG_TIME;
use crate::queue::{After, Job};

/// Replaces the domain in reports of nodes that the relay blocks. No domain has this name.
pub(super) const RELAY: &str = "the relay";

impl DeliveryState {
    /// Whether there are other nodes that could try.
    fn has_rounds(&self) -> bool {
        self.cluster().members().len() > 1 && !mutant("blocked-node-keeps-the-work")
    }

    /// Notes the end of an attempt. Returns the verdict for its deferred recipients.
    pub(super) fn attempted(&self, job: &Job, attempt: &mut Attempt) -> AttemptStatus {
        let verdict = self.verdict_of_deferral(job, attempt);
        let is_about_all = match attempt
            .about_us()
            .filter(|_| verdict == AttemptStatus::Blocked)
        {
            Some((about, reply)) => {
                if self.blames_node(about) {
                    self.report_block(self.me(), reply);
                }
                about.concerns_all_mail()
            }
            None => {
                verdict != AttemptStatus::Deferred
                    && (attempt.is_throttled() || attempt.is_disconnected() && !attempt.is_begun)
            }
        };
        let deferral = attempt
            .results
            .iter()
            .find(|result| result.about.is_some() && result.reply.starts_with('4'));
        let tried = if attempt.has_delivered() {
            self.report_failed_nodes(&job.entry);
            AttemptOutcome::Delivered
        } else if is_about_all {
            AttemptOutcome::ShutOut
        } else if let Some(deferral) = deferral.filter(|_| verdict == AttemptStatus::Deferred) {
            AttemptOutcome::Deferred(Deferral {
                likeness: likeness(&deferral.reply),
                is_own_turn: job.entry.round.waits_for(self.me()) && !job.entry.round.is_last(),
                greylisted_until: job
                    .entry
                    .round
                    .greylisted_until(self.me(), self.cluster().time()),
            })
        } else {
            AttemptOutcome::Otherwise
        };
        self.hand_over
            .lock()
            .tried(job.entry.seq, tried, Instant::now());
        verdict
    }

    /// `Deferred` may be greylisting, so the ledger gives this node time. `Blocked` and `Stalled` count as its failure
    /// at once. One broken connection is no failure yet.
    fn verdict_of_deferral(&self, job: &Job, attempt: &mut Attempt) -> AttemptStatus {
        let has_failed = attempt.has_deferred() || attempt.is_aborted || attempt.is_throttled();
        if !has_failed || attempt.in_doubt || !self.has_rounds() {
            return AttemptStatus::Deferred;
        }
        if attempt.about_us().is_some() {
            return AttemptStatus::Blocked;
        }
        let is_disconnected_again = attempt.is_disconnected() && job.attempts > 0;
        let mut hand_over = self.hand_over.lock();
        if hand_over.is_hanging(job.entry.seq) {
            attempt.defer_rest(
                job,
                &format!("no answer within {} seconds", HANG_TIME.as_secs()),
            );
        } else if attempt.is_throttled() && hand_over.throttled(Instant::now()) {
            if let Some(reply) = attempt.on_rate_limit.clone() {
                attempt.defer_rest(job, &reply);
            }
        } else if !is_disconnected_again && !attempt.has_permanent_fault() {
            return AttemptStatus::Deferred;
        }
        AttemptStatus::Stalled
    }

    /// Reports the nodes as blocked that failed with a message which this node has delivered. It skips nodes that have
    /// reported themselves, and temporary failures of nodes that get other mail through, which may be chance.
    fn report_failed_nodes(&self, row: &QueueEntry) {
        let is_explained = || {
            Subject::of_recorded(&row.last_reply, false)
                .is_some_and(|about| self.blames_node(about) || self.lacks_its_domain(about))
        };
        if !row.round.waits_for(self.me()) || is_explained() {
            return;
        }
        // This node got the same answer, so the server has recovered from a fault of its own.
        if row.round.failure() == RoundFailure::Temporary
            && self
                .hand_over
                .lock()
                .was_deferred_with(likeness(&row.last_reply))
        {
            return;
        }
        let server = self.server_record();
        for node in &row.round.failed {
            if row.round.failure() != RoundFailure::Temporary
                || !server.has_accepted(*node, PROOF_KEPT, self.cluster().time())
            {
                self.report_block(*node, &row.last_reply);
            }
        }
    }

    fn report_block(&self, node: NodeId, reply: &str) {
        let blocked = self.cluster().activity().blocked();
        blocked.note(node, self.server_for_operators(), reply, true);
    }

    /// Whether the reply alone shows that this node is blocked. An external server's view of one sender does not.
    fn blames_node(&self, about: Subject) -> bool {
        match about {
            Subject::Us(Demand::OwnSender | Demand::Unclear) => false,
            _ if self.lacks_its_domain(about) => false,
            Subject::Us(_) => about.concerns_all_mail() || !self.is_external,
            _ => false,
        }
    }

    /// Whether a customer's server denies relaying for its own domain. That is its own fault, whichever node asks.
    fn lacks_its_domain(&self, about: Subject) -> bool {
        about == Subject::Us(Demand::OwnDomain) && !self.is_external
    }

    pub(super) fn server_for_operators(&self) -> &str {
        let is_relayed =
            self.destination.relay.is_some() && matches!(self.destination.is_external(), Ok(true));
        if is_relayed {
            RELAY
        } else {
            self.domain().as_str()
        }
    }

    /// Asks for a hand-over because the server does not answer commands. The last node to try waits for the server.
    pub(super) fn on_silence(&self, row: &QueueEntry, begun: Instant) {
        if !self.has_rounds() {
            return;
        }
        let now = self.cluster().time();
        let server = self.server_record();
        let on_duty = self.cluster().on_duty();
        let mut failed = row.round.failed.clone();
        failed.extend(
            on_duty
                .iter()
                .filter(|node| **node == self.me() || server.has_stalled(**node, now)),
        );
        let untried = round::next(&on_duty, &failed, begun.elapsed()).untried;
        self.hand_over.lock().hangs(row.seq, untried, begun, now);
    }

    /// Corrects `after` once a failed attempt is recorded: a refused message may stay queued for its round.
    pub(super) fn after_record(&self, seq: Seq, recipients: &[u32], after: After) -> After {
        // A row that cannot be read is reported when the queue reads it again.
        let Ok(row) = self.row(seq) else {
            return if after == After::Done {
                After::GoOn
            } else {
                after
            };
        };
        match row
            .as_ref()
            .filter(|row| row.round.failed.contains(&self.me()))
        {
            Some(row) => {
                self.hand_over.lock().failed(likeness(&row.last_reply));
                self.wait_for_others(row);
            }
            None => self.hand_over.lock().forget(seq),
        }
        let is_queued = |row: &QueueEntry| recipients.iter().any(|to| row.pending.contains(to));
        match row.filter(is_queued) {
            Some(row) if matches!(after, After::Done | After::GoOn) => After::Retry(
                row.retry_at
                    .unwrap_or_default()
                    .since(self.cluster().time())
                    .max(retry::RETRY_DELAY_MIN),
            ),
            _ => after,
        }
    }

    /// Notes the nodes that have yet to try a message with which this node has failed.
    pub(super) fn wait_for_others(&self, row: &QueueEntry) {
        if !self.has_rounds() {
            return;
        }
        let now = self.cluster().time();
        let awaited = Awaited {
            nodes: row.round.next(&self.cluster().on_duty(), now).untried,
            until: row
                .retry_at
                .filter(|_| row.round.failure() == RoundFailure::Refused),
        };
        self.hand_over
            .lock()
            .wait_for(row.seq, awaited, Instant::now(), now);
    }

    /// When to ask the other nodes to take the lease. Each scan of the scheduler causes another call.
    pub(super) fn hand_over_due(&self) -> Option<Instant> {
        let is_idle = self.queue_state().queue.is_idle();
        self.hand_over
            .lock()
            .due(is_idle, Instant::now(), self.cluster().time())
    }

    /// Searches for a node that reaches the server. Only one search runs at a time.
    pub(super) fn choose_node(self: &Arc<Self>) -> impl Future<Output = Option<NodeId>> + use<> {
        let state = Arc::clone(self);
        let nodes = self.hand_over.lock().ask();
        async move {
            let cluster = state.cluster();
            let found = other_nodes::first_that_reaches(cluster, state.domain(), &nodes).await;
            if found.is_none() {
                let passed_over = state
                    .hand_over
                    .lock()
                    .found_none(Instant::now(), cluster.time());
                state.retry_now(&passed_over);
            }
            found
        }
    }

    /// An empty record costs tries, but no mail.
    fn server_record(&self) -> ServerRecord {
        let domain = self.domain();
        ServerRecord::read(&self.cluster().view(), domain).unwrap_or_else(|error| {
            tracing::error!(%domain, %error, "the results of earlier rounds cannot be read");
            ServerRecord::default()
        })
    }
}
