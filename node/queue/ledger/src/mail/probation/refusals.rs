//! Decides whether each refused recipient bounces now or is retried later, by the rule in `rule.rs`.
//!
//! The refusals come from one `Settle`, the command that records a primary's answers. `Books` has the domain's policy
//! and running totals during that command. In a *round*, the other nodes try a message before it may bounce.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::answer_log::AnswerLog;
use super::health;
use super::rule::{ProbationPhase, RESTORE_TIME, RefusalCase};
use crate::mail::exit::EndReason;
use crate::mail::notification::pending_dsn;
use crate::mail::outcome::judge::{RefusedRecipient, RoundAgreement};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer, set_answer};
use crate::mail::round::TURN_TIME;
use crate::{
    AttemptResult, AttemptStatus, Cause, Kv, KvError, PrimaryHealth, Probation, Tx, query,
};

/// An authenticated sender is told that a recipient is refused, if that has lasted so long and the mail is still kept.
const NOTICE_AFTER: Duration = Duration::from_secs(3600);

/// The time of a `Settle` command, and what is known about the primary at that time.
pub(crate) struct Moment {
    pub(crate) now: Timestamp,
    /// When the primary last came back.
    pub(crate) returned_at: Timestamp,
    pub(crate) last_accepted_at: Timestamp,
    pub(crate) is_first_mx: bool,
}

pub(crate) struct RefusalJudge {
    at: Moment,
    probation: Probation,
    health: PrimaryHealth,
    log: AnswerLog,
    is_external: bool,
    feature_level: u32,
}

impl RefusalJudge {
    /// `is_recorded_down`: the primary answers, but the end of its outage is not recorded yet.
    pub(crate) fn open(
        kv: &dyn Kv,
        books: &Books<'_>,
        outcomes: &[AttemptResult],
        is_recorded_down: bool,
    ) -> Result<Self, KvError> {
        let row = health::read(kv, books.domain)?;
        let mut health = PrimaryHealth::from(&row);
        // The end of a pause changes the domain's own row, but not those of its hosts.
        let resumed_at = books.policy.resumed_at;
        let has_restarted =
            books.domain != &books.owner && health.since.max(health.restarted) < resumed_at;
        let mut log = AnswerLog::from_row(row, books.now);
        if has_restarted {
            health = health::restarted_at(resumed_at);
            log.server_has_changed(resumed_at);
        }
        let taken = outcomes.iter().filter(|it| it.verdict.is_delivered());
        let taken = taken.count() as u64;
        if taken > 0 {
            health.add_accepted(books.now, taken);
        }
        let is_external = query::is_external(kv, books.domain)?;
        Ok(Self {
            feature_level: books.level,
            at: Moment {
                now: books.now,
                returned_at: if is_recorded_down {
                    books.now
                } else {
                    health.restarted
                },
                last_accepted_at: health.last,
                is_first_mx: books.policy.first_mx,
            },
            // The probation protects a customer's server while it is restored. An external server gets none, so that
            // the sender is notified soon.
            probation: if is_external {
                Probation::For(Duration::ZERO)
            } else {
                books.policy.probation
            },
            health,
            log,
            is_external,
        })
    }

    /// When the primary last came back.
    pub(crate) fn restarted(&self) -> Timestamp {
        self.at.returned_at
    }

    /// Notes the answers about the queued recipients of one message, before its refusals are judged.
    pub(crate) fn learn(&mut self, rows: &mut MessageRows<'_>, outcomes: &[&AttemptResult]) {
        if !self.is_external {
            self.log.answered(&self.at, rows, outcomes);
        }
    }

    /// Records when each recipient was first refused. Its probation runs from then, however long the other nodes take
    /// to try.
    pub(crate) fn note_first_refusals(
        &self,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) {
        for refusal in outcomes.iter().filter(|it| it.verdict.is_refused()) {
            let mut before = answer(&rows.queued, refusal.recipient);
            if before.first_refused_ms == 0 {
                before.first_refused_ms = self.at.now.0;
                set_answer(&mut rows.queued, before);
            }
        }
    }

    /// Whether a refusal among these outcomes would end its recipient, if the other nodes agree.
    pub(crate) fn would_end(&self, rows: &MessageRows<'_>, outcomes: &[&AttemptResult]) -> bool {
        let mut refusals = outcomes.iter().filter(|it| it.verdict.may_be_about_node());
        refusals.any(|refusal| {
            let before = answer(&rows.queued, refusal.recipient);
            self.case(rows, &before, refusal.verdict).phase(self.at.now) == ProbationPhase::Counts
        })
    }

    /// Ends a refused recipient, or keeps it for another attempt.
    pub(crate) fn refused(
        &mut self,
        tx: &mut Tx<'_>,
        books: &Books<'_>,
        rows: &mut MessageRows<'_>,
        refusal: RefusedRecipient,
    ) -> Result<(), KvError> {
        let now = self.at.now;
        self.health.refused = self.health.refused.saturating_add(1);
        let case = self.case(rows, &refusal.answer, refusal.verdict);
        let ends = case.phase(now) == ProbationPhase::Counts
            && refusal.agreement == RoundAgreement::NeedsNoRound;
        if !self.is_external {
            self.log.refused(&self.at, &rows.envelope, &refusal);
        }
        let RefusedRecipient {
            mut answer,
            verdict,
            ..
        } = refusal;
        if ends {
            let how = EndReason::Failed {
                cause: Cause::Refused,
                reason: proto::DsnReason::Refused,
                notify_from: now,
                is_routine: false,
            };
            rows.end(answer, how);
            return Ok(());
        }
        let is_authenticated =
            !pending_dsn::is_unproven(&rows.envelope) || mutant("unproven-sender-is-told");
        let refused_for = now.since(case.first_refused_at);
        let is_of_recipient = matches!(
            verdict,
            AttemptStatus::RefusedForAll | AttemptStatus::RefusedRecipient
        );
        let tells_sender = is_authenticated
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
            feature_level: self.feature_level,
            received_at: rows.envelope.received_at,
            first_refused_at: query::time(before.first_refused_ms).unwrap_or(self.at.now),
            returned_at: self.restarted(),
            is_distrusted: self.log.distrusts(&self.at, &rows.envelope, before),
            needs_rounds: verdict != AttemptStatus::RefusedForAll,
        }
    }

    pub(crate) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        let row = proto::HealthRow {
            answers: self.log.into_field(),
            ..self.health.to_row()
        };
        health::store(kv, domain, &row)
    }
}

/// A primary gets a day after an outage to restore its mailboxes. After a long outage, refused mail could expire before
/// that day is over. So it is kept for up to a day longer, if its queue lifetime is at least a day.
fn outlast_restore(books: &Books<'_>, rows: &mut MessageRows<'_>, case: &RefusalCase) {
    let (Probation::For(probation), Some(expires_at)) =
        (case.probation, books.policy.expires_at(case.received_at))
    else {
        return;
    };
    let last_try = case
        .kept_until(probation)
        .min(expires_at.plus(RESTORE_TIME));
    if books.policy.lifetime >= Some(RESTORE_TIME) && books.now < last_try && expires_at <= last_try
    {
        rows.refused.kept_until_ms = rows.refused.kept_until_ms.max(last_try.plus(TURN_TIME).0);
    }
}
