//! Applies `rule.rs` to the refusals of one Settle, and notes what the primary accepts and refuses.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::health;
use super::rule::{ProbationPhase, RESTORE_TIME, RefusalCase};
use crate::mail::exit::EndReason;
use crate::mail::notification::pending_dsn;
use crate::mail::outcome::judge::{RefusedRecipient, RoundAgreement};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer, set_answer};
use crate::mail::round::TURN_TIME;
use crate::{
    AcceptanceHistory, AttemptResult, AttemptStatus, Cause, Kv, KvError, PrimaryHealth, Probation,
    Refused, Tx, query,
};

/// A proven sender is told that a recipient is refused, if that has lasted so long and the mail is still kept.
const NOTICE_AFTER: Duration = Duration::from_secs(3600);

pub(crate) struct RefusalJudge {
    now: Timestamp,
    probation: Probation,
    health: PrimaryHealth,
    history: AcceptanceHistory,
    is_external: bool,
    /// The primary answers, but the end of its outage is not recorded yet.
    is_recorded_down: bool,
    /// This Settle also reports a delivery, so its refusals are not part of a streak.
    has_delivery: bool,
}

impl RefusalJudge {
    pub(crate) fn open(
        kv: &dyn Kv,
        books: &Books<'_>,
        outcomes: &[AttemptResult],
        is_recorded_down: bool,
    ) -> Result<Self, KvError> {
        let (mut health, mut history) = query::health_and_history(kv, books.domain)?;
        // The end of a pause changes the domain's own row, but not those of its hosts.
        let resumed_at = books.policy.resumed_at;
        if books.domain != &books.owner && health.since.max(health.restarted) < resumed_at {
            health = health::restarted_at(resumed_at);
            history.end_streak();
        }
        let taken = outcomes.iter().filter(|it| it.verdict.is_delivered());
        let taken = taken.count() as u64;
        if taken > 0 {
            health.add_accepted(books.now, taken);
            history.end_streak();
        }
        let is_external = query::is_external(kv, books.domain)?;
        Ok(Self {
            now: books.now,
            // An external server is not one that is being restored, and the sender should be told.
            probation: if is_external {
                Probation::For(Duration::ZERO)
            } else {
                books.policy.probation
            },
            health,
            history,
            is_external,
            is_recorded_down,
            has_delivery: taken > 0,
        })
    }

    /// When the primary last came back.
    pub(crate) fn restarted(&self) -> Timestamp {
        if self.is_recorded_down {
            self.now
        } else {
            self.health.restarted
        }
    }

    /// Notes the answers about the queued recipients of one message, before its refusals are judged.
    pub(crate) fn learn(&mut self, rows: &MessageRows<'_>, outcomes: &[&AttemptResult]) {
        if self.is_external {
            return;
        }
        let envelope = &rows.envelope;
        let (from, proof) = (&envelope.reverse_path, envelope.proof());
        let is_backlog = envelope.received_at <= self.restarted();
        let mut refusals = Vec::new();
        for outcome in outcomes {
            let Some(to) = envelope.recipients.get(outcome.recipient as usize) else {
                continue;
            };
            if outcome.verdict.is_delivered() {
                self.history.accepted(from, proof, &to.address, self.now);
                self.history.accepted_message(envelope.id, self.now);
                if is_backlog {
                    self.history.accepted_backlog(&to.address, self.now);
                }
            } else if outcome.verdict.is_refused() {
                let before = answer(&rows.queued, outcome.recipient);
                refusals.extend((before.refusals == 0 && !before.awaits_round).then_some(
                    Refused {
                        to: &to.address,
                        reply: &outcome.reply,
                        is_spam: outcome.verdict.refuses_content(),
                    },
                ));
            }
        }
        if !self.has_delivery && !refusals.is_empty() {
            self.history.refused(from, proof, &refusals);
            self.history
                .await_mail_like(from, proof, &refusals, self.now);
        }
    }

    /// The time of a refused recipient runs from its first refusal, however long the round takes.
    pub(crate) fn note_first_refusals(
        &self,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) {
        for refusal in outcomes.iter().filter(|it| it.verdict.is_refused()) {
            let mut before = answer(&rows.queued, refusal.recipient);
            if before.first_refused_ms == 0 {
                before.first_refused_ms = self.now.0;
                set_answer(&mut rows.queued, before);
            }
        }
    }

    /// Whether a refusal among these outcomes would end its recipient, if the other nodes agree.
    pub(crate) fn would_end(&self, rows: &MessageRows<'_>, outcomes: &[&AttemptResult]) -> bool {
        let mut refusals = outcomes.iter().filter(|it| it.verdict.may_be_about_node());
        refusals.any(|refusal| {
            let before = answer(&rows.queued, refusal.recipient);
            self.case(rows, &before, refusal.verdict).phase(self.now) == ProbationPhase::Counts
        })
    }

    /// Ends a refused recipient, or keeps it for another attempt.
    pub(crate) fn refused(
        &mut self,
        tx: &mut Tx<'_>,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        RefusedRecipient {
            mut answer,
            verdict,
            agreement,
        }: RefusedRecipient,
    ) -> Result<(), KvError> {
        let now = self.now;
        self.health.refused = self.health.refused.saturating_add(1);
        let case = self.case(rows, &answer, verdict);
        if case.phase(now) == ProbationPhase::Counts && agreement == RoundAgreement::NeedsNoRound {
            let how = EndReason::Failed {
                cause: Cause::Refused,
                reason: proto::DsnReason::Refused,
                notify_from: now,
            };
            rows.end(answer, how);
            return Ok(());
        }
        let is_proven = !pending_dsn::is_unproven(&rows.envelope);
        let refused_for = now.since(case.first_refused_at);
        if self.refuses_backlog_of(rows) {
            // What the server has refused before its outage shows no fault.
            let is_new = answer.refusals == 0 || self.history.0.backlog_refused_real != 0;
            let is_real = is_new && (is_proven || self.is_familiar(rows, &answer, verdict));
            self.history.refused_backlog(rows.seq, is_real);
        }
        let is_of_recipient = matches!(
            verdict,
            AttemptStatus::RefusedForAll | AttemptStatus::RefusedRecipient
        );
        let tells_sender = is_proven
            && is_of_recipient
            && refused_for >= NOTICE_AFTER
            && !mutant("typo-is-not-told");
        answer.refusals = answer.refusals.saturating_add(1);
        rows.refuse(answer.clone(), case.next_try(now));
        outlast_restore(books, rows, &case);
        if tells_sender
            && !rows.queued.delay_notified
            && !rows.queued.round.is_some_and(|it| it.is_last)
        {
            rows.refused.delay_notified = true;
            let expires_at = rows.expires_at(books);
            let until = match case.phase(now) {
                ProbationPhase::Kept { until } => {
                    Some(expires_at.map_or(until, |end| end.min(until)))
                }
                _ => expires_at,
            };
            pending_dsn::add_delayed(tx, books, &rows.envelope, &[answer], until)?;
        }
        Ok(())
    }

    fn case(
        &self,
        rows: &MessageRows<'_>,
        before: &proto::Answer,
        verdict: AttemptStatus,
    ) -> RefusalCase {
        RefusalCase {
            probation: self.probation,
            received_at: rows.envelope.received_at,
            // Level 8 has stored no time during a round.
            first_refused_at: query::time(before.first_refused_ms).unwrap_or(self.now),
            returned_at: self.restarted(),
            is_distrusted: self.history.refuses_all() || self.refuses_backlog_of(rows),
            needs_rounds: verdict != AttemptStatus::RefusedForAll,
        }
    }

    /// Whether the message has waited in an outage, and the primary has accepted none of that outage's mail.
    fn refuses_backlog_of(&self, rows: &MessageRows<'_>) -> bool {
        let received_at = rows.envelope.received_at;
        received_at <= self.restarted() && !self.history.has_accepted_backlog_since(received_at)
    }

    fn is_familiar(
        &self,
        rows: &MessageRows<'_>,
        answer: &proto::Answer,
        verdict: AttemptStatus,
    ) -> bool {
        let envelope = &rows.envelope;
        if verdict.refuses_content() {
            return self
                .history
                .knows_sender(&envelope.reverse_path, envelope.proof());
        }
        let to = envelope.recipients.get(answer.recipient as usize);
        to.is_some_and(|to| self.history.knows_mailbox(&to.address))
    }

    pub(crate) fn close(mut self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        self.health.refuses_all = self.history.refuses_all();
        health::store(kv, domain, self.health, self.history)
    }
}

/// After a long outage, the lifetime of its mail could end before the server had its day. So refused mail lives up to a
/// day longer, if its lifetime is at least a day.
fn outlast_restore(books: &Books<'_>, rows: &mut MessageRows<'_>, case: &RefusalCase) {
    let (Probation::For(probation), Some(expires_at)) =
        (case.probation, books.policy.expires_at(case.received_at))
    else {
        return;
    };
    let last_try = case
        .kept_until(probation)
        .min(expires_at.plus(RESTORE_TIME));
    if books.policy.hold >= Some(RESTORE_TIME) && books.now < last_try && expires_at <= last_try {
        rows.refused.kept_until_ms = rows.refused.kept_until_ms.max(last_try.plus(TURN_TIME).0);
    }
}
