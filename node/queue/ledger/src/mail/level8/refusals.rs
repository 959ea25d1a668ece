//! The probation of levels 4 to 8. A refusal counts if the primary
//!
//! 1. has accepted mail for the domain within the last [`PROOF_KEPT`];
//! 2. has accepted at least as many recipients as it refused in that run of mail;
//! 3. has accepted mail for the time of the probation, or refused this recipient at least that long ago; and
//! 4. does not refuse mail like that which it used to accept.
//!
//! A long streak of refusals may be spam, or a server that is broken. Whether they count or not, their mail can be
//! delivered again for some days, and the customer is told.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::mail::exit::EndReason;
use crate::mail::finished;
use crate::mail::level9::acceptance_history::{AcceptanceHistory, REFUSED_IN_A_ROW, Refused};
use crate::mail::outcome::judge::RoundAgreement;
use crate::mail::probation::health;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer};
use crate::row::unreadable;
use crate::wire::field::Field;
use crate::{
    AttemptResult, AttemptStatus, Cause, Kv, KvError, PROOF_KEPT, PrimaryHealth, Probation,
    Silence, level, query, tables, wire,
};

/// How long the content of mail in a long streak of refusals is kept at least. The customer may be told only after a
/// day, and then a weekend may come.
const LONG_STREAK_KEPT: Duration = Duration::from_secs(4 * 24 * 3600);

/// The longest and the shortest wait before refused mail is tried again.
const RETRY_MAX: Duration = Duration::from_secs(4 * 3600);
const RETRY_MIN: Duration = Duration::from_secs(1);

pub(super) struct RefusalJudge {
    probation: Probation,
    health: PrimaryHealth,
    history: AcceptanceHistory,
    has_history: bool,
    /// This Settle also reports a delivery, so its refusals are not part of a streak.
    has_delivery: bool,
}

impl RefusalJudge {
    /// The accepted recipients count before the refusals are judged.
    pub(super) fn open(
        kv: &dyn Kv,
        books: &Books<'_>,
        outcomes: &[AttemptResult],
    ) -> Result<Self, KvError> {
        let row = health::read(kv, books.domain)?;
        let mut health = PrimaryHealth::from(&row);
        let mut history = AcceptanceHistory::from_field(row.habits);
        let is_external = query::is_external(kv, books.domain)?;
        let has_history = books.level >= level::ACCEPTANCE_HISTORY && !is_external;
        // The end of a pause changes the domain's own row, but not those of its hosts.
        let resumed_at = books.policy.resumed_at;
        if books.domain != &books.owner && health.since.max(health.restarted) < resumed_at {
            health = health::restarted_at(if has_history {
                resumed_at
            } else {
                Timestamp::default()
            });
            history.end_streak();
        }
        let taken = outcomes.iter().filter(|o| o.verdict.is_delivered());
        let taken = taken.count() as u64;
        if taken > 0 {
            health.add_accepted(books.now, taken);
            history.end_streak();
        }
        // Refusals by an external server are final, because the problem is not a restored server, and the sender
        // should be told.
        let probation = if is_external {
            Probation::For(Duration::ZERO)
        } else {
            books.policy.probation
        };
        Ok(Self {
            probation,
            health,
            history,
            has_history,
            has_delivery: taken > 0,
        })
    }

    /// Notes the answers about one message, before its refusals are judged.
    pub(super) fn learn(
        &mut self,
        kv: &mut dyn Kv,
        books: &mut Books<'_>,
        rows: &MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) -> Result<(), KvError> {
        if !self.has_history {
            return Ok(());
        }
        let envelope = &rows.envelope;
        let mut refusals = Vec::new();
        let from = &envelope.reverse_path;
        let proof = envelope.proof();
        let now = books.now;
        let has_lasting_doubt = books.level >= level::LASTING_DOUBT;
        for outcome in outcomes {
            let to = envelope.recipients.get(outcome.recipient as usize);
            let Some(to) = to.filter(|_| rows.queued.recipients.contains(&outcome.recipient))
            else {
                continue;
            };
            if outcome.verdict.is_delivered() {
                self.history.accepted(from, proof, &to.address, now);
                if has_lasting_doubt {
                    self.history.accepted_message(envelope.id, now);
                }
            } else if outcome.verdict.is_refused()
                && answer(&rows.queued, outcome.recipient).refusals == 0
            {
                refusals.push(Refused {
                    to: &to.address,
                    reply: &outcome.reply,
                    is_spam: outcome.verdict == AttemptStatus::RefusedAsSpam,
                });
            }
        }
        if self.has_delivery || refusals.is_empty() {
            return Ok(());
        }
        self.history.refused(from, proof, &refusals);
        if has_lasting_doubt {
            self.history.await_mail_like(from, proof, &refusals, now);
        }
        if !self.is_long_streak() {
            self.history.0.first_refused.push(envelope.id.to_wire());
            return Ok(());
        }
        books.undelivered.refused += 1;
        for id in std::mem::take(&mut self.history.0.first_refused) {
            let id = wire::message_id(&id);
            let id = id.map_err(|error| unreadable(&tables::health(books.domain), error))?;
            finished::apply::keep_until(kv, &books.owner, id, books.now.plus(LONG_STREAK_KEPT))?;
            books.undelivered.refused += 1;
        }
        Ok(())
    }

    fn is_long_streak(&self) -> bool {
        self.history.0.refused >= REFUSED_IN_A_ROW
    }

    /// Whether the probation lets this refusal count, if it is the next one.
    pub(super) fn would_count(&self, books: &Books<'_>, answer: &proto::Answer) -> bool {
        let health = PrimaryHealth {
            refused: self.health.refused.saturating_add(1),
            ..self.health
        };
        counts(self.probation, &health, &self.history, answer, books.now)
    }

    /// Ends a refused recipient, or keeps it for another attempt.
    pub(super) fn refused(
        &mut self,
        books: &mut Books<'_>,
        rows: &mut MessageRows<'_>,
        mut now: proto::Answer,
        agreement: RoundAgreement,
    ) {
        let at = books.now;
        self.health.refused = self.health.refused.saturating_add(1);
        let cause = Cause::Refused;
        let silence =
            Silence::for_recipient(&rows.envelope, now.recipient, cause, false, books.level);
        let counts = counts(self.probation, &self.health, &self.history, &now, at);
        let retry_at = match agreement {
            // Below level 6 no finished mail is kept. So mail whose sender is not notified stays until it expires.
            RoundAgreement::NeedsNoRound
                if counts && !books.has_fates() && silence == Some(Silence::Forged) =>
            {
                None
            }
            RoundAgreement::NeedsNoRound if counts => {
                if self.is_long_streak() {
                    books.policy.keep_finished = books.policy.keep_finished.max(LONG_STREAK_KEPT);
                }
                let how = EndReason::Failed {
                    cause,
                    reason: proto::DsnReason::Refused,
                    notify_from: at,
                    is_routine: false,
                };
                return rows.end(now, how);
            }
            _ => retry_at(self.probation, now.refusals, at),
        };
        if !was_refused_since(&now, self.health.restarted) {
            now.first_refused_ms = at.0;
        }
        now.refusals = now.refusals.saturating_add(1);
        rows.refuse(now, retry_at);
    }

    pub(super) fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        let row = proto::HealthRow {
            habits: self.history.into_field(),
            ..self.health.to_row()
        };
        health::store(kv, domain, &row)
    }
}

fn was_refused_since(answer: &proto::Answer, restarted: Timestamp) -> bool {
    answer.refusals > 0 && answer.first_refused_ms >= restarted.0
}

fn counts(
    probation: Probation,
    health: &PrimaryHealth,
    history: &AcceptanceHistory,
    answer: &proto::Answer,
    now: Timestamp,
) -> bool {
    let Probation::For(span) = probation else {
        return false;
    };
    let is_confirmed = was_refused_since(answer, health.restarted)
        && now.since(Timestamp(answer.first_refused_ms)) >= span;
    let takes_mail = health.taken > 0 && now.since(health.last) <= PROOF_KEPT;
    span.is_zero()
        || takes_mail
            && health.taken >= health.refused
            && !history.refuses_all()
            && (now.since(health.since) >= span || is_confirmed)
}

/// When a message that is kept after so many earlier refusals is tried again. `None`: a person decides.
fn retry_at(probation: Probation, refusals: u32, now: Timestamp) -> Option<Timestamp> {
    let Probation::For(span) = probation else {
        return None;
    };
    let wait = span
        .saturating_mul(1 << refusals.min(16))
        .clamp(RETRY_MIN, RETRY_MAX.max(span));
    Some(now.plus(wait))
}
