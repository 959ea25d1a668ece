//! Begins, continues and ends the rounds of messages ([`crate::mail::round`]). A message stays queued during its round,
//! also if it was refused.
//!
//! A round ends no mail. It only says whether the probation (`probation/rule.rs`) may end a refused recipient.

use std::time::Duration;

use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, NodeId, Timestamp, mutant};

use super::step::{self, FailedAttempt, Setback};
use super::{GREYLISTING_TIME, RESULT_KEPT, Round, RoundFailure, ServerRecord, TURN_TIME};
use crate::mail::outcome::judge::{RetryDecision, RoundAgreement};
use crate::mail::probation::health;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{self, MessageRows};
use crate::{
    AttemptResult, AttemptStatus, Effect, Kv, KvError, KvRead, Probation, State, Tx, query, row,
    tables,
};

/// Judges the attempts of one Settle.
pub(crate) struct RoundJudge {
    node: NodeId,
    now: Timestamp,
    /// Empty if all attempts have succeeded, or if no other node could try.
    on_duty: Vec<NodeId>,
    /// The destination is an external domain, so customers have submitted this mail. None of it is kept as refused.
    is_external: bool,
    server: ServerRecord,
    stored: ServerRecord,
}

impl RoundJudge {
    pub(crate) fn open(
        kv: &dyn KvRead,
        books: &Books<'_>,
        node: NodeId,
        outcomes: &[AttemptResult],
    ) -> Result<Self, KvError> {
        let has_failures = outcomes
            .iter()
            .any(|outcome| !outcome.verdict.is_delivered());
        let server = ServerRecord::read(kv, books.domain)?;
        Ok(Self {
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
        })
    }

    /// `outcomes` are those of queued recipients. `would_end`: the probation would not keep a refusal among them.
    /// `restarted`: when the server last came back, perhaps with another allow list.
    pub(crate) fn attempt(
        &mut self,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
        would_end: bool,
        restarted: Timestamp,
    ) -> RetryDecision {
        let now = self.now;
        let has = |verdict| outcomes.iter().any(|outcome| outcome.verdict == verdict);
        let mut round = Round::from_row(&rows.queued);
        // The lifetime may have been prolonged.
        let expires_at = books.policy.expires_at(rows.envelope.received_at);
        round.notes.is_last &= expires_at.is_some_and(|end| end <= now);
        if outcomes
            .iter()
            .any(|outcome| outcome.verdict.is_delivered())
        {
            self.delivered(&mut round);
        }
        let mut decision = if self.on_duty.is_empty() {
            round.failed.clear();
            RetryDecision::now(RoundAgreement::NeedsNoRound)
        } else {
            let has_no_probation =
                books.policy.probation == Probation::For(Duration::ZERO) && !self.is_external;
            let refusal_needs_round =
                !has_no_probation && outcomes.iter().any(|it| it.verdict.may_be_about_node());
            // A refusal that would end the mail needs a new round. Otherwise a recent one is enough.
            let needed_since = if refusal_needs_round && would_end && !mutant("one-round-is-enough")
            {
                now
            } else {
                restarted.max(now.minus(RESULT_KEPT))
            };
            let attempt = FailedAttempt {
                node: self.node,
                now,
                setback: Setback::worst(refusal_needs_round, has),
                may_have_arrived: has(AttemptStatus::InDoubt),
                other_mail_arrives: self.server.has_accepted(self.node, GREYLISTING_TIME, now),
                round_needed_since: needed_since,
            };
            self.not_delivered(&mut round, &attempt)
        };
        if self.is_external && decision.refusals == Some(RoundAgreement::AwaitsRound) {
            let attempts = rows.queued.attempts.saturating_add(1);
            decision = RetryDecision::stays_queued(Some(now.plus(retry::external_delay(attempts))));
        }
        if round.is_last() {
            let waits_until = round.is_open().then(|| round.since.plus(TURN_TIME));
            rows.queued.kept_until_ms = waits_until.unwrap_or(now).0;
        }
        round.store(&mut rows.queued);
        decision
    }

    fn delivered(&mut self, round: &mut Round) {
        if round.is_open() && !round.failed.contains(&self.node) {
            self.server.prefer(self.node, self.now);
            if round.failure() != RoundFailure::Temporary {
                for node in &round.failed {
                    self.server.shut_out(*node, self.now);
                }
            }
        }
        self.server.accepted(self.node, self.now);
        round.failed.clear();
    }

    fn not_delivered(&mut self, round: &mut Round, attempt: &FailedAttempt) -> RetryDecision {
        let step = step::not_delivered(std::mem::take(round), attempt, &self.on_duty);
        if attempt.setback == Setback::Stalled {
            self.server.stalled(self.node, self.now);
        }
        if let Some(node) = step.preferred {
            self.server.prefer(node, self.now);
        }
        *round = step.round;
        step.decision
    }

    pub(crate) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        if self.server != self.stored && query::has_record_or_mail(kv, domain)? {
            row::put(kv, &tables::rounds(domain), &self.server.0);
        }
        Ok(())
    }
}

/// The nodes that take part in a round. Empty if only one node can deliver, as with ATRN.
fn nodes_of_a_round(kv: &dyn KvRead, books: &Books<'_>) -> Result<Vec<NodeId>, KvError> {
    let on_duty = query::on_duty(kv)?;
    let session = query::receive_session(kv, books.domain)?;
    let is_atrn =
        session.is_some_and(|session| session.over.is_some() && books.now < session.until);
    let is_alone = on_duty.len() < 2 || is_atrn || mutant("refusal-needs-no-round");
    Ok(if is_alone { Vec::new() } else { on_duty })
}

/// Begins a last round for a message whose lifetime is over, if it needs one. Returns whether the expiry must wait. A
/// primary that is down needs no round, because all nodes have tried it.
pub(crate) fn before_expiry(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    rows: &mut MessageRows<'_>,
) -> Result<bool, KvError> {
    let now = books.now;
    let is_queued = rows.has(State::Queued);
    let mut round = Round::from_row(if is_queued {
        &rows.queued
    } else {
        &rows.refused
    });
    let tried_by = NodeId(round.notes.tried_by);
    let had_round = round.is_last() || now.since(Timestamp(round.notes.ended_ms)) < TURN_TIME;
    let can_leave = books.policy.stop.is_none() && !books.policy.signed_in_only;
    if round.notes.tried_by == 0 || had_round || !can_leave || mutant("expiry-needs-no-round") {
        return Ok(false);
    }
    let is_down = query::reach(tx.kv, &books.owner)?.is_some_and(|reach| reach.down.is_some());
    let nodes = nodes_of_a_round(tx.kv, books)?.len();
    // Each attempt with an unknown result is made by another node, so by now all nodes have tried.
    let all_were_in_doubt = round.may_have_arrived() && rows.queued.doubts as usize >= nodes;
    if nodes == 0 || is_down || all_were_in_doubt {
        return Ok(false);
    }
    let mut refused = rows.take(State::Refused);
    refused
        .answers
        .iter_mut()
        .for_each(|answer| answer.awaits_round = true);
    message_rows::join(&mut rows.queued, refused);
    round.begin(if is_queued {
        round.failure()
    } else {
        RoundFailure::Refused
    });
    round.failed.push(tried_by);
    round.notes.is_last = true;
    if round.may_have_arrived() {
        round.since = now.max(Timestamp(rows.queued.retry_at_ms));
    } else {
        round.since = now;
        rows.queued.retry_at_ms = now.plus(TURN_TIME).0;
    }
    rows.queued.kept_until_ms = round.since.plus(TURN_TIME).0;
    round.store(&mut rows.queued);
    tx.effects.push(Effect::Requeued {
        domain: books.domain.clone(),
    });
    Ok(true)
}

/// Restarts the probation for an outage. The preferred node stays: a server that bans the nodes for their refused spam
/// looks down.
pub(crate) fn went_down(tx: &mut Tx<'_>, domain: &Domain) -> Result<(), KvError> {
    let mut server = ServerRecord::read(tx.kv, domain)?;
    health::restart_for_outage(tx, domain)?;
    server.forget_nodes();
    if server != ServerRecord::default() {
        row::put(tx.kv, &tables::rounds(domain), &server.0);
    }
    Ok(())
}
