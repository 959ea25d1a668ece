//! Keeps the acceptance history during a Settle of level 9.

use holdfast_mail::Envelope;
use holdfast_proto::ledger as proto;

use super::acceptance_history::{AcceptanceHistory, Refused};
use crate::mail::notification::pending_dsn;
use crate::mail::outcome::judge::RefusedRecipient;
use crate::mail::probation::refusals::{AnswerMemory, Moment};
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, answer};
use crate::{AttemptResult, Seq};

pub(crate) struct Doubts {
    history: AcceptanceHistory,
    /// This Settle also reports a delivery, so its refusals are not part of a streak.
    has_delivery: bool,
    /// The position of the message that is being settled.
    message: Seq,
}

impl Doubts {
    /// Whether the message has waited in an outage, and the primary has accepted none of that outage's mail.
    fn refuses_backlog_of(&self, at: &Moment, envelope: &Envelope) -> bool {
        envelope.received_at <= at.returned_at
            && !self
                .history
                .has_accepted_backlog_since(envelope.received_at)
    }

    fn is_familiar(&self, envelope: &Envelope, refusal: &RefusedRecipient) -> bool {
        if refusal.verdict.refuses_content() {
            return self
                .history
                .knows_sender(&envelope.reverse_path, envelope.proof());
        }
        let to = envelope.recipients.get(refusal.answer.recipient as usize);
        to.is_some_and(|to| self.history.knows_mailbox(&to.address))
    }
}

impl AnswerMemory for Doubts {
    fn open(row: proto::HealthRow, _: &Books<'_>, has_restarted: bool, has_delivery: bool) -> Self {
        let mut history = AcceptanceHistory::from_field(row.habits);
        if has_restarted || has_delivery {
            history.end_streak();
        }
        Self {
            history,
            has_delivery,
            message: Seq::default(),
        }
    }

    fn answered(&mut self, at: &Moment, rows: &mut MessageRows<'_>, outcomes: &[&AttemptResult]) {
        self.message = rows.seq;
        let envelope = &rows.envelope;
        let (from, proof) = (&envelope.reverse_path, envelope.proof());
        let mut refusals = Vec::new();
        for outcome in outcomes {
            let Some(to) = envelope.recipients.get(outcome.recipient as usize) else {
                continue;
            };
            if outcome.verdict.is_delivered() {
                self.history.accepted(from, proof, &to.address, at.now);
                self.history.accepted_message(envelope.id, at.now);
                if envelope.received_at <= at.returned_at {
                    self.history.accepted_backlog(&to.address, at.now);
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
            self.history.await_mail_like(from, proof, &refusals, at.now);
        }
    }

    fn refused(
        &mut self,
        at: &Moment,
        envelope: &Envelope,
        refusal: &RefusedRecipient,
        is_kept: bool,
    ) {
        if is_kept && self.refuses_backlog_of(at, envelope) {
            // What the server has refused before its outage shows no fault.
            let is_new = refusal.answer.refusals == 0 || self.history.0.backlog_refused_real != 0;
            let looks_real =
                !pending_dsn::is_unproven(envelope) || self.is_familiar(envelope, refusal);
            self.history
                .refused_backlog(self.message, is_new && looks_real);
        }
    }

    fn distrusts(&self, at: &Moment, envelope: &Envelope, _: &proto::Answer) -> bool {
        self.history.refuses_all() || self.refuses_backlog_of(at, envelope)
    }

    fn write(self, row: &mut proto::HealthRow) {
        row.habits = self.history.into_field();
    }
}
