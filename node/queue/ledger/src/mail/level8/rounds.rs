//! The rounds of levels 7 and 8.
//!
//! A message stays queued during its round, also if it was refused. A refusal needs no round if the probation lets it
//! count, its words are familiar, and the node is *welcome*: the server has lately accepted other mail from that node.
//! Accepted mail alone proves nothing, because a block can begin just after it, or end just before it. No round begins
//! for an answer that all nodes got within a day, or for a message that had one within a day, except before the message
//! expires.

use std::time::Duration;

use holdfast_mail::answer::likeness;
use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, NodeId, Timestamp};

use super::server::WELCOME_TIME;
use crate::mail::outcome::judge::{RetryDecision, RoundAgreement};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{self, MessageRows};
use crate::mail::round::apply::nodes_of_a_round;
use crate::mail::round::{
    GREYLISTING_TIME, OPEN_MAX, RESULT_KEPT, Round, RoundFailure, ServerRecord, TURN_TIME,
};
use crate::{
    AttemptResult, AttemptStatus, Kv, KvError, KvRead, Probation, Refusal, Reply, Tx, level, query,
    refuse, row, tables,
};

/// Judges the attempts of one Settle.
pub(super) struct RoundJudge {
    node: NodeId,
    now: Timestamp,
    /// Empty if all attempts have succeeded, or if no other node could try.
    on_duty: Vec<NodeId>,
    /// The destination is an external domain, so customers have submitted this mail. Each message gets a whole round,
    /// and none is kept as refused.
    is_external: bool,
    server: ServerRecord,
    stored: ServerRecord,
}

impl RoundJudge {
    /// `None` below [`level::ROUNDS`].
    pub(super) fn open(
        kv: &dyn KvRead,
        books: &Books<'_>,
        node: NodeId,
        outcomes: &[AttemptResult],
    ) -> Result<Option<Self>, KvError> {
        if books.level < level::ROUNDS {
            return Ok(None);
        }
        let has_failures = outcomes
            .iter()
            .any(|outcome| !outcome.verdict.is_delivered());
        let server = ServerRecord::read(kv, books.domain)?;
        Ok(Some(Self {
            node,
            now: books.now,
            on_duty: if has_failures {
                nodes_of_a_round(kv, books)?
            } else {
                Vec::new()
            },
            is_external: has_failures && query::is_external(kv, books.domain)?,
            stored: server.clone(),
            server,
        }))
    }

    /// `outcomes` are those of queued recipients. `would_count`: the probation would not keep a refusal among them.
    pub(super) fn attempt(
        &mut self,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
        would_count: bool,
    ) -> RetryDecision {
        let mut round = Round::from_row(&rows.queued);
        // The lifetime may have been prolonged.
        let expires_at = books.policy.expires_at(rows.envelope.received_at);
        round.notes.is_last &= expires_at.is_some_and(|end| end <= self.now);
        let is_delivered = outcomes
            .iter()
            .any(|outcome| outcome.verdict.is_delivered());
        if is_delivered {
            self.delivered(&mut round);
        }
        let is_welcome = is_delivered || would_count && self.server.is_welcome(self.node, self.now);
        let needs_no_round = books.policy.probation == Probation::For(Duration::ZERO)
            && !self.is_external
            || is_welcome && (self.is_external || self.are_familiar(rows, outcomes));
        let spared = outcomes
            .iter()
            .find(|outcome| outcome.verdict == AttemptStatus::Spared);
        let mut decision = if self.on_duty.is_empty() {
            round.failed.clear();
            RetryDecision::now(RoundAgreement::NeedsNoRound)
        } else if let Some(spared) = spared {
            let was_kept = outcomes
                .iter()
                .all(|outcome| message_rows::answer(&rows.queued, outcome.recipient).refusals > 0);
            self.spared(&mut round, &spared.reply, was_kept)
        } else {
            self.not_delivered(&mut round, outcomes, needs_no_round)
        };
        let attempts = rows.queued.attempts.saturating_add(1);
        if self.is_external && decision.refusals == Some(RoundAgreement::AwaitsRound) {
            decision.refusals = None;
            decision.retry_at = Some(self.now.plus(retry::external_delay(attempts)));
        }
        if round.is_last() {
            let waits_until = round.is_open().then(|| round.since.plus(TURN_TIME));
            rows.queued.kept_until_ms = waits_until.unwrap_or(self.now).0;
        }
        round.store(&mut rows.queued);
        decision
    }

    /// Whether each refusal has words that all nodes got, or for which its recipient was kept before.
    fn are_familiar(&self, rows: &MessageRows<'_>, outcomes: &[&AttemptResult]) -> bool {
        let mut refusals = outcomes.iter().filter(|outcome| {
            matches!(
                outcome.verdict,
                AttemptStatus::Refused | AttemptStatus::RefusedAsSpam
            )
        });
        refusals.all(|refusal| {
            let words = likeness(&refusal.reply);
            let before = message_rows::answer(&rows.queued, refusal.recipient);
            self.is_common(words) || before.refusals > 0 && likeness(&before.reply) == words
        })
    }

    fn delivered(&mut self, round: &mut Round) {
        if round.is_open() && !round.failed.contains(&self.node) {
            self.server.prefer(self.node, self.now);
            if round.failure() == RoundFailure::Refused {
                self.server.end_welcome_of(&round.failed);
            }
        }
        self.server.accepted(self.node, self.now);
        self.server.remove_common(round.notes.likeness);
        round.failed.clear();
    }

    /// The most severe outcome of any recipient decides for the whole message.
    fn not_delivered(
        &mut self,
        round: &mut Round,
        outcomes: &[&AttemptResult],
        needs_no_round: bool,
    ) -> RetryDecision {
        let find = |verdict| outcomes.iter().find(|outcome| outcome.verdict == verdict);
        let refusal = find(AttemptStatus::Refused).or_else(|| find(AttemptStatus::RefusedAsSpam));
        if refusal.is_some_and(|refusal| !self.is_common(likeness(&refusal.reply))) {
            self.server.refused(self.node, self.now);
        }
        let refusal = refusal.filter(|_| !needs_no_round);
        round.notes.is_in_doubt = find(AttemptStatus::InDoubt).is_some();
        let others = [
            AttemptStatus::Blocked,
            AttemptStatus::Stalled,
            AttemptStatus::InDoubt,
            AttemptStatus::Deferred,
        ];
        let Some(outcome) = refusal.or_else(|| others.into_iter().find_map(find)) else {
            if round.is_open() {
                self.server.prefer(self.node, self.now);
            }
            round.failed.clear();
            round.notes.tried_by = 0;
            return RetryDecision::now(RoundAgreement::NeedsNoRound);
        };
        if round.notes.tried_by != self.node.0 {
            round.notes.tried_by = self.node.0;
            round.notes.tried_since_ms = self.now.0;
        }
        let answer = likeness(&outcome.reply);
        if answer != round.notes.likeness {
            round.notes.answers_differ = true;
            round.notes.ended_ms = 0;
        }
        round.notes.likeness = answer;
        let failure = match outcome.verdict {
            AttemptStatus::Refused | AttemptStatus::RefusedAsSpam => {
                return self.failed(round, RoundFailure::Refused);
            }
            AttemptStatus::Blocked => RoundFailure::Blocked,
            AttemptStatus::Deferred if !self.is_stuck(round) => {
                round.notes.is_mixed |= round.failure() != RoundFailure::Temporary;
                return RetryDecision::now(RoundAgreement::NeedsNoRound);
            }
            AttemptStatus::Stalled => {
                self.server.stalled(self.node, self.now);
                RoundFailure::Temporary
            }
            _ => RoundFailure::Temporary,
        };
        self.failed(round, failure);
        RetryDecision::now(RoundAgreement::NeedsNoRound)
    }

    /// Whether a deferral is a failure of the node: greylisting would be over, and no other mail gets through either.
    fn is_stuck(&self, round: &Round) -> bool {
        round.is_last()
            || round.greylisted_until(self.node, self.now) <= self.now
                && !self
                    .server
                    .has_accepted(self.node, GREYLISTING_TIME, self.now)
    }

    fn failed(&mut self, round: &mut Round, failure: RoundFailure) -> RetryDecision {
        let was_welcome = self.server.has_accepted(self.node, WELCOME_TIME, self.now);
        // A more severe failure restarts the round: nodes that were only deferred or cut off might get through.
        let is_more_severe = failure > round.failure();
        if !round.is_open() {
            let had_round =
                !is_more_severe && self.now.since(Timestamp(round.notes.ended_ms)) < RESULT_KEPT;
            if round.is_last() || had_round && !round.may_have_arrived() {
                let counts = was_welcome && !round.notes.answers_differ;
                return RetryDecision::now(if counts {
                    RoundAgreement::NeedsNoRound
                } else {
                    RoundAgreement::AwaitsRound
                });
            }
            // After several rounds in which all nodes failed, a refusal with a new text starts a round only when it is
            // repeated.
            let is_new_refusal = failure == RoundFailure::Refused
                && is_more_severe
                && !self.is_common(round.notes.likeness);
            if is_new_refusal && !self.server.allows_round(self.now) {
                round.notes.set_failure(failure);
                round.notes.ended_ms = 0;
                return RetryDecision::now(RoundAgreement::AwaitsRound);
            }
        }
        let is_outdated =
            round.failed.contains(&self.node) && self.now.since(round.since) >= OPEN_MAX;
        if !round.is_open() || is_more_severe || is_outdated && !round.is_last() {
            round.begin(failure);
        }
        round.notes.is_mixed |= failure != round.failure();
        round.notes.has_welcome_node |= was_welcome;
        self.end_turn(round)
    }

    /// The node has skipped its attempt. `reply` is the answer that it got for similar messages, or empty if it has
    /// none. `was_kept`: the message was kept as refused before this round.
    fn spared(&mut self, round: &mut Round, reply: &str, was_kept: bool) -> RetryDecision {
        if !round.is_open() {
            return RetryDecision::stays_queued(None);
        }
        if round.notes.tried_by == self.node.0 && reply.is_empty() {
            // The server accepts the node's other mail, and still gives this refusal. A short block may have had the
            // same words, so the message must be refused at two separate times.
            round.failed.clear();
            return RetryDecision::now(if was_kept {
                RoundAgreement::NeedsNoRound
            } else {
                RoundAgreement::AwaitsRound
            });
        }
        round.notes.is_mixed |= reply.is_empty();
        self.end_turn(round)
    }

    /// Records this node's failure, and decides whether the round ends or waits for the next node.
    fn end_turn(&mut self, round: &mut Round) -> RetryDecision {
        if !round.failed.contains(&self.node) {
            round.failed.push(self.node);
            round.since = self.now;
        }
        let next = round.next(&self.on_duty, self.now);
        let is_complete = next.untried.is_empty();
        let is_refusal = round.failure() == RoundFailure::Refused;
        let is_common = self.is_common(round.notes.likeness) && !round.may_have_arrived();
        // The same reply can mean an unknown mailbox for one node, and a block for another.
        let welcome = self.server.last_accepted(self.now);
        let lacks_welcome_node = is_refusal && welcome.is_some() && !round.notes.has_welcome_node;
        let is_known = is_common && !lacks_welcome_node && !round.is_last();
        // Mail that stays queued in any case goes on waiting for a node that is offline.
        let has_timed_out = next.may_end && (is_refusal || round.is_last());
        if !(is_complete || is_known || has_timed_out) {
            return RetryDecision::stays_queued(is_refusal.then(|| round.since.plus(TURN_TIME)));
        }
        let is_alike =
            !(round.notes.is_mixed || round.notes.answers_differ || round.may_have_arrived());
        if is_alike && round.failed.len() > 1 && !is_common && !self.is_external {
            self.server
                .add_common(round.notes.likeness, is_complete, self.now);
        }
        if round.failed.len() > 1 {
            self.server.prefer(welcome.unwrap_or(self.node), self.now);
        }
        let counts = (is_common || !round.notes.is_mixed) && !lacks_welcome_node;
        if is_complete && counts {
            round.notes.ended_ms = self.now.0;
        }
        round.failed.clear();
        RetryDecision::now(if counts {
            RoundAgreement::NeedsNoRound
        } else {
            RoundAgreement::AwaitsRound
        })
    }

    fn is_common(&self, likeness: u32) -> bool {
        self.server.is_common(likeness, self.now)
    }

    pub(super) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        if self.server != self.stored && query::has_record_or_mail(kv, domain)? {
            row::put(kv, &tables::rounds(domain), &self.server.0);
        }
        Ok(())
    }
}

/// Whether mail that this node has tried expires without a last round.
pub(crate) fn is_welcome(
    kv: &dyn KvRead,
    books: &Books<'_>,
    node: NodeId,
) -> Result<bool, KvError> {
    Ok(books.level < level::TIMED_REFUSALS
        && ServerRecord::read(kv, books.domain)?.is_welcome(node, books.now))
}

/// NotePassed: the primary has accepted a message that the node has passed through.
pub(crate) fn note_passed(
    tx: &mut Tx<'_>,
    domain: &Domain,
    node: NodeId,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if !query::has_record_or_mail(tx.kv, domain)? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut server = ServerRecord::read(tx.kv, domain)?;
    server.accepted(node, tx.now);
    row::put(tx.kv, &tables::rounds(domain), &server.0);
    Ok(Reply::Done)
}

/// The rounds of feature level 7: only for answers that are known to be about the node, and again after four hours.
pub(crate) fn block_at_level_7(books: &Books<'_>, rows: &mut MessageRows<'_>, node: NodeId) {
    let now = books.now;
    let mut round = Round::from_row(&rows.queued);
    let has_failed = round.failed.contains(&node);
    if !round.is_open() || has_failed && now.since(round.since) >= OPEN_MAX {
        round.failed = vec![node];
        round.since = now;
    } else if !has_failed {
        round.failed.push(node);
    }
    round.store(&mut rows.queued);
    // Only a node's first failure prolongs the message's life, so that it ends.
    let turn_ends = now.plus(TURN_TIME);
    let expires_at = books.policy.expires_at(rows.envelope.received_at);
    if !has_failed && expires_at.is_some_and(|at| at < turn_ends) {
        rows.queued.kept_until_ms = rows.queued.kept_until_ms.max(turn_ends.0);
    }
}
